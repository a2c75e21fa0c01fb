//! Raises the replicated format once every member, and the other site, supports it.
//!
//! The leader checks periodically, and in a new cluster at once. When all members respond, learners
//! included, and each has announced support for a newer format than the one in force, the newest
//! common format is proposed as an entry, so that every replica switches at the same log index.
//! There is no way back, so a member that is away blocks the change; which members do is reported.
//!
//! A standby stops following at a format that it does not know. So a cluster that may have one waits
//! until disaster recovery has found out what the other site supports.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mainstay_kv::{COLD_FORMAT, Command, Proposal, SITE_FORMAT};
use mainstay_peer::peers::Peers;
use mainstay_replica::{
    proposed_options::VoterOptions,
    versions::{OPTIONS_SINCE, PeerVersions, Versions},
};
use mainstay_world::{self as world, Instant, planted};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::{
    node_handle::{ClusterChanges, NodeHandle},
    propose::batcher::ProposalQueue,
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
    held_up: Option<(Instant, BlockedFormatUpgrade)>,
    other_site: OtherSiteFormat,
}

impl FormatUpgradeStatus {
    pub(crate) fn held_up(&self) -> Option<BlockedFormatUpgrade> {
        let state = self.0.lock();
        let (since, held) = state.held_up.as_ref()?;
        Some(BlockedFormatUpgrade { since: since.elapsed(), ..held.clone() })
    }

    pub(crate) fn note_other_site(&self, format: OtherSiteFormat) {
        self.0.lock().other_site = format;
    }

    fn set(&self, held: Option<BlockedFormatUpgrade>) {
        let mut state = self.0.lock();
        let since = state.held_up.as_ref().map_or_else(Instant::now, |(since, _held)| *since);
        // The other site is looked up only while nothing else holds the format up.
        if held.as_ref().is_none_or(|held| !held.by.is_empty()) {
            state.other_site = OtherSiteFormat::Unchecked;
        }
        state.held_up = held.map(|held| (since, held));
    }
}

/// The newest format up to `newest` that all members support, or `present` if one does not respond;
/// and the members that do not support `newest`.
pub(crate) fn format_of_members(peers: &Peers, newest: u64, present: u64) -> (u64, BTreeSet<u64>) {
    let peer_versions = peers.links.peer_versions().all();
    let membership = peers.membership.borrow();
    let others = membership.records().map(|(id, _record)| *id);
    let versions = others.filter(|id| *id != peers.node_id).map(|id| {
        let is_heard = peers.links.is_healthy(id);
        (id, peer_versions.get(&id).copied().filter(|_versions| is_heard))
    });
    common_format(newest, present, versions)
}

pub(crate) struct FormatUpgradeTask {
    pub(crate) node: NodeHandle,
    pub(crate) own: Versions,
    pub(crate) voter_options: Box<dyn Fn() -> VoterOptions + Send + Sync>,
    pub(crate) proposals: ProposalQueue,
    pub(crate) record: FormatUpgradeStatus,
}

impl FormatUpgradeTask {
    /// Runs for as long as the node does: a standby gets the format of its primary, which may be an
    /// older one, and has to raise it if it takes over.
    pub(crate) async fn run(self) {
        let mut warned_at = Instant::now();
        let mut applied = self.node.store.position();
        let mut changes = ClusterChanges::of(&self.node);
        loop {
            if self.present() > 0 {
                world::sleep_aligned(INTERVAL).await;
            } else if applied.changed().await.is_err() {
                return;
            }
            let leadership = *self.node.leadership.borrow();
            // The active format is known for certain once an entry of this term is applied.
            let knows = self.node.store.applied_term() == leadership.term && self.present() > 0;
            let may_raise =
                self.present() < self.own.formats.1 && self.node.store.site().is_primary();
            if !leadership.leads || !knows || !may_raise {
                self.record.set(None);
                if self.present() > 0 {
                    changes.next().await;
                }
                warned_at = Instant::now();
                continue;
            }
            let (newest, held) = self.check();
            if warned_at.elapsed() >= WARNING_INTERVAL && !held.by.is_empty() {
                warned_at = Instant::now();
                self.warn(&held.by);
            }
            self.record.set(Some(held).filter(|_held| newest < self.own.formats.1));
            if newest > self.present() {
                self.raise(newest).await;
            }
        }
    }

    /// The format in force; 0 while the store is empty.
    fn present(&self) -> u64 {
        self.node.store.format().now()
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

    /// The format that may be put in force, and what keeps it below the newest one.
    fn check(&self) -> (u64, BlockedFormatUpgrade) {
        let (format, present) = (self.own.formats.1, self.present());
        let (mut of_members, mut by) = format_of_members(&self.node.peers, format, present);
        planted!(self.node.buggify, RaiseFormatEarly, (of_members, by) = (format, BTreeSet::new()));
        for (voter, memory) in self.memory_of_voters() {
            if let Some(limit) = memory.format_limit(present) {
                of_members = of_members.min(limit);
                by.insert(voter);
            }
        }
        let other_site = self.may_have_standby().then(|| self.record.0.lock().other_site.clone());
        let limit = match other_site {
            None | Some(OtherSiteFormat::Absent) => format,
            Some(OtherSiteFormat::Supports(limit)) => limit,
            Some(OtherSiteFormat::Unchecked | OtherSiteFormat::Unknown(_)) => present,
        };
        let other_site = other_site.filter(|_known| limit < format && by.is_empty());
        let held = BlockedFormatUpgrade { format, since: Duration::ZERO, by, other_site };
        (of_members.min(limit), held)
    }

    /// Whether each voter could take writes under the memory limit that comes with cold values.
    fn memory_of_voters(&self) -> Vec<(u64, VoterMemory)> {
        if self.present() >= COLD_FORMAT {
            return Vec::new();
        }
        let needed = self.node.store.read(mainstay_kv::Store::fixed_memory_bytes_once_movable);
        let voters = (self.voter_options)();
        let memory = voters.0.iter().map(|(id, options)| match options {
            Some(options) if options.fixed_memory_bytes_max.is_some_and(|max| needed > max) => {
                (*id, VoterMemory::TooLittle)
            }
            None if self.node.peers.links.peer_versions().speaks(*id, OPTIONS_SINCE) => {
                (*id, VoterMemory::Unknown)
            }
            _ => (*id, VoterMemory::Enough),
        });
        memory.collect()
    }

    fn may_have_standby(&self) -> bool {
        let voters = (self.voter_options)();
        // A voter whose options are not known yet may have an archive.
        let has_archive = voters.0.iter().any(|(id, options)| match options {
            Some(options) => options.pair.archive.is_some(),
            None => self.node.peers.links.peer_versions().speaks(*id, OPTIONS_SINCE),
        });
        self.present() >= SITE_FORMAT && (has_archive || self.node.store.site().chain.id != 0)
    }

    fn warn(&self, held_up_by: &BTreeSet<u64>) {
        let membership = self.node.peers.membership.borrow();
        let name = |id: &u64| membership.record(*id).map_or_else(String::new, |r| r.name.clone());
        let names: Vec<String> = held_up_by.iter().map(name).collect();
        warn!(
            newest = self.own.formats.1,
            in_force = self.present(),
            held_up_by = names.join(", "),
            "a newer format cannot come into force: start these members with the version that \
             this node runs and with enough memory for the store, or remove them"
        );
    }
}

/// Whether a voter has enough memory for the store under [`COLD_FORMAT`].
#[derive(Debug, Clone, Copy)]
enum VoterMemory {
    Enough,
    TooLittle,
    /// Its options have not arrived yet.
    Unknown,
}

impl VoterMemory {
    /// The newest format that the voter allows, if it limits the format.
    const fn format_limit(self, present: u64) -> Option<u64> {
        match self {
            Self::Enough => None,
            Self::TooLittle => Some(COLD_FORMAT - 1),
            // A new cluster must not stop at a format in between. Authentication could be enabled
            // there, and a write that is retried across that change would run twice.
            Self::Unknown => Some(present),
        }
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

    #[test]
    fn the_format_stays_as_it_is_until_the_memory_of_a_voter_is_known() {
        assert_eq!(VoterMemory::Unknown.format_limit(1), Some(1));
        assert_eq!(VoterMemory::TooLittle.format_limit(1), Some(3));
        assert_eq!(VoterMemory::Enough.format_limit(1), None);
    }
}
