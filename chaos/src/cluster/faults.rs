//! Begins and ends faults. The timeline records both.
//!
//! Nothing is undone when a fault ends: `fault_effects` derives the state of each link, disk, clock
//! and process from all faults that are active then.

use std::{
    collections::BTreeSet,
    ops::{Range, RangeInclusive},
};

use mainstay_tools::scenario::{Fault, LinkEnd};
use mainstay_world::CrashPoint;

use crate::{
    checkers::RaftNodeEvent,
    cluster::{Cluster, at, fault_effects::ActiveFault},
    simulated::{addresses::host_names, disk::DiskFaults},
    timeline::{EventKind, FaultKind, FaultStart},
};

/// A fault that has begun. One of processes, disks or clocks has a number for each of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a fault lasts until it is ended"]
pub struct FaultId {
    first: u32,
    end: u32,
}

impl FaultId {
    /// Whether it could be injected on none of its nodes.
    pub(crate) const fn is_empty(self) -> bool {
        self.first == self.end
    }
}

impl Cluster {
    /// Begins a fault that has no amount.
    pub fn inject(&mut self, fault: Fault, nodes: &[u32]) -> FaultId {
        self.inject_by(fault, nodes, 0..=0)
    }

    /// Begins a fault whose amount is `by`, in the unit of that fault. No disk is lost or
    /// damaged unless a majority of sound ones remains.
    pub fn inject_by(&mut self, fault: Fault, nodes: &[u32], by: RangeInclusive<i64>) -> FaultId {
        let (first, amount) = (self.next_fault, fault.show_amount(&by));
        let (by, detail) = (amount.is_some().then_some(by), amount.unwrap_or_default());
        let on = |nodes: &[u32]| ActiveFault {
            by: by.clone(),
            ..ActiveFault::new(FaultKind::Step(fault), nodes)
        };
        let links = fault.links(nodes, &self.all_hosts().collect::<Vec<_>>());
        if !links.is_empty() {
            let _first = self.begin(ActiveFault { links, ..on(nodes) }, &detail);
        } else if !fault.is_between_nodes() {
            nodes
                .iter()
                .for_each(|node| self.inject_at(*node, fault, on(&[*node]), detail.clone()));
        }
        FaultId { first, end: self.next_fault }
    }

    fn inject_at(&mut self, node: u32, fault: Fault, active: ActiveFault, mut detail: String) {
        match fault {
            Fault::LostDisk | Fault::BitFlip if !self.may_lose_disk(node) => return,
            Fault::Kill => self.kill(node),
            Fault::PowerLoss => self.lose_power(node),
            Fault::LostDisk => {
                self.kill(node);
                self.lose_disk(node);
            }
            Fault::BitFlip => {
                let Some(flipped) = self.hosts[at(node)].disk.flip_bit() else { return };
                self.lost_ids.extend(self.identity(node));
                self.record.lock().node_event(self.now_us(), node, RaftNodeEvent::BitFlipped);
                detail = format!("{} at {}", flipped.file, flipped.offset);
            }
            Fault::ClockJump => self.hosts[at(node)].jump_wall_ms(*active.amount().start()),
            _lasting => {}
        }
        let id = self.begin(active, &detail);
        if fault.is_instant() {
            self.end(id);
        }
    }

    /// Kills the process, until [`Self::restart`].
    pub fn kill_process(&mut self, node: u32) {
        let _until_restarted = self.inject(Fault::Kill, &[node]);
    }

    /// Cuts the power of a node, until [`Self::restart`].
    pub fn cut_power(&mut self, node: u32) {
        let _until_restarted = self.inject(Fault::PowerLoss, &[node]);
    }

    /// Cuts the power of all nodes at once.
    pub fn cut_all_power(&mut self) {
        self.nodes().for_each(|node| self.cut_power(node));
    }

    /// Tells the process to stop, as SIGTERM does, until [`Self::restart`].
    pub fn request_stop(&mut self, node: u32) {
        self.hosts[at(node)].request_stop();
        let _until_restarted = self.record_lasting_fault(FaultKind::OrderlyStop, &[node], "");
    }

    /// Kills the node and removes its disk, if a majority of disks remains. Returns whether it did.
    pub fn destroy_disk(&mut self, node: u32) -> bool {
        !self.inject(Fault::LostDisk, &[node]).is_empty()
    }

    /// Changes the node's wall clock by `by_ms`.
    pub fn jump_clock(&mut self, node: u32, by_ms: i64) {
        let _instant = self.inject_by(Fault::ClockJump, &[node], by_ms..=by_ms);
    }

    /// Drops all messages from some nodes to some others.
    pub fn cut_between(&mut self, from: &[u32], to: &[u32]) -> FaultId {
        self.inject_between(Fault::DropOutgoing, from, to)
    }

    /// Begins a fault without an amount on the links between `nodes` and `others` alone.
    pub fn inject_between(&mut self, fault: Fault, nodes: &[u32], others: &[u32]) -> FaultId {
        let mut links = fault.links(nodes, &self.all_hosts().collect::<Vec<_>>());
        let is_in = |group: &[u32], end| group.iter().any(|node| end == LinkEnd::Node(*node));
        let leads_out = |from, to| is_in(nodes, from) && is_in(others, to);
        links.retain(|(from, to)| leads_out(*from, *to) || leads_out(*to, *from));
        let fault = ActiveFault::new(FaultKind::Step(fault), nodes);
        self.begin(ActiveFault { links, ..fault }, &format!("only to {}", host_names(others)))
    }

    /// Changes the behaviour of the node's disk in a way that no step can.
    pub fn inject_disk_fault(
        &mut self,
        node: u32,
        kind: FaultKind,
        detail: &str,
        change: impl Fn(&mut DiskFaults) + 'static,
    ) -> FaultId {
        self.begin(
            ActiveFault { disk: Some(Box::new(change)), ..ActiveFault::new(kind, &[node]) },
            detail,
        )
    }

    /// Gives the node's disk a size that leaves `free_bytes`, which its load then fills.
    pub fn shrink_disk(&mut self, node: u32, free_bytes: u64) -> FaultId {
        let bytes = self.hosts[at(node)].disk.used_bytes() + free_bytes;
        let detail = format!("{free_bytes} bytes are left");
        self.inject_disk_fault(node, FaultKind::Step(Fault::DiskFull), &detail, move |disk| {
            disk.capacity_bytes = disk.capacity_bytes.min(bytes);
        })
    }

    /// Makes all clients wait before their next call, until that is ended like a fault.
    pub(crate) fn rest_clients(&mut self) -> FaultId {
        self.record_lasting_fault(FaultKind::IdleClients, &[], "")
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

    /// Delays tasks on all nodes at random points where their order matters.
    pub fn delay_tasks(&mut self, per_mille: u64) {
        self.record.lock().has_task_delays |= per_mille > 0;
        for host in &self.hosts {
            host.hook.delay(per_mille);
        }
    }

    /// Lets the node's tasks that reach `site` within the period wait for its end.
    pub(crate) fn hold_tasks(&self, node: u32, site: CrashPoint, period_ms: Range<u64>) {
        self.hosts[at(node)].hook.hold(site, period_ms);
    }

    /// Sets a crash point: the node's next task that reaches `site` blocks there; see
    /// [`Cluster::reached_crash_point`].
    pub fn set_crash_point(&mut self, node: u32, site: CrashPoint) {
        self.hosts[at(node)].hook.set_crash_point(site);
    }

    /// Ends the fault. A node that it has kept down is started, unless another fault keeps it down.
    pub fn end(&mut self, fault: FaultId) {
        for id in fault.first..fault.end {
            let Some(ended) = self.active_faults.remove(&id) else { continue };
            self.apply_effects(ended.kind, &ended.nodes, &ended.links);
            self.record_event(None, EventKind::FaultEnded { id });
            for node in ended.nodes.iter().filter(|_node| ended.keeps_down()) {
                if self.in_use[at(*node)] && !self.faults_of(*node).any(ActiveFault::keeps_down) {
                    self.start(*node);
                }
            }
        }
    }

    pub(super) fn end_all(&mut self, is_meant: impl Fn(&ActiveFault) -> bool) {
        let meant = self.active_faults.iter().filter(|(_id, fault)| is_meant(fault));
        for first in meant.map(|(id, _fault)| *id).collect::<Vec<_>>() {
            self.end(FaultId { first, end: first + 1 });
        }
    }

    /// Ends the faults that keep the node down, and starts it.
    pub fn restart(&mut self, node: u32) {
        self.end_all(|fault| fault.keeps_down() && fault.nodes == [node]);
        self.start(node);
    }

    /// Kills the process, and starts it at once.
    pub fn kill_and_restart(&mut self, node: u32) {
        self.kill_process(node);
        self.restart(node);
    }

    /// Ends every fault but an episode or a loss of objects, and starts every node. A process that
    /// ended by itself is restarted, as by a supervisor.
    pub fn heal(&mut self) {
        let is_ended_by_script = |kind| matches!(kind, FaultKind::Episode | FaultKind::LostObjects);
        self.end_all(|fault| !fault.keeps_down() && !is_ended_by_script(fault.kind));
        self.delay_tasks(0);
        for node in self.nodes() {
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
        self.faults_of(node).next().is_some()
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

    /// Records a fault that has no duration.
    pub(super) fn record_instant_fault(&mut self, kind: FaultKind, nodes: &[u32], detail: &str) {
        let fault = self.record_lasting_fault(kind, nodes, detail);
        self.end(fault);
    }

    /// Records a fault that changes no link, disk or clock.
    pub(crate) fn record_lasting_fault(
        &mut self,
        kind: FaultKind,
        nodes: &[u32],
        detail: &str,
    ) -> FaultId {
        self.begin(ActiveFault::new(kind, nodes), detail)
    }

    fn begin(&mut self, fault: ActiveFault, detail: &str) -> FaultId {
        let (id, may_stop_writes) = (self.next_fault, fault.kind.may_stop_writes());
        let start =
            FaultStart { by: fault.by.clone(), ..FaultStart::new(id, fault.kind, &fault.nodes) };
        fault
            .nodes
            .iter()
            .for_each(|node| self.hosts[at(*node)].disk.set(|disk| fault.change_disk(disk)));
        let links = fault.links.clone();
        self.break_connections(fault.kind, &links);
        self.next_fault += 1;
        self.active_faults.insert(id, fault);
        self.apply_effects(start.kind, &start.nodes, &links);
        let start = FaultStart {
            quorum_left: !may_stop_writes && self.has_quorum(),
            healthy: if may_stop_writes { Vec::new() } else { self.healthy() },
            detail: detail.to_owned(),
            ..start
        };
        self.record_event(None, EventKind::FaultBegan(start));
        FaultId { first: id, end: self.next_fault }
    }
}
