//! The members of etcd's cluster, from the snapshot and the changes in the log after it.
//!
//! The database has a table of members too, which only fills gaps: a restore of etcd 3.4 leaves the
//! members of the earlier cluster in it, and most releases of 3.5 store neither promotions nor new
//! peer URLs there.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mainstay_peer::member_record::peer_address_of;
use prost::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::data_dir::wal::{ConfChange, ConfState, EntryKind, Log};

/// The types of `raftpb.ConfChange`.
pub(super) const ADD_VOTER: i32 = 0;
pub(super) const REMOVE: i32 = 1;
pub(super) const UPDATE: i32 = 2;
pub(super) const ADD_LEARNER: i32 = 3;

/// Why etcd's members cannot be told, as a clause.
#[derive(Debug, thiserror::Error)]
pub(super) enum MembersError {
    #[error("its snapshot at entry {index} is missing or damaged")]
    NoSnapshot { index: u64 },
    #[error("{member} has a peer URL that is not http(s)://host:port")]
    PeerUrl { member: String },
}

/// A member, with the names of etcd's JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    /// Empty if it has never started, and sometimes otherwise.
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub(super) is_learner: bool,
}

/// The members of a cluster, and the ids that it has removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    pub(super) present: BTreeMap<u64, Member>,
    pub(super) removed: BTreeSet<u64>,
}

/// `snappb.Snapshot`: a file `*.snap`.
#[derive(Clone, PartialEq, Message)]
struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    checksum: u32,
    #[prost(bytes = "bytes", tag = "2")]
    snapshot: Bytes,
}

/// `raftpb.Snapshot`.
#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    /// The store of API v2 in JSON, which has the members.
    #[prost(bytes = "bytes", tag = "1")]
    store: Bytes,
    #[prost(message, optional, tag = "2")]
    metadata: Option<SnapshotMetadata>,
}

/// `raftpb.SnapshotMetadata`.
#[derive(Clone, PartialEq, Message)]
struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    members: Option<ConfState>,
}

impl Member {
    /// The `host:port` of its first peer URL.
    pub(super) fn address(&self) -> Option<&str> {
        peer_address_of(&self.peer_urls)
    }

    /// Its name and id, for messages.
    pub(super) fn label(&self, id: u64) -> String {
        let name = if self.name.is_empty() { "member" } else { &self.name };
        format!("{} ({id:x})", name.escape_debug())
    }
}

impl Members {
    /// The members after the entry `last`. `table` is from the database, which has applied the
    /// entry `stored`, and `snapshot_file` is that of the log's snapshot, if there is one. The error
    /// says what is damaged.
    pub(super) fn of(
        (table, stored): (&Self, u64),
        log: &Log,
        snapshot_file: Option<Bytes>,
        last: u64,
    ) -> Result<Self, MembersError> {
        let (ids, store) = match (snapshot_file.and_then(parse), &log.snapshot.members) {
            (Some(found), _) => found,
            (None, Some(ids)) => (ids.clone(), Value::Null),
            (None, None) if log.snapshot.index == 0 => Default::default(),
            (None, None) => {
                let index = log.snapshot.index;
                return Err(MembersError::NoSnapshot { index });
            }
        };
        let mut members = Self { present: BTreeMap::new(), removed: table.removed.clone() };
        for &id in ids.voters.iter().chain(&ids.learners) {
            let mut member = table.present.get(&id).cloned().unwrap_or_default();
            member.is_learner = ids.learners.contains(&id);
            member.peer_urls = stored_urls(&store, id).unwrap_or(member.peer_urls);
            members.present.insert(id, member);
        }
        for entry in log.entries.iter().take_while(|entry| entry.index <= last) {
            if let EntryKind::Members(change) = &entry.kind {
                members.apply(change, table, entry.index <= stored);
            }
        }
        members.removed.retain(|id| !members.present.contains_key(id));
        if let Some((id, member)) = members.present.iter().find(|(_, it)| it.address().is_none()) {
            return Err(MembersError::PeerUrl { member: member.label(*id) });
        }
        Ok(members)
    }

    /// The first entry of `log` after `committed` that removes its own member.
    pub(super) fn own_removal(log: &Log, committed: u64) -> Option<u64> {
        let mut later = log.entries.iter().filter(|entry| entry.index > committed);
        let own = (REMOVE, log.owner.member_id);
        let removal = later.find(
            |entry| matches!(&entry.kind, EntryKind::Members(it) if (it.kind, it.member_id) == own),
        );
        removal.map(|entry| entry.index)
    }

    /// The log also has the changes that etcd refused; they have no effect here either.
    fn apply(&mut self, change: &ConfChange, table: &Self, is_stored: bool) {
        let id = change.member_id;
        let given: Member = serde_json::from_slice(&change.context).unwrap_or_default();
        let mut others = self.present.iter().filter(|(other, _member)| **other != id);
        let is_taken = others
            .any(|(_, other)| other.peer_urls.iter().any(|url| given.peer_urls.contains(url)));
        let is_learner = change.kind == ADD_LEARNER;
        // By default etcd allows one learner.
        let has_room = !is_learner || self.present.values().all(|member| !member.is_learner);
        let is_promotion = serde_json::from_slice::<Value>(&change.context)
            .is_ok_and(|context| context["isPromote"] == true);
        match (change.kind, self.present.get_mut(&id)) {
            (REMOVE, Some(_removed)) => {
                self.present.remove(&id);
                self.removed.insert(id);
            }
            (ADD_VOTER, Some(promoted)) if is_promotion => promoted.is_learner = false,
            (UPDATE, Some(member)) if !is_taken => member.peer_urls = given.peer_urls,
            (ADD_VOTER | ADD_LEARNER, None) if !given.peer_urls.is_empty() => {
                let name = match table.present.get(&id) {
                    Some(member) => Some(member.name.clone()),
                    // A member that was removed later is in the table of those.
                    None if is_stored => table.removed.contains(&id).then(String::new),
                    None if is_taken || !has_room || self.removed.contains(&id) => None,
                    None => Some(given.name.clone()),
                };
                if let Some(name) = name {
                    self.present.insert(id, Member { name, is_learner, ..given });
                }
            }
            _ => {}
        }
    }
}

/// The ids and the store in a snapshot's file; `None` if it is damaged.
fn parse(file: Bytes) -> Option<(ConfState, Value)> {
    let file = SnapshotFile::decode(file).ok()?;
    (crc32c::crc32c(&file.snapshot) == file.checksum).then_some(())?;
    let snapshot = Snapshot::decode(file.snapshot).ok()?;
    let store = serde_json::from_slice(&snapshot.store).unwrap_or_default();
    Some((snapshot.metadata?.members?, store))
}

/// The peer URLs of a member in the store of API v2.
fn stored_urls(store: &Value, id: u64) -> Option<Vec<String>> {
    let path = format!("/Root/Children/0/Children/members/Children/{id:x}/Children/raftAttributes");
    let attributes = store.pointer(&path)?["Value"].as_str()?;
    serde_json::from_str::<Member>(attributes).ok().map(|member| member.peer_urls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::wal::{Entry, HardState, Metadata, SnapshotRecord};

    fn member(port: u16, is_learner: bool) -> Member {
        Member { name: String::new(), peer_urls: vec![format!("https://h:{port}")], is_learner }
    }

    /// The members after a snapshot with the voter 1 and the learner 2, and these changes.
    fn after(table: &[u64], changes: &[(i32, u64, u16)]) -> BTreeMap<u64, Member> {
        after_replay(table, 9, changes)
    }

    /// The same if the database has applied `stored_index`; the first change has index 6.
    fn after_replay(
        table: &[u64],
        stored_index: u64,
        changes: &[(i32, u64, u16)],
    ) -> BTreeMap<u64, Member> {
        let entry = |(index, &(kind, member_id, port)): (u64, &(i32, u64, u16))| {
            let mut context = serde_json::to_value(member(port, false)).expect("encodes");
            context["isPromote"] = (kind == ADD_VOTER && member_id == 2).into();
            let context = context.to_string().into_bytes();
            let kind = EntryKind::Members(Box::new(ConfChange { kind, member_id, context }));
            Entry { index, term: 1, kind }
        };
        let members = Some(ConfState { voters: vec![1], learners: vec![2] });
        let log = Log {
            owner: Metadata::default(),
            state: HardState::default(),
            snapshot: SnapshotRecord { index: 5, term: 1, members },
            entries: (6..).zip(changes).map(entry).collect(),
        };
        let stored = |id: &u64| (*id, member(u16::try_from(*id).expect("is small"), true));
        let table = Members { present: table.iter().map(stored).collect(), removed: [3].into() };
        Members::of((&table, stored_index), &log, None, 9).expect("is sound").present
    }

    #[test]
    fn members_of_an_earlier_cluster_and_stale_roles_in_the_database_are_ignored() {
        assert_eq!(after(&[1, 2, 9], &[]), [(1, member(1, false)), (2, member(2, true))].into());
    }

    #[test]
    fn the_changes_of_the_log_count() {
        let changes = [
            (ADD_VOTER, 2, 2),
            (ADD_LEARNER, 3, 3),
            (REMOVE, 3, 0),
            (UPDATE, 1, 11),
            (REMOVE, 2, 0),
        ];
        let expected = [(1, member(11, false)), (2, member(2, false))];
        assert_eq!(after(&[1, 2], &changes), expected.into(), "the last is not applied");
    }

    #[test]
    fn members_that_the_database_lacks_are_added_by_etcds_rules() {
        let changes =
            [(ADD_VOTER, 4, 4), (ADD_VOTER, 5, 4), (ADD_VOTER, 3, 3), (ADD_LEARNER, 6, 6)];
        let ids: Vec<u64> = after_replay(&[1, 2], 5, &changes).into_keys().collect();
        assert_eq!(ids, [1, 2, 4], "a URL in use, a removed id and a second learner are refused");
    }

    #[test]
    fn changes_that_etcd_refused_have_no_effect() {
        let refused = [(ADD_VOTER, 8, 1), (UPDATE, 1, 2), (UPDATE, 7, 7), (REMOVE, 7, 0)];
        assert_eq!(after(&[1, 2], &refused), after(&[1, 2], &[]));
    }
}
