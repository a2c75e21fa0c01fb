//! The operations that administer a cluster: settings, imports, backups, leadership and members.
//!
//! They need role `root`, and each leaves a line in the audit log.

use std::{fmt, io, sync::Arc};

use mainstay_kv::{Import, SettingValues, Settings, Store};
use mainstay_peer::message::{
    CompletedLeaderTransfer, HandOverError, MemberChange, MemberOperation, MemberRequest,
    MembershipError,
};

use crate::{
    audit::{
        self,
        refusals::{RefusalQuery, RefusedRequest},
    },
    auth::rules::Access,
    context::RequestContext,
    error::ServiceError,
    operations::{Service, authorized::Authorized},
    pipeline::{
        Pipeline,
        command::{self, TypedCommand},
    },
    response::{Consistency, ImportState, ReadResult, WriteResult},
    store_reader::history::HistoryReader,
};

/// An administrative request that is authorized and under way.
///
/// It leaves one line in the audit log. If it is dropped without an outcome, as when the client
/// disconnects, the line says that the outcome is unknown.
#[must_use = "the audit log needs the outcome"]
pub struct AuditEntry<'a> {
    pipeline: &'a Pipeline,
    context: &'a RequestContext,
    operation: &'static str,
    subject: String,
    /// The message of the line; `None` if the request is recorded elsewhere.
    outcome: Option<&'static str>,
}

impl AuditEntry<'_> {
    /// The request was carried out, or passed its dry run.
    pub fn done(mut self) {
        self.outcome = Some(if self.context.dry_run { "dry run" } else { "allowed" });
    }

    /// The request was refused; nothing was changed.
    pub fn refused(mut self, why: &dyn fmt::Display) {
        self.outcome = None;
        let why = format_args!("{}: {why}", self.subject);
        self.pipeline.record_refusal(self.operation, self.context, &why);
    }
}

impl Drop for AuditEntry<'_> {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome else { return };
        let user = || self.pipeline.authorizer.user_name(&self.context.identity);
        audit::administered(self.operation, user, self.context, &self.subject, outcome);
    }
}

impl Service {
    /// Changes some replicated settings, and leaves the others.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn configure(
        &self,
        context: &RequestContext,
        values: SettingValues,
    ) -> Result<WriteResult<()>, ServiceError> {
        // The change is validated against this node's settings before it is proposed.
        self.catch_up(context).await?;
        self.write_audited(context, command::configure(values)).await
    }

    /// Reads the replicated settings, which every user may.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn read_settings(
        &self,
        context: &RequestContext,
        consistency: Consistency,
    ) -> Result<ReadResult<Settings>, ServiceError> {
        let operation = ("settings", Access::Status);
        let settings = |store: &Store| Ok(store.settings().clone());
        self.0.pipeline.read_store(context, operation, consistency, settings).await
    }

    /// Runs one step of an import; returns the number of keys and leases in the store.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn import(
        &self,
        context: &RequestContext,
        step: Import,
    ) -> Result<WriteResult<(u64, u64)>, ServiceError> {
        self.write_audited(context, command::import(step)).await
    }

    /// Reads the state of an import and the size of the store.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn import_state(
        &self,
        context: &RequestContext,
    ) -> Result<ReadResult<ImportState>, ServiceError> {
        let operation = ("import_state", Access::Administer);
        let read = |store: &Store| {
            Ok(ImportState {
                source: store.import_source(),
                keys: store.key_count(),
                leases: store.lease_count(),
            })
        };
        self.0.pipeline.read_store(context, operation, Consistency::Linearizable, read).await
    }

    /// Takes a snapshot on this node; returns the last log index that it covers.
    ///
    /// # Errors
    /// [`ServiceError::SnapshotFailed`]; the log is kept until a snapshot succeeds.
    pub async fn snapshot(&self, context: &RequestContext) -> Result<u64, ServiceError> {
        let entry = self.administer(context, "snapshot", "this node".to_owned()).await?;
        let failure = self.log().storage_failure().borrow().clone();
        let taken = match failure {
            _ if !context.dry_run => self.log().take_snapshot().await,
            Some(failure) => Err(io::Error::other(failure)),
            None => Ok(self.cluster().status().applied_index),
        };
        let taken = taken.map_err(|error| ServiceError::SnapshotFailed(error.to_string()));
        match &taken {
            Ok(_index) => entry.done(),
            Err(error) => entry.refused(error),
        }
        taken
    }

    /// Checks that the caller may have the whole state, and waits until this node's store is as
    /// fresh as `consistency` requires; [`Service::snapshot`] then saves it.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn whole_state<'a>(
        &'a self,
        context: &'a RequestContext,
        consistency: Consistency,
    ) -> Result<ReadResult<Authorized<'a>>, ServiceError> {
        let (pipeline, operation) = (&self.0.pipeline, ("whole_state", Access::Administer));
        let ReadResult { revision, freshness, .. } =
            pipeline.read_store(context, operation, consistency, |_store| Ok(())).await?;
        let value = self.authorize(context, "whole_state", Access::Administer).await?;
        pipeline.record_allowed("whole_state", context, None);
        Ok(ReadResult { value, revision, freshness })
    }

    /// Reads all versions of all keys, and all leases, as of this moment on this node. It needs no
    /// quorum, and does not block writes.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if there are too many readers;
    /// [`Refusal::Importing`](mainstay_kv::Refusal::Importing) during an import.
    pub async fn history(&self, context: &RequestContext) -> Result<HistoryReader, ServiceError> {
        self.0.pipeline.authorize(context, "history", Access::Administer).await?;
        self.0.pipeline.record_allowed("history", context, None);
        HistoryReader::begin(self.replica(), Arc::clone(&self.0.pipeline.in_flight))
    }

    /// The requests that this node has refused, newest first. It needs no quorum.
    ///
    /// # Errors
    /// If the caller is no administrator.
    pub async fn refusals(
        &self,
        context: &RequestContext,
        query: RefusalQuery,
    ) -> Result<Vec<RefusedRequest>, ServiceError> {
        self.0.pipeline.authorize(context, "refusals", Access::Administer).await?;
        self.0.pipeline.record_allowed("refusals", context, None);
        let history = Arc::clone(&self.0.pipeline.history);
        Ok(mainstay_world::offload(move || query.run(history.as_ref())).await)
    }

    /// Transfers the leadership to member `to`, or if that is `None` to the healthiest voter that
    /// has caught up. The response names the new leader, which may be another node if `to` fails
    /// during the transfer.
    ///
    /// # Errors
    /// [`ServiceError::HandOver`]; the leader stays the same, unless the outcome is unknown.
    pub async fn transfer_leadership(
        &self,
        context: &RequestContext,
        to: Option<u64>,
    ) -> Result<CompletedLeaderTransfer, ServiceError> {
        let target = to.map_or_else(|| "any voter".to_owned(), |id| self.member_text(id));
        let subject = format!("to {target}");
        let mut entry = self.administer(context, "transfer_leadership", subject).await?;
        let changed = if context.dry_run {
            self.cluster().dry_run_hand_over(to).await
        } else {
            self.cluster().hand_over(to, context.deadline).await
        };
        match &changed {
            Ok(CompletedLeaderTransfer { from, leader, .. }) => {
                let (from, leader) = (self.member_text(*from), self.member_text(*leader));
                entry.subject = format!("from {from} to {leader}");
                entry.done();
            }
            Err(HandOverError::AlreadyLeads { .. }) => {
                entry.subject.push_str(", which leads already");
                entry.done();
            }
            Err(HandOverError::OutcomeUnknown) => {}
            Err(error) => entry.refused(error),
        }
        Ok(changed?)
    }

    /// Changes the members, or reports what a change would do.
    ///
    /// # Errors
    /// [`ServiceError::Membership`]; the members stay the same, unless the outcome is unknown.
    pub async fn change_members(
        &self,
        context: &RequestContext,
        request: &MemberRequest,
    ) -> Result<MemberChange, ServiceError> {
        let dry_run = request.dry_run || context.dry_run;
        let request = &MemberRequest { dry_run, ..request.clone() };
        let context = &RequestContext { dry_run, ..context.clone() };
        let subject = self.change_text(request);
        let entry = self.administer(context, "change_members", subject).await?;
        let changed = self.cluster().change_members(request, context.deadline).await;
        match &changed {
            Ok(_change) => entry.done(),
            Err(MembershipError::OutcomeUnknown) => {}
            Err(error) => entry.refused(error),
        }
        Ok(changed?)
    }

    /// Checks that the client may administer the cluster. `subject` names what is to be changed.
    ///
    /// # Errors
    /// [`ServiceError::Denied`], which is also recorded.
    pub async fn administer<'a>(
        &'a self,
        context: &'a RequestContext,
        operation: &'static str,
        subject: String,
    ) -> Result<AuditEntry<'a>, ServiceError> {
        let authorized = self.0.pipeline.authorizer.authorize(context, Access::Administer).await;
        let (pipeline, outcome) = (&*self.0.pipeline, Some("outcome unknown"));
        let entry = AuditEntry { pipeline, context, operation, subject, outcome };
        match authorized {
            Ok(_caller) => Ok(entry),
            Err(denied) => {
                entry.refused(&denied);
                Err(denied.into())
            }
        }
    }

    /// An administrative write, which also leaves a line if its outcome is unknown.
    pub(super) async fn write_audited<T>(
        &self,
        context: &RequestContext,
        write: TypedCommand<T>,
    ) -> Result<WriteResult<T>, ServiceError> {
        // First, so that clients without the permission cannot fill the log by disconnecting.
        let mut entry =
            self.administer(context, write.operation, audit::subject(&write.command)).await?;
        let written = self.0.pipeline.write(context, write).await;
        if !matches!(written, Err(ServiceError::OutcomeUnknown { .. })) {
            entry.outcome = None;
        }
        written
    }

    fn change_text(&self, request: &MemberRequest) -> String {
        let change = match &request.operation {
            MemberOperation::Add { peer_address, .. }
            | MemberOperation::Join { peer_address, .. } => format!("add {peer_address}"),
            MemberOperation::Reserve { peer_address, is_learner, .. } => {
                format!("add {peer_address} as a {}", if *is_learner { "learner" } else { "voter" })
            }
            MemberOperation::Claim { peer_address, .. } => format!("claim {peer_address}"),
            MemberOperation::Promote { id } | MemberOperation::PromoteCaughtUp { id } => {
                format!("promote {}", self.member_text(*id))
            }
            MemberOperation::SetPeerUrls { id, peer_address, .. } => {
                format!("update {} to {peer_address}", self.member_text(*id))
            }
            MemberOperation::Remove { id } => format!("remove {}", self.member_text(*id)),
            MemberOperation::Describe(record) => {
                format!(
                    "update {} to {}",
                    self.member_text(record.directory_id),
                    record.peer_address
                )
            }
        };
        let force = if request.force { ", forced" } else { "" };
        let dry_run = if request.dry_run { ", dry run" } else { "" };
        format!("{change}{force}{dry_run}")
    }

    fn member_text(&self, id: u64) -> String {
        match self.cluster().status().members.get(&id) {
            Some(member) => format!("{} (node {id})", member.record.name),
            None => format!("node {id}"),
        }
    }
}
