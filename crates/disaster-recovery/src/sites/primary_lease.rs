//! The *permit*, a lease on the primary's role: every node's calls to the witness.
//!
//! At the primary, each node renews the permit itself, so a new leader has it already. It does so
//! after a read index, so a site without a quorum lets it expire, and counts it from before it sent
//! the renewal, so no clock of another machine matters. The leader also takes the permit, and
//! [reports](report). At the standby, nodes read that report.

mod former_witness;
mod report;

use std::time::Duration;

use mainstay_kv::{SiteRole, Store};
use mainstay_site_roles::{
    LeaseStep, PERMIT_TTL_DEFAULT, Phase, PrimaryLeaseChange, SharedBucketProof, SiteReport,
    WitnessState, lease_step,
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
const APPLY_DELAY_MAX: Duration = Duration::from_secs(5);

/// How long a standby waits for the response to its report, with a fast witness.
const STANDBY_REPORT_WAIT: Duration = Duration::from_secs(1);

/// The pause while the rules name no witness; a change of them ends it.
const PAUSE_WITHOUT_WITNESS: Duration = Duration::from_secs(60 * 60);

/// What a node remembers between two calls to the witness.
struct LeaseRenewalLoop {
    sites: Sites,
    reporter: PrimaryReporter,
    /// When the site first had a quorum.
    first_quorum_at: Option<Instant>,
    /// Whether the last step found the witness ahead of this cluster.
    seemed_forked: bool,
    awaited: Option<AwaitedSegment>,
}

/// A segment that the primary has reported, and that this standby has not applied yet.
#[derive(Clone, Copy)]
struct AwaitedSegment {
    number: u64,
    /// When this node first saw the report.
    since: Instant,
}

/// The task that talks to the witness, the third cluster at which the primary holds its lease and
/// both sites report their status. It runs on every node, for as long as the node does. It makes
/// one round of calls, and sleeps until the next one is due or one of its inputs changes.
pub(super) async fn run(sites: Sites) {
    let mut task = LeaseRenewalLoop {
        reporter: PrimaryReporter::new(sites.clone()),
        sites: sites.clone(),
        first_quorum_at: None,
        seemed_forked: false,
        awaited: None,
    };
    let mut former_witness = FormerWitness::default();
    let mut archiver = sites.archiver().shared.state.subscribe();
    let mut inputs = sites.archiver().shared.inputs.subscribe();
    let mut observations = sites.observations.subscribe();
    loop {
        let recorded_rules = observations.borrow().recorded_rules.clone();
        let view = sites.view();
        if let Some(view) = &view {
            // If the pair has moved to another witness, the primary marks its report at the
            // previous one, so that no standby fails over by it.
            former_witness.withdraw_if_replaced(view);
        }
        let PublishedArchiverState { store_change, has_polled, .. } = *archiver.borrow();
        let is_admitted = inputs.borrow().is_admitted;
        let pause = match &view {
            Some(view) => task.step(view).await,
            // The node is in no cluster yet.
            None => PERMIT_TTL_DEFAULT / RENEWALS / 2,
        };
        // The next round begins early in these cases:
        // - The archive moves to another object store, or has been polled for the first time.
        // - This new cluster has been admitted, that is, allowed to take writes.
        // - The settings read from the archive have changed. They may name another witness.
        let woken = async {
            tokio::select! {
                biased;
                _changed = archiver.wait_for(|now| now.store_change != store_change || now.has_polled != has_polled) => {}
                _changed = inputs.wait_for(|now| now.is_admitted != is_admitted) => {}
                _changed = observations.wait_for(|now| now.recorded_rules != recorded_rules) => {}
            }
        };
        sites.wait(view.as_ref(), pause, woken).await;
    }
}

/// The time between two renewals of the primary's permit. A longer time to live than the default does
/// not make them rarer.
fn renewal_interval(view: &SiteView) -> Duration {
    view.permit_ttl().min(PERMIT_TTL_DEFAULT) / RENEWALS
}

impl LeaseRenewalLoop {
    /// Does one round of calls to the witness cluster, if one is configured, and publishes the
    /// round's error, if any. Returns the pause before the next round, which is short after an
    /// error.
    async fn step(&mut self, view: &SiteView) -> Duration {
        let Some(witness) = &view.witness else {
            self.forget_witness();
            return PAUSE_WITHOUT_WITNESS;
        };
        let result = self.call_witness(view, witness).await;
        self.set_witness_error(result.as_ref().err());
        result.unwrap_or(renewal_interval(view) / 2)
    }

    /// Reads the witness, and does what the state machine decides about the permit, the primary's
    /// lease there. A primary holds the permit, or stops writes if another site takes over. A
    /// standby reports its status, or gives the permit back after an abandoned failover. The
    /// results go to the write gate, the check that lets this site accept and acknowledge writes.
    /// Returns the pause before the next round.
    async fn call_witness(
        &mut self,
        view: &SiteView,
        witness: &WitnessClient,
    ) -> Result<Duration, WitnessError> {
        self.sites.options.buggify.pause(CrashPoint::BeforeWitnessRead).await;
        // The task that changes roles is woken when the permit appears or disappears, or when the
        // primary reports another archive segment as its newest.
        let watched =
            |state: &WitnessState| (state.permit.is_some(), state.newest_in(view.chain.epoch));
        let watched_before = watched(&self.sites.observations.borrow().witness);
        let read_began = Instant::now();
        let state = self.sites.read_witness(view, view.chain.home).await;
        let read_took = read_began.elapsed();
        self.update_archiver(view, state.as_ref().ok());
        let state = state?;
        self.sites.restore_lost_pause(view, witness, &state).await?;
        if watched(&state) != watched_before {
            self.sites.wake_reconciler.notify_one();
        }
        self.update_progress(view, &state);
        let interval = renewal_interval(view);
        match lease_step(&self.sites.facts(view), &state) {
            // Another site is taking over: `Close` if that is final, `Stop` if it may still give
            // up.
            step @ (LeaseStep::Stop(claimant) | LeaseStep::Close(claimant)) => {
                let is_final = matches!(step, LeaseStep::Close(_));
                self.step_down(view, &state, is_final);
                // A site that has stopped its writes already, as in a switchover, need not raise an
                // error.
                if view.site.is_closed() {
                    return Ok(interval);
                }
                return Err(replaced_by(claimant, is_final, view.chain.home));
            }
            // `Yield` lets the permit expire on purpose, but the leader still has to report.
            step @ (LeaseStep::Renew(_) | LeaseStep::Take | LeaseStep::Yield) => {
                let gate = self.sites.replica().gate().clone();
                // No other site claims the permit now; a standby may have given it back.
                gate.note(view.gate_epoch(), |facts| facts.denied_until = None);
                let has_permit = self.hold_permit(view, witness, &state, read_began, &step).await?;
                if has_permit {
                    // After a change of the witness or of `archive_ack`, the permit counts only
                    // once the site has reported that change. Writes wait for the archive until
                    // then, so the next round comes sooner.
                    let are_rules_reported =
                        gate.facts(view.gate_epoch()).permit_version == view.pair.gate_version;
                    return Ok(if are_rules_reported { interval } else { interval / 5 });
                }
            }
            LeaseStep::GiveBack(old_report) => {
                self.give_back(view, witness, state.version, *old_report).await?;
            }
            LeaseStep::Idle if view.site.role == SiteRole::Standby => {
                // The report may go to a witness node that was lost together with the primary, and
                // hang. A short timeout keeps that from delaying the read that finds the permit
                // expired.
                let wait_max = STANDBY_REPORT_WAIT + 4 * read_took + self.sites.log().commit_time();
                let report = world::timeout(wait_max, self.report_as_standby(view, witness));
                report.await.unwrap_or(Ok(()))?;
            }
            LeaseStep::Idle => {}
        }
        // A node without the permit polls twice as often, to notice soon when it is taken or
        // expires.
        Ok(interval / 2)
    }

    /// Reacts to another site that takes over at the witness. It tells the write gate, the check
    /// that lets this site accept writes, that the site no longer holds the permit, the primary's
    /// lease. If the takeover `is_final`, this site takes no more writes in its epoch.
    fn step_down(&self, view: &SiteView, state: &WitnessState, mut is_final: bool) {
        planted!(self.sites.options.buggify, ForgetHigherEpoch, is_final = false);
        self.sites.replica().gate().note(view.gate_epoch(), |facts| {
            facts.permit_until = None;
            facts.has_ended |= is_final;
            // While the other site holds the permit, this one rejects writes altogether. That
            // lapses unless a later read of the witness confirms it.
            facts.denied_until = state.permit.map(|_held| Instant::now() + PERMIT_TTL_DEFAULT);
        });
        self.sites.wake_reconciler.notify_one();
    }

    /// On the leader of a standby that has abandoned a failover: releases the permit (the primary's
    /// lease at the witness), and puts the primary's `old_report` back there. Does nothing if this
    /// site has no quorum, or if the report at the witness has changed since `version`.
    async fn give_back(
        &self,
        view: &SiteView,
        witness: &WitnessClient,
        version: u64,
        old_report: SiteReport,
    ) -> Result<(), WitnessError> {
        planted!(self.sites.options.buggify, KeepPermit, return Ok(()));
        let release = PrimaryLeaseChange::Release;
        let is_released = view.is_leader
            && self.has_quorum_and_same_view(view).await
            && witness.report_primary(view.chain.home, version, old_report, release).await?;
        if is_released {
            info!("the failover was given up, so the permit is free for the primary again");
        }
        Ok(())
    }

    /// Clears all that this node has learnt from a witness, because the rules name none.
    fn forget_witness(&self) {
        self.sites.observations.send_modify(|seen| {
            seen.witness = WitnessState::default();
            seen.witness_error = None;
            seen.other_endpoints.clear();
            seen.compaction_error = None;
        });
        // Only a witness can tell the archiver that this site has used another object store before.
        self.sites.archiver().shared.change_inputs(|inputs| inputs.is_other_store = false);
    }

    /// Tells the archiver task that the witness has been queried, which it awaits before its first
    /// write. `state` is the response, or `None` if the read has failed.
    ///
    /// The response may hold this site's last status report. The archiver is given two facts from
    /// that report: the number of the newest archived segment, and whether the archive's URL has
    /// changed since.
    fn update_archiver(&self, view: &SiteView, state: Option<&WitnessState>) {
        let archiver = &self.sites.archiver().shared;
        let own_report = state.and_then(|state| view.own_report(state));
        if let Some(newest) = own_report.and_then(|report| report.newest) {
            archiver.reported_segment.send_replace((view.chain.id, newest.number));
        }
        archiver.change_inputs(|inputs| {
            inputs.has_queried_witness = true;
            if state.is_some() {
                let reported_store = own_report.and_then(|report| report.store);
                inputs.is_other_store =
                    reported_store.is_some_and(|store| store != self.sites.store_fingerprint());
            }
        });
    }

    /// Renews or takes the permit, the primary's lease at the witness, as `step` says. It tells the
    /// write gate, the check that lets this site acknowledge writes, until when the permit is
    /// valid. The leader also updates the site's status report at the witness. Returns whether this
    /// call has renewed or taken the permit. `state` is the result of the read that started at
    /// `read_began`.
    async fn hold_permit(
        &mut self,
        view: &SiteView,
        witness: &WitnessClient,
        state: &WitnessState,
        read_began: Instant,
        step: &LeaseStep,
    ) -> Result<bool, WitnessError> {
        let wants_permit = matches!(view.phase, Phase::Primary | Phase::Draining(_));
        assert!(wants_permit, "only a primary renews the permit, until its last entry is archived");
        let own_report = view.own_report(state);
        if !self.may_hold_permit(view, state).await || self.is_behind_own_report(view, own_report) {
            return Ok(false);
        }
        // The version of the pair's settings that the witness knows. The gate relies on the permit
        // only if that is the current one.
        let mut rules_version = own_report.map_or(0, |report| report.rules_version);
        let mut renewed = None;
        // Stays `None` unless the permit is renewed or taken.
        let mut ttl = None;
        match *step {
            LeaseStep::Renew(permit) if witness.renew(permit.lease).await? => {
                renewed = Some(permit);
                // The leader announces a shorter time to live before it takes a permit with it.
                // Using the shorter of the two keeps this node from relying on the old lease for
                // too long.
                let announced_ms = own_report.and_then(|report| report.permit_ttl_ms);
                ttl = Some(Duration::from_millis(
                    permit.ttl_ms.min(announced_ms.unwrap_or(u64::MAX)),
                ));
            }
            LeaseStep::Take if view.is_leader => {
                let take = PrimaryLeaseChange::Take(view.permit_ttl());
                if let Some(reported) = self.reporter.report(view, witness, state, take).await? {
                    rules_version = reported;
                    ttl = Some(view.permit_ttl());
                }
            }
            // The renewal has failed, a follower waits for the leader to take the permit, or the
            // site lets it expire on purpose (`Yield`).
            _ => {}
        }
        // The time to live is counted from before the calls, and is shortened by 5 % in case the
        // witness's clock runs faster.
        let mut valid_from = read_began;
        planted!(self.sites.options.buggify, PermitFromAnswer, valid_from = Instant::now());
        let valid_until = ttl.map(|ttl| valid_from + ttl - ttl / 20);
        self.note_permit(view, valid_until, rules_version);
        // Taking the permit has included a report already.
        if view.is_leader && *step != LeaseStep::Take {
            let change = self.reporter.change_of_permit(view, state, renewed);
            let reported = self.reporter.report(view, witness, state, change).await?;
            self.note_permit(view, valid_until, reported.unwrap_or(rules_version));
            self.reporter.compact(witness, state.version).await;
        }
        Ok(valid_until.is_some())
    }

    /// Tells the write gate, the check that lets this site acknowledge writes, that the site holds
    /// the permit (the primary's lease at the witness) until `valid_until`. `rules_version` is the
    /// version of the pair's settings that the witness knows; the gate relies on the permit only if
    /// that is current. Does nothing if the permit was not obtained.
    fn note_permit(&self, view: &SiteView, valid_until: Option<Instant>, rules_version: u64) {
        if valid_until.is_some() {
            self.sites.replica().gate().note(view.gate_epoch(), |facts| {
                facts.permit_until = valid_until;
                facts.permit_version = rules_version;
            });
        }
    }

    /// Whether this node may renew or take the permit, the primary's lease at the witness. All of
    /// these must hold:
    /// - The node can follow the pair's replicated settings (rules), and its site has a quorum.
    /// - The node has had a chance to learn of a takeover, from the witness or the archive.
    /// - No other site has taken over (`has_ended`).
    /// - This cluster has lost no entries that the archive or the witness knows of (`is_forked`).
    async fn may_hold_permit(&mut self, view: &SiteView, state: &WitnessState) -> bool {
        let can_follow_rules = self.sites.replica().gate().rules().obstacle.is_none();
        if !can_follow_rules || !self.has_quorum_and_same_view(view).await {
            return false;
        }
        let since_first_quorum = self.first_quorum_at.get_or_insert_with(Instant::now).elapsed();
        let facts = self.sites.replica().gate().facts(view.gate_epoch());
        let archiver = self.sites.archiver().shared.state.borrow();
        // A witness without a primary's report, such as a rebuilt one, cannot tell whether this
        // site was replaced. A recent poll of the site's archive can, because a takeover leaves a
        // marker there.
        let poll_age_max = self.sites.with_store_calls(POLL_FRESH, 2);
        let has_polled_lately = archiver.status.chain == view.chain.id
            && archiver.polled_at.is_some_and(|at| at.elapsed() < poll_age_max);
        let can_detect_takeover = state.primary.is_some() || has_polled_lately;
        // After a start, the archiver gets a few seconds to detect a takeover or lost entries.
        let has_waited_for_archiver =
            archiver.has_polled || since_first_quorum > FIRST_POLL_TIMEOUT;
        can_detect_takeover && has_waited_for_archiver && !facts.has_ended && !facts.is_forked
    }

    /// Whether this cluster's last `report` to the witness has a higher revision or term than the
    /// cluster has now. The caller has just completed a read index, so this suggests a fork: the
    /// cluster has lost committed entries.
    ///
    /// A single occurrence may only mean that this node has learnt of a new term late. The second
    /// in a row raises the alarm, and marks the site as forked.
    fn is_behind_own_report(&mut self, view: &SiteView, report: Option<&SiteReport>) -> bool {
        let revision = self.sites.replica().read(Store::revision);
        let term = self.sites.log().raft_position().term;
        let mut is_behind =
            report.is_some_and(|report| report.revision > revision || report.term > term);
        planted!(self.sites.options.buggify, AdoptFork, is_behind = false);
        if is_behind && self.seemed_forked {
            error!("{FORK_ALARM}");
            self.sites.replica().gate().note(view.gate_epoch(), |facts| facts.is_forked = true);
        }
        self.seemed_forked = is_behind;
        is_behind
    }

    /// Confirms with a Raft read index that the site has a quorum, and that neither its role nor its rules
    /// have changed since `view` was taken.
    async fn has_quorum_and_same_view(&self, view: &SiteView) -> bool {
        let deadline = Instant::now() + READ_INDEX_TIMEOUT + self.sites.log().commit_time();
        let mut has_quorum = self.sites.log().read_index(deadline).await.is_ok();
        planted!(self.sites.options.buggify, PermitWithoutQuorum, has_quorum = true);
        has_quorum
            && self.sites.replica().site().changes == view.site.changes
            && self.sites.replica().gate().pair().version == view.pair.version
    }

    /// On the standby's leader: writes the site's status report to the witness. It names a test
    /// object (the proof) that the standby has put in the archive; by finding it, the primary
    /// verifies that both sites share that archive. A report says that the standby could take over,
    /// so none is made unless the site has a quorum and has read the archive lately.
    async fn report_as_standby(
        &self,
        view: &SiteView,
        witness: &WitnessClient,
    ) -> Result<(), WitnessError> {
        let seen = self.sites.observations();
        let poll_age_max =
            self.sites.with_store_calls(POLL_FRESH, 4) + self.sites.log().commit_time();
        let has_read_archive_lately =
            seen.error.is_none() && seen.followed_at.is_some_and(|at| at.elapsed() < poll_age_max);
        // The test object has not been written yet.
        let Some(token) = seen.proof else { return Ok(()) };
        if !view.is_leader || !has_read_archive_lately || !self.has_quorum_and_same_view(view).await
        {
            return Ok(());
        }
        let proof = SharedBucketProof {
            cluster_id: view.identity.cluster_id,
            store: self.sites.store_fingerprint(),
            token,
            // Only the primary sets this, in its own report, once it has found the object.
            is_read: false,
        };
        let report = SiteReport {
            proof: Some(proof),
            lags: !seen.keeps_up,
            // The failover mode that most voters here are configured with, for a primary whose own
            // options set none.
            failover: self
                .sites
                .cluster()
                .voter_options()
                .most_common(|voter| &voter.pair.failover),
            // A node of 0.1.4 refuses `dr pause` without this.
            can_pause: true,
            ..self.sites.basic_report(view)
        };
        witness.report_standby(view.chain.home, report).await
    }

    /// Publishes whether this standby keeps up with the primary: whether it applies, within a few
    /// seconds, the newest archive segment that the primary has reported to the witness. It times
    /// one segment at a time, in `self.awaited`, so that newer reports do not restart the timer.
    fn update_progress(&mut self, view: &SiteView, state: &WitnessState) {
        if view.site.role != SiteRole::Standby {
            self.awaited = None;
            self.sites.observations.send_modify(|seen| seen.keeps_up = false);
            return;
        }
        if let Some(primary) = state.primary_in(view.chain.epoch)
            && primary.revision <= self.sites.replica().read(Store::revision)
        {
            // This standby has all that the primary had at the time of its report. That time is
            // recorded as the moment up to which the standby's data is known to be current.
            self.sites
                .replica()
                .gate()
                .note(primary.epoch, |facts| facts.current_as_of_ms = primary.wall_ms);
        }
        let reported = state.newest_in(view.chain.epoch).map_or(0, |segment| segment.number);
        let is_applied = |number| number < view.site.next_segment;
        let time_limit =
            self.sites.with_store_calls(APPLY_DELAY_MAX, 2) + self.sites.log().commit_time();
        let is_late = |segment: AwaitedSegment| segment.since.elapsed() > time_limit;
        // The wait ends when the segment is applied, or the primary no longer reports that far.
        let no_longer_awaited =
            self.awaited.take_if(|segment| is_applied(segment.number) || segment.number > reported);
        let was_in_time =
            is_applied(reported) || no_longer_awaited.is_some_and(|segment| !is_late(segment));
        if !is_applied(reported) {
            self.awaited.get_or_insert(AwaitedSegment { number: reported, since: Instant::now() });
        }
        let is_overdue = self.awaited.is_some_and(is_late);
        // While a segment is awaited and not late, the last verdict stands.
        self.sites
            .observations
            .send_modify(|seen| seen.keeps_up = was_in_time || (seen.keeps_up && !is_overdue));
    }

    /// Publishes why the last round of calls to the witness has failed, or that it has succeeded. Logs
    /// when an outage begins and when it ends.
    fn set_witness_error(&self, error: Option<&WitnessError>) {
        self.sites.observations.send_modify(|seen| {
            match (&seen.witness_error, error) {
                (None, Some(error)) => warn!(%error, "there is no automatic failover for now"),
                (Some(_before), None) => {
                    info!("the witness can be used again");
                    // A fenced cluster would read the state of its pair only after a long pause.
                    if seen.fenced_by.is_some() {
                        self.sites.wake_reconciler.notify_one();
                    }
                }
                _ => {}
            }
            seen.witness_error = error.map(WitnessError::to_string);
        });
    }
}

/// Why the primary has stopped its writes for the cluster `claimant`. Only an unfinished failover
/// may need an operator; after a finished one, the keys at the witness belong to the new primary.
fn replaced_by(claimant: u64, is_final: bool, pair: u64) -> WitnessError {
    WitnessError(if is_final {
        format!("cluster {claimant} has taken over as the primary, so this site takes no writes")
    } else {
        format!(
            "cluster {claimant} has taken the permit to fail over; if that site is gone for good, \
             delete the keys below mainstay/sites/{pair}/ at the witness"
        )
    })
}
