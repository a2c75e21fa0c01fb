//! What a node knows of the witness and of the other site, and what follows from it for a failover.
//!
//! The bound of a loss is the primary's report, but only while that report is current and the
//! standby has shown that it can apply what the report names. Anything else is an unknown loss.

use std::time::Duration;

use mainstay_kv::PairWitness;
use mainstay_roles::{Obstacle, Phase, SiteReport, WitnessState};
use mainstay_world::Instant;

use crate::{
    archive::rules_record::RulesRecord,
    sites::{SiteView, Sites, WitnessError},
};

/// For how long calls to the witness must fail before it counts as lost.
const WITNESS_LOST_AFTER: Duration = Duration::from_secs(5);

/// For how long a report of the standby shows that it follows.
pub(super) const STANDBY_SILENCE_MAX: Duration = Duration::from_secs(5);

/// A node's latest observations of the sites.
#[derive(Debug, Clone, Default)]
pub struct SiteObservations {
    /// The last response of the witness.
    pub witness: WitnessState,
    /// Why the last call to the witness failed.
    pub witness_error: Option<String>,
    /// On the leader, and on every node of a fenced cluster: why the last step failed.
    pub error: Option<String>,
    /// The pair in which another cluster holds the name of this site.
    pub fenced_by: Option<u64>,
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
    /// Since when reads of the witness fail, and why the last one has.
    read_failure: Option<(Instant, WitnessError)>,
    /// The endpoints at which `witness` was read.
    witness_endpoints: Vec<String>,
    /// The version of a primary's report that is older than one which this witness had before.
    outdated_version: Option<u64>,
    /// When a pause of automatic failover ends that the witness has lost, in milliseconds since 1970.
    pub(super) lost_pause_until_ms: Option<u64>,
    /// When the standby's report was last seen to change.
    standby_reported_at: Option<Instant>,
    /// On a standby's leader: the token of its newest proof, and when it last read the chain.
    pub(super) proof: Option<u64>,
    pub(super) followed_at: Option<Instant>,
}

impl SiteObservations {
    fn note_witness(&mut self, endpoints: &[String], mut state: WitnessState) {
        let is_same = state.cluster_id == self.witness.cluster_id;
        let is_outdated =
            state.version < self.witness.version || self.outdated_version == Some(state.version);
        self.outdated_version = (is_same && is_outdated).then_some(state.version);
        state.is_outdated = self.outdated_version.is_some();
        if state.paused_until_ms.is_some() {
            self.lost_pause_until_ms = None;
        } else if !is_same || state.is_outdated {
            self.lost_pause_until_ms = self.lost_pause_until_ms.or(self.witness.paused_until_ms);
        }
        if !is_same {
            self.standby_reported_at = None;
        } else if state.standby != self.witness.standby {
            self.standby_reported_at = Some(Instant::now());
        }
        if self.witness_endpoints != endpoints {
            self.witness_endpoints = endpoints.to_vec();
        }
        self.witness = state;
    }

    pub(super) fn note_recorded_rules(&mut self, recorded: Option<RulesRecord>) {
        // What is known of the witness of the options says nothing of that one.
        self.read_failure.take_if(|_failure| self.recorded_rules != recorded);
        self.recorded_rules = recorded;
    }

    pub(super) fn is_witness_lost(&self) -> bool {
        self.read_failure
            .as_ref()
            .is_some_and(|(since, _why)| since.elapsed() >= WITNESS_LOST_AFTER)
    }

    /// The witness that responded last.
    pub(crate) fn responding_witness(&self) -> Option<PairWitness> {
        let cluster_id = Some(self.witness.cluster_id).filter(|id| *id != 0)?;
        Some(PairWitness {
            endpoints: self.witness_endpoints.clone(),
            cluster_id: Some(cluster_id),
        })
    }

    /// The report of the standby, if it has changed within `age_max`.
    pub(crate) fn standby_within(&self, age_max: Duration) -> Option<&SiteReport> {
        self.standby_reported_at.filter(|at| at.elapsed() < age_max)?;
        self.witness.standby.as_ref()
    }
}

impl Sites {
    /// This node's latest observations.
    #[must_use]
    pub fn observations(&self) -> SiteObservations {
        self.observations.borrow().clone()
    }

    /// The longest time span of acknowledged writes that a failover would lose now, in milliseconds;
    /// `None` unless there is a standby for which that was checked.
    #[must_use]
    pub fn loss_ms_max(&self) -> Option<u64> {
        let (view, seen) = (self.view()?, self.observations());
        let last = seen.witness.primary.as_ref().filter(|last| last.epoch == view.chain.epoch)?;
        if seen.witness_error.is_some()
            || self.last_witness(&view).is_err()
            || !self.consensus().status().has_quorum
        {
            return None;
        }
        if view.site.is_primary() {
            let is_followed = seen.standby_within(STANDBY_SILENCE_MAX).is_some_and(|it| !it.lags)
                && seen.witness.shares_store() == Some(true)
                && seen.witness.current_report(view.pair.witness_version).is_some();
            return last.loss_ms_max.filter(|_bound| is_followed);
        }
        let follows = matches!(view.phase, Phase::Standby | Phase::TakingOver(_))
            && seen.error.is_none()
            && seen.keeps_up;
        self.facts(&view).loss_ms_max(&seen.witness).ok().filter(|_bound| follows)
    }

    /// Whether the witness responds, and has no report by which a failover could be judged.
    #[must_use]
    pub fn lacks_report(&self) -> bool {
        self.view().is_some_and(|view| {
            let bound = self.last_witness(&view).map(|it| self.facts(&view).loss_ms_max(&it));
            view.witness.is_some() && bound == Ok(Err(Obstacle::Unreported))
        })
    }

    /// Reads the state of the pair `home` at the witness of the rules, and notes the response.
    pub(super) async fn read_witness(
        &self,
        view: &SiteView,
        home: u64,
    ) -> Result<WitnessState, WitnessError> {
        let (Some(witness), Some(stored)) = (&view.witness, &view.pair.rules.witness) else {
            return Err(WitnessError("the rules name none".to_owned()));
        };
        let mut read = witness.read(home).await;
        self.observations.send_modify(|seen| {
            if let Ok(state) = &mut read
                && home == view.chain.home
            {
                seen.note_witness(&stored.endpoints, state.clone());
                state.is_outdated = seen.witness.is_outdated;
            }
            let since =
                seen.read_failure.as_ref().map_or_else(Instant::now, |(since, _why)| *since);
            seen.read_failure = read.as_ref().err().map(|why| (since, why.clone()));
        });
        read.and_then(|state| check_identity(&state, view).map(|()| state))
    }

    /// The last response of the witness of the rules, unless a read has failed since.
    pub(super) fn last_witness(&self, view: &SiteView) -> Result<WitnessState, WitnessError> {
        let seen = self.observations.borrow();
        match &seen.read_failure {
            Some((_since, why)) => Err(why.clone()),
            None if seen.witness.cluster_id == 0 => {
                Err(WitnessError("it has not responded yet".to_owned()))
            }
            None => check_identity(&seen.witness, view).map(|()| seen.witness.clone()),
        }
    }
}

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
