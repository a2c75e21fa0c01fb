//! Watches over a real store: order, no gaps, no duplicates, bounds, ends.

mod large_revisions;
mod sharing;

use std::{assert_matches, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::EventKind;
use mainstay_world::Buggify;
use proptest::prelude::*;

use super::{hub::WatchHub, slices::SliceQueue, *};
use crate::{
    admission::limits::{InFlightCounters, InFlightLimits},
    auth::authorizer::Caller,
    error::ServiceError,
    store_reader::StoreReader as _,
    tests::store::TestStore,
};

/// A hub over a store, with small limits.
struct Setup {
    store: TestStore,
    hub: Arc<WatchHub>,
}

impl Setup {
    fn new() -> Self {
        Self::with(InFlightLimits {
            watch_queue_revisions_max: 4,
            watch_queue_bytes_max: 10_000,
            watch_changes_bytes_max: 100_000,
            ..InFlightLimits::default()
        })
    }

    /// Every turn is granted at once.
    fn with(limits: InFlightLimits) -> Self {
        Self::with_slices(limits, SliceQueue::new().0)
    }

    /// Turns are granted by a task, as in a node.
    fn paced() -> Self {
        let (slices, task) = SliceQueue::new();
        mainstay_world::spawn(task);
        Self::with_slices(InFlightLimits::default(), slices)
    }

    fn with_slices(limits: InFlightLimits, slices: SliceQueue) -> Self {
        let store = TestStore::new();
        let in_flight = Arc::new(InFlightCounters::new(limits));
        let hub = WatchHub::new(Box::new(store.clone()), in_flight, slices, Buggify::none());
        Self { store, hub: Arc::new(hub) }
    }

    /// Starts the hub's task.
    fn run(self) -> Self {
        mainstay_world::spawn(Arc::clone(&self.hub).run());
        self
    }

    /// Dispatches all applied changes.
    fn dispatch(&self) {
        while self.hub.dispatch_slice() {}
    }

    fn watch(&self, range: KeyRange, from_revision: u64) -> Watch {
        self.watch_with(WatchRequest {
            range,
            from_revision,
            previous: false,
            no_put: false,
            no_delete: false,
            progress_interval: None,
            catch_up_when_slow: false,
        })
    }

    fn watch_with(&self, request: WatchRequest) -> Watch {
        let mut set = self.set();
        let from_revision = add(&mut set, 0, &request).expect("there is room");
        Watch::new(set, from_revision)
    }

    fn set(&self) -> WatchSet {
        WatchSet::new(Arc::clone(&self.hub), None)
    }
}

fn add(set: &mut WatchSet, id: i64, request: &WatchRequest) -> Result<u64, ServiceError> {
    let account =
        crate::accounts::Accounts::new().find(crate::accounts::key_of_user("ann"), || "ann".into());
    set.insert(id, request, (Caller::for_tests("ann", 1), account), ([127, 0, 0, 1], 7).into())
}

fn prefix(prefix: &'static str) -> KeyRange {
    KeyRange::prefix(Bytes::from_static(prefix.as_bytes()))
}

fn key(key: &'static str) -> KeyRange {
    KeyRange::key(Bytes::from_static(key.as_bytes()))
}

/// The next message, which must come within a moment.
async fn next(watch: &mut Watch) -> Option<WatchMessage> {
    let waited = mainstay_world::timeout(Duration::from_secs(5), watch.next()).await;
    waited.expect("the watch has something to say")
}

/// The revision of the next message, which must be of changes.
async fn next_revision(watch: &mut Watch) -> u64 {
    match next(watch).await {
        Some(WatchMessage::Changes(changes)) => changes.revision(),
        other => panic!("changes were expected, not {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_goes_from_the_past_into_the_present_without_a_gap() {
    let setup = Setup::new().run();
    for number in 0..3 {
        setup.store.put("a", &number.to_string());
    }
    let mut watch = setup.watch(key("a"), 2);
    for revision in 2..=4 {
        assert_eq!(next_revision(&mut watch).await, revision);
    }
    for _ in 0..3 {
        let revision = setup.store.put("a", "more");
        assert_eq!(next_revision(&mut watch).await, revision);
    }
}

#[tokio::test(start_paused = true)]
async fn a_revision_of_very_many_keys_is_read_in_slices_and_delivered_whole() {
    const KEYS: usize = 20_000;
    let setup = Setup::with(InFlightLimits::default());
    for number in 0..KEYS {
        setup.store.put(&format!("k{number}"), "x");
    }
    setup.dispatch();
    let mut subscriber = setup.watch(prefix("k"), 0);
    let deleted = setup.store.delete_all();
    let mut turns = 1;
    let message = loop {
        assert!(setup.hub.dispatch_slice(), "there is more");
        let message = changes_now(&mut subscriber);
        let dispatched = setup.hub.dispatched_revision();
        assert_eq!(dispatched, if message.is_some() { deleted } else { deleted - 1 });
        match message {
            Some(message) => break message,
            None => turns += 1,
        }
    };
    assert_eq!((message.revision(), message.events().count()), (deleted, KEYS));
    assert!(turns > KEYS / 8_192, "{turns} turns");
    let mut reader = setup.watch(prefix("k"), deleted);
    match next(&mut reader).await {
        Some(WatchMessage::Changes(changes)) => {
            assert_eq!((changes.revision(), changes.events().count()), (deleted, KEYS));
        }
        other => panic!("changes were expected, not {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn changes_that_the_hub_already_passed_are_delivered_once() {
    let setup = Setup::new();
    // The hub goes past the change before the watch starts, so the watch reads it.
    let first = setup.store.put("a", "1");
    setup.dispatch();
    let mut watch = setup.watch(key("a"), first);
    assert_eq!(next_revision(&mut watch).await, first);
    assert!(now(&mut watch).is_none());
    let second = setup.store.put("a", "2");
    setup.dispatch();
    assert_eq!(next_revision(&mut watch).await, second);
    assert!(now(&mut watch).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_start_in_the_future_waits() {
    let setup = Setup::new().run();
    let mut watch = setup.watch(key("a"), 4);
    assert!(now(&mut watch).is_none());
    for _ in 0..3 {
        setup.store.put("a", "1");
    }
    assert_eq!(next_revision(&mut watch).await, 4);
    assert!(now(&mut watch).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_compacted_start_is_reported_and_ends_the_watch() {
    let setup = Setup::new().run();
    for _ in 0..4 {
        setup.store.put("a", "1");
    }
    setup.store.compact(4);
    let mut watch = setup.watch(key("a"), 3);
    let message = next(&mut watch).await;
    assert_matches!(message, Some(WatchMessage::Compacted { compact_revision: 4 }));
    assert!(next(&mut watch).await.is_none());
    let mut watch = setup.watch(key("a"), 4);
    assert_eq!(next_revision(&mut watch).await, 4);
}

#[tokio::test(start_paused = true)]
async fn changes_compacted_before_the_hub_wakes_still_reach_up_to_date_watches() {
    let setup = Setup::new();
    let mut polled = setup.watch(key("a"), 0);
    assert!(now(&mut polled).is_none());
    let mut just_started = setup.watch(prefix("a"), 0);
    for _ in 0..3 {
        setup.store.put("a", "1");
    }
    setup.store.delete("a");
    setup.store.put("b", "1");
    setup.store.compact(6);
    setup.dispatch();
    for watch in [&mut polled, &mut just_started] {
        for revision in 2..=5 {
            assert_eq!(next_revision(watch).await, revision);
        }
        assert!(now(watch).is_none());
    }
    // A watch that starts at a compacted revision does not get the changes that were retained for
    // other watches.
    let mut late = setup.watch(key("a"), 3);
    let message = next(&mut late).await;
    assert_matches!(message, Some(WatchMessage::Compacted { compact_revision: 6 }));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_with_compacted_history_ends_only_watches_that_lack_some_of_it() {
    let setup = Setup::new();
    let mut behind = setup.watch(key("a"), 0);
    let mut ahead = setup.watch(key("a"), 4);
    assert!(now(&mut behind).is_none() && now(&mut ahead).is_none());
    let leader = TestStore::new();
    for _ in 0..4 {
        leader.put("a", "1");
    }
    leader.compact(4);
    setup.store.install(&leader);
    setup.dispatch();
    let message = next(&mut behind).await;
    assert_matches!(message, Some(WatchMessage::Compacted { compact_revision: 4 }));
    assert_eq!(next_revision(&mut ahead).await, 4);
    assert_eq!(next_revision(&mut ahead).await, 5);
    assert!(now(&mut ahead).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_slow_watch_is_cancelled_and_resumes_from_the_reported_revision() {
    let setup = Setup::new();
    let mut slow = setup.watch(key("a"), 0);
    let mut quick = setup.watch(prefix("a"), 0);
    // Both subscribe before anything happens.
    assert!(now(&mut slow).is_none() && now(&mut quick).is_none());
    for _ in 0..7 {
        let revision = setup.store.put("a", "1");
        setup.dispatch();
        assert_eq!(next_revision(&mut quick).await, revision);
    }
    let message = next(&mut slow).await;
    let Some(WatchMessage::Cancelled { reason, resume_revision }) = message else {
        panic!("{message:?}")
    };
    assert_eq!((reason, resume_revision), (CancelReason::Slow, 2));
    assert!(next(&mut slow).await.is_none());
    assert_eq!(setup.hub.slow_total(), 1);
    let mut resumed = setup.watch(key("a"), resume_revision);
    for revision in 2..=8 {
        assert_eq!(next_revision(&mut resumed).await, revision);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_watch_with_catch_up_rereads_the_changes_that_it_missed() {
    let setup = Setup::new();
    let mut watch = setup.watch_with(WatchRequest {
        range: key("a"),
        from_revision: 0,
        previous: false,
        no_put: false,
        no_delete: false,
        progress_interval: None,
        catch_up_when_slow: true,
    });
    assert!(now(&mut watch).is_none());
    assert!(watch.set.has_returned(setup.hub.dispatched_revision()));
    for number in 0..100 {
        setup.store.put("a", &number.to_string());
    }
    setup.dispatch();
    assert_eq!(setup.hub.slow_total(), 1);
    assert!(!watch.set.has_returned(setup.hub.dispatched_revision()));
    for revision in 2..102 {
        assert_eq!(next_revision(&mut watch).await, revision);
    }
    assert!(now(&mut watch).is_none());
    assert!(watch.set.has_returned(setup.hub.dispatched_revision()));
}

#[tokio::test(start_paused = true)]
async fn a_slow_watch_is_bounded_by_bytes_too() {
    let setup = Setup::new();
    let mut slow = setup.watch(key("a"), 0);
    assert!(now(&mut slow).is_none());
    for _ in 0..2 {
        setup.store.put("a", &"x".repeat(9_000));
    }
    setup.dispatch();
    let message = next(&mut slow).await;
    assert_matches!(message, Some(WatchMessage::Cancelled { resume_revision: 2, .. }));
}

#[tokio::test(start_paused = true)]
async fn progress_is_never_ahead_of_the_delivered_changes() {
    let setup = Setup::new();
    let mut watch = setup.watch_with(WatchRequest {
        range: key("a"),
        from_revision: 0,
        previous: false,
        no_put: false,
        no_delete: false,
        progress_interval: Some(Duration::from_secs(1)),
        catch_up_when_slow: false,
    });
    let progress = async |watch: &mut Watch| match next(watch).await {
        Some(WatchMessage::Progress { revision }) => revision,
        other => panic!("progress was expected, not {other:?}"),
    };
    assert_eq!(progress(&mut watch).await, 1);
    setup.store.put("b", "1");
    setup.store.put("a", "1");
    // Nothing is dispatched yet, so the watch must not report progress up to these writes.
    assert_eq!(progress(&mut watch).await, 1);
    setup.dispatch();
    mainstay_world::sleep(Duration::from_secs(2)).await;
    // Queued changes are delivered before the progress message that covers them.
    assert_eq!(next_revision(&mut watch).await, 3);
    assert_eq!(progress(&mut watch).await, 3);
}

#[tokio::test(start_paused = true)]
async fn all_watches_end_when_the_node_stops_and_no_new_one_starts() {
    let setup = Setup::new().run();
    setup.store.put("a", "1");
    let mut following = setup.watch(key("a"), 0);
    assert!(now(&mut following).is_none());
    setup.hub.close(CancelReason::ShuttingDown);
    for mut watch in [following, setup.watch(key("a"), 2)] {
        let from = watch.from_revision();
        let message = next(&mut watch).await;
        let Some(WatchMessage::Cancelled { reason, resume_revision }) = message else {
            panic!("{message:?}")
        };
        assert_eq!((reason, resume_revision), (CancelReason::ShuttingDown, from));
    }
}

#[tokio::test(start_paused = true)]
async fn replacing_the_store_by_an_older_one_ends_the_watches() {
    let setup = Setup::new();
    let mut watch = setup.watch(key("a"), 0);
    assert!(now(&mut watch).is_none());
    for _ in 0..3 {
        setup.store.put("a", "1");
    }
    setup.dispatch();
    for revision in 2..=4 {
        assert_eq!(next_revision(&mut watch).await, revision);
    }
    setup.store.replace_by_new();
    setup.dispatch();
    let message = next(&mut watch).await;
    let Some(WatchMessage::Cancelled { reason, .. }) = message else { panic!("{message:?}") };
    assert_eq!(reason, CancelReason::StoreReplaced);
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_watches_receive_only_their_own_keys() {
    let setup = Setup::new();
    let mut watches = Vec::new();
    for number in 0..10_000 {
        let range = KeyRange::key(Bytes::from(format!("key{number}")));
        let mut watch = setup.watch(range, 0);
        assert!(now(&mut watch).is_none());
        watches.push(watch);
    }
    for number in [0, 5_000, 9_999] {
        setup.store.put(&format!("key{number}"), "1");
    }
    setup.dispatch();
    let message: Vec<usize> =
        (0..watches.len()).filter(|at| now(&mut watches[*at]).is_some()).collect();
    assert_eq!(message, [0, 5_000, 9_999]);
}

#[tokio::test(start_paused = true)]
async fn dispatching_to_ten_thousand_watches_of_one_key_yields_to_other_tasks() {
    let setup = Setup::new();
    let mut watches: Vec<Watch> = (0..10_000).map(|_| setup.watch(key("a"), 0)).collect();
    for _ in 0..2 {
        setup.store.put("a", "1");
    }
    // One revision is dispatched at a time, however many were read, and that in several slices.
    let mut slices = 0;
    while setup.hub.dispatched_revision() < 2 {
        assert!(setup.hub.dispatch_slice());
        slices += 1;
    }
    assert!(slices >= 10, "{slices} slices");
    assert_eq!(setup.hub.dispatched_revision(), 2);
    let mut between = setup.watch(key("a"), 3);
    let mut from_now = setup.watch(key("a"), 0);
    assert!(now(&mut from_now).is_none());
    setup.dispatch();
    assert_eq!(setup.hub.dispatched_revision(), 3);
    setup.store.put("a", "1");
    setup.dispatch();
    assert_eq!(next_revision(&mut between).await, 3);
    assert_eq!(next_revision(&mut from_now).await, 4);
    for watch in &mut watches {
        let message = std::iter::from_fn(|| changes_now(watch)).map(|message| message.revision());
        assert_eq!(message.collect::<Vec<_>>(), [2, 3, 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_unread_watches_use_bounded_memory_and_delay_no_other_watch() {
    let setup = Setup::new();
    let slow = |number: usize| WatchRequest {
        range: KeyRange::key(Bytes::from(format!("key{number}"))),
        from_revision: 0,
        previous: true,
        no_put: false,
        no_delete: false,
        progress_interval: None,
        catch_up_when_slow: true,
    };
    let mut unread: Vec<Watch> = (0..1_000).map(|number| setup.watch_with(slow(number))).collect();
    let mut reader = setup.watch(prefix("key"), 0);
    for round in 0..4 {
        for number in 0..unread.len() {
            let revision = setup.store.put(&format!("key{number}"), &"x".repeat(1_000));
            setup.dispatch();
            assert_eq!(changes_now(&mut reader).map(|message| message.revision()), Some(revision));
        }
        // The one revision that each queue always accepts, plus the shared limit on further ones.
        let bound = 1_000 * if round == 0 { 1_200 } else { 2_300 } + 100_000;
        assert!(setup.hub.held_bytes() <= bound, "{} in round {round}", setup.hub.held_bytes());
    }
    assert!(setup.hub.slow_total() >= 900, "{}", setup.hub.slow_total());
    for (number, watch) in unread.iter_mut().enumerate() {
        for round in 0..4 {
            assert_eq!(next_revision(watch).await, 2 + round * 1_000 + number as u64);
        }
        assert!(now(watch).is_none());
    }
    drop((unread, reader));
    assert_eq!(setup.hub.held_bytes(), 0);
}

/// The watch's next message, if one is ready.
fn now(watch: &mut Watch) -> Option<WatchMessage> {
    // Disables tokio's cooperative budget, which would make polls of ten thousand watches yield.
    let mut next = std::pin::pin!(tokio::task::unconstrained(watch.next()));
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match next.as_mut().poll(&mut context) {
        std::task::Poll::Ready(message) => message,
        std::task::Poll::Pending => None,
    }
}

/// The watch's next revision, if one is ready.
fn changes_now(watch: &mut Watch) -> Option<WatchEventBatch> {
    now(watch).map(|message| match message {
        WatchMessage::Changes(changes) => changes,
        other => panic!("changes were expected, not {other:?}"),
    })
}

#[test]
fn dropped_watches_leave_nothing_behind() {
    let setup = Setup::new();
    for _ in 0..3 {
        let mut watch = setup.watch(prefix("a"), 0);
        assert!(now(&mut watch).is_none());
        assert_eq!((setup.hub.subscriber_count(), setup.hub.registry().count()), (1, 1));
        drop(watch);
        assert_eq!((setup.hub.subscriber_count(), setup.hub.registry().count()), (0, 0));
    }
}

/// What happens in a random history.
#[derive(Debug, Clone)]
enum Step {
    Put(u8),
    Delete(u8),
    Dispatch,
    /// Watcher number, how many messages it takes at most.
    Take(usize, usize),
    /// Watcher number, and which key or prefix it watches, from which revision.
    Start(usize, u8, bool, u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0_u8..4).prop_map(Step::Put),
        1 => (0_u8..4).prop_map(Step::Delete),
        3 => Just(Step::Dispatch),
        4 => (0_usize..4, 1_usize..6).prop_map(|(watch, count)| Step::Take(watch, count)),
        1 => (0_usize..4, 0_u8..4, any::<bool>(), 1_u64..20)
            .prop_map(|(watch, of, wide, from)| Step::Start(watch, of, wide, from)),
    ]
}

/// A watcher and everything that it received.
struct Told {
    watch: Watch,
    range: KeyRange,
    from: u64,
    events: Vec<(u64, Bytes, EventKind)>,
}

impl Told {
    fn take(&mut self, setup: &Setup) {
        match now(&mut self.watch) {
            Some(WatchMessage::Changes(changes)) => {
                let revision = changes.revision();
                let events = changes.events();
                self.events
                    .extend(events.map(|event| (revision, event.pair.key.clone(), event.kind)));
            }
            Some(WatchMessage::Cancelled { resume_revision, .. }) => {
                self.watch = setup.watch(self.range.clone(), resume_revision);
            }
            Some(other) => panic!("nothing else is said here: {other:?}"),
            None => {}
        }
    }
}

proptest! {
    /// In any order of writing, dispatching and receiving, and however often a watch is too slow
    /// and resumes, it receives each change of its keys exactly once and in order.
    #[test]
    fn watches_get_every_change_once_and_in_order(steps in prop::collection::vec(step(), 1..120)) {
        let setup = Setup::new();
        let mut history: Vec<(u64, Bytes, EventKind)> = Vec::new();
        let mut watchers: Vec<Option<Told>> = (0..4).map(|_| None).collect();
        let name = |number: u8| format!("{}{}", number / 2, number % 2);
        for step in steps {
            match step {
                Step::Put(number) => {
                    let revision = setup.store.put(&name(number), "x");
                    history.push((revision, Bytes::from(name(number)), EventKind::Put));
                }
                Step::Delete(number) => {
                    let before = setup.store.read(mainstay_kv::Store::revision);
                    let revision = setup.store.delete(&name(number));
                    if revision > before {
                        history.push((revision, Bytes::from(name(number)), EventKind::Delete));
                    }
                }
                Step::Dispatch => setup.dispatch(),
                Step::Take(at, count) => {
                    if let Some(message) = &mut watchers[at] {
                        for _ in 0..count {
                            message.take(&setup);
                        }
                    }
                }
                Step::Start(at, of, wide, from) => {
                    let of = Bytes::from(name(of));
                    let range =
                        if wide { KeyRange::prefix(of.slice(..1)) } else { KeyRange::key(of) };
                    let watch = setup.watch(range.clone(), from);
                    watchers[at] = Some(Told { watch, range, from, events: Vec::new() });
                }
            }
        }
        for message in watchers.iter_mut().flatten() {
            for _ in 0..400 {
                setup.dispatch();
                message.take(&setup);
            }
            let wanted: Vec<_> = history
                .iter()
                .filter(|(revision, key, _)| *revision >= message.from && message.range.contains(key))
                .cloned()
                .collect();
            prop_assert_eq!(&message.events, &wanted);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_is_not_delayed_after_a_revision_with_many_watches() {
    let setup = Setup::new().run();
    let mut many: Vec<_> = (0..100).map(|_| setup.watch(key("many"), 0)).collect();
    let began = mainstay_world::Instant::now();
    for _ in 0..3 {
        assert_eq!(setup.store.put("many", "x"), next_revision(&mut many[0]).await);
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
}
