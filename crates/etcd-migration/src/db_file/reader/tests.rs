//! Tests reading database files of etcd.

use std::assert_matches;

use mainstay_kv::{
    Auth, AuthCommand, HistoryIterator, HistoryVersion, LoadedValues, RangeQuery,
    auth::{KeyAccess, Permission, Secret, User},
    command::KeyRange,
};

use crate::db_file::{
    reader::*,
    writer::{DatabaseLayoutPlanner, DatabaseMetadata, DatabaseWriter},
};

struct Memory(Vec<u8>);

impl FileBytes for Memory {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let at = usize::try_from(offset).expect("fits");
        let part = self.0.get(at..at + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(part);
        Ok(())
    }
}

fn visit_all(store: &Store, walk: &mut HistoryIterator, mut visit: impl FnMut(HistoryVersion<'_>)) {
    let loaded = LoadedValues::new();
    let mut next = || store.history_next_with(walk, 1_000, &loaded, &mut visit);
    while next().expect("no value is cold").expect("is whole") {}
}

/// The file of a store, as an etcd client gets it.
fn file(store: &mut Store) -> Vec<u8> {
    let mut walk = store.history_begin();
    let mut planner = DatabaseLayoutPlanner::new(DatabaseMetadata::new(&walk, 77, 5));
    visit_all(store, &mut walk, |version| planner.version(version));
    let (plan, metadata) = planner.finish();
    let mut writer = DatabaseWriter::new(plan, metadata);
    walk.rewind();
    visit_all(store, &mut walk, |version| writer.version(version));
    let mut file = writer.take();
    while writer.some_leases() {
        file.extend(writer.take());
    }
    file.extend(writer.finish().expect("as planned"));
    file
}

fn read(file: &[u8]) -> Result<SavedDatabase, SavedDatabaseError> {
    let (source, len) = (&mut Memory(file.to_vec()), file.len() as u64);
    SavedDatabase::read_trimming(source, len, &mut |_store| Ok(()))
        .map(|(database, _omitted)| database)
}

fn apply(store: &mut Store, command: Command) {
    let envelope = Envelope {
        format: ENVELOPE_FORMAT,
        epoch: 1,
        stamp: ClockStamp { term: 1, time_ms: 0 },
        wall_ms: 0,
        proposal: Proposal::unattributed(command),
    };
    store.apply(envelope, 1).result.expect("is done");
}

fn put(key: &str, value: &str, lease: u64) -> Command {
    Command::Put(mainstay_kv::Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
        lease: Some(lease),
        want_previous: false,
    })
}

/// A store with old versions, deletions and leases.
fn full() -> Store {
    let mut store = Store::new();
    apply(&mut store, Command::LeaseGrant { id: 7, ttl_ms: 60_000 });
    apply(&mut store, Command::LeaseGrant { id: 8, ttl_ms: 60_000 });
    for round in 0..40 {
        for key in 0..50 {
            let lease = if key % 7 == 0 { 7 } else { 0 };
            let value = format!("{round}").repeat(50 + key);
            apply(&mut store, put(&format!("key/{key}"), &value, lease));
        }
        apply(&mut store, put("ended", "v", 8));
    }
    apply(&mut store, Command::LeaseRevoke { id: 8 });
    let range = KeyRange::key(Bytes::from_static(b"key/3"));
    apply(&mut store, Command::Delete(mainstay_kv::Delete { range, want_previous: false }));
    store
}

#[test]
fn a_file_gives_the_same_users_and_roles() {
    let mut store = full();
    apply(&mut store, Command::RaiseFormat { format: SETTINGS_FORMAT });
    let permission = Permission {
        range: KeyRange::prefix(Bytes::from_static(b"key/")),
        access: KeyAccess::Read,
    };
    let (root, role) = ("root".to_owned(), "r".to_owned());
    let secret = || Secret::new(Bytes::from_static(b"$2a$10$hash"));
    for command in [
        AuthCommand::AddRole { name: role.clone() },
        AuthCommand::GrantPermission { role: role.clone(), permission },
        AuthCommand::AddUser { name: "ann".to_owned(), password: None },
        AuthCommand::GrantRole { user: "ann".to_owned(), role },
        AuthCommand::AddUser { name: root.clone(), password: Some(secret()) },
        AuthCommand::GrantRole { user: root.clone(), role: root },
        AuthCommand::Enable { token_key: secret() },
    ] {
        apply(&mut store, Command::Auth(command));
    }
    let read = read(&file(&mut store)).expect("is whole");
    let (before, after) = (store.auth(), read.store.auth());
    assert!(read.had_authentication && after.is_enabled());
    assert!(before.roles().eq(after.roles()));
    let shown = |auth: &Auth| -> Vec<_> {
        let user = |(name, user): (&str, &User)| {
            (name.to_owned(), user.password().cloned(), user.roles().count())
        };
        auth.users().map(user).collect()
    };
    assert_eq!(shown(before), shown(after));
    assert_ne!(before.token_key(), after.token_key());
}

#[test]
fn a_file_gives_the_same_keys_with_their_revisions_and_leases() {
    let mut store = full();
    let read = read(&file(&mut store)).expect("is whole");
    let all = |store: &Store| store.range(&RangeQuery::new(KeyRange::all())).expect("reads");
    assert_eq!(all(&read.store).pairs, all(&store).pairs);
    assert_eq!(read.store.revision(), store.revision());
    assert_eq!((read.index, read.term, read.had_authentication), (77, 5, false));
    assert_eq!(read.store.lease_ids(), [7]);
    assert_eq!(read.store.lease(7).map(|lease| lease.keys), store.lease(7).map(|it| it.keys));
    assert_eq!(read.store.import_source(), None);
}

#[test]
fn a_lease_with_a_negative_id_keeps_it_and_its_keys() {
    let (mut store, id) = (Store::new(), (-5_i64).cast_unsigned());
    for id in [5, id] {
        apply(&mut store, Command::LeaseGrant { id, ttl_ms: 60_000 });
    }
    apply(&mut store, put("held", "v", id));
    let read = read(&file(&mut store)).expect("is whole");
    assert_eq!(read.store.lease_ids(), [5, id]);
    assert_eq!(read.store.lease(id).expect("is there").keys, ["held"]);
}

/// A file with these versions, as (length of the key, length of the value); `None` deletes.
fn file_of_sizes(versions: &[(usize, Option<usize>)]) -> Vec<u8> {
    let row = |(revision, (key, value)): (i64, &(usize, Option<usize>))| {
        let deletion = if value.is_none() { &b"t"[..] } else { b"" };
        let pair = mvccpb::KeyValue {
            key: vec![b'k'; *key].into(),
            value: vec![b'v'; value.unwrap_or(0)].into(),
            create_revision: 2,
            mod_revision: revision,
            version: 1,
            lease: 0,
        };
        ([&revision.to_be_bytes()[..], b"_", &[0; 8], deletion].concat(), pair.encode_to_vec())
    };
    let rows: Vec<_> = (2..).zip(versions).map(row).collect();
    let mut planner = crate::bbolt::FileLayoutPlanner::new();
    planner.bucket("key");
    for (key, value) in &rows {
        planner.entry(key, value.len());
    }
    let mut writer = crate::bbolt::FileWriter::new(planner.finish());
    writer.bucket("key");
    for (key, value) in &rows {
        writer.entry(key, value);
    }
    writer.finish().expect("as planned")
}

#[test]
fn the_limits_are_raised_to_fit_every_version_of_the_file() {
    let limits = |versions: &[_]| {
        let store = read(&file_of_sizes(versions)).expect("is restored").store;
        (store.settings().key_bytes_max, store.settings().value_bytes_max, store.key_count())
    };
    let Settings { key_bytes_max, value_bytes_max, .. } = Settings::default();
    assert_eq!(limits(&[(1, Some(1_500_000))]), (key_bytes_max, value_bytes_max, 1));
    assert_eq!(limits(&[(9_000, Some(1)), (1, Some(1_900_000))]), (16_384, 2 << 20, 2));
    assert_eq!(limits(&[(1, Some(1_900_000)), (1, None)]), (key_bytes_max, 2 << 20, 0));
}

#[test]
fn a_version_that_fits_no_store_is_refused_by_name_only_if_it_is_the_present_one() {
    let replaced = [(1, Some(3 << 20)), (70_000, Some(1)), (1, Some(1)), (70_000, None)];
    assert_eq!(read(&file_of_sizes(&replaced)).expect("is restored").store.key_count(), 1);
    let message =
        read(&file_of_sizes(&[(3, Some(1)), (3, Some(3 << 20))])).expect_err("is too large");
    assert!(message.to_string().starts_with(r#"its key "kkk" has 3 bytes and a value of 3145728"#));
}

#[test]
fn the_hash_that_etcdctl_appends_is_verified() {
    let mut whole = file(&mut full());
    assert!(!read(&whole).expect("is whole").had_hash);
    let hash = Sha256::digest(&whole);
    whole.extend_from_slice(&hash);
    assert!(read(&whole).expect("is whole").had_hash);
    whole[5_000] ^= 1;
    assert_matches!(read(&whole), Err(SavedDatabaseError::Hash));
}

#[test]
fn a_compaction_beyond_the_newest_version_sets_the_revision() {
    let mut store = full();
    let revision = store.revision();
    apply(&mut store, Command::Compact { revision });
    while store.next_deadline_ms() == Some(0) {
        apply(&mut store, Command::Tick);
    }
    let read = read(&file(&mut store)).expect("is whole");
    assert_eq!(read.store.revision(), revision, "the last version was a deletion");
}

#[test]
fn another_file_is_refused_with_what_is_wrong() {
    assert_matches!(read(&[0; 9_000]), Err(SavedDatabaseError::File(ReadError::Foreign)));
    let mut planner = crate::bbolt::FileLayoutPlanner::new();
    planner.bucket("other");
    let mut writer = crate::bbolt::FileWriter::new(planner.finish());
    writer.bucket("other");
    let other = writer.finish().expect("as planned");
    assert_matches!(read(&other), Err(SavedDatabaseError::Foreign { bucket: "key" }));
    let mut store = full();
    let whole = file(&mut store);
    let cut = &whole[..whole.len() / 2];
    assert_matches!(read(cut), Err(SavedDatabaseError::File(ReadError::Short { .. })));
}
