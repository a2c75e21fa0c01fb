//! The state of the model, and what the calls of a site do to it.

use std::time::Duration;

use mainstay_kv::{ArchiveAck, Chain, DRAINING_FORMAT, FailoverMode, PAIR_FORMAT, Takeover};
use mainstay_site_roles::{
    ChainEnd, ChainEndKind, Change, Claim, EndPut, Event, Fact, LeaseStep, Phase, PrimaryLease,
    PrimaryLeaseChange, Readings, Rules, SegmentAtWitness, SharedBucketProof, SiteFacts,
    SiteReport, WitnessState, lease_step,
};

use crate::{Bug, Search};

/// The first chain, which is that of the first cluster.
pub(crate) const FIRST_CHAIN: Chain = Chain { id: 1, epoch: 1, home: 1 };

/// The id of a cluster that is restored.
pub(crate) const RESTORED: u64 = 3;

/// Versions are only compared, so the model keeps them finite: a report has this one, and each
/// write gives every copy of it the version 0.
const CURRENT: u64 = 1;

const LAG_MS_MAX: u64 = 5_000;

/// Everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) sites: [Site; 2],
    /// The options of all nodes name the first one.
    pub(crate) witnesses: [WitnessState; 2],
    pub(crate) chains: Vec<Objects>,
    /// The rules that the archive has recorded last.
    pub(crate) recorded_rules: StoredRules,
    pub(crate) is_store_away: bool,
    /// Calls that their sender has given up, and that will take effect.
    pub(crate) late: Vec<Call>,
    pub(crate) faults_left: u8,
    pub(crate) delays_left: u8,
    pub(crate) orders_left: u8,
    pub(crate) has_written: bool,
    /// An operator has overridden a safeguard, and was told the price.
    pub(crate) is_overridden: bool,
    /// A site was lost for good, and restored as a new cluster.
    pub(crate) has_restored: bool,
    /// Nobody can rule out that the primary's chain gets an END.
    pub(crate) is_end_possible: bool,
    pub(crate) has_reused_an_epoch: bool,
    /// A site has opened without entries that it was to have.
    pub(crate) has_skipped_entries: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct StoredRules {
    pub(crate) witness: Option<usize>,
    /// Rises with each change of the witness.
    pub(crate) version: u64,
    pub(crate) has_left: bool,
}

/// A chain in the store. It has a base as soon as it has a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Objects {
    pub(crate) id: u64,
    pub(crate) segments: Vec<Segment>,
    pub(crate) end: Option<ChainEnd>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Segment {
    pub(crate) rules: StoredRules,
    pub(crate) is_after_gap: bool,
}

/// The replicated state of a site, and the memory of its leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Site {
    pub(crate) cluster_id: u64,
    pub(crate) phase: Phase,
    pub(crate) chain: Chain,
    pub(crate) rules: StoredRules,
    /// The version of the rules that the other site has, or gets from the archive.
    pub(crate) archived_version: u64,
    pub(crate) next_segment: u64,
    pub(crate) has_unarchived: bool,
    /// It has acknowledged unarchived writes regardless of the lag.
    pub(crate) has_unbounded_writes: bool,
    pub(crate) has_gap: bool,
    /// The segment that ends with the entry that has closed it.
    pub(crate) closing_segment: Option<u64>,
    pub(crate) owes_switch_back: bool,
    pub(crate) is_down: bool,
    pub(crate) memory: Memory,
}

/// What a crash erases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Memory {
    pub(crate) counts_on_permit: bool,
    pub(crate) has_ended: bool,
    pub(crate) end_put: EndPut,
    pub(crate) decision: Option<Box<Decision>>,
}

/// A decision of a leader that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Decision {
    pub(crate) facts: SiteFacts,
    pub(crate) witness: Option<usize>,
    /// The site has changed since it began, so its proposals are refused.
    pub(crate) is_stale: bool,
}

/// A call that changes something.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Call {
    Change { site: usize, change: Change, is_stale: bool },
    Report { witness: usize, claim: Box<Claim> },
    End { chain: u64, number: u64, end: ChainEnd },
}

impl Default for Site {
    fn default() -> Self {
        Self::new(1, Phase::Fenced)
    }
}

impl Site {
    /// A new cluster, whose options propose the first witness.
    pub(crate) fn new(cluster_id: u64, phase: Phase) -> Self {
        Self {
            cluster_id,
            phase,
            chain: Chain { id: cluster_id, epoch: 1, home: cluster_id },
            rules: StoredRules { witness: Some(0), ..StoredRules::default() },
            archived_version: 0,
            next_segment: 1,
            has_unarchived: false,
            has_unbounded_writes: false,
            has_gap: false,
            closing_segment: None,
            owes_switch_back: false,
            is_down: false,
            memory: Memory::default(),
        }
    }

    pub(crate) fn facts(&self, search: &Search) -> SiteFacts {
        let is_sure = search.bug == Some(Bug::ReopensInDoubt);
        SiteFacts {
            cluster_id: self.cluster_id,
            store: 0,
            format: if search.bug == Some(Bug::NeverDrains) {
                PAIR_FORMAT
            } else {
                DRAINING_FORMAT
            },
            phase: self.phase,
            chain: self.chain,
            rules: self.rules.into(),
            lag_ms_max: LAG_MS_MAX,
            next_segment: self.next_segment,
            is_chain_empty: self.next_segment == 1,
            doubts_store: false,
            has_own_data: false,
            has_ended: self.memory.has_ended,
            awaits_first_write: false,
            owes_switch_back: self.owes_switch_back,
            is_overdue: false,
            is_witness_lost: false,
            end_put: if is_sure { EndPut::NotSent } else { self.memory.end_put },
            read: Readings::default(),
        }
    }

    pub(crate) const fn writes_its_chain(&self) -> bool {
        use Phase::{Deposed, Draining, HandingOver, Primary};
        matches!(self.phase, Primary | Draining(_) | HandingOver(_) | Deposed)
    }

    pub(crate) fn store_rules(&mut self, witness: Option<usize>, has_left: bool) {
        let is_moved = witness != self.rules.witness;
        let version = self.rules.version + u64::from(is_moved);
        (self.rules, self.has_unarchived) = (StoredRules { witness, version, has_left }, true);
        self.memory.counts_on_permit &= !is_moved;
    }
}

impl From<StoredRules> for Rules {
    fn from(stored: StoredRules) -> Self {
        Self {
            has_witness: stored.witness.is_some(),
            witness_version: stored.version,
            gate_version: stored.version,
            ack: ArchiveAck::Before,
            failover: FailoverMode::On,
            permit_ttl_ms: 0,
            has_left: stored.has_left,
        }
    }
}

impl Objects {
    /// The segments from the number `first` on.
    pub(crate) fn segments_from(&self, first: u64) -> impl Iterator<Item = Segment> + use<> {
        (1..)
            .zip(self.segments.clone())
            .filter(move |(number, _it)| *number >= first)
            .map(|it| it.1)
    }
}

static NO_OBJECTS: Objects = Objects { id: 0, segments: Vec::new(), end: None };

impl World {
    pub(crate) fn new() -> Self {
        let sites = [Site::new(1, Phase::Fenced), Site::new(2, Phase::Joining)];
        Self { sites, ..Self::default() }
    }

    /// Whether no call is under way.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.late.is_empty() && self.sites.iter().all(|site| site.memory.decision.is_none())
    }

    /// Erases what nobody will look at again, so that states which differ only in that are one.
    pub(crate) fn forget_the_past(&mut self) {
        if !self.is_at_rest() {
            return;
        }
        let oldest = self.sites.iter().filter(|site| site.phase != Phase::Fenced);
        let oldest = oldest.map(|site| site.chain.epoch).min().unwrap_or(0);
        for chain in &mut self.chains {
            if chain.end.is_some_and(|end| end.successor_epoch <= oldest) {
                chain.segments.clear();
                chain.end.iter_mut().for_each(|end| end.kind = ChainEndKind::Failover);
            }
        }
    }

    pub(crate) fn objects(&self, id: u64) -> &Objects {
        self.chains.iter().find(|chain| chain.id == id).unwrap_or(&NO_OBJECTS)
    }

    pub(crate) fn newest_segment(&self, id: u64) -> u64 {
        self.objects(id).segments.len() as u64
    }

    fn objects_mut(&mut self, id: u64) -> &mut Objects {
        let at = self.chains.binary_search_by_key(&id, |chain| chain.id).unwrap_or_else(|at| {
            self.chains.insert(at, Objects { id, ..Objects::default() });
            at
        });
        &mut self.chains[at]
    }

    /// Lets a call take effect; returns whether its condition held.
    pub(crate) fn apply(&mut self, call: Call, search: &Search) -> bool {
        match call {
            Call::Change { is_stale: true, .. } => return false,
            Call::Change { site, change, .. } => self.change(site, change, search),
            Call::Report { witness, claim } => return self.report(witness, *claim),
            Call::End { chain, number, end } => {
                if self.objects(chain).end.is_some() || number != self.newest_segment(chain) + 1 {
                    return false;
                }
                self.objects_mut(chain).end = Some(end);
            }
        }
        true
    }

    pub(crate) fn change(&mut self, at: usize, mut change: Change, search: &Search) {
        let before = self.sites[at].clone();
        if let (Some(Bug::NeverDrains), Phase::Draining(to)) = (search.bug, change.phase) {
            change.phase = Phase::HandingOver(to);
        }
        if name(before.phase) != name(change.phase) {
            search
                .transitions
                .lock()
                .expect("no search has panicked")
                .insert((name(before.phase), name(change.phase)));
        }
        if let Some(Event::Opened(end)) = change.event {
            if search.bug == Some(Bug::KeepsEpoch) {
                change.chain.epoch = before.chain.epoch;
            }
            self.note_opening(&before, change.chain.epoch, &end);
            self.sites[at].owes_switch_back = end.kind == ChainEndKind::Drill;
            self.sites[at].archived_version = before.rules.version;
        }
        self.is_end_possible |= change.phase.takeover().is_some();
        self.is_overridden |= change.phase == Phase::TakingOver(Takeover::Forced);
        let site = &mut self.sites[at];
        (site.phase, site.chain) = (change.phase, change.chain);
        if change.phase == Phase::Fenced {
            site.chain = Site::new(site.cluster_id, Phase::Fenced).chain;
        }
        if site.chain != before.chain {
            let decision = site.memory.decision.take();
            site.memory = Memory { decision, ..Memory::default() };
            (site.next_segment, site.closing_segment, site.has_gap) = (1, None, false);
            (site.has_unarchived, site.has_unbounded_writes) =
                (site.phase == Phase::Primary, false);
        } else if (before.phase == Phase::Primary) != (site.phase == Phase::Primary) {
            (site.has_unarchived, site.closing_segment) = (true, None);
            site.owes_switch_back = false;
        }
        site.memory.end_put = EndPut::Inherited;
        self.outdate_proposals(at);
    }

    fn note_opening(&mut self, site: &Site, epoch: u64, end: &ChainEnd) {
        let is_behind = site.next_segment <= self.newest_segment(site.chain.id);
        let is_unarchived = |other: &Site| other.chain == site.chain && other.has_unarchived;
        let is_planned = end.kind != ChainEndKind::Failover;
        self.has_skipped_entries |= site.phase != Phase::Replacing && is_behind
            || is_planned && self.sites.iter().any(is_unarchived);
        let is_reached = |other: &Site| other.writes_its_chain() && other.chain.epoch == epoch;
        self.has_reused_an_epoch |= epoch <= site.chain.epoch || self.sites.iter().any(is_reached);
        self.is_end_possible &=
            self.sites.iter().any(|it| it != site && it.phase.takeover().is_some());
    }

    pub(crate) fn outdate_proposals(&mut self, at: usize) {
        self.sites[at].memory.decision.iter_mut().for_each(|it| it.is_stale = true);
        self.late.retain(|call| !matches!(call, Call::Change { site, .. } if *site == at));
    }

    fn report(&mut self, at: usize, Claim { version, report, permit }: Claim) -> bool {
        let witness = &mut self.witnesses[at];
        if version != CURRENT && witness.primary.is_some() {
            return false;
        }
        let SiteReport { cluster_id, epoch, .. } = report;
        match permit {
            PrimaryLeaseChange::Keep => {}
            PrimaryLeaseChange::Take(_) | PrimaryLeaseChange::TakeUnlessPaused(_) => {
                witness.permit = Some(PrimaryLease { cluster_id, epoch, lease: 0, ttl_ms: 0 });
            }
            PrimaryLeaseChange::Release => witness.permit = None,
        }
        (witness.primary, witness.version) = (Some(report), CURRENT);
        self.late.retain(|call| !matches!(call, Call::Report { witness, .. } if *witness == at));
        for decision in self.sites.iter_mut().filter_map(|site| site.memory.decision.as_mut()) {
            if let Fact::Known(copy) = &mut decision.facts.read.witness
                && decision.witness == Some(at)
            {
                copy.version = 0;
            }
        }
        true
    }

    /// The archiver's step: it finds END, or writes a segment.
    pub(crate) fn archive(&mut self, at: usize) {
        let Site { chain, rules, has_gap, has_unarchived, .. } = self.sites[at];
        if !self.sites[at].writes_its_chain() || self.is_store_away {
            return;
        }
        if self.objects(chain.id).end.is_some() {
            self.sites[at].memory.has_ended = true;
        } else if has_unarchived {
            self.recorded_rules = rules;
            self.objects_mut(chain.id).segments.push(Segment { rules, is_after_gap: has_gap });
            self.is_end_possible &= self.sites.iter().any(|site| site.phase.takeover().is_some());
            let (number, site) = (self.newest_segment(chain.id), &mut self.sites[at]);
            (site.has_unarchived, site.has_unbounded_writes, site.has_gap) = (false, false, false);
            site.archived_version = rules.version;
            site.closing_segment = (site.phase != Phase::Primary).then_some(number);
        } else if rules.has_left
            && rules.witness.is_some()
            && self.sites[at].phase == Phase::Primary
        {
            self.sites[at].store_rules(None, true);
        }
    }

    /// The step about the permit; returns the call that it makes, if any.
    pub(crate) fn lease(&mut self, at: usize, search: &Search) -> Option<Call> {
        let (witness, site) = (self.sites[at].rules.witness?, &self.sites[at]);
        let (report, permit) = match lease_step(&site.facts(search), &self.witnesses[witness]) {
            LeaseStep::Renew(_) => (self.primary_report(at, search), PrimaryLeaseChange::Keep),
            LeaseStep::Take => {
                (self.primary_report(at, search), PrimaryLeaseChange::Take(Duration::ZERO))
            }
            LeaseStep::GiveBack(before) => (*before, PrimaryLeaseChange::Release),
            step @ (LeaseStep::Stop(_) | LeaseStep::Close(_)) => {
                let memory = &mut self.sites[at].memory;
                memory.counts_on_permit = false;
                memory.has_ended |= matches!(step, LeaseStep::Close(_));
                return None;
            }
            LeaseStep::Yield | LeaseStep::Idle => return None,
        };
        let state = &self.witnesses[witness];
        if permit == PrimaryLeaseChange::Keep && state.primary.as_ref() == Some(&report) {
            self.count_on_permit(at);
            return None;
        }
        let claim = Box::new(Claim { version: state.version, report, permit });
        Some(Call::Report { witness, claim })
    }

    /// What the write gate concludes from a report that the witness has taken.
    pub(crate) fn count_on_permit(&mut self, at: usize) {
        let site = &mut self.sites[at];
        let Some(state) = site.rules.witness.map(|witness| &self.witnesses[witness]) else {
            return;
        };
        let Some(last) = state.report_of(site.cluster_id, site.chain.epoch) else { return };
        site.memory.counts_on_permit = last.rules_version == site.rules.version
            && state.permit_of(site.cluster_id, site.chain.epoch).is_some();
        if site.memory.counts_on_permit && site.phase == Phase::Primary && self.is_store_away {
            site.has_unbounded_writes |= last.loss_ms_max.is_none();
            site.has_unarchived |= site.has_unbounded_writes;
        }
    }

    fn primary_report(&self, at: usize, search: &Search) -> SiteReport {
        let (site, other) = (&self.sites[at], &self.sites[1 - at]);
        let state = &self.witnesses[site.rules.witness.expect("the rules name a witness")];
        let last = state.report_of(site.cluster_id, site.chain.epoch);
        let number = self.newest_segment(site.chain.id);
        let pending_end = state.pending_end(site.chain.epoch, number);
        let pending_end = pending_end.filter(|_| search.bug != Some(Bug::ForgetsPendingEnd));
        let lags = self.is_store_away && pending_end.is_none() || site.has_unbounded_writes;
        let is_known = site.archived_version == site.rules.version;
        let reported_version = last.map_or(0, |last| last.rules_version);
        let proof =
            SharedBucketProof { cluster_id: other.cluster_id, store: 0, token: 0, is_read: true };
        SiteReport {
            cluster_id: site.cluster_id,
            epoch: site.chain.epoch,
            chain: Some(site.chain.id),
            store: Some(0),
            loss_ms_max: (!lags).then_some(LAG_MS_MAX),
            newest: (number > 0).then_some(SegmentAtWitness { number, digest: [0; 16] }),
            proof: Some(proof),
            rules_version: if is_known { site.rules.version } else { reported_version },
            pending_end,
            ..SiteReport::default()
        }
    }
}

/// The name of a phase in the picture.
pub(crate) const fn name(phase: Phase) -> &'static str {
    match phase {
        Phase::Fenced => "fenced",
        Phase::Joining => "joining",
        Phase::Primary => "primary",
        Phase::Draining(_) => "draining",
        Phase::HandingOver(_) => "handing_over",
        Phase::Deposed => "deposed",
        Phase::Filling { .. } => "filling",
        Phase::Standby => "standby",
        Phase::TakingOver(_) => "taking_over",
        Phase::Replacing => "replacing",
    }
}
