//! Tests the responses to repeated writes. Writes that are in progress when their leader is lost
//! are in the simulator's scenario `crash-points`.

use mainstay_tests::Cluster;

use crate::PROGRAM;

#[tokio::test]
async fn a_repeated_write_gets_its_first_response_after_a_kill_until_nobody_awaits_it() {
    let mut cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client().clone();
    let opened = client.request("POST", "/v1/sessions").response().await;
    let session = opened.expect_status(200).json()["session"].as_str().expect("an id").to_owned();
    let numbered =
        |number: u64| client.put(&format!("once/{number}"), "v").session(&session, number);
    // With this header the store must keep the outcomes of all writes of the session.
    let awaited = |number| numbered(number).header("Mainstay-Session-Lowest-Awaited", "1");
    let writes = || [awaited(1), awaited(2), client.put("once/3", "v").key("third")];
    let mut responses = Vec::new();
    for write in writes() {
        let first = write.response().await;
        assert_ne!(first.expect_status(200).header("Mainstay-Repeated"), "true");
        responses.push(first);
    }
    cluster[0].kill().await;
    cluster.start(0);
    cluster.serves().await;
    for (write, first) in writes().into_iter().zip(responses) {
        let again = write.response().await;
        assert_eq!(again.expect_status(200).header("Mainstay-Repeated"), "true");
        assert_eq!(again.text(), first.text());
    }

    // Without the header, the client no longer awaits older writes, so their outcomes are
    // discarded. A repetition must be refused and not be applied as a new write.
    numbered(4).response().await.expect_status(200);
    numbered(1).response().await.expect_problem(400, "session_number");
    let pairs = client.pairs("once/").await;
    assert!(pairs.len() == 4 && pairs.iter().all(|pair| pair["version"] == "1"), "{pairs:?}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_retry_gets_the_original_refusal_and_an_idempotency_key_cannot_be_reused() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    client.put("k", "1").response().await.expect_status(200);
    let create = || client.put("k", "2").header("If-None-Match", "*").key("create");
    let first = create().response().await;
    assert_eq!(first.expect_problem(409, "exists").took_effect, "no");
    client.delete("k").response().await.expect_status(200);
    // The condition would hold now, but the outcome of the first attempt is returned.
    let again = create().response().await;
    again.expect_problem(409, "exists");
    assert_eq!(again.header("Mainstay-Repeated"), "true");
    client.get("k").response().await.expect_problem(404, "not_found");

    let other = client.put("k", "3").key("create").response().await;
    assert_eq!(other.expect_problem(422, "key_reused").took_effect, "no");
    client.get("k").response().await.expect_problem(404, "not_found");
}
