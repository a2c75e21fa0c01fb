//! The calls of a node that starts with a damaged log or snapshot, or has a damaged cold value.

use bytes::Bytes;
use mainstay_storage::{KnownTerms, LogPosition, TermSpan};
use serde::{Deserialize, Serialize};

use crate::{
    log_id::LogId,
    membership::{Membership, StoredMembership},
};

/// A request for a part of what the caller has lost.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum CopyRequest {
    /// Describes the log to a caller whose vote is in this term.
    Outline { term: u64 },
    /// The first of these entries that the node has, and some that follow it.
    Entries(TermSpan),
    /// Takes a snapshot, unless the newest one covers this index.
    PrepareSnapshot { index: u64 },
    /// The value that was written at this place in the store's history.
    Value { revision: u64, sub_revision: u32 },
}

/// The response to a [`CopyRequest`].
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum CopyResponse {
    /// The log of the node.
    Outline(Box<LogOutline>),
    /// Consecutive entries from the index `first` on; none if the node has no sound one.
    Entries { first: u64, payloads: Vec<Bytes> },
    /// The snapshot can be fetched now.
    SnapshotPrepared,
    /// `None` if it was compacted.
    Value(Option<Bytes>),
}

/// A node's log without the payloads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOutline {
    /// The node.
    pub node_id: u64,
    /// The term of its vote.
    pub term: u64,
    /// The end of its log, as far as it can read it.
    pub last: Option<LogPosition>,
    /// False if entries behind `last` may be lost.
    pub is_end_known: bool,
    /// The terms of its entries, as far as it knows them.
    pub terms: KnownTerms,
    /// What it does.
    pub phase: NodePhase,
    /// The newest membership that it knows.
    pub members: Option<KnownMembers>,
}

/// What a node does, as far as a recovery depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum NodePhase {
    /// Raft does not run yet; it has a sound snapshot up to this index.
    Starting { covered: Option<u64> },
    /// Raft runs, and has applied the log up to this index.
    Running { applied: u64 },
    /// The same on a leader. It is current if the caller cannot have followed a later one.
    Leading { applied: u64, is_current: bool },
}

impl NodePhase {
    /// The index up to which the node can send a snapshot.
    pub const fn applied(self) -> Option<u64> {
        match self {
            Self::Starting { .. } => None,
            Self::Running { applied } | Self::Leading { applied, .. } => Some(applied),
        }
    }
}

/// A membership, with the entry that began it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMembers {
    /// The entry.
    pub entry: LogId,
    /// The members since that entry.
    pub membership: Membership,
}

impl KnownMembers {
    /// `None` for the membership of a node without a log.
    pub fn of(stored: &StoredMembership) -> Option<Self> {
        stored.entry.map(|entry| Self { entry, membership: stored.membership.clone() })
    }

    /// The one whose entry is more up to date.
    pub fn newest(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().max_by_key(|members| members.entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{connection::handshake::ConnectionKind, message::tests::assert_golden};

    #[test]
    fn the_calls_of_a_recovery_have_golden_bytes() {
        assert_golden(&CopyRequest::Outline { term: 7 }, &[0, 7]);
        let wanted = TermSpan { term: 3, first: 8, last: 9 };
        assert_golden(&CopyRequest::Entries(wanted), &[1, 3, 8, 9]);
        assert_golden(&CopyRequest::PrepareSnapshot { index: 8 }, &[2, 8]);
        let payloads = vec![Bytes::from_static(b"a")];
        assert_golden(&CopyResponse::Entries { first: 8, payloads }, &[1, 8, 1, 1, b'a']);
        assert_golden(&CopyResponse::SnapshotPrepared, &[2]);
        assert_golden(&CopyRequest::Value { revision: 8, sub_revision: 1 }, &[3, 8, 1]);
        assert_golden(&CopyResponse::Value(Some(Bytes::from_static(b"a"))), &[3, 1, 1, b'a']);
        assert_golden(&NodePhase::Starting { covered: Some(4) }, &[0, 1, 4]);
        assert_golden(&NodePhase::Running { applied: 4 }, &[1, 4]);
        assert_golden(&ConnectionKind::SnapshotFetch, &[4]);

        let (before, last) = (LogPosition { index: 8, term: 2 }, LogPosition { index: 9, term: 3 });
        let mut terms = KnownTerms::default();
        terms.note_after(before, last);
        terms.note_committed(before);
        let membership = Membership::default();
        let outline = LogOutline {
            node_id: 5,
            term: 3,
            last: Some(last),
            is_end_known: true,
            terms,
            phase: NodePhase::Leading { applied: 8, is_current: false },
            members: Some(KnownMembers { entry: LogId { term: 1, index: 6 }, membership }),
        };
        let golden = [
            &[0, 5, 3, 1, 9, 3, 1][..],
            &[2, 2, 8, 0, 1, 8, 3, 9, 1, 8, 2, 0],
            &[2, 8, 0],
            &[1, 1, 6, 0, 0],
        ];
        assert_golden(&CopyResponse::Outline(Box::new(outline)), &golden.concat());
    }
}
