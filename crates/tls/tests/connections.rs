//! Connections over real sockets: which clients are served, and what both ends report on a refusal.

#![allow(clippy::disallowed_methods, reason = "a test is no node")]

use std::{fs, io, sync::Arc, time::Duration};

use mainstay_tls::{
    Acceptor, AllowedNames, Certificates, Dialling, Files, Mode, PeerNet, Protocol, ServerOptions,
    TlsNet, TlsPolicy,
    authority::{Authority, IssuedCertificate, ValidityDays},
    certified_client, reload_now,
};
use mainstay_world::{
    Listener, Net, NetFuture, RealNet, Scope, Stream, spawn,
    test_support::{WAIT_TIMEOUT, temporary_directory},
};
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject as _};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};

/// The response to plain text in these tests.
const SPEAK_TLS: &[u8] = b"speak TLS";

/// An authority, and the files that it signed.
struct TestAuthority {
    directory: TempDir,
    authority: Authority,
}

impl TestAuthority {
    fn open() -> Self {
        let directory = temporary_directory();
        let authority = Authority::open_or_create(directory.path()).expect("an authority");
        Self { directory, authority }
    }

    fn issue(&self, name: &str, host: &str, valid: ValidityDays) -> IssuedCertificate {
        let hosts = [host.to_owned()];
        self.authority.issue(name, name, &hosts, valid).expect("a certificate")
    }

    fn node(&self) -> IssuedCertificate {
        self.issue("node", "127.0.0.1", ValidityDays::default())
    }

    /// The files of one end.
    fn files(&self, own: Option<&IssuedCertificate>) -> Files {
        Files {
            certificate: own.map(|own| own.certificate.clone()),
            key: own.map(|own| own.key.clone()),
            authorities: Some(self.authority.certificate()),
            revoked: None,
        }
    }
}

/// A server that responds to a line with the name of its client, and reports how each connection
/// began.
struct Server {
    address: String,
    acceptor: Acceptor,
    outcomes: mpsc::UnboundedReceiver<Result<Option<String>, String>>,
}

impl Server {
    async fn start(mode: Mode, files: Files, certificates: Certificates) -> Self {
        let (allowed, policy) = (AllowedNames::default(), TlsPolicy::default());
        let options =
            ServerOptions { mode, files, certificates, allowed, policy, reports_name: true };
        let acceptor = Acceptor::open(options, &[Protocol::Http1, Protocol::Peer], SPEAK_TLS);
        let acceptor = acceptor.expect("usable files");
        let mut listener = acceptor.wrap(RealNet.bind("127.0.0.1:0").await.expect("binds"));
        let address = listener.local_addr().expect("is bound").to_string();
        let (reported, outcomes) = mpsc::unbounded_channel();
        spawn(async move {
            while let Ok((stream, _from)) = listener.accept().await {
                spawn(serve(stream, reported.clone()));
            }
        });
        Self { address, acceptor, outcomes }
    }

    /// What the server says about the next connection.
    async fn next_outcome(&mut self) -> String {
        match self.outcomes.recv().await.expect("the server runs") {
            Ok(name) => format!("served {}", name.unwrap_or_default()),
            Err(why) => why,
        }
    }
}

async fn serve(
    mut stream: Stream,
    reported: mpsc::UnboundedSender<Result<Option<String>, String>>,
) -> io::Result<()> {
    let client = certified_client(&stream).expect("the listener serves TLS");
    let mut line = [0; 5];
    let read = stream.read_exact(&mut line).await;
    let name = client.name().map(ToString::to_string);
    let _test_is_over =
        reported.send(read.as_ref().map(|_len| name.clone()).map_err(ToString::to_string));
    while read.is_ok() {
        stream.write_all(name.as_deref().unwrap_or("nobody").as_bytes()).await?;
        stream.write_all(b"\n").await?;
        stream.flush().await?;
        stream.read_exact(&mut line).await?;
    }
    Ok(())
}

async fn request(stream: &mut Stream) -> io::Result<String> {
    stream.write_all(b"hello").await?;
    stream.flush().await?;
    let mut response = Vec::new();
    while response.last() != Some(&b'\n') {
        if stream.read_buf(&mut response).await? == 0 {
            break;
        }
    }
    Ok(String::from_utf8_lossy(&response).trim_end().to_owned())
}

/// Connects and asks once; the response, or the error in words.
async fn request_over(net: &dyn Net, address: &str) -> String {
    let requested = async { request(&mut net.connect(address).await?).await };
    requested.await.unwrap_or_else(|error| error.to_string())
}

fn secured(files: Files) -> Arc<dyn Net> {
    let net = TlsNet::new(Arc::new(RealNet), files, Protocol::Http1).expect("usable files");
    net.secured().expect("it has TLS")
}

fn run(test: impl Future<Output = ()> + Send + 'static) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(Scope::production().run(Box::pin(async {
        let in_time = mainstay_world::timeout(WAIT_TIMEOUT, test).await;
        assert!(in_time.is_ok(), "it hangs");
    })));
}

#[test]
fn a_client_with_a_certificate_is_known_by_its_name() {
    run(async {
        let authority = TestAuthority::open();
        let node = authority.node();
        let files = authority.files(Some(&node));
        let mut server = Server::start(Mode::Require, files, Certificates::Optional).await;
        assert_eq!(request_over(&*secured(authority.files(None)), &server.address).await, "nobody");
        assert_eq!(server.next_outcome().await, "served ");
        let alice = authority.issue("alice", "localhost", ValidityDays::default());
        let net = secured(authority.files(Some(&alice)));
        assert_eq!(request_over(&*net, &server.address).await, "alice");
        assert_eq!(server.next_outcome().await, "served alice");
    });
}

#[test]
fn the_reason_for_an_invalid_certificate_is_reported_on_both_ends() {
    run(async {
        let (authority, foreign) = (TestAuthority::open(), TestAuthority::open());
        let expired = ValidityDays { from: -30, to: -1 };
        let future = ValidityDays { from: 10, to: 30 };
        for (certificate, to_client, to_server) in [
            (
                authority.issue("old", "127.0.0.1", expired),
                "its certificate expired on ",
                "has expired or is not valid yet",
            ),
            (
                authority.issue("new", "127.0.0.1", future),
                "its certificate is not valid before ",
                "has expired or is not valid yet",
            ),
            (
                foreign.node(),
                "signed by an authority that is not trusted here",
                "signed by an authority that it does not trust",
            ),
            (
                authority.issue("other", "n2.example", ValidityDays::default()),
                "is for n2.example, and not for 127.0.0.1",
                "not valid for the name that was dialled",
            ),
            (self_signed(&foreign), "self-signed and not trusted here", "self-signed"),
        ] {
            let files = authority.files(Some(&certificate));
            let mut server = Server::start(Mode::Require, files, Certificates::NotAsked).await;
            let reported = request_over(&*secured(authority.files(None)), &server.address).await;
            assert!(reported.contains(to_client), "{reported}");
            let reported = server.next_outcome().await;
            assert!(reported.contains(to_server), "{reported}");
        }
    });
}

/// The certificate of an authority, used by a server.
fn self_signed(authority: &TestAuthority) -> IssuedCertificate {
    let path = |end| authority.directory.path().join(format!("ca.{end}"));
    IssuedCertificate { certificate: path("crt"), key: path("key") }
}

#[test]
fn a_client_certificate_is_verified_as_strictly_as_a_server_certificate() {
    run(async {
        let (authority, foreign) = (TestAuthority::open(), TestAuthority::open());
        let revoked = authority.issue("mallory", "localhost", ValidityDays::default());
        let list = authority.authority.revoke(&[&revoked.certificate]).expect("a list");
        let files = Files { revoked: Some(list), ..authority.files(Some(&authority.node())) };
        let mut server = Server::start(Mode::Require, files, Certificates::Required).await;
        let expired = authority.issue("old", "localhost", ValidityDays { from: -30, to: -1 });
        let stranger = foreign.issue("stranger", "localhost", ValidityDays::default());
        for (certificate, to_client, to_server) in [
            (None, "it demands a certificate", "it presented no certificate"),
            (Some(expired), "has expired", "its certificate expired on "),
            (Some(stranger), "it does not trust", "an authority that is not trusted here"),
            (Some(revoked), "was revoked", "its certificate was revoked"),
        ] {
            let net = secured(authority.files(certificate.as_ref()));
            let reported = request_over(&*net, &server.address).await;
            assert!(reported.contains(to_client), "{reported}");
            let reported = server.next_outcome().await;
            assert!(reported.contains(to_server), "{reported}");
        }
        let alice = authority.issue("alice", "localhost", ValidityDays::default());
        assert_eq!(
            request_over(&*secured(authority.files(Some(&alice))), &server.address).await,
            "alice"
        );
    });
}

#[test]
fn a_self_signed_certificate_is_accepted_where_it_is_trusted_itself() {
    run(async {
        // As `openssl req -x509` makes them: marked as an authority, and used by the server.
        let directory = temporary_directory();
        let (certificate, key) =
            (directory.path().join("own.crt"), directory.path().join("own.key"));
        let pair = rcgen::KeyPair::generate().expect("a key");
        let mut own = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a host");
        own.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let own = own.self_signed(&pair).expect("a certificate");
        fs::write(&certificate, own.pem()).expect("written");
        fs::write(&key, pair.serialize_pem()).expect("written");
        let trusting = Files { authorities: Some(certificate.clone()), ..Files::default() };
        let files = Files { certificate: Some(certificate), key: Some(key), ..Files::default() };
        let mut server = Server::start(Mode::Require, files, Certificates::NotAsked).await;
        assert_eq!(request_over(&*secured(trusting), &server.address).await, "nobody");
        assert_eq!(server.next_outcome().await, "served ");
    });
}

#[test]
fn plain_text_and_tls_are_told_apart() {
    run(async {
        let authority = TestAuthority::open();
        let files = authority.files(Some(&authority.node()));
        let net = secured(authority.files(None));
        let mut both = Server::start(Mode::Allow, files.clone(), Certificates::NotAsked).await;
        assert_eq!(request_over(&RealNet, &both.address).await, "nobody");
        assert_eq!(request_over(&*net, &both.address).await, "nobody");
        assert_eq!(
            (both.next_outcome().await, both.next_outcome().await),
            ("served ".into(), "served ".into())
        );

        let mut strict = Server::start(Mode::Require, files, Certificates::NotAsked).await;
        assert_eq!(request_over(&RealNet, &strict.address).await, "speak TLS");
        assert_eq!(strict.next_outcome().await, "it speaks plain text, not TLS");

        let mut plain = RealNet.bind("127.0.0.1:0").await.expect("binds");
        let address = plain.local_addr().expect("is bound").to_string();
        spawn(async move {
            let (mut stream, _from) = plain.accept().await.expect("accepts");
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("responds");
            let mut rest = Vec::new();
            let _closed = stream.read_to_end(&mut rest).await;
        });
        assert_eq!(request_over(&*net, &address).await, "it does not speak TLS");
    });
}

#[test]
fn while_peers_migrate_one_without_tls_is_dialled_in_plain_text() {
    run(async {
        let authority = TestAuthority::open();
        let files = authority.files(Some(&authority.node()));
        let options = ServerOptions {
            mode: Mode::Allow,
            files: files.clone(),
            certificates: Certificates::Required,
            allowed: AllowedNames::default(),
            reports_name: false,
            policy: TlsPolicy::default(),
        };
        let net = PeerNet::new(Arc::new(RealNet), options, Dialling::ByMode, Protocol::Peer)
            .expect("usable files");
        let mut listener = RealNet.bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("is bound").to_string();
        spawn(async move {
            // As a peer without TLS, which reads the length of a frame first.
            while let Ok((mut stream, _from)) = listener.accept().await {
                let len = stream.read_u32_le().await.expect("a length");
                if len < 32 * 1024 * 1024 {
                    stream.write_all(b"a frame\n").await.expect("responds");
                    let _closed = stream.read_u8().await;
                }
            }
        });
        let mut stream = net.connect(&address).await.expect("connects");
        stream.write_all(&[5, 0, 0, 0]).await.expect("writes");
        let mut response = [0; 8];
        stream.read_exact(&mut response).await.expect("a response");
        assert_eq!(&response, b"a frame\n");
        let server = Server::start(Mode::Require, files, Certificates::Required).await;
        assert_eq!(request_over(&net, &server.address).await, "node");
    });
}

#[test]
fn changed_files_apply_to_new_connections_and_bad_ones_not_at_all() {
    run(async {
        let authority = TestAuthority::open();
        let node = authority.node();
        let files = authority.files(Some(&node));
        let server = Server::start(Mode::Require, files, Certificates::NotAsked).await;
        let net = secured(authority.files(None));
        let mut old = net.connect(&server.address).await.expect("connects");
        assert_eq!(request(&mut old).await.expect("responds"), "nobody");
        let before = server.acceptor.expiring()[0].not_after;

        authority.issue("node", "127.0.0.1", ValidityDays { from: -1, to: 5 });
        server.acceptor.refresh();
        let after = server.acceptor.expiring()[0].not_after;
        assert!(after < before, "the new certificate is shorter");
        assert_eq!(request(&mut old).await.expect("the old connection stays"), "nobody");

        for (file, text) in [(&node.certificate, "garbage"), (&node.key, "")] {
            fs::write(file, text).expect("written");
            server.acceptor.refresh();
            assert_eq!(request_over(&*net, &server.address).await, "nobody");
        }
        assert_eq!(server.acceptor.expiring()[0].not_after, after);
    });
}

#[test]
fn a_revocation_holds_although_the_nodes_key_is_missing_or_a_foreign_list_is_installed() {
    run(async {
        let authority = TestAuthority::open();
        let (node, ann) =
            (authority.node(), authority.issue("ann", "localhost", ValidityDays::default()));
        let revoked = Some(authority.authority.revoke(&[] as &[&str]).expect("an empty list"));
        let files = Files { revoked, ..authority.files(Some(&node)) };
        let server = Server::start(Mode::Require, files, Certificates::Required).await;
        let net = secured(authority.files(Some(&ann)));
        assert_eq!(request_over(&*net, &server.address).await, "ann");

        fs::remove_file(&node.key).expect("is ours");
        let list = authority.authority.revoke(&[&ann.certificate]).expect("a list");
        server.acceptor.refresh();
        assert!(request_over(&*net, &server.address).await.contains("was revoked"));

        let other = TestAuthority::open();
        fs::copy(other.authority.revoke(&[] as &[&str]).expect("a list"), list).expect("is ours");
        server.acceptor.refresh();
        assert!(request_over(&*net, &server.address).await.contains("was revoked"));
    });
}

#[test]
fn every_revocation_list_of_an_authority_counts_in_pem_and_in_der() {
    run(async {
        let authority = TestAuthority::open();
        let [ann, bob, eve] = ["ann", "bob", "eve"]
            .map(|name| authority.issue(name, "localhost", ValidityDays::default()));
        let pem = [&ann, &bob].map(|one| {
            let file = authority.authority.revoke(&[&one.certificate]).expect("a list");
            let list = fs::read(&file).expect("reads");
            // The authority forgets it, so that each list names one certificate.
            fs::remove_file(file).expect("is removed");
            let copy = authority.directory.path().join("issued-revocations.pem");
            fs::remove_file(copy).expect("is removed");
            list
        });
        let der = pem
            .each_ref()
            .map(|pem| CertificateRevocationListDer::from_pem_slice(pem).expect("is PEM").to_vec());
        for lists in [pem, der] {
            let file = authority.directory.path().join("lists");
            fs::write(&file, lists.concat()).expect("written");
            let files = Files { revoked: Some(file), ..authority.files(Some(&authority.node())) };
            let server = Server::start(Mode::Require, files, Certificates::Required).await;
            for (client, wanted) in [(&ann, "was revoked"), (&bob, "was revoked"), (&eve, "eve")] {
                let reported =
                    request_over(&*secured(authority.files(Some(client))), &server.address).await;
                assert!(reported.ends_with(wanted), "{reported}");
            }
        }
    });
}

#[test]
fn a_revocation_ends_the_idle_connections_of_that_certificate_and_no_others() {
    assert_revocation_ends_connections(WAIT_TIMEOUT);
}

mod long_run {
    #[test]
    #[ignore = "long run"]
    fn a_requested_reload_does_not_wait_for_the_next_poll_of_the_files() {
        super::assert_revocation_ends_connections(std::time::Duration::from_secs(2));
    }
}

fn assert_revocation_ends_connections(within: Duration) {
    run(async move {
        let authority = TestAuthority::open();
        let node = authority.node();
        let [ann, bob] =
            ["ann", "bob"].map(|name| authority.issue(name, "localhost", ValidityDays::default()));
        let revoked = Some(authority.authority.revoke(&[] as &[&str]).expect("an empty list"));
        let files = |own| Files { revoked: revoked.clone(), ..authority.files(Some(own)) };
        let server = Server::start(Mode::Require, files(&node), Certificates::Required).await;
        let nets = [secured(authority.files(Some(&ann))), secured(files(&bob))];
        let mut of_ann = nets[0].connect(&server.address).await.expect("connects");
        let mut of_bob = nets[1].connect(&server.address).await.expect("connects");
        assert_eq!(request(&mut of_ann).await.expect("responds"), "ann");

        authority.authority.revoke(&[&ann.certificate]).expect("a list");
        reload_now();
        let closed = mainstay_world::timeout(within, of_ann.read_u8()).await;
        closed.expect("the files are read").expect_err("is closed");
        assert_eq!(request(&mut of_bob).await.expect("stays"), "bob");

        // The end that dialled does the same.
        authority.authority.revoke(&[&node.certificate]).expect("a list");
        reload_now();
        let error = of_bob.read_u8().await.expect_err("is closed");
        assert_eq!(error.to_string(), "its certificate was revoked");
    });
}

#[test]
fn a_private_key_works_under_the_label_of_another_format() {
    run(async {
        let authority = TestAuthority::open();
        let node = authority.node();
        let key = fs::read_to_string(&node.key).expect("reads");
        fs::write(&node.key, key.replace("PRIVATE KEY", "EC PRIVATE KEY")).expect("written");
        let files = authority.files(Some(&node));
        let server = Server::start(Mode::Require, files, Certificates::NotAsked).await;
        assert_eq!(request_over(&*secured(authority.files(None)), &server.address).await, "nobody");
    });
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let (authority, foreign) = (TestAuthority::open(), TestAuthority::open());
    let (node, other) = (authority.node(), foreign.node());
    let empty = authority.directory.path().join("empty");
    fs::write(&empty, "").expect("written");
    let encrypted = authority.directory.path().join("encrypted");
    let text = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    fs::write(&encrypted, text).expect("written");
    let missing = authority.directory.path().join("missing");
    let good = authority.files(Some(&node));
    for (files, wanted) in [
        (Files { certificate: Some(missing), ..good.clone() }, "missing cannot be read"),
        (Files { certificate: Some(empty.clone()), ..good.clone() }, "empty has no certificate"),
        (Files { key: Some(empty.clone()), ..good.clone() }, "empty has no private key"),
        (Files { authorities: Some(empty), ..good.clone() }, "empty has no certificate"),
        (Files { key: Some(encrypted), ..good.clone() }, "encrypted has a passphrase"),
        (Files { key: Some(other.key), ..good.clone() }, "does not belong to the certificate in"),
        (Files { key: None, ..good }, "given together"),
    ] {
        let options = ServerOptions {
            policy: TlsPolicy::default(),
            reports_name: true,
            mode: Mode::Require,
            files,
            certificates: Certificates::Required,
            allowed: AllowedNames::default(),
        };
        let error = Acceptor::open(options, &[Protocol::Http1], b"").err().expect("is refused");
        assert!(error.to_string().contains(wanted), "{error}");
    }
}

/// A listener with a single connection, over no network.
struct OneStream(Option<Stream>);

impl Listener for OneStream {
    fn accept(&mut self) -> NetFuture<'_, (Stream, std::net::SocketAddr)> {
        let stream = self.0.take().expect("is accepted once");
        Box::pin(async { Ok((stream, ([127, 0, 0, 1], 1).into())) })
    }

    fn local_addr(&self) -> io::Result<std::net::SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_times_out_after_ten_seconds() {
    let authority = TestAuthority::open();
    let options = ServerOptions {
        policy: TlsPolicy::default(),
        reports_name: true,
        mode: Mode::Require,
        files: authority.files(Some(&authority.node())),
        certificates: Certificates::NotAsked,
        allowed: AllowedNames::default(),
    };
    let acceptor = Acceptor::open(options, &[Protocol::Http1], b"").expect("usable files");
    let (mut near, far) = tokio::io::duplex(1024);
    let mut listener = acceptor.wrap(Box::new(OneStream(Some(Box::new(far)))));
    let (mut stream, _from) = listener.accept().await.expect("accepts");
    near.write_all(&[0x16, 3, 1]).await.expect("begins");
    let begun = mainstay_world::Instant::now();
    let error = stream.read_u8().await.expect_err("gives up");
    assert_eq!(error.to_string(), "the TLS handshake took more than 10 s");
    assert!(begun.elapsed() < Duration::from_secs(11));
}

#[test]
fn reopening_keeps_an_authority_and_a_foreign_one_is_refused() {
    let authority = TestAuthority::open();
    let before = fs::read(authority.authority.certificate()).expect("reads");
    Authority::open_or_create(authority.directory.path()).expect("opens again");
    assert_eq!(fs::read(authority.authority.certificate()).expect("reads"), before);
    let (other, foreign) = (authority.node(), temporary_directory());
    for (from, to) in [(&other.certificate, "ca.crt"), (&other.key, "ca.key")] {
        fs::copy(from, foreign.path().join(to)).expect("copies");
    }
    let error = Authority::open_or_create(foreign.path()).err().expect("is refused").to_string();
    assert!(error.contains("no authority that was made by this program"), "{error}");
}
