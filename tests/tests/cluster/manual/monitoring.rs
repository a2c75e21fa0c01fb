//! Follows the guide to monitoring: alerts, the canary and traces.

use std::fs;

use mainstay_tests::{RunbookRunner, find_curl, find_program, or_skip, until};

use super::reader::{GuideReader, start_cluster, wait_for_output, wait_until_all_serve};
use crate::{PROGRAM, cluster::http_receiver::HttpReceiver};

const GUIDE: &str = "operate/monitoring.md";

/// A receiver of webhooks that verifies their signatures as the specification says, and prints them.
const RECEIVER: &str = r#"
import base64, hmac
from http.server import BaseHTTPRequestHandler, HTTPServer

SECRET = base64.b64decode(open("webhook.secret").read())

class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
        signature = "v1," + base64.b64encode(hmac.digest(SECRET, signed, "sha256")).decode()
        valid = hmac.compare_digest(signature, self.headers.get("webhook-signature", ""))
        print(body.decode() if valid else "wrong signature", flush=True)
        self.send_response(204 if valid else 401)
        self.end_headers()

HTTPServer(("127.0.0.1", 31090), Receiver).serve_forever()
"#;

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_delivers_a_signed_alert_and_runs_the_canary() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let Some(python) = or_skip(find_program("MAINSTAY_TEST_PYTHON", "python3")) else { return };
    let Some(openssl) = or_skip(find_program("MAINSTAY_TEST_OPENSSL", "openssl")) else { return };
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    runner.install("openssl", &openssl);
    let mut guide = GuideReader::open_sections(GUIDE, &["Webhooks", "The canary", "Error budgets"]);

    guide.run(&mut runner, "openssl rand").await;
    let receiver = runner.replace_address("127.0.0.1:31090");
    let port = receiver.trim_start_matches("127.0.0.1:");
    let program = RECEIVER.replace("31090", port);
    fs::write(runner.file("receiver.py"), program).expect("is written");
    runner.start_command("receiver", &format!("'{}' receiver.py", python.display()));
    runner.run("cp webhook.secret /etc/mainstay").await.expect_exit(0);
    guide.configure_all_nodes(&runner, "webhook_secret_file");
    start_cluster(&mut runner).await;

    // The test polls for the alert, which a reader gives ten seconds to fire.
    runner.replace(
        "sleep 10",
        "until grep -q 'an alert fires.*breaker_open' n1.log; do sleep 0.1; done",
    );
    guide.run(&mut runner, "--hold open").await;
    runner.logs("receiver", "[firing] breaker_open on n1").await;
    let received = runner.logs("receiver", "[resolved] breaker_open on n1").await;
    guide.assert_shown(&received, "an operator holds the circuit breaker open");
    assert!(!received.contains("wrong signature"), "{received}");

    let rounds = guide.run(&mut runner, "--rounds 2").await;
    guide.assert_shown(&rounds[0].stderr, "0 violated");
    let metrics = runner.replace_address("0.0.0.0:2382");
    guide.run(&mut runner, "--metrics-listen").await;
    runner.logs("canary", "passed").await;
    wait_for_output(&runner, &format!("curl http://{metrics}/metrics"), "mainstay_canary_").await;
    runner.stop("canary").await;

    let tables = ["n1 availability 99.9 %", "n1 write"];
    guide.run_and_see(&mut runner, "mainstay reliability", &tables).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_makes_a_node_export_the_spans_of_a_write() {
    const TRACE: &str = "000000000000000000000000000000a1";
    let collector = HttpReceiver::start(200).await;
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    runner.replace("http://127.0.0.1:4318", &collector.url);
    runner.run("cp /etc/mainstay/n1.toml .").await.expect_exit(0);
    GuideReader::open_sections(GUIDE, &["Traces and logs"]).run(&mut runner, "--trace-url").await;
    runner.start("n2");
    runner.start("n3");
    wait_until_all_serve(&runner).await;

    let parent = format!("00-{TRACE}-00000000000000b2-01");
    let write = runner.client("n1").put("traced", "1").header("traceparent", &parent);
    write.until_available().await.expect_status(200);
    until("the span of the write", async || {
        let bodies: String = collector.requests().iter().map(|it| it.body.to_string()).collect();
        let has_span = bodies.contains(TRACE) && bodies.contains(r#""name":"put""#);
        if has_span { Ok(()) } else { Err(bodies) }
    })
    .await;
}
