//! The rules of authorization: which permissions an operation needs.
//!
//! An operation is checked for everything that it accesses: the operations nested in a transaction,
//! its compares, the previous values that a response includes, the lease that a key is attached to,
//! and the keys of a lease. The rules are etcd's, and stricter where etcd omits a check:
//! `docs/guides/security.md` shows them for every call.
//!
//! Who the client is, and when a check has to be repeated, is decided in
//! [`authorizer`](super::authorizer).

use mainstay_kv::{
    Command, Delete, Grants, KeyRange, Operation, Put, Txn, auth::User as StoredUser,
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

/// A verified user with its rights.
#[derive(Debug)]
pub(crate) struct UserRights {
    pub(crate) user: String,
    pub(crate) stored: StoredUser,
    pub(crate) grants: Grants,
    /// The auth revision at which these rights are valid.
    pub(crate) auth_revision: u64,
}

impl UserRights {
    /// Whether the user may have `access`. The keys of leases are read from `leases`.
    pub(crate) fn allow(&self, access: Access<'_>, leases: &impl LeaseKeys) -> bool {
        let Self { user, stored, grants, .. } = self;
        if grants.is_root() {
            return true;
        }
        match access {
            Access::Run(command) => self.may_run(command, leases),
            Access::Txn(txn) => self.may_txn(txn, leases),
            Access::Read(range) => grants.may_read(range),
            Access::Lease { id, with_keys } => {
                !with_keys || leases.every_key(id, &|key| grants.may_read_key(key))
            }
            Access::KeepAlive(id) => self.may_use_lease(id, leases),
            Access::Leases => grants.may_read(&KeyRange::all()),
            Access::Status => true,
            Access::User(name) => name == user,
            Access::Role(role) => stored.has_role(role),
            Access::Administer => false,
        }
    }

    fn may_run(&self, command: &Command, leases: &impl LeaseKeys) -> bool {
        match command {
            Command::Put(put) => self.may_put(put, leases),
            Command::Delete(delete) => self.may_delete(delete),
            Command::Txn(txn) => self.may_txn(txn, leases),
            // A compaction removes old versions of all keys, for all users.
            Command::Compact { .. } => self.grants.may_write(&KeyRange::all()),
            Command::LeaseGrant { id, .. } => *id < RESERVED_LEASES,
            Command::LeaseRevoke { id } => self.may_use_lease(*id, leases),
            Command::LeaseKeepAlive { ids } => ids.iter().all(|id| self.may_use_lease(*id, leases)),
            Command::SessionOpen => true,
            Command::Tick
            | Command::Configure(_)
            | Command::Replicated { .. }
            | Command::Site(_)
            | Command::RaiseFormat { .. }
            | Command::Import(_)
            | Command::Auth(_) => false,
        }
    }

    fn may_put(&self, put: &Put, leases: &impl LeaseKeys) -> bool {
        self.grants.may_write_key(&put.key)
            && (!put.want_previous || self.grants.may_read_key(&put.key))
            && put.lease.is_none_or(|lease| lease == 0 || self.may_use_lease(lease, leases))
    }

    fn may_delete(&self, delete: &Delete) -> bool {
        self.grants.may_write(&delete.range)
            && (!delete.want_previous || self.grants.may_read(&delete.range))
    }

    /// Both branches count, because only `apply` knows which one runs.
    fn may_txn(&self, txn: &Txn, leases: &impl LeaseKeys) -> bool {
        txn.compares.iter().all(|compare| self.grants.may_read(&compare.range))
            && txn.success.iter().chain(&txn.failure).all(|operation| match operation {
                Operation::Range(query) => self.grants.may_read(&query.range),
                Operation::Put(put) => self.may_put(put, leases),
                Operation::Delete(delete) => self.may_delete(delete),
                Operation::Txn(nested) => self.may_txn(nested, leases),
            })
    }

    /// Attaching a key to a lease, renewing it or revoking it affects all of its keys, so all of
    /// them must be writable.
    fn may_use_lease(&self, id: u64, leases: &impl LeaseKeys) -> bool {
        id < RESERVED_LEASES && leases.every_key(id, &|key| self.grants.may_write_key(key))
    }
}

/// Access to the keys of leases.
pub(crate) trait LeaseKeys {
    /// Whether all keys of a lease fulfil a condition; true if there is no such lease.
    fn every_key(&self, lease: u64, holds: &dyn Fn(&[u8]) -> bool) -> bool;
}

#[cfg(test)]
mod tests;
