//! Tests TLS on real clusters: the migration to it, the rotation of all certificates, and the
//! commands that issue them. No request may fail.

use std::{path::Path, sync::Arc};

use mainstay_client::Client;
use mainstay_tests::{
    Cluster, CommandLine, Signal, assert_holds, cluster_permit, free_port, free_port_range, until,
};
use mainstay_tls::{
    Files, Protocol, TlsNet,
    authority::{Authority, IssuedCertificate, ValidityDays},
};
use mainstay_world::RealNet;

use crate::{
    PROGRAM,
    cluster::{cli::dev::start_dev, client_load::ClientLoad, rust_client::patient_options},
};

/// Together they send 100 requests per second.
const PROGRAMS: usize = 2;

/// The number of requests between two steps: about the time in which changed files are noticed.
const SOME: usize = 300;

/// Signs the certificates of all nodes and of the clients.
fn issue(directory: &Path) -> (Authority, IssuedCertificate) {
    let authority = Authority::open_or_create(directory).expect("an authority");
    let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
    for node in ["n1", "n2", "n3"] {
        authority.issue(node, node, &hosts, ValidityDays::default()).expect("a certificate");
    }
    let client =
        authority.issue("client", "root", &[], ValidityDays::default()).expect("a certificate");
    (authority, client)
}

/// The flags of a node in one stage of the migration.
fn flags(directory: &Path, name: &str, client_mode: &str, peer_mode: &str) -> Vec<String> {
    let file = |name: &str| directory.join(name).display().to_string();
    let (certificate, key) = (file(&format!("{name}.crt")), file(&format!("{name}.key")));
    let trusted = file("trusted.crt");
    let pairs = [
        ("--log", "info,openraft=warn"),
        ("--tls-mode", client_mode),
        ("--cert-file", &certificate),
        ("--key-file", &key),
        ("--trusted-ca-file", &trusted),
        ("--client-cert-auth=optional", ""),
        ("--peer-tls-mode", peer_mode),
        ("--peer-cert-file", &certificate),
        ("--peer-key-file", &key),
        ("--peer-trusted-ca-file", &trusted),
    ];
    let words = pairs.into_iter().flat_map(|(flag, value)| [flag, value]);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// A client with TLS and a certificate of its own.
fn secured(cluster: &Cluster, directory: &Path, own: &IssuedCertificate) -> Client {
    let files = Files {
        certificate: Some(own.certificate.clone()),
        key: Some(own.key.clone()),
        authorities: Some(directory.join("trusted.crt")),
        revoked: None,
    };
    let net = TlsNet::new(Arc::new(RealNet), files, Protocol::Http1).expect("usable files");
    let urls = cluster.clients().into_iter().map(|client| client.url().replace("http:", "https:"));
    let endpoints = urls.map(|url| url.parse().expect("an endpoint")).collect();
    Client::new(Arc::new(net), patient_options(endpoints))
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_running_cluster_moves_to_tls_and_replaces_its_authority_without_a_failed_request() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let directory = cluster.directory().join("tls");
    let (old, client) = issue(&directory);
    let trusted = directory.join("trusted.crt");
    std::fs::copy(old.certificate(), &trusted).expect("copies");

    let endpoints = cluster.clients().into_iter().map(|client| client.url().parse());
    let endpoints = endpoints.collect::<Result<_, _>>().expect("endpoints");
    let plain = Client::new(Arc::new(RealNet), patient_options(endpoints));
    let programs = ClientLoad::start("plain/", vec![plain; PROGRAMS]);
    for peer_mode in ["allow", "require"] {
        for at in 0..3 {
            let name = cluster[at].plan.name.clone();
            cluster[at].plan.extra = flags(&directory, &name, "allow", peer_mode);
            cluster[at].signal(Signal::Terminate);
            assert_eq!(cluster[at].ended().await, 0);
            cluster.start(at);
            cluster.serves().await;
            programs.write_more(20).await;
        }
    }
    let written = programs.stop().await;
    assert_holds(cluster[0].client(), "plain/", &written).await;

    let secured = secured(&cluster, &directory, &client);
    let programs = ClientLoad::start("secured/", vec![secured; PROGRAMS]);
    programs.write_more(20).await;
    // A new authority is created in the same directory, whose files are replaced while the nodes
    // run.
    let both = [std::fs::read(&trusted), {
        std::fs::remove_file(directory.join("ca.crt")).expect("is there");
        std::fs::remove_file(directory.join("ca.key")).expect("is there");
        std::fs::read(Authority::open_or_create(&directory).expect("a new one").certificate())
    }];
    let both = both.map(|file| file.expect("reads")).concat();
    let reloads = |at: usize| cluster[at].log().matches("changed certificates are in use").count();
    let replace_files = async |change: &dyn Fn()| {
        let before = [0, 1, 2].map(reloads);
        change();
        for (at, before) in before.into_iter().enumerate() {
            let probe = async || (reloads(at) > before).ok_or("none");
            until("a reload of the certificates", probe).await;
        }
        // The client does not say when it has read its files.
        programs.write_more(SOME).await;
    };
    replace_files(&|| std::fs::write(&trusted, &both).expect("is written")).await;
    replace_files(&|| drop(issue(&directory))).await;
    let new = std::fs::read(directory.join("ca.crt")).expect("is read");
    replace_files(&|| std::fs::write(&trusted, &new).expect("is written")).await;
    let written = programs.stop().await;
    assert_holds(cluster[0].client(), "secured/", &written).await;

    // After a restart, each node must connect to its peers without the old authority.
    for at in 0..3 {
        cluster[at].signal(Signal::Terminate);
        assert_eq!(cluster[at].ended().await, 0);
        cluster.start(at);
        cluster.serves().await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn probes_need_no_certificate_and_peers_need_an_allowed_name() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let directory = cluster.directory().join("tls");
    let (authority, _client) = issue(&directory);
    std::fs::copy(authority.certificate(), directory.join("trusted.crt")).expect("copies");
    let dial_as = |name: &str| {
        let issued =
            authority.issue(name, name, &[], ValidityDays::default()).expect("a certificate");
        [
            format!("--peer-client-cert-file={}", issued.certificate.display()),
            format!("--peer-client-key-file={}", issued.key.display()),
        ]
    };
    let (member, ports) = (dial_as("member"), [(); 3].map(|()| free_port()));
    for (at, port) in ports.into_iter().enumerate() {
        let mut extra = flags(&directory, &cluster[at].plan.name, "require", "require");
        extra.push(format!("--metrics-addr={port}"));
        extra.push("--peer-cert-allowed-cn=member,n1,n2,n3".to_owned());
        extra.extend((at == 1).then(|| "--metrics-access=users".to_owned()));
        extra.extend(member.clone());
        cluster[at].plan.extra = extra;
        cluster.start(at);
    }
    let probes = ports.map(|port| mainstay_tests::Client::new(&format!("http://127.0.0.1:{port}")));
    for probe in &probes {
        until("a ready node", async || match probe.request("GET", "/readyz").send().await {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    }
    let metrics = probes[0].request("GET", "/metrics").response().await;
    assert!(metrics.expect_status(200).text().contains("mainstay_certificate_expiry"));
    assert_eq!(probes[1].request("GET", "/metrics").status().await, 404);
    for path in ["/v1/kv/a", "/v1/cluster", "/v3/kv/range", "/"] {
        assert_eq!(probes[0].request("GET", path).status().await, 404, "{path}");
    }

    // A node that hears no leader dials the others for their votes.
    let stranger = dial_as("stranger");
    for at in [1, 2] {
        cluster[at].kill().await;
    }
    cluster[2].plan.extra.retain(|word| !member.contains(word));
    cluster[2].plan.extra.extend(stranger);
    cluster.start(2);
    until("the refusal", async || {
        let log = cluster[0].log();
        if log.contains("stranger") && log.contains("peer_cert_allowed_cn") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
}

#[tokio::test]
async fn a_development_cluster_with_tls_needs_only_its_authority() {
    let _place = cluster_permit().await;
    let commands = CommandLine::new(PROGRAM);
    let base_port = free_port_range(3, 10).to_string();
    let data = commands.directory().join("data");
    let mut dev = start_dev(commands.directory(), &["--tls", "--base-port", &base_port]);
    until("dev.json", async || {
        assert!(dev.ended().is_none(), "{}{}", dev.stdout(), dev.stderr());
        std::fs::read(data.join("dev.json"))
    })
    .await;
    let endpoint = format!("https://127.0.0.1:{base_port}");
    let file = |name: &str| data.join("tls").join(name).display().to_string();
    let (authority, certificate, key) = (file("ca.crt"), file("client.crt"), file("client.key"));
    let put = ["put", "greeting", "hello", "--endpoints", &endpoint, "--cacert", &authority];
    commands.run(&[&put[..], &["--timeout", "1m"]].concat()).await.expect_exit(0);
    let mut get = vec!["get", "greeting", "--endpoints", &endpoint, "--cacert", &authority];
    get.extend(["--cert", &certificate, "--key", &key]);
    assert_eq!(commands.run(&get).await.expect_exit(0).stdout, "hello\n");

    // Each TLS misconfiguration of the client is reported with its cause.
    for (words, exit, wanted) in [
        (&["get", "greeting", "--endpoints", &endpoint, "--cacert", &certificate][..], 4, "trust"),
        (
            &["get", "greeting", "--endpoints", &endpoint, "--cacert", "missing"],
            2,
            "cannot be read",
        ),
        (&["get", "greeting", "--endpoints", &endpoint.replace("https", "http")], 1, "https://"),
    ] {
        let refused = commands.run(words).await;
        assert!(refused.expect_exit(exit).stderr.contains(wanted), "{}", refused.stderr);
    }
    let doctor = ["doctor", "--endpoints", &endpoint, "--cacert", &authority];
    until("the finding about the certificate", async || {
        let found = commands.run(&doctor).await.stdout;
        found.contains("certificate for peers expires in 729 days").ok_or(found)
    })
    .await;
    dev.signal(Signal::Terminate);
    assert_eq!(dev.exit_code().await, 0);
}

#[tokio::test]
async fn certificates_are_made_renewed_and_revoked_by_command() {
    let commands = CommandLine::new(PROGRAM);
    let directory = commands.directory().join("tls");
    let dir = directory.display().to_string();
    let init = ["tls", "init", "--dir", &dir, "--client", "root,alice", "n1=10.0.0.1,n1.example"];
    let made = commands.run(&init).await;
    assert!(made.expect_exit(0).stdout.contains("for 10.0.0.1, n1.example, localhost"), "{made:?}");
    let authority = std::fs::read(directory.join("ca.crt")).expect("an authority");
    let certificate = std::fs::read(directory.join("n1.crt")).expect("a certificate");
    commands.run(&init).await.expect_exit(0);
    assert_eq!(std::fs::read(directory.join("ca.crt")).expect("it stays"), authority);
    assert_ne!(std::fs::read(directory.join("n1.crt")).expect("it is renewed"), certificate);
    let alice = directory.join("alice.crt").display().to_string();
    commands.run(&["tls", "revoke", "--dir", &dir, &alice]).await.expect_exit(0);
    assert!(directory.join("revoked.pem").exists());
    let wrong = commands.run(&["tls", "init", "--dir", &dir, "n1=10.0.0.1:2379"]).await;
    assert!(wrong.expect_exit(2).stderr.contains("without a port"), "{wrong:?}");
}
