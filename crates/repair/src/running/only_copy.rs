//! Finds out whether the memory of a node whose storage has failed is the only copy of its store.
//!
//! A restart cures a failed write, but it ends that copy if the files are damaged or gone, too. Such a
//! node therefore neither restarts nor ends by itself until another voter works.

use std::time::Duration;

use futures_util::future::join_all;
use mainstay_peer::message::PeerRequest;
use mainstay_world as world;
use tracing::error;

use crate::running::{RunningNode, file_watch::missing_files};

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps `RepairState::is_only_copy` up to date from the failure of the storage on.
pub(super) async fn run(node: RunningNode) {
    let mut failure = node.member.failure.clone();
    if failure.wait_for(Option::is_some).await.is_err() {
        return;
    }
    loop {
        let is_only_copy = node.store.damage().of_store().is_none()
            && may_have_lost_files(&node).await
            && !another_voter_works(&node).await;
        let before = node.state.is_only_copy.send_replace(Some(is_only_copy));
        if is_only_copy && before != Some(true) {
            error!("{ONLY_COPY}");
        }
        world::sleep(INTERVAL).await;
    }
}

/// What the log and the node's report say of it.
pub const ONLY_COPY: &str = "the files of this node are damaged or gone, and no other voter works, so its \
    memory may be the only copy of the store. It stays up: do not stop it before `mainstay snapshot \
    save FILE --consistency stale` has saved that; see docs/runbook/damaged-data.md";

async fn may_have_lost_files(node: &RunningNode) -> bool {
    let damage = node.store.damage();
    // A directory that cannot be listed is not known to be there.
    let Ok(missing) = missing_files(node).await else { return true };
    for file in missing {
        damage.report(file);
    }
    !damage.all().is_empty()
}

/// A node refuses a ping if its storage has failed, its store is damaged, or it is stopping.
pub(super) async fn another_voter_works(node: &RunningNode) -> bool {
    let voters: Vec<u64> = node.peers.membership.borrow().voter_ids().collect();
    let links: Vec<_> = voters.into_iter().filter_map(|id| node.peers.links.find(id)).collect();
    let responses = join_all(links.iter().map(|link| link.control.call(&PeerRequest::Ping))).await;
    responses.iter().any(Result::is_ok)
}
