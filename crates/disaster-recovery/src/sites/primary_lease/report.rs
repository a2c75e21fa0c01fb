//! The report of the primary's leader, from which the standby learns whether it may take over.
//!
//! It says whether the lag of the archive is bounded, which segment is the newest, and whether the
//! standby's object was found. The witness learns of anything that makes the standby ineligible
//! before the primary acknowledges a write on the strength of it.

use std::time::Duration;

use mainstay_kv::{ArchiveAck, Store};
use mainstay_replica::write_gate::ARCHIVE_LAG_MAX;
use mainstay_site_roles::{
    PrimaryLease, PrimaryLeaseChange, SegmentAtWitness, SharedBucketProof, SiteReport, WitnessState,
};
use mainstay_world::{self as world, Instant, JoinHandle, planted, whole_ms};
use tracing::{info, warn};

use crate::{
    ArchiveError,
    archive::{object_names::ObjectNames, segment::ChainTail},
    sites::{SiteView, Sites, WitnessClient, WitnessError, observations::STANDBY_SILENCE_MAX},
};

/// The lag at which the standby is marked ineligible, early enough for writes not to wait.
const LAG_TO_DROP_BOUND: Duration = Duration::from_secs(3);

/// How long reading the standby's object may delay a report. A later result goes into a later one.
const PROOF_WAIT: Duration = Duration::from_millis(200);

/// How often a primary that lets its permit expire repeats an unchanged report. The standby takes the
/// permit only if the report stays between its read and its write, which are several round trips apart.
const YIELDING_INTERVAL: Duration = Duration::from_secs(3);

/// How long a standby may take to read a report: its pause, and its calls to a distant witness.
const STANDBY_READS_WITHIN: Duration = Duration::from_secs(2);

/// What the primary's leader remembers between two reports.
pub(super) struct PrimaryReporter {
    sites: Sites,
    leadership: Option<Leadership>,
    /// Until when this node has acknowledged writes regardless of the lag.
    ignored_lag_until: Option<Instant>,
    proof_read: Option<ProofRead>,
    reported_at: Option<Instant>,
    /// When the standby may last have read that nothing can be lost, although the rules allow a loss:
    /// the witness still said so, or had an earlier leader's report under other rules.
    no_loss_promised_at: Option<Instant>,
}

/// A read of the standby's object that is under way.
struct ProofRead {
    began_in: LeaderTerm,
    /// The token of the object.
    token: u64,
    is_found: JoinHandle<Result<bool, ArchiveError>>,
}

/// An epoch and a Raft term in which this node leads the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LeaderTerm {
    epoch: u64,
    term: u64,
}

/// What this node remembers for as long as it leads.
struct Leadership {
    term: LeaderTerm,
    since: Instant,
    /// Since when the witness is known to have this node's time to live for the permit.
    ttl_announced_at: Option<Instant>,
}

/// What the primary reports about the writes that a failover would lose.
struct LossBound {
    /// Their longest time span in milliseconds; `None` keeps the standby from taking over.
    loss_ms_max: Option<u64>,
    /// Whether writes are to be acknowledged however far the archive lags, once the witness knows it.
    disregards_lag: bool,
}

impl LeaderTerm {
    /// The epoch and the Raft term of the leader whose `view` this is.
    const fn of(view: &SiteView) -> Self {
        Self { epoch: view.chain.epoch, term: view.term }
    }
}

impl PrimaryReporter {
    /// A reporter for a node that has not led yet.
    pub(super) const fn new(sites: Sites) -> Self {
        Self {
            sites,
            leadership: None,
            ignored_lag_until: None,
            proof_read: None,
            reported_at: None,
            no_loss_promised_at: None,
        }
    }

    /// Decides whether the primary keeps its permit (its lease at the witness cluster), or replaces
    /// it because another time to live (TTL) has been configured. `renewed` is the permit that this
    /// node has just renewed, if any, and `state` is what it has read from the witness.
    ///
    /// Every node of the site renews the permit, and computes by itself until when it is valid. So
    /// the leader first announces the new TTL in its status report at the witness, and replaces the
    /// permit only after twice the old TTL, when no node relies on the old one any more.
    pub(super) fn change_of_permit(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        renewed: Option<PrimaryLease>,
    ) -> PrimaryLeaseChange {
        let ttl = view.permit_ttl();
        let is_announced = view.own_report(state).is_some_and(|report| {
            report.term == view.term && report.permit_ttl_ms == Some(whole_ms(ttl))
        });
        let leadership = self.leadership(view);
        // The wait begins only when the witness has the new TTL in a report of this Raft term.
        if !is_announced {
            leadership.ttl_announced_at = None;
            return PrimaryLeaseChange::Keep;
        }
        let announced_for = leadership.ttl_announced_at.get_or_insert_with(Instant::now).elapsed();
        match renewed.map(|permit| Duration::from_millis(permit.ttl_ms)) {
            Some(old_ttl) if old_ttl != ttl && announced_for > 2 * old_ttl => {
                PrimaryLeaseChange::Take(ttl)
            }
            _ => PrimaryLeaseChange::Keep,
        }
    }

    /// Writes the primary's status report to the witness cluster, where the standby reads whether
    /// it may take over. The same transaction keeps or takes the `permit`, the primary's lease
    /// there. `state` is what this node has last read from the witness.
    ///
    /// Returns the version of the rules (the sites' replicated configuration) that the report
    /// states. Returns `None`, and writes nothing, if a leader of a later term has reported, or if
    /// the report has changed since `state` was read.
    pub(super) async fn report(
        &mut self,
        view: &SiteView,
        witness: &WitnessClient,
        state: &WitnessState,
        permit: PrimaryLeaseChange,
    ) -> Result<Option<u64>, WitnessError> {
        assert!(view.is_leader, "only the leader reports");
        let last = view.own_report(state);
        if last.is_some_and(|last| last.term > view.term) {
            return Ok(None);
        }
        // The proof says whether this site has found a test object that the standby has written,
        // which shows that both use the same object store.
        let proof = self.check_proof(view, state, last).await;
        let (store_change, newest) = {
            let archiver = self.sites.archiver().shared.state.borrow();
            (archiver.store_change, newest_segment(archiver.tail_of(view.chain.id), last))
        };
        // While the archive moves to another store, what was found in the old one proves nothing.
        if store_change.is_some() {
            self.proof_read = None;
        }
        let mut is_same_store = store_change.is_none();
        planted!(self.sites.options.buggify, StoreChangeUnreported, is_same_store = true);
        // A failover closes this primary's archive with an END marker. If the standby has abandoned
        // a failover, its write of that marker may still be in flight.
        let pending_end =
            state.pending_end(view.chain.epoch, newest.map_or(0, |segment| segment.number));
        let bound = self.loss_bound(view, last, pending_end.is_some());
        let report = SiteReport {
            pending_end,
            loss_ms_max: bound.loss_ms_max,
            newest,
            rules_version: self.rules_version(view, last),
            proof: proof.filter(|_| is_same_store),
            permit_ttl_ms: Some(view.pair.rules.permit_ttl_ms),
            // A primary yields by letting its permit expire, so that the standby takes over.
            yields: permit == PrimaryLeaseChange::Keep && self.should_yield(view, state),
            ..self.sites.basic_report(view)
        };
        if !self.can_skip(&report, last) {
            let write =
                witness.report_primary(view.chain.home, state.version, report.clone(), permit);
            let is_written = write.await?;
            if !is_written {
                return Ok(None);
            }
            self.reported_at = Some(Instant::now());
        }
        // The witness now has a report without a loss bound, which keeps the standby from taking
        // over. Only now may the write gate, which decides when writes are acknowledged, ignore how
        // far the archive lags.
        if bound.disregards_lag {
            assert_eq!(report.loss_ms_max, None, "the witness learns of an unbounded lag first");
            let gate = self.sites.replica().gate();
            gate.note(view.gate_epoch(), |facts| facts.unbounded_in = Some(view.term));
        }
        // After a move to another object store, the archiver waits until that has been reported.
        self.sites.archiver().shared.change_inputs(|inputs| {
            inputs.reported_change = store_change;
            inputs.is_other_store = false;
        });
        log_changes(last, &report);
        Ok(Some(report.rules_version))
    }

    /// Whether the `new` report need not be sent. A primary that lets its permit expire repeats an
    /// unchanged report only every few seconds, because each one makes a concurrent claim of the
    /// standby fail.
    fn can_skip(&self, new: &SiteReport, last: Option<&SiteReport>) -> bool {
        new.yields
            && self.reported_at.is_some_and(|at| at.elapsed() < YIELDING_INTERVAL)
            && last.is_some_and(|last| *last == SiteReport { wall_ms: last.wall_ms, ..new.clone() })
    }

    /// Compacts the history of the witness, which has reached `revision`, if that is due. A failure is
    /// published for the node's status, and logged once.
    pub(super) async fn compact(&self, witness: &WitnessClient, revision: u64) {
        if !witness.is_compaction_due(revision) {
            return;
        }
        let error = witness.compact(revision).await.err().map(|WitnessError(why)| {
            format!(
                "the history of the witness grows, because this site cannot compact it ({why}); give \
                 its user the role root there, or start the witness with --auto-compaction-retention 1h"
            )
        });
        self.sites.observations.send_modify(|seen| {
            if let (None, Some(why)) = (&seen.compaction_error, &error) {
                warn!("{why}");
            }
            seen.compaction_error = error;
        });
    }

    /// Chooses which version of the rules (the two sites' replicated configuration) the primary
    /// states in its next report to the witness cluster. A version is the position of the change in
    /// the store's sequence of applied commands.
    ///
    /// Until the primary has reported the current version, `gate_version`, it acknowledges a write
    /// only after archiving it. So this repeats the version in the `last` report for as long as the
    /// standby may still act on the old rules.
    fn rules_version(&mut self, view: &SiteView, last: Option<&SiteReport>) -> u64 {
        let last_version = last.map_or(0, |last| last.rules_version);
        // A failover can lose writes, unless they are acknowledged `After` they are archived. If
        // the last report promised that none is lost, the standby needs time to read that the
        // promise is withdrawn. A new leader restarts that wait, because its predecessor may not
        // have finished it.
        let allows_loss = view.pair.rules.archive_ack != ArchiveAck::After;
        let promises_no_loss = last.is_some_and(|last| last.loss_ms_max == Some(0));
        let has_inherited_wait = last.is_some_and(|last| last.term < view.term)
            && last_version != view.pair.gate_version;
        if allows_loss && (promises_no_loss || has_inherited_wait) {
            self.no_loss_promised_at = Some(Instant::now());
        }
        if self.no_loss_promised_at.is_some_and(|at| at.elapsed() < STANDBY_READS_WITHIN) {
            return last_version;
        }
        // The standby learns of a new witness from the archive, and uses the old one until then.
        let witness_changed_at = view.pair.witness_version;
        let standby_knows_witness =
            last_version >= witness_changed_at || self.is_archived(view, witness_changed_at);
        if standby_knows_witness { view.pair.gate_version } else { last_version }
    }

    /// Whether the archive has all entries up to `sequence`: in this site's own chain, or because they
    /// are from before this site became the primary.
    fn is_archived(&self, view: &SiteView, sequence: u64) -> bool {
        self.sites.replica().gate().facts(view.gate_epoch()).archived >= sequence
            || view.site.opened_at.is_some_and(|at| at.sequence >= sequence)
    }

    /// Computes the loss bound for the primary's next report to the witness cluster: the longest
    /// time span of acknowledged writes that a failover would lose, because they are not archived
    /// yet. Without a bound, the standby does not take over by itself. `last` is the previous
    /// report.
    ///
    /// `end_may_appear` says that a standby has abandoned a failover, but that its END marker, the
    /// object that closes this primary's archive, may still arrive in the object store.
    fn loss_bound(
        &mut self,
        view: &SiteView,
        last: Option<&SiteReport>,
        end_may_appear: bool,
    ) -> LossBound {
        let led_for = self.leadership(view).since.elapsed();
        let gate = self.sites.replica().gate();
        let facts = gate.facts(view.gate_epoch());
        let ack = view.pair.rules.archive_ack;
        let was_unbounded = last.is_some_and(|last| last.loss_ms_max.is_none());
        // A new leader does not know the archive's lag until its archiver has caught up once. Until
        // then it assumes a lag if the last report had no bound, or if catching up takes too long.
        let lag = facts.lag(view.term, Instant::now());
        let is_far_behind = match lag {
            Some(lag) => lag > LAG_TO_DROP_BOUND,
            None => was_unbounded || led_for > LAG_TO_DROP_BOUND,
        };
        // With `Before`, writes are acknowledged before they are archived, and availability comes
        // first: the primary gives up the bound, and keeps acknowledging writes. It must not do so
        // while an END marker may appear, because the standby would then become the primary without
        // those writes.
        if is_far_behind && ack == ArchiveAck::Before && !end_may_appear {
            return LossBound { loss_ms_max: None, disregards_lag: true };
        }
        // If the write gate, which decides when writes are acknowledged, has been ignoring the lag,
        // that ends now.
        if facts.unbounded_in.is_some() {
            gate.note(view.gate_epoch(), |facts| facts.unbounded_in = None);
            self.ignored_lag_until = Some(Instant::now());
        }
        // There is a bound again only when all that was acknowledged without one is archived.
        let has_caught_up = facts.archived_until.is_some_and(|(term, archived_until)| {
            term == view.term && self.ignored_lag_until.is_none_or(|until| archived_until >= until)
        });
        if was_unbounded && !has_caught_up {
            return LossBound { loss_ms_max: None, disregards_lag: false };
        }
        // With `After`, a write is archived before it is acknowledged, so the bound is zero. That
        // holds only once the archive has all writes from before that setting took effect.
        let rule_changed_at = view.pair.gate_version;
        let was_lossless = last.is_some_and(|last| {
            last.rules_version == rule_changed_at && last.loss_ms_max == Some(0)
        });
        let is_lossless =
            ack == ArchiveAck::After && (was_lossless || self.is_archived(view, rule_changed_at));
        let loss_max = if is_lossless { Duration::ZERO } else { ARCHIVE_LAG_MAX };
        LossBound { loss_ms_max: Some(whole_ms(loss_max)), disregards_lag: false }
    }

    /// Checks that both sites use the same object store. The standby writes a test object with a
    /// random token in its name, and states the token in its report at the witness cluster. This
    /// looks for that object in the primary's store, and returns the token and whether it was
    /// found.
    ///
    /// If there is no new token, or the lookup is impossible, fails or is slow, this returns the
    /// result in the primary's `last` report, provided that it was about the same store.
    async fn check_proof(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        last: Option<&SiteReport>,
    ) -> Option<SharedBucketProof> {
        let under_way = self.proof_read.take();
        let is_same_store = |last: &&SiteReport| {
            planted!(self.sites.options.buggify, StoreChangeUnreported, return true);
            last.store == Some(self.sites.store_fingerprint())
        };
        let last_result = last.filter(is_same_store).and_then(|last| last.proof);
        let offered = state.standby_in(view.chain.epoch).and_then(|standby| standby.proof);
        let Some(offered) = offered else { return last_result };
        let is_checked = last_result.is_some_and(|result| result.token == offered.token);
        if is_checked || !self.has_working_archive(view) {
            return last_result;
        }
        let began_in = LeaderTerm::of(view);
        let token = offered.token;
        // A lookup that an earlier call has left running is reused only if it is for the same
        // token, and began in this epoch and Raft term.
        let under_way = under_way.filter(|read| read.began_in == began_in && read.token == token);
        let mut read = under_way.unwrap_or_else(|| {
            let name = ObjectNames::new(view.chain.home).proof(token);
            let archive = self.sites.archive(view.chain.id);
            #[expect(clippy::disallowed_methods, reason = "a task for one call")]
            let is_found = world::spawn(async move { archive.has_marker(&name).await });
            ProofRead { began_in, token, is_found }
        });
        match world::timeout(PROOF_WAIT, &mut read.is_found).await {
            // The lookup has ended in time, its task has not panicked, and the store has responded.
            Ok(Ok(Ok(is_read))) => return Some(SharedBucketProof { is_read, ..offered }),
            Ok(_failed) => {}
            // The next report goes on waiting for the same read.
            Err(_elapsed) => self.proof_read = Some(read),
        }
        last_result
    }

    /// Whether this node's archiver has found the site's chain in the object store, has no error, and
    /// is not moving to another store.
    fn has_working_archive(&self, view: &SiteView) -> bool {
        let archiver = self.sites.archiver().shared.state.borrow();
        archiver.tail_of(view.chain.id).is_some()
            && archiver.store_change.is_none()
            && archiver.status.error.is_none()
    }

    /// Whether the primary should let its permit (its lease at the witness cluster) expire, so that
    /// the standby takes over. It should if it rejects writes because it cannot reach the archive,
    /// while the standby is alive, uses the same object store, and would lose no acknowledged
    /// write.
    fn should_yield(&self, view: &SiteView, state: &WitnessState) -> bool {
        let Some(standby) = state.standby_in(view.chain.epoch) else { return false };
        let standby_has_all = match view.pair.rules.archive_ack {
            // Writes are acknowledged before they are archived, and go on without the archive.
            ArchiveAck::Before => return false,
            // The last acknowledged writes may not be archived, so the revisions must be compared.
            ArchiveAck::Bounded => standby.revision >= self.sites.replica().read(Store::revision),
            // Every acknowledged write is in the archive, where the standby can read it.
            ArchiveAck::After => true,
        };
        planted!(self.sites.options.buggify, KeepPermit, return false);
        standby_has_all
            && self.sites.replica().gate().facts(view.gate_epoch()).is_stalled(Instant::now())
            && state.shares_store() == Some(true)
            && self.sites.observations.borrow().standby_within(STANDBY_SILENCE_MAX).is_some()
    }

    /// What this node remembers of its current leadership; it starts anew in each epoch and Raft term.
    fn leadership(&mut self, view: &SiteView) -> &mut Leadership {
        let term = LeaderTerm::of(view);
        self.leadership.take_if(|leadership| leadership.term != term);
        self.leadership.get_or_insert(Leadership {
            term,
            since: Instant::now(),
            ttl_announced_at: None,
        })
    }
}

/// The newest segment of the primary's archive chain, for its next report: the `tail` that this node's
/// archiver knows, unless the `last` report has named a later one.
fn newest_segment(tail: Option<&ChainTail>, last: Option<&SiteReport>) -> Option<SegmentAtWitness> {
    let reported = last.and_then(|last| last.newest);
    match tail {
        Some(tail) if reported.is_none_or(|reported| reported.number <= tail.number) => {
            Some(SegmentAtWitness { number: tail.number, digest: *tail.digest.as_bytes() })
        }
        _ => reported,
    }
}

/// Compares the primary's `last` and `new` status report to the witness cluster, and logs the
/// changes that decide whether the standby will take over:
/// - The archive's lag loses its bound, or has one again.
/// - The standby's test object is not found in the primary's object store.
/// - The primary begins to let its permit (its lease at the witness) expire.
fn log_changes(last: Option<&SiteReport>, new: &SiteReport) {
    let is_unbounded = |report: &SiteReport| report.loss_ms_max.is_none();
    match (last.is_some_and(is_unbounded), is_unbounded(new)) {
        (false, true) => warn!("the archive lags, so the standby will not take over"),
        (true, false) => info!("the archive has caught up; the standby is eligible again"),
        _ => {}
    }
    let lacks_proof = |report: &SiteReport| report.proof.is_some_and(|proof| !proof.is_read);
    if lacks_proof(new) && !last.is_some_and(lacks_proof) {
        warn!("the archive lacks what the standby has written, so the standby will not take over");
    }
    if new.yields && !last.is_some_and(|last| last.yields) {
        warn!("only the standby can use the archive, so this site lets its permit expire");
    }
}
