//! The faults that a scenario can inject. The timeline records the beginning and the end of each.
//!
//! Cutting a link drops the messages in transit. Connecting over a cut link fails at once;
//! connecting to a machine without power hangs. [`Cluster::end`] ends one fault, [`Cluster::heal`]
//! all of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use mainstay_scenario::Fault as StepFault;
use mainstay_world::CrashPoint;

use crate::{
    checkers::RaftNodeEvent,
    cluster::{CLIENTS, Cluster, at},
    simulated::{addresses::host_name, disk::DiskFaults},
    timeline::{EventKind, Fault, FaultKind},
};

/// The id of an active fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[must_use = "a fault lasts until it is ended"]
pub struct FaultId(u32);

/// The current faults of the links.
#[derive(Debug, Default)]
pub(super) struct LinkFaults {
    /// (from, to): all messages are dropped.
    cut: BTreeSet<(u32, u32)>,
    /// Both directions, with the smaller number first: messages are delayed until the fault ends.
    held: BTreeSet<(u32, u32)>,
    /// By such a pair, what the distance adds to each message in milliseconds. It is no fault.
    distance_ms: BTreeMap<(u32, u32), RangeInclusive<u64>>,
}

/// The active faults and how to undo them.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults {
    by_id: BTreeMap<FaultId, FaultRepair>,
    /// The nodes that each fault affects.
    nodes: BTreeMap<FaultId, Vec<u32>>,
    /// The faults that end when their node is started.
    pub(super) down: BTreeMap<u32, FaultId>,
}

#[derive(Debug)]
enum FaultRepair {
    Join(Vec<(u32, u32)>),
    Release(Vec<(u32, u32)>),
    Latency(Vec<(u32, u32)>),
    Loss(Vec<(u32, u32)>),
    ReleaseClients(Vec<u32>),
    ClientLatency(Vec<u32>),
    WakeClients,
    ReachStore(Vec<u32>),
    Resume(u32),
    Disk(u32),
    ClockRate(u32),
    Nothing,
}

impl ActiveFaults {
    fn without_store(&self) -> Vec<u32> {
        let nodes = self.by_id.values().filter_map(|undo| match undo {
            FaultRepair::ReachStore(nodes) => Some(nodes),
            _ => None,
        });
        nodes.flatten().copied().collect()
    }

    fn holds_clients_of(&self, node: u32) -> bool {
        self.by_id
            .values()
            .any(|it| matches!(it, FaultRepair::ReleaseClients(nodes) if nodes.contains(&node)))
    }
}

fn signed(range: &RangeInclusive<u64>) -> Option<RangeInclusive<i64>> {
    Some(i64::try_from(*range.start()).ok()?..=i64::try_from(*range.end()).ok()?)
}

impl Cluster {
    /// Cuts the links between `group` and all other nodes in both directions. Clients still reach
    /// every node.
    pub fn partition(&mut self, group: &[u32]) -> FaultId {
        let pairs = self.pairs_across(group);
        let both: Vec<_> = pairs.iter().flat_map(|&(a, b)| [(a, b), (b, a)]).collect();
        let undo = FaultRepair::Join(self.cut(&both));
        let id = self.begin(FaultKind::Partition, group, "", undo);
        self.as_step(id, StepFault::Partition, None)
    }

    /// Drops all messages from `group` to the other nodes.
    pub fn drop_outgoing(&mut self, group: &[u32]) -> FaultId {
        let pairs = self.pairs_across(group);
        let undo = FaultRepair::Join(self.cut(&pairs));
        let id = self.begin(FaultKind::OneWayPartition, group, "nothing it sends arrives", undo);
        self.as_step(id, StepFault::DropOutgoing, None)
    }

    /// Drops all messages from the other nodes to `group`.
    pub fn drop_incoming(&mut self, group: &[u32]) -> FaultId {
        let pairs: Vec<_> = self.pairs_across(group).iter().map(|&(a, b)| (b, a)).collect();
        let undo = FaultRepair::Join(self.cut(&pairs));
        let id = self.begin(FaultKind::OneWayPartition, group, "nothing arrives there", undo);
        self.as_step(id, StepFault::DropIncoming, None)
    }

    /// Drops all messages from some nodes to some others.
    pub fn cut_between(&mut self, from: &[u32], to: &[u32]) -> FaultId {
        let mut pairs = self.pairs_across(from);
        pairs.retain(|(_from, other)| to.contains(other));
        let undo = FaultRepair::Join(self.cut(&pairs));
        self.begin(FaultKind::OneWayPartition, from, &format!("nothing arrives at {to:?}"), undo)
    }

    /// Splits the nodes into two groups. Only `bridge` reaches both.
    pub fn partition_with_bridge(&mut self, bridge: u32) -> FaultId {
        let mut others: Vec<_> = self.nodes().filter(|node| *node != bridge).collect();
        self.rng().shuffle(&mut others);
        let (left, right) = others.split_at(others.len() / 2);
        let both: Vec<_> =
            left.iter().flat_map(|&a| right.iter().flat_map(move |&b| [(a, b), (b, a)])).collect();
        let undo = FaultRepair::Join(self.cut(&both));
        let id = self.begin(FaultKind::BridgePartition, &[bridge], "only it reaches both", undo);
        self.as_step(id, StepFault::Bridge, None)
    }

    /// Delays all messages between `group` and the other nodes until the fault ends.
    pub fn hold(&mut self, group: &[u32]) -> FaultId {
        let pairs: Vec<_> =
            self.pairs_across(group).into_iter().map(|(a, b)| (a.min(b), a.max(b))).collect();
        for &(a, b) in &pairs {
            self.sim.hold(host_name(a), host_name(b));
            self.links.held.insert((a, b));
        }
        let id = self.begin(FaultKind::HeldLinks, group, "", FaultRepair::Release(pairs));
        self.as_step(id, StepFault::Hold, None)
    }

    /// Sets the latency between `group` and the other nodes to `ms` milliseconds.
    pub fn slow_links(&mut self, group: &[u32], ms: u64) -> FaultId {
        let pairs = self.pairs_across(group);
        for &(a, b) in &pairs {
            self.set_latency(a, b, ms, ms);
        }
        let id = self.begin(
            FaultKind::SlowLinks,
            group,
            &format!("{ms} ms"),
            FaultRepair::Latency(pairs),
        );
        self.as_step(id, StepFault::Delay, signed(&(ms..=ms)))
    }

    /// Gives each message between `group` and the other nodes a random latency of up to `ms_max`
    /// milliseconds.
    pub fn jittery_links(&mut self, group: &[u32], ms_max: u64) -> FaultId {
        self.varying_links(group, self.spec.link_ms_min..=ms_max)
    }

    /// Gives each message between `group` and the other nodes a random latency within `ms`.
    pub fn varying_links(&mut self, group: &[u32], ms: RangeInclusive<u64>) -> FaultId {
        let pairs = self.pairs_across(group);
        for &(a, b) in &pairs {
            self.set_latency(a, b, *ms.start(), *ms.end());
        }
        let detail = format!("{} to {} ms", ms.start(), ms.end());
        let id = self.begin(FaultKind::JitteryLinks, group, &detail, FaultRepair::Latency(pairs));
        self.as_step(id, StepFault::Delay, signed(&ms))
    }

    /// Puts `ms` milliseconds in each direction between two groups of nodes, for the rest of the run.
    pub fn set_distance(&mut self, one: &[u32], other: &[u32], ms: u64) {
        self.set_varying_distance(one, other, ms..=ms);
    }

    pub(super) fn set_varying_distance(
        &mut self,
        one: &[u32],
        other: &[u32],
        ms: RangeInclusive<u64>,
    ) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            self.links.distance_ms.insert((a.min(b), a.max(b)), ms.clone());
            self.set_latency(a, b, self.spec.link_ms_min, self.spec.link_ms_max);
        }
    }

    /// Delays all messages between `nodes` and the clients until the fault ends.
    pub fn hold_clients(&mut self, nodes: &[u32]) -> FaultId {
        nodes.iter().for_each(|node| self.sim.hold(host_name(*node), CLIENTS));
        let undo = FaultRepair::ReleaseClients(nodes.to_vec());
        let id = self.begin(FaultKind::ClientLinks, nodes, "cut", undo);
        self.as_step(id, StepFault::ClientPartition, None)
    }

    /// Gives each message between `nodes` and the clients a random latency within `ms`.
    pub fn delay_clients(&mut self, nodes: &[u32], ms: RangeInclusive<u64>) -> FaultId {
        nodes.iter().for_each(|node| self.set_host_latency(*node, CLIENTS, ms.clone()));
        let (detail, undo) =
            (format!("up to {} ms", ms.end()), FaultRepair::ClientLatency(nodes.to_vec()));
        let id = self.begin(FaultKind::ClientLinks, nodes, &detail, undo);
        self.as_step(id, StepFault::ClientDelay, signed(&ms))
    }

    /// Makes all clients wait before their next call, until that is ended like a fault.
    pub(crate) fn rest_clients(&mut self) -> FaultId {
        self.record.lock().is_quiet = true;
        self.begin(FaultKind::IdleClients, &[], "", FaultRepair::WakeClients)
    }

    /// Makes the object store unreachable for `nodes`.
    pub fn cut_off_store(&mut self, nodes: &[u32]) -> FaultId {
        let id =
            self.begin(FaultKind::LostStore, nodes, "", FaultRepair::ReachStore(nodes.to_vec()));
        self.bucket.cut_off(&self.active_faults.without_store());
        self.as_step(id, StepFault::StoreOutage, None)
    }

    /// Drops `per_mille` of a thousand messages between `group` and the other nodes. A stream that
    /// loses a message stays blocked, because there is no retransmission.
    pub fn lossy_links(&mut self, group: &[u32], per_mille: u32) -> FaultId {
        let pairs = self.pairs_across(group);
        for &(a, b) in &pairs {
            self.sim.set_link_fail_rate(host_name(a), host_name(b), f64::from(per_mille) / 1000.0);
        }
        let detail = format!("{per_mille} of a thousand");
        let id = self.begin(FaultKind::LossyLinks, group, &detail, FaultRepair::Loss(pairs));
        self.as_step(id, StepFault::PacketLoss, Some(per_mille.into()..=per_mille.into()))
    }

    /// Pauses the process, as SIGSTOP does.
    pub fn pause(&mut self, node: u32) -> FaultId {
        self.hosts[at(node)].stop(true);
        self.paused[at(node)] = true;
        let id = self.begin(FaultKind::Pause, &[node], "", FaultRepair::Resume(node));
        self.as_step(id, StepFault::Pause, None)
    }

    /// Tells the process to stop, as SIGTERM does. The fault ends when the node is started.
    pub fn request_stop(&mut self, node: u32) {
        self.hosts[at(node)].request_stop();
        self.record_down(FaultKind::OrderlyStop, node, "");
    }

    /// Kills the process. The fault ends when the node is started.
    pub fn kill_process(&mut self, node: u32) {
        self.kill(node);
        self.record_down(FaultKind::ProcessKill, node, "");
    }

    /// Cuts the power of a node. The fault ends when the node is started.
    pub fn cut_power(&mut self, node: u32) {
        self.lose_power(node);
        self.record_down(FaultKind::PowerLoss, node, "");
    }

    /// Cuts the power of all nodes at once.
    pub fn cut_all_power(&mut self) {
        for node in self.nodes() {
            self.lose_power(node);
        }
        for node in self.nodes() {
            self.record_down(FaultKind::PowerLoss, node, "of all nodes at once");
        }
    }

    /// Removes the disk for good, provided that a majority of disks remains. Returns whether it
    /// did. The node is down afterwards.
    pub fn destroy_disk(&mut self, node: u32) -> bool {
        if !self.may_lose_disk(node) {
            return false;
        }
        if self.up[at(node)] {
            self.kill(node);
        }
        self.lose_disk(node);
        self.record_down(FaultKind::LostDisk, node, "");
        true
    }

    /// Flips a bit in the node's synced data, provided that the loss of its disk would leave a
    /// majority of disks. Returns whether it did.
    pub fn flip_bit(&mut self, node: u32) -> bool {
        if !self.may_lose_disk(node) {
            return false;
        }
        let Some(flipped) = self.hosts[at(node)].disk.flip_bit() else { return false };
        self.lost_ids.extend(self.identity(node));
        let now_us = self.now_us();
        self.record.lock().node_event(now_us, node, RaftNodeEvent::BitFlipped);
        let detail = format!("{} at {}", flipped.file, flipped.offset);
        let id = self.begin(FaultKind::BitRot, &[node], &detail, FaultRepair::Nothing);
        self.end(self.as_step(id, StepFault::BitFlip, None));
        true
    }

    /// Changes the behaviour of the node's disk.
    pub fn inject_disk_fault(
        &mut self,
        node: u32,
        kind: FaultKind,
        detail: &str,
        change: impl FnOnce(&mut DiskFaults),
    ) -> FaultId {
        let mut step = None;
        self.hosts[at(node)].disk.set(|disk| {
            change(disk);
            step = match kind {
                FaultKind::SlowDisk => Some((StepFault::SlowDisk, signed(&disk.sync_ms))),
                FaultKind::DiskStall => Some((StepFault::DiskStall, None)),
                FaultKind::DiskFull => Some((StepFault::DiskFull, None)),
                FaultKind::FailedSync => Some((StepFault::FailedSync, None)),
                FaultKind::IoError if disk.failing_writes > 0 => {
                    Some((StepFault::FailedWrite, None))
                }
                FaultKind::IoError => Some((StepFault::FailedRead, None)),
                _ => None,
            };
        });
        let id = self.begin(kind, &[node], detail, FaultRepair::Disk(node));
        step.map_or(id, |(fault, by)| self.as_step(id, fault, by))
    }

    /// Gives the node's disk a size that leaves `free_bytes`, which its load then fills.
    pub fn shrink_disk(&mut self, node: u32, free_bytes: u64) -> FaultId {
        let bytes = self.hosts[at(node)].disk.used_bytes() + free_bytes;
        let detail = format!("{free_bytes} bytes are left");
        self.inject_disk_fault(node, FaultKind::DiskFull, &detail, |it| it.capacity_bytes = bytes)
    }

    /// Changes the node's wall clock by `by_ms`.
    pub fn jump_clock(&mut self, node: u32, by_ms: i64) {
        self.hosts[at(node)].jump_wall_ms(by_ms);
        let detail = format!("{by_ms} ms");
        let id = self.begin(FaultKind::ClockJump, &[node], &detail, FaultRepair::Nothing);
        self.end(self.as_step(id, StepFault::ClockJump, Some(by_ms..=by_ms)));
    }

    /// Puts the wall clock of the running process forward by what a wrong rate has made it lose.
    pub(crate) fn correct_clock(&self, node: u32, by_ms: i64) {
        self.hosts[at(node)].correct_wall_ms(by_ms);
    }

    /// Lets calls of the sites to the object store and to the witness fail, this many of a thousand.
    pub(crate) fn fail_calls(&self, per_mille: u64) {
        self.bucket.fail_calls(per_mille);
        self.hosts.iter().for_each(|host| host.witness_calls.fail(per_mille));
    }

    /// Records the beginning of an episode at a pair of sites. It lasts until it is ended, whatever is
    /// healed meanwhile.
    pub(crate) fn begin_episode(&mut self, name: &str) -> FaultId {
        let id = self.begin(FaultKind::Episode, &[], name, FaultRepair::Nothing);
        self.active_faults.by_id.remove(&id);
        self.active_faults.nodes.remove(&id);
        id
    }

    /// Records the end of an episode.
    pub(crate) fn end_episode(&self, episode: FaultId) {
        self.record_event(None, EventKind::FaultEnded { id: episode.0 });
    }

    /// Sets the rate of the node's clock to `per_mille` thousandths of real time.
    pub fn set_clock_rate(&mut self, node: u32, per_mille: u64) -> FaultId {
        self.hosts[at(node)].set_rate_per_mille(per_mille);
        let detail = format!("{per_mille}/1000");
        let id = self.begin(FaultKind::ClockRate, &[node], &detail, FaultRepair::ClockRate(node));
        let error = per_mille.cast_signed() - 1_000;
        self.as_step(id, StepFault::ClockRate, Some(error..=error))
    }

    /// Delays tasks on all nodes at random points where their order matters.
    pub fn delay_tasks(&mut self, per_mille: u64) {
        self.record.lock().has_task_delays |= per_mille > 0;
        for host in &self.hosts {
            host.hook.delay(per_mille);
        }
    }

    /// Sets a crash point: the node's next task that reaches `site` blocks there; see
    /// [`Cluster::reached_crash_point`].
    pub fn set_crash_point(&mut self, node: u32, site: CrashPoint) {
        self.hosts[at(node)].hook.set_crash_point(site);
    }

    /// Ends the fault and undoes its effect.
    pub fn end(&mut self, fault: FaultId) {
        let Some(undo) = self.active_faults.by_id.remove(&fault) else { return };
        self.active_faults.nodes.remove(&fault);
        match undo {
            FaultRepair::Join(pairs) => self.join(&pairs),
            FaultRepair::Release(pairs) => {
                for (a, b) in pairs {
                    self.links.held.remove(&(a, b));
                    self.sim.release(host_name(a), host_name(b));
                    self.set_link(a, b);
                }
            }
            FaultRepair::Latency(pairs) => {
                for (a, b) in pairs {
                    self.set_latency(a, b, self.spec.link_ms_min, self.spec.link_ms_max);
                }
            }
            FaultRepair::Loss(pairs) => {
                for (a, b) in pairs {
                    self.sim.set_link_fail_rate(host_name(a), host_name(b), 0.0);
                    self.set_link(a, b);
                }
            }
            FaultRepair::ReleaseClients(nodes) => {
                let free = nodes.into_iter().filter(|it| !self.active_faults.holds_clients_of(*it));
                free.for_each(|node| self.sim.release(host_name(node), CLIENTS));
            }
            FaultRepair::ClientLatency(nodes) => {
                let usual = self.spec.link_ms_min..=self.spec.link_ms_max;
                nodes.iter().for_each(|node| self.set_host_latency(*node, CLIENTS, usual.clone()));
            }
            FaultRepair::WakeClients => self.record.lock().is_quiet = false,
            FaultRepair::ReachStore(_nodes) => {
                self.bucket.cut_off(&self.active_faults.without_store())
            }
            FaultRepair::Resume(node) => {
                self.hosts[at(node)].stop(false);
                self.paused[at(node)] = false;
            }
            FaultRepair::Disk(node) => {
                self.hosts[at(node)].disk.set(|disk| *disk = self.usual_disk(node))
            }
            FaultRepair::ClockRate(node) => self.hosts[at(node)].set_rate_per_mille(1000),
            FaultRepair::Nothing => {}
        }
        self.record_event(None, EventKind::FaultEnded { id: fault.0 });
    }

    /// Ends every fault and starts every node. A process that ended by itself is restarted, as by a
    /// supervisor.
    pub fn heal(&mut self) {
        let open: Vec<_> = self.active_faults.by_id.keys().copied().collect();
        for fault in open {
            if !self.active_faults.down.values().any(|down| *down == fault) {
                self.end(fault);
            }
        }
        self.delay_tasks(0);
        for node in self.nodes() {
            self.hosts[at(node)].disk.set(|disk| *disk = self.usual_disk(node));
            if self.was_removed(node) {
                // A removed node must not be started again.
                self.retire(node);
                continue;
            }
            if self.ended(node).is_some() {
                self.kill(node);
            }
            self.restart(node);
        }
        if !self.is_over() {
            self.record_event(None, EventKind::Healed);
        }
    }

    /// Whether an active fault affects the node.
    #[must_use]
    pub fn has_fault(&self, node: u32) -> bool {
        self.active_faults.nodes.values().any(|nodes| nodes.contains(&node))
    }

    /// Starts the node and ends the fault that stopped it.
    pub fn restart(&mut self, node: u32) {
        if let Some(fault) = self.active_faults.down.remove(&node) {
            self.end(fault);
        }
        self.start(node);
    }

    /// Whether the disk of this node can be lost while a majority of disks remains, for every
    /// configuration that may decide about entries.
    #[must_use]
    pub fn may_lose_disk(&self, node: u32) -> bool {
        let Some(id) = self.identity(node) else { return true };
        let is_gone = |voter: &&u64| **voter == id || self.lost_ids.contains(voter);
        let bears = |voters: &BTreeSet<u64>| {
            // A node that is no voter may be about to become one.
            let joins = usize::from(!voters.contains(&id));
            let gone = voters.iter().filter(is_gone).count() + joins;
            gone * 2 < voters.len() + joins
        };
        let configurations = self.configurations_in(self.spec.topology().cluster_of(node));
        self.lost_ids.contains(&id)
            || configurations.iter().flat_map(|configuration| &configuration.voters).all(bears)
    }

    pub(super) fn restore_links(&mut self) {
        for a in self.all_hosts() {
            // Links to clients are cut only briefly.
            self.sim.repair(host_name(a), CLIENTS);
            if self.active_faults.holds_clients_of(a) {
                self.sim.hold(host_name(a), CLIENTS);
            }
            for b in self.all_hosts().skip(at(a) + 1) {
                self.set_link(a, b);
            }
        }
    }

    fn begin(
        &mut self,
        kind: FaultKind,
        nodes: &[u32],
        detail: &str,
        undo: FaultRepair,
    ) -> FaultId {
        let id = FaultId(self.next_fault);
        self.next_fault += 1;
        self.active_faults.by_id.insert(id, undo);
        self.active_faults.nodes.insert(id, nodes.to_vec());
        let fault = Fault {
            id: id.0,
            kind,
            nodes: nodes.to_vec(),
            quorum_left: !kind.may_stop_writes()
                && self.has_quorum(if kind == FaultKind::DiskStall { nodes } else { &[] }),
            healthy: if kind.may_stop_writes() { Vec::new() } else { self.healthy() },
            detail: detail.to_owned(),
        };
        self.record_event(None, EventKind::FaultBegan(fault));
        id
    }

    /// Records how a scenario file would inject the fault.
    fn as_step(&self, id: FaultId, fault: StepFault, by: Option<RangeInclusive<i64>>) -> FaultId {
        self.record.lock().faults_as_steps.insert(id.0, (fault, by));
        id
    }

    /// Records a fault that has no duration.
    pub(super) fn record_instant_fault(&mut self, kind: FaultKind, node: u32, detail: &str) {
        self.record_instant_fault_of(kind, &[node], detail);
    }

    pub(super) fn record_instant_fault_of(&mut self, kind: FaultKind, nodes: &[u32], detail: &str) {
        let fault = self.begin(kind, nodes, detail, FaultRepair::Nothing);
        self.end(fault);
    }

    /// Records a fault that the node itself has to undo.
    pub(super) fn record_lasting_fault(&mut self, kind: FaultKind, node: u32) -> FaultId {
        self.begin(kind, &[node], "", FaultRepair::Nothing)
    }

    fn record_down(&mut self, kind: FaultKind, node: u32, detail: &str) {
        let id = self.begin(kind, &[node], detail, FaultRepair::Nothing);
        let step = match kind {
            FaultKind::PowerLoss => StepFault::PowerLoss,
            FaultKind::LostDisk => StepFault::LostDisk,
            _ => StepFault::Kill,
        };
        let fault = self.as_step(id, step, None);
        if let Some(before) = self.active_faults.down.insert(node, fault) {
            self.end(before);
        }
    }

    /// Whether some node reaches a majority of working voters in both directions, without counting
    /// the disks in `hang`.
    fn has_quorum(&self, hang: &[u32]) -> bool {
        let works =
            |node: u32| self.up[at(node)] && !self.paused[at(node)] && !hang.contains(&node);
        let configurations = self.configurations();
        self.nodes().filter(|node| works(*node)).any(|node| {
            let reached = |id: u64| {
                self.host_of(id).is_some_and(|other| {
                    works(other) && self.reach(node, other) && self.has_intact_disk(other)
                })
            };
            configurations.iter().all(|configuration| configuration.has_majority(reached))
        })
    }

    /// The value of [`Fault::healthy`].
    fn healthy(&self) -> Vec<u32> {
        let is_healthy = |node: &u32| {
            self.up[at(*node)] && !self.has_fault(*node) && self.is_intact_member(*node)
        };
        let healthy: Vec<u32> = self.nodes_in(self.primary()).filter(is_healthy).collect();
        let meet = healthy.iter().all(|a| healthy.iter().all(|b| self.reach(*a, *b)));
        let is_among_them = |id: u64| self.host_of(id).is_some_and(|node| healthy.contains(&node));
        let decide = self.configurations().iter().all(|voters| voters.has_majority(is_among_them));
        if meet && decide { healthy } else { Vec::new() }
    }

    /// Whether messages are delivered between the two nodes in both directions.
    fn reach(&self, a: u32, b: u32) -> bool {
        a == b
            || !self.links.cut.contains(&(a, b))
                && !self.links.cut.contains(&(b, a))
                && !self.links.held.contains(&(a.min(b), a.max(b)))
    }

    fn pairs_across(&self, group: &[u32]) -> Vec<(u32, u32)> {
        group
            .iter()
            .flat_map(|&inside| {
                self.all_hosts()
                    .filter(|node| !group.contains(node))
                    .map(move |other| (inside, other))
            })
            .collect()
    }

    /// Cuts the links that are not cut yet, and returns them.
    fn cut(&mut self, pairs: &[(u32, u32)]) -> Vec<(u32, u32)> {
        let new: Vec<_> =
            pairs.iter().copied().filter(|pair| self.links.cut.insert(*pair)).collect();
        for &(from, to) in &new {
            self.sim.partition_oneway(host_name(from), host_name(to));
        }
        new
    }

    fn join(&mut self, pairs: &[(u32, u32)]) {
        for &(from, to) in pairs {
            if self.links.cut.remove(&(from, to)) {
                self.sim.repair_oneway(host_name(from), host_name(to));
            }
        }
    }

    /// Applies the recorded faults to a link, whatever its current state.
    fn set_link(&mut self, a: u32, b: u32) {
        let (one, other) = (host_name(a), host_name(b));
        self.sim.repair(one.as_str(), other.as_str());
        if self.links.held.contains(&(a.min(b), a.max(b))) {
            self.sim.hold(one.as_str(), other.as_str());
        }
        for (from, to) in [(a, b), (b, a)] {
            if self.links.cut.contains(&(from, to)) {
                self.sim.partition_oneway(host_name(from), host_name(to));
            }
        }
    }

    fn set_latency(&self, a: u32, b: u32, ms_min: u64, ms_max: u64) {
        let distance_ms = self.links.distance_ms.get(&(a.min(b), a.max(b))).unwrap_or(&(0..=0));
        let ms = ms_min + distance_ms.start()..=ms_max + distance_ms.end();
        self.set_host_latency(a, &host_name(b), ms);
    }

    fn set_host_latency(&self, node: u32, other: &str, ms: RangeInclusive<u64>) {
        let [least, most] = [*ms.start(), *ms.end()].map(Duration::from_millis);
        self.sim.set_link_latency(host_name(node), other, least);
        self.sim.set_link_max_message_latency(host_name(node), other, most);
    }
}
