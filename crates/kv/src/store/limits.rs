//! What each user and role holds of the store, and the limits on that.
//!
//! Two kinds of limit refuse a command that would add something. An operator can limit the space
//! and the leases of a role. And without any setting, each user gets only its [share](share_of) of
//! the leases, sessions and idempotency keys. Neither refuses a deletion or a renewal.

use std::collections::BTreeMap;

use mainstay_kv_types::limits::{
    LIMITS_FORMAT, LimitReached, RoleLimit, SharedTable, StoredLimit, reserve_of, share_of,
};

use crate::{
    Command, Grants, KeyRange, LEASES_MAX, OUTCOME_BYTES_MAX, Operation, Refusal, SESSIONS_MAX,
    Txn,
    store::Store,
    version_log::{range_totals::RangeTotals, version::ROW_OVERHEAD_BYTES},
};

/// Leases may take 1/4 of the quota.
const LEASES_QUOTA_PART: u64 = 4;

/// What a user holds of the store, besides keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UserHoldings {
    /// The leases that it has granted.
    pub leases: u64,
    /// The logical bytes of its idempotency keys and sessions.
    pub retry_bytes: u64,
}

/// The logical bytes of the parts of the store; their sum is what the quota counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceParts {
    /// All versions of all keys.
    pub versions: u64,
    /// Leases.
    pub leases: u64,
    /// Idempotency keys and sessions.
    pub retries: u64,
    /// Users and roles.
    pub users: u64,
}

impl UserHoldings {
    /// The logical bytes of the leases.
    #[must_use]
    pub const fn lease_bytes(self) -> u64 {
        self.leases * ROW_OVERHEAD_BYTES
    }
}

impl Store {
    /// The parts of [`Self::space`].
    #[must_use]
    pub fn space_parts(&self) -> SpaceParts {
        SpaceParts {
            versions: self.keyspace.bytes,
            leases: self.leases.count() * ROW_OVERHEAD_BYTES,
            retries: self.sessions.bytes() + self.idempotency.bytes(),
            users: self.auth.bytes(),
        }
    }

    /// What `user` holds.
    #[must_use]
    pub fn holdings_of(&self, user: &str) -> UserHoldings {
        UserHoldings {
            leases: self.leases.count_of(user),
            retry_bytes: self.idempotency.bytes_by_user.of(user)
                + self.sessions.bytes_by_user.of(user),
        }
    }

    /// What each user holds that holds anything. It may have been deleted since.
    #[must_use]
    pub fn holdings(&self) -> BTreeMap<String, UserHoldings> {
        let retries =
            self.idempotency.bytes_by_user.iter().chain(self.sessions.bytes_by_user.iter());
        let users = self.leases.counts_by_user().chain(retries);
        users.map(|(user, _amount)| (user.to_owned(), self.holdings_of(user))).collect()
    }

    /// What [`RoleLimit::Space`] counts; `None` unless the role has that limit.
    #[must_use]
    pub fn role_space(&self, role: &str) -> Option<u64> {
        let of_user = |user| {
            let held = self.holdings_of(user);
            held.lease_bytes() + held.retry_bytes
        };
        Some(self.role_key_bytes(role)? + self.auth().holders(role).map(of_user).sum::<u64>())
    }

    /// What [`RoleLimit::Leases`] counts.
    #[must_use]
    pub fn role_leases(&self, role: &str) -> u64 {
        self.auth().holders(role).map(|user| self.leases.count_of(user)).sum()
    }

    /// Checks the limits that keep `user` from running `command` now.
    ///
    /// # Errors
    /// [`Refusal::LimitReached`], as applying the command would return it.
    pub fn check_limits(&self, user: &str, command: &Command) -> Result<(), Refusal> {
        if self.settings.format < LIMITS_FORMAT {
            return Ok(());
        }
        let check = |limit: &dyn Fn() -> StoredLimit, used: u64, max: u64| {
            let reached = || LimitReached { user: user.to_owned(), limit: limit(), used, max };
            if used < max { Ok(()) } else { Err(Refusal::LimitReached(Box::new(reached()))) }
        };
        let is_grant = matches!(command, Command::LeaseGrant { .. });
        for (role, limits) in self.auth().limits_of(user) {
            if let Some(&max) = limits.get(&RoleLimit::Space)
                && self.may_reach(role, max)
                && (is_grant || self.puts_for(role, command))
            {
                let used = self.role_space(role).unwrap_or(0);
                check(&|| StoredLimit::RoleSpace(role.to_owned()), used, max)?;
            }
            if let Some(&max) = limits.get(&RoleLimit::Leases).filter(|_max| is_grant) {
                check(&|| StoredLimit::RoleLeases(role.to_owned()), self.role_leases(role), max)?;
            }
        }
        let (table, own, all, max) = match command {
            Command::LeaseGrant { .. } => (
                SharedTable::Leases,
                self.leases.count_of(user),
                self.leases.count(),
                self.leases_max(),
            ),
            Command::SessionOpen if self.auth().is_enabled() => (
                SharedTable::Sessions,
                self.sessions.count_by_user.of(user),
                self.sessions.count(),
                SESSIONS_MAX,
            ),
            _ => return Ok(()),
        };
        let (own, share) = self.share(user, own, all, max);
        check(&|| StoredLimit::Share(table), own, share)
    }

    /// The most leases that all users together may have.
    #[must_use]
    pub fn leases_max(&self) -> u64 {
        LEASES_MAX.min(self.settings.quota_bytes / LEASES_QUOTA_PART / ROW_OVERHEAD_BYTES)
    }

    /// A user that has used up its share of the idempotency keys or of `leases_max` leases, and
    /// which of the two. The name is empty for all clients together, while authentication is
    /// disabled.
    #[must_use]
    pub fn user_at_share(&self, leases_max: u64) -> Option<(&str, &'static str)> {
        let keys = (
            self.idempotency.bytes_by_user.iter().max_by_key(|it| it.1),
            self.idempotency.bytes(),
            self.settings.idempotency_bytes_max(),
            "idempotency keys",
        );
        let leases = (
            self.leases.counts_by_user().max_by_key(|it| it.1),
            self.leases.count(),
            leases_max,
            "leases",
        );
        [keys, leases].into_iter().find_map(|(largest, all, max, table)| {
            let (user, own) = largest.unwrap_or_default();
            let (own, share) = self.share(user, own, all, max);
            (own > 0 && own >= share).then_some((user, table))
        })
    }

    /// Whether `user` may add an idempotency key for `command`.
    pub(super) fn has_room_for_key(&self, user: &str, command: &Command) -> bool {
        let (all, max) = (self.idempotency.bytes(), self.settings.idempotency_bytes_max());
        if self.settings.format < LIMITS_FORMAT {
            return all < max;
        }
        // An operator needs these to stop a client, also where the store cannot tell users apart.
        if matches!(command, Command::Auth(_) | Command::Site(_) | Command::Compact { .. }) {
            return true;
        }
        let (own, share) = self.share(user, self.idempotency.bytes_by_user.of(user), all, max);
        // The size of an outcome is unknown until it is kept, so one user can exceed the whole
        // table.
        let has_reserve =
            own < reserve_of(max) && all < max.saturating_mul(2).saturating_add(OUTCOME_BYTES_MAX);
        own < share || has_reserve
    }

    /// Makes the store count the space of the roles that have a limit on it.
    pub(super) fn track_limited_roles(&mut self) {
        let auth = self.auth.shared();
        let limited =
            auth.limited_roles().filter(|(_role, limits)| limits.contains_key(&RoleLimit::Space));
        let writable = |role| Grants::of(auth.role(role).unwrap_or_default().iter()).writable();
        self.limited_ranges =
            limited.map(|(role, _limits)| (role.to_owned(), writable(role))).collect();
        self.keyspace.log.track_ranges(RangeTotals::new(self.limited_ranges.values().flatten()));
    }

    /// What `user` holds of a table of the size `max`, and what it may hold. Without
    /// authentication, all clients count as one.
    fn share(&self, user: &str, own: u64, all: u64, max: u64) -> (u64, u64) {
        if !self.auth().is_enabled() {
            return (all, max);
        }
        let reserve = if self.auth().is_root(user) { reserve_of(max) } else { 0 };
        (own, share_of(max, all.saturating_sub(own)).max(reserve))
    }

    fn role_key_bytes(&self, role: &str) -> Option<u64> {
        let ranges = self.limited_ranges.get(role)?;
        Some(ranges.iter().map(|range| self.keyspace.log.ranges.bytes_in(range)).sum())
    }

    /// Whether the space of `role` may be `max` or more. It spares most writes a sum over its
    /// users.
    fn may_reach(&self, role: &str, max: u64) -> bool {
        let SpaceParts { leases, retries, .. } = self.space_parts();
        self.role_key_bytes(role).unwrap_or(0) + leases + retries >= max
    }

    /// Whether either branch of `command` puts a key that counts for the space of `role`.
    fn puts_for(&self, role: &str, command: &Command) -> bool {
        fn puts_into(txn: &Txn, ranges: &[KeyRange]) -> bool {
            txn.success.iter().chain(&txn.failure).any(|operation| match operation {
                Operation::Put(put) => ranges.iter().any(|range| range.contains(&put.key)),
                Operation::Txn(nested) => puts_into(nested, ranges),
                Operation::Range(_) | Operation::Delete(_) => false,
            })
        }
        let ranges = self.limited_ranges.get(role).map_or(&[][..], Vec::as_slice);
        match command {
            Command::Put(put) => ranges.iter().any(|range| range.contains(&put.key)),
            Command::Txn(txn) => puts_into(txn, ranges),
            _ => false,
        }
    }
}
