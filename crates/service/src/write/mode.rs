//! Read-only mode: whether this node accepts writes, and if not, why.
//!
//! The reasons have several sources: consensus (quorum, disk reserve, failed storage), the store
//! (quota, import, the operator's setting) and the write gate (the permit of disaster recovery).
//! This module combines them for status pages, probes and metrics; refused writes get the same
//! reason ([`DoorError::read_only`]).
//!
//! Writes are refused elsewhere: in `apply` for the quota and the operator's setting, so that all
//! replicas refuse the same writes, and before the proposal for all other reasons.

use mainstay_consensus::{NotTaken, ReadOnlyReason};
use mainstay_kv::Refusal;

use crate::{error::DoorError, service::Door};

/// Whether writes are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// Writes are accepted.
    Writable,
    /// Writes are refused; stale reads and watches continue. If several reasons apply, the one that
    /// is hardest to clear is reported.
    ReadOnly(ReadOnlyReason),
}

/// The facts that decide about writes.
#[derive(Debug, Clone, Copy)]
struct WriteConditions {
    consensus: Option<ReadOnlyReason>,
    permitted: bool,
    operator: bool,
    importing: bool,
    full: bool,
}

impl WriteMode {
    /// The reason to refuse writes, if there is one.
    #[must_use]
    pub const fn reason(self) -> Option<ReadOnlyReason> {
        match self {
            Self::Writable => None,
            Self::ReadOnly(reason) => Some(reason),
        }
    }

    fn of(conditions: WriteConditions) -> Self {
        let WriteConditions { consensus, permitted, operator, importing, full } = conditions;
        let reason = match consensus {
            Some(reason @ ReadOnlyReason::StorageFailed) => Some(reason),
            _ if !permitted => Some(ReadOnlyReason::DisasterRecovery),
            Some(reason) => Some(reason),
            None if operator => Some(ReadOnlyReason::Operator),
            None if importing => Some(ReadOnlyReason::Import),
            None if full => Some(ReadOnlyReason::Quota),
            None => None,
        };
        reason.map_or(Self::Writable, Self::ReadOnly)
    }
}

impl Door {
    /// Whether this node accepts writes, and if not, why.
    #[must_use]
    pub fn write_mode(&self) -> WriteMode {
        let (operator, importing, full) = self.store(|store| {
            let importing = store.import_source().is_some();
            (store.settings().read_only, importing, store.space().full)
        });
        WriteMode::of(WriteConditions {
            consensus: self.consensus().read_only_reason(),
            permitted: self.consensus().is_site_open(),
            operator,
            importing,
            full,
        })
    }
}

impl DoorError {
    /// The read-only reason of this error, if it has one.
    #[must_use]
    pub const fn read_only(&self) -> Option<ReadOnlyReason> {
        match self {
            Self::NotTaken(NotTaken::ReadOnly { reason }) => Some(*reason),
            Self::Refused(Refusal::SpaceExceeded { .. }) => Some(ReadOnlyReason::Quota),
            Self::Refused(Refusal::ReadOnly) => Some(ReadOnlyReason::Operator),
            Self::Refused(Refusal::Importing) => Some(ReadOnlyReason::Import),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITABLE: WriteConditions = WriteConditions {
        consensus: None,
        permitted: true,
        operator: false,
        importing: false,
        full: false,
    };

    #[test]
    fn of_several_reasons_the_one_that_is_hardest_to_clear_is_reported() {
        use ReadOnlyReason::{DisasterRecovery, DiskReserve, Import, NoQuorum, Operator, Quota};
        let all = WriteConditions {
            consensus: Some(ReadOnlyReason::StorageFailed),
            permitted: false,
            operator: true,
            importing: true,
            full: true,
        };
        for (conditions, reason) in [
            (WRITABLE, None),
            (WriteConditions { full: true, ..WRITABLE }, Some(Quota)),
            (WriteConditions { operator: true, full: true, ..WRITABLE }, Some(Operator)),
            (WriteConditions { importing: true, full: true, ..WRITABLE }, Some(Import)),
            (
                WriteConditions { consensus: Some(DiskReserve), operator: true, ..WRITABLE },
                Some(DiskReserve),
            ),
            (WriteConditions { consensus: Some(NoQuorum), full: true, ..WRITABLE }, Some(NoQuorum)),
            (WriteConditions { consensus: Some(NoQuorum), ..all }, Some(DisasterRecovery)),
            (all, Some(ReadOnlyReason::StorageFailed)),
        ] {
            assert_eq!(WriteMode::of(conditions).reason(), reason, "{conditions:?}");
        }
    }

    #[test]
    fn every_refusal_names_its_reason_and_says_that_the_data_is_safe() {
        let full = Refusal::SpaceExceeded { bytes: 2, quota_bytes: 1 };
        let mut refusals = vec![
            (DoorError::Refused(full), ReadOnlyReason::Quota),
            (DoorError::Refused(Refusal::ReadOnly), ReadOnlyReason::Operator),
            (DoorError::Refused(Refusal::Importing), ReadOnlyReason::Import),
        ];
        for reason in ReadOnlyReason::ALL {
            refusals.push((NotTaken::ReadOnly { reason }.into(), reason));
        }
        for (error, reason) in refusals {
            assert_eq!(error.read_only(), Some(reason), "{error:?}");
            assert!(error.to_string().contains("the data is safe"), "{error}");
        }
        assert_eq!(DoorError::ReadTimeout.read_only(), None);
        assert_eq!(DoorError::Refused(Refusal::KeyEmpty).read_only(), None);
    }
}
