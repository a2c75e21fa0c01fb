//! Faults that make the store of one node wrong, and the check that no sound node reports damage.
//!
//! Both faults change only what no response shows. So the checkers of the clients' history stay in
//! force for every node, and scenarios check when the wrong one stops serving.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use mainstay_repair::RepairMode;
use mainstay_replica::damage::Damage;
use mainstay_world::StoreFault;

use crate::{
    checkers::{Rule, Violation},
    cluster::{Cluster, FaultId, at},
    timeline::{EventKind, FaultKind},
};

/// How often the nodes are checked for a dispute, in simulated microseconds.
const DISPUTE_CHECK_US: u64 = 100_000;

/// What was injected, and what the nodes have reported.
#[derive(Debug, Default)]
pub(super) struct SeenDamage {
    struck: BTreeSet<u32>,
    reports: BTreeMap<u32, Vec<Damage>>,
    disputed: BTreeSet<u32>,
    /// For each node, the repairs that it had completed when it last found damage.
    repairs_at_last_damage: BTreeMap<u32, u64>,
}

impl Cluster {
    /// Lets the node apply its next entry wrongly, and differently from any other node. Ending the
    /// fault only notes that it is repaired.
    pub fn apply_wrongly(&mut self, node: u32) -> FaultId {
        self.hosts[at(node)].hook.set_fault(StoreFault::WrongTime, 400 + u64::from(node));
        self.seen_damage.struck.insert(node);
        self.record_lasting_fault(FaultKind::WrongApply, &[node], "")
    }

    /// Flips a bit in the node's store before it applies its next entry. Ending the fault only notes
    /// that it is repaired.
    pub fn flip_bit_in_memory(&mut self, node: u32) -> FaultId {
        self.hosts[at(node)].hook.set_fault(StoreFault::FlippedBit, 0);
        self.seen_damage.struck.insert(node);
        self.record_lasting_fault(FaultKind::MemoryError, &[node], "")
    }

    /// Whether one of those two faults waits for its node to apply an entry.
    #[must_use]
    pub fn has_pending_store_fault(&self) -> bool {
        self.hosts.iter().any(|host| host.hook.has_pending_fault())
    }

    /// Records that a wrong store has outlasted the other faults, as a dispute at `node`.
    pub fn record_dispute(&mut self, node: u32) -> FaultId {
        self.record_lasting_fault(FaultKind::WrongApply, &[node], "")
    }

    /// The unrepaired damage that the node's running process has found.
    #[must_use]
    pub fn damage(&self, node: u32) -> Vec<Damage> {
        self.consensus(node).map(|consensus| consensus.replica.damage().all()).unwrap_or_default()
    }

    /// Whether the node still has damage that it had found before this step. What it has found in
    /// this step may be newer than anything else that it did in it.
    pub(super) fn has_known_damage(&self, node: u32) -> bool {
        let before = self.seen_damage.reports.get(&node);
        before.is_some_and(|before| !before.is_empty()) && !self.damage(node).is_empty()
    }

    /// Whether the node has found damage, and has completed no repair since.
    pub(super) fn awaits_repair(&self, node: u32) -> bool {
        self.seen_damage.repairs_at_last_damage.get(&node) == Some(&self.repairs(node).done)
    }

    /// The revisions that the node reports as lost by its cluster.
    #[must_use]
    pub fn lost_revisions(&self, node: u32) -> Option<RangeInclusive<u64>> {
        let Damage::LostWrites(loss) = self.damage(node).into_iter().next()? else { return None };
        Some(loss.first_revision.unwrap_or(0)..=loss.last_revision)
    }

    /// Whether the node refuses writes because no majority agrees.
    #[must_use]
    pub fn is_disputed(&self, node: u32) -> bool {
        self.consensus(node).is_some_and(|it| it.cluster.integrity().disputed_sequence.is_some())
    }

    /// Sets what all nodes do about damage, from their next start on.
    pub fn set_repair_mode(&mut self, mode: RepairMode) {
        for host in &self.hosts {
            host.configure(|config| config.repair = mode);
        }
    }

    /// Checks that each new report of damage or of a dispute has an injected cause.
    pub(super) fn check_damage_reports(&mut self) {
        let may_be_disputed = !self.seen_damage.struck.is_empty();
        let checks_disputes = !may_be_disputed && self.now_us().is_multiple_of(DISPUTE_CHECK_US);
        for node in self.all_hosts() {
            let reports = self.damage(node);
            let before = self.seen_damage.reports.insert(node, reports.clone()).unwrap_or_default();
            for damage in reports.iter().filter(|damage| !before.contains(damage)) {
                let done = self.repairs(node).done;
                self.seen_damage.repairs_at_last_damage.insert(node, done);
                let (what, is_of_store) = (damage.to_string(), damage.affects_store());
                self.record_event(Some(node), EventKind::DamageFound { what, is_of_store });
                if !self.has_cause(node, damage) {
                    self.record_false_damage(node, format!("it is sound, and reports: {damage}"));
                }
            }
            if checks_disputes && self.is_disputed(node) && self.seen_damage.disputed.insert(node) {
                self.record_false_damage(node, "all stores are sound, and it disputes that".into());
            }
        }
    }

    fn has_cause(&self, node: u32, damage: &Damage) -> bool {
        let record = self.record.lock();
        if matches!(damage, Damage::Forked(_) | Damage::LostWrites(_)) {
            // Only where a member was made to forget, and Raft's rules are suspended.
            return record.raft_checkers.is_empty();
        }
        if damage.affects_store() && !matches!(damage, Damage::NeededValue(_)) {
            return record.is_store_wrong(node);
        }
        record
            .timeline
            .faults()
            .iter()
            .any(|window| window.fault.kind.damages_files() && window.fault.nodes.contains(&node))
    }

    fn record_false_damage(&self, node: u32, what: String) {
        let violation =
            Violation { at_us: self.now_us(), rule: Rule::FalseDamage, node: Some(node), what };
        self.record_event(Some(node), EventKind::Violation { what: violation.to_string() });
        self.record.lock().violations.push(violation);
    }
}
