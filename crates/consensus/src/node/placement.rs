//! What a node knows about slow voters, and about the zone in which they want the leader.

use std::collections::BTreeMap;

use mainstay_peer::message::{PlacementReport, Slowness};

use crate::node::Consensus;

impl Consensus {
    /// The voters that are much slower than their peers and than their own past, with the evidence.
    #[must_use]
    pub fn slow_voters(&self) -> Vec<(u64, Slowness)> {
        let reports = self.placement_reports().into_iter();
        reports.flat_map(|(id, report)| report.slow.into_iter().map(move |it| (id, it))).collect()
    }

    /// The zone in which this node wants the leader, if there is one.
    #[must_use]
    pub fn preferred_zone(&self) -> Option<&str> {
        Some(self.core.options().preferred_zone.as_str()).filter(|zone| !zone.is_empty())
    }

    /// The voters that have lately reported another preferred zone than this node's, or none.
    #[must_use]
    pub fn voters_with_other_preference(&self) -> Vec<u64> {
        let mut reports = self.placement_reports();
        reports.retain(|_id, report| report.preferred_zone != self.core.options().preferred_zone);
        reports.into_keys().collect()
    }

    fn placement_reports(&self) -> BTreeMap<u64, PlacementReport> {
        let Some(running) = self.core.running() else { return BTreeMap::new() };
        let voters: Vec<u64> = running.peers.membership.borrow().voter_ids().collect();
        running.detector.placement_reports().of(voters.into_iter())
    }
}
