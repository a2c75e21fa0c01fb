//! The store in the format of etcd's database file: the buckets and their content.
//!
//! ```text
//! auth       authEnabled, authRevision
//! authRoles  name                                                   ->  authpb.Role
//! authUsers  name                                                   ->  authpb.User
//! key        revision u64, '_', index in it u64, 't' of a deletion  ->  mvccpb.KeyValue
//! lease      id u64                                                 ->  leasepb.Lease
//! meta       consistent_index, term, finishedCompactRev, scheduledCompactRev
//! ```
//!
//! Numbers in keys are big endian, so that bbolt sorts by revision. The buckets of members and
//! alarms are empty, because a restore makes new members. `confState`, which etcd keeps for Raft,
//! is written by the restore. The format follows etcd's `server/storage/schema` and
//! `mvcc/kvstore.go`.
//!
//! Users keep the hashes of their passwords, so that a restored etcd enforces the same
//! authentication as this cluster.
//!
//! A compaction that has not freed all its versions is recorded as scheduled but not finished; an
//! etcd that starts from the file completes it, as after a crash.

use bytes::Bytes;
use mainstay_etcd_protocol::{
    authpb::UserAddOptions,
    convert::{is_alarm, permission_of, signed},
};
use mainstay_kv::{
    Auth, HistoryIterator, HistoryVersion,
    auth::{Permission, Secret, User},
};
use prost::{
    Message as _,
    encoding::{encode_varint, encoded_len_varint},
};

use crate::{
    bbolt::{BucketsBuilder, FileLayout, FileLayoutPlanner, FileWriter, PlanMismatch},
    db_file::{LeaseRow, RoleRow, UserRow},
};

/// The empty buckets between those of leases and metadata.
const BUCKETS_BETWEEN: [&str; 2] = ["members", "members_removed"];

/// The number of leases written in one step.
const LEASES_AT_A_TIME: usize = 1_024;

/// The length of a revision in a key, without the mark of a deletion.
const REVISION_LEN: usize = 17;

/// The content of the file apart from the versions.
#[derive(Debug, Clone)]
pub struct DatabaseMetadata {
    /// The leases with their times to live in milliseconds.
    leases: Vec<(u64, u64)>,
    /// 0 if nothing was compacted.
    compact_revision: u64,
    swept: bool,
    applied_index: u64,
    applied_term: u64,
    auth: Auth,
}

/// The first pass over the versions, which plans the file.
pub struct DatabaseLayoutPlanner {
    file: FileLayoutPlanner,
    metadata: DatabaseMetadata,
}

/// The second pass, which writes it.
pub struct DatabaseWriter {
    file: FileWriter,
    metadata: DatabaseMetadata,
    /// The number of leases written so far.
    leases: usize,
    scratch: Vec<u8>,
}

impl DatabaseMetadata {
    /// The metadata of a database with the state of `moment`.
    pub fn new(moment: &HistoryIterator, applied_index: u64, applied_term: u64) -> Self {
        Self {
            // As in etcd, a restored cluster has no alarms.
            leases: moment.leases().iter().copied().filter(|(id, _)| !is_alarm(*id)).collect(),
            compact_revision: moment.compact_revision(),
            swept: moment.is_swept(),
            applied_index,
            applied_term,
            auth: moment.auth().clone(),
        }
    }

    fn before_keys(&self, file: &mut BucketsBuilder) {
        file.bucket("alarm");
        file.bucket("auth");
        let auth = &self.auth;
        // Auth revision 1 needs no entry: a new etcd starts with it.
        if auth.revision() > 1 {
            file.entry(b"authEnabled", &[u8::from(auth.is_enabled())]);
            file.entry(b"authRevision", &auth.revision().to_be_bytes());
        }
        file.bucket("authRoles");
        for (name, permissions) in auth.roles() {
            file.entry(name.as_bytes(), &role_row(name, permissions).encode_to_vec());
        }
        file.bucket("authUsers");
        for (name, stored) in auth.users() {
            file.entry(name.as_bytes(), &user_row(name, stored).encode_to_vec());
        }
        file.bucket("cluster");
        file.bucket("key");
    }

    /// Writes some leases from `first` on; returns their number.
    fn leases(&self, first: usize, file: &mut BucketsBuilder) -> usize {
        if first == 0 {
            file.bucket("lease");
        }
        let some = self.leases[first..].iter().take(LEASES_AT_A_TIME);
        for (id, ttl_ms) in some.clone() {
            // The remaining time is not stored, because an etcd renews all leases when it starts.
            let row = LeaseRow { id: signed(*id), ttl: signed(ttl_ms.div_ceil(1_000)) };
            file.entry(&id.to_be_bytes(), &row.encode_to_vec());
        }
        some.len()
    }

    fn after_leases(&self, file: &mut BucketsBuilder) {
        BUCKETS_BETWEEN.iter().for_each(|name| file.bucket(name));
        file.bucket("meta");
        file.entry(b"consistent_index", &self.applied_index.to_be_bytes());
        let compacted = revision_key(self.compact_revision, 0);
        if self.compact_revision > 0 && self.swept {
            file.entry(b"finishedCompactRev", &compacted);
        }
        if self.compact_revision > 0 {
            file.entry(b"scheduledCompactRev", &compacted);
        }
        file.entry(b"term", &self.applied_term.to_be_bytes());
    }
}

impl DatabaseLayoutPlanner {
    /// A plan without versions yet.
    pub fn new(metadata: DatabaseMetadata) -> Self {
        let mut file = FileLayoutPlanner::new();
        metadata.before_keys(&mut file.buckets);
        Self { file, metadata }
    }

    /// Processes the next version.
    pub fn version(&mut self, version: HistoryVersion<'_>) {
        with_key(version, |key| self.file.entry(key, pair_len(version)));
    }

    /// Returns the plan, and the content for the writer.
    pub fn finish(mut self) -> (FileLayout, DatabaseMetadata) {
        let mut leases = 0;
        while let some @ 1.. = self.metadata.leases(leases, &mut self.file.buckets) {
            leases += some;
        }
        self.metadata.after_leases(&mut self.file.buckets);
        (self.file.finish(), self.metadata)
    }
}

impl DatabaseWriter {
    /// A writer of the file that was planned.
    pub fn new(plan: FileLayout, metadata: DatabaseMetadata) -> Self {
        let mut file = FileWriter::new(plan);
        metadata.before_keys(&mut file.buckets);
        Self { file, metadata, leases: 0, scratch: Vec::new() }
    }

    /// Processes the next version.
    pub fn version(&mut self, version: HistoryVersion<'_>) {
        self.scratch.clear();
        push_pair(&mut self.scratch, version);
        with_key(version, |key| self.file.entry(key, &self.scratch));
    }

    /// Writes some of the leases, after all versions; returns whether there were any left.
    pub fn some_leases(&mut self) -> bool {
        let some = self.metadata.leases(self.leases, &mut self.file.buckets);
        self.leases += some;
        some > 0
    }

    /// Takes the bytes that were completed since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        self.file.take()
    }

    /// Returns the last bytes, after all leases.
    ///
    /// # Errors
    /// The versions differ from the planned ones.
    pub fn finish(mut self) -> Result<Vec<u8>, PlanMismatch> {
        self.metadata.after_leases(&mut self.file.buckets);
        self.file.finish()
    }
}

fn role_row(name: &str, permissions: &[Permission]) -> RoleRow {
    let name = Bytes::copy_from_slice(name.as_bytes());
    RoleRow { name, permissions: permissions.iter().map(permission_of).collect() }
}

fn user_row(name: &str, user: &User) -> UserRow {
    UserRow {
        name: Bytes::copy_from_slice(name.as_bytes()),
        password: Bytes::copy_from_slice(user.password().map_or(&[][..], Secret::expose)),
        roles: user.roles().map(|role| Bytes::copy_from_slice(role.as_bytes())).collect(),
        // Some versions of etcd exit when a user has no options.
        options: Some(UserAddOptions { no_password: user.password().is_none() }),
    }
}

fn revision_key(revision: u64, sub_revision: u64) -> [u8; REVISION_LEN] {
    let mut key = [b'_'; REVISION_LEN];
    key[..8].copy_from_slice(&revision.to_be_bytes());
    key[9..].copy_from_slice(&sub_revision.to_be_bytes());
    key
}

fn with_key<T>(version: HistoryVersion<'_>, entry: impl FnOnce(&[u8]) -> T) -> T {
    let mut key = [b't'; REVISION_LEN + 1];
    let revision = revision_key(version.mod_revision, u64::from(version.sub_revision));
    key[..REVISION_LEN].copy_from_slice(&revision);
    entry(if version.is_deletion() { &key } else { &key[..REVISION_LEN] })
}

/// Encodes a pair as `mvccpb.KeyValue`; a deletion has only its key.
fn push_pair(bytes: &mut Vec<u8>, version: HistoryVersion<'_>) {
    push_bytes(bytes, 1, version.key);
    if version.is_deletion() {
        return;
    }
    push_number(bytes, 2, version.create_revision);
    push_number(bytes, 3, version.mod_revision);
    push_number(bytes, 4, version.version);
    push_bytes(bytes, 5, version.value);
    push_number(bytes, 6, version.lease);
}

/// The number of bytes that [`push_pair`] appends.
fn pair_len(version: HistoryVersion<'_>) -> usize {
    let key = bytes_len(version.key);
    if version.is_deletion() {
        return key;
    }
    let numbers = [version.create_revision, version.mod_revision, version.version, version.lease];
    let numbers =
        numbers.map(|number| if number == 0 { 0 } else { 1 + encoded_len_varint(number) });
    key + bytes_len(version.value) + numbers.iter().sum::<usize>()
}

/// Appends a field of bytes, unless it is empty.
fn push_bytes(bytes: &mut Vec<u8>, field: u8, content: &[u8]) {
    if !content.is_empty() {
        bytes.push(field << 3 | 2);
        encode_varint(content.len() as u64, bytes);
        bytes.extend(content);
    }
}

fn bytes_len(content: &[u8]) -> usize {
    if content.is_empty() {
        0
    } else {
        1 + encoded_len_varint(content.len() as u64) + content.len()
    }
}

/// Appends a numeric field, unless it is 0.
fn push_number(bytes: &mut Vec<u8>, field: u8, number: u64) {
    if number != 0 {
        bytes.push(field << 3);
        encode_varint(number, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_etcd_protocol::mvccpb;

    const PUT: HistoryVersion<'static> = HistoryVersion {
        key: b"key",
        value: b"value",
        mod_revision: 300,
        sub_revision: 2,
        create_revision: 5,
        version: 128,
        lease: u64::MAX,
    };

    #[test]
    fn a_pair_is_the_message_that_a_client_would_get() {
        for number in [0, 1, 127, 128, 300, 1 << 35, u64::MAX] {
            for value in [&b""[..], b"v", &[7; 200]] {
                let version = HistoryVersion { value, lease: number, version: number, ..PUT };
                let message = mvccpb::KeyValue {
                    key: Bytes::from_static(b"key"),
                    create_revision: 5,
                    mod_revision: 300,
                    version: number.cast_signed(),
                    value: Bytes::copy_from_slice(value),
                    lease: number.cast_signed(),
                };
                let mut bytes = Vec::new();
                push_pair(&mut bytes, version);
                assert_eq!(pair_len(version), bytes.len(), "{version:?}");
                if number == 0 {
                    assert_eq!(bytes, b"\x0a\x03key", "a deletion has the key alone");
                } else {
                    assert_eq!(bytes, message.encode_to_vec());
                }
            }
        }
    }

    #[test]
    fn keys_are_revisions_with_a_mark_on_deletions() {
        let deletion = HistoryVersion { version: 0, ..PUT };
        let key = b"\0\0\0\0\0\0\x01\x2c_\0\0\0\0\0\0\0\x02";
        assert_eq!(with_key(PUT, <[u8]>::to_vec), key);
        assert_eq!(with_key(deletion, <[u8]>::to_vec), [&key[..], b"t"].concat());
    }

    #[test]
    fn both_passes_agree_and_a_running_compaction_is_recorded_as_unfinished() {
        let compactions = [(0, true, false), (9, false, false), (9, true, true)];
        for (compact_revision, swept, finished) in compactions {
            let leases = (1..5_000).map(|id| (id, 60_001)).collect();
            let (applied_index, applied_term) = (7, 3);
            let auth = Auth::default();
            let metadata = DatabaseMetadata {
                leases,
                compact_revision,
                swept,
                applied_index,
                applied_term,
                auth,
            };
            let mut planner = DatabaseLayoutPlanner::new(metadata);
            planner.version(PUT);
            let (plan, metadata) = planner.finish();
            let mut writer = DatabaseWriter::new(plan, metadata);
            writer.version(PUT);
            let mut file = writer.take();
            while writer.some_leases() {
                file.extend(writer.take());
            }
            file.extend(writer.finish().expect("as planned"));
            assert_eq!(file.len() as u64, plan.file_len());
            let has = |text: &[u8]| file.windows(text.len()).any(|found| found == text);
            assert_eq!(has(b"finishedCompactRev"), finished);
            assert_eq!(has(b"scheduledCompactRev"), compact_revision > 0);
            // Lease 2 with 61 seconds.
            assert!(has(b"\0\0\0\0\0\0\0\x02\x08\x02\x10\x3d"));
        }
    }
}
