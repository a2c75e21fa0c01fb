//! Turning a store into the initial state of a new epoch, for a new cluster made from what survived
//! of another.
//!
//! The surviving state may lack writes that the old cluster acknowledged, and nobody can tell
//! which. So no number that the old cluster may have used is used again: revision and sequence jump
//! past everything it can have reached, and so do the ids derived from them. Revisions below the
//! jump read as compacted, so watchers of the old cluster get an error and read again instead of
//! missing changes. Leases get their full time to live, since their owners could not renew them
//! meanwhile. Keys with their revisions, sessions, kept outcomes, settings and the clock are
//! unchanged, so a write that is retried because its response was lost still takes effect only once
//! if the surviving state contains it.
//!
//! A store restored from an archive may be far behind the cluster that wrote it. The jump then
//! starts at the highest numbers that the archive has seen, not at those of the restored state.
//!
//! The store must be idle and outside any log. The cluster id and the number of the epoch are the
//! caller's concern.

use std::sync::Arc;

use crate::{
    Delete, KeyRange,
    auth::{Secret, TokenKeyChange},
    command::envelope::Envelope,
    origin::ClusterOrigin,
    site::{Chain, HighWaterMarks, Site},
    store::{ENDED_LEASES_MAX, Store},
};

/// The minimum jump of revision and sequence: more writes than a cluster can have acknowledged
/// without the node whose state survived.
pub const EPOCH_JUMP: u64 = 1 << 20;

impl Store {
    /// The numbers that this store has reached.
    #[must_use]
    pub const fn high_water_marks(&self) -> HighWaterMarks {
        HighWaterMarks { sequence: self.sequence, revision: self.keyspace.revision }
    }

    /// How many revisions an entry adds before its command runs, one for each lease that ends with
    /// keys. A restore to a revision stops before an entry that would go beyond it.
    #[must_use]
    pub fn revisions_before(&self, envelope: &Envelope, entry_term: u64) -> u64 {
        let clock_ms = self.clock_after(envelope, entry_term);
        let ending = self.leases.due(clock_ms).take(ENDED_LEASES_MAX);
        ending.filter(|id| self.leases.key_count(*id) > 0).count() as u64
    }

    /// The cluster that this one continues, if it was restored or recovered.
    #[must_use]
    pub const fn origin(&self) -> Option<&ClusterOrigin> {
        self.origin.as_ref()
    }

    /// The same, while no key has been written since.
    #[must_use]
    pub fn origin_if_unwritten(&self) -> Option<&ClusterOrigin> {
        self.origin().filter(|origin| origin.first.revision == self.revision())
    }

    /// Notes, after [`Self::begin_epoch`], which cluster this one continues. It inherits the stored
    /// rules of the cluster or the pair of sites `home`.
    pub fn record_origin(&mut self, home: u64, origin: ClusterOrigin) {
        Arc::make_mut(&mut self.site).chain.home = home;
        self.origin = Some(ClusterOrigin { first: self.high_water_marks(), ..origin });
    }

    /// Makes this the initial state of a new epoch, above everything that the old cluster is known
    /// to have `high_water_marks`: revision and sequence jump, older revisions read as compacted,
    /// and leases are renewed.
    ///
    /// # Panics
    /// If a snapshot of the store is being taken.
    pub fn begin_epoch(&mut self, high_water_marks: HighWaterMarks) {
        self.release_abandoned_walk();
        assert!(self.pin.is_none(), "a new epoch begins with an idle store");
        // The new cluster has no role in a pair of sites.
        (self.site, self.fill, self.origin) = (Arc::default(), None, None);
        // Its own options say which archive it uses, and it inherits the rules from there.
        self.set_pair(None);
        self.set_losses(Vec::new());
        self.jump_above(high_water_marks);
    }

    /// Ends the tokens of the old cluster in a store that has just begun an epoch, and binds new ones to
    /// the random bytes `token_key`. So no token is valid in both clusters.
    pub fn end_all_tokens(&mut self, token_key: Secret) {
        self.auth.change_token_keys(TokenKeyChange::EndAllTokens(token_key));
    }

    /// Sets the wall time of a store that has just begun an epoch. How far a later epoch jumps depends
    /// on the time since then, and would otherwise count the time before it twice.
    pub const fn restart_wall_clock(&mut self, wall_ms: u64) {
        (self.wall_ms, self.wall_max_ms) = (wall_ms, wall_ms);
    }

    /// Deletes `keys` and frees all history, whatever the settings say. That leaves no trace of
    /// values that cannot be read any more, in a store that is about to [begin an epoch](Self::begin_epoch).
    pub fn drop_keys_and_history(&mut self, keys: &[bytes::Bytes]) {
        while self.has_deferred_cleanup() {
            self.clean_up(usize::MAX);
        }
        let mut write_txn = self.keyspace.begin();
        for key in keys {
            let delete = Delete { range: KeyRange::key(key.clone()), want_previous: false };
            self.executor().delete(&mut write_txn, &delete);
        }
        self.keyspace.end(write_txn);
        // Only a compaction after a deletion frees what that has deleted.
        self.keyspace.revision += 1;
        let revision = self.keyspace.revision;
        self.keyspace.compact(revision).expect("a revision that was just made is not compacted");
        self.keyspace.sweep(u64::MAX);
    }

    /// Does to a restored store what opening `chain` did to the store of its primary, with the jump
    /// of a failover, so that the entries of that chain can be applied.
    pub fn replay_opening(&mut self, chain: Chain, jump_above: Option<HighWaterMarks>) {
        if let Some(reached) = jump_above {
            self.jump_above(reached);
        }
        // The changes of role among those entries are another site's; none names this number.
        self.site = Arc::new(Site { changes: u64::MAX, chain, ..Site::default() });
    }

    /// Advances revision and sequence for a new epoch; a failover makes the same jump.
    pub(crate) fn jump_above(&mut self, high_water_marks: HighWaterMarks) {
        let high_water_marks = self.high_water_marks().max(high_water_marks);
        self.sequence = high_water_marks.sequence.saturating_add(EPOCH_JUMP);
        self.keyspace.revision = high_water_marks.revision.saturating_add(EPOCH_JUMP);
        let revision = self.keyspace.revision;
        self.keyspace.compact(revision).expect("a revision that was just made is not compacted");
        self.leases.renew_all(self.clock_ms);
    }
}
