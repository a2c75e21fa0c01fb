//! Writes logs and data directories as etcd does, for tests.

use std::{collections::BTreeMap, fs, path::Path};

use bytes::Bytes;
use mainstay_etcd_protocol::{
    etcdserverpb::{DeleteRangeRequest, PutRequest},
    mvccpb,
};
use prost::Message;

use crate::{
    bbolt::{FileLayoutPlanner, FileWriter},
    data_dir::wal::{self, ConfState, HardState, Metadata, RaftEntry, Record, SnapshotRecord},
};

pub(in crate::data_dir) const CLUSTER_ID: u64 = 0xc1c1_c1c1_c1c1_c1c1;

/// The files of a log.
pub(in crate::data_dir) struct LogWriter {
    pub(in crate::data_dir) files: BTreeMap<String, Vec<u8>>,
    owner: Metadata,
    state: HardState,
    checksum: u32,
    last_index: u64,
}

impl LogWriter {
    pub(in crate::data_dir) fn new(member_id: u64) -> Self {
        let owner = Metadata { member_id, cluster_id: CLUSTER_ID };
        let (files, state) = (BTreeMap::new(), HardState::default());
        let mut log = Self { files, owner, state, checksum: 0, last_index: 0 };
        log.cut();
        log.snapshot(&SnapshotRecord::default());
        log
    }

    /// Begins the next file.
    pub(in crate::data_dir) fn cut(&mut self) {
        let first_index = if self.files.is_empty() { 0 } else { self.last_index + 1 };
        let name = format!("{:016x}-{first_index:016x}.wal", self.files.len());
        self.files.insert(name, Vec::new());
        self.record(wal::CHECKSUM, Vec::new());
        self.record(wal::METADATA, self.owner.encode_to_vec());
        self.state(self.state);
    }

    pub(in crate::data_dir) fn state(&mut self, state: HardState) {
        self.state = state;
        self.record(wal::STATE, state.encode_to_vec());
    }

    pub(in crate::data_dir) fn snapshot(&mut self, snapshot: &SnapshotRecord) {
        self.record(wal::SNAPSHOT, snapshot.encode_to_vec());
    }

    pub(in crate::data_dir) fn entry(&mut self, index: u64, term: u64, data: Bytes) {
        self.last_index = index;
        self.record(wal::ENTRY, RaftEntry { kind: 0, term, index, data }.encode_to_vec());
    }

    fn record(&mut self, kind: i64, data: Vec<u8>) {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let record = Record { kind, checksum: self.checksum, data: data.into() }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let flags = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        let file = self.files.values_mut().next_back().expect("has a file");
        file.extend((record.len() as u64 | flags << 56).to_le_bytes());
        file.extend(record);
        file.extend(&[0; 8][..padding]);
    }
}

/// The data of an entry that puts a value of `len` bytes.
pub(in crate::data_dir) fn put_request(len: usize) -> Bytes {
    let put = PutRequest { key: "k".into(), value: vec![b'v'; len].into(), ..Default::default() };
    request(4, &put)
}

/// The data of an entry that has `message` in the field `tag`.
fn request(tag: u32, message: &impl Message) -> Bytes {
    let mut data = Vec::new();
    prost::encoding::message::encode(tag, message, &mut data);
    data.into()
}

/// A member of a cluster whose entry `i` writes revision `i`, from 2 on. Revision `i` deletes the
/// key `k<i % 3>` if `i` is a multiple of 5, and otherwise puts [`Self::value`] there.
#[derive(Clone)]
pub(in crate::data_dir) struct EtcdMember {
    pub(in crate::data_dir) id: u64,
    /// The peer addresses by id.
    pub(in crate::data_dir) members: BTreeMap<u64, String>,
    pub(in crate::data_dir) applied: u64,
    pub(in crate::data_dir) committed: u64,
    /// The term and the data of the entries after the committed ones, which have term 3.
    pub(in crate::data_dir) uncommitted: Vec<(u64, Bytes)>,
    /// The revision of a compaction that has freed nothing yet.
    pub(in crate::data_dir) compacted: u64,
    pub(in crate::data_dir) value: &'static str,
}

impl EtcdMember {
    pub(in crate::data_dir) fn write(&self, data_dir: &Path) {
        let mut log = LogWriter::new(self.id);
        let voters = self.members.keys().copied().collect();
        let members = Some(ConfState { voters, learners: Vec::new() });
        log.snapshot(&SnapshotRecord { index: 1, term: 3, members });
        (2..=self.committed).for_each(|index| log.entry(index, 3, self.request(index)));
        for (index, (term, data)) in (self.committed + 1..).zip(&self.uncommitted) {
            log.entry(index, *term, data.clone());
        }
        let term = self.uncommitted.last().map_or(3, |(term, _data)| *term);
        log.state(HardState { term, vote: 1, commit: self.committed });
        for part in ["member/wal", "member/snap"] {
            fs::create_dir_all(data_dir.join(part)).expect("is made");
        }
        for (name, bytes) in log.files {
            fs::write(data_dir.join("member/wal").join(name), bytes).expect("is written");
        }
        fs::write(data_dir.join("member/snap/db"), self.database()).expect("is written");
    }

    /// The data of the entry that writes `revision`.
    pub(in crate::data_dir) fn request(&self, revision: u64) -> Bytes {
        let key = format!("k{}", revision % 3).into();
        if revision.is_multiple_of(5) {
            return request(5, &DeleteRangeRequest { key, ..Default::default() });
        }
        request(4, &PutRequest { key, value: self.value.into(), ..Default::default() })
    }

    fn database(&self) -> Vec<u8> {
        let position = |revision: u64| [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
        let version = |revision: u64| {
            let key = format!("k{}", revision % 3).into();
            if revision.is_multiple_of(5) {
                let deletion = mvccpb::KeyValue { key, ..Default::default() };
                return ([position(revision), b"t".into()].concat(), deletion.encode_to_vec());
            }
            let (value, mod_revision) = (self.value.into(), revision.cast_signed());
            let pair = mvccpb::KeyValue {
                key,
                value,
                mod_revision,
                create_revision: 2,
                version: 1,
                lease: 0,
            };
            (position(revision), pair.encode_to_vec())
        };
        let member = |(id, address): (&u64, &String)| {
            let json = format!(r#"{{"id":{id},"peerURLs":["http://{address}"],"name":"e{id}"}}"#);
            (format!("{id:x}").into_bytes(), json.into_bytes())
        };
        let meta = vec![
            (b"confState".into(), b"{}".into()),
            (b"consistent_index".into(), self.applied.to_be_bytes().into()),
            (b"scheduledCompactRev".into(), position(self.compacted)),
        ];
        let buckets = [
            ("key", (2..=self.applied).map(version).collect()),
            ("members", self.members.iter().map(member).collect()),
            ("meta", meta),
        ];
        let mut planner = FileLayoutPlanner::new();
        for (name, rows) in &buckets {
            planner.bucket(name);
            rows.iter()
                .for_each(|(key, value): &(Vec<u8>, Vec<u8>)| planner.entry(key, value.len()));
        }
        let mut writer = FileWriter::new(planner.finish());
        for (name, rows) in &buckets {
            writer.bucket(name);
            rows.iter().for_each(|(key, value)| writer.entry(key, value));
        }
        writer.finish().expect("as planned")
    }
}
