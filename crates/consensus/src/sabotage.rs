//! The planted bugs of this crate.
//!
//! A simulation plants one of them to show that its checkers detect it; `chaos/src/planted_bugs.rs`
//! lists them. The place that a bug breaks calls a function here, which changes or skips something
//! only if that bug is planted. In production none is: a function returns the value that it is
//! given.
//!
//! This is the lowest layer of the crate, so it knows none of the others' types. The bugs of the
//! state machine and of the write gate need them, and are in the `sabotage.rs` of their layers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::FutureExt as _;
use mainstay_world::{self as world, Buggify};
use openraft::{
    ChangeMembers, Membership, Raft,
    raft::{VoteRequest, VoteResponse},
    storage::RaftStateMachine,
};

use crate::{
    raft::type_config::{EntryPayload, StoredMembership, TypeConfig},
    status::MemberRecord,
};

// Identity

/// `reuse-wiped-id`: a node whose directory was lost takes part under its old id, since the id is
/// derived from its name.
pub(crate) fn directory_id(buggify: &Buggify, random: u64, name: &str) -> u64 {
    if buggify.is_planted("reuse-wiped-id") {
        return u64::from(mainstay_codec::checksum(0, name.as_bytes())).max(1);
    }
    random
}

/// `reuse-wiped-id`: such a node also enters its old cluster without being added.
pub(crate) async fn enter_uninvited<T>(buggify: &Buggify, enter: impl Future<Output = T>) {
    if buggify.is_planted("reuse-wiped-id") {
        let _ = enter.await;
    }
}

/// `two-repairs-at-once`: a permit is granted although another member is being repaired.
pub(crate) fn is_repairing(buggify: &Buggify, is_repairing: bool) -> bool {
    is_repairing && !buggify.is_planted("two-repairs-at-once")
}

/// `restore-without-jump`: a restored cluster continues with the revision of the restored state.
pub(crate) fn begins_epoch(buggify: &Buggify) -> bool {
    !buggify.is_planted("restore-without-jump")
}

// Peers

/// `count-vote-twice`: the candidate's own vote is counted again as the response of each peer.
pub(crate) fn vote_response<E>(
    buggify: &Buggify,
    request: &VoteRequest<TypeConfig>,
    response: Result<VoteResponse<TypeConfig>, E>,
) -> Result<VoteResponse<TypeConfig>, E> {
    if buggify.is_planted("count-vote-twice") {
        return Ok(VoteResponse::new(request.vote, request.last_log_id, true));
    }
    response
}

// Log

/// `vote-after-truncation`: a start cuts the log off before its first damage, and takes part.
pub(crate) fn truncates_damaged_log(buggify: &Buggify) -> bool {
    buggify.is_planted("vote-after-truncation")
}

/// `lease-on-local-clock`: a new leader continues with its own wall clock instead of the replicated
/// one.
pub(crate) fn clock_base_ms(buggify: &Buggify, replicated_ms: u64) -> u64 {
    if buggify.is_planted("lease-on-local-clock") {
        return replicated_ms.max(world::wall_clock_ms());
    }
    replicated_ms
}

/// `read-without-index`: a leader serves reads without confirming that it still leads.
pub(crate) async fn read_index(
    buggify: &Buggify,
    applied_index: impl FnOnce() -> u64,
    confirmed: impl Future<Output = Option<u64>>,
) -> Option<u64> {
    if buggify.is_planted("read-without-index") {
        return Some(applied_index());
    }
    confirmed.await
}

/// `index-before-first-entry`: a new leader uses the index that it has applied. It knows the commit
/// index only once the first entry of its term is committed.
pub(crate) fn commit_index(
    buggify: &Buggify,
    applied_index: impl FnOnce() -> u64,
    commit_index: u64,
) -> u64 {
    if buggify.is_planted("index-before-first-entry") { applied_index() } else { commit_index }
}

/// `wait-for-deposed-leader`: a batch that is in flight to a deposed leader keeps its permit until
/// `deadline`, so a follower sends nothing to the next leader meanwhile.
pub(crate) fn release<T: Send + 'static>(buggify: &Buggify, permit: T, deadline: Duration) {
    if buggify.is_planted("wait-for-deposed-leader") {
        world::spawn(async move {
            world::sleep(deadline).await;
            drop(permit);
        });
    }
}

/// `raise-format-early`: a newer format takes effect without asking whether all members support it.
/// `common` is the newest format that all support, with the members that do not support `newest`.
pub(crate) fn common_format(
    buggify: &Buggify,
    newest: u64,
    common: (u64, BTreeSet<u64>),
) -> (u64, BTreeSet<u64>) {
    if buggify.is_planted("raise-format-early") { (newest, BTreeSet::new()) } else { common }
}

/// `keep-log-for-slow-member`: the log is kept for a follower that responds, however far behind it
/// is. `oldest` is the first index that may be kept for it.
pub(crate) fn oldest_kept(buggify: &Buggify, oldest: Option<u64>) -> Option<u64> {
    if buggify.is_planted("keep-log-for-slow-member") { None } else { oldest }
}

/// `archive-uncommitted`: the archive reads entries that are not committed yet. `end` is the end of
/// the applied entries.
pub(crate) fn end_of_readable(buggify: &Buggify, end: u64) -> u64 {
    if buggify.is_planted("archive-uncommitted") { u64::MAX } else { end }
}

// Leadership

/// `campaign-in-haste`: a follower campaigns without pre-vote as soon as it has heard nothing for
/// `timeout`, and asks neither the failure detector nor the leader lease.
pub(crate) async fn campaign<T>(
    buggify: &Buggify,
    silence: Duration,
    timeout: Duration,
    elect: impl Future<Output = T>,
) {
    if silence > timeout && buggify.is_planted("campaign-in-haste") {
        let _ = elect.await;
    }
}

/// `keep-title`: a leader does not hand over, whatever fault it has.
pub(crate) fn fault<T>(buggify: &Buggify, fault: Option<T>) -> Option<T> {
    if buggify.is_planted("keep-title") { None } else { fault }
}

/// `transfer-unchecked`: leadership is handed over without this check of the target.
pub(crate) async fn check_target<E>(
    buggify: &Buggify,
    check: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    if buggify.is_planted("transfer-unchecked") { Ok(()) } else { check.await }
}

// Integrity

/// `snapshot-from-damaged-leader`: a snapshot is written and sent without a `confirmation` of its
/// state.
pub(crate) async fn confirm<E>(
    buggify: &Buggify,
    confirmation: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    if buggify.is_planted("snapshot-from-damaged-leader") { Ok(()) } else { confirmation.await }
}

/// `compare-unequal-sequences`: a member responds with its `newest` hash, whichever entry it was
/// asked about.
pub(crate) fn compared_hash(
    buggify: &Buggify,
    asked: Option<u128>,
    newest: Option<u128>,
) -> Option<u128> {
    if buggify.is_planted("compare-unequal-sequences") { newest } else { asked }
}

// Members

/// `promote-unready`: a learner is given a vote without having caught up. `not_ready_reason` says
/// what it lacks.
pub(crate) fn not_ready_reason(
    buggify: &Buggify,
    not_ready_reason: Option<String>,
) -> Option<String> {
    if buggify.is_planted("promote-unready") { None } else { not_ready_reason }
}

/// `claim-twice`: the leader overlooks that a reserved id was claimed, so a node whose directory was
/// wiped gets it again.
pub(crate) fn forget_claims<'a>(
    buggify: &Buggify,
    records: impl Iterator<Item = &'a mut MemberRecord>,
) {
    if buggify.is_planted("claim-twice") {
        for reservation in records.filter_map(|record| record.reservation.as_mut()) {
            reservation.claimed_by = None;
        }
    }
}

/// `always-force`: members are changed even if the cluster then tolerates fewer failures.
pub(crate) fn force(buggify: &Buggify, force: bool) -> bool {
    force || buggify.is_planted("always-force")
}

/// `answer-before-change`: a change of members is acknowledged as soon as it is proposed.
pub(crate) async fn acknowledge<E>(
    buggify: &Buggify,
    change: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    if buggify.is_planted("answer-before-change") {
        // The first poll proposes the change, which then continues in a task.
        return change.now_or_never().unwrap_or(Ok(()));
    }
    change.await
}

/// `change-without-joint`: the voters are replaced in one step, before the regular change and
/// without a joint configuration.
pub(crate) async fn replace_voters<M: RaftStateMachine<TypeConfig>>(
    buggify: &Buggify,
    raft: &Raft<TypeConfig, M>,
    membership: &StoredMembership,
    change: &ChangeMembers<u64, MemberRecord>,
) {
    let ChangeMembers::ReplaceAllVoters(voters) = change else { return };
    if !buggify.is_planted("change-without-joint") {
        return;
    }
    let goes = |id: &u64| membership.voter_ids().any(|voter| voter == *id) && !voters.contains(id);
    let stays = membership.nodes().filter(|(id, _record)| !goes(id));
    let nodes: BTreeMap<u64, MemberRecord> =
        stays.map(|(id, record)| (*id, record.clone())).collect();
    if let Ok(next) = Membership::new(vec![voters.clone()], nodes) {
        let _ = raft.append_membership(next, EntryPayload::Blank, []).await;
    }
}

/// `leave-half-done`: a change of voters that lost its leader is never completed. `guard` is the
/// right to complete it.
pub(crate) fn lock_to_complete<T>(buggify: &Buggify, guard: Option<T>) -> Option<T> {
    if buggify.is_planted("leave-half-done") { None } else { guard }
}

/// `count-silence-anew`: a new leader believes that it has just heard every voter, and so forgets
/// for how long the previous leader has missed one.
pub(crate) fn last_heard(buggify: &Buggify, heard: Option<Duration>) -> Option<Duration> {
    if buggify.is_planted("count-silence-anew") { Some(Duration::MAX) } else { heard }
}

/// `remember-silence`: a voter that did not respond once counts as silent for ever.
pub(crate) fn remember_silent(
    buggify: &Buggify,
    silent: &mut BTreeSet<u64>,
    before: &BTreeMap<u64, Duration>,
) {
    if buggify.is_planted("remember-silence") {
        silent.extend(before.keys());
    }
}
