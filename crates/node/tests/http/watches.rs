//! Watches over HTTP: server-sent events.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use mainstay_world::test_support::WAIT_TIMEOUT;
use serde_json::{Value, json};

use crate::harness::{Node, with_node};

/// The stream of a watch, read event by event.
struct Events {
    body: Incoming,
    buffer: String,
}

/// One event: its name, its id and its data.
#[derive(Debug, Clone, PartialEq)]
struct Event {
    name: String,
    id: Option<u64>,
    data: Value,
}

impl Events {
    async fn open(node: &Node, query: &str, headers: &[(&str, &str)]) -> Self {
        let path = format!("/v1/watch?{query}");
        let response = node.open("GET", &path, headers, Bytes::new()).await.expect("responds");
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        assert_eq!(response.headers()["x-accel-buffering"], "no");
        assert!(response.headers().contains_key("mainstay-revision"));
        // A watch delivers this node's state, which may be stale.
        assert!(response.headers().contains_key("mainstay-staleness-ms"));
        Self { body: response.into_body(), buffer: String::new() }
    }

    /// The next event; `None` at the end of the stream.
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some((event, rest)) = self.buffer.split_once("\n\n") {
                let event = parse(event);
                self.buffer = rest.to_owned();
                return Some(event);
            }
            self.read().await.then_some(())?;
        }
    }

    /// Adds the next bytes to the buffer; returns false at the end of the stream.
    async fn read(&mut self) -> bool {
        let next = mainstay_world::timeout(WAIT_TIMEOUT, self.body.frame());
        let Some(frame) = next.await.expect("an event comes") else { return false };
        let data = frame.expect("reads").into_data().expect("is data");
        self.buffer.push_str(std::str::from_utf8(&data).expect("is text"));
        true
    }

    /// The next event that is not a progress notification.
    async fn next_change(&mut self) -> Event {
        loop {
            let event = self.next().await.expect("the stream goes on");
            if event.name != "progress" {
                return event;
            }
        }
    }
}

fn parse(text: &str) -> Event {
    let field = |name: &str| {
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).map(str::to_owned)
    };
    Event {
        name: field("event").expect("has a name"),
        id: field("id").map(|id| id.parse().expect("is a number")),
        data: serde_json::from_str(&field("data").expect("has data")).expect("is JSON"),
    }
}

#[test]
fn a_watch_delivers_every_revision_with_all_its_events() {
    with_node(async |node| {
        let mut events = Events::open(&node, "prefix=a&previous=true", &[]).await;
        node.put("/v1/kv/a1", "1").await;
        node.put("/v1/kv/b1", "1").await;
        let txn = json!({"success": [
            {"put": {"key": "YTI=", "value": "Mg=="}},
            {"put": {"key": "YjI=", "value": "Mg=="}},
            {"delete": {"key": "YTE="}},
        ]});
        node.post("/v1/txn", txn.to_string()).await;
        let first = events.next_change().await;
        assert_eq!((first.name.as_str(), first.id), ("change", Some(2)));
        assert_eq!(
            first.data,
            json!({"revision": "2", "events": [{
                "type": "put", "key": "YTE=", "value": "MQ==", "create_revision": "2",
                "mod_revision": "2", "version": "1", "lease": "0", "previous": null,
            }]})
        );
        let second = events.next_change().await;
        assert_eq!(second.id, Some(4));
        let told = second.data["events"].as_array().expect("is a list");
        assert_eq!(told.len(), 2, "{told:?}");
        assert_eq!(told[0]["key"], "YTI=");
        assert_eq!(
            (&told[1]["type"], &told[1]["key"], &told[1]["mod_revision"]),
            (&"delete".into(), &"YTE=".into(), &"4".into())
        );
        assert_eq!(told[1]["previous"]["value"], "MQ==");
        node
    });
}

#[test]
fn a_watch_resumes_after_the_last_event_it_received() {
    with_node(async |node| {
        for value in ["1", "2", "3"] {
            node.put("/v1/kv/a", value).await;
        }
        let mut all = Events::open(&node, "key=a&from_revision=1", &[]).await;
        for revision in 2..=4 {
            assert_eq!(all.next_change().await.id, Some(revision));
        }
        let mut resumed = Events::open(&node, "key=a", &[("last-event-id", "2")]).await;
        for revision in 3..=4 {
            assert_eq!(resumed.next_change().await.id, Some(revision));
        }
        let mut future = Events::open(&node, "key=a&from_revision=6", &[]).await;
        for value in ["4", "5"] {
            node.put("/v1/kv/a", value).await;
        }
        for revision in 5..=6 {
            assert_eq!(all.next_change().await.id, Some(revision));
            assert_eq!(resumed.next_change().await.id, Some(revision));
        }
        assert_eq!(future.next_change().await.id, Some(6));
        node
    });
}

#[test]
fn a_compacted_start_revision_is_reported_and_the_stream_ends() {
    with_node(async |node| {
        for value in ["1", "2", "3"] {
            node.put("/v1/kv/a", value).await;
        }
        node.post("/v1/compact", r#"{"revision":"4"}"#).await;
        let mut events = Events::open(&node, "key=a&from_revision=2", &[]).await;
        let told = events.next().await.expect("is told");
        assert_eq!(told.name, "compacted");
        assert_eq!(told.data, json!({"compact_revision": "4"}));
        assert_eq!(events.next().await, None);
        node
    });
}

/// The text of a stream for an `EventSource` up to `last`, or to its end.
async fn text_for_event_source(node: &Node, query: &str, last_id: &str, last: &str) -> String {
    let headers = [("accept", "text/event-stream"), ("last-event-id", last_id)];
    let mut events = Events::open(node, query, &headers).await;
    let has_arrived = |text: &str| text.contains(last) && text.ends_with("\n\n");
    let reading = async { while !has_arrived(&events.buffer) && events.read().await {} };
    let is_in_time = mainstay_world::timeout(WAIT_TIMEOUT, reading).await.is_ok();
    assert!(is_in_time, "waited in vain for {last}: {}", events.buffer);
    events.buffer
}

#[test]
fn an_event_source_with_a_view_is_told_its_history_and_when_to_forget_its_id() {
    with_node(async |node| {
        for value in ["1", "2", "3"] {
            node.put("/v1/kv/a", value).await;
        }
        node.post("/v1/compact", r#"{"revision":"3"}"#).await;
        let history = node.get("/v1/cluster").await.header("mainstay-cluster-id").to_owned();
        let view = async |id: &str, last: &str| {
            text_for_event_source(&node, "key=a&initial&text", id, last).await
        };
        let position = format!("event: position\nid: 4@{history}\n");

        let state = view("", &position).await;
        assert!(state.starts_with("event: initial\nid: 4\n"), "{state}");
        assert!(
            state.contains(r#""first":true"#) && state.contains(r#""value_text":"3""#),
            "{state}"
        );
        let resumed = view(&format!("3@{history}"), &position).await;
        assert!(
            resumed.contains("event: change\nid: 4\n") && !resumed.contains("initial"),
            "{resumed}"
        );
        let compacted = view(&format!("1@{history}"), "its end").await;
        assert!(compacted.contains("event: compacted\nid: 0@0\n"), "{compacted}");
        let replaced = view("3@7", "its end").await;
        assert!(replaced.contains("id: 0@0\ndata: {\"reason\":\"store_replaced\""), "{replaced}");
        assert!(!replaced.contains("event: change"), "{replaced}");
        assert_eq!(view("0@0", &position).await, state);

        let from_now = text_for_event_source(&node, "key=a&progress_ms=600000", "", "id:").await;
        assert!(from_now.starts_with("event: progress\nid: 4\n"), "{from_now}");
        node
    });
}

#[test]
fn a_watch_that_resumes_in_another_history_ends_and_other_clients_get_only_revisions_as_ids() {
    with_node(async |node| {
        node.put("/v1/kv/a", "1").await;
        let other = [("last-event-id", "1"), ("last-history-id", "7")];
        let mut events = Events::open(&node, "key=a", &other).await;
        assert_eq!(events.next_change().await.data["reason"], "store_replaced");
        assert_eq!(events.next().await, None);

        let mut events = Events::open(&node, "key=a&initial", &[]).await;
        assert_eq!(events.next_change().await.name, "initial");
        node.put("/v1/kv/a", "2").await;
        assert_eq!(events.next_change().await.name, "change");
        node
    });
}

#[test]
fn a_request_that_waits_for_a_lock_shows_that_it_is_alive() {
    with_node(async |node| {
        let token = node.put("/v1/locks/l?ttl_ms=600000", "").await.json()["token"].take();
        let wait = async |wait_ms: u64| {
            let path = format!("/v1/locks/l?ttl_ms=600000&wait_ms={wait_ms}&progress_ms=100&text");
            let response = node.open("PUT", &path, &[], Bytes::new()).await.expect("responds");
            let mut events = Events { body: response.into_body(), buffer: String::new() };
            assert_eq!(events.next().await.expect("goes on").name, "waiting");
            events
        };
        let last = async |mut events: Events| {
            let mut last = None;
            while let Some(event) = events.next().await {
                last = Some(event);
            }
            last.expect("it has a result")
        };
        let refused = last(wait(500).await).await;
        assert_eq!((refused.name.as_str(), &refused.data["code"]), ("problem", &"held".into()));

        let waiting = wait(600_000).await;
        node.delete(&format!("/v1/locks/l?token={}", token.as_str().expect("is text"))).await;
        let granted = last(waiting).await;
        assert!(granted.name == "result" && granted.data["key_text"].is_string(), "{granted:?}");
        node
    });
}

#[test]
fn progress_reports_the_revision_of_an_idle_watch() {
    with_node(async |node| {
        let mut events = Events::open(&node, "key=quiet&progress_ms=100", &[]).await;
        assert_eq!(events.next().await.map(|event| event.id), Some(Some(1)));
        node.put("/v1/kv/other", "1").await;
        loop {
            let event = events.next().await.expect("goes on");
            assert_eq!(event.name, "progress");
            if event.id == Some(2) {
                break;
            }
        }
        node.put("/v1/kv/quiet", "1").await;
        assert_eq!(events.next_change().await.id, Some(3));
        node
    });
}

#[test]
fn filters_leave_puts_or_deletes_out() {
    with_node(async |node| {
        let mut puts = Events::open(&node, "key=a&filter=no_delete", &[]).await;
        let mut deletes = Events::open(&node, "key=a&filter=no_put", &[]).await;
        node.put("/v1/kv/a", "1").await;
        node.delete("/v1/kv/a").await;
        node.put("/v1/kv/a", "2").await;
        assert_eq!(puts.next_change().await.id, Some(2));
        assert_eq!(puts.next_change().await.id, Some(4));
        assert_eq!(deletes.next_change().await.id, Some(3));
        node
    });
}

#[test]
fn a_watch_is_notified_when_the_node_stops() {
    with_node(async |mut node| {
        let mut events = Events::open(&node, "key=a", &[]).await;
        node.put("/v1/kv/a", "1").await;
        assert_eq!(events.next_change().await.id, Some(2));
        node.begin_to_stop();
        let told = events.next_change().await;
        assert_eq!(told.name, "cancelled");
        assert_eq!(told.data, json!({"reason": "shutting_down", "resume_revision": "3"}));
        assert_eq!(events.next().await, None);
        node
    });
}
