//! Gathers the facts of one decision: those that a node has, and the reads that the state machine
//! asks for.

use std::time::Duration;

use mainstay_kv::{Chain, Store};
use mainstay_replica::write_gate::ARCHIVE_LAG_MAX;
use mainstay_roles::{
    EndPut, Fact, Phase, Read, Readings, Rules, SiteFacts, Step, SuccessorChain, Tail, WitnessState,
};
use mainstay_world::{self as world, Instant, planted, whole_ms, with_causes};

use crate::{
    Archive, ArchiveError,
    archive::{point::RestorePoint, rules_record::RulesRecord, tail::ChainTail},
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
    /// The facts that take no call, without the memory of a leader.
    pub(super) fn facts(&self, view: &SiteView) -> SiteFacts {
        let (consensus, site, seen) = (self.consensus(), &view.site, self.observations.borrow());
        let opened_with = site.reopened_at().or(site.opened_at).map(|at| at.sequence);
        SiteFacts {
            cluster_id: view.identity.cluster_id,
            store: self.store(),
            format: consensus.settings().format,
            phase: view.phase,
            chain: view.chain,
            rules: Rules::from(&*view.pair),
            lag_ms_max: whole_ms(ARCHIVE_LAG_MAX),
            next_segment: site.next_segment,
            is_chain_empty: site.next_segment == 1 && site.base.is_none(),
            doubts_store: seen.doubts_store,
            has_own_data: consensus.read(Store::revision) > 1,
            has_ended: consensus.gate().facts(site.chain.epoch).has_ended,
            awaits_first_write: opened_with == Some(consensus.read(Store::sequence)),
            owes_switch_back: view.owes_switch_back(),
            is_overdue: false,
            is_witness_lost: seen.is_witness_lost(),
            end_put: EndPut::Inherited,
            read: Readings::default(),
        }
    }
}

fn fact<T, E: std::error::Error>(result: Result<T, E>) -> Fact<T> {
    result.map_or_else(|error| Fact::Unknown(with_causes(&error)), Fact::Known)
}

impl<'a> Decision<'a> {
    pub(super) fn new(sites: &'a Sites, view: SiteView) -> Self {
        Self { sites, facts: sites.facts(&view), view, tail: None, replicator: None }
    }

    /// The archive of the site's chain.
    pub(super) fn archive(&self) -> Archive {
        self.sites.archive(self.view.chain.id)
    }

    /// Reads what `decide` asks for, and returns its first step that is no read.
    pub(super) async fn run(&mut self, decide: impl Fn(&SiteFacts) -> Step) -> Step {
        loop {
            match decide(&self.facts) {
                Step::Read(read) => Box::pin(self.read(read)).await,
                step => return step,
            }
        }
    }

    async fn read(&mut self, read: Read) {
        let (sites, archive) = (self.sites, self.archive());
        let (view, found) = (&self.view, &mut self.facts.read);
        match read {
            Read::Witness(home) => found.witness = fact(sites.read_witness(view, home).await),
            Read::LastWitness => found.witness = fact(sites.last_witness(view)),
            Read::StandbyReport => {
                self.facts.read.standby_report = fact(self.await_standby().await)
            }
            Read::Segments => {
                let replicator = self.replicator.as_mut().expect("no order applies segments");
                found.segments = fact(replicator.follow(sites, view, found.witness.known()).await);
            }
            Read::Tail(chain) => self.facts.read.tail = fact(self.search_tail(chain).await),
            Read::LastTail => self.facts.read.tail = fact(self.archivers_tail().await),
            Read::ReportedSegment => {
                let reported = found.witness.known().and_then(|it| it.newest_in(view.chain.epoch));
                let proofs = self.replicator.as_mut().map(|it| &mut it.proofs);
                found.reported_segment =
                    fact(shared_store_proof::find(sites, view, reported, proofs).await);
            }
            Read::NewerBase => {
                found.newer_base = fact(replication::has_newer_base(sites, view).await)
            }
            Read::HasLaterChain => {
                let first = sites.archive(view.chain.home);
                found.has_later_chain = fact(first.has_chain_after(view.chain.epoch).await);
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
        planted!(sites.options.buggify, TakeoverUnproven, {
            if let Fact::Known(WitnessState { primary: Some(last), .. }) =
                &mut self.facts.read.witness
            {
                let (cluster_id, store) = (self.facts.cluster_id, self.facts.store);
                let proof = mainstay_roles::SharedBucketProof {
                    cluster_id,
                    store,
                    token: 0,
                    is_read: true,
                };
                (last.proof, last.newest, self.facts.doubts_store) = (Some(proof), None, false);
            }
        });
    }

    /// Notes the segment `number`, which is `found` unless it is missing or damaged.
    pub(super) fn note_tail(&mut self, number: u64, found: Option<ChainTail>) -> Tail {
        let closed_at = self.view.site.closed_at.filter(|_at| self.view.site.is_closed());
        let is_at_closing = found
            .as_ref()
            .zip(closed_at)
            .is_some_and(|(tail, closed_at)| tail.to.is_same_entry(&RestorePoint::from(closed_at)));
        let tail = Tail { number, end: found.as_ref().and_then(|it| it.end), is_at_closing };
        self.tail = found;
        tail
    }

    async fn search_tail(&mut self, chain: Chain) -> Result<Tail, SiteStepError> {
        let archive = self.sites.archive(chain.id);
        let search = async {
            let number = archive.newest_segment(0).await?.unwrap_or(0);
            Ok::<_, ArchiveError>((number, readable_segment(&archive, number).await?))
        };
        let (number, found) = if self.facts.is_overdue || self.replicator.is_none() {
            let found = world::timeout(self.sites.with_store_calls(URGENT_TAIL_MAX, 4), search);
            let silent =
                |_elapsed| SiteStepError::Blocked("the archive does not respond".to_owned());
            found.await.map_err(silent)??
        } else {
            search.await?
        };
        Ok(self.note_tail(number, found))
    }

    async fn archivers_tail(&mut self) -> Result<Tail, SiteStepError> {
        let (archiver, reopened_at) = (self.sites.archiver(), self.view.site.reopened_at());
        if reopened_at.is_some() {
            // A node that does not lead may not have seen the newest segment.
            archiver.take_inventory().await;
        }
        let state = archiver.shared.state.borrow().clone();
        let tail = state.tail.filter(|_tail| state.status.chain == self.view.chain.id);
        let why = match &tail {
            Some(tail) if tail.end.is_some() => None,
            Some(tail) if reopened_at.is_some_and(|at| tail.to.position.index < at.index) => {
                state.status.error.or_else(|| {
                    Some("the archive still lacks the end of the last switchover".to_owned())
                })
            }
            _ => state.status.error,
        };
        why.map_or(Ok(()), |why| Err(SiteStepError::Blocked(why)))?;
        Ok(self.note_tail(tail.as_ref().map_or(0, |tail| tail.number), tail))
    }

    /// Waits for a new report of a standby that has this site's revision, and that has been checked.
    async fn await_standby(&mut self) -> Result<bool, SiteStepError> {
        let (sites, chain) = (self.sites, self.view.chain);
        let old = self.facts.read.witness.known().and_then(|state| state.standby.clone());
        let revision = sites.consensus().read(Store::revision);
        let deadline = Instant::now() + sites.with_store_calls(CATCH_UP_MAX, 4);
        let mut is_current = false;
        while !is_current && Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let state = sites.read_witness(&self.view, chain.home).await?;
            is_current = state.standby != old
                && state.standby_in(chain.epoch).is_some_and(|it| it.revision >= revision)
                && state.shares_store() == Some(true)
                && state.permit_of(self.facts.cluster_id, chain.epoch).is_some();
            self.facts.read.witness = Fact::Known(state);
        }
        Ok(is_current)
    }

    /// Goes by the recorded rules of the pair `home` from now on. A primary of an earlier release
    /// records none, which leaves this node's options.
    async fn adopt_rules(&mut self, home: u64) -> Result<(), ArchiveError> {
        let recorded = RulesRecord::newest(&self.archive(), home).await?;
        self.sites.observations.send_modify(|seen| seen.note_recorded_rules(recorded));
        if let Some(now) = self.sites.view().filter(|now| now.phase != Phase::Primary) {
            (self.view.pair, self.view.witness) = (now.pair, now.witness);
        }
        self.facts.rules = Rules::from(&*self.view.pair);
        self.facts.is_witness_lost = self.sites.observations.borrow().is_witness_lost();
        Ok(())
    }
}

/// The segment `number`; `None` if it is missing or damaged. A store that does not respond proves
/// neither.
pub(super) async fn readable_segment(
    archive: &Archive,
    number: u64,
) -> Result<Option<ChainTail>, ArchiveError> {
    match archive.segment(number).await {
        Ok(found) => Ok(found.map(|(segment, digest)| ChainTail::of(&segment, digest))),
        Err(ArchiveError::Object { .. } | ArchiveError::Missing { .. }) => Ok(None),
        Err(error @ ArchiveError::Store { .. }) => Err(error),
    }
}

async fn successor_chain(own: &Archive, id: u64) -> Result<SuccessorChain, ArchiveError> {
    // END is older than any base after it.
    let has_base = !own.sibling(id).bases().await?.is_empty();
    Ok(match (own.end().await?, has_base) {
        (Some(_end), _) => SuccessorChain::AfterEnd,
        (None, true) => SuccessorChain::WithoutEnd,
        (None, false) => SuccessorChain::Missing,
    })
}
