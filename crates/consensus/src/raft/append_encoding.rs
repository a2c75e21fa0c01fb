//! The encoding of appends and their responses.
//!
//! They are the hot path and copy no payload twice:
//!
//! ```text
//! vote: term u64, node u64, committed u8
//! previous log id: u8 present, term u64, index u64
//! commit: u8 present, term u64, index u64
//! count u32, first index u64, then per entry: term u64, length u32, payload
//! ```
//!
//! A conflict may be followed by a hint: count u8, then log ids of the follower. Without one, a
//! leader searches by bisection.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use mainstay_storage::{LogEntry, LogPosition};
use openraft::raft::{AppendEntriesRequest, AppendError, ConflictHint};

use crate::raft::{
    entry::{entry_of, stored_entry},
    type_config::{AppendOutcome, LogId, TypeConfig, Vote, log_id, position},
};

/// Encodes an append request at the end of `buffer`: the vote, the previous log id, the commit id,
/// the number of entries and the first index, then the term, length and payload of each entry.
pub(crate) fn put_append(
    request: AppendEntriesRequest<TypeConfig>,
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    put_vote(&request.vote, buffer);
    put_log_id(request.prev_log_id.as_ref(), buffer);
    put_log_id(request.leader_commit.as_ref(), buffer);
    let count = u32::try_from(request.entries.len()).map_err(io::Error::other)?;
    buffer.put_u32_le(count);
    buffer.put_u64_le(request.entries.first().map_or(0, |entry| entry.log_id.index));
    for entry in request.entries {
        let stored = stored_entry(entry)?;
        buffer.put_u64_le(stored.term);
        buffer.put_u32_le(u32::try_from(stored.payload.len()).map_err(io::Error::other)?);
        buffer.put_slice(&stored.payload);
    }
    Ok(())
}

/// Decodes an append request. The payloads of its entries are slices of `body`, not copies.
pub(crate) fn take_append(mut body: Bytes) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let vote = take_vote(&mut body)?;
    let prev_log_id = take_log_id(&mut body)?;
    let leader_commit = take_log_id(&mut body)?;
    let count = take_bytes(&mut body, 4)?.get_u32_le();
    let first = take_bytes(&mut body, 8)?.get_u64_le();
    // Each entry has at least twelve bytes: a bogus count cannot cause a huge allocation.
    let mut entries = Vec::with_capacity((count as usize).min(body.len() / 12 + 1));
    for offset in 0..u64::from(count) {
        let mut head = take_bytes(&mut body, 12)?;
        let term = head.get_u64_le();
        let len = head.get_u32_le() as usize;
        let payload = take_bytes(&mut body, len)?;
        let index = first.checked_add(offset).ok_or_else(malformed)?;
        entries.push(entry_of(LogEntry { index, term, payload })?);
    }
    if !body.is_empty() {
        return Err(malformed());
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Encodes the response to an append at the end of `buffer`. Its first byte is 0 for a success, 1
/// for a conflict, and 2 for a higher vote. A conflict may be followed by a hint: some of the
/// follower's log ids, which help the leader to find where the two logs diverge.
pub(crate) fn put_append_outcome(outcome: &AppendOutcome, buffer: &mut Vec<u8>) {
    match outcome {
        Ok(last) => {
            buffer.put_u8(0);
            put_log_id(last.as_ref(), buffer);
        }
        Err(AppendError::Conflict { log_id, hint }) => {
            buffer.put_u8(1);
            put_log_id(Some(log_id), buffer);
            if let Some(hint) = hint
                && let Ok(count) = u8::try_from(hint.log_ids.len())
            {
                buffer.put_u8(count);
                hint.log_ids.iter().for_each(|id| put_log_id(Some(id), buffer));
            }
        }
        Err(AppendError::HigherVote(vote)) => {
            buffer.put_u8(2);
            put_vote(vote, buffer);
        }
    }
}

/// Decodes the response to an append. The outer error means malformed bytes; the inner one is the
/// follower's rejection, a conflict or a higher vote.
pub(crate) fn take_append_outcome(mut body: Bytes) -> io::Result<AppendOutcome> {
    match take_bytes(&mut body, 1)?.get_u8() {
        0 => Ok(Ok(take_log_id(&mut body)?)),
        1 => {
            let log_id = take_log_id(&mut body)?.ok_or_else(malformed)?;
            let hint = body.has_remaining().then(|| take_hint(&mut body)).transpose()?;
            Ok(Err(AppendError::Conflict { log_id, hint }))
        }
        2 => Ok(Err(AppendError::HigherVote(take_vote(&mut body)?))),
        _ => Err(malformed()),
    }
}

/// Decodes the follower's log ids that follow a conflict, which help the leader to find where the
/// two logs diverge.
fn take_hint(body: &mut Bytes) -> io::Result<ConflictHint<TypeConfig>> {
    let count = take_bytes(body, 1)?.get_u8();
    // `u64::MAX` is rejected as an index, because openraft adds one to it.
    let take_id = |_| take_log_id(body)?.filter(|id| id.index < u64::MAX).ok_or_else(malformed);
    Ok(ConflictHint::new((0..count).map(take_id).collect::<io::Result<_>>()?))
}

/// Encodes an optional log id in 17 bytes: whether it is present, its term, and its index.
fn put_log_id(id: Option<&LogId>, buffer: &mut Vec<u8>) {
    buffer.put_u8(u8::from(id.is_some()));
    let position = id.map_or(LogPosition { index: 0, term: 0 }, position);
    buffer.put_u64_le(position.term);
    buffer.put_u64_le(position.index);
}

/// Decodes an optional log id from the next 17 bytes: whether it is present, its term, and its
/// index.
fn take_log_id(body: &mut Bytes) -> io::Result<Option<LogId>> {
    let mut head = take_bytes(body, 17)?;
    let present = head.get_u8();
    let term = head.get_u64_le();
    let index = head.get_u64_le();
    match present {
        0 => Ok(None),
        1 => Ok(Some(log_id(LogPosition { index, term }))),
        _ => Err(malformed()),
    }
}

/// Encodes a vote as [`take_vote`] reads it.
fn put_vote(vote: &Vote, buffer: &mut Vec<u8>) {
    buffer.put_u64_le(vote.leader_id.term);
    buffer.put_u64_le(vote.leader_id.voted_for);
    buffer.put_u8(u8::from(vote.committed));
}

/// Decodes a vote from the next 17 bytes: its term, its node, and whether it is committed.
fn take_vote(body: &mut Bytes) -> io::Result<Vote> {
    let mut head = take_bytes(body, 17)?;
    let term = head.get_u64_le();
    let node_id = head.get_u64_le();
    Ok(if head.get_u8() == 0 {
        Vote::new(term, node_id)
    } else {
        Vote::new_committed(term, node_id)
    })
}

/// Splits the next `len` bytes off `body`; fails if it has fewer.
fn take_bytes(body: &mut Bytes, len: usize) -> io::Result<Bytes> {
    if body.len() < len { Err(malformed()) } else { Ok(body.split_to(len)) }
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a malformed message")
}
