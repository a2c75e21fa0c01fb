//! Tests of admission control, on a paused clock and without a cluster.

use std::net::SocketAddr;

use bytes::Bytes;
use mainstay_kv::KeyRange;
use mainstay_world::Buggify;

use crate::{
    Access, ClientApi, Identity, InFlightLimits, Priority, RequestContext,
    accounts::Accounts,
    admission::{protection::tests::protection, *},
};

const PUT: RequestCost = RequestCost::Write { bytes: 10, grows: true };
const TIMEOUT: Duration = Duration::from_secs(4);
const MIB: u64 = 1 << 20;

#[derive(Clone, Copy)]
struct TestRequest {
    host: u8,
    user: Option<&'static str>,
    key: &'static str,
    priority: Priority,
    listener: ClientApi,
    cost: RequestCost,
}

const WRITE: TestRequest = TestRequest {
    host: 1,
    user: None,
    key: "k",
    priority: Priority::Write,
    listener: ClientApi::Native,
    cost: PUT,
};
/// It takes more than 256 slots.
const LARGE: TestRequest =
    TestRequest { cost: RequestCost::Write { bytes: 1 << 20, grows: true }, ..WRITE };
const OTHER: TestRequest = TestRequest { host: 2, ..WRITE };
const URGENT: TestRequest = TestRequest { priority: Priority::Urgent, ..WRITE };
const READ: TestRequest =
    TestRequest { priority: Priority::Read, cost: RequestCost::Read, ..WRITE };
const SCAN: TestRequest = TestRequest { priority: Priority::Scan, ..READ };

fn admission(settings: &str) -> AdmissionController {
    let in_flight =
        InFlightCounters::new(InFlightLimits { writes_max: 8, ..InFlightLimits::default() });
    let admission = AdmissionController::new(Arc::new(in_flight), Buggify::none());
    admission.set_protection(protection(settings).expect("are valid"));
    admission
}

impl AdmissionController {
    async fn request_permit(&self, spec: TestRequest) -> Result<AdmissionPermit<'_>, ServiceError> {
        let (client, deadline) =
            (SocketAddr::from(([127, 0, 0, spec.host], 1)), Instant::now() + TIMEOUT);
        let mut context = RequestContext::new(Identity::Anonymous, client, deadline, spec.priority);
        context.listener = spec.listener;
        let caller = spec.user.map(|user| Caller::for_tests(user, 2));
        let range = KeyRange::key(Bytes::from(spec.key));
        let account = Accounts::new().of(&context, caller.as_ref().unwrap_or(&Caller::Anybody));
        let request = AdmissionRequest::new(
            &context,
            (caller.as_ref(), &account),
            Access::Read(&range),
            spec.cost,
        );
        let mut permit = self.permit(spec.cost, Arc::clone(&account));
        self.admit(&request, &mut permit).await.map(|()| permit)
    }

    /// The limit that refuses the request.
    async fn refusal(&self, spec: TestRequest) -> Option<Limit> {
        match self.request_permit(spec).await.err()? {
            ServiceError::Overloaded { limit, .. } => Some(limit),
            other => panic!("{other}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_half_of_its_timeout_and_leaks_no_slot() {
    let (admission, began) = (admission("concurrency=1"), Instant::now());
    let running = admission.request_permit(WRITE).await.expect("has room");
    assert_eq!(admission.refusal(OTHER).await, Some(Limit::Concurrency));
    assert_eq!(began.elapsed(), TIMEOUT / 2);
    world::timeout(TIMEOUT / 4, admission.request_permit(OTHER))
        .await
        .expect_err("the client goes away");
    let (next, ()) = tokio::join!(admission.refusal(OTHER), async { drop(running) });
    assert_eq!(next, None);
    assert_eq!(admission.load().writes, QueueLoad { slots: 1, ..QueueLoad::default() });
}

#[tokio::test(start_paused = true)]
async fn urgent_writes_and_reads_pass_writes_that_fill_every_limit() {
    let admission = admission("concurrency=8 node_rate=9");
    let mut running = Vec::new();
    for _write in 0..8 {
        running.push(admission.request_permit(WRITE).await.expect("has room"));
    }
    assert_eq!(admission.refusal(WRITE).await, Some(Limit::Writes));
    assert_eq!(admission.refusal(READ).await, None);
    assert!(admission.request_permit(URGENT).await.expect("has a reserve").is_urgent);
    let import = TestRequest { cost: RequestCost::Write { bytes: 1 << 20, grows: true }, ..URGENT };
    assert_eq!(admission.refusal(import).await, Some(Limit::Writes));
    admission.set_protection(protection("rollout.lanes=off").expect("is valid"));
    assert_eq!(admission.refusal(URGENT).await, Some(Limit::Writes));
}

#[tokio::test(start_paused = true)]
async fn a_client_is_held_to_a_share_only_if_one_is_set() {
    let admission = admission("");
    let _running = admission.request_permit(LARGE).await.expect("has room");
    assert_eq!(admission.refusal(OTHER).await, None);
    admission.record_load(MemorySample::default(), None);
    assert_eq!(admission.refusal(WRITE).await, None);
    admission.set_protection(protection("client_concurrency=256").expect("is valid"));
    assert_eq!(admission.refusal(WRITE).await, Some(Limit::ClientConcurrency));
    assert_eq!(admission.refusal(OTHER).await, None);
}

#[tokio::test(start_paused = true)]
async fn one_client_cannot_fill_the_wait_queue() {
    let admission = Arc::new(admission("concurrency=1"));
    let running = admission.request_permit(WRITE).await.expect("has room");
    for _write in 0..20 {
        let admission = Arc::clone(&admission);
        world::spawn(async move { admission.refusal(WRITE).await });
    }
    world::sleep(TIMEOUT / 4).await;
    assert_eq!(admission.load().writes.waiting, 5);
    assert_eq!(tokio::join!(admission.refusal(OTHER), async { drop(running) }).0, None);
}

#[tokio::test(start_paused = true)]
async fn a_client_slightly_above_its_rate_is_slowed_down_to_it() {
    let (admission, began) = (admission("client_rate=100"), Instant::now());
    for _request in 0..300 {
        assert_eq!(admission.refusal(WRITE).await, None);
    }
    assert_eq!(began.elapsed(), Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_retries_at_once_gets_its_refusals_slowly() {
    let (admission, began) = (admission("client_rate=1"), Instant::now());
    for _request in 0..600 {
        admission.refusal(WRITE).await;
    }
    assert!(began.elapsed() >= Duration::from_millis(1_950), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn each_rate_refuses_its_own_requests_and_names_its_setting() {
    let (ann, root) =
        (TestRequest { user: Some("ann"), ..WRITE }, TestRequest { user: Some("root"), ..WRITE });
    for (key, limited, spared) in [
        ("client_rate", WRITE, OTHER),
        ("client_rate", ann, root),
        ("user_rate.ann", ann, WRITE),
        ("prefix_rate.jobs/", TestRequest { key: "jobs/1", ..WRITE }, WRITE),
        ("node_rate", WRITE, URGENT),
    ] {
        let admission = admission(&format!("{key}=1 user_rate.root=off"));
        assert_eq!(admission.refusal(limited).await, None);
        let refusal = admission.request_permit(limited).await.expect_err(key).to_string();
        let end = format!("protection.{key}); nothing was done: retry after 1000 ms");
        assert!(refusal.ends_with(&end), "{refusal}");
        assert_eq!(admission.refusal(spared).await, None, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn scans_are_shed_first_and_writes_that_free_memory_never() {
    let admission = admission("memory_bytes=100MiB");
    let delete = TestRequest { cost: RequestCost::Write { bytes: 0, grows: false }, ..WRITE };
    let large = TestRequest { cost: RequestCost::Write { bytes: 8 << 20, grows: true }, ..WRITE };
    for (used_mib, shed) in [(84, 0), (86, 1), (90, 2), (96, 4), (200, 4), (50, 0)] {
        admission.record_load(MemorySample { resident: used_mib * MIB, stored: 0 }, None);
        for (at, spec) in [SCAN, large, READ, WRITE, delete, URGENT].into_iter().enumerate() {
            let expected = (at < shed).then_some(Limit::Memory);
            assert_eq!(admission.refusal(spec).await, expected, "{used_mib} MiB, request {at}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollout_enforces_for_some_clients_and_listeners_and_counts_the_others() {
    let admission = admission("memory_bytes=1MiB rollout.memory=25% rollout.memory.etcd=off");
    admission.record_load(MemorySample { resident: MIB, stored: 0 }, None);
    for host in 0..200 {
        let etcd = TestRequest { host, listener: ClientApi::Etcd, ..WRITE };
        assert_eq!(admission.refusal(etcd).await, None);
        admission.refusal(TestRequest { host, ..WRITE }).await;
    }
    let counts = admission.load().limits[Limit::Memory as usize];
    assert!((35..=65).contains(&counts.refused), "{counts:?}");
    assert_eq!(counts.refused + counts.observed, 200);
}

#[tokio::test(start_paused = true)]
async fn a_standing_queue_of_proposals_lowers_the_slots_for_writes_until_it_is_gone() {
    let admission = admission("");
    for (delay, places) in [(Some(2 * QUEUE_DELAY_TARGET), 256), (None, 4_096)] {
        for _sample in 0..70 {
            world::sleep(Duration::from_millis(100)).await;
            admission.record_load(MemorySample::default(), delay);
        }
        assert_eq!(admission.load().writes.slots, places);
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_is_not_delayed_however_slow_light_clients_become() {
    let admission = admission("");
    for (writes, read_ms) in [(0, 1)].into_iter().chain([(200, 10); 10]) {
        for host in 2..14 {
            let _running =
                admission.request_permit(TestRequest { host, ..READ }).await.expect("has room");
            world::sleep(Duration::from_millis(read_ms)).await;
        }
        for _write in 0..writes {
            let _running = admission.request_permit(LARGE).await.expect("has room");
            assert_eq!(admission.refusal(WRITE).await, None);
        }
        admission.record_load(MemorySample::default(), None);
    }
    assert_eq!(admission.load().limits.iter().map(|counts| counts.delayed).max(), Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_light_client_beside_a_saturating_one_is_never_refused_and_waits_less() {
    const COMMIT: Duration = Duration::from_millis(10);
    let admission = Arc::new(admission("concurrency=2"));
    let end = Instant::now() + 200 * COMMIT;
    // Returns the longest wait of the requests that were admitted, and the number of refusals.
    let connection = |spec| {
        let admission = Arc::clone(&admission);
        world::spawn(async move {
            let (mut longest, mut refused) = (Duration::ZERO, 0);
            while Instant::now() < end {
                let began = Instant::now();
                let running = admission.request_permit(spec).await;
                match running {
                    Ok(_) => longest = longest.max(began.elapsed()),
                    Err(_) => refused += 1,
                }
                world::sleep(COMMIT).await;
            }
            (longest, refused)
        })
    };
    let busy: Vec<_> = (0..20).map(|_connection| connection(WRITE)).collect();
    let (light_wait, light_refused) = connection(OTHER).await.expect("ends");
    let (mut busy_wait, mut busy_refused) = (Duration::ZERO, 0);
    for connection in busy {
        let (wait, refused) = connection.await.expect("ends");
        (busy_wait, busy_refused) = (busy_wait.max(wait), busy_refused + refused);
    }
    assert!(busy_refused > 0, "the node was saturated");
    assert_eq!(light_refused, 0);
    assert!(light_wait <= COMMIT && light_wait < busy_wait, "{light_wait:?}, {busy_wait:?}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fills_its_share_of_the_memory_only_refuses_to_grow() {
    let admission = admission("memory_bytes=100MiB");
    let delete = TestRequest { cost: RequestCost::Write { bytes: 0, grows: false }, ..WRITE };
    admission.record_fixed_memory(41 * MIB);
    let refusal = admission.request_permit(WRITE).await.expect_err("it grows").to_string();
    for words in ["41.0 MiB of 40.0 MiB", "delete keys and compact", "nothing was done"] {
        assert!(refusal.contains(words), "{refusal}");
    }
    for spec in [SCAN, READ, delete, URGENT] {
        assert_eq!(admission.refusal(spec).await, None);
    }
    admission.record_fixed_memory(39 * MIB);
    assert_eq!(admission.refusal(WRITE).await, None);
}
