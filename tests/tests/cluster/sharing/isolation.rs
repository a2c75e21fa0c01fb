//! Without any setting, one client does not stop the others.

use mainstay_etcd_protocol::{
    channel::Channel,
    etcdserverpb::{RangeRequest, kv_client::KvClient},
};
use mainstay_tests::{Client, Cluster, base64, until};
use mainstay_world::{Net as _, RealNet};
use serde_json::json;
use tokio::{io::AsyncWriteExt as _, net::TcpSocket};

use super::{ANN, ROOT, Shared, assert_has, request_of};
use crate::{PROGRAM, cluster::security::users::log_in};

#[tokio::test]
#[ignore = "second tier"]
async fn root_and_probes_get_through_beside_a_user_who_leaks_connections() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.prelude = "ulimit -n 256".to_owned();
    let shared = Shared::of(cluster).await;
    let newcomer = || Client::new(shared.cluster[0].client().url());
    let mut leaked = Vec::new();
    let refused = loop {
        assert!(leaked.len() < 256, "more clients than files");
        let client = newcomer();
        let response = request_of(&client, ANN, "GET", "/v1/kv/app/a").response().await;
        if response.status != 200 {
            break response;
        }
        // The client keeps its connection open.
        leaked.push(client);
    };
    assert!(leaked.len() > 100, "one user gets most of them, not {}", leaked.len());
    assert_has(&refused.expect_problem(429, "overloaded").detail, &["connections", "\"ann\""]);
    for path in ["/readyz", "/metrics"] {
        newcomer().request("GET", path).response().await.expect_status(200);
    }
    assert_has(&shared.run(ROOT, "status -o table").await.stdout, &["\"ann\"", "share"]);
    shared.administer("user revoke-role ann app").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn clients_that_do_not_read_a_large_value_leave_memory_for_the_others() {
    let shared = Shared::start(1, &["--protection=memory_bytes=256MiB"]).await;
    let large = shared.request(ANN, "PUT", "/v1/kv/app/large").body(vec![b'v'; 1 << 20]);
    large.until_available().await.expect_status(200);
    let address = shared.cluster[0]
        .client()
        .url()
        .trim_start_matches("http://")
        .parse()
        .expect("is an address");
    let get = format!(
        "GET /v1/kv/app/large HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {}\r\n\r\n",
        base64(ANN)
    );
    let mut stalled = Vec::new();
    for _reader in 0..300 {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(4_096).expect("a small buffer");
        let mut stream = socket.connect(address).await.expect("connects");
        stream.write_all(get.repeat(8).as_bytes()).await.expect("is sent");
        stalled.push(stream);
    }
    until("the user at its share", async || {
        let status = shared.run(ROOT, "status -o table").await.stdout;
        status.contains("responses").ok_or(status)
    })
    .await;
    shared.administer("put other/key v").await;
    assert_eq!(shared.administer("get app/large").await.len(), (1 << 20) + 1);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_transaction_over_too_many_keys_is_rejected_if_it_writes_and_answered_if_it_only_reads() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    client.wait_for_newest_format().await;
    let put = |key: String| json!({"request_put": {"key": base64(key)}});
    for batch in 0..4 {
        let puts = Vec::from_iter((0..128).map(|number| put(format!("k/{batch}/{number}"))));
        client.post("/v3/kv/txn", &json!({"success": puts})).response().await.expect_status(200);
    }
    let compare = json!({
        "key": base64("k/"), "range_end": base64("k0"),
        "target": "MOD", "result": "GREATER", "mod_revision": 0,
    });
    let txn = |success| json!({"compare": vec![&compare; 100], "success": success});
    let read = client.post("/v3/kv/txn", &txn(vec![])).response().await;
    assert_eq!(read.json()["succeeded"], true);
    let written = client.post("/v3/kv/txn", &txn(vec![put("done".to_owned())])).response().await;
    assert_has(&written.expect_status(400).text(), &["more than 50000 keys"]);
    client.get("done").response().await.expect_status(404);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_rate_counts_a_stream_of_a_range_once() {
    let shared = Shared::start(1, &[]).await;
    for number in 0..12 {
        let put = shared
            .request(ROOT, "PUT", &format!("/v1/kv/app/{number:02}"))
            .body(vec![b'v'; 600_000]);
        put.until_available().await.expect_status(200);
    }
    shared.administer("role limit app requests=2").await;
    let client = shared.cluster[0].client();
    let token = log_in(client, "ann", "secret").await.trim_start_matches("Bearer ").parse().ok();
    let connect = RealNet.connect(client.url().trim_start_matches("http://"));
    let channel = Channel::open(connect, token).await.expect("connects");
    let mut kv = KvClient::with_origin(channel, client.url().parse().expect("is a URL"));
    let range = RangeRequest { key: "app/".into(), range_end: "app0".into(), ..Default::default() };
    let (mut parts, mut keys) = (kv.range_stream(range).await.expect("begins").into_inner(), 0);
    while let Some(part) = parts.message().await.expect("goes on") {
        keys += part.range_response.map_or(0, |range| range.kvs.len());
    }
    assert_eq!(keys, 13, "with app/a");
}
