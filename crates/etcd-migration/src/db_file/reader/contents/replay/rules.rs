//! The checks in which releases of etcd differ.
//!
//! Its files name the minor version, and not the patch release, some of which have corrected checks.

use std::ops::RangeInclusive;

use super::NotApplied;

/// Of etcd 3.4 to 3.7.
const MINOR_VERSIONS: RangeInclusive<u8> = 4..=7;

/// How one release decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) minor_version: u8,
    /// Whether it is the newest patch release of that version, and not the first. What these two
    /// agree on, those between them do, too.
    pub(super) is_patched: bool,
    /// Up to etcd 3.5, an alarm switches the checks of permissions off until the next start.
    pub(super) is_unchecked: bool,
}

impl Rules {
    /// Whether a put in a transaction needs the same rights as one alone, and nested ones any.
    pub(super) const fn checks_whole_transactions(self) -> bool {
        self.is_patched || self.minor_version >= 7
    }

    /// Whether a put in a nested transaction is refused under the alarm `NOSPACE`.
    pub(super) const fn counts_nested_puts(self) -> bool {
        self.is_patched && self.minor_version >= 5
    }

    /// Whether permissions with the same key are ordered by their ends.
    pub(super) const fn orders_by_end(self) -> bool {
        self.minor_version >= 7
    }
}

/// Whether an alarm was raised since the start of the etcd that applied a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Alarm {
    None,
    SinceTheStart,
    /// It is in the database, so it may be older.
    OfUnknownAge,
}

/// The rules under which etcd may have applied a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct PossibleRules {
    pub(super) minor_version: Option<u8>,
    pub(super) alarm: Alarm,
}

impl PossibleRules {
    /// Refuses what all of them refuse, and is undecided unless they agree.
    pub(super) fn require(self, is_allowed: impl Fn(Rules) -> bool) -> Result<(), NotApplied> {
        let known = self.minor_version.filter(|known| MINOR_VERSIONS.contains(known));
        let (mut some_allow, mut some_refuse) = (false, false);
        for minor_version in known.map_or(MINOR_VERSIONS, |known| known..=known) {
            let unchecked: &[bool] = match self.alarm {
                Alarm::SinceTheStart if minor_version <= 5 => &[true],
                Alarm::OfUnknownAge if minor_version <= 5 => &[true, false],
                _ => &[false],
            };
            for &is_unchecked in unchecked {
                for is_patched in [false, true] {
                    let allows = is_allowed(Rules { minor_version, is_patched, is_unchecked });
                    (some_allow, some_refuse) = (some_allow || allows, some_refuse || !allows);
                }
            }
        }
        match (some_allow, some_refuse) {
            (true, true) => Err(NotApplied::Undecided),
            (true, false) => Ok(()),
            (false, _) => Err(NotApplied::Refused),
        }
    }
}
