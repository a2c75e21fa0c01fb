//! [`Cluster`], the handle for the members and the leader.
//!
//! Its methods are here and in [`admin`], [`status`] and [`reports`].

mod admin;
pub(crate) mod reports;
mod status;

use std::sync::Arc;

use mainstay_peer::member_record::MemberRecord;
use mainstay_replica::{proposed_options::VoterOptions, versions::Versions};
use tokio::sync::watch;

use crate::{
    node::state::NodeState,
    propose::format_upgrade::{BlockedFormatUpgrade, OtherSiteFormat, format_of_members},
    status::known_leader::KnownLeader,
};

/// The members and the leader as this node sees them, and the requests that change them; cheap to
/// clone.
#[derive(Clone)]
pub struct Cluster {
    pub(super) core: Arc<NodeState>,
}

impl Cluster {
    /// The current term. This is cheap enough to call for every response.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.core.signals.leadership.borrow().term
    }

    /// Notifies about each change of leader, term or role.
    #[must_use]
    pub fn status_changes(&self) -> StatusChanges {
        StatusChanges(self.core.signals.leadership.subscribe())
    }

    /// The member record that the cluster should have for this node.
    #[must_use]
    pub fn own_record(&self) -> MemberRecord {
        self.core.record()
    }

    /// The options of all voters, as far as this node knows them.
    #[must_use]
    pub fn voter_options(&self) -> VoterOptions {
        self.core.running().map(|running| running.options.of_voters()).unwrap_or_default()
    }

    /// The epoch that clients are shown. Every change of roles raises it, unlike
    /// [`crate::Status::epoch`], which identifies the data directories and never changes.
    #[must_use]
    pub fn site_epoch(&self) -> u64 {
        self.core.local_identity().epoch.max(self.core.store.site().chain.epoch)
    }

    /// Whether the site takes the writes that are sent to this node: its own write gate is open, and
    /// so is the leader's, which decides. A follower calls the archive rarely, so its own gate may
    /// stay open for a minute after the archive has failed.
    #[must_use]
    pub fn site_takes_writes(&self) -> bool {
        self.core.store.is_gate_open() && !self.core.is_leaders_gate_closed()
    }

    /// Identifies the history that this cluster holds: the id of the cluster that began it. Both
    /// sites of a pair have the same one. It is 0 at a standby that has no data yet.
    #[must_use]
    pub fn history_id(&self) -> u64 {
        let chain = self.core.store.site().chain;
        if chain.id == 0 { self.core.local_identity().cluster_id } else { chain.home }
    }

    /// The peer protocols and replicated formats that this node supports.
    #[must_use]
    pub fn versions(&self) -> Versions {
        self.core.options.versions
    }

    /// The newest format that this node supports, if it leads and the switch to it is blocked.
    #[must_use]
    pub fn held_up_format(&self) -> Option<BlockedFormatUpgrade> {
        self.core.running()?.format.held_up()
    }

    /// The newest format that every member is known to support.
    #[must_use]
    pub fn format_of_members(&self) -> u64 {
        let in_force = self.core.store.format().now();
        let Some(running) = self.core.running() else { return in_force };
        format_of_members(&running.peers, self.versions().formats.1, in_force).format
    }

    /// Records which format the other site can follow. The leader raises the format only after
    /// that is known; see [`Self::held_up_format`].
    pub fn note_other_site_format(&self, format: OtherSiteFormat) {
        if let Some(running) = self.core.running() {
            running.format.note_other_site(format);
        }
    }
}

/// Notifies about changes of leader, term or role.
#[derive(Clone)]
pub struct StatusChanges(watch::Receiver<KnownLeader>);

impl StatusChanges {
    /// Returns at the next change; `false` when the node has stopped.
    pub async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}
