//! Describes this node's log to a peer that repairs its own, and gives it entries.

use mainstay_peer::{
    entry::Payload,
    message::{CopyResponse, KnownMembers, LogOutline, NodePhase},
    snapshot_header::SnapshotHeader,
};
use mainstay_replica::damage::{Damage, DamageReports};
use mainstay_storage::{DamagedDirectory, LogEntry, Storage, TermSpan};

/// The payload of one response in bytes; a single entry may be larger.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// Why a node gives a peer no copy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyRefusal {
    #[error("it is starting")]
    Starting,
    #[error("this node has not applied that revision yet")]
    NotApplied,
    #[error("{0}")]
    Damaged(Damage),
    #[error(transparent)]
    Untrusted(#[from] mainstay_replica::agreement::UntrustedState),
    #[error(transparent)]
    Value(#[from] mainstay_replica::values::load::ValueError),
    #[error("{}", mainstay_world::with_causes(.0))]
    Disk(std::io::Error),
}

/// The outline of the log in a damaged `directory`: the terms of its entries, its end, and the
/// newest membership, as far as the intact parts of the files show them.
pub(crate) fn damaged_outline(node_id: u64, directory: &DamagedDirectory) -> LogOutline {
    let in_snapshots = directory.snapshot_metas().iter().filter_map(|meta| members_in(meta));
    // The scan of the damaged log has kept the intact membership entries as its notable entries.
    let in_log = directory.notable_entries().iter().filter_map(|stored| {
        let Ok(Payload::Membership(membership)) = Payload::from_stored(stored.payload.clone())
        else {
            return None;
        };
        Some(KnownMembers { entry: stored.position().into(), membership })
    });
    LogOutline {
        node_id,
        term: directory.vote().map_or(0, |vote| vote.term),
        last: directory.last(),
        is_end_known: directory.is_end_known(),
        terms: directory.known_terms(),
        phase: NodePhase::Starting { covered: directory.covered().map(|last| last.index) },
        members: KnownMembers::newest(in_snapshots.chain(in_log)),
    }
}

/// Whether the newest membership in `directory` has no other member than `node_id`.
pub(crate) fn is_sole_member(node_id: u64, directory: &DamagedDirectory) -> bool {
    let members = damaged_outline(node_id, directory).members;
    members.is_some_and(|members| members.membership.other_addresses(node_id).next().is_none())
}

/// The membership in the metadata `meta` of a snapshot; `None` if that cannot be decoded.
pub(crate) fn members_in(meta: &[u8]) -> Option<KnownMembers> {
    KnownMembers::of(&SnapshotHeader::from_bytes(meta).ok()?.members)
}

/// The outline of an open log: the terms of its entries, and its end. Determine `phase` before this
/// call, so that a leader's outline includes everything that it had sent while it led.
pub(crate) fn outline(
    node_id: u64,
    storage: &Storage,
    phase: NodePhase,
    members: Option<KnownMembers>,
) -> LogOutline {
    let (terms, last) = storage.known_terms();
    let term = storage.vote().map_or(0, |vote| vote.term);
    LogOutline { node_id, term, last, is_end_known: true, terms, phase, members }
}

/// Reads log entries for a peer that repairs its own log. `wanted` is a range of indexes within one
/// term. The response starts at the first of them that this node has, and is limited in size. It is
/// empty if this node has none or cannot read them. Damage that the read meets is reported to
/// `damage`.
pub(crate) async fn entries(
    storage: &Storage,
    damage: &DamageReports,
    wanted: TermSpan,
) -> CopyResponse {
    let (terms, last) = storage.known_terms();
    // The range of indexes that each term has in this node's log.
    let own_spans = last.map(|last| terms.trace(last)).unwrap_or_default();
    let Some(held) = own_spans.into_iter().find(|span| span.term == wanted.term) else {
        return response(Vec::new());
    };
    let first_unpurged = storage.purged().map_or(0, |purged| purged.index.saturating_add(1));
    let first = wanted.first.max(held.first).max(first_unpurged);
    let range = first..wanted.last.min(held.last).saturating_add(1);
    let mut read = storage.try_read(range.clone(), RESPONSE_BYTES_MAX).await;
    if read.is_err() {
        // The damage may lie further on. A limit of 0 bytes reads only the first frame (one
        // checksummed block of entries), which may be intact.
        read = storage.try_read(range, 0).await;
    }
    if let Err(error) = &read {
        damage.report_read(error);
    }
    // The log may have been truncated and continued in another term meanwhile.
    let read = read.unwrap_or_default().into_iter();
    response(read.take_while(|entry| wanted.contains(entry.position())).collect())
}

/// Packs a prefix of the consecutive `entries` into a response: as many as fit into
/// [`RESPONSE_BYTES_MAX`]. The first entry is included even if it is larger.
pub(crate) fn response(entries: Vec<LogEntry>) -> CopyResponse {
    let first = entries.first().map_or(0, |entry| entry.index);
    let mut bytes = 0;
    let fits = |entry: &LogEntry| {
        bytes += entry.payload.len();
        entry.index == first || bytes <= RESPONSE_BYTES_MAX
    };
    let payloads = entries.into_iter().take_while(fits).map(|entry| entry.payload).collect();
    CopyResponse::Entries { first, payloads }
}
