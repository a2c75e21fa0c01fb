//! What a node remembers of its repairs across restarts: recent attempts, and the step in progress.
//!
//! It is stored before the step that it describes. The order of variants and fields never changes.

use std::{io, sync::Arc};

use mainstay_replica::damage::LostWrites;
use mainstay_storage::{REPAIR_RECORD_BYTES_MAX, load_repair_record, save_repair_record};
use mainstay_world::{self as world, Disk};
use serde::{Deserialize, Serialize};

/// The attempts that are kept: more than the limits allow within their period.
const ATTEMPTS_MAX: usize = 16;

/// The most characters of the description of damage.
const DAMAGE_CHARS_MAX: usize = 300;

/// The content of the file `repairs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RepairRecord {
    /// Oldest first.
    pub(crate) attempts: Vec<Attempt>,
    /// The step that the next start goes on with.
    pub(crate) pending: Option<Pending>,
}

/// A repair that was begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// When, in milliseconds since 1970.
    pub(crate) wall_ms: u64,
    /// What was tried.
    pub(crate) action: Action,
    /// What was wrong, for people.
    pub(crate) damage: String,
}

/// A way to repair damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Writes a new snapshot from verified memory.
    RewriteSnapshot,
    /// Takes a snapshot, and purges the damaged segment.
    PurgeLog,
    /// Writes a small file again from memory.
    RewriteSmallFile,
    /// A restart, whose start repairs files from the copies of others.
    Restart,
    /// A restart for the sake of the store in memory.
    Reload,
    /// Sets the snapshot aside, and gets the state from a peer.
    ReplaceState,
    /// Sets all files aside, and joins as a new member.
    Rebuild,
    /// Fetches damaged values from another member.
    FetchValues,
    /// Sets log and snapshot aside, and gets them from the other members.
    ReplaceLog,
}

/// What is left to do of a repair that takes the node away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pending {
    /// To catch up with the cluster.
    CatchUp,
    /// To set the snapshot aside, and then to catch up.
    SetSnapshotAside,
    /// To set all files aside, and then to rejoin.
    SetDirectoryAside(FormerMember),
    /// To take the place of this member.
    Rejoin(FormerMember),
    /// Nothing, ever: the files have writes that the cluster has lost.
    KeepLostWrites(LostWrites),
    /// To set log and snapshot aside, and then to catch up. `leaves_term` is true if the term of
    /// the node's vote has had two leaders. The node cannot follow the second, so it moves to the
    /// next term.
    SetLogAside { leaves_term: bool },
}

/// The member whose directory is given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerMember {
    /// Its cluster.
    pub(crate) cluster_id: u64,
    /// The epoch of that cluster.
    pub(crate) epoch: u64,
    /// Its node id.
    pub(crate) node_id: u64,
    /// The peer addresses of the other members.
    pub(crate) peers: Vec<String>,
}

impl Action {
    /// What the node does, worded to follow "this node is going to".
    pub(crate) const fn description(self) -> &'static str {
        match self {
            Self::RewriteSnapshot => "write a new snapshot from verified memory",
            Self::PurgeLog => "take a snapshot of verified memory and purge the segment",
            Self::RewriteSmallFile => "write the file again from memory",
            Self::Restart => "start again and fetch what is damaged",
            Self::Reload => "load the store again from its disk",
            Self::ReplaceState => "set its snapshot aside and get the state from a peer",
            Self::ReplaceLog => "set its log aside and get that of the leader",
            Self::Rebuild => "set its files aside and join again as a new member",
            Self::FetchValues => "fetch the damaged values from another member",
        }
    }

    /// Whether the action needs a restart, which takes the node out of its cluster for a while.
    pub(crate) const fn stops_the_node(self) -> bool {
        !matches!(
            self,
            Self::RewriteSnapshot | Self::PurgeLog | Self::RewriteSmallFile | Self::FetchValues
        )
    }
}

/// Reads from the data directory on `disk` whether its node holds committed writes that its cluster
/// has lost, and returns their range if so.
///
/// # Errors
/// The file `repairs` cannot be read.
pub async fn recorded_loss(disk: &Arc<dyn Disk>) -> io::Result<Option<LostWrites>> {
    Ok(RepairRecord::load(disk).await?.loss())
}

impl RepairRecord {
    /// Reads the record; an empty one if there is none.
    pub(crate) async fn load(disk: &Arc<dyn Disk>) -> io::Result<Self> {
        let Some(bytes) = load_repair_record(disk).await? else { return Ok(Self::default()) };
        mainstay_codec::decode(&bytes, REPAIR_RECORD_BYTES_MAX).map_err(io::Error::other)
    }

    /// Writes the record; it is durable when this returns.
    pub(crate) async fn save(&self, disk: &Arc<dyn Disk>) -> io::Result<()> {
        save_repair_record(disk, &mainstay_codec::encode(self).map_err(io::Error::other)?).await
    }

    /// The range of committed writes that this node holds and its cluster has lost, if there are
    /// any.
    pub(crate) const fn loss(&self) -> Option<LostWrites> {
        if let Some(Pending::KeepLostWrites(lost)) = self.pending { Some(lost) } else { None }
    }

    /// Adds an attempt that begins now, and forgets the oldest ones beyond [`ATTEMPTS_MAX`].
    pub(crate) fn add(&mut self, action: Action, damage: &str) {
        let damage = damage.chars().take(DAMAGE_CHARS_MAX).collect();
        self.attempts.push(Attempt { wall_ms: world::wall_clock_ms(), action, damage });
        self.attempts.drain(..self.attempts.len().saturating_sub(ATTEMPTS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::{Action::*, *};

    #[track_caller]
    fn assert_golden<T>(value: &T, golden: &[u8])
    where
        T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
    {
        assert_eq!(mainstay_codec::encode(value).expect("encodes"), golden, "{value:?}");
        assert_eq!(
            &mainstay_codec::decode::<T>(golden, golden.len() + 1024).expect("decodes"),
            value
        );
    }

    #[test]
    fn a_record_has_golden_bytes() {
        let attempts = vec![Attempt { wall_ms: 9, action: Rebuild, damage: "a".to_owned() }];
        let record = RepairRecord { attempts, pending: Some(Pending::CatchUp) };
        assert_golden(&record, &[1, 9, 6, 1, b'a', 1, 0]);
        let actions = [RewriteSnapshot, PurgeLog, RewriteSmallFile, Restart, Reload, ReplaceState];
        assert_golden(&actions, &[0, 1, 2, 3, 4, 5]);
        assert_golden(&[FetchValues, ReplaceLog], &[7, 8]);
        assert_golden(&Pending::SetSnapshotAside, &[1]);
        assert_golden(&Pending::SetLogAside { leaves_term: true }, &[5, 1]);
        let peers = vec!["p".to_owned()];
        let former = FormerMember { cluster_id: 7, epoch: 1, node_id: 3, peers };
        assert_golden(&Pending::SetDirectoryAside(former.clone()), &[2, 7, 1, 3, 1, 1, b'p']);
        assert_golden(&Pending::Rejoin(former), &[3, 7, 1, 3, 1, 1, b'p']);
    }
}
