//! Many operations in one request or on one stream are no way around permissions, limits or the
//! audit log.

use mainstay_tests::{base64, until};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{ANN, ROOT, Shared, assert_has};
use crate::cluster::security::users::log_in;

#[tokio::test]
async fn each_operation_of_a_batch_is_authorized_audited_charged_and_counted() {
    let directory = tempfile::tempdir().expect("a directory");
    let audit_log = directory.path().join("audit.log");
    let shared = Shared::start(
        1,
        &[&format!("--audit-log={}", audit_log.display()), "--audit-detail=writes"],
    )
    .await;
    let lease =
        shared.run(ANN, "lease grant 1h --id-only").await.expect_exit(0).stdout.trim().to_owned();
    let put = |key: &str| json!({"put": {"key_text": key, "value": ""}});
    let statuses = async |operations: Vec<Value>| -> Vec<u64> {
        let request =
            shared.request(ANN, "POST", "/v1/batch").json(&json!({"operations": operations}));
        let done = request.response().await.expect_status(200).json();
        let results = done["results"].as_array().expect("a list");
        results.iter().map(|result| result["error"]["status"].as_u64().unwrap_or(200)).collect()
    };
    let foreign = [put("other"), json!({"get": {"key_text": "other"}})];
    assert_eq!(
        statuses([&foreign[..], &[put("app/one"), put("app/two")]].concat()).await,
        [403, 403, 200, 200]
    );
    until("the audit log", async || {
        let audit = std::fs::read_to_string(&audit_log).expect("the node writes it");
        let has_all = ["app/one", "app/two", "refused"].iter().all(|word| audit.contains(word));
        if has_all { Ok(()) } else { Err(audit) }
    })
    .await;
    let metrics = shared.request(ROOT, "GET", "/metrics").response().await.text();
    assert_has(&metrics, &[r#"route="/v1/kv/{key}",method="PUT",status="403"} 1"#]);

    shared.administer("role limit app requests=5").await;
    let mut flood = vec![put("app/flood"); 200];
    flood.push(json!({"keep_alive": {"id": lease}}));
    let statuses = statuses(flood).await;
    assert!(statuses.iter().filter(|status| **status == 429).count() > 150, "{statuses:?}");
    assert_eq!((statuses[0], statuses[200]), (200, 200));
    let anonymous = shared.cluster[0].client().post("/v1/batch", &json!({"operations": []}));
    anonymous.response().await.expect_problem(401, "no_user");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_foreign_lease_on_a_stream_does_not_prevent_the_renewals_before_it() {
    let shared = Shared::start(1, &[]).await;
    let grant = async |user| {
        shared.run(user, "lease grant 1h --id-only").await.expect_exit(0).stdout.trim().to_owned()
    };
    let (own, foreign) = (grant(ANN).await, grant(ROOT).await);
    shared.administer(&format!("put other v --lease {foreign}")).await;
    let renewals = [&own, &own, &foreign, &own].map(|id| json!({"ID": id}).to_string()).join("\n");
    let client = shared.cluster[0].client();
    let stream = client
        .request("POST", "/v3/lease/keepalive")
        .header("authorization", &log_in(client, "ann", "secret").await);
    let responses = stream.body(renewals).response().await.text();
    assert_eq!(responses.matches("\"TTL\"").count(), 2, "{responses}");
    assert_has(&responses, &["permission denied"]);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_reads_of_a_batch_stop_at_the_byte_limit() {
    let shared = Shared::start(1, &[]).await;
    for (key, len) in [("app/small", 2_000), ("app/large", 50_000)] {
        shared
            .request(ROOT, "PUT", &format!("/v1/kv/{key}"))
            .body(vec![b'v'; len])
            .response()
            .await
            .expect_status(200);
    }
    // A changed limit has no debt.
    for (key, limit_kib, served_max) in [("app/small", 100, 60), ("app/large", 101, 3)] {
        shared.administer(&format!("role limit app bytes={limit_kib}KiB/s")).await;
        let gets = json!({"operations": vec![json!({"get": {"key_text": key}}); 300]});
        let done =
            shared.request(ANN, "POST", "/v1/batch?text").json(&gets).response().await.json();
        let served = 300 - done["failed"].as_u64().expect("a count");
        assert!((1..=served_max).contains(&served), "{served} reads of {key}");
        assert_has(&done.to_string(), &["has the limit bytes="]);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn every_write_is_audited_although_its_client_leaves_before_the_response() {
    let directory = tempfile::tempdir().expect("a directory");
    let audit_log = directory.path().join("audit.log");
    let shared = Shared::start(
        1,
        &[&format!("--audit-log={}", audit_log.display()), "--audit-detail=writes"],
    )
    .await;
    let puts: Vec<_> = (0..1_000)
        .map(|it| json!({"put": {"key_text": format!("app/left/{it}"), "value": ""}}))
        .collect();
    // The first result comes before any write is committed.
    let body = json!({"operations": ([&[json!({})], &puts[1..]].concat())}).to_string();
    let address = shared.cluster[0].client().url().trim_start_matches("http://").to_owned();
    let mut connection = TcpStream::connect(&address).await.expect("connects");
    let head = format!(
        "POST /v1/batch?stream HTTP/1.1\r\nhost: {address}\r\nauthorization: Basic {}\r\ncontent-length: {}\r\n\r\n",
        base64(ANN),
        body.len()
    );
    connection.write_all((head + &body).as_bytes()).await.expect("is sent");
    connection.read_u8().await.expect("the response begins");
    drop(connection);
    until("a line for each write", async || {
        let lines = std::fs::read_to_string(&audit_log)
            .expect("the node writes it")
            .matches("app/left/")
            .count();
        if lines == 999 { Ok(()) } else { Err(lines) }
    })
    .await;
}
