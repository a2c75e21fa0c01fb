//! [`Replica`], the handle for reading this node's store.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_kv::{Command, Settings, Site, Store};
use mainstay_replica::{
    agreement::UntrustedState,
    damage::DamageReports,
    feed::FeedSubscription,
    memory_limit::{MemoryBudget, MemoryLimit},
    pinned_history::PinnedKeyHistory,
    revision_authors::RevisionAuthor,
    shared_store::{AppliedPosition, SharedStore},
    values::load::{ValueError, load_values},
    write_gate::WriteGate,
};
use mainstay_world::BoxFuture;
use tokio::sync::watch;

use crate::error::RequestRejection;

/// This node's copy of the store, as far as it has applied the log; cheap to clone.
///
/// It cannot change the store and calls no other node, so what it returns may be stale.
#[derive(Clone)]
pub struct Replica {
    pub(super) store: SharedStore,
}

impl Replica {
    /// Runs `read` on the store as it is now. Keep it short, because no entry is applied meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        self.store.read(read)
    }

    /// The settings of the store. Unlike [`Self::read`], this never waits for entries that are
    /// being applied.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.store.settings()
    }

    /// The author and time of a revision, if this node has applied it recently.
    #[must_use]
    pub fn author(&self, revision: u64) -> Option<RevisionAuthor> {
        self.read(|store| {
            self.store.authors().of(revision).filter(|_| revision <= store.revision())
        })
    }

    /// Pins the current state of this node's store, to read its whole history. Versions that
    /// compaction frees are kept until the returned value is dropped, so hold few at a time.
    #[must_use]
    pub fn pin_history(&self) -> PinnedKeyHistory {
        PinnedKeyHistory::begin(self.store.clone())
    }

    /// The store's position, changed after each applied batch.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<AppliedPosition> {
        self.store.position()
    }

    /// Whether this node has applied an entry of `term`, and so everything of earlier terms.
    #[must_use]
    pub fn has_applied_term(&self, term: u64) -> bool {
        self.store.applied_term() >= term
    }

    /// Subscribes to what is applied: the log position, the store's position and its hash after
    /// each apply batch. It starts with the current position, if anything was applied.
    #[must_use]
    pub fn follow(&self) -> FeedSubscription {
        self.store.feed().follow()
    }

    /// Subscribes to what is applied with all changes of keys, from
    /// [`FeedSubscription::changes_from`] on.
    #[must_use]
    pub fn follow_changes(&self) -> FeedSubscription {
        self.read(|store| self.store.feed().follow_changes(store))
    }

    /// The auth revision of the applied state while authentication is enabled, otherwise 0. It is
    /// current as soon as [`Log::read_index`](crate::Log::read_index) returns.
    #[must_use]
    pub fn auth_revision_if_enabled(&self) -> u64 {
        self.store.auth().now()
    }

    /// A number that changes whenever the applied users, roles or keys of tokens do.
    #[must_use]
    pub fn auth_generation(&self) -> u64 {
        self.store.auth().generation()
    }

    /// Notifies about changes of [`Self::auth_revision_if_enabled`].
    #[must_use]
    pub fn auth_changes(&self) -> watch::Receiver<u64> {
        self.store.auth().changes()
    }

    /// The ids of removed members, which the cluster never admits again; `None` until this node has
    /// applied anything.
    #[must_use]
    pub fn removed_ids(&self) -> Option<BTreeSet<u64>> {
        let AppliedPosition { sequence, generation, .. } = *self.applied().borrow();
        (sequence > 0 || generation > 0).then(|| self.store.removed())
    }

    /// The memory limit of this node.
    #[must_use]
    pub fn memory_limit(&self) -> MemoryLimit {
        self.store.memory_limit()
    }

    /// The memory of the node and its child processes.
    #[must_use]
    pub fn memory_budget(&self) -> &MemoryBudget {
        self.store.memory_budget()
    }

    /// The damage that this node has found in its own state and not repaired yet.
    #[must_use]
    pub fn damage(&self) -> &DamageReports {
        self.store.damage()
    }

    /// Whether another member has reported that its store is damaged.
    #[must_use]
    pub fn is_damaged_at(&self, member: u64) -> bool {
        self.store.agreement().is_damaged_at(member)
    }

    /// Checks that this node's store has no known damage. It is cheap enough for every request.
    ///
    /// # Errors
    /// [`RequestRejection::Damaged`].
    pub fn check_store(&self) -> Result<(), RequestRejection> {
        self.damage().of_store().map_or(Ok(()), |damage| Err(RequestRejection::Damaged(damage)))
    }

    /// Checks that the store may serve a read that does not wait for the leader. Besides being
    /// intact, it must have received the data of its cluster: an empty store would say that no key
    /// exists.
    ///
    /// # Errors
    /// [`RequestRejection::Damaged`] or [`RequestRejection::NoData`].
    pub fn check_local_read(&self) -> Result<(), RequestRejection> {
        self.check_store()?;
        self.store.has_cluster_data().ok_or(RequestRejection::NoData)
    }

    /// Checks that the cold values that `command` needs can be read.
    ///
    /// # Errors
    /// [`ValueError`]: one cannot be read.
    pub async fn check_values(&self, command: &Command) -> Result<(), ValueError> {
        let needed = self.store.read(|store| store.values_needed_by(command));
        if needed.is_empty() { Ok(()) } else { load_values(&needed).await.map(drop) }
    }

    /// Waits until the state after the entry `index` may be copied elsewhere, such as to the archive.
    /// That is when another voter has the same hash at that entry or a later one, or when no voter
    /// responds that could compare it.
    ///
    /// # Errors
    /// [`UntrustedState`].
    pub fn confirm_state(&self, index: u64) -> BoxFuture<'_, Result<(), UntrustedState>> {
        Box::pin(self.store.confirm(index))
    }

    /// This cluster's role in its pair of sites, as far as this node has applied.
    #[must_use]
    pub fn site(&self) -> Arc<Site> {
        self.store.site()
    }

    /// Notifies about changes of [`Self::site`].
    #[must_use]
    pub fn site_changes(&self) -> watch::Receiver<Arc<Site>> {
        self.store.site_changes()
    }

    /// The write gate, which holds the rules and facts that decide whether this site may write.
    #[must_use]
    pub fn gate(&self) -> &WriteGate {
        self.store.gate()
    }

    /// Whether this node's write gate is open.
    /// [`Cluster::site_takes_writes`](crate::Cluster::site_takes_writes) also considers the leader's.
    #[must_use]
    pub fn is_site_open(&self) -> bool {
        self.store.is_gate_open()
    }

    /// Whether this node knows of a second site, that is, of another cluster that can take over
    /// from this one as the primary, or has done so.
    #[must_use]
    pub fn is_site_paired(&self) -> bool {
        let site = self.site();
        let rules = self.gate().rules();
        let facts = self.gate().facts(site.chain.epoch);
        // Each of these shows a second site:
        // - The configuration names a witness or more than one site.
        // - This cluster was started to become a standby.
        // - A log entry has made this site the primary, as in a takeover.
        // - This site's archive has an end marker, so another cluster continues from there.
        // - This cluster is fenced: another one holds its site name, or may hold it.
        rules.is_paired
            || rules.begins_as_standby
            || site.opened_at.is_some()
            || facts.has_ended
            || facts.is_fenced
    }

    /// The epoch in which this site is the primary. A read that is confirmed with
    /// [`Log::confirm_read`](crate::Log::confirm_read) takes it between the read index and the read.
    ///
    /// # Errors
    /// If this site is not the primary.
    pub fn primary_epoch(&self) -> Result<u64, RequestRejection> {
        let site = self.site();
        let is_primary = self.gate().rules().is_primary(&site);
        is_primary.then_some(site.chain.epoch).ok_or(RequestRejection::SITE_CLOSED)
    }
}
