//! How watches begin and end. That no change is missing or repeated while nodes fail is a rule of
//! the simulator.

use mainstay_tests::{BackgroundWriter, Cluster, Message, WAIT_TIMEOUT, Watch, base64, until};

use crate::{PROGRAM, cluster::cold_values::wait_for_cold_values};

const LOAD: usize = 16;

#[tokio::test]
async fn a_watch_on_a_stopping_node_is_cancelled_and_resumes_elsewhere_by_its_last_id() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let client = cluster[0].client().clone();
    let mut watch = Watch::open(&client, "key=k&progress_ms=100", None).await.expect("opens");
    client.put("k", "1").response().await.expect_status(200);
    let first = watch.change().await;
    cluster[0].signal(mainstay_tests::Signal::Terminate);
    let reason = loop {
        match watch.next(WAIT_TIMEOUT).await.expect("the node says why it ends the watch") {
            Message::Cancelled { reason } => break reason,
            Message::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(reason, "shutting_down");
    assert_eq!(cluster[0].ended().await, 0);

    cluster.leader_of(&[1, 2]).await;
    let other = cluster[1].client();
    let written = other.put("k", "2").key("second").until_available().await;
    let written = written.expect_status(200).revision();
    let mut watch =
        Watch::open(other, "key=k", Some(first.revision)).await.expect("opens elsewhere");
    let second = watch.change().await;
    assert_eq!((second.revision, second.events[0].value.as_str()), (written, "2"));
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_watch_that_starts_in_the_future_waits_and_one_that_is_compacted_says_so() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let now = client.put("k", "1").response().await.revision();
    let query = format!("key=k&from_revision={}&progress_ms=100", now + 2);
    let mut future = Watch::open(client, &query, None).await.expect("opens");
    for value in ["2", "3"] {
        client.put("k", value).response().await.expect_status(200);
    }
    assert_eq!(future.change().await.events[0].value, "3");

    let compacted = serde_json::json!({"revision": (now + 1).to_string()});
    client.post("/v1/compact", &compacted).response().await.expect_status(200);
    let query = format!("key=k&from_revision={now}");
    let mut late = Watch::open(client, &query, None).await.expect("opens");
    let wanted = Message::Compacted { compact_revision: now + 1 };
    assert_eq!(late.next(WAIT_TIMEOUT).await, Ok(wanted));
    assert!(late.next(WAIT_TIMEOUT).await.is_err(), "the stream ends after it");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_watch_from_the_present_on_a_follower_starts_after_the_writes_that_it_acknowledged() {
    let cluster = Cluster::three(PROGRAM).await;
    let client = cluster[cluster.others(cluster.leader().await)[0]].client();
    // The load makes the follower apply entries later than the leader.
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    for _round in 0..100 {
        client.put("k", "before").response().await.expect_status(200);
        let mut watch = Watch::open(client, "key=k", None).await.expect("opens");
        let written = client.put("k", "after").response().await.expect_status(200).revision();
        assert_eq!(watch.change().await.revision, written);
    }
    writer.stop().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_watch_begins_with_the_state_in_parts_and_ends_without_a_leader_unless_it_may_be_stale() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let client = cluster[0].client().clone();
    for key in ["k/1", "k/2", "k/3"] {
        client.put(key, vec![0; 200_000]).response().await.expect_status(200);
    }
    let mut watch = Watch::open(&client, "prefix=k/&initial=true&progress_ms=600000", None).await;
    let watch = watch.as_mut().expect("opens");
    let next = async |watch: &mut Watch| watch.next(WAIT_TIMEOUT).await.expect("a message comes");
    let revision = client.delete("k/3").response().await.revision();
    let mut parts = Vec::new();
    while parts.last().is_none_or(|(_keys, more)| *more) {
        let Message::Initial(part) = next(watch).await else { panic!("the state comes first") };
        parts.push((part["events"].as_array().map_or(0, Vec::len), part["more"] == true));
    }
    assert!(parts.len() > 1 && parts.iter().map(|part| part.0).sum::<usize>() == 3, "{parts:?}");
    assert_eq!(watch.change().await.revision, revision);

    let stale_query = "prefix=k/&consistency=stale&progress_ms=600000";
    let mut stale = Watch::open(&client, stale_query, None).await.expect("opens");
    cluster[1].kill().await;
    cluster[2].kill().await;
    assert_eq!((next(watch).await, next(&mut stale).await), (Message::Stale, Message::Stale));
    assert_eq!(next(watch).await, Message::Cancelled { reason: "no_leader".to_owned() });
    let refused = Watch::open(&client, "prefix=k/", None).await.expect_err("is refused");
    assert!(refused.contains("no_leader"), "{refused}");
    cluster.start(1);
    until("a write", async || {
        let status = client.put("k/4", "").status().await;
        if status == 200 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    assert_eq!(stale.change().await.events[0].key, "k/4");
}

#[tokio::test]
#[ignore = "second tier"]
async fn only_the_watch_ends_whose_previous_values_exceed_the_memory_for_watches() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.extend(["--protection", "memory_bytes=256MiB"].map(str::to_owned));
    cluster[0].plan.extra.extend(["--value-cache-bytes", "1048576"].map(str::to_owned));
    cluster.start_all();
    cluster.serves().await;
    let client = cluster[0].client();
    for key in (0..72).map(|number| format!("k/{number}")) {
        until("a write", async || {
            let status = client.put(&key, vec![b'x'; 1_000_000]).status().await;
            if status == 200 { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }
    wait_for_cold_values(client).await;
    let open = async |query| Watch::open(client, query, None).await.expect("opens");
    let mut greedy = open("prefix=k/&previous=true&progress_ms=600000").await;
    let (mut modest, mut plain) = (open("key=k/1&previous=true").await, open("prefix=k/").await);
    let delete = serde_json::json!({"success": [{"delete": {"prefix": base64("k/")}}]});
    client.post("/v1/txn", &delete).response().await.expect_status(200);
    assert_eq!(
        greedy.next(WAIT_TIMEOUT).await,
        Ok(Message::Cancelled { reason: "too_large".into() })
    );
    assert_eq!((modest.change().await.events.len(), plain.change().await.events.len()), (1, 72));
}
