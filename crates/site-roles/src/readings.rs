//! The facts that take a call.

use mainstay_kv::Chain;

use crate::{ChainEnd, Obstacle, Read, Step, WitnessState};

/// The result of a [`Read`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Fact<T> {
    /// It was not asked for.
    #[default]
    Unread,
    /// The call has failed, for this reason.
    Unknown(String),
    /// The response.
    Known(T),
}

impl<T> Fact<T> {
    /// The response of the call; `None` if it was not made yet, or has failed.
    pub const fn known(&self) -> Option<&T> {
        if let Self::Known(value) = self { Some(value) } else { None }
    }

    /// The value of this fact, for a decision that cannot go on without it. `read` is the call that
    /// gets the fact.
    ///
    /// # Errors
    /// The step to take instead: the call if it was not made yet, or a wait if it has failed.
    pub fn require(&self, read: Read) -> Result<&T, Step> {
        match (self, read) {
            (Self::Unread, _) => Err(Step::Read(read)),
            (Self::Unknown(why), Read::Witness(_) | Read::LastWitness | Read::StandbyReport) => {
                Err(Obstacle::Witness(why.clone()).into())
            }
            (Self::Unknown(why), _) => Err(Obstacle::Archive(why.clone()).into()),
            (Self::Known(value), _) => Ok(value),
        }
    }

    /// The value of this fact, for a decision that can do without it; `None` if the call `read` has
    /// failed. `Err` is the step that makes the call, if it was not made yet.
    pub(crate) fn attempt(&self, read: Read) -> Result<Option<&T>, Step> {
        if let Self::Unread = self { Err(Step::Read(read)) } else { Ok(self.known()) }
    }
}

/// The results of the reads of one decision, each named like its [`Read`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the reads describe them")]
pub struct Readings {
    pub witness: Fact<WitnessState>,
    pub standby_report: Fact<bool>,
    pub segments: Fact<Segments>,
    pub tail: Fact<Tail>,
    pub reported_segment: Fact<ReportedSegment>,
    pub newer_base: Fact<bool>,
    pub has_later_chain: Fact<bool>,
    pub has_segments: Fact<bool>,
    pub successor_chain: Fact<SuccessorChain>,
    pub store_write: Fact<()>,
    pub name_holder: Fact<Option<u64>>,
    pub pair_rules: Fact<()>,
    pub newest_chain: Fact<Chain>,
    /// Whether a [`Step::Claim`] of this decision has taken the permit.
    pub has_permit: bool,
}

/// What a standby has found at its next segment.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Segments {
    /// Entries, which it has applied.
    Applied,
    /// Nothing yet.
    NoneNew,
    /// END.
    Ended(ChainEnd),
    /// Entries are missing or damaged, as this says.
    Broken(String),
}

/// The newest segment of a chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Tail {
    /// Its number; 0 if there is none.
    pub number: u64,
    /// Its END, if it is one and is not damaged.
    pub end: Option<ChainEnd>,
    /// Whether it ends with the entry that has closed this site.
    pub is_at_closing: bool,
}

/// How far a standby is from the segment that the primary has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ReportedSegment {
    /// It has applied it, or none is reported.
    Applied,
    /// It is in its store.
    Reachable,
    /// Its store lacks it, or the standby cannot get there.
    Missing,
}

/// What a site's store has of a primary that the witness names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SuccessorChain {
    /// The site's chain has an END, which leads there.
    AfterEnd,
    /// A base of that primary, and no such END.
    WithoutEnd,
    /// Neither.
    Missing,
}
