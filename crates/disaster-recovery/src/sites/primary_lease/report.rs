//! The report of the primary's leader, from which the standby learns whether it may take over.
//!
//! It says whether the lag of the archive is bounded, which segment is the newest, and whether the
//! standby's object was found. The witness learns of anything that makes the standby ineligible
//! before the primary acknowledges a write on the strength of it.

use std::{sync::Arc, time::Duration};

use mainstay_kv::{ArchiveAck, Store};
use mainstay_replica::write_gate::ARCHIVE_LAG_MAX;
use mainstay_roles::{
    PrimaryLease, PrimaryLeaseChange, SegmentAtWitness, SharedBucketProof, SiteReport, WitnessState,
};
use mainstay_world::{self as world, Instant, JoinHandle, planted, whole_ms};
use tracing::{info, warn};

use crate::{
    ArchiveError,
    archive::object_names::ObjectNames,
    sites::{SiteView, Sites, WitnessClient, WitnessError, observations::STANDBY_SILENCE_MAX},
};

/// The lag at which the standby is marked ineligible, early enough for writes not to wait.
const LAG_TO_MARK: Duration = Duration::from_secs(3);

/// How long reading the standby's object may delay a report. A later result goes into a later one.
const PROOF_WAIT: Duration = Duration::from_millis(200);

/// How often a primary that lets its permit expire repeats an unchanged report. The standby takes the
/// permit only if the report stays between its read and its write, which are several round trips apart.
const YIELDING_INTERVAL: Duration = Duration::from_secs(3);

/// How long a standby may take to read a report: its pause, and its calls to a distant witness.
const STANDBY_READS_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct PrimaryReporter {
    sites: Sites,
    leadership: Option<LeaderTerm>,
    /// Until when this node has acknowledged writes regardless of the lag.
    unbounded_until: Option<Instant>,
    proof_read: Option<ProofRead>,
    reported_at: Option<Instant>,
    /// When the witness was last seen to say that nothing can be lost, under rules that allow a loss.
    weakened_at: Option<Instant>,
}

/// A read of the standby's object that is under way.
struct ProofRead {
    /// The epoch and term in which it began, and the token of the object.
    id: (u64, u64, u64),
    is_found: JoinHandle<Result<bool, ArchiveError>>,
}

/// An epoch and a term in which this node leads the primary.
#[derive(Clone, Copy)]
struct LeaderTerm {
    id: (u64, u64),
    since: Instant,
    /// Since when the witness is known to have this node's time to live for the permit.
    announced: Option<Instant>,
}

impl PrimaryReporter {
    pub(super) const fn new(sites: Sites) -> Self {
        Self {
            sites,
            leadership: None,
            unbounded_until: None,
            proof_read: None,
            reported_at: None,
            weakened_at: None,
        }
    }

    /// Takes the permit anew if its time to live is not that of the rules, as soon as no node can
    /// be counting on the longer of the two.
    pub(super) fn change_of_permit(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        held: Option<PrimaryLease>,
    ) -> PrimaryLeaseChange {
        let ttl = view.permit_ttl();
        let is_announced =
            state.report_of(view.identity.cluster_id, view.chain.epoch).is_some_and(|last| {
                (last.term, last.permit_ttl_ms) == (view.term, Some(whole_ms(ttl)))
            });
        let announced = &mut self.leadership(view).announced;
        *announced = is_announced.then(|| announced.unwrap_or_else(Instant::now));
        match held.map(|permit| Duration::from_millis(permit.ttl_ms)).zip(*announced) {
            Some((old, since)) if old != ttl && since.elapsed() > 2 * old => {
                PrimaryLeaseChange::Take(ttl)
            }
            _ => PrimaryLeaseChange::Keep,
        }
    }

    /// Replaces the primary's report, and returns its version of the rules if that succeeded.
    ///
    /// The witness learns that the lag is unbounded before the gate relies on it, and that it is
    /// bounded again after everything that was acknowledged meanwhile is archived.
    pub(super) async fn report(
        &mut self,
        view: &SiteView,
        witness: &WitnessClient,
        state: &WitnessState,
        permit: PrimaryLeaseChange,
    ) -> Result<Option<u64>, WitnessError> {
        assert!(view.is_leader, "only the leader reports");
        let last = state.report_of(view.identity.cluster_id, view.chain.epoch);
        if last.is_some_and(|last| last.term > view.term) {
            return Ok(None);
        }
        let shared = Arc::clone(&self.sites.options.archiver.shared);
        let proof = self.check_proof(view, state, last).await;
        let (store_change, tail) = {
            let archiver = shared.state.borrow();
            let tail =
                archiver.tail.as_ref().filter(|_tail| archiver.status.chain == view.chain.id);
            let tail = tail.map(|tail| SegmentAtWitness {
                number: tail.number,
                digest: *tail.digest.as_bytes(),
            });
            (archiver.store_change, tail)
        };
        // What is found in a former store proves nothing.
        self.proof_read.take_if(|_read| store_change.is_some());
        let mut is_same_store = store_change.is_none();
        planted!(self.sites.options.buggify, StoreChangeUnreported, is_same_store = true);
        let proof = proof.filter(|_proof| is_same_store);
        // The last of equal ones is taken.
        let newest =
            last.and_then(|last| last.newest).into_iter().chain(tail).max_by_key(|it| it.number);
        let pending_end = state.pending_end(view.chain.epoch, newest.map_or(0, |it| it.number));
        let (lags, loss_ms_max) = self.loss_bound(view, last, pending_end.is_some());
        let report = SiteReport {
            pending_end,
            loss_ms_max,
            newest,
            rules_version: self.rules_version(view, last),
            proof,
            permit_ttl_ms: Some(view.pair.rules.permit_ttl_ms),
            yields: permit == PrimaryLeaseChange::Keep && self.yields(view, state),
            ..self.sites.report(view)
        };
        let is_needless = report.yields
            && self.reported_at.is_some_and(|at| at.elapsed() < YIELDING_INTERVAL)
            && last.is_some_and(|last| {
                *last == SiteReport { wall_ms: last.wall_ms, ..report.clone() }
            });
        if !is_needless {
            if !witness
                .report_primary(view.chain.home, state.version, report.clone(), permit)
                .await?
            {
                return Ok(None);
            }
            self.reported_at = Some(Instant::now());
        }
        if lags {
            assert_eq!(report.loss_ms_max, None, "the witness learns of an unbounded lag first");
            let gate = self.sites.consensus().gate();
            gate.note(view.site.chain.epoch, |facts| facts.unbounded_in = Some(view.term));
        }
        shared.inputs.send_if_modified(|inputs| {
            let before = *inputs;
            (inputs.reported_change, inputs.is_other_store) = (store_change, false);
            *inputs != before
        });
        log_changes(last, &report);
        Ok(Some(report.rules_version))
    }

    /// Compacts the witness when that is due, and publishes why it cannot be.
    pub(super) async fn compact(&self, witness: &WitnessClient, revision: u64) {
        let Some(compacted) = witness.compact(revision).await else { return };
        let error = compacted.err().map(|WitnessError(why)| {
            format!(
                "the history of the witness grows, because this site cannot compact it ({why}); give \
                 its user the role root there, or start the witness with --auto-compaction-retention 1h"
            )
        });
        self.sites.observations.send_modify(|seen| {
            if let Some(why) = error.as_ref().filter(|_why| seen.compaction_error.is_none()) {
                warn!("{why}");
            }
            seen.compaction_error = error;
        });
    }

    /// The version of the rules under which the permit counts. That of a new witness is reported only
    /// when the archive has the change, because the standby goes by the earlier one until then. That of
    /// rules that begin to allow a loss is reported when the standby no longer states that there is none.
    fn rules_version(&mut self, view: &SiteView, last: Option<&SiteReport>) -> u64 {
        let reported = last.map_or(0, |last| last.rules_version);
        let allows_loss = view.pair.rules.archive_ack != ArchiveAck::After;
        // An earlier leader may have been waiting for the standby.
        let is_inherited =
            |last: &SiteReport| last.term < view.term && reported != view.pair.gate_version;
        if allows_loss && last.is_some_and(|last| last.loss_ms_max == Some(0) || is_inherited(last))
        {
            self.weakened_at = Some(Instant::now());
        }
        if self.weakened_at.is_some_and(|at| at.elapsed() < STANDBY_READS_WITHIN) {
            return reported;
        }
        let archived = self.sites.consensus().gate().facts(view.site.chain.epoch).archived;
        // The standby of a later epoch began with everything that the earlier one had.
        let is_known = reported.max(archived) >= view.pair.witness_version
            || view.site.opened_at.is_some_and(|at| at.sequence >= view.pair.witness_version);
        if is_known { view.pair.gate_version } else { reported }
    }

    /// Whether writes are to be acknowledged regardless of the lag, and the bound of a loss. While the
    /// chain `may_end` by itself, that would lose them.
    fn loss_bound(
        &mut self,
        view: &SiteView,
        last: Option<&SiteReport>,
        may_end: bool,
    ) -> (bool, Option<u64>) {
        let (gate, epoch) = (self.sites.consensus().gate().clone(), view.site.chain.epoch);
        let (facts, ack) = (gate.facts(epoch), view.pair.rules.archive_ack);
        let was_marked = last.is_some_and(|last| last.loss_ms_max.is_none());
        let (lag, led_for) =
            (facts.lag(view.term, Instant::now()), self.leadership(view).since.elapsed());
        let lags = ack == ArchiveAck::Before
            && !may_end
            && lag.map_or(was_marked || led_for > LAG_TO_MARK, |lag| lag > LAG_TO_MARK);
        if !lags && facts.unbounded_in.is_some() {
            gate.note(epoch, |facts| facts.unbounded_in = None);
            self.unbounded_until = Some(Instant::now());
        }
        let has_caught_up =
            lag.is_some() && facts.archived_until.map(|(_term, at)| at) >= self.unbounded_until;
        let is_marked = lags || was_marked && !has_caught_up;
        // What was acknowledged before the rule became `after` may not be archived yet.
        let since = view.pair.gate_version;
        let is_all_archived = facts.archived >= since
            || view.site.opened_at.is_some_and(|at| at.sequence >= since)
            || last.is_some_and(|last| (last.rules_version, last.loss_ms_max) == (since, Some(0)));
        let loses_nothing = ack == ArchiveAck::After && is_all_archived;
        let bound = if loses_nothing { Duration::ZERO } else { ARCHIVE_LAG_MAX };
        (lags, (!is_marked).then_some(whole_ms(bound)))
    }

    /// What this site has found of the standby's object; reads one that is new.
    async fn check_proof(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        last: Option<&SiteReport>,
    ) -> Option<SharedBucketProof> {
        let under_way = self.proof_read.take();
        let is_same_store = |last: &&SiteReport| {
            planted!(self.sites.options.buggify, StoreChangeUnreported, return true);
            last.store == Some(self.sites.store())
        };
        let known = last.filter(is_same_store).and_then(|last| last.proof);
        let written = state.standby_in(view.chain.epoch).and_then(|standby| standby.proof);
        let Some(written) =
            written.filter(|new| known.is_none_or(|known| known.token != new.token))
        else {
            return known;
        };
        let has_chain = {
            let archiver = self.sites.options.archiver.shared.state.borrow();
            archiver.status.chain == view.chain.id
                && archiver.tail.is_some()
                && archiver.store_change.is_none()
                && archiver.status.error.is_none()
        };
        if !has_chain {
            return known;
        }
        let id = (view.chain.epoch, view.term, written.token);
        let mut read = under_way.filter(|read| read.id == id).unwrap_or_else(|| {
            let name = ObjectNames::new(view.chain.home).proof(written.token);
            let archive = self.sites.archive(view.chain.id);
            #[expect(clippy::disallowed_methods, reason = "a task for one call")]
            let is_found = world::spawn(async move { archive.has_marker(&name).await });
            ProofRead { id, is_found }
        });
        match world::timeout(PROOF_WAIT, &mut read.is_found).await {
            Ok(Ok(Ok(is_read))) => return Some(SharedBucketProof { is_read, ..written }),
            Ok(_failed) => {}
            Err(_still_reading) => self.proof_read = Some(read),
        }
        known
    }

    /// Whether this site refuses writes for want of the archive, while the standby could take them
    /// and has every acknowledged one.
    fn yields(&self, view: &SiteView, state: &WitnessState) -> bool {
        let Some(standby) = state.standby_in(view.chain.epoch) else { return false };
        let consensus = self.sites.consensus();
        let has_all = match view.pair.rules.archive_ack {
            ArchiveAck::Before => return false,
            ArchiveAck::Bounded => standby.revision >= consensus.read(Store::revision),
            ArchiveAck::After => true,
        };
        planted!(self.sites.options.buggify, KeepPermit, return false);
        has_all
            && consensus.gate().facts(view.site.chain.epoch).is_stalled(Instant::now())
            && state.shares_store() == Some(true)
            && self.sites.observations.borrow().standby_within(STANDBY_SILENCE_MAX).is_some()
    }

    fn leadership(&mut self, view: &SiteView) -> &mut LeaderTerm {
        let id = (view.chain.epoch, view.term);
        self.leadership.take_if(|leadership| leadership.id != id);
        self.leadership.get_or_insert(LeaderTerm { id, since: Instant::now(), announced: None })
    }
}

fn log_changes(last: Option<&SiteReport>, new: &SiteReport) {
    let is_unread = |report: &SiteReport| report.proof.is_some_and(|proof| !proof.is_read);
    match (last.is_some_and(|last| last.loss_ms_max.is_none()), new.loss_ms_max.is_none()) {
        (false, true) => warn!("the archive lags, so the standby will not take over"),
        (true, false) => info!("the archive has caught up; the standby is eligible again"),
        _ => {}
    }
    if is_unread(new) && !last.is_some_and(is_unread) {
        warn!("the archive lacks what the standby has written, so the standby will not take over");
    }
    if new.yields && !last.is_some_and(|last| last.yields) {
        warn!("only the standby can use the archive, so this site lets its permit expire");
    }
}
