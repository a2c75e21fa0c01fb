//! The store: one deterministic state machine over keys, leases, sessions and settings.
//!
//! [`Store::apply`] applies entry after entry; everything else reads. The store has no clock, log
//! or lock of its own. Its owner applies entries in log order and excludes readers meanwhile.
//!
//! This file has the state and its getters. The submodules have the other methods of [`Store`];
//! only they can access its fields.

mod apply;
pub(crate) mod bulk_delete;
mod cold_reads;
pub(crate) mod deferred_drop;
mod dry_run;
pub(crate) mod epoch;
pub(crate) mod history_walk;
mod import;
pub(crate) mod limits;
mod reads;
pub(crate) mod scrub;
mod site;
pub(crate) mod snapshot;
pub(crate) mod txn;
pub(crate) mod value_placement;
pub(crate) mod version_walk;

use std::{collections::BTreeMap, fmt, sync::Arc};

use self::site::seeding::IncomingBaseSnapshot;
use crate::{
    KeyRange, Settings,
    auth::{Auth, AuthTable},
    cold::LoadedValues,
    lease::LeaseTable,
    losses::RecordedLoss,
    mvcc::{Keyspace, bulk_delete::BulkDeletes},
    origin::ClusterOrigin,
    pair::Pair,
    session::{SessionTable, idempotency::IdempotencyTable},
    site::Site,
    state_hash::{HashedRowKind, RowHasher, StateHash},
    store::{
        import::import_hash, limits::SpaceParts, snapshot::SnapshotPin,
        txn::visits::STEPS_PER_VISIT,
    },
};

/// The newest format that this version can apply; see [`Settings::format`].
///
/// `apply` does not read this constant, otherwise two versions could apply an entry differently:
/// the owner of the log stops before an entry that raises the format further.
///
/// | format | adds |
/// |---|---|
/// | 1 | everything that is not named below |
/// | 2 | imports, see [`Command::Import`](crate::Command::Import) |
/// | 3 | users and roles, see [`auth`](crate::auth); standby sites, see [`Site`](crate::Site) |
/// | 4 | imports that follow their source, see [`FOLLOW_FORMAT`](crate::FOLLOW_FORMAT); a limit on the values that a transaction compares, see [`COLD_FORMAT`](crate::COLD_FORMAT) |
/// | 5 | the rules of a pair, and changes of single settings, see [`PAIR_FORMAT`](crate::PAIR_FORMAT) |
/// | 6 | switchovers that can be taken back, see [`DRAINING_FORMAT`](crate::DRAINING_FORMAT); the leases of waiters, and the size of guarded transactions, see [`LOCK_RETRY_FORMAT`](crate::LOCK_RETRY_FORMAT) |
/// | 7 | the record of revoked rights, and the owners of leases, see [`REVOCATIONS_FORMAT`](crate::REVOCATIONS_FORMAT) |
/// | 8 | tokens are signed with keys that the state does not contain, see [`TOKEN_VERIFIERS_FORMAT`](crate::TOKEN_VERIFIERS_FORMAT); limits on users, roles and transactions, see [`LIMITS_FORMAT`](crate::limits::LIMITS_FORMAT) |
pub const SETTINGS_FORMAT: u64 = 8;

/// The most leases that expire with one entry.
pub const ENDED_LEASES_MAX: usize = 1_000;

/// How long after its deadline a tick is requested to remove an expired session or idempotency key,
/// in milliseconds. Both expire on time without it: the tick only frees memory, and one tick
/// removes everything that expired meanwhile.
const REMOVAL_SLACK_MS: u64 = 1_000;

/// The replicated state machine.
#[derive(Default)]
pub struct Store {
    keyspace: Keyspace,
    leases: LeaseTable,
    sessions: SessionTable,
    idempotency: IdempotencyTable,
    auth: AuthTable,
    settings: Settings,
    settings_hash: SettingsHash,
    /// The number of applied envelopes; it only grows.
    sequence: u64,
    /// The replicated clock; it never goes back.
    clock_ms: u64,
    /// The highest wall time of all entries; part of the hash and of snapshots.
    wall_max_ms: u64,
    /// The wall time of the newest entry. Replicas may differ in it, so `apply` never reads it.
    wall_ms: u64,
    /// The source of the running import, if there is one.
    import_source: Option<u64>,
    site: Arc<Site>,
    origin: Option<ClusterOrigin>,
    pair: Option<Arc<Pair>>,
    pair_hash: StateHash,
    losses: Arc<[RecordedLoss]>,
    losses_hash: StateHash,
    /// The base that is arriving at a standby.
    fill: Option<Box<IncomingBaseSnapshot>>,
    /// The state that a base replaced, until the owner takes it.
    replaced: Option<Box<Self>>,
    /// The running snapshot walk.
    pin: Option<SnapshotPin>,
    /// The running history walks.
    history_pins: Vec<SnapshotPin>,
    /// Deletions prepared for the next entry, and clean-up deferred by earlier ones.
    deletions: BulkDeletes,
    /// The cold values that were loaded for the next entries.
    provided: LoadedValues,
    /// The keys that each role with a space limit may write; derived from `auth`.
    limited_ranges: BTreeMap<String, Vec<KeyRange>>,
    /// The steps in the index that transactions were charged since this store was created or
    /// restored.
    visited_steps: u64,
    /// A reused encoding buffer without meaning between entries.
    scratch: Vec<u8>,
}

impl Store {
    /// The store before the first entry: no keys, revision 1, nothing compacted, sequence 0, the
    /// clock at 0 and default settings.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of applied envelopes.
    #[must_use]
    pub const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The revision of the newest write.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.keyspace.revision
    }

    /// The lowest readable revision; 0 while nothing was compacted.
    #[must_use]
    pub const fn compact_revision(&self) -> u64 {
        self.keyspace.compact_revision
    }

    /// The replicated clock in milliseconds.
    #[must_use]
    pub const fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// The leader's wall clock at the newest entry, in milliseconds since 1970. It goes back
    /// when that clock does. Snapshots hold only the highest time of all entries, which stands in
    /// until the next entry.
    #[must_use]
    pub const fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// Sets the wall time of the newest entry, for a store from a snapshot whose owner knows it.
    /// The hash stays the same.
    pub const fn set_wall_ms(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
    }

    /// The hash of the whole state. Replicas at the same sequence have the same hash unless one is
    /// corrupt.
    #[must_use]
    pub fn hash(&self) -> u128 {
        let (sweep_revision, sweep_sub) = self.keyspace.sweep.unwrap_or_default();
        let mut sum = RowHasher::new(HashedRowKind::Position)
            .word(self.sequence)
            .word(self.revision())
            .word(self.compact_revision())
            .word(u64::from(self.keyspace.sweep.is_some()))
            .word(sweep_revision)
            .word(u64::from(sweep_sub))
            .word(self.clock_ms)
            .word(self.wall_max_ms)
            .finish();
        sum += import_hash(self.import_source);
        sum += self.settings_hash.0;
        sum += self.pair_hash;
        sum += self.losses_hash;
        sum += self.keyspace.log.hash();
        sum += self.leases.hash();
        sum += self.sessions.hash();
        sum += self.idempotency.hash();
        sum += self.auth.hash();
        sum.value()
    }

    /// The replicated settings.
    #[must_use]
    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Users, roles and permissions. The clone of the `Arc` stays at its auth revision.
    #[must_use]
    pub const fn auth(&self) -> &Arc<Auth> {
        self.auth.shared()
    }

    /// Used space and quota.
    #[must_use]
    pub fn space(&self) -> QuotaUsage {
        let SpaceParts { versions, leases, retries, users } = self.space_parts();
        let bytes = versions + leases + retries + users;
        let quota_bytes = self.settings.quota_bytes;
        let warning = bytes >= self.settings.warning_bytes();
        QuotaUsage { bytes, quota_bytes, warning, full: bytes >= quota_bytes }
    }

    /// The number of keys that exist now.
    #[must_use]
    pub const fn key_count(&self) -> u64 {
        self.keyspace.live_count
    }

    /// The number of versions in memory, including old ones and tombstones.
    #[must_use]
    pub const fn version_count(&self) -> u64 {
        self.keyspace.log.count()
    }

    /// The number of versions written, freed and visited since this store was created or restored:
    /// a deterministic measure of the work of applying.
    #[must_use]
    pub const fn version_work_count(&self) -> u64 {
        let written = self.keyspace.log.next_ordinal();
        2 * written - self.keyspace.log.count() + self.visited_steps / STEPS_PER_VISIT
    }

    /// The number of leases, including expired ones not yet removed.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.leases.count()
    }

    /// If `range` has the key of a lock or an election: the sequence of the last entry that may have
    /// deleted such a key, and so made a waiter the holder. Otherwise 0.
    #[must_use]
    pub fn lock_release_sequence(&self, range: &KeyRange) -> u64 {
        let locks = &self.leases.locks;
        match locks.last_release() {
            _ if !locks.has_key_in(range) => 0,
            Some(sequence) if !self.has_deferred_cleanup() => sequence,
            _ => self.sequence,
        }
    }

    /// The number of sessions, including expired ones not yet removed.
    #[must_use]
    pub fn session_count(&self) -> u64 {
        self.sessions.count()
    }

    /// The number of idempotency keys, including expired ones not yet removed.
    #[must_use]
    pub fn idempotency_key_count(&self) -> u64 {
        self.idempotency.count()
    }

    /// The replicated time from which a [`Command::Tick`](crate::Command::Tick) has work to do; 0
    /// if there is work already.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        if self.keyspace.sweep.is_some() {
            return Some(0);
        }
        let removal = |since_ms: u64, ttl_ms: u64| {
            since_ms.saturating_add(ttl_ms).saturating_add(REMOVAL_SLACK_MS)
        };
        let session = self.sessions.first_last_write_ms();
        let key = self.idempotency.first_applied_ms();
        let deadlines = [
            self.leases.first_deadline_ms(),
            session.map(|since_ms| removal(since_ms, self.settings.session_ttl_ms)),
            key.map(|since_ms| removal(since_ms, self.settings.idempotency_ttl_ms)),
        ];
        let deadline_ms = deadlines.into_iter().flatten().min()?;
        Some(if deadline_ms <= self.clock_ms { 0 } else { deadline_ms })
    }

    pub(crate) fn set_settings(&mut self, settings: Settings) {
        self.settings_hash = SettingsHash::of(&settings);
        self.settings = settings;
    }
}

/// The part of the state's hash that the settings contribute.
struct SettingsHash(StateHash);

impl SettingsHash {
    fn of(settings: &Settings) -> Self {
        let bytes = mainstay_codec::encode(settings).expect("settings are numbers");
        Self(RowHasher::new(HashedRowKind::Settings).bytes(&bytes).finish())
    }
}

impl Default for SettingsHash {
    fn default() -> Self {
        Self::of(&Settings::default())
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Store")
            .field("sequence", &self.sequence)
            .field("revision", &self.revision())
            .field("compact_revision", &self.compact_revision())
            .field("clock_ms", &self.clock_ms)
            .field("keys", &self.key_count())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
impl Store {
    /// Applies the next entry and asserts that it is not refused; for unit tests of this crate.
    pub(crate) fn apply_ok(&mut self, origin: crate::Origin, command: crate::Command) {
        use crate::{ClockStamp, Envelope, Proposal};

        let envelope = Envelope {
            format: crate::ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: 1, time_ms: 1 },
            wall_ms: 1,
            proposal: Proposal { origin, ..Proposal::unattributed(command) },
        };
        self.apply(envelope, 1).result.expect("it is carried out");
    }
}

/// Used space and the quota, in logical bytes.
///
/// Bytes are counted logically, so that all replicas agree: key + value + 64 for each version, the
/// encoded outcome + 64 for each kept outcome, 64 for each session and lease. At its quota the
/// store refuses commands that make it grow. Deletions, compaction and leases continue, and the
/// alarm clears by itself once there is room again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The used bytes.
    pub bytes: u64,
    /// The quota.
    pub quota_bytes: u64,
    /// Whether the warning threshold is reached.
    pub warning: bool,
    /// Whether the quota is reached: writes that make the store grow are refused.
    pub full: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_may_be_shared_and_sent_between_threads() {
        fn check<T: Send + Sync>() {}
        check::<Store>();
    }
}
