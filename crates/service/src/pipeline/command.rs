//! The commands that clients can write, each paired with the type of its output.

use mainstay_consensus::frees_space;
use mainstay_kv::{
    AuthCommand, Command, Delete, DeleteOutcome, Import, KeepAlive, Operation, Outcome, Put,
    PutOutcome, SettingValues, SiteCommand, Txn, TxnOutcome,
};

use crate::admission::request::RequestCost;

/// A command whose outcome is a `T`.
pub(crate) struct TypedCommand<T> {
    /// The name in the audit log and in traces.
    pub(crate) operation: &'static str,
    pub(crate) command: Command,
    /// Returns `None` for the outcome of another kind of command.
    pub(crate) output: fn(Outcome) -> Option<T>,
}

/// Declares a constructor for each operation: its command, and the outcome that belongs to it.
macro_rules! commands {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty:
        $command:expr, $outcome:pat => $value:expr;)*) => {$(
        pub(crate) fn $name($($argument: $kind),*) -> TypedCommand<$output> {
            let output = |outcome| if let $outcome = outcome { Some($value) } else { None };
            TypedCommand { operation: stringify!($name), command: $command, output }
        }
    )*};
}

commands! {
    put(put: Put) -> PutOutcome: Command::Put(put), Outcome::Put(put) => put;
    delete(delete: Delete) -> DeleteOutcome:
        Command::Delete(delete), Outcome::Deleted(deleted) => deleted;
    txn(txn: Txn) -> TxnOutcome: Command::Txn(txn), Outcome::Txn(txn) => txn;
    compact(revision: u64) -> u64:
        Command::Compact { revision }, Outcome::Compacted { compact_revision } => compact_revision;
    lease_grant(id: u64, ttl_ms: u64) -> (u64, u64):
        Command::LeaseGrant { id, ttl_ms }, Outcome::LeaseGranted { id, ttl_ms } => (id, ttl_ms);
    lease_revoke(id: u64) -> u64:
        Command::LeaseRevoke { id }, Outcome::LeaseRevoked { deleted } => deleted;
    lease_keep_alive(ids: Vec<u64>) -> Vec<KeepAlive>:
        Command::LeaseKeepAlive { ids }, Outcome::KeptAlive(renewals) => renewals;
    lease_extend(id: u64, ttl_ms: u64) -> u64:
        Command::Site(Box::new(SiteCommand::ExtendLease { id, ttl_ms })),
        Outcome::LeaseGranted { ttl_ms, .. } => ttl_ms;
    revoke_leases_of(user: String) -> u64: Command::Site(Box::new(SiteCommand::ExpireLeasesOf(user))),
        Outcome::LeaseRevoked { deleted } => deleted;
    session_open() -> u64: Command::SessionOpen, Outcome::SessionOpened { session } => session;
    configure(values: SettingValues) -> ():
        Command::change_settings(values), Outcome::Configured => ();
    import(step: Import) -> (u64, u64):
        Command::Import(step), Outcome::Imported { keys, leases } => (keys, leases);
    change_auth(change: AuthCommand) -> u64:
        Command::Auth(change), Outcome::AuthChanged { auth_revision } => auth_revision;
}

/// What admission control charges for a command.
pub(crate) fn cost(command: &Command) -> RequestCost {
    RequestCost::Write { bytes: command_bytes(command), grows: !frees_space(command) }
}

/// The size of the keys and values in a command.
fn command_bytes(command: &Command) -> usize {
    fn operation_bytes(operation: &Operation) -> usize {
        match operation {
            Operation::Range(query) => query.range.start.len(),
            Operation::Put(put) => put.key.len() + put.value.as_ref().map_or(0, |v| v.len()),
            Operation::Delete(delete) => delete.range.start.len(),
            Operation::Txn(txn) => txn_bytes(txn),
        }
    }
    fn txn_bytes(txn: &Txn) -> usize {
        txn.compares.iter().map(|compare| compare.range.start.len()).sum::<usize>()
            + txn.success.iter().chain(&txn.failure).map(operation_bytes).sum::<usize>()
    }
    match command {
        Command::Put(put) => put.key.len() + put.value.as_ref().map_or(0, |v| v.len()),
        Command::Txn(txn) => txn_bytes(txn),
        Command::LeaseKeepAlive { ids } => ids.len() * size_of::<u64>(),
        Command::Import(Import::Forget { keys }) => keys.iter().map(|key| key.len()).sum(),
        Command::Import(Import::Pairs { pairs, .. }) => {
            pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum()
        }
        _ => 0,
    }
}
