//! What a node knows of the witness and of the other site, and what follows from it for a failover.
//!
//! The bound of a loss is the primary's report, but only while that report is current and the
//! standby has shown that it can apply what the report names. Anything else is an unknown loss.

use std::time::Duration;

use mainstay_consensus::ARCHIVE_LAG_MAX;
use mainstay_kv::{ArchiveAck, PairWitness, SiteRole};
use mainstay_world::{Instant, planted, whole_ms};

use crate::sites::{RoleChangeError, SiteReport, SiteView, Sites, WitnessError, WitnessState};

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
    /// Since when calls to the witness fail.
    pub(super) witness_failing_since: Option<Instant>,
    /// The endpoints at which `witness` was read.
    witness_endpoints: Vec<String>,
    /// The version of a primary's report that is older than one which this witness had before.
    outdated_version: Option<u64>,
    /// When the standby's report was last seen to change.
    standby_reported_at: Option<Instant>,
    /// On a standby's leader: the token of its newest proof, and when it last read the chain.
    pub(super) proof: Option<u64>,
    pub(super) followed_at: Option<Instant>,
}

impl SiteObservations {
    fn note_witness(&mut self, endpoints: &[String], state: WitnessState) {
        let is_same = state.cluster_id == self.witness.cluster_id;
        let is_outdated =
            state.version < self.witness.version || self.outdated_version == Some(state.version);
        self.outdated_version = (is_same && is_outdated).then_some(state.version);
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
        if seen.witness_error.is_some() || !self.consensus().status().has_quorum {
            return None;
        }
        if view.site.is_primary() {
            let is_followed = seen.standby_within(STANDBY_SILENCE_MAX).is_some_and(|it| !it.lags)
                && seen.witness.shares_store() == Some(true)
                && self.current_report(&seen.witness, &view).is_some();
            return last.loss_ms_max.filter(|_bound| is_followed);
        }
        let follows = view.site.role == SiteRole::Standby && seen.error.is_none() && seen.keeps_up;
        self.loss_bound(&seen.witness, &view).ok().filter(|_bound| follows)
    }

    /// Whether the witness responds, and has no report by which a failover could be judged.
    #[must_use]
    pub fn lacks_report(&self) -> bool {
        let (Some(view), seen) = (self.view(), self.observations()) else { return false };
        view.witness.is_some()
            && seen.witness_error.is_none()
            && seen.witness.cluster_id != 0
            && self.loss_bound(&seen.witness, &view) == Err(RoleChangeError::Unreported)
    }

    /// Whether this standby may take the permit once it has reached the primary's last report;
    /// returns the bound of the loss.
    pub(super) fn check_failover(
        &self,
        state: &WitnessState,
        view: &SiteView,
    ) -> Result<u64, RoleChangeError> {
        match &state.primary {
            Some(last) if last.epoch > view.chain.epoch => {
                Err(RoleChangeError::OtherHolder(last.cluster_id))
            }
            Some(last) if state.permit.is_some() => {
                Err(RoleChangeError::PrimaryAlive(last.endpoint.clone()))
            }
            _ => self.loss_bound(state, view),
        }
    }

    /// What a failover to this standby would lose at most.
    fn loss_bound(&self, state: &WitnessState, view: &SiteView) -> Result<u64, RoleChangeError> {
        if view.pair.rules.has_left {
            return Err(RoleChangeError::Left);
        }
        let last = self.current_report(state, view).ok_or(RoleChangeError::Unreported)?;
        if last.epoch < view.chain.epoch {
            // The primary has not reported yet, or the witness has forgotten it. It disregards the
            // lag only with `before`, and only once its chain has a segment.
            let is_chain_empty = view.site.next_segment == 1 && view.site.base.is_none();
            return match view.pair.rules.archive_ack {
                ArchiveAck::After if view.pair.gate_version == last.rules_version => Ok(0),
                _ if is_chain_empty => Ok(whole_ms(ARCHIVE_LAG_MAX)),
                _ => Err(RoleChangeError::Unreported),
            };
        }
        let mut is_proven = last.has_read(view.identity.cluster_id, Some(self.store()))
            && !self.observations.borrow().doubts_store;
        planted!(self.options.buggify, TakeoverUnproven, is_proven = true);
        match last.loss_ms_max {
            None => Err(RoleChangeError::Ineligible(last.revision)),
            Some(bound) if is_proven => Ok(bound),
            Some(_bound) => Err(RoleChangeError::Unproven(last.revision)),
        }
    }

    /// The primary's report, unless the witness is another one than that of the rules, was put back,
    /// or has it from before it became the witness.
    fn current_report<'a>(
        &self,
        state: &'a WitnessState,
        view: &SiteView,
    ) -> Option<&'a SiteReport> {
        let is_current = check_identity(state, view).is_ok()
            && self.observations.borrow().outdated_version != Some(state.version);
        state
            .primary
            .as_ref()
            .filter(|last| is_current && last.rules_version >= view.pair.witness_version)
    }

    /// Reads the witness of the rules, and notes its response.
    pub(super) async fn read_witness(&self, view: &SiteView) -> Result<WitnessState, WitnessError> {
        let (Some(witness), Some(stored)) = (&view.witness, &view.pair.rules.witness) else {
            return Err(WitnessError("the rules name none".to_owned()));
        };
        let state = witness.read(view.chain.home).await?;
        self.observations.send_modify(|seen| seen.note_witness(&stored.endpoints, state.clone()));
        check_identity(&state, view).map(|()| state)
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
