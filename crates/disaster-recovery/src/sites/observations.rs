//! What a node knows of the witness and of the other site, and what follows from it for a failover.
//!
//! The bound of a loss is the primary's report, but only while that report is current and the
//! standby has shown that it can apply what the report names. Anything else is an unknown loss.

use std::{slice, time::Duration};

use mainstay_client::WitnessVoter;
use mainstay_kv::PairWitness;
use mainstay_site_roles::{Obstacle, Phase, SiteReport, WitnessState};
use mainstay_world::Instant;

use crate::{
    archive::rules_record::RulesRecord,
    sites::{ENDPOINTS_MAX, SiteView, Sites, WitnessError},
};

/// For how long calls to the witness must fail before it counts as lost.
const WITNESS_LOST_AFTER: Duration = Duration::from_secs(5);

/// The longest time between the ends of two reads of a witness that is near and works.
const READ_GAP_MAX: Duration = Duration::from_millis(2_500);

/// For how long a report of the standby shows that it follows.
pub(super) const STANDBY_SILENCE_MAX: Duration = Duration::from_secs(5);

/// A node's latest observations of the sites.
#[derive(Debug, Clone, Default)]
pub struct SiteObservations {
    /// The last response of the witness.
    pub witness: WitnessState,
    /// Why the last call to the witness failed.
    pub witness_error: Option<String>,
    /// The voters of the witness; empty if none of its nodes has responded to the last call.
    pub witness_voters: Vec<WitnessVoter>,
    /// The client URLs of the other site's nodes, as they were last known.
    pub other_endpoints: Vec<String>,
    /// On the leader, and on every node of a fenced cluster: why the last step failed.
    pub error: Option<String>,
    /// The pair in which another cluster holds the name of this site.
    pub fenced_by: Option<u64>,
    /// Why this cluster may not continue its archive.
    pub displaced: Option<Obstacle>,
    /// On a standby's leader: a reported segment was missing, and no newer proof was read.
    pub doubts_store: bool,
    /// At a standby: it has applied what the primary reported until a few seconds ago.
    pub(super) keeps_up: bool,
    /// On the primary's leader: why the history of the witness is not compacted.
    pub compaction_error: Option<String>,
    /// At a fenced cluster: the rules that its pair has recorded.
    pub(super) recorded_rules: Option<RulesRecord>,
    /// When a new cluster first looked whether its site's name is taken.
    pub(super) name_checked_since: Option<Instant>,
    /// Set while reads of the witness fail.
    read_failure: Option<ReadFailure>,
    /// When the next read should have ended. A witness that hangs fails a read only much later.
    next_read_due: Option<Instant>,
    /// The endpoints at which `witness` was read.
    witness_endpoints: Vec<String>,
    /// The version of a primary's report that is older than one which this witness had before.
    outdated_version: Option<u64>,
    /// When a pause of automatic failover ends that the witness has lost, in milliseconds since 1970.
    pub(super) lost_pause_until_ms: Option<u64>,
    /// When the standby's report was last seen to change.
    standby_reported_at: Option<Instant>,
    /// On a standby's leader: the token of its newest proof object.
    pub(super) proof: Option<u64>,
    /// On a standby's leader: when it last read the chain.
    pub(super) followed_at: Option<Instant>,
}

/// An unbroken run of failed reads of the witness.
#[derive(Debug, Clone)]
struct ReadFailure {
    since: Instant,
    last_error: WitnessError,
}

impl SiteObservations {
    /// Stores the `state` with which the witness at `endpoints` has responded. A comparison with the
    /// previous response shows whether the witness was replaced or restored to an earlier state, and
    /// whether the standby has reported anew.
    fn note_witness(&mut self, endpoints: &[String], mut state: WitnessState) {
        let is_same_cluster = state.cluster_id == self.witness.cluster_id;
        // `version` is that of the primary's status report. If it decreases, the witness was
        // restored from a backup, and the report stays outdated until the primary writes a new one.
        let has_gone_back =
            state.version < self.witness.version || self.outdated_version == Some(state.version);
        state.is_outdated = is_same_cluster && has_gone_back;
        self.outdated_version = state.is_outdated.then_some(state.version);
        // A replaced or restored witness may have lost an operator's pause of automatic failover.
        // Its end time is remembered, so that the leader can write the pause again.
        if state.paused_until_ms.is_some() {
            self.lost_pause_until_ms = None;
        } else if !is_same_cluster || state.is_outdated {
            self.lost_pause_until_ms = self.lost_pause_until_ms.or(self.witness.paused_until_ms);
        }
        // A report at another witness may be of any age, so only a later change counts as a sign
        // that the standby is alive.
        if !is_same_cluster {
            self.standby_reported_at = None;
        } else if state.standby != self.witness.standby {
            self.standby_reported_at = Some(Instant::now());
        }
        if self.witness_endpoints != endpoints {
            self.witness_endpoints = endpoints.to_vec();
        }
        self.witness = state;
    }

    /// Takes the other site's URLs from the reports in `state`: from the one that `is_other`, or else
    /// from that of this site. They stay as they are if neither has any.
    fn note_other_endpoints(
        &mut self,
        state: &WitnessState,
        is_other: impl Fn(&SiteReport) -> bool,
    ) {
        let reports = || state.primary.iter().chain(&state.standby);
        let urls = match reports().find(|report| is_other(report)) {
            // A node of 0.1.4 reports only its own URL.
            Some(report) if report.endpoints.is_empty() => slice::from_ref(&report.endpoint),
            Some(report) => &report.endpoints,
            None => reports().next().map_or(&[][..], |own| &own.other_endpoints),
        };
        if !urls.is_empty() {
            self.other_endpoints = urls.iter().take(ENDPOINTS_MAX).cloned().collect();
        }
    }

    /// Whether the witness has responded to the last read, and the next one is not overdue.
    #[must_use]
    pub fn is_witness_readable(&self) -> bool {
        self.read_failure.is_none() && self.next_read_due.is_some_and(|due| Instant::now() < due)
    }

    /// At a fenced cluster: stores the rules that its pair has recorded in the archive. New rules may
    /// name another witness, so earlier failures to read the witness no longer count.
    pub(super) fn note_recorded_rules(&mut self, recorded: Option<RulesRecord>) {
        if self.recorded_rules != recorded {
            self.read_failure = None;
        }
        self.recorded_rules = recorded;
    }

    /// Whether all reads of the witness have failed for long enough that it counts as lost.
    pub(super) fn is_witness_lost(&self) -> bool {
        let failure = self.read_failure.as_ref();
        failure.is_some_and(|failure| failure.since.elapsed() >= WITNESS_LOST_AFTER)
    }

    /// The URLs and the cluster id of the witness that responded last. `None` if none has
    /// responded, which the cluster id 0 stands for.
    pub(crate) fn responding_witness(&self) -> Option<PairWitness> {
        let cluster_id = Some(self.witness.cluster_id).filter(|id| *id != 0)?;
        Some(PairWitness {
            endpoints: self.witness_endpoints.clone(),
            cluster_id: Some(cluster_id),
        })
    }

    /// The standby's report at the witness, if this node has seen it change within `age_max`.
    pub(crate) fn standby_within(&self, age_max: Duration) -> Option<&SiteReport> {
        let is_recent = self.standby_reported_at.is_some_and(|at| at.elapsed() < age_max);
        self.witness.standby.as_ref().filter(|_| is_recent)
    }
}

impl Sites {
    /// A copy of what this node has last observed of the witness and of the other site.
    #[must_use]
    pub fn observations(&self) -> SiteObservations {
        self.observations.borrow().clone()
    }

    /// The longest time span of acknowledged writes that a failover would lose now, in milliseconds.
    /// `None` means unknown: a bound is stated only if this site has a quorum, the witness responds,
    /// and the standby keeps up with the primary's archive.
    #[must_use]
    pub fn loss_ms_max(&self) -> Option<u64> {
        let view = self.view()?;
        let seen = self.observations();
        let report = seen.witness.primary_in(view.chain.epoch)?;
        if seen.witness_error.is_some()
            || self.last_witness(&view).is_err()
            || !self.cluster().status().has_quorum
        {
            return None;
        }
        // The primary takes the bound from its own report at the witness.
        if view.site.is_primary() {
            let recent_standby = seen.standby_within(STANDBY_SILENCE_MAX);
            let standby_keeps_up = recent_standby.is_some_and(|standby| !standby.lags);
            // Both sites must also use the same archive, and the report must not be stale.
            let bound_holds = standby_keeps_up
                && seen.witness.shares_store() == Some(true)
                && seen.witness.current_report(view.pair.witness_version).is_some();
            return if bound_holds { report.loss_ms_max } else { None };
        }
        // The standby derives the bound from the primary's report, if it keeps up without errors.
        let follows = matches!(view.phase, Phase::Standby | Phase::TakingOver(_))
            && seen.error.is_none()
            && seen.keeps_up;
        self.facts(&view).loss_ms_max(&seen.witness).ok().filter(|_| follows)
    }

    /// Whether the witness responds, but has no current report of the primary, so that the standby
    /// cannot tell what a failover would lose.
    #[must_use]
    pub fn lacks_report(&self) -> bool {
        let Some(view) = self.view().filter(|view| view.witness.is_some()) else { return false };
        let Ok(witness) = self.last_witness(&view) else { return false };
        self.facts(&view).loss_ms_max(&witness) == Err(Obstacle::Unreported)
    }

    /// Reads the state of the pair of sites `home` from the configured witness, the third cluster
    /// that arbitrates between them, and updates this node's observations with the result. Also
    /// fails if a cluster other than the expected one responds.
    pub(super) async fn read_witness(
        &self,
        view: &SiteView,
        home: u64,
    ) -> Result<WitnessState, WitnessError> {
        let (Some(client), Some(configured)) = (&view.witness, &view.pair.rules.witness) else {
            return Err(WitnessError("the rules name none".to_owned()));
        };
        let began = Instant::now();
        let mut result = client.read(home).await;
        // Another cluster at its addresses is no sign of life of the witness.
        let checked =
            result.as_ref().map_err(Clone::clone).and_then(|state| check_identity(state, view));
        self.observations.send_modify(|seen| {
            // A new cluster also reads the state of another pair that uses its site name. Of that
            // response, only the addresses are stored.
            if let Ok(state) = &mut result
                && home == view.chain.home
            {
                seen.note_witness(&configured.endpoints, state.clone());
                seen.note_other_endpoints(state, |it| it.cluster_id != view.identity.cluster_id);
                // `note_witness` has checked whether the witness was restored from a backup.
                state.is_outdated = seen.witness.is_outdated;
            } else if let Ok(state) = &result {
                // The pair has no report of this cluster, only of the one that it is to replace.
                seen.note_other_endpoints(state, |it| it.site != self.name());
            }
            // Between two reads, a node makes up to three other calls.
            seen.next_read_due = Some(Instant::now() + READ_GAP_MAX + 4 * began.elapsed());
            let since =
                seen.read_failure.as_ref().map_or_else(Instant::now, |failure| failure.since);
            seen.read_failure =
                checked.clone().err().map(|last_error| ReadFailure { since, last_error });
        });
        checked.and(result)
    }

    /// The witness's last response to this node, without a call. Fails if there is none yet, if a read
    /// has failed since, or if it came from another cluster than the rules name.
    pub(super) fn last_witness(&self, view: &SiteView) -> Result<WitnessState, WitnessError> {
        let seen = self.observations.borrow();
        if let Some(failure) = &seen.read_failure {
            return Err(failure.last_error.clone());
        }
        if seen.witness.cluster_id == 0 {
            return Err(WitnessError("it has not responded yet".to_owned()));
        }
        check_identity(&seen.witness, view)?;
        Ok(seen.witness.clone())
    }
}

/// Fails if the response `state` came from another cluster than the one that the rules name as the
/// witness, for example because the witness was rebuilt at the same URLs.
fn check_identity(state: &WitnessState, view: &SiteView) -> Result<(), WitnessError> {
    match view.pair.rules.witness.as_ref().and_then(|witness| witness.cluster_id) {
        Some(stored) if stored != state.cluster_id => Err(WitnessError(format!(
            "cluster {} responds in place of cluster {stored}; it is used once the primary has \
             adopted it",
            state.cluster_id
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_witness_whose_report_went_back_is_outdated_until_the_primary_reports_again() {
        let mut seen = SiteObservations::default();
        let mut is_outdated = |cluster_id, version| {
            seen.note_witness(&[], WitnessState { cluster_id, version, ..WitnessState::default() });
            seen.outdated_version.is_some()
        };
        let reads = [(1, 50), (1, 20), (1, 20), (1, 21), (2, 3)];
        assert_eq!(
            reads.map(|(id, version)| is_outdated(id, version)),
            [false, true, true, false, false]
        );
    }
}
