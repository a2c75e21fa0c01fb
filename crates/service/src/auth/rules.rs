//! The rules of authorization: which permissions an operation needs.
//!
//! An operation is checked for everything that it accesses: the operations nested in a transaction,
//! its compares, the previous values that a response includes, the lease that a key is attached to,
//! and the keys of a lease. The rules are etcd's, and stricter where etcd omits a check:
//! `docs/reference/routes.md` shows them for every route.
//!
//! Who the client is, and when a check has to be repeated, is decided in
//! [`authorizer`](super::authorizer).

use std::fmt;

use mainstay_kv::{
    Command, Delete, Grants, KeyRange, Operation, Put, RangeEnd, SiteCommand, Store, Txn,
    auth::User as StoredUser, limits::RoleLimits,
};

/// Lease ids from here on belong to the cluster, such as those of etcd's alarms. etcd's clients
/// would call them negative, and never ask for them.
const RESERVED_LEASES: u64 = 1 << 63;

/// What a request accesses.
#[derive(Debug, Clone, Copy)]
pub enum Access<'a> {
    /// Everything that a command reads and writes.
    Run(&'a Command),
    /// Everything that a transaction reads.
    Txn(&'a Txn),
    /// Reads or watches keys.
    Read(&'a KeyRange),
    /// Reads a lease.
    Lease {
        /// The lease.
        id: u64,
        /// Whether the response names its keys.
        with_keys: bool,
    },
    /// Renews a lease.
    KeepAlive(u64),
    /// Lists all leases.
    Leases,
    /// Reads the state of the cluster or of a node.
    Status,
    /// Reads which roles a user has.
    User(&'a str),
    /// Reads which permissions a role has.
    Role(&'a str),
    /// Everything else: members, leadership, settings, snapshots, alarms, users.
    Administer,
}

impl<'a> Access<'a> {
    /// A key that the request names, or the start of one of its ranges.
    pub(crate) fn first_key(self) -> Option<&'a [u8]> {
        match self {
            Self::Read(range) => Some(&range.start),
            Self::Run(Command::Put(put)) => Some(&put.key),
            Self::Run(Command::Delete(delete)) => Some(&delete.range.start),
            Self::Txn(txn) | Self::Run(Command::Txn(txn)) => {
                match (txn.compares.first(), txn.success.first()) {
                    (Some(compare), _) => Some(&compare.range.start),
                    (None, Some(Operation::Range(query))) => Some(&query.range.start),
                    (None, Some(Operation::Put(put))) => Some(&put.key),
                    (None, Some(Operation::Delete(delete))) => Some(&delete.range.start),
                    (None, Some(Operation::Txn(nested))) => Self::Txn(nested).first_key(),
                    (None, None) => None,
                }
            }
            _ => None,
        }
    }
}

/// A verified user with its rights.
#[derive(Debug)]
pub(crate) struct UserRights {
    pub(crate) user: String,
    pub(crate) stored: StoredUser,
    pub(crate) grants: Grants,
    /// The auth revision at which these rights are valid.
    pub(crate) auth_revision: u64,
    /// The key of its account.
    pub(crate) account_key: u64,
    /// The limits of its roles, by role.
    pub(crate) limits: Vec<(String, RoleLimits)>,
}

/// The first permission that a request needs and its user lacks.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MissingPermission<'a> {
    ReadKey(&'a [u8]),
    WriteKey(&'a [u8]),
    ReadRange(&'a KeyRange),
    WriteRange(&'a KeyRange),
    ReadAll,
    WriteAll,
    ReadLease(u64),
    WriteLease(u64),
    RootRole,
}

/// The most bytes of a key in a message.
const KEY_TEXT_BYTES_MAX: usize = 100;

impl fmt::Display for MissingPermission<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = |key: &[u8]| {
            let shown = key[..key.len().min(KEY_TEXT_BYTES_MAX)].escape_ascii();
            format!("\"{shown}{}\"", if key.len() > KEY_TEXT_BYTES_MAX { "..." } else { "" })
        };
        let range = |range: &KeyRange| match &range.end {
            RangeEnd::Single => key(&range.start),
            RangeEnd::Before(end) => format!("the keys from {} to {}", key(&range.start), key(end)),
            RangeEnd::Unbounded => format!("the keys from {} on", key(&range.start)),
        };
        let (verb, keys) = match *self {
            Self::ReadKey(read) => ("read", key(read)),
            Self::WriteKey(written) => ("write", key(written)),
            Self::ReadRange(read) => ("read", range(read)),
            Self::WriteRange(written) => ("write", range(written)),
            Self::ReadAll => ("read", "all keys".to_owned()),
            Self::WriteAll => ("write", "all keys".to_owned()),
            Self::ReadLease(id) => ("read", format!("all keys of lease {id}")),
            Self::WriteLease(id) => ("write", format!("all keys of lease {id}")),
            Self::RootRole => return formatter.write_str("the role root"),
        };
        write!(formatter, "the permission to {verb} {keys}")
    }
}

type Checked<'a> = Result<(), MissingPermission<'a>>;

fn require(is_granted: bool, permission: MissingPermission<'_>) -> Checked<'_> {
    if is_granted { Ok(()) } else { Err(permission) }
}

impl UserRights {
    /// Whether the user may have `access`.
    pub(crate) fn allow(&self, access: Access<'_>, leases: &impl LeaseKeys) -> bool {
        self.check(access, leases).is_ok()
    }

    /// Checks the permissions for `access`. The keys of leases are read from `leases`.
    pub(crate) fn check<'a>(&self, access: Access<'a>, leases: &impl LeaseKeys) -> Checked<'a> {
        let Self { user, stored, grants, .. } = self;
        if grants.is_root() {
            return Ok(());
        }
        match access {
            Access::Run(command) => self.check_command(command, leases),
            Access::Txn(txn) => self.check_txn(txn, leases),
            Access::Read(range) => self.check_read(range),
            Access::Lease { id, with_keys } => require(
                !with_keys || leases.every_key(id, &|key| grants.may_read_key(key)),
                MissingPermission::ReadLease(id),
            ),
            Access::KeepAlive(id) => self.check_lease(id, leases),
            Access::Leases => {
                require(grants.may_read(&KeyRange::all()), MissingPermission::ReadAll)
            }
            Access::Status => Ok(()),
            Access::User(name) => require(name == user, MissingPermission::RootRole),
            Access::Role(role) => require(stored.has_role(role), MissingPermission::RootRole),
            Access::Administer => Err(MissingPermission::RootRole),
        }
    }

    fn check_command<'a>(&self, command: &'a Command, leases: &impl LeaseKeys) -> Checked<'a> {
        match command {
            Command::Put(put) => self.check_put(put, leases),
            Command::Delete(delete) => self.check_delete(delete),
            Command::Txn(txn) => self.check_txn(txn, leases),
            // A compaction removes old versions of all keys, for all users.
            Command::Compact { .. } => {
                require(self.grants.may_write(&KeyRange::all()), MissingPermission::WriteAll)
            }
            Command::LeaseGrant { id, .. } => {
                require(*id < RESERVED_LEASES, MissingPermission::RootRole)
            }
            Command::LeaseRevoke { id } => self.check_lease(*id, leases),
            Command::LeaseKeepAlive { ids } => {
                ids.iter().try_for_each(|id| self.check_lease(*id, leases))
            }
            Command::Site(command) if let SiteCommand::ExtendLease { id, .. } = **command => {
                self.check_lease(id, leases)
            }
            Command::SessionOpen => Ok(()),
            Command::Tick
            | Command::Configure(_)
            | Command::Replicated { .. }
            | Command::Site(_)
            | Command::RaiseFormat { .. }
            | Command::Import(_)
            | Command::Auth(_) => Err(MissingPermission::RootRole),
        }
    }

    fn check_read<'a>(&self, range: &'a KeyRange) -> Checked<'a> {
        require(self.grants.may_read(range), MissingPermission::ReadRange(range))
    }

    fn check_put<'a>(&self, put: &'a Put, leases: &impl LeaseKeys) -> Checked<'a> {
        let key = &put.key;
        require(self.grants.may_write_key(key), MissingPermission::WriteKey(key))?;
        require(
            !put.want_previous || self.grants.may_read_key(key),
            MissingPermission::ReadKey(key),
        )?;
        put.lease.filter(|lease| *lease != 0).map_or(Ok(()), |id| self.check_lease(id, leases))
    }

    fn check_delete<'a>(&self, delete: &'a Delete) -> Checked<'a> {
        let range = &delete.range;
        require(self.grants.may_write(range), MissingPermission::WriteRange(range))?;
        if delete.want_previous { self.check_read(range) } else { Ok(()) }
    }

    /// Both branches count, because only `apply` knows which one runs.
    fn check_txn<'a>(&self, txn: &'a Txn, leases: &impl LeaseKeys) -> Checked<'a> {
        txn.compares.iter().try_for_each(|compare| self.check_read(&compare.range))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|operation| match operation {
            Operation::Range(query) => self.check_read(&query.range),
            Operation::Put(put) => self.check_put(put, leases),
            Operation::Delete(delete) => self.check_delete(delete),
            Operation::Txn(nested) => self.check_txn(nested, leases),
        })
    }

    /// Attaching a key to a lease, renewing it or revoking it affects all of its keys, so all of
    /// them must be writable. The user that granted the lease is exempt: otherwise another user could
    /// take the lease from it by attaching a key.
    fn check_lease(&self, id: u64, leases: &impl LeaseKeys) -> Checked<'static> {
        require(id < RESERVED_LEASES, MissingPermission::RootRole)?;
        let may_use = leases.with_store(|store| store.is_lease_owner(id, &self.user))
            || leases.every_key(id, &|key| self.grants.may_write_key(key));
        require(may_use, MissingPermission::WriteLease(id))
    }
}

/// Access to the keys of leases.
pub(crate) trait LeaseKeys {
    fn with_store(&self, holds: impl FnOnce(&Store) -> bool) -> bool;

    /// Whether all keys of a lease fulfil a condition; true if there is no such lease.
    fn every_key(&self, lease: u64, holds: &dyn Fn(&[u8]) -> bool) -> bool {
        self.with_store(|store| store.lease_keys(lease).all(holds))
    }
}

#[cfg(test)]
mod tests;
