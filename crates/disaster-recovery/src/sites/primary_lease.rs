//! The *permit*, a lease on the primary's role: every node's calls to the witness.
//!
//! At the primary, each node renews the permit itself, so a new leader has it already. It does so
//! after a read index, so a site without a quorum lets it expire, and counts it from before it sent
//! the renewal, so no clock of another machine matters. The leader also takes the permit, and
//! [reports](report). At the standby, nodes read that report.

mod report;

use std::{sync::Arc, time::Duration};

use mainstay_kv::{SiteRole, Store};
use mainstay_world::Instant;
use tracing::{error, info, warn};

use self::report::PrimaryReporter;
use crate::{
    archiver::shared_state::{FORK_ALARM, PublishedArchiverState},
    sabotage,
    sites::{
        SiteView, Sites, shared_store_proof,
        witness::{
            PERMIT_TTL_DEFAULT, PrimaryPermitChange, SharedBucketProof, SiteReport, Witness,
            WitnessError, WitnessState,
        },
    },
};

/// Renewals in a permit's time to live. A node that waits for the permit to be taken or to expire
/// asks twice as often.
const RENEWALS: u32 = 10;

/// How long a read index may take.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node that has started waits for its first poll of the chain before it holds the
/// permit without one.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// For how long a poll of the chain shows a new witness, or the primary, that a site can use it.
const POLL_FRESH: Duration = Duration::from_secs(3);

/// How long a standby may take to reach a reported segment before its loss counts as unknown.
const REACH_MAX: Duration = Duration::from_secs(5);

struct PermitRenewalLoop {
    sites: Sites,
    witness: Arc<dyn Witness>,
    reporter: PrimaryReporter,
    /// When the site first had a quorum.
    confirmed_since: Option<Instant>,
    /// Whether the last step found the witness ahead of this cluster.
    seemed_forked: bool,
    /// At a standby: a reported segment that it has not reached, and since when.
    unreached: Option<(u64, Instant)>,
}

/// Runs for as long as the node does.
pub(super) async fn run(sites: Sites, witness: Arc<dyn Witness>) {
    let shared = Arc::clone(&sites.options.archiver.shared);
    let mut task = PermitRenewalLoop {
        reporter: PrimaryReporter::new(sites.clone(), Arc::clone(&witness)),
        sites,
        witness,
        confirmed_since: None,
        seemed_forked: false,
        unreached: None,
    };
    let (mut state, mut inputs) = (shared.state.subscribe(), shared.inputs.subscribe());
    loop {
        let view = task.sites.view();
        let waits_for = |state: &PublishedArchiverState| (state.store_change, state.has_polled);
        let (archiver, is_admitted) = (waits_for(&state.borrow()), inputs.borrow().is_admitted);
        let mut pause = task.interval() / 2;
        if let Some(view) = &view {
            let step = task.step(view).await;
            pause = *step.as_ref().unwrap_or(&pause);
            task.set_witness_error(step.err());
        }
        let woken = async {
            tokio::select! {
                biased;
                _changed = state.wait_for(|state| waits_for(state) != archiver) => {}
                _changed = inputs.wait_for(|inputs| inputs.is_admitted != is_admitted) => {}
            }
        };
        task.sites.wait(view.as_ref(), pause, woken).await;
    }
}

impl PermitRenewalLoop {
    fn interval(&self) -> Duration {
        self.sites.options.permit_ttl.min(PERMIT_TTL_DEFAULT) / RENEWALS
    }

    /// Returns the time until the next step.
    async fn step(&mut self, view: &SiteView) -> Result<Duration, WitnessError> {
        let began = Instant::now();
        let state = self.witness.read(view.chain.home).await;
        self.update_archiver(view, state.as_ref().ok());
        let state = state?;
        self.sites.observations.send_modify(|findings| {
            let brief = |state: &WitnessState| {
                (state.permit.is_some(), shared_store_proof::reported(state, view))
            };
            if brief(&findings.witness) != brief(&state) {
                self.sites.wake_reconciler.notify_one();
            }
            findings.witness = state.clone();
        });
        if self.sites.consensus().gate().rules().is_primary(&view.site) {
            if !self.sites.awaits_admission(view) && self.hold_permit(view, &state, began).await? {
                return Ok(self.interval());
            }
        } else if matches!(view.site.role, SiteRole::Standby | SiteRole::Filling) {
            self.step_as_standby(view, &state).await?;
        }
        Ok(self.interval() / 2)
    }

    /// Passes on what the witness knows of the chain, or that it does not respond.
    fn update_archiver(&self, view: &SiteView, state: Option<&WitnessState>) {
        let shared = &self.sites.options.archiver.shared;
        let last = state.map(|state| state.report_of(view.identity.cluster_id, view.chain.epoch));
        if let Some(newest) = last.flatten().and_then(|last| last.newest) {
            shared.reported_segment.send_replace((view.chain.id, newest.number));
        }
        shared.inputs.send_if_modified(|inputs| {
            let before = *inputs;
            inputs.has_queried_witness = true;
            if let Some(last) = last {
                let store = last.and_then(|last| last.store);
                inputs.is_other_store = store.is_some_and(|store| store != self.sites.store());
            }
            *inputs != before
        });
    }

    /// Renews or takes the permit, and returns whether the site holds it. `state` was read after
    /// `began`.
    async fn hold_permit(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        began: Instant,
    ) -> Result<bool, WitnessError> {
        assert!(view.site.is_primary(), "only the primary renews the permit");
        let (gate, epoch) = (self.sites.consensus().gate().clone(), view.site.chain.epoch);
        if let Some(successor) = state.primary.as_ref().filter(|last| last.epoch > view.chain.epoch)
        {
            gate.note(epoch, |facts| {
                facts.permit_until = None;
                facts.denied_until = state.permit.map(|_held| Instant::now() + PERMIT_TTL_DEFAULT);
            });
            self.sites.wake_reconciler.notify_one();
            return Err(WitnessError(format!(
                "cluster {} has taken the permit to fail over; if that site is gone for good, \
                 delete the keys below mainstay/sites/{}/ at the witness",
                successor.cluster_id, view.chain.home
            )));
        }
        // A standby has given the permit back.
        gate.note(epoch, |facts| facts.denied_until = None);
        let last = state.report_of(view.identity.cluster_id, view.chain.epoch);
        if !self.may_hold_permit(view, state).await || self.is_behind(view, last) {
            return Ok(false);
        }
        let permit = state.permit_of(view.identity.cluster_id, view.chain.epoch);
        let ttl = match permit {
            _ if last.is_some_and(|last| last.yields) => None,
            // A leader announces a shorter time before it takes a permit with it.
            Some(permit) => {
                let announced = last.and_then(|last| last.permit_ttl_ms).unwrap_or(u64::MAX);
                let is_renewed = self.witness.renew(permit.lease).await?;
                is_renewed.then(|| Duration::from_millis(permit.ttl_ms.min(announced)))
            }
            None if view.is_leader => {
                let ttl = self.sites.options.permit_ttl;
                self.reporter
                    .report(view, state, PrimaryPermitChange::Take(ttl))
                    .await?
                    .then_some(ttl)
            }
            None => None,
        };
        if let Some(ttl) = ttl {
            // 5 % less, for the difference of clock rates.
            let until =
                sabotage::permit_begins(&self.sites.options.buggify, began) + ttl - ttl / 20;
            gate.note(epoch, |facts| facts.permit_until = Some(until));
        }
        if view.is_leader && (permit.is_some() || last.is_some_and(|last| last.yields)) {
            let change =
                self.reporter.change_of_permit(view, state, permit.filter(|_| ttl.is_some()));
            self.reporter.report(view, state, change).await?;
        }
        Ok(ttl.is_some())
    }

    /// Whether the site has a quorum, and no reason to doubt that its chain is open and its own.
    async fn may_hold_permit(&mut self, view: &SiteView, state: &WitnessState) -> bool {
        if !self.is_confirmed(view).await {
            return false;
        }
        let confirmed_for = self.confirmed_since.get_or_insert_with(Instant::now).elapsed();
        let facts = self.sites.consensus().gate().facts(view.site.chain.epoch);
        let archiver = self.sites.options.archiver.shared.state.borrow();
        // A new witness does not know whether this site was replaced; the chain does.
        let has_polled = archiver.status.chain == view.chain.id
            && archiver.polled_at.is_some_and(|at| at.elapsed() < POLL_FRESH);
        (state.primary.is_some() || has_polled)
            && (archiver.has_polled || confirmed_for > FIRST_POLL_TIMEOUT)
            && !facts.has_ended
            && !facts.is_forked
    }

    /// Whether this cluster has reported more than it has now, after a read index. That is a fork;
    /// the term may be published a moment late, so it must be seen twice.
    fn is_behind(&mut self, view: &SiteView, last: Option<&SiteReport>) -> bool {
        let consensus = self.sites.consensus();
        let (revision, term) = (consensus.read(Store::revision), consensus.raft_position().term);
        let is_behind = last.is_some_and(|last| last.revision > revision || last.term > term)
            && !sabotage::adopts_fork(&self.sites.options.buggify);
        if std::mem::replace(&mut self.seemed_forked, is_behind) && is_behind {
            error!("{FORK_ALARM}");
            consensus.gate().note(view.site.chain.epoch, |facts| facts.is_forked = true);
        }
        is_behind
    }

    /// Whether the site has a quorum, and is unchanged since `view`.
    async fn is_confirmed(&self, view: &SiteView) -> bool {
        let consensus = self.sites.consensus();
        let has_quorum = consensus.read_index(Instant::now() + READ_INDEX_TIMEOUT).await.is_ok();
        sabotage::has_quorum(&self.sites.options.buggify, has_quorum)
            && consensus.site().changes == view.site.changes
    }

    async fn step_as_standby(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
    ) -> Result<(), WitnessError> {
        let (own, home) = (view.identity.cluster_id, view.chain.home);
        let taken =
            state.report_of(own, view.chain.epoch + 1).filter(|_own| view.site.takeover.is_none());
        if let Some(before) = taken.and_then(|taken| taken.replaces.clone())
            && view.is_leader
            && !sabotage::keeps_permit(&self.sites.options.buggify)
            && self.is_confirmed(view).await
            && self
                .witness
                .report_primary(home, state.version, *before, PrimaryPermitChange::Release)
                .await?
        {
            info!("the failover was given up, so the permit is free for the primary again");
        }
        if view.site.role != SiteRole::Standby {
            return Ok(());
        }
        self.update_progress(view, state);
        // A report says that the standby could take over: it has a quorum and reads the chain.
        let findings = self.sites.observations();
        let follows = findings.error.is_none()
            && findings.followed_at.is_some_and(|at| at.elapsed() < POLL_FRESH);
        if let Some(token) = findings.proof.filter(|_token| view.is_leader && follows)
            && self.is_confirmed(view).await
        {
            let proof = SharedBucketProof {
                cluster_id: own,
                store: self.sites.store(),
                token,
                is_read: false,
            };
            let report = SiteReport { proof: Some(proof), ..self.sites.report(view) };
            self.witness.report_standby(home, report).await?;
        }
        Ok(())
    }

    /// Compares a standby with the primary's report.
    fn update_progress(&mut self, view: &SiteView, state: &WitnessState) {
        let consensus = self.sites.consensus();
        if let Some(primary) = &state.primary
            && primary.epoch == view.chain.epoch
            && primary.revision <= consensus.read(Store::revision)
        {
            consensus.gate().note(primary.epoch, |facts| facts.current_as_of_ms = primary.wall_ms);
        }
        let reported =
            shared_store_proof::reported(state, view).map_or(0, |segment| segment.number);
        self.unreached
            .take_if(|(number, _since)| *number < view.site.next_segment || *number > reported);
        if reported >= view.site.next_segment {
            self.unreached.get_or_insert((reported, Instant::now()));
        }
        let lags = self.unreached.is_some_and(|(_number, since)| since.elapsed() > REACH_MAX);
        self.sites.observations.send_modify(|findings| findings.lags_report = lags);
    }

    fn set_witness_error(&self, error: Option<WitnessError>) {
        self.sites.observations.send_modify(|findings| {
            match (&findings.witness_error, &error) {
                (None, Some(error)) => warn!(%error, "there is no automatic failover for now"),
                (Some(_before), None) => info!("the witness can be used again"),
                _ => {}
            }
            findings.witness_error = error.map(|error| error.to_string());
        });
    }
}
