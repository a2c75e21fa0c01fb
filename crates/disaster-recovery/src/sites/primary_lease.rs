//! The *permit*, a lease on the primary's role: every node's calls to the witness.
//!
//! At the primary, each node renews the permit itself, so a new leader has it already. It does so
//! after a read index, so a site without a quorum lets it expire, and counts it from before it sent
//! the renewal, so no clock of another machine matters. The leader also takes the permit, and
//! [reports](report). At the standby, nodes read that report.

mod former_witness;
mod report;

use std::{sync::Arc, time::Duration};

use mainstay_kv::{SiteRole, Store};
use mainstay_roles::{
    LeaseStep, PERMIT_TTL_DEFAULT, PrimaryLeaseChange, SharedBucketProof, SiteReport, WitnessState,
    lease_step,
};
use mainstay_world::{self as world, CrashPoint, Instant, planted};
use tracing::{error, info, warn};

use self::{former_witness::FormerWitness, report::PrimaryReporter};
use crate::{
    archiver::shared_state::{FORK_ALARM, PublishedArchiverState},
    sites::{SiteView, Sites, WitnessClient, WitnessError},
};

/// Renewals in a permit's time to live. A node that waits for the permit to be taken or to expire
/// asks twice as often.
const RENEWALS: u32 = 10;

/// How long a read index may take on a fast network.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node that has started waits for its first poll of the chain before it holds the
/// permit without one.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// For how long a poll of the chain shows a new witness, or the primary, that a site can use it.
const POLL_FRESH: Duration = Duration::from_secs(3);

/// How long a standby may take to reach a reported segment before its loss counts as unknown.
const REACH_MAX: Duration = Duration::from_secs(5);

/// How long a standby waits for the response to its report, with a fast witness.
const STANDBY_REPORT_WAIT: Duration = Duration::from_secs(1);

/// The pause while the rules name no witness; a change of them ends it.
const PAUSE_WITHOUT_WITNESS: Duration = Duration::from_secs(60 * 60);

struct LeaseRenewalLoop {
    sites: Sites,
    reporter: PrimaryReporter,
    /// When the site first had a quorum.
    confirmed_since: Option<Instant>,
    /// Whether the last step found the witness ahead of this cluster.
    seemed_forked: bool,
    /// At a standby: a reported segment that it has not reached, and since when.
    unreached: Option<(u64, Instant)>,
}

/// Runs for as long as the node does.
pub(super) async fn run(sites: Sites) {
    let shared = Arc::clone(&sites.options.archiver.shared);
    let mut task = LeaseRenewalLoop {
        reporter: PrimaryReporter::new(sites.clone()),
        sites,
        confirmed_since: None,
        seemed_forked: false,
        unreached: None,
    };
    let (mut state, mut inputs) = (shared.state.subscribe(), shared.inputs.subscribe());
    let (mut former, mut seen) = (FormerWitness::default(), task.sites.observations.subscribe());
    loop {
        let recorded = seen.borrow().recorded_rules.clone();
        let view = task.sites.view();
        view.iter().for_each(|view| former.follow(view));
        let waits_for = |state: &PublishedArchiverState| (state.store_change, state.has_polled);
        let (archiver, is_admitted) = (waits_for(&state.borrow()), inputs.borrow().is_admitted);
        let pause = match view.as_ref().map(|view| (view, &view.witness)) {
            Some((view, Some(witness))) => {
                let step = task.step(view, witness).await;
                let pause = *step.as_ref().unwrap_or(&(interval(view) / 2));
                task.set_witness_error(step.err());
                pause
            }
            Some((_view, None)) => {
                task.forget_witness();
                PAUSE_WITHOUT_WITNESS
            }
            None => PERMIT_TTL_DEFAULT / RENEWALS / 2,
        };
        let woken = async {
            tokio::select! {
                biased;
                _changed = state.wait_for(|state| waits_for(state) != archiver) => {}
                _changed = inputs.wait_for(|inputs| inputs.is_admitted != is_admitted) => {}
                _changed = seen.wait_for(|seen| seen.recorded_rules != recorded) => {}
            }
        };
        task.sites.wait(view.as_ref(), pause, woken).await;
    }
}

fn interval(view: &SiteView) -> Duration {
    view.permit_ttl().min(PERMIT_TTL_DEFAULT) / RENEWALS
}

impl LeaseRenewalLoop {
    /// Returns the time until the next step.
    async fn step(
        &mut self,
        view: &SiteView,
        witness: &WitnessClient,
    ) -> Result<Duration, WitnessError> {
        self.sites.options.buggify.pause(CrashPoint::BeforeWitnessRead).await;
        let brief =
            |state: &WitnessState| (state.permit.is_some(), state.newest_in(view.chain.epoch));
        let (began, before) = (Instant::now(), brief(&self.sites.observations.borrow().witness));
        let state = self.sites.read_witness(view, view.chain.home).await;
        let read_took = began.elapsed();
        self.update_archiver(view, state.as_ref().ok());
        let state = state?;
        self.sites.restore_lost_pause(view, witness, &state).await?;
        if before != brief(&state) {
            self.sites.wake_reconciler.notify_one();
        }
        self.update_progress(view, &state);
        let (gate, epoch) = (self.sites.consensus().gate().clone(), view.site.chain.epoch);
        let mut step = lease_step(&self.sites.facts(view), &state);
        planted!(
            self.sites.options.buggify,
            KeepPermit,
            if matches!(step, LeaseStep::GiveBack(_)) {
                step = LeaseStep::Idle
            }
        );
        match step {
            LeaseStep::Stop(holder) | LeaseStep::Close(holder) => {
                let mut has_ended = matches!(step, LeaseStep::Close(_));
                planted!(self.sites.options.buggify, ForgetHigherEpoch, has_ended = false);
                gate.note(epoch, |facts| {
                    (facts.permit_until, facts.has_ended) = (None, facts.has_ended || has_ended);
                    facts.denied_until =
                        state.permit.map(|_held| Instant::now() + PERMIT_TTL_DEFAULT);
                });
                self.sites.wake_reconciler.notify_one();
                if view.site.is_closed() {
                    return Ok(interval(view));
                }
                return Err(WitnessError(format!(
                    "cluster {holder} has taken the permit to fail over; if that site is gone for \
                     good, delete the keys below mainstay/sites/{}/ at the witness",
                    view.chain.home
                )));
            }
            LeaseStep::Renew(_) | LeaseStep::Take | LeaseStep::Yield => {
                // A standby may have given the permit back.
                gate.note(epoch, |facts| facts.denied_until = None);
                if self.hold_permit(view, witness, (&state, began), &step).await? {
                    // A change of the rules is reported as soon as possible: writes wait for the
                    // archive until then.
                    let is_reported = gate.facts(epoch).permit_version == view.pair.gate_version;
                    return Ok(if is_reported { interval(view) } else { interval(view) / 5 });
                }
            }
            LeaseStep::GiveBack(before) => {
                let (home, release) = (view.chain.home, PrimaryLeaseChange::Release);
                if view.is_leader
                    && self.is_confirmed(view).await
                    && witness.report_primary(home, state.version, *before, release).await?
                {
                    info!("the failover was given up, so the permit is free for the primary again");
                }
            }
            LeaseStep::Idle if view.site.role == SiteRole::Standby => {
                // A write to a node that is lost with the primary waits for its whole deadline, and
                // must not keep the next read from finding the permit expired.
                let wait_max =
                    STANDBY_REPORT_WAIT + 4 * read_took + self.sites.consensus().commit_time();
                world::timeout(wait_max, self.report_as_standby(view, witness))
                    .await
                    .unwrap_or(Ok(()))?;
            }
            LeaseStep::Idle => {}
        }
        Ok(interval(view) / 2)
    }

    fn forget_witness(&self) {
        self.sites.observations.send_modify(|observations| {
            (observations.witness, observations.witness_error) = (WitnessState::default(), None);
            observations.compaction_error = None;
        });
        let inputs = &self.sites.options.archiver.shared.inputs;
        inputs.send_if_modified(|inputs| std::mem::take(&mut inputs.is_other_store));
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
        witness: &WitnessClient,
        (state, began): (&WitnessState, Instant),
        step: &LeaseStep,
    ) -> Result<bool, WitnessError> {
        let (gate, epoch) = (self.sites.consensus().gate().clone(), view.site.chain.epoch);
        let last = state.report_of(view.identity.cluster_id, view.chain.epoch);
        if !self.may_hold_permit(view, state).await || self.is_behind(view, last) {
            return Ok(false);
        }
        let mut version = last.map_or(0, |last| last.rules_version);
        let (mut held, mut ttl) = (None, None);
        match *step {
            // A leader announces a shorter time before it takes a permit with it.
            LeaseStep::Renew(permit) if witness.renew(permit.lease).await? => {
                let announced = last.and_then(|last| last.permit_ttl_ms).unwrap_or(u64::MAX);
                (held, ttl) =
                    (Some(permit), Some(Duration::from_millis(permit.ttl_ms.min(announced))));
            }
            LeaseStep::Take if view.is_leader => {
                let take = PrimaryLeaseChange::Take(view.permit_ttl());
                if let Some(reported) = self.reporter.report(view, witness, state, take).await? {
                    (version, ttl) = (reported, Some(view.permit_ttl()));
                }
            }
            _ => {}
        }
        let mut begins = began;
        planted!(self.sites.options.buggify, PermitFromAnswer, begins = Instant::now());
        // 5 % less, for the difference of clock rates.
        let note_permit = |version| {
            let Some(until) = ttl.map(|ttl| begins + ttl - ttl / 20) else { return };
            gate.note(epoch, |facts| {
                (facts.permit_until, facts.permit_version) = (Some(until), version)
            });
        };
        note_permit(version);
        if view.is_leader && *step != LeaseStep::Take {
            let change = self.reporter.change_of_permit(view, state, held);
            note_permit(
                self.reporter.report(view, witness, state, change).await?.unwrap_or(version),
            );
            self.reporter.compact(witness, state.version).await;
        }
        Ok(ttl.is_some())
    }

    /// Whether the site has a quorum, and no reason to doubt that its chain is open and its own.
    async fn may_hold_permit(&mut self, view: &SiteView, state: &WitnessState) -> bool {
        let is_able = self.sites.consensus().gate().rules().obstacle.is_none();
        if !is_able || !self.is_confirmed(view).await {
            return false;
        }
        let confirmed_for = self.confirmed_since.get_or_insert_with(Instant::now).elapsed();
        let facts = self.sites.consensus().gate().facts(view.site.chain.epoch);
        let archiver = self.sites.options.archiver.shared.state.borrow();
        let fresh = self.sites.with_store_calls(POLL_FRESH, 2);
        // A new witness does not know whether this site was replaced; the chain does.
        let has_polled = archiver.status.chain == view.chain.id
            && archiver.polled_at.is_some_and(|at| at.elapsed() < fresh);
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
        let mut is_behind = last.is_some_and(|last| last.revision > revision || last.term > term);
        planted!(self.sites.options.buggify, AdoptFork, is_behind = false);
        if std::mem::replace(&mut self.seemed_forked, is_behind) && is_behind {
            error!("{FORK_ALARM}");
            consensus.gate().note(view.site.chain.epoch, |facts| facts.is_forked = true);
        }
        is_behind
    }

    /// Whether the site has a quorum, and is unchanged since `view`.
    async fn is_confirmed(&self, view: &SiteView) -> bool {
        let consensus = self.sites.consensus();
        let mut has_quorum = consensus
            .read_index(Instant::now() + READ_INDEX_TIMEOUT + consensus.commit_time())
            .await
            .is_ok();
        planted!(self.sites.options.buggify, PermitWithoutQuorum, has_quorum = true);
        has_quorum
            && consensus.site().changes == view.site.changes
            && consensus.gate().pair().version == view.pair.version
    }

    /// A report says that the standby could take over: it has a quorum and reads the chain.
    async fn report_as_standby(
        &self,
        view: &SiteView,
        witness: &WitnessClient,
    ) -> Result<(), WitnessError> {
        let (own, home) = (view.identity.cluster_id, view.chain.home);
        let observations = self.sites.observations();
        let fresh =
            self.sites.with_store_calls(POLL_FRESH, 4) + self.sites.consensus().commit_time();
        let follows = observations.error.is_none()
            && observations.followed_at.is_some_and(|at| at.elapsed() < fresh);
        if let Some(token) = observations.proof.filter(|_token| view.is_leader && follows)
            && self.is_confirmed(view).await
        {
            let proof = SharedBucketProof {
                cluster_id: own,
                store: self.sites.store(),
                token,
                is_read: false,
            };
            let failover =
                self.sites.consensus().voter_options().most_common(|it| &it.pair.failover);
            let (proof, lags) = (Some(proof), !observations.keeps_up);
            let report =
                SiteReport { proof, lags, failover, can_pause: true, ..self.sites.report(view) };
            witness.report_standby(home, report).await?;
        }
        Ok(())
    }

    /// Compares a standby with the primary's report.
    fn update_progress(&mut self, view: &SiteView, state: &WitnessState) {
        let consensus = self.sites.consensus();
        if view.site.role != SiteRole::Standby {
            self.unreached = None;
            return self
                .sites
                .observations
                .send_modify(|observations| observations.keeps_up = false);
        }
        if let Some(primary) = &state.primary
            && primary.epoch == view.chain.epoch
            && primary.revision <= consensus.read(Store::revision)
        {
            consensus.gate().note(primary.epoch, |facts| facts.current_as_of_ms = primary.wall_ms);
        }
        let reported = state.newest_in(view.chain.epoch).map_or(0, |segment| segment.number);
        let (next, reach_max) = (
            view.site.next_segment,
            self.sites.with_store_calls(REACH_MAX, 2) + consensus.commit_time(),
        );
        let reached =
            self.unreached.take_if(|(number, _since)| *number < next || *number > reported);
        let has_reached =
            reported < next || reached.is_some_and(|(_number, since)| since.elapsed() <= reach_max);
        if reported >= next {
            self.unreached.get_or_insert((reported, Instant::now()));
        }
        let lags = self.unreached.is_some_and(|(_number, since)| since.elapsed() > reach_max);
        self.sites.observations.send_modify(|observations| {
            observations.keeps_up = has_reached || observations.keeps_up && !lags;
        });
    }

    fn set_witness_error(&self, error: Option<WitnessError>) {
        self.sites.observations.send_modify(|observations| {
            match (&observations.witness_error, &error) {
                (None, Some(error)) => warn!(%error, "there is no automatic failover for now"),
                (Some(_before), None) => info!("the witness can be used again"),
                _ => {}
            }
            observations.witness_error = error.map(|error| error.to_string());
        });
    }
}
