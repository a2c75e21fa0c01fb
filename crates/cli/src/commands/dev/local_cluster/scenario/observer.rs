//! Measures and checks a cluster during a scenario: a probe for each node, and the canary.
//!
//! A probe writes a new key and reads it, again and again. At the end, every key that was
//! acknowledged is looked for.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::bail;
use bytes::Bytes;
use futures_util::future::join_all;
use mainstay_canary::{Canary, Prefix, RoundReport, RoundResult};
use mainstay_client::{CallError, Client, ClientOptions, GetRequest, PageRequest, PutRequest};
use mainstay_scenario::{Measure, Measurements, ObservedCall, Place, WITNESS, measure};
use mainstay_world::{Instant, sleep};

use crate::commands::dev::local_cluster::node_process::NodeProcess;

const PREFIX: &str = "mainstay-scenario/";

/// The pause between two writes of a probe, and between two rounds of the canary.
const PAUSE: Duration = Duration::from_millis(50);

/// The time limit of a call.
const CALL_MAX: Duration = Duration::from_secs(2);

/// The time limit for the first write, and for each check after the last fault.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// A node that has not called itself the leader for so long does not count as one.
const LEADER_FRESH: Duration = Duration::from_millis(300);

/// The most violations that are kept.
const VIOLATIONS_MAX: usize = 20;

pub(super) struct Observer {
    /// For each node that serves clients: a client of it alone, and its site.
    nodes: Vec<(Client, u32)>,
    start: Instant,
    seen: RefCell<Observations>,
}

#[derive(Default)]
struct Observations {
    /// The calls in the order of their responses, each with its key.
    calls: Vec<(ObservedCall, Bytes)>,
    acknowledged: u64,
    /// The site that has acknowledged the last write, and when that was sent.
    last_write: (u32, u64),
    /// By node, the term in which it has last called itself the leader, and when.
    leaders: BTreeMap<u32, (u64, Instant)>,
    violations: Vec<String>,
    /// When the canary began its last round in which it checked something.
    checked_us: u64,
    are_probes_stopped: bool,
}

impl Observer {
    pub(super) fn new(nodes: &[NodeProcess], places: &[Place]) -> Self {
        let nodes = nodes.iter().zip(places).filter(|(_node, place)| place.cluster != WITNESS);
        let nodes = nodes.map(|(node, place)| {
            let options = ClientOptions {
                timeout: CALL_MAX,
                attempt_timeout: CALL_MAX,
                discover: false,
                sessions: false,
                ..node.client().options().clone()
            };
            (node.client().with_options(options), place.cluster)
        });
        Self { nodes: nodes.collect(), start: Instant::now(), seen: RefCell::default() }
    }

    pub(super) fn now_us(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.seen.borrow().acknowledged
    }

    pub(super) fn primary(&self) -> u32 {
        self.seen.borrow().last_write.0
    }

    pub(super) fn leader(&self) -> Option<u32> {
        let seen = self.seen.borrow();
        let leaders = seen.leaders.iter().filter(|(node, (_term, at))| {
            at.elapsed() < LEADER_FRESH && self.nodes[**node as usize].1 == seen.last_write.0
        });
        leaders.max_by_key(|(_node, (term, _at))| *term).map(|(node, _when)| *node)
    }

    /// What the canary has found.
    pub(super) fn violations(&self) -> Vec<String> {
        self.seen.borrow().violations.clone()
    }

    /// Observes until it is dropped, or the canary cannot run.
    pub(super) async fn run(&self) -> anyhow::Error {
        let nodes = (0..).zip(&self.nodes).map(async |(node, (client, site))| {
            tokio::join!(self.probe(node, client, *site), self.follow_leader(node, client));
        });
        let probes = async {
            join_all(nodes).await;
            std::future::pending().await
        };
        tokio::select! {
            never = probes => never,
            Err(error) = self.run_canary() => error,
        }
    }

    async fn probe(&self, node: u32, client: &Client, site: u32) {
        for number in (0_u64..).take_while(|_number| !self.seen.borrow().are_probes_stopped) {
            let key = Bytes::from(format!("{PREFIX}{node}/{number}"));
            let note = |sent_us, is_write| {
                let call = ObservedCall {
                    sent_us,
                    completed_us: self.now_us(),
                    site,
                    is_write,
                    is_lost: false,
                };
                let mut seen = self.seen.borrow_mut();
                seen.calls.push((call, key.clone()));
                if is_write {
                    seen.acknowledged += 1;
                    seen.last_write = (site, sent_us);
                }
            };
            let sent_us = self.now_us();
            if client.put(PutRequest::new(key.clone(), "")).await.is_ok() {
                note(sent_us, true);
                let sent_us = self.now_us();
                if client.get(GetRequest::new(key.clone())).await.is_ok() {
                    note(sent_us, false);
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn follow_leader(&self, node: u32, client: &Client) {
        while !self.seen.borrow().are_probes_stopped {
            if let Ok(response) = client.cluster().await {
                let leaders = &mut self.seen.borrow_mut().leaders;
                if response.value.leader == Some(response.header.member_id) {
                    leaders.insert(node, (response.value.term, Instant::now()));
                } else {
                    leaders.remove(&node);
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// A client of all nodes of one site.
    fn client_of(&self, site: u32) -> Client {
        let clients = self.nodes.iter().filter(|(_client, own)| *own == site);
        let endpoints = clients.flat_map(|(client, _site)| client.options().endpoints.clone());
        let (first, _site) = &self.nodes[0];
        first.with_options(ClientOptions {
            endpoints: endpoints.collect(),
            ..first.options().clone()
        })
    }

    async fn run_canary(&self) -> anyhow::Result<()> {
        let prefix: Prefix = "mainstay-canary/".parse().map_err(anyhow::Error::msg)?;
        let canary = |site| Canary::new(self.client_of(site), prefix.clone());
        let mut canaries = BTreeMap::new();
        loop {
            let (site, began_us) = (self.primary(), self.now_us());
            let round =
                Box::pin(canaries.entry(site).or_insert_with(|| canary(site)).round()).await?;
            self.seen.borrow_mut().add_round(&round, began_us);
            sleep(PAUSE).await;
        }
    }

    async fn wait(
        &self,
        what: &str,
        is_done: impl Fn(&Observations) -> bool,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        while !is_done(&self.seen.borrow()) {
            if start.elapsed() > RECOVERY_MAX {
                bail!("{what} within {} s", RECOVERY_MAX.as_secs());
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Waits for the acknowledgement of a write that is sent from now on.
    pub(super) async fn wait_for_write(&self) -> anyhow::Result<()> {
        let now_us = self.now_us();
        self.wait("no write was acknowledged", |seen| seen.last_write.1 >= now_us).await
    }

    /// After the last fault: waits for the recovery, stops the probes, and measures their calls.
    pub(super) async fn conclude(&self, faults_us: &[(u64, u64)]) -> anyhow::Result<Measurements> {
        let healed_us = self.now_us();
        self.wait_for_write().await?;
        self.wait("the canary could check nothing", |seen| seen.checked_us >= healed_us).await?;
        self.seen.borrow_mut().are_probes_stopped = true;
        let calls = self.seen.borrow().calls.clone();
        let start = Instant::now();
        let stored = loop {
            match self.stored_keys().await {
                Ok(keys) => break keys,
                Err(error) if start.elapsed() > RECOVERY_MAX => {
                    bail!("read the writes back: {error}")
                }
                Err(_unavailable) => sleep(PAUSE).await,
            }
        };
        let judged = |(call, key): (ObservedCall, Bytes)| ObservedCall {
            is_lost: call.is_write && !stored.contains(&key),
            ..call
        };
        Ok(measure(&calls.into_iter().map(judged).collect::<Vec<_>>(), faults_us))
    }

    async fn stored_keys(&self) -> Result<BTreeSet<Bytes>, CallError> {
        let (client, mut keys) = (self.client_of(self.primary()), BTreeSet::new());
        let mut request =
            PageRequest { prefix: PREFIX.into(), keys_only: true, ..PageRequest::default() };
        loop {
            let page = client.page(&request).await?.value;
            keys.extend(page.pairs.into_iter().map(|pair| pair.key));
            request.cursor = page.cursor;
            if request.cursor.is_none() {
                return Ok(keys);
            }
        }
    }
}

impl Observations {
    fn add_round(&mut self, round: &RoundReport, began_us: u64) {
        let found = round.violations.iter();
        let found =
            found.map(|it| format!("the canary found {} at {}: {}", it.rule, it.node, it.what));
        self.violations.extend(found);
        self.violations.truncate(VIOLATIONS_MAX);
        if round.result() != RoundResult::NotChecked {
            self.checked_us = began_us;
        }
    }
}

/// The failure of a single cluster that has lost writes. Two sites may, within their bounds.
pub(super) fn loss(measured: &Measurements, has_sites: bool) -> Option<String> {
    let lost = measured.get(&Measure::LostWrites).filter(|lost| **lost > 0 && !has_sites)?;
    Some(format!("{lost} acknowledged writes are gone"))
}
