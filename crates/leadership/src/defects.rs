//! What makes one voter a worse leader than another.
//!
//! The defects have one order of priority. A leader gives way only to a voter that is better in one
//! defect and no worse in any before it. So each transfer improves the leader by that order, and
//! leadership cannot go round in circles while the defects stay as they are.

use std::ops::Index;

/// The defects, the most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Defect {
    /// Its store is damaged, or its storage has failed.
    Damaged,
    /// No recent heartbeat says how it is.
    NoReport,
    /// A sync has taken half of the stall budget.
    StalledDisk,
    /// The leader's log or calls do not reach it, or it cannot dial the leader.
    FailingLink,
    /// No quorum responds to it in time. Only a leader can find this defect, and only in itself.
    NoQuorum,
    /// Its options are known not to suffice for the stored rules, so it would accept no write.
    Options,
    /// Its disk is nearly full.
    FullDisk,
    /// Its timers fire late.
    Lag,
    /// Counts the voters that do not respond to it.
    UnheardVoters,
    /// Counts the voters that respond to it, but whose responses were recently lost or held up.
    LossyLinks,
    /// Its disk or its links have become much slower than those of its peers.
    Slow,
    /// The leader has a preferred zone, and this voter is not in it or prefers another one.
    OutsideZone,
}

/// The amount of each defect of one voter. The smaller value belongs to the better leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Defects([u8; Defect::OutsideZone as usize + 1]);

impl Defects {
    /// The same defects, with at least this `amount` of one: a count, or `true`.
    #[must_use]
    pub fn with(mut self, defect: Defect, amount: impl Into<u64>) -> Self {
        self.0[defect as usize] = self[defect].max(u8::try_from(amount.into()).unwrap_or(u8::MAX));
        self
    }

    /// Whether the voter has any of these defects.
    #[must_use]
    pub fn has_any(&self, defects: &[Defect]) -> bool {
        defects.iter().any(|defect| self[*defect] > 0)
    }

    /// Whether the voter has less of `defect` than `other`, and no more of any that is more serious.
    pub(crate) fn improves_on(&self, other: &Self, defect: Defect) -> bool {
        let mut more_serious = self.0.iter().zip(other.0).take(defect as usize);
        self[defect] < other[defect] && more_serious.all(|(own, other)| *own <= other)
    }

    /// The links that are silent or lossy.
    pub(crate) fn weak_links(&self) -> u64 {
        u64::from(self[Defect::UnheardVoters]) + u64::from(self[Defect::LossyLinks])
    }

    /// The defects that rank the candidates of an election. Every voter sees these alike, and the
    /// loss of a leader does not change them.
    pub(crate) fn of_candidate(&self) -> [u8; 4] {
        [Defect::Options, Defect::FullDisk, Defect::LossyLinks, Defect::Slow].map(|one| self[one])
    }
}

impl Index<Defect> for Defects {
    type Output = u8;

    fn index(&self, defect: Defect) -> &u8 {
        &self.0[defect as usize]
    }
}
