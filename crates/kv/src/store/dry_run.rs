//! Checks a command as `apply` would, without changing anything.

use crate::{
    command::Command,
    outcome::{KeepAlive, Outcome, Refusal},
    site::SiteCommand,
    store::{Store, txn::TxnChecker},
};

impl Store {
    /// The outcome that `command` would have now. Ids that the store would choose are 0, the
    /// operations of a transaction do not see each other's writes, and a step of an import reports
    /// the present counts. It must need no cold value; see [`Self::dry_run_with`].
    ///
    /// # Errors
    /// As when it is applied; [`Refusal::Unsupported`] for commands that no client sends.
    pub fn dry_run(&self, command: &Command) -> Result<Outcome, Refusal> {
        self.dry_run_checked(command, &self.check())
    }

    pub(super) fn dry_run_checked(
        &self,
        command: &Command,
        check: &TxnChecker<'_>,
    ) -> Result<Outcome, Refusal> {
        self.admit(command)?;
        let lease =
            |id| self.leases.ttl_and_keys(id).filter(|_| self.leases.is_alive(id, self.clock_ms));
        Ok(match command {
            Command::Put(put) => {
                check.put(put)?;
                Outcome::Put(check.preview_put(put))
            }
            Command::Delete(delete) => {
                check.delete(delete)?;
                Outcome::Deleted(check.preview_delete(delete))
            }
            Command::Txn(txn) => {
                let choices = check.txn(txn)?;
                Outcome::Txn(check.preview_txn(txn, &mut choices.into_iter()))
            }
            &Command::Compact { revision } => {
                self.keyspace.check_compact(revision)?;
                Outcome::Compacted { compact_revision: revision }
            }
            &Command::LeaseGrant { id, ttl_ms } => {
                let ttl_ms = ttl_ms.max(self.settings.lease_ttl_ms_min);
                self.leases.check_grant(id, ttl_ms)?;
                Outcome::LeaseGranted { id, ttl_ms }
            }
            &Command::LeaseRevoke { id } => {
                let (_ttl_ms, keys) = lease(id).ok_or(Refusal::LeaseNotFound { id })?;
                Outcome::LeaseRevoked { deleted: keys as u64 }
            }
            Command::LeaseKeepAlive { ids } => {
                let renew = |&id| KeepAlive { id, ttl_ms: lease(id).map(|(ttl_ms, _keys)| ttl_ms) };
                Outcome::KeptAlive(ids.iter().map(renew).collect())
            }
            Command::SessionOpen => {
                self.sessions.check_open()?;
                Outcome::SessionOpened { session: 0 }
            }
            Command::Configure(_) => Outcome::Configured,
            Command::Site(command) if matches!(**command, SiteCommand::ChangeSettings(_)) => {
                Outcome::Configured
            }
            Command::Site(command) if let SiteCommand::ExpireLeasesOf(user) = &**command => {
                Outcome::LeaseRevoked { deleted: self.leases.count_of(user) }
            }
            Command::Import(step) => {
                self.check_import(step)?;
                Outcome::Imported { keys: self.key_count(), leases: self.lease_count() }
            }
            Command::Auth(command) => {
                self.auth.check(command.clone(), self.settings.format)?;
                Outcome::AuthChanged { auth_revision: self.auth().revision() }
            }
            Command::Tick
            | Command::RaiseFormat { .. }
            | Command::Site(_)
            | Command::Replicated { .. } => return Err(Refusal::Unsupported),
        })
    }
}
