//! Measures and checks a cluster during a scenario: a probe for each node, and the canary.
//!
//! A probe writes a new key and reads it, again and again. At the end, every key that was
//! acknowledged is looked for.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures_util::future::join_all;
use mainstay_checkers::ledger::{WriteLedger, WriteOutcome};
use mainstay_client::{Client, ClientOptions, GetRequest, PutRequest};
use mainstay_tools::{
    bench::compare_with_store,
    canary::{Canary, Prefix, RoundReport, RoundResult},
    scenario::{
        CallOutcome, FaultPeriod, Measure, Measurements, ObservedCall, Place, ScenarioFile,
        WITNESS, measure,
    },
};
use mainstay_world::{Instant, sleep};

use crate::commands::dev::local_cluster::node_process::NodeProcess;

const PREFIX: &str = "mainstay-scenario/";

/// The pause between two writes of a probe, and between two rounds of the canary.
const PAUSE: Duration = Duration::from_millis(50);

/// The time limit of a call on a fast network, as in the simulator.
const CALL_MAX: Duration = Duration::from_secs(3);

/// The time limit for the first write, and for each check after the last fault.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// A node that has not been called the leader for so long does not count as one.
const LEADER_FRESH: Duration = Duration::from_millis(300);

/// The most violations that are kept.
const VIOLATIONS_MAX: usize = 20;

pub(super) struct Observer {
    /// For each node that serves clients: a client of it alone, and its site.
    nodes: Vec<(Client, u32)>,
    member_ids: Vec<u64>,
    names: Vec<String>,
    start: Instant,
    seen: RefCell<Observations>,
}

#[derive(Default)]
struct Observations {
    /// The calls in the order of their responses, each with its key.
    calls: Vec<(ObservedCall, Bytes)>,
    ledger: WriteLedger,
    acknowledged: u64,
    /// The site that has acknowledged the last write, and when that was sent.
    last_write: (u32, u64),
    /// By site and term: the leader, and when a node has named it first and last.
    leaders: BTreeMap<(u32, u64), (u32, Instant, Instant)>,
    violations: Vec<String>,
    /// When the canary began its last round in which it checked something.
    checked_us: u64,
    /// By node, when the last write was sent that it has acknowledged and then returned to a read.
    served_us: BTreeMap<u32, u64>,
    /// By node, when it was last asked for the leader and named one.
    knew_leader_us: BTreeMap<u32, u64>,
    is_canary_paused: bool,
    are_probes_stopped: bool,
}

impl Observer {
    pub(super) fn new(nodes: &[NodeProcess], places: &[Place], file: &ScenarioFile) -> Self {
        let member_ids = nodes.iter().map(|node| node.id).collect();
        let names = places.iter().map(|place| place.name.clone()).collect();
        let timeout = CALL_MAX + Duration::from_millis(4 * file.slowest_ms().0);
        let nodes = nodes.iter().zip(places).filter(|(_node, place)| place.cluster != WITNESS);
        let nodes = nodes.map(|(node, place)| {
            let client = node.patient_client(timeout);
            let options = ClientOptions { sessions: false, ..client.options().clone() };
            (client.with_options(options), place.cluster)
        });
        Self {
            nodes: nodes.collect(),
            member_ids,
            names,
            start: Instant::now(),
            seen: RefCell::default(),
        }
    }

    pub(super) fn time_us(&self, time: Instant) -> u64 {
        u64::try_from(time.since(self.start).as_micros()).unwrap_or(u64::MAX)
    }

    fn now_us(&self) -> u64 {
        self.time_us(Instant::now())
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.seen.borrow().acknowledged
    }

    pub(super) fn primary(&self) -> u32 {
        self.seen.borrow().last_write.0
    }

    pub(super) fn leader(&self) -> Option<u32> {
        let seen = self.seen.borrow();
        let (_term, (node, _first, last)) =
            seen.leaders.iter().rfind(|((site, _term), _)| *site == seen.last_write.0)?;
        (last.elapsed() < LEADER_FRESH).then_some(*node)
    }

    /// A paused canary finishes its round, and starts no other.
    pub(super) fn set_canary_paused(&self, is_paused: bool) {
        self.seen.borrow_mut().is_canary_paused = is_paused;
    }

    /// What the canary has found.
    pub(super) fn violations(&self) -> Vec<String> {
        self.seen.borrow().violations.clone()
    }

    /// Observes until it is dropped, or the canary cannot run.
    pub(super) async fn run(&self) -> anyhow::Error {
        let nodes = (0..).zip(&self.nodes).map(async |(node, (client, site))| {
            tokio::join!(self.probe(node, client, *site), self.follow_leader(node, client, *site));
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
            let note = |sent_us, is_write, is_ok| {
                let outcome = if is_ok { CallOutcome::Succeeded } else { CallOutcome::Failed };
                let call = ObservedCall {
                    sent_us,
                    completed_us: self.now_us(),
                    node,
                    site,
                    is_write,
                    outcome,
                };
                self.seen.borrow_mut().calls.push((call, key.clone()));
            };
            let sent_us = self.now_us();
            let written = client.put(PutRequest::new(key.clone(), "")).await;
            note(sent_us, true, written.is_ok());
            if let Ok(written) = &written {
                self.seen.borrow_mut().add_write(
                    key.clone(),
                    written.value.revision,
                    (site, sent_us),
                );
            }
            let read_us = self.now_us();
            let read = client.get(GetRequest::new(key.clone())).await;
            note(read_us, false, read.is_ok());
            if written.is_ok() && read.is_ok() {
                self.seen.borrow_mut().served_us.insert(node, sent_us);
            }
            sleep(PAUSE).await;
        }
    }

    async fn follow_leader(&self, asked: u32, client: &Client, site: u32) {
        while !self.seen.borrow().are_probes_stopped {
            let asked_us = self.now_us();
            if let Ok(response) = client.cluster().await
                && let Some((node, _id)) =
                    (0..).zip(&self.member_ids).find(|it| Some(*it.1) == response.value.leader)
            {
                self.seen.borrow_mut().knew_leader_us.insert(asked, asked_us);
                let (now, leaders) = (Instant::now(), &mut self.seen.borrow_mut().leaders);
                let known = leaders.entry((site, response.value.term)).or_insert((node, now, now));
                *known = (node, known.1, now);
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
            if self.seen.borrow().is_canary_paused {
                sleep(PAUSE).await;
                continue;
            }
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

    /// Waits until every node that takes writes has served a new write and a read, and every node of a
    /// standby knows its leader.
    pub(super) async fn wait_for_recovery(&self) -> anyhow::Result<()> {
        let healed_us = self.now_us();
        self.wait_for_write().await?;
        for ((node, (_client, site)), name) in (0..).zip(&self.nodes).zip(&self.names) {
            let has_recovered = |seen: &Observations| {
                let is_primary = *site == seen.last_write.0;
                let times_us = if is_primary { &seen.served_us } else { &seen.knew_leader_us };
                times_us.get(&node) >= Some(&healed_us)
            };
            self.wait(&format!("after the last fault, {name} did not recover"), has_recovered)
                .await?;
        }
        Ok(())
    }

    /// Stops the probes, and measures their calls. Also returns why the cluster could not be checked, if
    /// that is so. `recovered` is the result of [`Self::wait_for_recovery`].
    pub(super) async fn conclude(
        &self,
        steps_began: Instant,
        faults: &[FaultPeriod],
        recovered: anyhow::Result<()>,
    ) -> (Measurements, Option<String>) {
        let healed_us = self.now_us();
        let lost = async {
            recovered?;
            self.wait("the canary could check nothing", |seen| seen.checked_us >= healed_us)
                .await?;
            self.seen.borrow_mut().are_probes_stopped = true;
            let (ledger, client) =
                (self.seen.borrow().ledger.clone(), self.client_of(self.primary()));
            let found = compare_with_store(&ledger, &client, PREFIX).await;
            anyhow::Ok(found.context("read the writes back")?.lost)
        };
        let lost = lost.await;
        let seen = self.seen.borrow();
        let judged = |(call, key): &(ObservedCall, Bytes)| {
            let is_lost =
                call.is_write && lost.as_ref().is_ok_and(|lost| lost.binary_search(key).is_ok());
            ObservedCall {
                outcome: if is_lost { CallOutcome::Lost } else { call.outcome },
                ..*call
            }
        };
        let mut measured = measure(&seen.calls.iter().map(judged).collect::<Vec<_>>(), faults);
        measured.retain(|measure, _value| *measure != Measure::LostWrites || lost.is_ok());
        let is_later =
            |((site, term), (_node, first, _last)): &(&(u32, u64), &(u32, Instant, Instant))| {
                *first > steps_began
                    && seen.leaders.range((*site, 0)..(*site, *term)).next().is_some()
            };
        measured.insert(Measure::Elections, seen.leaders.iter().filter(is_later).count() as u64);
        (measured, lost.err().map(|error| format!("{error:#}")))
    }
}

impl Observations {
    /// `sent` is the site and the time at which the write was sent.
    fn add_write(&mut self, key: Bytes, revision: u64, sent: (u32, u64)) {
        self.ledger.record(key, Bytes::new(), WriteOutcome::Acknowledged { revision });
        self.acknowledged += 1;
        self.last_write = sent;
    }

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
