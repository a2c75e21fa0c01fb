//! Raises the replicated format once every member, and the other site, supports it.
//!
//! The leader checks periodically. When all members respond, learners included, and each has
//! announced support for a newer format than the one in force, the newest common format is proposed
//! as an entry, so that every replica switches at the same log index.
//! There is no way back, so a member that is away blocks the change; which members do is reported.
//!
//! A standby stops following at a format that it does not know. So a cluster that may have one waits
//! until disaster recovery has found out what the other site supports.
//!
//! A format that is too old for writes is not raised here but by `batcher`, which waits for nobody.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mainstay_kv::{Command, Proposal};
use mainstay_peer::link::peers::Peers;
use mainstay_replica::{
    proposed_options::VoterOptions,
    versions::{PeerVersions, Versions},
};
use mainstay_world::{self as world, Instant, planted};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::{
    propose::batcher::ProposalQueue,
    task_context::{ClusterChanges, NodeContext},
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
    /// What is known of the other site, if that holds it up.
    pub other_site: Option<OtherSiteFormat>,
}

/// What a primary knows of the formats that its standby can follow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum OtherSiteFormat {
    /// It was not looked up yet.
    #[default]
    Unchecked,
    /// It could not be looked up, for this reason.
    Unknown(String),
    /// There is no other site.
    Absent,
    /// It has shown that it follows formats up to this one; 0 if it has shown none.
    Supports(u64),
}

/// What holds the newest format up; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct FormatUpgradeStatus(Arc<Mutex<FormatUpgradeState>>);

#[derive(Debug, Default)]
struct FormatUpgradeState {
    /// `None` on a node that does not lead.
    blocked: Option<BlockedFormatUpgrade>,
    blocked_since: Option<Instant>,
    other_site: OtherSiteFormat,
}

impl FormatUpgradeStatus {
    /// What blocks the upgrade to the newest replicated format, and for how long it has been
    /// blocked. `None` if nothing blocks it, or if this node does not lead.
    pub(crate) fn held_up(&self) -> Option<BlockedFormatUpgrade> {
        let state = self.0.lock();
        let since = state.blocked_since?.elapsed();
        let blocked = state.blocked.clone()?;
        Some(BlockedFormatUpgrade { since, ..blocked })
    }

    /// Records which formats the standby site has been found to support.
    pub(crate) fn note_other_site(&self, format: OtherSiteFormat) {
        self.0.lock().other_site = format;
    }

    /// Records what blocks the upgrade now, keeping the time at which it was first blocked.
    fn set(&self, blocked: Option<BlockedFormatUpgrade>) {
        let mut state = self.0.lock();
        let since = state.blocked_since.unwrap_or_else(Instant::now);
        // The standby's formats are looked up only while no member blocks a pending upgrade. At
        // other times the last result would go stale, so it is forgotten.
        let waits_only_for_standby = blocked.as_ref().is_some_and(|blocked| blocked.by.is_empty());
        if !waits_only_for_standby {
            state.other_site = OtherSiteFormat::Unchecked;
        }
        state.blocked_since = blocked.is_some().then_some(since);
        state.blocked = blocked;
    }
}

/// A format that may be put in force, and the members that keep it below the newest one.
pub(crate) struct CommonFormat {
    pub(crate) format: u64,
    blocked_by: BTreeSet<u64>,
}

/// The highest format up to `newest` that all other members support. A member that does not respond
/// counts as supporting only `current`, the format in force.
pub(crate) fn format_of_members(peers: &Peers, newest: u64, current: u64) -> CommonFormat {
    let announced = peers.links.peer_versions().all();
    let membership = peers.membership.borrow();
    let members = membership.records().map(|(id, _record)| *id);
    let others = members.filter(|id| *id != peers.node_id).map(|id| {
        let responds = peers.links.is_healthy(id);
        (id, announced.get(&id).copied().filter(|_versions| responds))
    });
    common_format(newest, current, others)
}

pub(crate) struct FormatUpgradeTask {
    pub(crate) node: NodeContext,
    pub(crate) own: Versions,
    pub(crate) voter_options: Box<dyn Fn() -> VoterOptions + Send + Sync>,
    pub(crate) proposals: ProposalQueue,
    pub(crate) status: FormatUpgradeStatus,
}

impl FormatUpgradeTask {
    /// Upgrades the replicated format, the version of the log entries and the store that all
    /// members use. While this node leads the primary site and supports a newer format than the
    /// current one, it checks once a second whether all others do too, and proposes the upgrade.
    ///
    /// The task never ends. A standby site adopts its primary's format, which may be an older one,
    /// so it may have to upgrade after it takes over.
    pub(crate) async fn run(self) {
        let mut warned_at = Instant::now();
        let mut changes = ClusterChanges::of(&self.node);
        loop {
            // Waits until the leader, the members or the store change. This time does not count
            // towards the warning about a blocked upgrade.
            if !self.may_raise() {
                self.status.set(None);
                changes.next().await;
                warned_at = Instant::now();
            }
            world::sleep_aligned(INTERVAL).await;
            if self.may_raise() {
                self.raise_as_far_as_possible(&mut warned_at).await;
            }
        }
    }

    /// Whether this node leads the primary site, and supports a newer format than the one in force.
    fn may_raise(&self) -> bool {
        let leadership = *self.node.leadership.borrow();
        // The format in force is known for certain once an entry of this term is applied.
        let is_known = self.node.store.applied_term() == leadership.term;
        let has_newer =
            (self.own.write_format_min..self.newest_format()).contains(&self.current_format());
        leadership.leads && is_known && has_newer && self.node.store.site().is_primary()
    }

    /// The newest format that this node supports.
    fn newest_format(&self) -> u64 {
        let (_oldest, newest) = self.own.formats;
        newest
    }

    /// The format in force; 0 while the store is empty.
    fn current_format(&self) -> u64 {
        self.node.store.format().now()
    }

    /// Proposes the entry that puts `format` in force, and logs its outcome.
    async fn raise(&self, format: u64) {
        let from = self.current_format();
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

    /// Raises the replicated format to the highest one that the members and the standby site allow,
    /// and records what keeps it below the newest. Logs the members that block it at most once per
    /// [`WARNING_INTERVAL`]; `warned_at` is when that interval began.
    async fn raise_as_far_as_possible(&self, warned_at: &mut Instant) {
        let newest = self.newest_format();
        let CommonFormat { format: members_limit, blocked_by } = self.allowed_by_members();
        let other_site = self.may_have_standby().then(|| self.status.0.lock().other_site.clone());
        let site_limit = match other_site {
            None | Some(OtherSiteFormat::Absent) => newest,
            Some(OtherSiteFormat::Supports(limit)) => limit,
            // A standby stops following at a format that it does not know, so the format stays
            // until the standby's limit is known.
            Some(OtherSiteFormat::Unchecked | OtherSiteFormat::Unknown(_)) => self.current_format(),
        };
        if warned_at.elapsed() >= WARNING_INTERVAL && !blocked_by.is_empty() {
            *warned_at = Instant::now();
            self.warn(&blocked_by);
        }
        let allowed = members_limit.min(site_limit);
        assert!(allowed <= newest, "a leader proposes no format that it cannot apply");
        // The standby site is reported as the obstacle only if no member is one.
        let other_site = other_site.filter(|_format| site_limit < newest && blocked_by.is_empty());
        // `since` is a placeholder, which `held_up` fills in when the status is read.
        let blocked = BlockedFormatUpgrade {
            format: newest,
            since: Duration::ZERO,
            by: blocked_by,
            other_site,
        };
        self.status.set((allowed < newest).then_some(blocked));
        if allowed > self.current_format() {
            self.raise(allowed).await;
        }
    }

    /// The highest format that every member supports.
    fn allowed_by_members(&self) -> CommonFormat {
        let current = self.current_format();
        let mut common = format_of_members(&self.node.peers, self.newest_format(), current);
        planted!(
            self.node.buggify,
            RaiseFormatEarly,
            common = CommonFormat { format: self.newest_format(), blocked_by: BTreeSet::new() }
        );
        common
    }

    /// Whether a standby site may be following this cluster through the archive. That needs an
    /// archive: one that was written already, or one that a voter may have configured.
    fn may_have_standby(&self) -> bool {
        let voters = (self.voter_options)();
        // A voter whose options have not arrived yet is assumed to have an archive.
        let has_archive = voters
            .0
            .values()
            .any(|it| it.as_ref().is_none_or(|options| options.pair.archive.is_some()));
        // The chain is the cluster's history in the archive. Its id is 0 while there is none.
        has_archive || self.node.store.site().chain.id != 0
    }

    /// Logs the names of the members that keep a newer format from coming into force.
    fn warn(&self, held_up_by: &BTreeSet<u64>) {
        let membership = self.node.peers.membership.borrow();
        let name = |id: &u64| {
            membership.record(*id).map_or_else(String::new, |record| record.name.clone())
        };
        let names: Vec<String> = held_up_by.iter().map(name).collect();
        warn!(
            newest = self.newest_format(),
            in_force = self.current_format(),
            held_up_by = names.join(", "),
            "a newer format cannot come into force: start these members with the version that \
             this node runs, or remove them"
        );
    }
}

/// The highest format up to `newest` that all `others` support. A member whose versions are unknown
/// counts as supporting only `current`.
fn common_format(
    newest: u64,
    current: u64,
    others: impl Iterator<Item = (u64, Option<PeerVersions>)>,
) -> CommonFormat {
    let mut common = CommonFormat { format: newest, blocked_by: BTreeSet::new() };
    for (id, versions) in others {
        // `formats` is the pair of the oldest and the newest supported format.
        let their_newest = versions.map_or(current, |versions| versions.formats.1);
        if their_newest < newest {
            common.blocked_by.insert(id);
        }
        common.format = common.format.min(their_newest);
    }
    common
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_common_once_every_member_has_announced_it() {
        let knows = |newest| Some(PeerVersions { protocol: 1, formats: (1, newest) });
        let common = |others: &[(u64, Option<PeerVersions>)]| {
            let common = common_format(3, 1, others.iter().copied());
            (common.format, common.blocked_by.into_iter().collect::<Vec<_>>())
        };
        assert_eq!(common(&[(2, knows(2)), (3, knows(3))]), (2, vec![2]));
        assert_eq!(common(&[(2, knows(3)), (3, None)]), (1, vec![3]));
        assert_eq!(common(&[(2, knows(3)), (3, knows(4))]), (3, vec![]));
        assert_eq!(common(&[]), (3, vec![]));
    }
}
