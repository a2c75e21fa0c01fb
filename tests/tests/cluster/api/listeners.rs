//! Tests a node with several listeners: TLS beside plain text, Unix sockets, probes, and the
//! versions and cipher suites of TLS.

use std::{
    fs, io,
    net::TcpListener,
    os::unix::{fs::PermissionsExt as _, net::UnixListener},
    path::Path,
    sync::Arc,
};

use mainstay_client::Endpoint;
use mainstay_tests::{
    Client, Cluster, CommandLine, CommandOutput, Process, Signal, cluster_permit, find_program,
    free_port, or_skip, until,
};
use mainstay_tls::{
    Files, Protocol, TlsNet, TlsPolicy,
    TlsVersion::{self, Tls12, Tls13},
    authority::{Authority, ValidityDays},
};
use mainstay_world::{RealNet, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{
    PROGRAM,
    cluster::{cli::refused_starts::assert_refused, security::users::enable_for_root_and_ann},
};

const AES_128: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
const AES_256: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
const UNSUPPORTED: &str = "TLS_RSA_WITH_AES_128_GCM_SHA256";

/// A directory with a certificate, in which nodes and commands run.
struct Host {
    commands: CommandLine,
    directory: String,
}

impl Host {
    fn new() -> Self {
        let commands = CommandLine::new(PROGRAM);
        let authority = Authority::open_or_create(commands.directory()).expect("an authority");
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        authority.issue("n1", "n1", &hosts, ValidityDays::default()).expect("a certificate");
        Self { directory: commands.directory().display().to_string(), commands }
    }

    /// The words of `line`, in which `DIR` is the directory.
    fn words(&self, line: &str) -> Vec<String> {
        line.split_whitespace().map(|word| word.replace("DIR", &self.directory)).collect()
    }

    fn start(&self, line: &str) -> Process {
        self.commands.start(&self.words(line).iter().map(String::as_str).collect::<Vec<_>>())
    }

    async fn run(&self, line: &str) -> CommandOutput {
        self.commands.run(&self.words(line).iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    /// Starts a single member, and waits until it serves.
    async fn serve(&self, flags: &str) -> Process {
        let mut node = self.start(&serve_line(flags));
        until("the start", async || {
            assert!(node.ended().is_none(), "{}", node.stderr());
            if node.stderr().contains("the node has started") { Ok(()) } else { Err("not yet") }
        })
        .await;
        node
    }

    async fn connect(
        &self,
        url: &str,
        protocol: Protocol,
        policy: TlsPolicy,
    ) -> io::Result<Stream> {
        let authorities = Some(self.commands.directory().join("ca.crt"));
        let files = Files { authorities, ..Files::default() };
        let net = TlsNet::with_policy(Arc::new(RealNet), files, protocol, policy);
        let endpoint: Endpoint = url.parse().expect("an endpoint");
        endpoint.connect(&net.expect("usable files")).await
    }

    /// The response to a request, or why there is none.
    async fn get(&self, url: &str, path: &str, policy: TlsPolicy) -> io::Result<String> {
        let mut stream = self.connect(url, Protocol::Http1, policy).await?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: n1\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }

    async fn until_status(&self, url: &str, path: &str, status: u16) {
        until(&format!("{status} at {url}{path}"), async || {
            match self.get(url, path, TlsPolicy::default()).await {
                Ok(response) if response.starts_with(&format!("HTTP/1.1 {status}")) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    async fn handshakes(
        &self,
        url: &str,
        protocol: Protocol,
        version: TlsVersion,
        suite: Option<&str>,
    ) -> bool {
        let names: Vec<_> = suite.into_iter().map(str::to_owned).collect();
        let (policy, _unsupported) = TlsPolicy::new(version, version, &names).expect("a policy");
        self.connect(url, protocol, policy).await.is_ok()
    }
}

/// A single member need not listen on the peer address that it advertises.
fn serve_line(flags: &str) -> String {
    let port = free_port();
    let peers = if flags.contains("--listen-peer-urls") {
        ""
    } else {
        "--listen-peer-urls http://localhost:0"
    };
    format!(
        "serve --name n1 --data-dir DIR/data --bootstrap n1=localhost:{port} --log-format json \
         {peers} --cert-file DIR/n1.crt --key-file DIR/n1.key {flags}"
    )
}

/// The URLs that the log names for `option`, with the ports that were picked.
fn listening(node: &Process, option: &str) -> Vec<String> {
    let log = node.stderr();
    let lines = log.lines().filter(|line| line.contains("\"listening\"") && line.contains(option));
    let urls = lines.filter_map(|line| line.split_once("\"url\":\"")?.1.split('"').next());
    urls.map(str::to_owned).collect()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("is there").permissions().mode() & 0o777
}

#[tokio::test]
async fn every_listener_serves_the_same_store_with_its_own_scheme() {
    let (_permit, host) = (cluster_permit().await, Host::new());
    let node = host
        .serve(
            "--listen-client-urls https://127.0.0.1:0,http://localhost:0,unix://DIR/a,unixs://DIR/b \
             --listen-metrics-urls http://127.0.0.1:0,https://localhost:0,unix://DIR/m",
        )
        .await;
    let urls = listening(&node, "listen_client_urls");
    assert_eq!(urls.len(), 4, "{}", node.stderr());
    assert!(node.stderr().contains("is served in plain text"), "{}", node.stderr());
    let etcdctl = or_skip(find_program("ETCDCTL", "etcdctl"));
    for (at, url) in urls.iter().enumerate() {
        host.until_status(url, "/readyz", 200).await;
        let is_secured = url.contains("s://");
        let flags = if is_secured { "--cacert DIR/ca.crt" } else { "" };
        host.run(&format!("put k {at} --endpoints {url} {flags}")).await.expect_exit(0);
        let read = host.get(&urls[1], "/v1/kv/k", TlsPolicy::default()).await.expect("responds");
        assert!(read.ends_with(&format!("\r\n{at}")), "{read}");
        if is_secured {
            host.until_status(&url.replacen("s://", "://", 1), "/v1/kv/k", 400).await;
        } else if let Some(etcdctl) = &etcdctl {
            let etcdctl = CommandLine::new(&etcdctl.display().to_string());
            let read = etcdctl.run(&["--endpoints", url, "get", "k"]).await;
            assert_eq!(read.expect_exit(0).stdout, format!("k\n{at}\n"));
        }
    }
    let probes = listening(&node, "listen_metrics_urls");
    assert_eq!(probes.len(), 3, "{}", node.stderr());
    for url in probes {
        for path in ["/livez", "/readyz", "/health?exclude=NOSPACE&serializable=true", "/metrics"] {
            host.until_status(&url, path, 200).await;
        }
        host.until_status(&url, "/v1/kv/k", 404).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn one_address_with_both_schemes_serves_both_and_others_stay_strict() {
    let (_permit, host) = (cluster_permit().await, Host::new());
    let (both, strict) = (free_port(), free_port());
    let urls =
        format!("http://localhost:{both},https://127.0.0.1:{both},https://127.0.0.1:{strict}");
    let _node = host.serve(&format!("--listen-client-urls {urls}")).await;
    for url in urls.split(',') {
        host.until_status(url, "/readyz", 200).await;
    }
    host.until_status(&format!("http://127.0.0.1:{strict}"), "/readyz", 400).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn either_spelling_of_every_address_serves_both_families() {
    let (_permit, host) = (cluster_permit().await, Host::new());
    let flags =
        "--listen-client-urls http://0.0.0.0:0,http://[::]:0 --advertise-client-urls http://n1:1";
    let node = host.serve(flags).await;
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    let urls = listening(&node, "listen_client_urls");
    assert_eq!(urls.len(), 2, "{}", node.stderr());
    for url in urls {
        let (_host, port) = url.rsplit_once(':').expect("has a port");
        for loopback in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
            host.until_status(&format!("http://{loopback}:{port}"), "/livez", 200).await;
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn peers_reach_a_node_at_any_of_its_listeners() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    for at in 0..3 {
        let mut urls = [cluster[at].plan.peer_address(), "127.0.0.1:0".to_owned()];
        urls.rotate_left(at % 2);
        let urls = urls.map(|address| format!("http://{address}")).join(",");
        cluster[at].plan.extra.extend(["--listen-peer-urls".to_owned(), urls]);
    }
    cluster.start_all();
    cluster.serves().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_socket_file_is_private_replaced_after_a_kill_and_removed_at_the_end() {
    let (_permit, host) = (cluster_permit().await, Host::new());
    let socket = host.commands.directory().join("socket");
    let mut node = host.serve("--listen-client-urls unix://DIR/socket").await;
    assert_eq!(mode(&socket), 0o600);
    host.run("put k v --endpoints unix://DIR/socket").await.expect_exit(0);
    node.signal(Signal::Kill);
    node.end().await;
    assert!(socket.exists());

    let mut node =
        host.serve("--listen-client-urls unix://DIR/socket --unix-socket-mode 660").await;
    assert_eq!(mode(&socket), 0o660);
    let read = host.run("get k --endpoints unix://DIR/socket").await;
    assert_eq!(read.expect_exit(0).stdout.trim(), "v");
    host.run("status --endpoints unix://DIR/socket").await.expect_exit(0);
    node.signal(Signal::Terminate);
    assert_eq!(node.exit_code().await, 0);
    assert!(!socket.exists());
}

#[tokio::test]
#[ignore = "second tier"]
async fn versions_and_cipher_suites_restrict_the_handshake() {
    let _permit = cluster_permit().await;
    let suites = format!("--cipher-suites {UNSUPPORTED},{AES_128}");
    // TLS 1.2 with each of two suites, and TLS 1.3.
    for (flags, expected) in [
        ("--tls-min-version TLS1.3", [false, false, true]),
        ("--tls-max-version TLS1.2", [true, true, false]),
        (&suites, [true, false, true]),
    ] {
        let host = Host::new();
        let urls = "--listen-client-urls https://localhost:0 --listen-metrics-urls https://localhost:0 \
            --listen-peer-urls https://localhost:0 --peer-client-cert-auth false \
            --peer-cert-file DIR/n1.crt --peer-key-file DIR/n1.key --peer-trusted-ca-file DIR/ca.crt";
        let node = host.serve(&format!("{urls} {flags}")).await;
        assert_eq!(node.stderr().contains(UNSUPPORTED), flags == suites, "{}", node.stderr());
        for (option, protocol) in [
            ("listen_client_urls", Protocol::Http2),
            ("listen_metrics_urls", Protocol::Http1),
            ("listen_peer_urls", Protocol::Peer),
        ] {
            let url = &listening(&node, option)[0];
            let found = [
                host.handshakes(url, protocol, Tls12, Some(AES_128)).await,
                host.handshakes(url, protocol, Tls12, Some(AES_256)).await,
                host.handshakes(url, protocol, Tls13, None).await,
            ];
            assert_eq!(found, expected, "{flags} {option}");
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn mistakes_end_the_start_and_leave_the_files_of_others_alone() {
    let host = Host::new();
    let path = |name| host.commands.directory().join(name);
    let taken = TcpListener::bind("127.0.0.1:0").expect("binds");
    let port = taken.local_addr().expect("is bound").port();
    let _socket = UnixListener::bind(path("taken")).expect("binds");
    fs::write(path("file"), "mine").expect("writes");
    let clients = |url: &str| format!("--listen-client-urls unix://DIR/first,{url}");
    let probes = format!("--listen-metrics-urls http://127.0.0.1:{port}");
    for (flags, exit, words) in [
        (clients(&format!("http://localhost:{port}")), 1, ["in use", "listen_client_urls"]),
        (format!("{} {probes}", clients("")), 1, ["in use", "listen_metrics_urls"]),
        (clients("unix://DIR/taken"), 1, ["in use", "/taken"]),
        (clients("unix://DIR/file"), 1, ["cannot listen", "/file"]),
        (clients("unix://DIR/missing/socket"), 1, ["cannot listen", "/missing/socket"]),
        (clients(&format!("unix:///{}", "x".repeat(107))), 2, ["107 bytes", "listen_client_urls"]),
        (format!("--cipher-suites {AES_128},TLS_FAST"), 2, ["no cipher suite", "\"TLS_FAST\""]),
        (format!("--cipher-suites {UNSUPPORTED}"), 2, ["none of them", "cipher_suites"]),
        ("--tls-min-version TLS1.3 --tls-max-version TLS1.2".to_owned(), 2, ["above", "tls_max"]),
        ("--tls-min-version TLS1.1".to_owned(), 2, ["TLS1.2 or TLS1.3", "tls_min_version"]),
        ("--auto-compaction-retention soon".to_owned(), 2, ["a duration", "retention"]),
        ("--request-bytes-max 0".to_owned(), 2, ["at least 1", "request_bytes_max"]),
    ] {
        assert_refused(&host.run(&serve_line(&flags)).await, exit, &words);
        assert!(!path("first").exists(), "{flags}");
    }
    assert_eq!(fs::read_to_string(path("file")).expect("is there"), "mine");
    assert!(path("taken").exists());
}

#[tokio::test]
async fn only_a_loopback_listener_without_users_refuses_foreign_host_names_of_programs() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.push("--allowed-hosts=own.example".to_owned());
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client();
    let ask = async |client: &Client, method, path, host| {
        let request =
            client.request(method, path).header("host", host).header("user-agent", "app/1");
        request.until_available().await
    };
    for (method, path) in [
        ("PUT", "/v1/kv/a"),
        ("GET", "/v1/kv/a"),
        ("GET", "/v1/snapshot"),
        ("POST", "/v3/maintenance/status"),
    ] {
        ask(client, method, path, "other.example").await.expect_problem(403, "foreign_host");
        for own in ["own.example", "localhost:1", "127.0.0.1"] {
            ask(client, method, path, own).await.expect_status(200);
        }
    }
    let as_grpc = client.request("POST", "/etcdserverpb.KV/Range").header("host", "other.example");
    as_grpc
        .header("content-type", "application/grpc")
        .response()
        .await
        .expect_problem(403, "foreign_host");
    enable_for_root_and_ann(client).await;
    ask(client, "GET", "/v1/kv/a", "other.example").await.expect_problem(401, "no_user");

    let (host, [local, public]) = (Host::new(), [free_port(), free_port()]);
    let urls = format!("http://127.0.0.1:{local},http://0.0.0.0:{public}");
    let _node = host
        .serve(&format!(
            "--listen-client-urls {urls} --advertise-client-urls http://127.0.0.1:{local}"
        ))
        .await;
    for (port, status) in [(local, 403), (public, 200)] {
        let client = Client::new(&format!("http://127.0.0.1:{port}"));
        ask(&client, "GET", "/version", "other.example").await.expect_status(status);
    }
}
