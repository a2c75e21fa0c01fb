//! Sessions: exactly-once writes for clients that number their writes.
//!
//! A session keeps the outcome of each write that its client has not acknowledged. A repeated write
//! gets the kept outcome. A write whose outcome was dropped is refused, as is any write of an ended
//! session: neither is run.
//!
//! A session ends when the replicated clock has advanced by the session's time to live (the present
//! setting) since its last write; it is removed a little later.

pub(crate) mod cached_outcome;
pub(crate) mod idempotency;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use self::cached_outcome::{CachedOutcome, OutcomeDigest};
use crate::{
    outcome::{Applied, Refusal},
    state_hash::{HashedRowKind, RowHasher, StateHash},
    user_totals::UserTotals,
    version_log::version::ROW_OVERHEAD_BYTES,
};

/// The most outcomes a session keeps.
pub const SESSION_OUTCOMES_MAX: u64 = 1_024;

/// The logical bytes of outcomes at which a session takes no new write.
pub const SESSION_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The most sessions a store holds.
pub const SESSIONS_MAX: u64 = 100_000;

/// The most ended sessions and outcomes that are removed with one entry, about.
const REMOVED_ROWS_MAX: usize = 4_096;

/// All sessions.
#[derive(Debug, Default)]
pub(crate) struct SessionTable {
    /// Shared with a running snapshot walk: a session is copied before it changes (copy-on-write).
    sessions: BTreeMap<u64, Arc<Session>>,
    /// Time of the last write and id of every session, ordered.
    by_last_write: BTreeSet<(u64, u64)>,
    pub(crate) count_by_user: UserTotals,
    pub(crate) bytes_by_user: UserTotals,
    bytes: u64,
    hash: StateHash,
}

/// One session.
#[derive(Debug, Clone)]
pub(crate) struct Session {
    id: u64,
    /// The replicated clock at the last write.
    last_write_ms: u64,
    /// The outcomes of writes below this number were dropped.
    lowest_awaited: u64,
    /// By number, ascending.
    outcomes: VecDeque<SessionWriteOutcome>,
    /// Logical bytes of the outcomes.
    outcome_bytes: u64,
    /// The sum of the hashes of the outcomes.
    outcome_hash: StateHash,
    /// The hash of the session without its outcomes.
    row_hash: StateHash,
    /// The user that opened it; empty if authentication was disabled then, which makes it open to
    /// everybody.
    owner: Arc<str>,
}

#[derive(Debug, Clone)]
struct SessionWriteOutcome {
    number: u64,
    kept: CachedOutcome,
    bytes: u64,
    hash: StateHash,
}

/// How to handle a numbered write.
pub(crate) enum DeduplicationDecision {
    /// The write is new: run it and keep its outcome.
    Run,
    /// The write was run before; this is its outcome.
    Repeated(Applied),
}

impl SessionTable {
    pub(crate) fn open(&mut self, id: u64, clock_ms: u64, owner: &str) -> Result<(), Refusal> {
        self.check_open()?;
        self.insert(id, clock_ms, 1);
        self.set_owner(id, owner).expect("the session was just opened");
        Ok(())
    }

    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        if self.count() >= SESSIONS_MAX {
            return Err(Refusal::TooManySessions { limit: SESSIONS_MAX });
        }
        Ok(())
    }

    /// Sets the owner of a session without one; `None` if there is no such session.
    pub(crate) fn set_owner(&mut self, id: u64, owner: &str) -> Option<()> {
        let session = self.sessions.get_mut(&id).filter(|session| session.owner.is_empty())?;
        Arc::make_mut(session).owner = owner.into();
        self.hash += owner_hash(id, owner);
        self.count_by_user.add(owner, 1);
        self.bytes_by_user.add(owner, session.logical_bytes());
        Some(())
    }

    /// Whether a user may write with a session, if it exists.
    pub(crate) fn is_open_to(&self, user: &str, id: u64) -> bool {
        let owner = self.sessions.get(&id).map(|session| &*session.owner);
        owner.is_none_or(|owner| owner.is_empty() || owner == user)
    }

    /// Adds a session without outcomes; the id must be free.
    pub(crate) fn insert(&mut self, id: u64, last_write_ms: u64, lowest_awaited: u64) {
        let session = Session {
            id,
            last_write_ms,
            lowest_awaited,
            outcomes: VecDeque::new(),
            outcome_bytes: 0,
            outcome_hash: StateHash::default(),
            row_hash: row_hash(id, last_write_ms, lowest_awaited),
            owner: Arc::default(),
        };
        self.hash += session.row_hash;
        self.bytes += ROW_OVERHEAD_BYTES;
        self.by_last_write.insert((last_write_ms, id));
        let replaced = self.sessions.insert(id, Arc::new(session));
        assert!(replaced.is_none(), "a session's id is the sequence that opened it");
    }

    /// Decides how to handle a numbered write, and drops the outcomes that it acknowledges.
    pub(crate) fn admit(
        &mut self,
        (id, number, lowest_awaited): (u64, u64, u64),
        request: u128,
        clock_ms: u64,
        ttl_ms: u64,
    ) -> Result<DeduplicationDecision, Refusal> {
        let ended = Refusal::SessionEnded { session: id };
        let session = self.sessions.get_mut(&id).ok_or_else(|| ended.clone())?;
        if session.last_write_ms.saturating_add(ttl_ms) <= clock_ms {
            return Err(ended);
        }
        if number < session.lowest_awaited || number < lowest_awaited {
            return Err(Refusal::SessionNumberForgotten { number });
        }
        let session = Arc::make_mut(session);
        if session.last_write_ms != clock_ms {
            self.by_last_write.remove(&(session.last_write_ms, id));
            self.by_last_write.insert((clock_ms, id));
        }
        self.hash -= session.row_hash;
        self.hash -= session.outcome_hash;
        self.bytes -= session.outcome_bytes;
        session.last_write_ms = clock_ms;
        let bytes_before = session.outcome_bytes;
        session.forget_below(lowest_awaited);
        self.bytes_by_user.subtract(&session.owner, bytes_before - session.outcome_bytes);
        session.row_hash = row_hash(id, clock_ms, session.lowest_awaited);
        self.hash += session.row_hash;
        self.hash += session.outcome_hash;
        self.bytes += session.outcome_bytes;
        if let Ok(at) = session.find(number) {
            return session.outcomes[at].kept.repeat(request).map(DeduplicationDecision::Repeated);
        }
        let full = session.outcomes.len() as u64 >= SESSION_OUTCOMES_MAX
            || session.outcome_bytes >= SESSION_BYTES_MAX;
        if full {
            return Err(Refusal::SessionWindowExceeded { limit: SESSION_OUTCOMES_MAX });
        }
        Ok(DeduplicationDecision::Run)
    }

    /// Keeps the outcome of an admitted write; `None` if the session does not exist, or already has
    /// an outcome with that number.
    pub(crate) fn keep(
        &mut self,
        id: u64,
        number: u64,
        kept: CachedOutcome,
        digest: OutcomeDigest,
    ) -> Option<()> {
        let session = Arc::make_mut(self.sessions.get_mut(&id)?);
        let at = session.find(number).err()?;
        let hash = outcome_hash(id, number, digest.digest);
        session
            .outcomes
            .insert(at, SessionWriteOutcome { number, kept, bytes: digest.bytes, hash });
        session.outcome_bytes += digest.bytes;
        session.outcome_hash += hash;
        self.bytes += digest.bytes;
        self.bytes_by_user.add(&session.owner, digest.bytes);
        self.hash += hash;
        Some(())
    }

    /// Removes ended sessions, longest idle first, up to a bounded number of rows.
    pub(crate) fn remove_ended(&mut self, clock_ms: u64, ttl_ms: u64) {
        let mut rows = 0;
        while let Some((last_write_ms, id)) = self.by_last_write.first().copied() {
            if rows >= REMOVED_ROWS_MAX || last_write_ms.saturating_add(ttl_ms) > clock_ms {
                return;
            }
            self.by_last_write.pop_first();
            let session = self.sessions.remove(&id).expect("both maps hold the same sessions");
            rows += 1 + session.outcomes.len();
            self.bytes -= session.outcome_bytes + ROW_OVERHEAD_BYTES;
            self.hash -= session.outcome_hash;
            self.hash -= session.row_hash;
            self.hash -= owner_hash(id, &session.owner);
            self.count_by_user.subtract(&session.owner, 1);
            self.bytes_by_user.subtract(&session.owner, session.logical_bytes());
        }
    }

    /// The time of the last write of the session that has been idle longest.
    pub(crate) fn first_last_write_ms(&self) -> Option<u64> {
        self.by_last_write.first().map(|(last_write_ms, _)| *last_write_ms)
    }

    /// A snapshot of all sessions, by id (copy-on-write).
    pub(crate) fn share(&self) -> Vec<Arc<Session>> {
        self.sessions.values().cloned().collect()
    }

    /// The first session with this id or a higher one.
    pub(crate) fn session_from(&self, id: u64) -> Option<&Session> {
        self.sessions.range(id..).next().map(|(_, session)| &**session)
    }

    pub(crate) fn count(&self) -> u64 {
        self.sessions.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) const fn hash(&self) -> StateHash {
        self.hash
    }

    /// The hash, computed from the sessions and the stored hashes of their outcomes.
    pub(crate) fn computed_hash(&self) -> StateHash {
        let mut sum = StateHash::default();
        for session in self.sessions.values() {
            let (id, last_write_ms, lowest_awaited) = session.row();
            sum += row_hash(id, last_write_ms, lowest_awaited);
            sum += owner_hash(id, &session.owner);
            sum += session.outcome_hash;
        }
        sum
    }

    /// Frees a session of a table that is being discarded; returns the number of rows freed.
    pub(crate) fn drop_last(&mut self) -> usize {
        self.sessions.pop_last().map_or(0, |(_id, session)| 1 + session.outcomes.len())
    }

    /// Changes an outcome without updating the hash, as a memory error would.
    #[cfg(test)]
    pub(crate) fn damage(&mut self, id: u64) {
        let session = self.sessions.get_mut(&id).expect("there is such a session");
        Arc::make_mut(session).outcomes[0].kept.applied.revision ^= 1;
    }

    /// Removes a summand from the hash.
    #[cfg(test)]
    pub(crate) fn damage_sum(&mut self) {
        self.hash -= self.sessions.values().next().expect("there is a session").outcome_hash;
    }
}

impl Session {
    /// Id, time of the last write, and lowest awaited number.
    pub(crate) const fn row(&self) -> (u64, u64, u64) {
        (self.id, self.last_write_ms, self.lowest_awaited)
    }

    /// The user that opened it, or empty.
    pub(crate) fn owner(&self) -> &str {
        &self.owner
    }

    /// The bytes that the session counts towards the quota.
    pub(crate) const fn logical_bytes(&self) -> u64 {
        self.outcome_bytes + ROW_OVERHEAD_BYTES
    }

    /// The outcomes from an index on, with their numbers.
    pub(crate) fn outcomes_from(&self, at: usize) -> impl Iterator<Item = (u64, &CachedOutcome)> {
        self.outcomes.range(at.min(self.outcomes.len())..).map(|kept| (kept.number, &kept.kept))
    }

    /// Whether the outcomes still match their hash.
    pub(crate) fn is_intact(&self, scratch: &mut Vec<u8>) -> bool {
        let mut sum = StateHash::default();
        for outcome in &self.outcomes {
            sum += outcome_hash(self.id, outcome.number, outcome.kept.digest(scratch).digest);
        }
        sum == self.outcome_hash
    }

    fn find(&self, number: u64) -> Result<usize, usize> {
        // The fast path: writes usually arrive in order.
        if self.outcomes.back().is_none_or(|last| last.number < number) {
            return Err(self.outcomes.len());
        }
        self.outcomes.binary_search_by_key(&number, |outcome| outcome.number)
    }

    fn forget_below(&mut self, lowest_awaited: u64) {
        self.lowest_awaited = self.lowest_awaited.max(lowest_awaited);
        let is_forgotten = |first: &mut SessionWriteOutcome| first.number < self.lowest_awaited;
        while let Some(forgotten) = self.outcomes.pop_front_if(is_forgotten) {
            self.outcome_bytes -= forgotten.bytes;
            self.outcome_hash -= forgotten.hash;
        }
    }
}

fn row_hash(id: u64, last_write_ms: u64, lowest_awaited: u64) -> StateHash {
    RowHasher::new(HashedRowKind::Session)
        .word(id)
        .word(last_write_ms)
        .word(lowest_awaited)
        .finish()
}

/// Nothing for a session without an owner, as before there were owners.
fn owner_hash(id: u64, owner: &str) -> StateHash {
    if owner.is_empty() {
        return StateHash::default();
    }
    RowHasher::new(HashedRowKind::SessionOwner).word(id).bytes(owner.as_bytes()).finish()
}

fn outcome_hash(session: u64, number: u64, digest: u128) -> StateHash {
    RowHasher::new(HashedRowKind::SessionOutcome).word(session).word(number).wide(digest).finish()
}
