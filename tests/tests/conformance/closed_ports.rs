//! Starts etcd and Mainstay with the same flags, and compares what each listener serves and refuses.
//!
//! Mainstay is always held against the table; etcd is if its version has the flags.

use std::{fs, path::Path, sync::Arc};

use bytes::Bytes;
use mainstay_tests::{
    CommandLine, Process, WAIT_TIMEOUT, cluster_permit, free_port, or_skip, until,
};
use mainstay_tls::{Files, Protocol, TlsNet};
use mainstay_world::{Net, RealNet, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use self::Caller::{Certified, NoCertificate, Plain, PlainAs};
use super::system_under_test::{Etcd, Version};
use crate::PROGRAM;

const ANY_VERSION: Version = Version(3, 4, 0);
const WITH_HTTP_URLS: Version = Version(3, 5, 8);

const PORTS: [&str; 4] = ["@client", "@other", "@third", "@peer"];

const COMMON: &str = "--data-dir @dir/data --listen-peer-urls http://127.0.0.1:@peer
    --initial-advertise-peer-urls http://127.0.0.1:@peer
    --initial-cluster default=http://127.0.0.1:@peer";
const PLAIN: &str = "--listen-client-urls http://127.0.0.1:@client --advertise-client-urls http://127.0.0.1:@client";
const SECURED: &str = "--listen-client-urls https://127.0.0.1:@client
    --advertise-client-urls https://127.0.0.1:@client --cert-file @dir/tls/n1.crt
    --key-file @dir/tls/n1.key --trusted-ca-file @dir/tls/ca.crt --client-cert-auth";

const ORIGIN: &str = "https://ui.example:8443";

/// What is tried at every listener. `large` is a write of three values of 750 bytes, and `cors` a
/// response that a page of [`ORIGIN`] may read.
const REQUESTS: [&str; 9] =
    ["grpc", "gateway", "large", "metrics", "health", "cors", "native", "snapshot", "console"];

const ALL: &str = "grpc gateway large metrics health";
const OWN: &str = "native snapshot console";

#[derive(Debug, Clone, Copy)]
enum Caller {
    Plain,
    /// In plain text, with this name for the host.
    PlainAs(&'static str),
    NoCertificate,
    Certified,
}

/// A port, a caller, the requests that both programs serve, and those that only Mainstay does.
type Row = (&'static str, Caller, &'static str, &'static str);

#[tokio::test]
#[ignore = "second tier"]
async fn certificates_guard_every_api_and_the_ports_for_metrics_and_peers_serve_no_key() {
    let metrics = "--listen-metrics-urls http://127.0.0.1:@other,https://127.0.0.1:@third";
    let rows = [
        ("@client", Certified, ALL, OWN),
        ("@client", NoCertificate, "", ""),
        ("@client", Plain, "", ""),
        ("@other", Plain, "metrics health", ""),
        ("@third", Certified, "metrics health", ""),
        ("@third", NoCertificate, "", ""),
        ("@peer", Plain, "", ""),
    ];
    compare(ANY_VERSION, &[SECURED, metrics], &rows).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_gateway_can_be_switched_off() {
    let rows = [("@client", Plain, "grpc metrics health", OWN)];
    compare(ANY_VERSION, &[PLAIN, "--enable-grpc-gateway=false"], &rows).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_listed_origin_gets_cors_and_the_size_of_a_request_is_limited_as_a_whole() {
    let rows = [("@client", Plain, "grpc gateway metrics health cors", OWN)];
    compare(ANY_VERSION, &[PLAIN, "--max-request-bytes 2000 --cors", ORIGIN], &rows).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_whitelist_of_hosts_counts_for_plain_http_and_not_for_grpc_tls_or_the_metrics_port() {
    let flags = "--listen-client-urls http://127.0.0.1:@client,https://127.0.0.1:@other
        --advertise-client-urls http://127.0.0.1:@client --host-whitelist etcd.example
        --cert-file @dir/tls/n1.crt --key-file @dir/tls/n1.key
        --listen-metrics-urls http://127.0.0.1:@third";
    let rows = [
        ("@client", PlainAs("etcd.example:1"), ALL, OWN),
        ("@client", PlainAs("other.example"), "grpc", ""),
        ("@client", Plain, "grpc", ""),
        ("@other", NoCertificate, ALL, OWN),
        ("@third", Plain, "metrics health", ""),
    ];
    compare(ANY_VERSION, &[flags], &rows).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_port_for_http_without_the_gateway_serves_no_key() {
    let flags = "--listen-client-http-urls http://127.0.0.1:@other,https://127.0.0.1:@third
        --enable-grpc-gateway=false";
    let rows = [
        ("@client", Certified, "grpc", "health native snapshot console"),
        ("@other", Plain, "metrics health", ""),
        ("@third", Certified, "metrics health", ""),
        ("@third", NoCertificate, "", ""),
    ];
    compare(WITH_HTTP_URLS, &[SECURED, flags], &rows).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_port_for_http_takes_over_the_gateway_and_serves_no_grpc() {
    let flags = "--listen-client-http-urls http://127.0.0.1:@other";
    let rows = [
        ("@client", Certified, "grpc", "health native snapshot console"),
        ("@other", Plain, "gateway large metrics health", OWN),
    ];
    compare(WITH_HTTP_URLS, &[SECURED, flags], &rows).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_plain_port_for_http_serves_no_key_if_the_certificate_of_the_gateway_is_not_trusted() {
    let flags = "--listen-client-http-urls http://127.0.0.1:@other
        --client-cert-file @dir/foreign/n1.crt --client-key-file @dir/foreign/n1.key";
    let rows = [("@other", Plain, "metrics health", "")];
    compare(WITH_HTTP_URLS, &[SECURED, flags], &rows).await;
}

async fn compare(since: Version, flags: &[&str], rows: &[Row]) {
    let (_permit, commands) = (cluster_permit().await, CommandLine::new(PROGRAM));
    let directory = commands.directory();
    for authority in ["tls", "foreign"] {
        let path = directory.join(authority).display().to_string();
        commands.run(&["tls", "init", "--dir", &path, "n1=127.0.0.1"]).await.expect_exit(0);
    }
    let flags = format!("{COMMON} {}", flags.join(" "));
    check(Path::new(PROGRAM), &format!("etcd {flags}"), directory, rows, true).await;
    if let Some(etcd) = or_skip(Etcd::find()).filter(|etcd| etcd.version >= since) {
        fs::remove_dir_all(directory.join("data")).expect("is removed");
        check(&etcd.program, &flags, directory, rows, false).await;
    }
}

/// Runs one program, and holds it against `rows`.
async fn check(program: &Path, line: &str, directory: &Path, rows: &[Row], is_mainstay: bool) {
    let ports = PORTS.map(|name| (name, free_port().to_string()));
    let filled = |text: &str| {
        let text =
            ports.iter().fold(text.to_owned(), |text, (name, port)| text.replace(name, port));
        text.replace("@dir", &directory.display().to_string())
    };
    let log = directory.join(if is_mainstay { "mainstay.log" } else { "etcd.log" });
    let mut process = Process::start(program, line.split_whitespace().map(filled), &log, &log);
    until("the line of readiness", async || {
        let log = process.stderr();
        assert!(process.ended().is_none(), "{log}");
        if log.contains("ready to serve client requests") { Ok(()) } else { Err(log) }
    })
    .await;
    // etcd 3.4 and 3.5 serve the keys over gRPC to whoever reaches their port for peers.
    for &(port, caller, common, own) in rows.iter().filter(|row| is_mainstay || row.0 != "@peer") {
        let target = Target { address: filled(&format!("127.0.0.1:{port}")), caller, directory };
        let listed = [common, if is_mainstay { own } else { "" }].join(" ");
        let is_listed = |request: &&str| listed.split(' ').any(|word| word == *request);
        let expected: Vec<_> = REQUESTS.into_iter().filter(is_listed).collect();
        let what = format!("{} to serve {expected:?} to {caller:?} at {port}", program.display());
        until(&what, async || {
            let mut served = Vec::<&str>::new();
            for request in REQUESTS {
                let response = tokio::time::timeout(WAIT_TIMEOUT, target.serves(request)).await;
                served.extend(response.expect(request).map(|()| request));
            }
            // Only a request that failed is tried again.
            assert!(served.iter().all(is_listed), "expected {what}, not {served:?}");
            if served == expected { Ok(()) } else { Err(served.join(" ")) }
        })
        .await;
    }
}

/// A listener, as one caller reaches it.
struct Target<'a> {
    address: String,
    caller: Caller,
    directory: &'a Path,
}

impl Target<'_> {
    /// `None` if the request is refused in any way.
    async fn serves(&self, request: &str) -> Option<()> {
        let put = format!(r#"{{"key":"KEY","value":"{}"}}"#, "AAAA".repeat(250));
        let puts = ["YQ==", "Yg==", "Yw=="]
            .map(|key| format!(r#"{{"request_put":{}}}"#, put.replace("KEY", key)));
        let (line, body) = match request {
            "grpc" => return self.grpc_put().await,
            "gateway" => ("POST /v3/kv/put", put.replace("KEY", "aw==")),
            "large" => ("POST /v3/kv/txn", format!(r#"{{"success":[{}]}}"#, puts.join(","))),
            "metrics" => ("GET /metrics", String::new()),
            "health" => ("GET /health", String::new()),
            "cors" => ("OPTIONS /v3/kv/put", String::new()),
            "native" => ("PUT /v1/kv/k", "v".to_owned()),
            "snapshot" => ("GET /v1/snapshot", String::new()),
            "console" => ("GET /console/keys", String::new()),
            other => unreachable!("{other}"),
        };
        if request != "cors" {
            return self.http(line, "", &body).await.map(drop);
        }
        let origin = format!("origin: {ORIGIN}\r\n");
        for (line, body) in [(line, ""), ("POST /v3/kv/range", r#"{"key":"aw=="}"#)] {
            let response = self.http(line, &origin, body).await?.to_ascii_lowercase();
            response.find(&format!("access-control-allow-origin: {ORIGIN}"))?;
        }
        Some(())
    }

    /// The response, if its status is 200.
    async fn http(&self, line: &str, headers: &str, body: &str) -> Option<String> {
        let mut stream = self.connect(Protocol::Http1).await?;
        let (host, len) = (self.host(), body.len());
        let request = format!(
            "{line} HTTP/1.1\r\nhost: {host}\r\n{headers}content-length: {len}\r\n\
             connection: close\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        let mut response = Vec::new();
        let _however_it_ends = stream.read_to_end(&mut response).await;
        let response = String::from_utf8_lossy(&response).into_owned();
        response.starts_with("HTTP/1.1 200").then_some(response)
    }

    async fn grpc_put(&self) -> Option<()> {
        let stream = self.connect(Protocol::Http2).await?;
        let (mut client, connection) = h2::client::handshake(stream).await.ok()?;
        tokio::spawn(connection);
        let scheme = if matches!(self.caller, Plain | PlainAs(_)) { "http" } else { "https" };
        let request =
            http::Request::post(format!("{scheme}://{}/etcdserverpb.KV/Put", self.host()))
                .header("content-type", "application/grpc")
                .header("te", "trailers");
        let request = request.body(()).expect("is a request");
        let (response, mut sending) = client.send_request(request, false).ok()?;
        // One message of three bytes, with the key `k`.
        sending.send_data(Bytes::from_static(b"\0\0\0\0\x03\x0a\x01k"), true).ok()?;
        let mut body = response.await.ok()?.into_body();
        while let Some(data) = body.data().await {
            data.ok()?;
        }
        (body.trailers().await.ok()??.get("grpc-status")? == "0").then_some(())
    }

    fn host(&self) -> &str {
        if let PlainAs(host) = self.caller { host } else { &self.address }
    }

    async fn connect(&self, protocol: Protocol) -> Option<Stream> {
        let file = |name| Some(self.directory.join("tls").join(name));
        let anonymous = Files { authorities: file("ca.crt"), ..Files::default() };
        let files = match self.caller {
            Plain | PlainAs(_) => return RealNet.connect(&self.address).await.ok(),
            NoCertificate => anonymous,
            Certified => {
                Files { certificate: file("client.crt"), key: file("client.key"), ..anonymous }
            }
        };
        let net = TlsNet::new(Arc::new(RealNet), files, protocol).expect("the files are usable");
        net.secured().expect("has TLS").connect(&self.address).await.ok()
    }
}
