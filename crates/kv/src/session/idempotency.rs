//! Idempotency keys: exactly-once writes, within a bounded time, for clients without a session.
//!
//! A key is scoped to its user. Its outcome is kept for the time in the settings, measured on the
//! replicated clock from the first application. Older outcomes are ignored at once and removed a
//! little later. When a user has reached its share of the table, its new keys are refused;
//! outcomes are never dropped early.
//!
//! Rows are immutable and ordered by sequence, and so also by age. A snapshot walk can therefore
//! read them in place; rows that are removed meanwhile are retained for it.

use std::collections::BTreeMap;

use crate::{
    key::Key,
    outcome::Applied,
    session::cached_outcome::{CachedOutcome, OutcomeDigest},
    state_hash::{HashedRowKind, RowHasher, StateHash},
    user_totals::UserTotals,
};

/// The longest idempotency key in bytes.
pub const IDEMPOTENCY_KEY_LEN_MAX: usize = 64;

/// From this replicated format on, a retry is recognised after authentication was enabled or
/// disabled.
pub(crate) const AUTH_SWITCH_FORMAT: u64 = 5;

/// The most rows that are removed with one entry.
const REMOVED_ROWS_MAX: usize = 1_000;

/// The table of idempotency keys.
#[derive(Debug, Default)]
pub(crate) struct IdempotencyTable {
    /// By the sequence of the first application.
    rows: BTreeMap<u64, IdempotencyEntry>,
    /// The sequence of each key's row; see [`scoped_key`].
    by_key: BTreeMap<Key, u64>,
    bytes: u64,
    hash: StateHash,
    pub(crate) bytes_by_user: UserTotals,
    /// The running walk reads rows below this sequence.
    pinned_end: u64,
    /// Removed rows that the walk still reads.
    retained: BTreeMap<u64, IdempotencyEntry>,
}

/// A key with its outcome, stored under the outcome's sequence.
#[derive(Debug)]
pub(crate) struct IdempotencyEntry {
    /// The user and the key, see [`scoped_key`].
    pub(crate) key: Key,
    /// The replicated clock at the first application.
    pub(crate) applied_ms: u64,
    pub(crate) kept: CachedOutcome,
    bytes: u64,
    hash: StateHash,
}

/// User and key as a single key, unambiguous because the length of the user's name comes first.
pub(crate) fn scoped_key(principal: &str, key: &[u8]) -> Key {
    let mut scoped = Vec::with_capacity(8 + principal.len() + key.len());
    scoped.extend((principal.len() as u64).to_le_bytes());
    scoped.extend(principal.as_bytes());
    scoped.extend(key);
    Key::new(&scoped)
}

/// The user of a [`scoped_key`].
fn user_of(scoped: &Key) -> Option<&str> {
    let (len, rest) = scoped.as_slice().split_first_chunk()?;
    let len = usize::try_from(u64::from_le_bytes(*len)).ok()?;
    std::str::from_utf8(rest.get(..len)?).ok()
}

impl IdempotencyTable {
    /// The outcome of a key, unless it is older than `ttl_ms`.
    pub(crate) fn get(&self, key: &Key, clock_ms: u64, ttl_ms: u64) -> Option<&CachedOutcome> {
        let row = self.rows.get(self.by_key.get(key)?)?;
        (row.applied_ms.saturating_add(ttl_ms) > clock_ms).then_some(&row.kept)
    }

    /// As [`Self::get`], for all keys of `principal` that begin with `prefix`, in order. Each outcome
    /// comes with the rest of its key.
    pub(crate) fn with_prefix(
        &self,
        principal: &str,
        prefix: &[u8],
        clock_ms: u64,
        ttl_ms: u64,
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Applied)> + use<'_> {
        let first = scoped_key(principal, prefix);
        let last = scoped_key(principal, &[prefix, &[u8::MAX; IDEMPOTENCY_KEY_LEN_MAX]].concat());
        let prefix_len = first.len();
        self.by_key.range(first..=last).filter_map(move |(key, _sequence)| {
            Some((&key.as_slice()[prefix_len..], &self.get(key, clock_ms, ttl_ms)?.applied))
        })
    }

    /// The users under which the client `principal` may have sent a key before authentication was
    /// enabled or disabled. While it is disabled, every client has the empty name.
    pub(crate) fn former_users(&self, principal: &str) -> Vec<&str> {
        if principal.is_empty() {
            std::iter::successors(self.user_after(""), |user| self.user_after(user)).collect()
        } else {
            vec![""]
        }
    }

    /// The next user that has rows. The empty name is the first.
    fn user_after(&self, user: &str) -> Option<&str> {
        let last_key = scoped_key(user, &[u8::MAX; IDEMPOTENCY_KEY_LEN_MAX]);
        self.by_key.range(last_key..).filter_map(|(key, _)| user_of(key)).find(|next| *next != user)
    }

    /// The sequence of a key's row, regardless of its age.
    pub(crate) fn sequence_of(&self, key: &Key) -> Option<u64> {
        self.by_key.get(key).copied()
    }

    /// Keeps an outcome and replaces an older row of the same key. `None` if there is already a row
    /// with the outcome's sequence.
    pub(crate) fn keep(
        &mut self,
        key: Key,
        applied_ms: u64,
        kept: CachedOutcome,
        digest: OutcomeDigest,
    ) -> Option<()> {
        let sequence = kept.applied.sequence;
        if self.rows.contains_key(&sequence) {
            return None;
        }
        if let Some(old) = self.by_key.insert(key.clone(), sequence) {
            self.remove_row(old);
        }
        let bytes = digest.bytes + key.len() as u64;
        let hash = row_hash(&key, applied_ms, digest.digest);
        self.bytes += bytes;
        self.bytes_by_user.add(user_of(&key).unwrap_or_default(), bytes);
        self.hash += hash;
        self.rows.insert(sequence, IdempotencyEntry { key, applied_ms, kept, bytes, hash });
        Some(())
    }

    /// Removes expired rows, oldest first, up to a bounded number.
    pub(crate) fn remove_old(&mut self, clock_ms: u64, ttl_ms: u64) {
        for _ in 0..REMOVED_ROWS_MAX {
            let Some((sequence, row)) = self.rows.first_key_value() else { return };
            if row.applied_ms.saturating_add(ttl_ms) > clock_ms {
                return;
            }
            let sequence = *sequence;
            self.by_key.remove(&row.key);
            self.remove_row(sequence);
        }
    }

    /// Frees a row of a table that is being discarded; returns the number of rows freed.
    pub(crate) fn drop_last(&mut self) -> usize {
        usize::from(self.rows.pop_last().is_some())
    }

    /// The replicated time at which the oldest row was added.
    pub(crate) fn first_applied_ms(&self) -> Option<u64> {
        self.rows.first_key_value().map(|(_, row)| row.applied_ms)
    }

    /// Begins a walk: all present rows, whose sequences go up to `sequence`, stay readable by
    /// [`Self::pinned_from`].
    pub(crate) fn pin(&mut self, sequence: u64) {
        self.retained.clear();
        self.pinned_end = sequence + 1;
    }

    /// Ends the walk and returns the retained rows, for the caller to drop.
    pub(crate) fn unpin(&mut self) -> BTreeMap<u64, IdempotencyEntry> {
        self.pinned_end = 0;
        std::mem::take(&mut self.retained)
    }

    /// The rows from a sequence on, as they were at [`Self::pin`].
    pub(crate) fn pinned_from(
        &self,
        sequence: u64,
    ) -> impl Iterator<Item = (u64, &IdempotencyEntry)> {
        let end = self.pinned_end.max(sequence);
        let mut live = self.rows.range(sequence..end).peekable();
        let mut retained = self.retained.range(sequence..end).peekable();
        std::iter::from_fn(move || {
            let next = match (live.peek(), retained.peek()) {
                (Some((live_at, _)), Some((retained_at, _))) if retained_at < live_at => {
                    retained.next()
                }
                (None, _) => retained.next(),
                _ => live.next(),
            };
            next.map(|(at, row)| (*at, row))
        })
    }

    /// The rows at and after a sequence.
    pub(crate) fn rows_from(
        &self,
        sequence: u64,
    ) -> impl Iterator<Item = (u64, &IdempotencyEntry)> {
        self.rows.range(sequence..).map(|(at, row)| (*at, row))
    }

    pub(crate) fn count(&self) -> u64 {
        self.rows.len() as u64
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) const fn hash(&self) -> StateHash {
        self.hash
    }

    /// The sum of the hashes stored in the rows.
    pub(crate) fn computed_hash(&self) -> StateHash {
        let mut sum = StateHash::default();
        self.rows.values().for_each(|row| sum += row.hash);
        sum
    }

    /// Changes an outcome without updating the hash, as a memory error would.
    #[cfg(test)]
    pub(crate) fn damage(&mut self, sequence: u64) {
        let row = self.rows.get_mut(&sequence).expect("there is such a row");
        row.kept.applied.revision ^= 1;
    }

    /// Removes a row after its key was removed from `by_key` or mapped to another row.
    fn remove_row(&mut self, sequence: u64) {
        let row = self.rows.remove(&sequence).expect("a key leads to a row");
        self.bytes -= row.bytes;
        self.bytes_by_user.subtract(user_of(&row.key).unwrap_or_default(), row.bytes);
        self.hash -= row.hash;
        if sequence < self.pinned_end {
            self.retained.insert(sequence, row);
        }
    }
}

impl IdempotencyEntry {
    /// Whether the row still matches its hash.
    pub(crate) fn is_intact(&self, scratch: &mut Vec<u8>) -> bool {
        row_hash(&self.key, self.applied_ms, self.kept.digest(scratch).digest) == self.hash
    }
}

fn row_hash(key: &Key, applied_ms: u64, digest: u128) -> StateHash {
    RowHasher::new(HashedRowKind::IdempotencyKey)
        .bytes(key.as_slice())
        .word(applied_ms)
        .wide(digest)
        .finish()
}
