//! The operations that administer a cluster: settings, imports, backups, leadership and members.
//!
//! They need role `root`, and each leaves a line in the audit log.

use std::sync::Arc;

use mainstay_consensus::{HandOver, MemberChange, MemberRequest, MembershipError};
use mainstay_kv::{Command, Import, Outcome, Settings};

use crate::{
    answer::{Consistency, Freshness, ImportState, Read, Written},
    authorization::{Access, Denied},
    context::RequestContext,
    door::{Door, wrong_kind},
    error::{DoorError, MembersError, SnapshotError, TransferError},
    history::History,
};

impl Door {
    /// Replaces the replicated settings; of two concurrent changes the later one wins.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn configure(
        &self,
        context: &RequestContext,
        settings: Settings,
    ) -> Result<Written<()>, DoorError> {
        let command = Command::Configure(settings);
        let written = self.writes().write("configure", context, command).await?;
        Ok(written.map(|_outcome| ()))
    }

    /// Runs one step of an import; returns the number of keys and leases in the store.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn import(
        &self,
        context: &RequestContext,
        step: Import,
    ) -> Result<Written<(u64, u64)>, DoorError> {
        let written = self.writes().write("import", context, Command::Import(step)).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::Imported { keys, leases } => (keys, leases),
            other => wrong_kind(&other),
        }))
    }

    /// Reads the state of an import and the size of the store.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn import_state(
        &self,
        context: &RequestContext,
    ) -> Result<Read<ImportState>, DoorError> {
        let asked = ("import_state", Access::Administer);
        self.read(context, asked, Consistency::Linearizable, |store| ImportState {
            source: store.import_source(),
            keys: store.key_count(),
            leases: store.lease_count(),
        })
        .await
    }

    /// Takes a snapshot on this node; returns the last log index that it covers.
    ///
    /// # Errors
    /// [`SnapshotError`]; the log is kept until a snapshot succeeds.
    pub async fn snapshot(&self, context: &RequestContext) -> Result<u64, SnapshotError> {
        self.administer(context, "snapshot").await?;
        Ok(self.consensus().take_snapshot().await?)
    }

    /// Checks that the caller may have the whole state, and waits until this node's store is as
    /// fresh as `consistency` requires; [`Door::snapshot`] then saves it.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn whole_state(
        &self,
        context: &RequestContext,
        consistency: Consistency,
    ) -> Result<Freshness, DoorError> {
        let freshness =
            self.catch_up(context, ("whole_state", Access::Administer), consistency).await?;
        self.writes().allowed("whole_state", context, None);
        Ok(freshness)
    }

    /// Checks that the caller may archive the store, which reads all of it.
    ///
    /// # Errors
    /// [`DoorError::Denied`].
    pub async fn may_back_up(&self, context: &RequestContext) -> Result<(), DoorError> {
        Ok(self.administer(context, "backup").await?)
    }

    /// Reads all versions of all keys, and all leases, as of this moment on this node. It needs no
    /// quorum, and does not block writes.
    ///
    /// # Errors
    /// [`DoorError::Overloaded`] if there are too many readers; [`Refusal::Importing`](mainstay_kv::Refusal::Importing) during an
    /// import.
    pub fn history(&self, context: &RequestContext) -> Result<History, DoorError> {
        self.allow_now(context, "history", Access::Administer)?;
        self.writes().allowed("history", context, None);
        History::begin(self.consensus(), Arc::clone(&self.writes().admission))
    }

    /// Transfers the leadership to member `to`, or if that is `None` to the healthiest voter that
    /// has caught up. The answer names the new leader, which may be another node if `to` fails
    /// during the transfer.
    ///
    /// # Errors
    /// [`TransferError`]; the leader stays the same, unless the outcome is unknown.
    pub async fn transfer_leadership(
        &self,
        context: &RequestContext,
        to: Option<u64>,
    ) -> Result<HandOver, TransferError> {
        self.administer(context, "transfer_leadership").await?;
        let changed = self.consensus().hand_over(to, context.deadline).await;
        let outcome = changed.map_err(TransferError::from);
        if let Err(error) = &outcome
            && error.is_refusal()
        {
            self.note_refusal("transfer_leadership", context, error);
        }
        outcome
    }

    /// Changes the members, or reports what a change would do.
    ///
    /// # Errors
    /// [`MembersError`]; the members stay the same, unless the outcome is unknown.
    pub async fn change_members(
        &self,
        context: &RequestContext,
        request: &MemberRequest,
    ) -> Result<MemberChange, MembersError> {
        self.administer(context, "change_members").await?;
        let changed = self.consensus().change_members(request, context.deadline).await;
        let outcome = changed.map_err(MembersError::from);
        if let Err(error) = &outcome
            && !matches!(error, MembersError::Membership(MembershipError::OutcomeUnknown))
        {
            self.note_refusal("change_members", context, error);
        }
        outcome
    }

    /// Checks that the client may administer the cluster, and records it.
    ///
    /// # Errors
    /// [`Denied`], which is also recorded.
    pub async fn administer(
        &self,
        context: &RequestContext,
        operation: &'static str,
    ) -> Result<(), Denied> {
        self.allow(context, operation, Access::Administer).await?;
        self.writes().allowed(operation, context, None);
        Ok(())
    }
}
