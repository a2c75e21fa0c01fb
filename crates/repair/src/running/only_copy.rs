//! Finds out whether the memory of a node whose storage has failed is the only copy of its store.
//!
//! A restart cures a failed write, but it destroys that copy if the files are damaged or gone, too.
//! Such a node therefore neither restarts nor exits by itself until another voter has its state.

use std::time::Duration;

use futures_util::future::join_all;
use mainstay_peer::{log_id::log_order_key, message::PeerRequest};
use mainstay_storage::LogPosition;
use mainstay_world as world;
use tracing::error;

use crate::running::{RunningNode, file_watch::missing_files};

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the storage fails. From then on, checks periodically whether this node's memory may
/// be the only copy of the store, publishes the result, and logs an error when it becomes true.
pub(super) async fn run(node: RunningNode) {
    let mut failure = node.member.failure.clone();
    if failure.wait_for(Option::is_some).await.is_err() {
        return;
    }
    loop {
        // A store that is damaged itself is not a copy worth protecting.
        let is_only_copy = node.store.damage().of_store().is_none()
            && may_have_lost_files(&node).await
            && !another_voter_has_the_state(&node).await;
        let before = node.state.is_only_copy.send_replace(Some(is_only_copy));
        if is_only_copy && before != Some(true) {
            error!("{ONLY_COPY}");
        }
        world::sleep(INTERVAL).await;
    }
}

/// The warning in the log and in the node's report while its memory may be the only copy.
pub const ONLY_COPY: &str = "the files of this node are damaged or gone, and no other voter has its state, so its \
    memory may be the only copy of the store. It stays up: do not stop it before `mainstay snapshot \
    save FILE --consistency stale` has saved that; see docs/runbook/damaged-data.md";

/// Whether the data directory may no longer suffice for a restart: a file is damaged or missing, or
/// the directory cannot be listed. Missing files are reported as damage.
async fn may_have_lost_files(node: &RunningNode) -> bool {
    let damage = node.store.damage();
    // A directory that cannot be listed is not known to be there.
    let Ok(missing) = missing_files(node).await else { return true };
    for file in missing {
        damage.report(file);
    }
    !damage.all().is_empty()
}

/// Whether some other healthy voter has a log that is at least as up to date as what this node has
/// applied. Health alone is not enough, since a voter that was away may lack entries.
pub(super) async fn another_voter_has_the_state(node: &RunningNode) -> bool {
    let index = *node.store.applied_index().borrow();
    let applied = log_order_key(Some(LogPosition { index, term: node.store.applied_term() }));
    let voters: Vec<u64> = node.peers.membership.borrow().voter_ids().collect();
    let ends = join_all(voters.into_iter().map(|id| end_of_log(node, id))).await;
    ends.into_iter().flatten().any(|end| log_order_key(Some(end)) >= applied)
}

/// The last position in the log of the member `id`; `None` if it is this node, is not healthy, or
/// does not respond.
async fn end_of_log(node: &RunningNode, id: u64) -> Option<LogPosition> {
    // A node refuses a ping if its storage has failed, its store is damaged, or it is stopping.
    node.peers.links.find(id)?.control.call(&PeerRequest::Ping).await.ok()?;
    node.outline_of(id, 0).await?.last
}
