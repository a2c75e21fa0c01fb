//! The write gate: whether this site may append entries, and when it may acknowledge them.
//!
//! A site that another one can replace has two ways to know that it is still the primary. While it
//! holds the *permit*, no other site opens, so it acknowledges an entry as soon as that is applied.
//! Without the permit it acknowledges an entry when the *chain* holds it: a successor applies
//! everything in the chain, so that is safe without any clock. With neither, the gate is closed.
//!
//! It is also closed at a cluster that is *fenced*, because another one holds its site's name, at
//! one that is *forked*, because it would hand out revisions and fencing tokens a second time, and
//! at a node whose options do not suffice for the stored rules.
//!
//! The rules are those of the store. Until some are stored, the node's own options count, or the rules
//! that a restored cluster inherits.
//!
//! The leader asks the gate for every batch, whoever proposed it, and again for every outcome.
//! Disaster recovery supplies the facts; this module only draws the conclusions.

use std::{sync::Arc, time::Duration};

use mainstay_kv::{ArchiveAck, Command, Pair, PairRules, Proposal, Site, SiteCommand};
use mainstay_world::Instant;
use tokio::sync::watch;

use crate::proposed_options::{LeadObstacle, ProposedOptions};

/// The longest time span of acknowledged writes that the chain may lack.
pub const ARCHIVE_LAG_MAX: Duration = Duration::from_secs(5);

/// How long a check of the chain that found no END keeps the gate open.
const CONTACT_VALID: Duration = Duration::from_secs(5);

/// How long before the permit ends a node begins to check the chain instead.
const PERMIT_MARGIN: Duration = Duration::from_millis(1_500);

/// The rules of the gate. With the default, it is open while the site is the primary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteGateConfig {
    /// When a write is acknowledged.
    pub ack: ArchiveAck,
    /// Whether there is a witness, and so a permit.
    pub has_witness: bool,
    /// Whether another site is known that may take over, with a witness or without.
    pub is_paired: bool,
    /// The time to live of the permit, if there is one.
    pub permit_ttl: Option<Duration>,
    /// The [`Pair::gate_version`] of these rules; 0 if they are the node's own options.
    pub version: u64,
    /// Why this node cannot follow the rules.
    pub obstacle: Option<LeadObstacle>,
    /// Whether a new cluster is to become a standby, and takes no writes until then.
    pub begins_as_standby: bool,
}

/// What this node knows of one epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteGateState {
    epoch: u64,
    /// The chain has an END.
    pub has_ended: bool,
    /// Another cluster holds the name of this site, or that is not ruled out yet.
    pub is_fenced: bool,
    /// The chain or the witness knows entries of this cluster that it does not have.
    pub is_forked: bool,
    /// Since when this node's archiver has not completed a cycle.
    pub stalled_since: Option<Instant>,
    /// Until when the site holds the permit.
    pub permit_until: Option<Instant>,
    /// The [`WriteGateConfig::version`] in the report that the witness had with that permit.
    pub permit_version: u64,
    /// Until when another site is taken to hold it.
    pub denied_until: Option<Instant>,
    /// When the last call began that showed a chain without END.
    pub contact_at: Option<Instant>,
    /// The chain holds everything up to this sequence.
    pub archived: u64,
    /// An automatic failover keeps everything up to this sequence: it is archived, or the standby is
    /// ineligible until it is.
    pub kept: u64,
    /// The highest sequence whose acknowledgement has waited for the chain.
    pub awaited: u64,
    /// A term in which this node led, and a time before which all writes are in the chain.
    pub archived_until: Option<(u64, Instant)>,
    /// The term in which this node, as the leader, told the witness that the lag is unbounded.
    pub unbounded_in: Option<u64>,
    /// On a standby: the primary's wall clock at a time when it had no entries that this node
    /// lacks.
    pub current_as_of_ms: u64,
}

/// An applied entry that is to be acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct PendingWriteAck {
    /// The term in which it was appended.
    pub term: u64,
    /// The store's sequence after it.
    pub sequence: u64,
    /// Whether it must survive any automatic failover.
    pub is_barrier: bool,
}

/// The rules in force on a node.
#[derive(Debug, Clone)]
pub struct RulesInForce {
    /// The stored rules, or with version 0 those that the node has inherited or its options propose.
    pub pair: Arc<Pair>,
    /// What they mean for the gate.
    pub gate: WriteGateConfig,
    /// The [`Site::changes`] for which that was derived.
    site_changes: u64,
    /// Whether `pair` is inherited, and so stays until rules are stored.
    is_inherited: bool,
}

/// The gate of a node; clones share it.
#[derive(Debug, Clone)]
pub struct WriteGate {
    options: Arc<ProposedOptions>,
    rules: Arc<watch::Sender<RulesInForce>>,
    facts: Arc<watch::Sender<WriteGateState>>,
}

impl Default for WriteGate {
    fn default() -> Self {
        Self::new(ProposedOptions::default(), false)
    }
}

impl RulesInForce {
    fn of(
        options: &ProposedOptions,
        pair: Arc<Pair>,
        site: &Site,
        begins_as_standby: bool,
    ) -> Self {
        let stored = Some(&pair).filter(|pair| pair.version > 0);
        let has_witness = pair.rules.witness.is_some();
        let gate = WriteGateConfig {
            ack: pair.rules.archive_ack,
            has_witness,
            is_paired: pair.rules.is_paired(),
            permit_ttl: has_witness.then(|| Duration::from_millis(pair.rules.permit_ttl_ms)),
            version: pair.gate_version,
            obstacle: stored.and_then(|pair| LeadObstacle::of(&options.pair, &pair.rules, site)),
            begins_as_standby,
        };
        Self { pair, gate, site_changes: site.changes, is_inherited: false }
    }
}

/// Rules that are in force although they are not stored.
fn unstored(rules: PairRules) -> Arc<Pair> {
    Arc::new(Pair { version: 0, gate_version: 0, witness_version: 0, rules })
}

impl WriteGate {
    /// The gate of a node with these options, which knows nothing yet.
    #[must_use]
    pub fn new(options: ProposedOptions, begins_as_standby: bool) -> Self {
        let proposed = unstored(PairRules::proposed_by(&options.pair));
        let rules = RulesInForce::of(&options, proposed, &Site::default(), begins_as_standby);
        let rules = Arc::new(watch::Sender::new(rules));
        Self { options: Arc::new(options), rules, facts: Arc::default() }
    }

    /// The options of this node.
    #[must_use]
    pub const fn options(&self) -> &Arc<ProposedOptions> {
        &self.options
    }

    /// The rules of the gate.
    #[must_use]
    pub fn rules(&self) -> WriteGateConfig {
        self.rules.borrow().gate
    }

    /// The stored rules of the pair, or else those that this node's options propose.
    #[must_use]
    pub fn pair(&self) -> Arc<Pair> {
        Arc::clone(&self.rules.borrow().pair)
    }

    /// The stored rules of the pair, if there are any.
    #[must_use]
    pub fn stored_pair(&self) -> Option<Arc<Pair>> {
        Some(self.pair()).filter(|pair| pair.version > 0)
    }

    /// The rules, to wait for changes.
    #[must_use]
    pub fn rule_changes(&self) -> watch::Receiver<RulesInForce> {
        self.rules.subscribe()
    }

    /// Takes the rules from the store, after each applied batch.
    pub fn follow(&self, stored: Option<&Arc<Pair>>, site: &Site) {
        {
            let rules = self.rules.borrow();
            let is_same = stored.map_or(rules.pair.version == 0, |it| Arc::ptr_eq(it, &rules.pair));
            if is_same && rules.site_changes == site.changes {
                return;
            }
        }
        self.rules.send_modify(|rules| {
            let is_inherited = rules.is_inherited && stored.is_none();
            let pair = match stored {
                Some(stored) => Arc::clone(stored),
                None if is_inherited => Arc::clone(&rules.pair),
                None => unstored(PairRules::proposed_by(&self.options.pair)),
            };
            let next = RulesInForce::of(&self.options, pair, site, rules.gate.begins_as_standby);
            *rules = RulesInForce { is_inherited, ..next };
        });
    }

    /// Puts the rules that a restored cluster has inherited in force, unless rules are stored.
    pub fn inherit(&self, inherited: PairRules) {
        self.rules.send_if_modified(|rules| {
            if rules.pair.version > 0 || rules.pair.rules == inherited {
                return false;
            }
            // The site matters only for stored rules.
            let (pair, site) = (unstored(inherited), Site::default());
            let next = RulesInForce::of(&self.options, pair, &site, rules.gate.begins_as_standby);
            *rules = RulesInForce { is_inherited: true, site_changes: rules.site_changes, ..next };
            true
        });
    }

    /// What is known of `epoch`, which is that of [`Site::chain`]. An earlier epoch has ended.
    #[must_use]
    pub fn facts(&self, epoch: u64) -> WriteGateState {
        match *self.facts.borrow() {
            facts if facts.epoch == epoch => facts,
            other => WriteGateState {
                epoch,
                has_ended: epoch < other.epoch,
                ..WriteGateState::default()
            },
        }
    }

    /// Changes what is known of `epoch`, unless a later one has begun.
    ///
    /// # Panics
    /// If `change` alters the epoch, or undoes its end.
    pub fn note(&self, epoch: u64, change: impl FnOnce(&mut WriteGateState)) {
        self.facts.send_if_modified(|facts| {
            let before = *facts;
            if epoch > facts.epoch {
                *facts = WriteGateState { epoch, ..WriteGateState::default() };
            }
            if epoch == facts.epoch {
                let had_ended = facts.has_ended;
                change(facts);
                assert_eq!(
                    facts.epoch, epoch,
                    "what is known of one epoch is never taken for another"
                );
                assert!(facts.has_ended || !had_ended, "an epoch that has ended stays so");
            }
            *facts != before
        });
    }

    /// The facts of the newest epoch, to wait for changes.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<WriteGateState> {
        self.facts.subscribe()
    }

    /// Whether the gate depends on checks of the chain now, or soon will.
    #[must_use]
    pub fn needs_contact(&self, epoch: u64) -> bool {
        let facts = self.facts(epoch);
        facts.is_awaited() || self.rules().lacks_permit(&facts, Instant::now() + PERMIT_MARGIN)
    }

    /// Whether the commands of clients, lease expiry and compaction may be appended.
    pub fn is_open(&self, site: &Site) -> bool {
        let rules = self.rules();
        rules.is_primary(site) && rules.is_open(&self.facts(site.chain.epoch), Instant::now())
    }
}

impl WriteGateState {
    /// Whether the history goes on elsewhere, or may, so that no rule lets this cluster write.
    const fn forbids_writes(&self) -> bool {
        self.has_ended || self.is_fenced || self.is_forked
    }

    /// Whether an acknowledgement waits for the chain.
    #[must_use]
    pub const fn is_awaited(&self) -> bool {
        self.awaited > self.archived && !self.has_ended
    }

    /// Whether the archiver has been failing or waiting for the store for too long to take writes.
    #[must_use]
    pub fn is_stalled(&self, now: Instant) -> bool {
        self.stalled_since.is_some_and(|since| now.since(since) >= CONTACT_VALID)
    }

    /// For how long writes may have been waiting for the chain; `None` unless this node has caught
    /// up with archiving as the leader of `term`.
    #[must_use]
    pub fn lag(&self, term: u64, now: Instant) -> Option<Duration> {
        self.archived_until.filter(|(led, _at)| *led == term).map(|(_led, at)| now.since(at))
    }
}

impl WriteGateConfig {
    /// Whether `site` is the primary, and not a new cluster that is about to become a standby.
    #[must_use]
    pub const fn is_primary(self, site: &Site) -> bool {
        site.is_primary() && !(self.begins_as_standby && site.changes == 0)
    }

    /// Whether the site may assume that no other one is open. Without a witness, only an operator
    /// opens one.
    fn has_permit(self, facts: &WriteGateState, now: Instant) -> bool {
        // Until a change of the rules is reported, the standby goes by the earlier ones.
        let is_held = facts.permit_until.is_some_and(|until| now < until)
            && facts.permit_version == self.version;
        // A site that has just started may have been replaced meanwhile, which only the chain shows.
        let has_checked = !self.is_paired || facts.contact_at.is_some() || facts.is_stalled(now);
        let is_allowed =
            if self.has_witness { is_held } else { self.ack != ArchiveAck::After && has_checked };
        is_allowed && !facts.forbids_writes() && !self.is_obstructed()
    }

    /// Whether writes depend on an archive that this node cannot use. Those of a cluster alone with
    /// [`ArchiveAck::Before`] never do.
    fn is_obstructed(self) -> bool {
        self.obstacle.is_some() && (self.is_paired || self.ack != ArchiveAck::Before)
    }

    fn lacks_permit(self, facts: &WriteGateState, now: Instant) -> bool {
        self.has_witness && !self.has_permit(facts, now)
    }

    /// For how long another site may have been open without this one knowing: not at all with the
    /// permit, and otherwise since the last check of the chain. `None` if there was no check.
    pub fn time_unconfirmed(self, facts: &WriteGateState, now: Instant) -> Option<Duration> {
        if !self.lacks_permit(facts, now) {
            return Some(Duration::ZERO);
        }
        facts.contact_at.map(|at| now.since(at))
    }

    fn is_open(self, facts: &WriteGateState, now: Instant) -> bool {
        let is_denied = facts.denied_until.is_some_and(|end| now < end);
        if facts.forbids_writes() || is_denied || self.is_obstructed() {
            return false;
        }
        let contact_age = facts.contact_at.map(|at| now.since(at));
        if self.lacks_permit(facts, now) {
            // An isolated site closes before its successor opens.
            let valid = self.permit_ttl.map_or(CONTACT_VALID, |ttl| CONTACT_VALID.min(ttl * 3 / 4));
            return contact_age.is_some_and(|age| age < valid);
        }
        self.ack == ArchiveAck::Before || contact_age.is_some() && !facts.is_stalled(now)
    }

    /// Whether `entry` may be acknowledged now.
    pub fn may_acknowledge(
        self,
        facts: &WriteGateState,
        entry: PendingWriteAck,
        now: Instant,
    ) -> bool {
        let is_within_bound = !entry.is_barrier
            && facts.lag(entry.term, now).is_some_and(|lag| lag < ARCHIVE_LAG_MAX);
        let is_unbounded = !self.has_witness || facts.unbounded_in == Some(entry.term);
        let may_be_lost = match self.ack {
            ArchiveAck::Before => is_within_bound || is_unbounded,
            ArchiveAck::Bounded => is_within_bound,
            ArchiveAck::After => false,
        };
        facts.archived >= entry.sequence || may_be_lost && self.has_permit(facts, now)
    }

    /// Whether a linearizable read may be served without a barrier, if a failover must keep the
    /// entries up to `sequence` for it.
    pub fn may_read(self, facts: &WriteGateState, sequence: u64, now: Instant) -> bool {
        self.has_permit(facts, now) && facts.archived.max(facts.kept) >= sequence
    }

    /// Whether a write that may take a lock, and a read that may tell a waiter that it has one, are
    /// followed by a barrier. Otherwise a failover could forget the lock while its holder still
    /// counts on the lease.
    pub const fn guards_locks(self) -> bool {
        match self.ack {
            ArchiveAck::Before => self.has_witness,
            ArchiveAck::Bounded => true,
            ArchiveAck::After => false,
        }
    }
}

/// Whether an encoded proposal is one by which a closed site sets itself up, follows or reopens.
pub fn passes_closed_gate(body: &[u8]) -> bool {
    let decoded = Proposal::from_bytes(body);
    decoded.is_ok_and(|proposal| match proposal.command {
        Command::Site(command) => !matches!(
            *command,
            SiteCommand::Barrier { .. }
                | SiteCommand::ChangeSettings(_)
                | SiteCommand::ExtendLease { .. }
                | SiteCommand::AddTokenVerifier(_)
                | SiteCommand::ExpireLeasesOf(_)
        ),
        Command::Replicated { .. } | Command::RaiseFormat { .. } => true,
        Command::Configure(_) => proposal.principal == Proposal::SYSTEM,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const WRITE: PendingWriteAck = PendingWriteAck { term: 2, sequence: 10, is_barrier: false };

    fn rules(ack: ArchiveAck) -> WriteGateConfig {
        WriteGateConfig { ack, has_witness: true, ..WriteGateConfig::default() }
    }

    fn healthy(now: Instant) -> WriteGateState {
        WriteGateState {
            permit_until: Some(now + 9 * SECOND),
            archived: 9,
            archived_until: Some((WRITE.term, now)),
            ..WriteGateState::default()
        }
    }

    #[tokio::test]
    async fn the_permit_acknowledges_writes_within_the_bound_and_no_barriers() {
        let (now, rules) = (Instant::now(), rules(ArchiveAck::Before));
        let facts = healthy(now);
        assert!(rules.may_acknowledge(&facts, WRITE, now));
        assert!(!rules.may_acknowledge(&facts, WRITE, now + ARCHIVE_LAG_MAX));
        assert!(!rules.may_acknowledge(&facts, PendingWriteAck { term: 3, ..WRITE }, now));
        assert!(!rules.may_acknowledge(&facts, PendingWriteAck { is_barrier: true, ..WRITE }, now));
    }

    #[tokio::test]
    async fn only_the_default_mode_acknowledges_beyond_the_lag_bound_and_only_with_the_permit() {
        let now = Instant::now();
        let facts = WriteGateState { unbounded_in: Some(WRITE.term), ..healthy(now) };
        let may = |ack, seconds| rules(ack).may_acknowledge(&facts, WRITE, now + SECOND * seconds);
        assert!(may(ArchiveAck::Before, 8) && !may(ArchiveAck::Before, 9));
        assert!(may(ArchiveAck::Bounded, 4) && !may(ArchiveAck::Bounded, 8));
        assert!(!may(ArchiveAck::After, 0));
    }

    #[tokio::test]
    async fn without_the_permit_the_chain_keeps_the_site_open_until_it_ends() {
        let (now, rules) = (Instant::now(), rules(ArchiveAck::Before));
        let facts = WriteGateState { permit_until: None, contact_at: Some(now), ..healthy(now) };
        assert!(rules.is_open(&facts, now) && !rules.is_open(&facts, now + CONTACT_VALID));
        assert!(!rules.may_acknowledge(&facts, WRITE, now) && !rules.may_read(&facts, 1, now));
        let ended = WriteGateState { archived: WRITE.sequence, has_ended: true, ..facts };
        assert!(rules.may_acknowledge(&ended, WRITE, now) && !rules.is_open(&ended, now));
    }

    #[tokio::test]
    async fn without_the_permit_a_stale_read_is_as_old_as_the_last_check_of_the_chain() {
        let (now, rules) = (Instant::now(), rules(ArchiveAck::Before));
        let checked = WriteGateState { contact_at: Some(now), ..healthy(now) };
        assert_eq!(rules.time_unconfirmed(&checked, now + SECOND), Some(Duration::ZERO));
        let expired = WriteGateState { permit_until: None, ..checked };
        assert_eq!(rules.time_unconfirmed(&expired, now + SECOND), Some(SECOND));
        let unchecked = WriteGateState { contact_at: None, ..expired };
        assert_eq!(rules.time_unconfirmed(&unchecked, now), None);
    }

    #[tokio::test]
    async fn a_fence_and_a_fork_close_every_site() {
        let now = Instant::now();
        let sound = WriteGateState { contact_at: Some(now), ..healthy(now) };
        for ack in [ArchiveAck::Before, ArchiveAck::Bounded, ArchiveAck::After] {
            for has_witness in [false, true] {
                let rules = WriteGateConfig { has_witness, ..rules(ack) };
                assert!(rules.is_open(&sound, now));
                let fenced = WriteGateState { is_fenced: true, ..sound };
                for closed in [fenced, WriteGateState { is_forked: true, ..sound }] {
                    assert!(!rules.is_open(&closed, now) && !rules.may_read(&closed, 1, now));
                    assert!(!rules.may_acknowledge(&closed, WRITE, now));
                }
            }
        }
    }

    #[tokio::test]
    async fn a_stalled_archiver_closes_a_site_whose_writes_depend_on_it() {
        let now = Instant::now();
        let facts =
            WriteGateState { contact_at: Some(now), stalled_since: Some(now), ..healthy(now) };
        let is_open = |ack, seconds| rules(ack).is_open(&facts, now + SECOND * seconds);
        assert!(is_open(ArchiveAck::After, 4) && !is_open(ArchiveAck::After, 5));
        assert!(!is_open(ArchiveAck::Bounded, 5) && is_open(ArchiveAck::Before, 5));
    }

    #[tokio::test]
    async fn a_permit_of_earlier_rules_acknowledges_nothing_that_the_chain_lacks() {
        let (now, rules) =
            (Instant::now(), WriteGateConfig { version: 7, ..rules(ArchiveAck::Before) });
        assert!(!rules.may_acknowledge(&healthy(now), WRITE, now));
        let reported = WriteGateState { permit_version: 7, ..healthy(now) };
        assert!(rules.may_acknowledge(&reported, WRITE, now));
    }

    #[tokio::test]
    async fn a_node_without_the_archive_is_closed_unless_writes_never_depend_on_it() {
        let now = Instant::now();
        let facts = WriteGateState { contact_at: Some(now), ..healthy(now) };
        for (ack, is_paired, is_open) in [
            (ArchiveAck::Before, false, true),
            (ArchiveAck::Before, true, false),
            (ArchiveAck::Bounded, false, false),
            (ArchiveAck::After, false, false),
        ] {
            let obstacle = Some(LeadObstacle::NoArchive);
            let rules = WriteGateConfig { ack, is_paired, obstacle, ..WriteGateConfig::default() };
            assert_eq!(rules.is_open(&facts, now), is_open, "{rules:?}");
            assert_eq!(rules.may_read(&facts, 0, now), is_open, "{rules:?}");
        }
    }

    #[test]
    fn facts_of_one_epoch_do_not_count_in_another() {
        let gate = WriteGate::default();
        gate.note(2, |facts| facts.archived = 7);
        gate.note(1, |facts| facts.archived = 9);
        assert_eq!([1, 2, 3].map(|epoch| gate.facts(epoch).archived), [0, 7, 0]);
        assert!(gate.facts(1).has_ended);
    }
}
