//! Recognising the retry of an administrative command that is not a write to the store.

use std::time::Duration;

use mainstay_kv::{Store, Txn};
use mainstay_world::{Instant, retry};
use serde::Serialize;

use crate::{
    auth::rules::Access,
    context::{RequestContext, pauses_before},
    error::ServiceError,
    operations::Service,
    pipeline::command,
    request_id::RequestId,
};

/// How long a command tries to write its mark, with fast links and disks.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after an attempt that the node has rejected.
const MARK_RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Service {
    /// The id of the administrative command `content`, for this user. It is `None` for a dry run, for
    /// a request without an idempotency key or session number, and for a client that may not
    /// administer the cluster.
    pub async fn command_id(
        &self,
        context: &RequestContext,
        content: &(impl Serialize + Sync),
    ) -> Option<RequestId> {
        let id = context.request_id(content)?;
        let caller =
            self.0.pipeline.authorizer.authorize(context, Access::Administer).await.ok()?;
        Some(id.part(&caller.user()))
    }

    /// Stores `mark` for the command `id` among the idempotency keys, where every node of both sites
    /// finds it. It waits for a site that is about to take writes, as after a role change.
    ///
    /// # Errors
    /// As [`Service::put`], for the last attempt.
    pub async fn add_mark(
        &self,
        context: &RequestContext,
        id: RequestId,
        mark: u64,
    ) -> Result<(), ServiceError> {
        let deadline = Instant::now() + MARK_TIMEOUT + self.log().commit_time();
        let context = RequestContext { origin: id.origin(mark), deadline, ..context.clone() };
        let nothing = Txn { compares: Vec::new(), success: Vec::new(), failure: Vec::new() };
        let write = || self.0.pipeline.write(&context, command::txn(nothing.clone()));
        let is_temporary = |error: &_| {
            matches!(error, ServiceError::RequestRejection(_) | ServiceError::OutcomeUnknown { .. })
        };
        retry(pauses_before(deadline, MARK_RETRY_PAUSE), is_temporary, write).await.map(drop)
    }

    /// The highest mark of the command `id` that this node has applied.
    #[must_use]
    pub fn last_mark(&self, context: &RequestContext, id: RequestId) -> Option<u64> {
        let principal = self.principal(context);
        let last = |store: &Store| id.writes(store, &principal).next_back().map(|(mark, _)| mark);
        self.replica().read(last)
    }

    /// The name under which the store remembers the writes of a client.
    pub(super) fn principal(&self, context: &RequestContext) -> String {
        self.0.pipeline.authorizer.principal(&context.identity)
    }
}
