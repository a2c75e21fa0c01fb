//! What a site can do next.

use mainstay_kv::Chain;

use crate::{ChainEnd, Obstacle, Phase, PrimaryLeaseChange, SiteReport};

/// The step that a decision has reached. `Err` is a [`Step::Read`] or a [`Step::Wait`] that
/// interrupts the decision, so that `?` returns it.
pub(crate) type Next = Result<Step, Step>;

/// One action. After a read, a claim of the permit and an END, the decision goes on with their
/// result; after any other step the next one begins with new facts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// Gets a fact.
    Read(Read),
    /// Stores another phase or chain, unless the site has changed since the facts were gathered.
    Change(Change),
    /// Adds an event to the history.
    Note(Event),
    /// Replaces the primary's report at the witness.
    Claim(Box<Claim>),
    /// Creates END with this number, unless that is taken, and sets [`Read::Tail`] to what is there.
    EndChain {
        /// The number of the segment.
        number: u64,
        /// Its content, without the time.
        end: ChainEnd,
    },
    /// Lets a new cluster take writes.
    Admit,
    /// Finds the chain that a new standby is to follow.
    Join,
    /// Loads the newest base.
    Fill,
    /// Proposes an empty entry, and waits until that is acknowledged.
    Barrier,
    /// Nothing is to be done.
    Idle,
    /// Nothing can be done; an order is refused.
    Wait(Obstacle),
}

/// A call whose result is a field of [`Readings`](crate::Readings).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Read {
    /// What the witness has of this pair.
    Witness(u64),
    /// The witness's last response to this node, without a call.
    LastWitness,
    /// Whether a standby reports within seconds that it has the primary's present revision; also
    /// reads the witness again.
    StandbyReport,
    /// Applies the next segments.
    Segments,
    /// The newest segment of a chain.
    Tail(Chain),
    /// The newest segment of this site's own chain as its archiver knows it, without a call.
    LastTail,
    /// The segment that the primary has reported.
    ReportedSegment,
    /// Whether there is a base beyond what the standby has applied.
    NewerBase,
    /// Whether a cluster has begun a chain after this site's; that shows a takeover whose END is lost.
    HasLaterChain,
    /// Whether the chain of this id has a segment.
    HasSegments(u64),
    /// How the chain of this id, which the witness names, can be reached.
    SuccessorChain(u64),
    /// Whether the object store accepts this site's writes.
    StoreWrite,
    /// The pair in which another cluster holds the name of this site.
    NameHolder,
    /// Replaces [`SiteFacts::rules`](crate::SiteFacts::rules) by those that the primary of this pair has recorded in the
    /// archive; later reads go to their witness.
    PairRules(u64),
    /// The chain that this pair writes, or whose END names this site.
    NewestChain(u64),
}

/// The phase and the chain from now on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Change {
    /// The phase.
    pub phase: Phase,
    /// The chain.
    pub chain: Chain,
    /// What the history records.
    pub event: Option<Event>,
}

/// Something that the history records.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// An operator has ordered a failover.
    Ordered,
    /// The site has become the primary after this END.
    Opened(ChainEnd),
    /// It has become the standby of this cluster, as planned.
    HandedOver(u64),
    /// It has found this END of its chain, and reports the writes after it.
    Deposed(ChainEnd),
    /// The witness names this cluster as the primary, and the archive has no END.
    DeposedWithoutEnd(u64),
    /// It needs a new base.
    Refill(Obstacle),
    /// It has given a failover or a switchover up.
    Abandoned(Obstacle),
    /// It would fail over if the rules let it.
    WouldFailOver,
    /// A drill has not switched back.
    DrillMissed(Obstacle),
}

/// The report by which a site claims the next epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Claim {
    /// The version of the report that it replaces; with any other one, nothing changes.
    pub version: u64,
    /// The report, without the name, the URL and the term of the site.
    pub report: SiteReport,
    /// What happens to the permit.
    pub permit: PrimaryLeaseChange,
}

impl From<Obstacle> for Step {
    /// An obstacle makes the site wait.
    fn from(obstacle: Obstacle) -> Self {
        Self::Wait(obstacle)
    }
}
