//! An operator handles disasters of one cluster badly: wipes any disks, restores or recovers on any
//! machines, repeats and interrupts those steps, and starts the nodes in any order.
//!
//! Several clusters come and go on the same hosts, so the checkers of one Raft log do not apply. The
//! scenario makes its own writes, and checks after each disaster that at most one cluster takes writes,
//! that no revision was handed out twice, that each cluster has begun above the earlier ones, and that the
//! writable cluster has every archived write whose loss no step has accepted.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use mainstay_client::PutRequest;
use mainstay_consensus::BootstrapMode;
use mainstay_disaster_recovery::{Archive, ArchiveContents, RestoreTarget, TimeLines};
use mainstay_kv::{Command, Envelope};
use mainstay_tools::scenario::Fault;
use mainstay_world::timeout;

use super::Scenario;
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{
        ScenarioDriver, WAIT_MS_MAX, WaitTimeout,
        offline_commands::{OfflineCommand, block_on},
    },
    simulated::{addresses::client_url, bucket::BucketFaults},
    workload::Workload,
};

pub(super) const WITH_ARCHIVE: Scenario = Scenario {
    name: "operator-mistakes",
    summary: "disks are wiped, restored and recovered on any machines, and nodes start in any order",
    spec: |_rng| ClusterSpec { is_archived: true, ..spec() },
    workload: |_rng| Workload::default(),
    script: with_archive,
};

pub(super) const WITHOUT_ARCHIVE: Scenario = Scenario {
    name: "recovered-everywhere",
    summary: "a cluster without an archive is recovered on several machines, which start apart",
    spec: |_rng| spec(),
    workload: |_rng| Workload::default(),
    script: without_archive,
};

const DISASTERS: usize = 3;

/// An idle cluster finds within 10 s that its archive chain has ended.
const SETTLE_MS: u64 = 11_000;

/// The time for a cluster to be elected, to claim its place and to acknowledge a write.
const START_MS: u64 = 2_500;

/// The time limit of a write.
const WRITE_MS_MAX: u64 = 400;

fn spec() -> ClusterSpec {
    ClusterSpec { has_own_checkers: true, step_ms: 5, ..ClusterSpec::default() }
}

/// The operator, and what the scenario has seen.
struct Operator<'a> {
    driver: &'a mut ScenarioDriver,
    next_key: u64,
    /// The key of each acknowledged write since the operator last started anew, by revision.
    revisions: BTreeMap<u64, Bytes>,
    /// The clusters that have acknowledged one of them.
    clusters: BTreeSet<u64>,
    /// The keys of the writes in the archive's segments, and the newest segment read of each chain.
    archived: BTreeSet<Bytes>,
    segments_read: BTreeMap<u64, u64>,
    /// The archived keys whose loss a step has accepted.
    given_up: BTreeSet<Bytes>,
    /// Those among them that belong to a cluster before the operator started anew.
    abandoned: BTreeSet<Bytes>,
}

fn with_archive(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let mut operator = Operator::begin(driver)?;
    for _disaster in 0..DISASTERS {
        operator.use_cluster();
        for _step in 0..operator.driver.rng().between(2..=9) {
            operator.take_any_step();
        }
        operator.start_all();
        if operator.check().is_none() || operator.driver.rng().percent(50) {
            operator.follow_the_runbook()?;
        }
    }
    Ok(())
}

fn without_archive(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let mut operator = Operator::begin(driver)?;
    operator.use_cluster();
    let mut nodes: Vec<u32> = operator.driver.nodes().collect();
    nodes.iter().for_each(|node| operator.driver.kill_process(*node));
    operator.driver.rng().shuffle(&mut nodes);
    let recovered = operator.driver.rng().between(2..=3);
    for node in nodes.iter().take(usize::try_from(recovered).unwrap_or(usize::MAX)) {
        operator.run_command(*node, None, false);
        operator.driver.run_ms(20);
    }
    let cuts: Vec<_> =
        nodes.iter().map(|it| operator.driver.inject(Fault::Partition, &[*it])).collect();
    for node in &nodes {
        operator.driver.restart(*node);
        let pause_ms = operator.driver.rng().between(0..=4_000);
        operator.driver.run_ms(pause_ms);
        operator.write_through(*node);
    }
    cuts.into_iter().for_each(|cut| operator.driver.end(cut));
    operator.start_all();
    let is_writable = operator.check().is_some();
    operator
        .driver
        .require(is_writable, Rule::Liveness, || "every cluster has given way".to_owned());
    Ok(())
}

impl<'a> Operator<'a> {
    /// Gives the nodes the options of the production guide, and ends the clients of other scenarios.
    fn begin(driver: &'a mut ScenarioDriver) -> Result<Self, WaitTimeout> {
        driver.control().stop();
        let urls = driver.nodes().map(client_url).collect::<Vec<_>>().join(",");
        for node in driver.nodes() {
            driver.alter_options(node, |config| {
                let founders = config.birth.founders().to_vec();
                config.birth = BootstrapMode::BootstrapOrJoin(founders, urls.clone());
            });
        }
        driver.wait_for_leader()?;
        Ok(Self {
            driver,
            next_key: 0,
            revisions: BTreeMap::new(),
            clusters: BTreeSet::new(),
            archived: BTreeSet::new(),
            segments_read: BTreeMap::new(),
            given_up: BTreeSet::new(),
            abandoned: BTreeSet::new(),
        })
    }

    fn archive(&self) -> Archive {
        Archive::new(self.driver.bucket().objects(), 0).without_retries()
    }

    fn some_nodes(&mut self) -> Vec<u32> {
        let mut nodes: Vec<u32> = self.driver.nodes().collect();
        self.driver.rng().shuffle(&mut nodes);
        let count = *self.driver.rng().pick(&[1, 1, 2, 3, 3]);
        nodes.truncate(count);
        nodes
    }

    /// Writes for a while, in part while a node is down, which then lags behind the archive.
    fn use_cluster(&mut self) {
        let lagging = self.driver.random_node();
        for round in 0..6 {
            if round == 2 && self.driver.rng().percent(50) {
                self.driver.kill_process(lagging);
            }
            let (node, pause_ms) = (self.driver.random_node(), self.driver.rng().between(0..=800));
            self.write_through(node);
            self.driver.run_ms(pause_ms);
        }
    }

    fn take_any_step(&mut self) {
        let (nodes, step) = (self.some_nodes(), self.driver.rng().between(0..=11));
        let accepts_loss = self.driver.rng().percent(25);
        for node in nodes {
            match step {
                0 => self.driver.kill_process(node),
                1 | 2 => self.wipe(node),
                3 | 4 => self.run_command(node, Some(RestoreTarget::Newest), accepts_loss),
                5 => {
                    let earlier: Vec<u64> = self.revisions.keys().copied().chain([1]).collect();
                    let target = RestoreTarget::Revision(*self.driver.rng().pick(&earlier));
                    self.run_command(node, Some(target), false);
                }
                6 | 7 => self.run_command(node, None, accepts_loss),
                8 => self.interrupt_start(node),
                _ => {
                    self.driver.restart(node);
                    self.driver.run_ms(START_MS);
                    self.write_through(node);
                }
            }
            let pause_ms = self.driver.rng().between(5..=300);
            self.driver.run_ms(pause_ms);
        }
    }

    fn wipe(&mut self, node: u32) {
        self.driver.note(format!("the operator wipes the disk of node {node}"));
        self.driver.kill_process(node);
        self.driver.lose_disk(node);
    }

    /// Starts a node while the object store is unreliable, and kills it at any moment of its claim.
    fn interrupt_start(&mut self, node: u32) {
        let unreliable = BucketFaults {
            latency_ms_max: 100,
            lost_responses: 30,
            late_puts: 30,
            ..Default::default()
        };
        self.driver.bucket().set(unreliable);
        self.driver.restart(node);
        let running_ms = self.driver.rng().between(0..=2_000);
        self.driver.run_ms(running_ms);
        self.driver.kill_process(node);
        self.driver.bucket().set(BucketFaults::default());
    }

    /// Runs `restore --config`, or `recover --config` if there is no `target`, on the machine of `node`.
    /// It does not check that the other nodes have stopped, as if this machine could not reach them.
    fn run_command(&mut self, node: u32, target: Option<RestoreTarget>, accepts_loss: bool) {
        self.driver.kill_process(node);
        let (archive, disk) = (self.archive(), self.driver.snapshot_disk(node));
        let archive = self.driver.spec().is_archived.then_some(&archive);
        let seed = self.driver.rng().next_u64();
        let command = OfflineCommand { archive, cluster: None, target, disk: Some(&disk) };
        let made = command.run(self.driver, node, seed);
        let outcome = made.as_ref().map(|made| (made.restored_revision, &made.losses));
        let text = format!("node {node} is restored to {target:?}, accepting loss: {accepts_loss}");
        self.driver.note(format!("{text}; result: {outcome:?}"));
        let Some(made) = made.ok().filter(|made| made.losses.is_empty() || accepts_loss) else {
            return;
        };
        if !made.losses.is_empty() || matches!(target, Some(RestoreTarget::Revision(_))) {
            self.read_archive();
            let kept = made.keys.into_iter().collect();
            self.given_up.extend(self.archived.difference(&kept).cloned());
        }
        self.driver.lose_disk(node);
        self.driver.put_back_disk(node, &made.disk);
    }

    fn start_all(&mut self) {
        let mut nodes: Vec<u32> = self.driver.nodes().collect();
        self.driver.rng().shuffle(&mut nodes);
        for node in nodes {
            self.driver.restart(node);
            self.driver.restart_if_exited(node);
            let pause_ms = *self.driver.rng().pick(&[0, 0, 50, START_MS]);
            self.driver.run_ms(pause_ms);
            self.write_through(node);
        }
        self.driver.run_ms(SETTLE_MS);
    }

    /// Stops all nodes, and restores one of them or starts anew. The others join with empty disks.
    fn follow_the_runbook(&mut self) -> Result<(), WaitTimeout> {
        let nodes: Vec<u32> = self.driver.nodes().collect();
        nodes.iter().for_each(|node| self.driver.kill_process(*node));
        self.driver.run_ms(SETTLE_MS);
        nodes[1..].iter().for_each(|node| self.wipe(*node));
        if self.driver.rng().percent(20) {
            self.start_anew(nodes[0]);
        } else {
            self.run_command(nodes[0], Some(RestoreTarget::Newest), true);
        }
        nodes.iter().for_each(|node| self.driver.restart(*node));
        let has_all = |driver: &ScenarioDriver| driver.voters() == Some(nodes.len());
        self.driver.wait("cluster of all nodes after the runbook", WAIT_MS_MAX, has_all)?;
        self.driver.run_ms(START_MS);
        let is_writable = self.check().is_some();
        self.driver
            .require(is_writable, Rule::Liveness, || "no write after the runbook".to_owned());
        Ok(())
    }

    /// Sets `start_anew_after` to the cluster that a waiting node names, and leaves the option in place.
    fn start_anew(&mut self, node: u32) {
        self.wipe(node);
        self.driver.restart(node);
        self.driver.run_ms(START_MS);
        let report = self.driver.call(node, |client| async move { client.cluster().await });
        self.driver.run_ms(WRITE_MS_MAX);
        let trouble =
            report.take().and_then(|report| report.ok()?.value.node.trouble).unwrap_or_default();
        let named = trouble.split("start_anew_after to ").nth(1).unwrap_or_default();
        let ids = named.split(' ').next().unwrap_or_default().split(',');
        let ids: Vec<u64> = ids.filter_map(|id| id.parse().ok()).collect();
        self.driver.alter_options(node, |config| config.sites.start_anew_after.clone_from(&ids));
        self.driver.kill_process(node);
        self.read_archive();
        self.abandoned.clone_from(&self.archived);
        self.given_up.clone_from(&self.archived);
        self.revisions.clear();
    }

    /// Writes a new key. Returns the cluster that has acknowledged it, if one has.
    fn write_through(&mut self, node: u32) -> Option<u64> {
        self.next_key += 1;
        let key = Bytes::from(format!("key-{}", self.next_key));
        let put = PutRequest::new(key.clone(), "x");
        let call = self.driver.call(node, |client| async move {
            let limit = Duration::from_millis(WRITE_MS_MAX);
            timeout(limit, client.put(put)).await.ok()?.ok()
        });
        self.driver.run_until(2 * WRITE_MS_MAX, |_cluster| call.is_ready());
        let header = call.take()??.header;
        // Without an archive, recovered clusters know nothing of each other.
        if self.clusters.insert(header.cluster_id) && self.driver.spec().is_archived {
            let highest = self.revisions.keys().next_back().copied().unwrap_or(0);
            self.driver.require(header.revision > highest, Rule::TokensGrow, || {
                format!("a new cluster has handed out revision {} after {highest}", header.revision)
            });
        }
        let earlier = self.revisions.insert(header.revision, key.clone());
        self.driver.require(earlier.is_none(), Rule::TokensGrow, || {
            format!("revision {} was handed out for {earlier:?} and for {key:?}", header.revision)
        });
        Some(header.cluster_id)
    }

    /// Checks the cluster that takes writes, and returns one of its nodes.
    fn check(&mut self) -> Option<u32> {
        let nodes: Vec<u32> = self.driver.nodes().collect();
        let writable: BTreeMap<u64, u32> =
            nodes.into_iter().filter_map(|node| Some((self.write_through(node)?, node))).collect();
        self.driver.require(writable.len() <= 1, Rule::OneSuccessor, || {
            format!("these clusters take writes, each through the node named: {writable:?}")
        });
        let node = *writable.values().next()?;
        self.driver.run_ms(WRITE_MS_MAX);
        self.read_archive();
        let present: BTreeSet<Bytes> = self.driver.replica(node)?.pairs.into_keys().collect();
        let missing: Vec<&Bytes> = self.archived.difference(&present).collect();
        let unaccepted: Vec<_> =
            missing.iter().filter(|key| !self.given_up.contains(**key)).collect();
        self.driver.require(unaccepted.is_empty(), Rule::ArchivedWritesKept, || {
            format!("node {node} lacks {unaccepted:?}, and no step has accepted that loss")
        });
        let to_list: Vec<_> =
            missing.into_iter().filter(|key| !self.abandoned.contains(*key)).collect();
        if !to_list.is_empty() {
            self.require_listed(&to_list, *writable.keys().next()?);
        }
        Some(node)
    }

    /// Requires that `backup lost-writes` at the cluster `cluster_id` lists these keys.
    fn require_listed(&self, keys: &[&Bytes], cluster_id: u64) {
        let listed = block_on(async {
            let lines = TimeLines::read(&self.archive()).await.ok()?;
            let first = lines.archive_of(Some(cluster_id.into())).ok()?;
            ArchiveContents { lines, first, current_chain: None }.lost_writes(None).await.ok()
        });
        let writes = listed.map(|page| page.writes).unwrap_or_default();
        let is_listed = |key: &Bytes| {
            let quoted = format!("\"{}\"", key.escape_ascii());
            writes.iter().any(|lost| lost.write.contains(&quoted))
        };
        let unlisted: Vec<_> = keys.iter().filter(|key| !is_listed(key)).collect();
        self.driver.require(unlisted.is_empty(), Rule::ArchivedWritesKept, || {
            format!("{unlisted:?} were given up, and backup lost-writes does not list them")
        });
    }

    /// Adds the writes of all new segments to `archived`, without the product's restore.
    fn read_archive(&mut self) {
        let objects = self.driver.bucket().objects();
        block_on(async {
            for id in Archive::clusters(objects.clone()).await.unwrap_or_default() {
                let (chain, read) =
                    (Archive::new(objects.clone(), id), self.segments_read.entry(id).or_default());
                while let Ok(Some((segment, _digest))) = chain.segment(*read + 1).await {
                    *read += 1;
                    let entries = segment.entries().iter();
                    for envelope in entries.filter_map(|it| Envelope::from_bytes(&it.payload).ok())
                    {
                        if let Command::Put(put) = envelope.proposal.command {
                            self.archived.insert(put.key);
                        }
                    }
                }
            }
        });
    }
}
