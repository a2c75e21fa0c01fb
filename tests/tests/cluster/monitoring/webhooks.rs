//! Tests how notifications reach webhooks: across a restart, through a proxy, and with credentials.

use std::fs;

use mainstay_tests::{Cluster, Signal, until};

use crate::{
    PROGRAM,
    cluster::{
        http_receiver::{HttpReceiver, ReceivedRequest},
        monitoring::reliability::{notified, reported, started},
    },
};

async fn first_request(receiver: &HttpReceiver) -> ReceivedRequest {
    until("a request", async || receiver.requests().first().cloned().ok_or("none")).await
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_undelivered_notification_is_sent_after_a_restart() {
    let webhook = HttpReceiver::start(503).await;
    let mut cluster = started(1, &format!("--webhook-urls {}", webhook.url)).await;
    let client = cluster[0].client().clone();
    client.configure(r#"{"read_only":true}"#).await;
    let failed = first_request(&webhook).await;
    client.configure(r#"{"read_only":false}"#).await;
    reported(&client, "its end", |it| it.alerts.iter().all(|alert| alert.name != "read_only"))
        .await;
    cluster[0].signal(Signal::Terminate);
    assert_eq!(cluster[0].ended().await, 0);

    webhook.respond_with(200);
    cluster.start(0);
    let delivered = notified(&webhook, "alert.firing", "read_only").await;
    assert_eq!(delivered.headers["webhook-id"], failed.headers["webhook-id"]);
    assert_eq!(delivered.body, failed.body);
    notified(&webhook, "alert.resolved", "read_only").await;
}

/// A node that is not started, with these variables and flags, and a secret for webhooks.
async fn planned(variables: &str, flags: &str) -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let secret = cluster.directory().join("secret");
    fs::write(&secret, "s".repeat(32)).expect("is written");
    let flags = format!("{flags} --webhook-secret-file={}", secret.display());
    cluster[0].plan.extra.extend(flags.split(' ').map(str::to_owned));
    cluster[0].plan.prelude = format!("unset no_proxy NO_PROXY http_proxy && export {variables}");
    cluster
}

const NO_AUTHORITIES: &str = "SSL_CERT_FILE=/dev/null SSL_CERT_DIR=/dev/null";

#[tokio::test]
#[ignore = "second tier"]
async fn a_proxy_is_used_except_for_excluded_hosts_and_http_needs_no_authority() {
    let (proxy, direct) = (HttpReceiver::start(200).await, HttpReceiver::start(200).await);
    let proxied = direct.url.replace("127.0.0.1", "localhost");
    let variables = format!("HTTP_PROXY={} NO_PROXY=127.0.0.1 {NO_AUTHORITIES}", proxy.url);
    let urls = format!("--webhook-urls={proxied}/a,{}/b", direct.url);
    let mut cluster = planned(&variables, &urls).await;
    cluster.start(0);
    cluster.serves().await;
    cluster[0].client().configure(r#"{"read_only":true}"#).await;
    assert_eq!(first_request(&proxy).await.line, format!("POST {proxied}/a HTTP/1.1"));
    assert_eq!(first_request(&direct).await.line, "POST /b HTTP/1.1");
}

#[tokio::test]
async fn https_on_a_machine_without_authorities_is_refused_with_the_remedy() {
    let url = HttpReceiver::start(200).await.url.replace("http", "https");
    let mut cluster = planned(NO_AUTHORITIES, &format!("--webhook-urls={url}/hunter2")).await;
    cluster.start(0);
    assert_ne!(cluster[0].ended().await, 0);
    let log = cluster[0].log();
    assert!(log.contains("ca-certificates") && log.contains("SSL_CERT_FILE"), "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

#[tokio::test]
async fn alertmanager_and_the_collector_each_get_their_own_authorization() {
    let (alertmanager, collector) =
        (HttpReceiver::start(200).await, HttpReceiver::start(200).await);
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    for name in ["webhook", "trace"] {
        let file = cluster.directory().join(name);
        fs::write(&file, format!("Bearer hunter2-{name}\n")).expect("is written");
        cluster[0].plan.extra.push(format!("--{name}-authorization-file={}", file.display()));
    }
    cluster[0].plan.extra.extend([
        "--webhook-format=alertmanager".to_owned(),
        format!("--webhook-urls={}", alertmanager.url),
        "--trace-percent=100".to_owned(),
        format!("--trace-url={}", collector.url),
    ]);
    cluster.start(0);
    cluster.serves().await;
    cluster[0].client().configure(r#"{"read_only":true}"#).await;
    let ReceivedRequest { line, headers, body, .. } = first_request(&alertmanager).await;
    assert_eq!(line, "POST /api/v2/alerts HTTP/1.1");
    assert_eq!(headers["authorization"], "Bearer hunter2-webhook");
    assert_eq!(body[0]["labels"]["alertname"], "read_only");
    assert_eq!(first_request(&collector).await.headers["authorization"], "Bearer hunter2-trace");
    assert!(!cluster[0].log().contains("hunter2"));
}
