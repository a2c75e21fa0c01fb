//! The store: one deterministic state machine over keys, leases, sessions and settings.
//!
//! [`Store::apply`] applies entry after entry; everything else reads. Each entry goes through the
//! same steps on every replica: increment the sequence, advance the clock, end due leases and
//! sessions, free a bounded number of compacted versions, answer a repeated request from the
//! session or idempotency table, and otherwise run the command.
//!
//! The store has no clock, log or lock of its own. Its owner applies entries in log order and
//! excludes readers meanwhile.
//!
//! The submodules have the other methods of [`Store`]; only they can access its fields.

pub(crate) mod bulk_delete;
pub(crate) mod deferred_drop;
mod dry_run;
pub(crate) mod epoch;
pub(crate) mod history_walk;
mod import;
mod reads;
pub(crate) mod scrub;
mod site;
pub(crate) mod snapshot;
pub(crate) mod txn;

use std::{fmt, sync::Arc};

use bytes::Bytes;

use self::{
    site::seeding::Fill,
    txn::{Check, Run},
};
use crate::{
    auth::{Auth, AuthTable},
    command::{
        Command,
        envelope::{Envelope, Origin, Proposal},
    },
    lease::LeaseTable,
    mvcc::{Keyspace, bulk_delete::Deletions, compaction::sweep_budget},
    outcome::{Applied, KeepAlive, Outcome, Refusal},
    quota::Space,
    session::{
        Admission, SessionTable,
        cached_outcome::{KeptOutcome, request_digest},
        idempotency::{IDEMPOTENCY_KEY_LEN_MAX, IdempotencyTable, scoped_key},
    },
    settings::Settings,
    site::Site,
    state_hash::{RowHasher, RowKind, StateHash},
    store::{import::import_hash, snapshot::Pin},
    version_log::version::ROW_OVERHEAD_BYTES,
};

/// The most leases that expire with one entry.
pub(crate) const ENDED_LEASES_MAX: usize = 1_000;

/// How long after its deadline a tick is requested to remove an expired session or idempotency key,
/// in milliseconds. Both expire on time without it: the tick only frees memory, and one tick
/// removes everything that expired meanwhile.
const REMOVAL_SLACK_MS: u64 = 1_000;

/// The most scratch memory that is kept between entries.
const SCRATCH_BYTES_MAX: usize = 64 * 1024;

/// The replicated state machine.
pub struct Store {
    keyspace: Keyspace,
    leases: LeaseTable,
    sessions: SessionTable,
    idempotency: IdempotencyTable,
    auth: AuthTable,
    settings: Settings,
    settings_hash: StateHash,
    sequence: u64,
    clock_ms: u64,
    /// The highest wall time of all entries; part of the hash and of snapshots.
    wall_max_ms: u64,
    /// The wall time of the newest entry. Replicas may differ in it, so `apply` never reads it.
    wall_ms: u64,
    /// The source of the running import, if there is one.
    import_source: Option<u64>,
    site: Arc<Site>,
    /// The base that is arriving at a standby.
    fill: Option<Box<Fill>>,
    /// The state that a base replaced, until the owner takes it.
    replaced: Option<Box<Self>>,
    /// The running snapshot walk.
    pin: Option<Pin>,
    /// The running history walks.
    history_pins: Vec<Pin>,
    /// Deletions prepared for the next entry, and clean-up deferred by earlier ones.
    deletions: Deletions,
    /// A reused encoding buffer without meaning between entries.
    scratch: Vec<u8>,
}

impl Store {
    /// The store before the first entry: no keys, revision 1, nothing compacted, sequence 0, the
    /// clock at 0 and default settings.
    #[must_use]
    pub fn new() -> Self {
        let mut store = Self {
            keyspace: Keyspace::new(),
            leases: LeaseTable::default(),
            sessions: SessionTable::default(),
            idempotency: IdempotencyTable::default(),
            auth: AuthTable::default(),
            settings: Settings::default(),
            settings_hash: StateHash::default(),
            sequence: 0,
            clock_ms: 0,
            wall_max_ms: 0,
            wall_ms: 0,
            import_source: None,
            site: Arc::default(),
            fill: None,
            replaced: None,
            pin: None,
            history_pins: Vec::new(),
            deletions: Deletions::default(),
            scratch: Vec::new(),
        };
        store.set_settings(Settings::default());
        store
    }

    /// Applies the next entry of the log, which was written in `entry_term`, and returns its
    /// outcome. It cannot fail: a refusal is an outcome, too.
    pub fn apply(&mut self, envelope: Envelope, entry_term: u64) -> Applied {
        while self.is_untidy() {
            self.tidy(usize::MAX);
        }
        if self.site.is_primary() {
            self.apply_in_sequence(envelope, entry_term)
        } else {
            self.apply_as_standby(envelope.proposal.command)
        }
    }

    /// Applies an envelope of the primary, at the primary itself or at its standby.
    pub(crate) fn apply_in_sequence(&mut self, envelope: Envelope, entry_term: u64) -> Applied {
        self.sequence += 1;
        self.wall_max_ms = self.wall_max_ms.max(envelope.wall_ms);
        self.wall_ms = envelope.wall_ms;
        self.clock_ms = self.clock_after(&envelope, entry_term);
        let Proposal { principal, auth_revision, origin, command, .. } = envelope.proposal;
        self.keep_house(&command);
        let applied = match (self.auth.admit(&principal, auth_revision), origin) {
            (Err(refusal), _) => self.applied(Err(refusal.into())),
            (Ok(()), Origin::Unnumbered) => self.run(&principal, command),
            (Ok(()), Origin::Session { session, number, lowest_awaited }) => {
                self.run_numbered(&principal, (session, number, lowest_awaited), command)
            }
            (Ok(()), Origin::Key(key)) => self.run_keyed(&principal, &key, command),
        };
        if self.scratch.capacity() > SCRATCH_BYTES_MAX {
            self.scratch = Vec::new();
        }
        applied
    }

    /// Prefetches the first key of each of the next commands into the CPU caches, all at once;
    /// applied one after the other, each command would have its own cache misses. Nothing changes.
    ///
    /// Call it right before these commands are applied, with at most a thousand: more do not fit
    /// into the caches.
    pub fn read_ahead<'a>(&self, coming: impl IntoIterator<Item = &'a Command>) {
        let keys: Vec<&[u8]> = coming.into_iter().filter_map(Command::first_key).collect();
        // Prefetching a single key gains nothing.
        if keys.len() > 1 {
            self.keyspace.read_ahead(&keys);
        }
    }

    /// The replicated clock after an entry.
    pub(crate) const fn clock_after(&self, envelope: &Envelope, entry_term: u64) -> u64 {
        // A stamp of another term comes from a deposed leader, whose clock is unrelated to the
        // present leader's.
        if envelope.stamp.term == entry_term && envelope.stamp.time_ms > self.clock_ms {
            envelope.stamp.time_ms
        } else {
            self.clock_ms
        }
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

    /// Sets the wall time of the newest entry, for a store from a snapshot whose owner knows it. The
    /// hash stays the same.
    pub const fn set_wall_ms(&mut self, wall_ms: u64) {
        self.wall_ms = wall_ms;
    }

    /// The hash of the whole state. Replicas at the same sequence have the same hash unless one is
    /// corrupt.
    #[must_use]
    pub fn hash(&self) -> u128 {
        let (sweep_revision, sweep_sub) = self.keyspace.sweep.unwrap_or_default();
        let mut sum = RowHasher::new(RowKind::Position)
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
        sum += self.settings_hash;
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
    pub fn space(&self) -> Space {
        let bytes = self.keyspace.bytes
            + self.sessions.bytes()
            + self.idempotency.bytes()
            + self.auth.bytes()
            + self.leases.count() * ROW_OVERHEAD_BYTES;
        Space::new(bytes, &self.settings)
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

    /// The number of versions written and freed since this store was created or restored: a
    /// deterministic measure of the work of applying.
    #[must_use]
    pub const fn changes_made(&self) -> u64 {
        let written = self.keyspace.log.next_ordinal();
        2 * written - self.keyspace.log.count()
    }

    /// The number of leases, including expired ones not yet removed.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.leases.count()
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

    /// The replicated time from which a [`Command::Tick`] has work to do; 0 if there is work
    /// already.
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
        self.scratch.clear();
        mainstay_codec::encode_into(&settings, &mut self.scratch)
            .expect("settings are numbers, which can be encoded");
        self.settings_hash = RowHasher::new(RowKind::Settings).bytes(&self.scratch).finish();
        self.settings = settings;
    }

    /// The work that precedes the command of every entry: expiry, and freeing compacted versions.
    fn keep_house(&mut self, command: &Command) {
        self.release_abandoned_walk();
        self.release_abandoned_histories();
        for _ in 0..ENDED_LEASES_MAX {
            let Some(id) = self.leases.first_due(self.clock_ms) else { break };
            self.run_parts().end_lease(id);
        }
        self.sessions.remove_ended(self.clock_ms, self.settings.session_ttl_ms);
        self.idempotency.remove_old(self.clock_ms, self.settings.idempotency_ttl_ms);
        self.keyspace.sweep(sweep_budget(command));
    }

    fn run_numbered(
        &mut self,
        principal: &str,
        origin: (u64, u64, u64),
        command: Command,
    ) -> Applied {
        let request = request_digest(&command, &mut self.scratch);
        let ttl_ms = self.settings.session_ttl_ms;
        if self.auth().is_enabled() && !self.sessions.is_open_to(principal, origin.0) {
            // The same refusal as for a session that does not exist, because ids can be guessed.
            return self.applied(Err(Refusal::SessionEnded { session: origin.0 }));
        }
        match self.sessions.admit(origin, request, self.clock_ms, ttl_ms) {
            Err(refusal) => self.applied(Err(refusal)),
            Ok(Admission::Repeated(applied)) => applied,
            Ok(Admission::Run) => {
                let applied = self.run(principal, command);
                if is_kept(&applied) {
                    let kept = KeptOutcome { request, applied: applied.clone() };
                    let digest = kept.digest(&mut self.scratch);
                    let (session, number, _) = origin;
                    self.sessions
                        .keep(session, number, kept, digest)
                        .expect("the write was admitted to a session that lacks its outcome");
                }
                applied
            }
        }
    }

    fn run_keyed(&mut self, principal: &str, key: &Bytes, command: Command) -> Applied {
        if key.is_empty() || key.len() > IDEMPOTENCY_KEY_LEN_MAX {
            return self.applied(Err(Refusal::IdempotencyKeyLength { len: key.len() as u64 }));
        }
        let request = request_digest(&command, &mut self.scratch);
        let key = scoped_key(principal, key);
        let ttl_ms = self.settings.idempotency_ttl_ms;
        if let Some(kept) = self.idempotency.get(&key, self.clock_ms, ttl_ms) {
            return kept.repeat(request).unwrap_or_else(|refusal| self.applied(Err(refusal)));
        }
        if self.idempotency.bytes() >= self.settings.idempotency_bytes_max() {
            let oldest_ms = self.idempotency.first_applied_ms().unwrap_or(self.clock_ms);
            let retry_after_ms =
                oldest_ms.saturating_add(ttl_ms).saturating_sub(self.clock_ms).max(1);
            return self.applied(Err(Refusal::IdempotencyTableFull { retry_after_ms }));
        }
        let applied = self.run(principal, command);
        if is_kept(&applied) {
            let kept = KeptOutcome { request, applied: applied.clone() };
            let digest = kept.digest(&mut self.scratch);
            self.idempotency
                .keep(key, self.clock_ms, kept, digest)
                .expect("every entry has a sequence of its own");
        }
        applied
    }

    fn run(&mut self, principal: &str, command: Command) -> Applied {
        let result = self.outcome(principal, command);
        self.applied(result)
    }

    /// The checks that all commands have in common.
    fn admit(&self, command: &Command) -> Result<(), Refusal> {
        if self.settings.read_only && command.is_held_back() {
            return Err(Refusal::ReadOnly);
        }
        if self.import_source.is_some() && command.waits_for_import() {
            return Err(Refusal::Importing);
        }
        command.check(&self.settings)
    }

    fn outcome(&mut self, principal: &str, command: Command) -> Result<Outcome, Refusal> {
        self.admit(&command)?;
        match command {
            Command::Tick => Ok(Outcome::Ticked),
            Command::Put(put) => {
                self.check().put(&put)?;
                let mut writing = self.keyspace.begin();
                let outcome = self.run_parts().put(&mut writing, put);
                self.keyspace.end(writing);
                Ok(Outcome::Put(outcome))
            }
            Command::Delete(delete) => {
                self.check().delete(&delete)?;
                let mut writing = self.keyspace.begin();
                let outcome = self.run_parts().delete(&mut writing, &delete);
                self.keyspace.end(writing);
                Ok(Outcome::Deleted(outcome))
            }
            Command::Txn(txn) => {
                let choices = self.check().txn(&txn)?;
                let mut writing = self.keyspace.begin();
                let outcome = self.run_parts().txn(&mut writing, txn, &mut choices.into_iter());
                self.keyspace.end(writing);
                Ok(Outcome::Txn(outcome))
            }
            Command::Compact { revision } => {
                self.keyspace.compact(revision)?;
                Ok(Outcome::Compacted { compact_revision: revision })
            }
            Command::LeaseGrant { id, ttl_ms } => {
                let ttl_ms = ttl_ms.max(self.settings.lease_ttl_ms_min);
                let id = self.leases.grant(id, ttl_ms, self.clock_ms, self.sequence)?;
                Ok(Outcome::LeaseGranted { id, ttl_ms })
            }
            Command::LeaseRevoke { id } => {
                let deleted = self.run_parts().end_lease(id);
                let deleted = deleted.ok_or(Refusal::LeaseNotFound { id })?;
                Ok(Outcome::LeaseRevoked { deleted })
            }
            Command::LeaseKeepAlive { ids } => {
                let renew = |id| KeepAlive { id, ttl_ms: self.leases.renew(id, self.clock_ms) };
                Ok(Outcome::KeptAlive(ids.into_iter().map(renew).collect()))
            }
            Command::SessionOpen => {
                let owner = if self.auth().is_enabled() { principal } else { "" };
                self.sessions.open(self.sequence, self.clock_ms, owner)?;
                Ok(Outcome::SessionOpened { session: self.sequence })
            }
            Command::Configure(settings) => {
                let format = self.format_after(settings.format);
                self.set_settings(Settings { format, ..settings });
                Ok(Outcome::Configured)
            }
            Command::RaiseFormat { format } => {
                let format = format.max(self.settings.format);
                self.set_settings(Settings { format, ..self.settings.clone() });
                Ok(Outcome::Configured)
            }
            Command::Import(step) => self.import(step),
            Command::Auth(command) => {
                Ok(Outcome::AuthChanged { auth_revision: self.auth.run(command)? })
            }
            Command::Site(command) if self.site.is_primary() => self.run_site(*command),
            Command::Site(_) | Command::Replicated { .. } => Err(Refusal::Unsupported),
        }
    }

    /// The format after settings that name the format `stated`: only a cluster's first settings
    /// choose it.
    const fn format_after(&self, stated: u64) -> u64 {
        if self.sequence == 1 { stated } else { self.settings.format }
    }

    pub(crate) const fn applied(&self, result: Result<Outcome, Refusal>) -> Applied {
        Applied { sequence: self.sequence, revision: self.revision(), repeated: false, result }
    }

    pub(crate) fn check(&self) -> Check<'_> {
        Check {
            keyspace: &self.keyspace,
            leases: &self.leases,
            settings: &self.settings,
            clock_ms: self.clock_ms,
            space: self.space(),
        }
    }

    const fn run_parts(&mut self) -> Run<'_> {
        let Self { keyspace, leases, deletions, .. } = self;
        Run { keyspace, leases, deletions }
    }
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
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

fn is_kept(applied: &Applied) -> bool {
    applied.result.as_ref().err().is_none_or(Refusal::is_kept)
}

#[cfg(test)]
impl Store {
    /// Applies the next entry and asserts that it is not refused; for unit tests of this crate.
    pub(crate) fn carry_out(&mut self, origin: Origin, command: Command) {
        let envelope = Envelope {
            format: crate::ENVELOPE_FORMAT,
            epoch: 1,
            stamp: crate::Stamp { term: 1, time_ms: 1 },
            wall_ms: 1,
            proposal: Proposal { origin, ..Proposal::unattributed(command) },
        };
        self.apply(envelope, 1).result.expect("it is carried out");
    }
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
