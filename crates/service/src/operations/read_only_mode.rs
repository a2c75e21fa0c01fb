//! Read-only mode: whether this node accepts writes, and if not, why.
//!
//! The reasons have several sources: consensus (quorum, disk reserve, failed storage), the store
//! (quota, import, the operator's setting) and the write gate (the permit of disaster recovery).
//! This module combines them for status pages, probes and metrics; refused writes get the same
//! reason ([`read_only`](crate::ServiceError::read_only)).
//!
//! Writes are refused elsewhere: in `apply` for the quota and the operator's setting, so that all
//! replicas refuse the same writes, and before the proposal for all other reasons.

use mainstay_consensus::ReadOnlyReason;

/// The conditions under which a node refuses writes; several may hold at once.
#[derive(Debug, Clone, Copy)]
pub struct ReadOnlyConditions {
    /// The reason that consensus has, if any.
    pub consensus: Option<ReadOnlyReason>,
    /// Whether this site may act as the primary.
    pub is_site_open: bool,
    /// Whether the operator has set `read_only`.
    pub is_read_only: bool,
    /// Whether an import is running.
    pub is_importing: bool,
    /// Whether the store has reached its quota.
    pub is_full: bool,
}

impl ReadOnlyConditions {
    /// Why writes are rejected, if they are; stale reads and stale watches continue. If several reasons
    /// apply, the one that is hardest to clear is reported.
    #[must_use]
    pub fn reason(self) -> Option<ReadOnlyReason> {
        let Self { consensus, is_site_open, is_read_only, is_importing, is_full } = self;
        match consensus {
            Some(reason @ (ReadOnlyReason::StorageFailed | ReadOnlyReason::Disputed)) => {
                Some(reason)
            }
            _ if !is_site_open => Some(ReadOnlyReason::DisasterRecovery),
            Some(reason) => Some(reason),
            None if is_read_only => Some(ReadOnlyReason::Operator),
            None if is_importing => Some(ReadOnlyReason::Import),
            None if is_full => Some(ReadOnlyReason::Quota),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_consensus::RequestRejection;
    use mainstay_kv::Refusal;

    use super::*;
    use crate::error::ServiceError;

    const WRITABLE: ReadOnlyConditions = ReadOnlyConditions {
        consensus: None,
        is_site_open: true,
        is_read_only: false,
        is_importing: false,
        is_full: false,
    };

    #[test]
    fn of_several_reasons_the_one_that_is_hardest_to_clear_is_reported() {
        use ReadOnlyReason::{DisasterRecovery, DiskReserve, Import, NoQuorum, Operator, Quota};
        let all = ReadOnlyConditions {
            consensus: Some(ReadOnlyReason::StorageFailed),
            is_site_open: false,
            is_read_only: true,
            is_importing: true,
            is_full: true,
        };
        for (conditions, reason) in [
            (WRITABLE, None),
            (ReadOnlyConditions { is_full: true, ..WRITABLE }, Some(Quota)),
            (ReadOnlyConditions { is_read_only: true, is_full: true, ..WRITABLE }, Some(Operator)),
            (ReadOnlyConditions { is_importing: true, is_full: true, ..WRITABLE }, Some(Import)),
            (
                ReadOnlyConditions { consensus: Some(DiskReserve), is_read_only: true, ..WRITABLE },
                Some(DiskReserve),
            ),
            (
                ReadOnlyConditions { consensus: Some(NoQuorum), is_full: true, ..WRITABLE },
                Some(NoQuorum),
            ),
            (ReadOnlyConditions { consensus: Some(NoQuorum), ..all }, Some(DisasterRecovery)),
            (all, Some(ReadOnlyReason::StorageFailed)),
        ] {
            assert_eq!(conditions.reason(), reason, "{conditions:?}");
        }
    }

    #[test]
    fn every_refusal_names_its_reason_and_calls_the_data_safe_only_if_nothing_has_failed() {
        use ReadOnlyReason::{DiskReserve, Import, OldFormat, Operator, Quota};
        let full = Refusal::SpaceExceeded { bytes: 2, quota_bytes: 1 };
        let mut refusals = vec![
            (ServiceError::Refused(full), Quota),
            (ServiceError::Refused(Refusal::ReadOnly), Operator),
            (ServiceError::Refused(Refusal::Importing), Import),
        ];
        for reason in ReadOnlyReason::ALL {
            refusals.push((RequestRejection::ReadOnly { reason }.into(), reason));
        }
        for (error, reason) in refusals {
            assert_eq!(error.read_only(), Some(reason), "{error:?}");
            let is_safe = matches!(reason, Quota | DiskReserve | Operator | Import | OldFormat);
            assert_eq!(error.to_string().contains("the data is safe,"), is_safe, "{error}");
        }
        assert_eq!(ServiceError::ReadTimeout.read_only(), None);
        assert_eq!(ServiceError::Refused(Refusal::KeyEmpty).read_only(), None);
    }
}
