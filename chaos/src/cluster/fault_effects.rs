//! Derives the state of links, disks, clocks and processes from all active faults.
//!
//! Delays and slow syncs add up, a cut wins over a hold, and of two limits or wrong clock rates the
//! worse one counts. Cutting a link drops the messages in transit. Connecting over a cut link fails at once;
//! connecting to a machine without power hangs, and to one whose process has ended is refused.

use std::{ops::RangeInclusive, time::Duration};

use mainstay_tools::scenario::{Fault, LinkEnd, SUPPORTED_MS_MAX};

use crate::{
    cluster::{CLIENTS, Cluster, at},
    simulated::{addresses::host_name, connections::ConnectionFaults, disk::DiskFaults},
    timeline::FaultKind,
};

type DiskChange = Box<dyn Fn(&mut DiskFaults)>;

/// A fault that has begun and not ended.
pub(super) struct ActiveFault {
    pub(super) kind: FaultKind,
    pub(super) nodes: Vec<u32>,
    pub(super) by: Option<RangeInclusive<i64>>,
    /// As (sender, receiver).
    pub(super) links: Vec<(LinkEnd, LinkEnd)>,
    /// What it does to the disk, in place of what its kind does.
    pub(super) disk: Option<DiskChange>,
}

impl ActiveFault {
    pub(super) fn new(kind: FaultKind, nodes: &[u32]) -> Self {
        Self { kind, nodes: nodes.to_vec(), by: None, links: Vec::new(), disk: None }
    }

    pub(super) fn amount(&self) -> RangeInclusive<i64> {
        self.by.clone().unwrap_or(0..=0)
    }

    pub(super) fn keeps_down(&self) -> bool {
        self.kind == FaultKind::OrderlyStop || self.kind.step().is_some_and(Fault::keeps_down)
    }

    fn is(&self, fault: Fault) -> bool {
        self.kind == FaultKind::Step(fault)
    }

    fn add_to(&self, ms: &mut RangeInclusive<u64>) {
        let (least, most) = self.amount().into_inner();
        *ms = ms.start() + least.unsigned_abs()..=ms.end() + most.unsigned_abs();
    }

    pub(super) fn change_disk(&self, disk: &mut DiskFaults) {
        match (&self.disk, self.kind.step()) {
            (Some(change), _) => change(disk),
            (None, Some(Fault::SlowDisk)) => self.add_to(&mut disk.sync_ms),
            (None, Some(Fault::DiskStall)) => disk.stalled = true,
            (None, Some(Fault::DiskFull)) => disk.capacity_bytes = 0,
            (None, Some(Fault::FailedSync)) => disk.failing_syncs += 1,
            (None, Some(Fault::FailedWrite)) => disk.failing_writes += 1,
            (None, Some(Fault::FailedRead)) => disk.failing_reads += 1,
            (None, _other) => {}
        }
    }
}

/// One direction of a link.
struct LinkState {
    is_cut: bool,
    is_held: bool,
    loss_per_mille: i64,
    /// What distance and faults add to the usual latency.
    delay_ms: RangeInclusive<u64>,
    of_connections: ConnectionFaults,
}

impl Cluster {
    pub(super) fn faults_of(&self, node: u32) -> impl Iterator<Item = &ActiveFault> {
        self.active_faults.values().filter(move |fault| fault.nodes.contains(&node))
    }

    /// Brings all that a fault concerns up to date, when it has begun or ended.
    pub(super) fn apply_effects(
        &mut self,
        kind: FaultKind,
        nodes: &[u32],
        links: &[(LinkEnd, LinkEnd)],
    ) {
        let like_it = self.active_faults.values().filter(|fault| fault.kind == kind);
        if kind == FaultKind::Step(Fault::StoreOutage) {
            return self
                .bucket
                .cut_off(&like_it.flat_map(|it| it.nodes.clone()).collect::<Vec<_>>());
        }
        if kind == FaultKind::IdleClients {
            self.record.lock().is_quiet = like_it.count() > 0;
        }
        links.iter().for_each(|(from, to)| self.apply_link(*from, *to));
        for node in nodes.iter().copied() {
            if kind == FaultKind::Step(Fault::ClockRate) {
                self.apply_clock_rate(node);
            }
            self.hosts[at(node)].stop(self.is_paused(node));
            self.apply_disk(node);
        }
    }

    fn apply_clock_rate(&self, node: u32) {
        let rates = self.faults_of(node).filter(|fault| fault.is(Fault::ClockRate));
        let error = rates.map(|fault| *fault.amount().start()).max_by_key(|error| error.abs());
        let per_mille = 1_000_u64.saturating_add_signed(error.unwrap_or(0));
        self.hosts[at(node)].set_rate_per_mille(per_mille);
    }

    fn is_paused(&self, node: u32) -> bool {
        self.faults_of(node).any(|fault| fault.is(Fault::Pause))
    }

    fn disk(&self, node: u32) -> DiskFaults {
        let mut disk = self.usual_disks[at(node)].clone();
        self.faults_of(node).for_each(|fault| fault.change_disk(&mut disk));
        disk
    }

    /// A call that has failed already does not fail again.
    pub(super) fn apply_disk(&self, node: u32) {
        let all = self.disk(node);
        self.hosts[at(node)].disk.set(|disk| {
            *disk = DiskFaults {
                failing_syncs: all.failing_syncs.min(disk.failing_syncs),
                failing_writes: all.failing_writes.min(disk.failing_writes),
                failing_reads: all.failing_reads.min(disk.failing_reads),
                transient_failures: all.transient_failures.min(disk.transient_failures),
                ..all
            };
        });
    }

    fn link(&self, from: LinkEnd, to: LinkEnd) -> LinkState {
        let delay_ms =
            self.distances_ms.get(&(from.min(to), from.max(to))).cloned().unwrap_or(0..=0);
        let mut link = LinkState {
            is_cut: false,
            is_held: false,
            loss_per_mille: 0,
            delay_ms,
            of_connections: ConnectionFaults::default(),
        };
        for fault in self.active_faults.values().filter(|fault| fault.links.contains(&(from, to))) {
            let (amount, faults) = (fault.amount().end().unsigned_abs(), &mut link.of_connections);
            let lower =
                |limit: &mut Option<u64>| *limit = Some(amount.min(limit.unwrap_or(amount)));
            match fault.kind.step() {
                Some(Fault::Hold | Fault::ClientPartition) => link.is_held = true,
                Some(Fault::Delay | Fault::ClientDelay) => fault.add_to(&mut link.delay_ms),
                Some(Fault::PacketLoss) => link.loss_per_mille += fault.amount().end(),
                Some(Fault::Bandwidth) => lower(&mut faults.kilobits_per_second),
                Some(Fault::DropLarge) => lower(&mut faults.message_bytes_max),
                Some(Fault::SlowConnect) => faults.connect_ms += amount,
                Some(Fault::Undialable) => faults.is_undialable = true,
                Some(Fault::Reject) => faults.is_refused = true,
                // These have had their effect when they began.
                Some(Fault::StuckConnection | Fault::ResetConnections) => {}
                _ => link.is_cut = true,
            }
        }
        link
    }

    /// Sets both directions of a link, whatever their state is.
    pub(super) fn apply_link(&mut self, one: LinkEnd, other: LinkEnd) {
        let (there, back) = (self.link(one, other), self.link(other, one));
        if let (LinkEnd::Node(one), LinkEnd::Node(other)) = (one, other) {
            self.connections.set_faults((one, other), there.of_connections);
            self.connections.set_faults((other, one), back.of_connections);
            self.apply_round_trip(one, other);
        }
        let names = [one, other].map(|end| match end {
            LinkEnd::Node(node) => host_name(node),
            LinkEnd::Clients | LinkEnd::Store => CLIENTS.to_owned(),
        });
        let [one, other] = names.each_ref().map(String::as_str);
        if there.is_held {
            self.sim.hold(one, other)
        } else {
            self.sim.release(one, other)
        }
        for (link, from, to) in [(&there, one, other), (&back, other, one)] {
            if link.is_cut {
                self.sim.partition_oneway(from, to);
            }
        }
        // Turmoil loses a message by cutting the whole link and repairing it, which would end a cut.
        let loss = if there.is_cut || back.is_cut { 0 } else { there.loss_per_mille.min(1_000) };
        self.sim.set_link_fail_rate(one, other, loss as f64 / 1_000.0);
        let (least, most) = there.delay_ms.into_inner();
        self.sim.set_link_latency(one, other, Duration::from_millis(self.spec.link_ms_min + least));
        self.sim.set_link_max_message_latency(
            one,
            other,
            Duration::from_millis(self.spec.link_ms_max + most),
        );
    }

    fn apply_round_trip(&self, one: u32, other: u32) {
        let link = self.link(LinkEnd::Node(one), LinkEnd::Node(other));
        let round_trip = Duration::from_millis(2 * (self.spec.link_ms_max + link.delay_ms.end()));
        for direction in [(one, other), (other, one)] {
            self.connections.set_round_trip(direction, (!link.is_held).then_some(round_trip));
        }
    }

    /// Sets whether the node's machine refuses the connections of the other nodes. Turmoil lets an
    /// attempt hang if the host does not run.
    pub(super) fn set_port_closed(&self, node: u32, is_closed: bool) {
        for other in self.all_hosts().filter(|other| *other != node) {
            self.apply_round_trip(other, node);
            self.connections.set_port_closed((other, node), is_closed);
        }
    }

    /// Does to the open connections what a fault does when it begins.
    pub(super) fn break_connections(&mut self, kind: FaultKind, links: &[(LinkEnd, LinkEnd)]) {
        for link in links {
            let (LinkEnd::Node(one), LinkEnd::Node(other)) = *link else { continue };
            match kind.step() {
                Some(Fault::StuckConnection) if one < other => {
                    self.connections.stop_one((one, other), |count| self.rng.index(count));
                }
                Some(Fault::ResetConnections | Fault::Reject) => {
                    self.connections.reset((one, other))
                }
                _ => {}
            }
        }
    }

    /// Whether some node reaches a majority of working voters.
    pub(super) fn has_quorum(&self) -> bool {
        let works = |node: u32| {
            let disk = self.disk(node);
            let fails = disk.stalled
                || disk.capacity_bytes == 0
                || disk.failing_syncs + disk.failing_writes > 0;
            self.up[at(node)]
                && !self.is_paused(node)
                && !fails
                && *disk.sync_ms.end() <= SUPPORTED_MS_MAX
        };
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

    /// The value of [`FaultStart::healthy`](crate::timeline::FaultStart::healthy).
    pub(super) fn healthy(&self) -> Vec<u32> {
        let is_healthy = |node: &u32| {
            self.up[at(*node)] && !self.has_fault(*node) && self.is_intact_member(*node)
        };
        let healthy: Vec<u32> = self.nodes_in(self.primary()).filter(is_healthy).collect();
        let meet = healthy.iter().all(|a| healthy.iter().all(|b| self.reach(*a, *b)));
        let is_among_them = |id: u64| self.host_of(id).is_some_and(|node| healthy.contains(&node));
        let decide = self.configurations().iter().all(|voters| voters.has_majority(is_among_them));
        if meet && decide { healthy } else { Vec::new() }
    }

    /// Whether all messages between the two nodes arrive, within the supported round trip.
    fn reach(&self, one: u32, other: u32) -> bool {
        [(one, other), (other, one)].into_iter().all(|(from, to)| {
            let link = self.link(LinkEnd::Node(from), LinkEnd::Node(to));
            !link.is_cut
                && !link.is_held
                && link.loss_per_mille == 0
                && ConnectionFaults { connect_ms: 0, ..link.of_connections }
                    == ConnectionFaults::default()
                && link.of_connections.connect_ms <= SUPPORTED_MS_MAX
                && 2 * link.delay_ms.end() <= SUPPORTED_MS_MAX
        })
    }
}
