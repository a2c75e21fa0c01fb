//! Raises the replicated format once every member supports it.
//!
//! The leader checks periodically. When all members respond, learners included, and each has
//! announced support for a newer format than the one in force, the newest common format is proposed
//! as an entry, so that every replica switches at the same log index. There is no way back, so a
//! member that is away blocks the change; which members do is reported.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mainstay_kv::{Command, Proposal};
use mainstay_world::{self as world, Buggify, Instant};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{
    apply::SharedStore,
    leader::KnownLeader,
    peer::peers::Peers,
    propose::batcher::ProposalQueue,
    sabotage,
    versions::{PeerVersions, Versions},
};

/// How often the leader checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// A warning is logged after the format was held up for this long, and repeated at this interval.
const WARNING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// A format that this node supports and that is not in force, because a member does not support it
/// or has not announced it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedFormatUpgrade {
    /// The newest format that this node knows.
    pub format: u64,
    /// For how long this node has led without being able to switch to it.
    pub since: Duration,
    /// The members that hold it up.
    pub by: BTreeSet<u64>,
}

/// Which members hold the newest format up; `None` on a node that does not lead.
#[derive(Debug, Clone, Default)]
pub(crate) struct FormatUpgradeStatus(Arc<Mutex<Option<(Instant, BlockedFormatUpgrade)>>>);

impl FormatUpgradeStatus {
    pub(crate) fn held_up(&self) -> Option<BlockedFormatUpgrade> {
        let held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        held.as_ref()
            .map(|(since, held)| BlockedFormatUpgrade { since: since.elapsed(), ..held.clone() })
    }

    /// Records the members that hold the format up; none if it is not held up.
    fn set(&self, format: u64, by: BTreeSet<u64>) {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let since = held.as_ref().map_or_else(Instant::now, |(since, _held)| *since);
        let now = BlockedFormatUpgrade { format, since: Duration::ZERO, by };
        *held = (!now.by.is_empty()).then_some((since, now));
    }
}

pub(crate) struct FormatUpgradeTask {
    pub(crate) peers: Peers,
    pub(crate) store: SharedStore,
    pub(crate) leadership: watch::Receiver<KnownLeader>,
    pub(crate) buggify: Buggify,
    pub(crate) own: Versions,
    pub(crate) proposals: ProposalQueue,
    pub(crate) record: FormatUpgradeStatus,
}

impl FormatUpgradeTask {
    /// Runs for as long as the node does: a standby gets the format of its primary, which may be an
    /// older one, and has to raise it if it takes over.
    pub(crate) async fn run(self) {
        let mut warned_at = Instant::now();
        loop {
            world::sleep_aligned(INTERVAL).await;
            let leadership = *self.leadership.borrow();
            // The active format is known for certain once an entry of this term is applied.
            let knows = self.store.applied_term() == leadership.term && self.present() > 0;
            let may_raise = self.present() < self.own.formats.1 && self.store.site().is_primary();
            if !leadership.leads || !knows || !may_raise {
                self.record.set(0, BTreeSet::new());
                warned_at = Instant::now();
                continue;
            }
            let (newest, held_up_by) = self.check();
            self.record.set(self.own.formats.1, held_up_by.clone());
            if warned_at.elapsed() >= WARNING_INTERVAL && !held_up_by.is_empty() {
                warned_at = Instant::now();
                self.warn(&held_up_by);
            }
            if newest > self.present() {
                self.raise(newest).await;
            }
        }
    }

    /// The format in force; 0 while the store is empty.
    fn present(&self) -> u64 {
        self.store.format().now()
    }

    async fn raise(&self, format: u64) {
        let from = self.present();
        let proposal = Proposal::by_system(Command::RaiseFormat { format });
        let Ok(body) = proposal.to_bytes() else { return };
        let Ok(submitted) = self.proposals.submit(body) else { return };
        match submitted.outcome.await {
            Ok(Ok(_applied)) => {
                info!(from, to = format, "every member can follow a newer format: it is in force");
            }
            // The next check shows the outcome.
            Ok(Err(_)) | Err(_) => warn!(to = format, "the newer format is not in force yet"),
        }
    }

    /// The newest format that this node and all members that respond support, but not below the
    /// present one if a member does not respond; and the members that do not support the newest of
    /// all.
    fn check(&self) -> (u64, BTreeSet<u64>) {
        let peer_versions = self.peers.links.peer_versions().all();
        let membership = self.peers.membership.borrow();
        let others = membership.nodes().map(|(id, _record)| *id);
        let versions = others.filter(|id| *id != self.peers.node_id).map(|id| {
            let is_heard = self.peers.links.is_healthy(id);
            (id, peer_versions.get(&id).copied().filter(|_versions| is_heard))
        });
        let newest = self.own.formats.1;
        sabotage::common_format(
            &self.buggify,
            newest,
            common_format(newest, self.present(), versions),
        )
    }

    fn warn(&self, held_up_by: &BTreeSet<u64>) {
        let membership = self.peers.membership.borrow();
        let name = |id: &u64| membership.get_node(id).map_or_else(String::new, |r| r.name.clone());
        let names: Vec<String> = held_up_by.iter().map(name).collect();
        warn!(
            newest = self.own.formats.1,
            in_force = self.present(),
            held_up_by = names.join(", "),
            "a newer format cannot come into force: start these members with the version that \
             this node runs, or remove them"
        );
    }
}

/// The newest format up to `newest` that all `others` support, or `present` if one has not
/// announced any; and the members that do not support `newest`.
fn common_format(
    newest: u64,
    present: u64,
    others: impl Iterator<Item = (u64, Option<PeerVersions>)>,
) -> (u64, BTreeSet<u64>) {
    let mut common = newest;
    let mut held_up_by = BTreeSet::new();
    for (id, versions) in others {
        let theirs = versions.map_or(present, |versions| versions.formats.1);
        if theirs < newest {
            held_up_by.insert(id);
        }
        common = common.min(theirs);
    }
    (common, held_up_by)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_common_once_every_member_has_announced_it() {
        let knows = |newest| Some(PeerVersions { protocol: 1, formats: (1, newest) });
        let common = |others: &[(u64, Option<PeerVersions>)]| {
            let (common, by) = common_format(3, 1, others.iter().copied());
            (common, by.into_iter().collect::<Vec<_>>())
        };
        assert_eq!(common(&[(2, knows(2)), (3, knows(3))]), (2, vec![2]));
        assert_eq!(common(&[(2, knows(3)), (3, None)]), (1, vec![3]));
        assert_eq!(common(&[(2, knows(3)), (3, knows(4))]), (3, vec![]));
        assert_eq!(common(&[]), (3, vec![]));
    }
}
