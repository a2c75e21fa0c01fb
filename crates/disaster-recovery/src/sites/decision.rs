//! Gathers the facts of one decision: those that a node has, and the reads that the state machine
//! asks for.

use std::time::Duration;

use mainstay_kv::{Chain, Store};
use mainstay_replica::write_gate::ARCHIVE_LAG_MAX;
use mainstay_site_roles::{
    EndPut, Fact, Phase, Read, Readings, Rules, SharedBucketProof, SiteFacts, Step, SuccessorChain,
    Tail, WitnessState,
};
use mainstay_world::{self as world, Instant, planted, whole_ms, with_causes};

use crate::{
    Archive, ArchiveError,
    archive::{point::RestorePoint, rules_record::RulesRecord, segment::ChainTail},
    sites::{
        SiteStepError, SiteView, Sites, fencing,
        replication::{self, StandbyReplicator},
        shared_store_proof,
    },
};

/// How long the end of the chain is searched for while an operator or an overdue change waits.
const URGENT_TAIL_MAX: Duration = Duration::from_secs(2);

/// How long the standby may take to report the revision that the primary has now.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// How often the witness is read meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One decision of a node.
pub(super) struct Decision<'a> {
    pub(super) sites: &'a Sites,
    pub(super) view: SiteView,
    pub(super) facts: SiteFacts,
    /// The segment that the fact `tail` describes, if it could be read.
    pub(super) tail: Option<ChainTail>,
    /// The leader's memory as a standby; `None` in the check of an order.
    pub(super) replicator: Option<&'a mut StandbyReplicator>,
}

impl Sites {
    /// Collects what this node already knows, as input for the state machine for role changes.
    /// Facts that need a call to the witness or the archive are added to the field `read` later.
    pub(super) fn facts(&self, view: &SiteView) -> SiteFacts {
        let replica = self.replica();
        let site = &view.site;
        let seen = self.observations.borrow();
        // The count of applied commands when this site last began to take writes.
        let sequence_at_opening = site.reopened_at().or(site.opened_at).map(|at| at.sequence);
        SiteFacts {
            cluster_id: view.identity.cluster_id,
            store: self.store_fingerprint(),
            format: replica.settings().format,
            phase: view.phase,
            chain: view.chain,
            rules: Rules::from(&*view.pair),
            lag_ms_max: whole_ms(ARCHIVE_LAG_MAX),
            next_segment: site.next_segment,
            is_chain_empty: site.next_segment == 1 && site.base.is_none(),
            doubts_store: seen.doubts_store,
            // An empty store has revision 1.
            has_own_data: replica.read(Store::revision) > 1,
            has_ended: replica.gate().facts(view.gate_epoch()).has_ended,
            awaits_first_write: sequence_at_opening == Some(replica.read(Store::sequence)),
            owes_switch_back: view.owes_switch_back(),
            // Only the leader's task tracks deadlines, and it overwrites this.
            is_overdue: false,
            is_witness_lost: seen.is_witness_lost(),
            // `Inherited` means that an END marker, which completes a switchover, may have been
            // sent to the archive. The leader's task overwrites this with what it knows.
            end_put: EndPut::Inherited,
            read: Readings::default(),
        }
    }
}

/// Turns the result of a call into a fact for the state machine; a failure keeps its message.
fn fact<T, E: std::error::Error>(result: Result<T, E>) -> Fact<T> {
    result.map_or_else(|error| Fact::Unknown(with_causes(&error)), Fact::Known)
}

impl<'a> Decision<'a> {
    /// Begins a decision about the site as it is in `view`, with the facts that take no call.
    pub(super) fn new(sites: &'a Sites, view: SiteView) -> Self {
        Self { sites, facts: sites.facts(&view), view, tail: None, replicator: None }
    }

    /// The archive of the site's chain.
    pub(super) fn archive(&self) -> Archive {
        self.sites.archive(self.view.chain.id)
    }

    /// Calls the pure function `decide` again and again, each time after reading the fact that it
    /// has asked for, until it returns a step that is not a read.
    pub(super) async fn run(&mut self, decide: impl Fn(&SiteFacts) -> Step) -> Step {
        loop {
            match decide(&self.facts) {
                Step::Read(read) => Box::pin(self.read(read)).await,
                step => return step,
            }
        }
    }

    /// Makes the call to the witness or the archive that the state machine for role changes has
    /// asked for, and adds its result or its failure to the facts of this decision. See [`Read`]
    /// for what each call finds out.
    async fn read(&mut self, read: Read) {
        let sites = self.sites;
        let archive = self.archive();
        let view = &self.view;
        let found = &mut self.facts.read;
        match read {
            Read::Witness(home) => found.witness = fact(sites.read_witness(view, home).await),
            Read::LastWitness => found.witness = fact(sites.last_witness(view)),
            Read::StandbyReport => {
                self.facts.read.standby_report = fact(self.await_standby().await)
            }
            Read::Segments => {
                // Only the leader's task has a replicator and asks for this. The check of an
                // operator's command does neither.
                let replicator = self.replicator.as_mut().expect("no order applies segments");
                found.segments = fact(replicator.follow(sites, view, found.witness.known()).await);
            }
            Read::Tail(chain) => self.facts.read.tail = fact(self.search_tail(chain).await),
            Read::LastTail => self.facts.read.tail = fact(self.archivers_tail().await),
            Read::ReportedSegment => {
                let reported =
                    found.witness.known().and_then(|witness| witness.newest_in(view.chain.epoch));
                let proofs = self.replicator.as_mut().map(|replicator| &mut replicator.proofs);
                found.reported_segment =
                    fact(shared_store_proof::find_reported(sites, view, reported, proofs).await);
            }
            Read::NewerBase => {
                found.newer_base = fact(replication::has_newer_base(sites, view).await)
            }
            Read::HasLaterChain => {
                let first_chain = sites.archive(view.chain.home);
                found.has_later_chain = fact(first_chain.has_chain_after(view.chain.epoch).await);
            }
            Read::HasSegments(id) => {
                let numbers = archive.sibling(id).segments_after(0).await;
                found.has_segments = fact(numbers.map(|numbers| !numbers.is_empty()));
            }
            Read::SuccessorChain(id) => {
                found.successor_chain = fact(successor_chain(&archive, id).await);
            }
            Read::StoreWrite => {
                found.store_write = fact(shared_store_proof::probe(sites, view).await);
            }
            Read::NameHolder => found.name_holder = fact(fencing::name_holder(sites, view).await),
            Read::PairRules(home) => {
                self.facts.read.pair_rules = fact(self.adopt_rules(home).await)
            }
            Read::NewestChain(home) => {
                let newest = fencing::newest_chain(sites, view, home, found.witness.known()).await;
                found.newest_chain = fact(newest);
            }
        }
        // This is a deliberate bug, which only the simulator can enable.
        planted!(sites.options.buggify, TakeoverUnproven, self.pretend_shared_archive());
    }

    /// A bug that the simulator can plant: it alters the facts as if both sites had proven that they
    /// use the same archive.
    fn pretend_shared_archive(&mut self) {
        let SiteFacts { cluster_id, store, .. } = self.facts;
        if let Fact::Known(WitnessState { primary: Some(report), .. }) =
            &mut self.facts.read.witness
        {
            report.proof = Some(SharedBucketProof { cluster_id, store, token: 0, is_read: true });
            report.newest = None;
            self.facts.doubts_store = false;
        }
    }

    /// Remembers the newest archive segment for the later steps of this decision. `found` is `None`
    /// if the segment `number` is missing or damaged.
    ///
    /// Returns a summary for the state machine. There, `end` is set if the segment is an END
    /// marker, which names the next primary. `is_at_closing` says whether the segment ends with the
    /// log entry by which this site stopped taking writes.
    pub(super) fn note_tail(&mut self, number: u64, found: Option<ChainTail>) -> Tail {
        let is_at_closing = match (&found, self.view.site.closing_entry()) {
            (Some(tail), Some(closing)) => tail.to.is_same_entry(&RestorePoint::from(closing)),
            _ => false,
        };
        let end = found.as_ref().and_then(|tail| tail.end);
        self.tail = found;
        Tail { number, end, is_at_closing }
    }

    /// Searches the object store for the newest segment of `chain`. The search has a time limit if the
    /// change of role is overdue, or if an operator waits for the check of an order.
    async fn search_tail(&mut self, chain: Chain) -> Result<Tail, SiteStepError> {
        let archive = self.sites.archive(chain.id);
        // Only the check of an operator's command runs without a replicator.
        let checks_order = self.replicator.is_none();
        let is_urgent = self.facts.is_overdue || checks_order;
        // The limit allows for the latency of 4 calls to the object store.
        let time_limit = self.sites.with_store_calls(URGENT_TAIL_MAX, 4);
        let search = async {
            let Some(newest) = archive.read_newest().await? else {
                // Segments are numbered from 1, so 0 stands for an empty chain.
                return Ok(self.note_tail(0, None));
            };
            let found =
                newest.content.ok().map(|(segment, digest)| ChainTail::of(&segment, digest));
            Ok(self.note_tail(newest.number, found))
        };
        if !is_urgent {
            return search.await;
        }
        world::timeout(time_limit, search).await.unwrap_or_else(|_elapsed| {
            Err(SiteStepError::Blocked("the archive does not respond".to_owned()))
        })
    }

    /// The newest segment that this site has archived, as the node's archiver task knows it.
    ///
    /// It fails while the archiver reports an error. After an abandoned switchover, it also fails
    /// until the log entry that resumed writes (`reopened_at`) is archived. Neither applies if the
    /// segment is an END marker, because nothing can follow that.
    async fn archivers_tail(&mut self) -> Result<Tail, SiteStepError> {
        let archiver = self.sites.archiver();
        let reopened_at = self.view.site.reopened_at();
        let archived_to =
            archiver.shared.state.borrow().tail_of(self.view.chain.id).map(|tail| tail.to);
        let may_lack_reopening = reopened_at
            .is_some_and(|entry| archived_to.is_none_or(|to| to.position.index < entry.index));
        if may_lack_reopening {
            // The archiver of a node that does not lead may not have seen the newest segment, so it
            // is asked to check the archive again.
            archiver.take_inventory().await;
        }
        let state = archiver.shared.state.borrow().clone();
        let tail = state.tail_of(self.view.chain.id);
        let has_ended = tail.is_some_and(|tail| tail.end.is_some());
        if !has_ended {
            if let Some(why) = &state.status.error {
                return Err(SiteStepError::Blocked(why.clone()));
            }
            if let (Some(tail), Some(reopening)) = (tail, reopened_at)
                && tail.to.position.index < reopening.index
            {
                let why = "the archive still lacks the end of the last switchover";
                return Err(SiteStepError::Blocked(why.to_owned()));
            }
        }
        Ok(self.note_tail(tail.map_or(0, |tail| tail.number), tail.cloned()))
    }

    /// Before a switchover, polls the witness for a few seconds until the standby makes a new report
    /// that shows it ready to take over at this site's current revision. Returns whether it has.
    async fn await_standby(&mut self) -> Result<bool, SiteStepError> {
        let chain = self.view.chain;
        let old_report = self.facts.read.witness.known().and_then(|state| state.standby.clone());
        let revision = self.sites.replica().read(Store::revision);
        let deadline = Instant::now() + self.sites.with_store_calls(CATCH_UP_MAX, 4);
        let mut has_caught_up = false;
        while !has_caught_up && Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let state = self.sites.read_witness(&self.view, chain.home).await?;
            let target = state.switchover_target(self.facts.cluster_id, chain.epoch);
            has_caught_up = state.standby != old_report
                && target.is_some_and(|standby| standby.revision >= revision);
            self.facts.read.witness = Fact::Known(state);
        }
        Ok(has_caught_up)
    }

    /// Makes a new cluster use the witness of the existing pair of sites `home`. The cluster takes
    /// no writes yet and has no replicated settings (rules), so it reads the pair's rules from the
    /// archive. An earlier Mainstay version records none, and then this node's options still apply.
    async fn adopt_rules(&mut self, home: u64) -> Result<(), ArchiveError> {
        let recorded = RulesRecord::newest(&self.archive(), home).await?;
        self.sites.observations.send_modify(|seen| seen.note_recorded_rules(recorded));
        // `view()` merges the recorded settings in, so a fresh view has them.
        if let Some(new_view) = self.sites.view().filter(|view| view.phase != Phase::Primary) {
            self.view.pair = new_view.pair;
            self.view.witness = new_view.witness;
        }
        self.facts.rules = Rules::from(&*self.view.pair);
        self.facts.is_witness_lost = self.sites.observations.borrow().is_witness_lost();
        Ok(())
    }
}

/// Finds out how this site can get from its `own` chain of archive segments to the chain `id` of a
/// new primary:
/// - `AfterEnd`: by following the END marker that closes its own chain.
/// - `WithoutEnd`: only by loading a base backup of the new primary.
/// - `Missing`: not at all.
async fn successor_chain(own: &Archive, id: u64) -> Result<SuccessorChain, ArchiveError> {
    // A takeover writes the END marker before any base backup. Reading in the opposite order means
    // that a concurrent takeover cannot look like a backup without a marker.
    let has_base = !own.sibling(id).bases().await?.is_empty();
    Ok(match (own.end().await?, has_base) {
        (Some(_end), _) => SuccessorChain::AfterEnd,
        (None, true) => SuccessorChain::WithoutEnd,
        (None, false) => SuccessorChain::Missing,
    })
}
