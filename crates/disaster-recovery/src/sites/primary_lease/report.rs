//! The report of the primary's leader, from which the standby learns whether it may take over.
//!
//! It says whether the lag of the archive is bounded, which segment is the newest, and whether the
//! standby's object was found. The witness learns of anything that makes the standby ineligible
//! before the primary acknowledges a write on the strength of it.

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{ARCHIVE_LAG_MAX, ArchiveAck};
use mainstay_kv::Store;
use mainstay_world::{self as world, Instant, whole_ms};
use tracing::{info, warn};

use crate::{
    archive::object_names::ObjectNames,
    sabotage,
    sites::{
        SiteView, Sites,
        witness::{
            PrimaryPermit, PrimaryPermitChange, SegmentAtWitness, SharedBucketProof, SiteReport,
            Witness, WitnessError, WitnessState,
        },
    },
};

/// The lag at which the standby is marked ineligible, early enough for writes not to wait.
const LAG_TO_MARK: Duration = Duration::from_secs(3);

/// How long reading the standby's object may delay a report.
const PROOF_TIMEOUT: Duration = Duration::from_millis(700);

/// For how long a report of the standby shows that it can use the archive.
const STANDBY_FRESH: Duration = Duration::from_secs(2);

pub(super) struct PrimaryReporter {
    sites: Sites,
    witness: Arc<dyn Witness>,
    leadership: Option<LeaderTerm>,
    /// Until when this node has acknowledged writes regardless of the lag.
    unbounded_until: Option<Instant>,
    /// The time in the standby's last report, and when this node saw that change.
    standby: (u64, Option<Instant>),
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
    pub(super) fn new(sites: Sites, witness: Arc<dyn Witness>) -> Self {
        Self { sites, witness, leadership: None, unbounded_until: None, standby: (0, None) }
    }

    /// Takes the permit anew if its time to live is not the configured one, as soon as no node can
    /// be counting on the longer of the two.
    pub(super) fn change_of_permit(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        held: Option<PrimaryPermit>,
    ) -> PrimaryPermitChange {
        let ttl = self.sites.options.permit_ttl;
        let is_announced =
            state.report_of(view.identity.cluster_id, view.chain.epoch).is_some_and(|last| {
                (last.term, last.permit_ttl_ms) == (view.term, Some(whole_ms(ttl)))
            });
        let announced = &mut self.leadership(view).announced;
        *announced = is_announced.then(|| announced.unwrap_or_else(Instant::now));
        match held.map(|permit| Duration::from_millis(permit.ttl_ms)).zip(*announced) {
            Some((old, since)) if old != ttl && since.elapsed() > 2 * old => {
                PrimaryPermitChange::Take(ttl)
            }
            _ => PrimaryPermitChange::Keep,
        }
    }

    /// Replaces the primary's report, and returns whether that succeeded.
    ///
    /// The witness learns that the lag is unbounded before the gate relies on it, and that it is
    /// bounded again after everything that was acknowledged meanwhile is archived.
    pub(super) async fn report(
        &mut self,
        view: &SiteView,
        state: &WitnessState,
        permit: PrimaryPermitChange,
    ) -> Result<bool, WitnessError> {
        assert!(view.is_leader, "only the leader reports");
        let last = state.report_of(view.identity.cluster_id, view.chain.epoch);
        if last.is_some_and(|last| last.term > view.term) {
            return Ok(false);
        }
        let shared = Arc::clone(&self.sites.options.archiver.shared);
        let proof = self.check_proof(view, state, last).await;
        let (store_change, tail) = {
            let archiver = shared.state.borrow();
            let tail =
                archiver.tail.as_ref().filter(|_tail| archiver.status.chain == view.chain.id);
            let tail =
                tail.map(|tail| SegmentAtWitness { number: tail.number, digest: tail.digest });
            (archiver.store_change, tail)
        };
        let hides_change = sabotage::hides_store_change(&self.sites.options.buggify);
        let proof = proof.filter(|_proof| store_change.is_none() || hides_change);
        let (lags, loss_ms_max) = self.loss_bound(view, last);
        let report = SiteReport {
            loss_ms_max,
            // The last of equal ones is taken.
            newest: last
                .and_then(|last| last.newest)
                .into_iter()
                .chain(tail)
                .max_by_key(|s| s.number),
            proof,
            permit_ttl_ms: Some(whole_ms(self.sites.options.permit_ttl)),
            yields: permit == PrimaryPermitChange::Keep && self.yields(view, state),
            ..self.sites.report(view)
        };
        if !self
            .witness
            .report_primary(view.chain.home, state.version, report.clone(), permit)
            .await?
        {
            return Ok(false);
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
        Ok(true)
    }

    /// Whether writes are to be acknowledged regardless of the lag, and the bound of a loss.
    fn loss_bound(&mut self, view: &SiteView, last: Option<&SiteReport>) -> (bool, Option<u64>) {
        let (gate, epoch) = (self.sites.consensus().gate().clone(), view.site.chain.epoch);
        let (facts, ack) = (gate.facts(epoch), gate.rules().ack);
        let was_marked = last.is_some_and(|last| last.loss_ms_max.is_none());
        let (lag, led_for) =
            (facts.lag(view.term, Instant::now()), self.leadership(view).since.elapsed());
        let lags = ack == ArchiveAck::Before
            && lag.map_or(was_marked || led_for > LAG_TO_MARK, |lag| lag > LAG_TO_MARK);
        if !lags && facts.unbounded_in.is_some() {
            gate.note(epoch, |facts| facts.unbounded_in = None);
            self.unbounded_until = Some(Instant::now());
        }
        let has_caught_up =
            lag.is_some() && facts.archived_until.map(|(_term, at)| at) >= self.unbounded_until;
        let is_marked = lags || was_marked && !has_caught_up;
        let bound = if ack == ArchiveAck::After { Duration::ZERO } else { ARCHIVE_LAG_MAX };
        (lags, (!is_marked).then_some(whole_ms(bound)))
    }

    /// What this site has found of the standby's object; reads one that is new.
    async fn check_proof(
        &self,
        view: &SiteView,
        state: &WitnessState,
        last: Option<&SiteReport>,
    ) -> Option<SharedBucketProof> {
        let is_same_store = |last: &&SiteReport| {
            last.store == Some(self.sites.store())
                || sabotage::hides_store_change(&self.sites.options.buggify)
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
        let name = ObjectNames::new(view.chain.home).proof(written.token);
        match world::timeout(PROOF_TIMEOUT, self.sites.archive(view.chain.id).has_marker(&name))
            .await
        {
            Ok(Ok(is_read)) => Some(SharedBucketProof { is_read, ..written }),
            _unknown => known,
        }
    }

    /// Whether this site refuses writes for want of the archive, while the standby could take them
    /// and has every acknowledged one.
    fn yields(&mut self, view: &SiteView, state: &WitnessState) -> bool {
        let Some(standby) = state.standby_in(view.chain.epoch) else { return false };
        if self.standby.0 != standby.wall_ms {
            self.standby = (standby.wall_ms, (self.standby.0 != 0).then(Instant::now));
        }
        let consensus = self.sites.consensus();
        let has_all = match consensus.gate().rules().ack {
            ArchiveAck::Before => return false,
            ArchiveAck::Bounded => standby.revision >= consensus.read(Store::revision),
            ArchiveAck::After => true,
        };
        has_all
            && consensus.gate().facts(view.site.chain.epoch).is_stalled(Instant::now())
            && state.shares_store() == Some(true)
            && self.standby.1.is_some_and(|at| at.elapsed() < STANDBY_FRESH)
            && !sabotage::keeps_permit(&self.sites.options.buggify)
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
