//! Watches: many over one stream.

use futures_util::stream;
use mainstay_etcd_protocol::{
    etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, PutRequest, WatchCancelRequest, WatchCreateRequest,
        WatchProgressRequest, WatchRequest, WatchResponse, watch_create_request::FilterType,
        watch_request::RequestUnion,
    },
    mvccpb::event::EventType,
};
use mainstay_world::test_support::WAIT_TIMEOUT;
use tokio::sync::mpsc;
use tonic::{Code, Streaming};

use super::{Api, bytes, delete, put};
use crate::harness::with_node;

/// One stream, as its client holds it.
struct Stream {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Stream {
    async fn open(api: &mut Api) -> Self {
        let (requests, asked) = mpsc::channel(16);
        let asked = stream::unfold(asked, |mut asked: mpsc::Receiver<_>| async move {
            Some((asked.recv().await?, asked))
        });
        let responses = api.watch.watch(Box::pin(asked)).await.expect("is a stream").into_inner();
        Self { requests, responses }
    }

    async fn ask(&mut self, request: RequestUnion) {
        let request = WatchRequest { request_union: Some(request) };
        self.requests.send(request).await.expect("is open");
    }

    async fn create(&mut self, request: WatchCreateRequest) -> WatchResponse {
        self.ask(RequestUnion::CreateRequest(request)).await;
        let response = self.next().await;
        assert!(response.created && response.events.is_empty(), "{response:?}");
        response
    }

    async fn next(&mut self) -> WatchResponse {
        let waited = mainstay_world::timeout(WAIT_TIMEOUT, self.responses.message());
        waited.await.expect("comes in time").expect("goes on").expect("has not ended")
    }
}

fn watch(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(key), ..WatchCreateRequest::default() }
}

fn prefix(key: &'static str, end: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { range_end: bytes(end), ..watch(key) }
}

#[test]
fn a_watcher_starts_at_a_past_revision_and_receives_only_matching_events() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        for value in ["1", "2", "3"] {
            api.put("a", value).await;
        }
        api.kv.delete_range(delete("a")).await.expect("is deleted");
        let mut stream = Stream::open(&mut api).await;
        let past = WatchCreateRequest { start_revision: 3, ..watch("a") };
        let created = stream.create(past).await.header.expect("has a header").revision;
        let mut told = Vec::new();
        while told.len() < 3 {
            let response = stream.next().await;
            // The revision in the header does not decrease for old changes.
            assert!(response.header.expect("has a header").revision >= created);
            told.extend(response.events);
        }
        let values: Vec<_> =
            told.iter().map(|event| event.kv.as_ref().expect("has a pair").value.clone()).collect();
        assert_eq!(values, ["2", "3", ""]);
        for (filter, kind) in
            [(FilterType::Noput, EventType::Delete), (FilterType::Nodelete, EventType::Put)]
        {
            let mut stream = Stream::open(&mut api).await;
            let filters = vec![filter.into()];
            stream.create(WatchCreateRequest { start_revision: 4, filters, ..watch("a") }).await;
            let told = stream.next().await;
            assert_eq!((told.events.len(), told.events[0].r#type()), (1, kind));
        }
        node
    });
}

#[test]
fn progress_is_reported_for_all_watchers_and_never_before_their_events() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let mut stream = Stream::open(&mut api).await;
        let progress = || RequestUnion::ProgressRequest(WatchProgressRequest {});
        stream.ask(progress()).await;
        assert_eq!(stream.next().await.watch_id, -1);
        stream.create(watch("a")).await;
        stream.create(WatchCreateRequest { start_revision: 1, ..watch("b") }).await;
        for round in 0..50 {
            let revision = api.put("a", "v").await;
            stream.ask(progress()).await;
            let (mut seen, mut told) = (false, 0);
            while told < revision {
                let response = stream.next().await;
                told = response.header.as_ref().expect("has a header").revision;
                if response.watch_id == -1 {
                    assert!(response.events.is_empty() && (seen || told < revision), "{round}");
                    if told < revision {
                        stream.ask(progress()).await;
                    }
                } else {
                    seen = true;
                    if told == revision {
                        // The response to the request is still to come, at this revision.
                        let response = stream.next().await;
                        assert_eq!(response.watch_id, -1);
                    }
                }
            }
        }
        node
    });
}

#[test]
fn large_revisions_are_split_only_for_watchers_that_request_it() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let value = bytes::Bytes::from(vec![b'v'; 1_000_000]);
        let mut first = 0;
        for key in ["a1", "a2", "a3", "a4"] {
            let request = PutRequest { value: value.clone(), ..put(key, "") };
            let response = api.kv.put(request).await.expect("is written").into_inner();
            let revision = response.header.expect("has a header").revision;
            first = if first == 0 { revision } else { first };
        }
        // One revision of four large events: their deletion, with the previous values.
        let all = DeleteRangeRequest { range_end: bytes("b"), ..delete("a") };
        api.kv.delete_range(all).await.expect("are deleted");
        let request =
            WatchCreateRequest { start_revision: first + 4, prev_kv: true, ..prefix("a", "b") };
        let mut whole = Stream::open(&mut api).await;
        whole.create(request.clone()).await;
        let told = whole.next().await;
        assert_eq!((told.events.len(), told.fragment), (4, false));
        let mut split = Stream::open(&mut api).await;
        split.create(WatchCreateRequest { fragment: true, ..request }).await;
        let mut parts = Vec::new();
        loop {
            let part = split.next().await;
            let last = !part.fragment;
            parts.push(part.events.len());
            if last {
                break;
            }
        }
        assert!(parts.len() > 1, "{parts:?}");
        assert_eq!(parts.iter().sum::<usize>(), 4);
        node
    });
}

#[test]
#[ignore = "second tier"]
fn an_unread_stream_loses_no_events_and_blocks_no_other_stream() {
    const WRITES: i64 = 1_500;
    with_node(async |node| {
        // Separate connections, because an unread stream fills the flow-control window of its
        // connection.
        let mut slow = Stream::open(&mut Api::of(&node)).await;
        let mut quick = Stream::open(&mut Api::of(&node)).await;
        slow.create(prefix("a", "b")).await;
        quick.create(prefix("a", "b")).await;
        let mut api = Api::of(&node);
        let value = bytes::Bytes::from(vec![b'v'; 10_000]);
        let mut told = 0;
        for _ in 0..WRITES {
            let request = PutRequest { value: value.clone(), ..put("a", "") };
            api.kv.put(request).await.expect("is written");
            told += i64::try_from(quick.next().await.events.len()).expect("are few");
        }
        while told < WRITES {
            told += i64::try_from(quick.next().await.events.len()).expect("are few");
        }
        let metrics = node.get("/metrics").await;
        let metrics = String::from_utf8(metrics.body.to_vec()).expect("is text");
        let was_slow = "etcd_debugging_mvcc_slow_watcher_total 1";
        assert!(metrics.lines().any(|line| line == was_slow), "{metrics}");
        let mut revision = 1;
        while revision < 1 + WRITES {
            for event in slow.next().await.events {
                revision += 1;
                assert_eq!(event.kv.expect("has a pair").mod_revision, revision);
            }
        }
        node
    });
}

#[test]
fn a_revision_that_is_compacted_as_it_is_written_is_still_delivered() {
    with_node(async |node| {
        // In the urgent lane a compaction always overtakes the writes that arrive with it.
        let one_lane = node.put("/v1/protection", r#"{"settings":{"rollout.lanes":"off"}}"#).await;
        assert_eq!(one_lane.status.as_u16(), 200, "{:?}", one_lane.body);
        let mut api = Api::of(&node);
        let mut stream = Stream::open(&mut api).await;
        stream.create(prefix("a", "b")).await;
        let (mut compacted, mut next) = (0, 2);
        for _ in 0..200 {
            // Concurrent requests are often applied in one batch, in any order.
            let (mut first, mut second, mut third) = (api.clone(), api.clone(), api.clone());
            let compact = CompactionRequest { revision: next + 1, physical: false };
            let (one, other, done) = tokio::join!(
                first.kv.put(put("a", "1")),
                second.kv.put(put("a", "2")),
                third.kv.compact(compact),
            );
            one.and(other).expect("are written");
            compacted += i32::from(done.is_ok());
            next += 2;
        }
        let mut revision = 1;
        while revision < next - 1 {
            let told = stream.next().await;
            assert!(!told.canceled, "{told:?}");
            for event in told.events {
                revision += 1;
                assert_eq!(event.kv.expect("has a pair").mod_revision, revision);
            }
        }
        assert!(compacted > 0, "no compaction came with what it took away");
        node
    });
}

#[test]
fn twenty_thousand_watchers_share_a_stream() {
    const WATCHERS: i64 = 20_000;
    with_node(async |node| {
        let mut api = Api::of(&node);
        let mut stream = Stream::open(&mut api).await;
        for at in (0..WATCHERS).step_by(16) {
            for _ in 0..16 {
                stream.ask(RequestUnion::CreateRequest(watch("a"))).await;
            }
            for id in at..at + 16 {
                let response = stream.next().await;
                assert!(
                    response.created && !response.canceled && response.watch_id == id,
                    "{response:?}"
                );
            }
        }
        for round in 0..2 {
            let revision = api.put("a", "1").await;
            let mut ids = Vec::new();
            for _ in 0..WATCHERS {
                let told = stream.next().await;
                assert_eq!(told.header.expect("has a header").revision, revision);
                ids.push(told.watch_id);
            }
            ids.sort_unstable();
            assert!(ids.into_iter().eq(0..WATCHERS), "in round {round}");
        }
        stream.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 7 })).await;
        assert!(stream.next().await.canceled);
        assert_eq!(stream.create(watch("a")).await.watch_id, WATCHERS);
        node
    });
}

#[test]
fn a_stream_ends_with_an_error_when_the_node_stops() {
    with_node(async |mut node| {
        let mut api = Api::of(&node);
        let mut stream = Stream::open(&mut api).await;
        stream.create(watch("a")).await;
        node.begin_to_stop();
        let ended = stream.responses.message().await.expect_err("has ended");
        assert_eq!(
            (ended.code(), ended.message()),
            (Code::Unavailable, "etcdserver: server stopped")
        );
        node
    });
}

#[test]
fn a_watcher_that_takes_progress_events_gets_one_before_the_node_stops() {
    with_node(async |mut node| {
        let mut api = Api::of(&node);
        let mut stream = Stream::open(&mut api).await;
        let quiet = WatchCreateRequest { progress_notify: true, watch_id: 5, ..watch("a") };
        stream.create(quiet).await;
        let revision = api.put("other", "1").await;
        stream.create(watch("b")).await;
        // The response comes when the watchers have seen that write.
        stream.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
        stream.next().await;

        node.begin_to_stop();
        let last = stream.next().await;
        assert_eq!((last.watch_id, last.header.expect("has a header").revision), (5, revision));
        let ended = stream.responses.message().await.expect_err("has ended");
        assert_eq!(ended.message(), "etcdserver: server stopped");
        node
    });
}
