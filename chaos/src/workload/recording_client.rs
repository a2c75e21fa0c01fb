//! A client that sends calls through the Rust client and records each with its outcome.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_client::{Client, ClientOptions};
use mainstay_tools::canary::calls;
use mainstay_world::{Net, Rng, sleep};

use crate::{
    checkers::Topology,
    history::{Call, OperationId, Outcome, WriteIdentity},
    record::SharedRunRecord,
    simulated::addresses::client_url,
    workload::{etcd::calls::EtcdCalls, now_us},
};

/// The timeout of a call, including retries.
const TIMEOUT: Duration = Duration::from_millis(3_000);

/// The timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(800);

/// The timeout of an attempt by a pinned client. It is short, because pinned clients measure how
/// soon the node serves requests again.
const PINNED_TIMEOUT: Duration = Duration::from_millis(300);

/// How often a waiting client looks whether it may go on.
pub(super) const QUIET_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A client that records each call and its outcome in the history.
pub(super) struct RecordingClient {
    pub(super) number: u32,
    pub(super) rng: Rng,
    pub(super) record: SharedRunRecord,
    /// A client for each host, and one that knows all nodes.
    of_node: Vec<Client>,
    roaming: Client,
    /// Whether calls go through `roaming`.
    roams: bool,
    /// Whether other clients use `roaming`, too.
    pub(super) is_shared: bool,
    /// Set if the client uses the etcd API.
    etcd: Option<EtcdCalls>,
    node: u32,
    /// Whether the client always uses the same node, even after errors.
    is_pinned: bool,
    session: Option<ManualSession>,
}

/// A session in which this client numbers the writes itself, so that it can repeat them.
#[derive(Debug, Clone, Copy)]
struct ManualSession {
    session: u64,
    last: u64,
}

/// The outcome of a call, and the id of the member that responded.
type CallResult = (Outcome, Option<u64>);

impl RecordingClient {
    pub(super) fn new(
        number: u32,
        host_count: u32,
        mut rng: Rng,
        net: Arc<dyn Net>,
        record: SharedRunRecord,
    ) -> Self {
        let client = |order: &[u32], discover| {
            client(Arc::clone(&net), order, ATTEMPT_TIMEOUT, discover, &record)
        };
        let mut order = record.lock().in_use.clone();
        rng.shuffle(&mut order);
        // If spare hosts exist, nodes may join later, and a client that knows all nodes must
        // discover them.
        let discover = host_count as usize > order.len();
        // A client that knew one site only would spend half of the run at the standby.
        let has_sites = record.lock().roles.topology != Topology::OneCluster;
        Self {
            number,
            of_node: (0..host_count).map(|node| client(&[node], false)).collect(),
            roaming: client(&order, discover),
            roams: number % 2 == 1 || has_sites,
            is_shared: false,
            etcd: None,
            node: order[0],
            is_pinned: false,
            rng,
            record,
            session: None,
        }
    }

    /// Makes the client use the etcd API: one node at a time, and without retries.
    pub(super) fn over_etcd(mut self, host_count: u32, net: Arc<dyn Net>) -> Self {
        self.etcd = Some(EtcdCalls::new(host_count, net, self.record.clone()));
        self
    }

    /// Sends calls through the client of `program`, which the first caller provides.
    pub(super) fn share_client(&mut self, program: &mut Option<Client>) {
        self.roaming = program.get_or_insert_with(|| self.roaming.clone()).clone();
        (self.roams, self.is_shared) = (true, true);
    }

    /// Pins the client to this node.
    pub(super) fn of(mut self, node: u32, net: Arc<dyn Net>) -> Self {
        self.of_node[node as usize] = client(net, &[node], PINNED_TIMEOUT, false, &self.record);
        self.record.lock().history.pinned_clients.insert(self.number);
        self.pin_to(node);
        self
    }

    /// Whether the client uses the etcd API.
    pub(super) const fn is_over_etcd(&self) -> bool {
        self.etcd.is_some()
    }

    /// The interface to the etcd API.
    ///
    /// # Panics
    /// If the client uses the native API.
    pub(super) const fn etcd(&self) -> &EtcdCalls {
        self.etcd.as_ref().expect("a client of etcd's protocol has its calls")
    }

    /// The node that the client currently uses.
    pub(super) const fn node(&self) -> u32 {
        self.node
    }

    /// Changes to the next node.
    pub(super) fn switch_node(&mut self) {
        let record = self.record.lock();
        let after = record.in_use.iter().find(|node| **node > self.node);
        self.node = after.or(record.in_use.first()).copied().unwrap_or(self.node);
    }

    /// Uses only this node from now on.
    pub(super) fn pin_to(&mut self, node: u32) {
        self.roams = false;
        self.is_pinned = true;
        self.node = node;
    }

    pub(super) fn client(&self) -> Client {
        if self.roams { &self.roaming } else { &self.of_node[self.node as usize] }.clone()
    }

    /// Whether watches and stale reads are to be left out for now.
    pub(super) fn avoids_stale_data(&self) -> bool {
        self.record.lock().avoids_stale_data
    }

    /// Waits until the scenario lets the clients send requests.
    pub(super) async fn wait_while_quiet(&self) {
        wait_while_quiet(&self.record).await;
    }

    /// The client that knows only this node.
    pub(super) fn client_of(&self, node: u32) -> &Client {
        &self.of_node[node as usize]
    }

    /// Executes `call` and records its outcome.
    pub(super) async fn call(&mut self, call: Call) -> Outcome {
        self.wait_while_quiet().await;
        let id = self.begin(call.clone());
        let (outcome, member) = match &self.etcd {
            Some(etcd) => etcd.execute(self.node, &call, &mut self.rng).await,
            None => self.execute(&call).await,
        };
        let settled = matches!(outcome, Outcome::Ok { .. });
        self.end(id, member, outcome.clone());
        // Clients of the etcd API also change nodes without an error, to detect nodes that lag
        // behind.
        if !self.is_pinned && (!settled || self.etcd.is_some() && self.rng.percent(10)) {
            self.switch_node();
        }
        outcome
    }

    fn begin(&self, call: Call) -> OperationId {
        self.record.lock().invoked(now_us(), self.number, self.node, call)
    }

    fn end(&self, id: OperationId, member: Option<u64>, outcome: Outcome) {
        let mut record = self.record.lock();
        let node = member.and_then(|member| record.node_of(member));
        record.returned(now_us(), id, node, outcome);
    }

    async fn execute(&self, call: &Call) -> CallResult {
        let executed = calls::execute(&self.client(), b"", call).await;
        (executed.outcome, executed.header.map(|header| header.member_id))
    }

    /// The identification of the next write: none, an idempotency key, or a number in the session,
    /// which is opened if necessary.
    pub(super) async fn next_origin(&mut self) -> WriteIdentity {
        if self.etcd.is_some() {
            return WriteIdentity::Unnumbered;
        }
        match self.rng.below(3) {
            0 => WriteIdentity::Unnumbered,
            1 => WriteIdentity::Key(Bytes::from(format!("{:016x}", self.rng.next_u64()))),
            _ => {
                if self.session.is_none() {
                    let opened = self.client().open_session().await.ok();
                    self.session =
                        opened.map(|session| ManualSession { session: session.id(), last: 0 });
                }
                match &mut self.session {
                    Some(numbered) => {
                        numbered.last += 1;
                        WriteIdentity::Session { session: numbered.session, number: numbered.last }
                    }
                    None => WriteIdentity::Unnumbered,
                }
            }
        }
    }

    /// Forgets the session after the store has ended it.
    pub(super) const fn drop_session(&mut self) {
        self.session = None;
    }
}

/// Waits until the scenario lets the clients send requests.
pub(super) async fn wait_while_quiet(record: &SharedRunRecord) {
    while record.lock().is_quiet {
        sleep(QUIET_POLL_INTERVAL).await;
    }
}

/// Creates a client that knows these nodes in this order, and optionally discovers others.
pub(super) fn client(
    net: Arc<dyn Net>,
    order: &[u32],
    attempt_timeout: Duration,
    discover: bool,
    record: &SharedRunRecord,
) -> Client {
    let endpoints = order
        .iter()
        .map(|node| client_url(*node).parse().expect("a simulated address is well formed"))
        .collect();
    // Automatic sessions are disabled, because the checkers must know the origin of each write.
    let options = ClientOptions {
        discover,
        sessions: false,
        timeout: record.timeout(TIMEOUT.max(attempt_timeout)),
        attempt_timeout: record.timeout(attempt_timeout),
        connect_timeout: Duration::from_millis(250),
        watch_silence_max: Duration::from_millis(2_000),
        watch_patience: Duration::from_secs(3600),
        ..ClientOptions::new(endpoints)
    };
    Client::new(net, options).with_credentials(record.lock().credentials.clone())
}
