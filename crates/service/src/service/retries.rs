//! Recognising the retry of an administrative command that is not a write to the store.

use std::time::Duration;

use mainstay_kv::Txn;
use mainstay_world::Instant;
use serde::Serialize;

use crate::{
    auth::rules::Access, context::RequestContext, request_id::RequestId, service::Service,
    write::command,
};

/// The longest time for which a command waits for its marks to be read or written.
const MARK_TIMEOUT: Duration = Duration::from_secs(1);

impl Service {
    /// The id of the administrative command `content`, for this user. It is `None` for a dry run, for
    /// a request without an idempotency key or session number, and for a client that may not
    /// administer the cluster.
    pub async fn command_id(
        &self,
        context: &RequestContext,
        content: &(impl Serialize + Sync),
    ) -> Option<RequestId> {
        let id = RequestId::of(&context.origin, content).filter(|_id| !context.dry_run)?;
        let caller =
            self.0.pipeline.authorizer.authorize(context, Access::Administer).await.ok()?;
        Some(id.part(&caller.user()))
    }

    /// Stores `mark` for the command `id` among the idempotency keys, where every node of both sites
    /// finds it. A site that takes no writes stores nothing, and the command runs all the same.
    pub async fn add_mark(&self, context: &RequestContext, id: RequestId, mark: u64) {
        let (origin, deadline) = (id.origin(mark), Instant::now() + MARK_TIMEOUT);
        let context = RequestContext { origin, deadline, ..context.clone() };
        let nothing = Txn { compares: Vec::new(), success: Vec::new(), failure: Vec::new() };
        if let Err(error) = self.0.pipeline.write(&context, command::txn(nothing)).await {
            tracing::info!(%error, "another node may not recognise a retry of this command");
        }
    }

    /// The marks of the command `id`, in ascending order.
    pub async fn marks(&self, context: &RequestContext, id: RequestId) -> Vec<u64> {
        // Without a quorum the command itself fails, so the marks of this node are enough.
        drop(self.consensus().read_index(Instant::now() + MARK_TIMEOUT).await);
        let principal = self.principal(context);
        self.consensus().read(|store| id.writes(store, &principal).map(|(mark, _)| mark).collect())
    }

    /// The name under which the store remembers the writes of a client.
    pub(super) fn principal(&self, context: &RequestContext) -> String {
        self.0.pipeline.authorizer.principal(&context.identity)
    }
}
