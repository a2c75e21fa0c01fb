//! Applying one entry.
//!
//! Each entry goes through the same steps on every replica: increment the sequence, advance the
//! clock, end due leases and sessions, free a bounded number of compacted versions, serve a
//! repeated request from the session or idempotency table, and otherwise run the command.

use std::{cell::Cell, collections::BTreeMap};

use bytes::Bytes;

use crate::{
    Origin, Settings, TOKEN_VERIFIERS_FORMAT,
    auth::REVOCATIONS_FORMAT,
    auth::{AuthCommand, TokenKeyChange},
    command::{
        Command,
        envelope::{Envelope, Proposal},
    },
    lease::{self, LeaseOwner},
    limits::LIMITS_FORMAT,
    mvcc::compaction::sweep_budget,
    outcome::{Applied, KeepAlive, Outcome, Refusal},
    pair::PAIR_FORMAT,
    session::{
        DeduplicationDecision,
        cached_outcome::{CachedOutcome, request_digest},
        idempotency::{AUTH_SWITCH_FORMAT, IDEMPOTENCY_KEY_LEN_MAX, scoped_key},
    },
    store::{
        ENDED_LEASES_MAX, Store,
        txn::{TxnChecker, TxnExecutor},
    },
    version_log::value::ValueAccess,
};

/// The most scratch memory that is kept between entries.
const SCRATCH_BYTES_MAX: usize = 64 * 1024;

impl Store {
    /// Applies the next entry of the log, which was written in `entry_term`, and returns its
    /// outcome. It cannot fail: a refusal is an outcome, too.
    ///
    /// # Panics
    /// If the entry has [missing values](Self::missing_values).
    pub fn apply(&mut self, envelope: Envelope, entry_term: u64) -> Applied {
        while self.has_deferred_cleanup() {
            self.clean_up(usize::MAX);
        }
        if self.site.is_primary() {
            self.apply_in_sequence(envelope, entry_term)
        } else {
            self.apply_as_standby(envelope.proposal.command)
        }
    }

    /// Applies an envelope of the primary, at the primary itself or at its standby.
    pub(crate) fn apply_in_sequence(&mut self, envelope: Envelope, entry_term: u64) -> Applied {
        let (revision, compact_revision) = (self.revision(), self.compact_revision());
        self.leases.locks.end_entry(self.sequence);
        self.sequence += 1;
        self.wall_max_ms = self.wall_max_ms.max(envelope.wall_ms);
        self.wall_ms = envelope.wall_ms;
        self.clock_ms = self.clock_after(&envelope, entry_term);
        let Proposal { principal, auth_revision, origin, command, .. } = envelope.proposal;
        self.expire_and_sweep(&command);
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
        assert!(revision <= self.revision(), "the revision only grows");
        assert!(
            (compact_revision..=self.revision()).contains(&self.compact_revision()),
            "the compaction revision only grows, and never passes the revision"
        );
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

    /// The work that precedes the command of every entry: expiry, and freeing compacted versions.
    fn expire_and_sweep(&mut self, command: &Command) {
        self.release_abandoned_walk();
        self.release_abandoned_histories();
        for _ in 0..ENDED_LEASES_MAX {
            let Some(id) = self.leases.first_due(self.clock_ms) else { break };
            self.executor().end_lease(id);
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
            Ok(DeduplicationDecision::Repeated(applied)) => applied,
            Ok(DeduplicationDecision::Run) => {
                let applied = self.run(principal, command);
                if is_cached(&applied) {
                    let kept = CachedOutcome { request, applied: applied.clone() };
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
        let scoped = scoped_key(principal, key);
        let ttl_ms = self.settings.idempotency_ttl_ms;
        if let Some(kept) = self.idempotency.get(&scoped, self.clock_ms, ttl_ms) {
            return kept.repeat(request).unwrap_or_else(|refusal| self.applied(Err(refusal)));
        }
        if let Some(applied) = self.repeat_across_auth_switch(principal, key, request) {
            return applied;
        }
        if !self.has_room_for_key(principal, &command) {
            let oldest_ms = self.idempotency.first_applied_ms().unwrap_or(self.clock_ms);
            let retry_after_ms =
                oldest_ms.saturating_add(ttl_ms).saturating_sub(self.clock_ms).max(1);
            return self.applied(Err(Refusal::IdempotencyTableFull { retry_after_ms }));
        }
        let applied = self.run(principal, command);
        if is_cached(&applied) {
            let kept = CachedOutcome { request, applied: applied.clone() };
            let digest = kept.digest(&mut self.scratch);
            self.idempotency
                .keep(scoped, self.clock_ms, kept, digest)
                .expect("every entry has a sequence of its own");
        }
        applied
    }

    /// The outcome of the same request with the same key, from before authentication was enabled or
    /// disabled. Another request with that key may be another client's, and is no conflict.
    fn repeat_across_auth_switch(
        &self,
        principal: &str,
        key: &[u8],
        request: u128,
    ) -> Option<Applied> {
        if self.settings.format < AUTH_SWITCH_FORMAT {
            return None;
        }
        let ttl_ms = self.settings.idempotency_ttl_ms;
        self.idempotency.former_users(principal).into_iter().find_map(|user| {
            let kept = self.idempotency.get(&scoped_key(user, key), self.clock_ms, ttl_ms)?;
            kept.repeat(request).ok()
        })
    }

    fn run(&mut self, principal: &str, command: Command) -> Applied {
        let result = self.outcome(principal, command);
        self.applied(result)
    }

    /// The checks that all commands have in common.
    pub(super) fn admit(&self, command: &Command) -> Result<(), Refusal> {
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
        self.check_limits(principal, &command)?;
        match command {
            Command::Tick => Ok(Outcome::Ticked),
            Command::Put(put) => {
                self.check().put(&put)?;
                let mut write_txn = self.keyspace.begin();
                let outcome = self.executor().put(&mut write_txn, put);
                self.keyspace.end(write_txn);
                Ok(Outcome::Put(outcome))
            }
            Command::Delete(delete) => {
                self.check().delete(&delete)?;
                let mut write_txn = self.keyspace.begin();
                let outcome = self.executor().delete(&mut write_txn, &delete);
                self.keyspace.end(write_txn);
                Ok(Outcome::Deleted(outcome))
            }
            Command::Txn(txn) => {
                let check = self.check();
                let (choices, steps) = (check.txn(&txn), check.steps.get());
                self.visited_steps += steps;
                let choices = choices?;
                let mut write_txn = self.keyspace.begin();
                let outcome = self.executor().txn(&mut write_txn, txn, &mut choices.into_iter());
                self.keyspace.end(write_txn);
                Ok(Outcome::Txn(outcome))
            }
            Command::Compact { revision } => {
                self.keyspace.compact(revision)?;
                Ok(Outcome::Compacted { compact_revision: revision })
            }
            Command::LeaseGrant { id, ttl_ms } => self.grant_lease(principal, id, ttl_ms),
            Command::LeaseRevoke { id } => {
                let deleted = self.executor().end_lease(id);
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
                if format >= TOKEN_VERIFIERS_FORMAT {
                    self.auth.change_token_keys(TokenKeyChange::RetireSharedKey);
                }
                Ok(Outcome::Configured)
            }
            Command::Import(step) => self.import(step),
            Command::Auth(command) => {
                let changes_ranges = matches!(
                    command,
                    AuthCommand::LimitRole { .. }
                        | AuthCommand::DeleteRole { .. }
                        | AuthCommand::GrantPermission { .. }
                        | AuthCommand::RevokePermission { .. }
                );
                let auth_revision = self.auth.run(command, self.settings.format)?;
                if changes_ranges {
                    self.track_limited_roles();
                }
                Ok(Outcome::AuthChanged { auth_revision })
            }
            Command::Site(command) => self.run_site_in_sequence(*command),
            Command::Replicated { .. } => Err(Refusal::Unsupported),
        }
    }

    fn grant_lease(&mut self, principal: &str, id: u64, ttl_ms: u64) -> Result<Outcome, Refusal> {
        let (format, auth) = (self.settings.format, self.auth.shared());
        let ttl_ms = ttl_ms.max(self.settings.lease_ttl_ms_min);
        let has_checksum = auth.is_enabled() && format == lease::CHECKSUM_FORMAT;
        let ids = lease::id_choices(self.lease_id_seed(), has_checksum.then_some(principal));
        let id = self.leases.grant(id, ttl_ms, self.clock_ms, ids)?;
        // Root may use every lease anyway, so its leases need an owner only to be counted.
        let has_owner = auth.is_enabled()
            && format >= REVOCATIONS_FORMAT
            && auth.user(principal).is_some()
            && (format >= LIMITS_FORMAT || !auth.is_root(principal));
        if has_owner {
            let owner = LeaseOwner { user: principal.into(), auth_revision: auth.revision() };
            self.leases.set_owner(id, owner).expect("the lease is new");
        }
        Ok(Outcome::LeaseGranted { id, ttl_ms })
    }

    /// What the id of a new lease is derived from. The sequence alone is the same in every new
    /// cluster, where a client of a former one would then renew a stranger's lease.
    const fn lease_id_seed(&self) -> u64 {
        let salt = if self.settings.format >= PAIR_FORMAT { self.wall_ms } else { 0 };
        self.sequence ^ salt.rotate_left(24)
    }

    /// The format after settings that name the format `stated`: only a cluster's first settings
    /// choose it.
    const fn format_after(&self, stated: u64) -> u64 {
        if self.sequence == 1 { stated } else { self.settings.format }
    }

    pub(crate) const fn applied(&self, result: Result<Outcome, Refusal>) -> Applied {
        Applied { sequence: self.sequence, revision: self.revision(), repeated: false, result }
    }

    pub(crate) fn check(&self) -> TxnChecker<'_> {
        self.check_with(self.values())
    }

    /// The values in memory, and those that were provided for the next entry.
    pub(crate) const fn values(&self) -> ValueAccess<'_> {
        ValueAccess::strict(&self.provided)
    }

    pub(crate) fn check_with<'a>(&'a self, values: ValueAccess<'a>) -> TxnChecker<'a> {
        TxnChecker {
            keyspace: &self.keyspace,
            leases: &self.leases,
            settings: &self.settings,
            clock_ms: self.clock_ms,
            space: self.space(),
            values,
            ending: BTreeMap::new(),
            steps: Cell::new(0),
        }
    }

    pub(super) const fn executor(&mut self) -> TxnExecutor<'_> {
        let Self { keyspace, leases, deletions, provided, .. } = self;
        TxnExecutor { keyspace, leases, deletions, values: ValueAccess::strict(provided) }
    }
}

fn is_cached(applied: &Applied) -> bool {
    applied.result.as_ref().err().is_none_or(Refusal::is_cached)
}
