//! Tests for the rules: what a user with a few permissions may do.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{
    Auth, AuthCommand, Compare, KeyRange, Operand, RangeQuery, Relation, Settings, Store,
    auth::{KeyAccess, Permission},
};

use crate::{auth::rules::*, store_reader::StoreReader as _, tests::store::TestStore};

impl LeaseKeys for TestStore {
    fn with_store(&self, holds: impl FnOnce(&Store) -> bool) -> bool {
        self.read(holds)
    }
}

fn key(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn put(text: &'static str) -> Put {
    Put { key: key(text), value: Some(key("v")), lease: Some(0), want_previous: false }
}

/// A store with user ann, who may read and write keys with the prefix `own/`, and read and write
/// `readable` and `writable`. Lease 1 has a key of hers, lease 2 another one.
fn store() -> TestStore {
    let store = TestStore::new();
    store.apply(Command::RaiseFormat { format: 3 });
    let permit = |range, access| AuthCommand::GrantPermission {
        role: "r".to_owned(),
        permission: Permission { range, access },
    };
    for command in [
        AuthCommand::AddUser { name: "ann".to_owned(), password: None },
        AuthCommand::AddRole { name: "r".to_owned() },
        AuthCommand::GrantRole { user: "ann".to_owned(), role: "r".to_owned() },
        permit(KeyRange::prefix(key("own/")), KeyAccess::ReadWrite),
        permit(KeyRange::key(key("readable")), KeyAccess::Read),
        permit(KeyRange::key(key("writable")), KeyAccess::Write),
    ] {
        store.apply(Command::Auth(command)).result.expect("is applied");
    }
    for (lease, name) in [(1, "own/leased"), (2, "foreign")] {
        store.apply(Command::LeaseGrant { id: lease, ttl_ms: 60_000 });
        store.apply(Command::Put(Put { lease: Some(lease), ..put(name) }));
    }
    store
}

fn ann(store: &TestStore) -> UserRights {
    let auth: Arc<Auth> = store.read(|store| Arc::clone(store.auth()));
    UserRights {
        account_key: 0,
        limits: Vec::new(),
        user: "ann".to_owned(),
        stored: auth.user("ann").expect("was added").clone(),
        grants: auth.grants("ann").expect("was added"),
        auth_revision: auth.revision(),
    }
}

fn txn(compares: Vec<Compare>, operation: Operation) -> Txn {
    let nested = Txn { compares: vec![], success: vec![], failure: vec![operation] };
    Txn { compares, success: vec![], failure: vec![Operation::Txn(nested)] }
}

#[test]
fn a_refusal_names_the_first_permission_that_is_missing() {
    let store = store();
    let ann = ann(&store);
    let missing = |access| ann.check(access, &store).expect_err("is refused").to_string();
    let nested = txn(vec![], Operation::Put(put("other\n")));
    assert_eq!(missing(Access::Txn(&nested)), r#"the permission to write "other\n""#);
    let prefix = KeyRange::prefix(key("a/"));
    assert_eq!(
        missing(Access::Read(&prefix)),
        r#"the permission to read the keys from "a/" to "a0""#
    );
    assert_eq!(missing(Access::KeepAlive(2)), "the permission to write all keys of lease 2");
    assert_eq!(missing(Access::Administer), "the role root");
    let long = KeyRange::key(Bytes::from(vec![b'k'; 8_000]));
    assert!(missing(Access::Read(&long)).len() < 200);
}

#[test]
fn a_command_needs_permissions_for_all_keys_that_it_reads_and_writes() {
    let store = store();
    let ann = ann(&store);
    let leased = |name, lease| Command::Put(Put { lease: Some(lease), ..put(name) });
    let replaced = |name| Command::Put(Put { want_previous: true, ..put(name) });
    let delete = |range, want_previous| Command::Delete(Delete { range, want_previous });
    let read = |name| Operation::Range(RangeQuery::new(KeyRange::key(key(name))));
    let compare = |name| Compare {
        range: KeyRange::key(key(name)),
        relation: Relation::Equal,
        operand: Operand::Version(0),
    };
    for (allowed, command) in [
        (true, Command::Put(put("own/a"))),
        (true, Command::Put(put("writable"))),
        (false, Command::Put(put("readable"))),
        (false, Command::Put(put("foreign"))),
        (true, replaced("own/a")),
        (false, replaced("writable")),
        (true, leased("own/a", 1)),
        (true, leased("own/a", 3)),
        (false, leased("own/a", 2)),
        (false, leased("own/a", RESERVED_LEASES)),
        (true, delete(KeyRange::prefix(key("own/")), true)),
        (true, delete(KeyRange::key(key("writable")), false)),
        (false, delete(KeyRange::key(key("writable")), true)),
        (false, delete(KeyRange::prefix(key("own")), false)),
        (false, delete(KeyRange::all(), false)),
        (true, Command::Txn(txn(vec![compare("readable")], Operation::Put(put("own/a"))))),
        (true, Command::Txn(txn(vec![], read("readable")))),
        (false, Command::Txn(txn(vec![compare("writable")], Operation::Put(put("own/a"))))),
        (false, Command::Txn(txn(vec![], read("writable")))),
        (false, Command::Txn(txn(vec![], Operation::Put(put("foreign"))))),
        (true, Command::LeaseGrant { id: 0, ttl_ms: 1 }),
        (false, Command::LeaseGrant { id: RESERVED_LEASES, ttl_ms: 1 }),
        (true, Command::LeaseRevoke { id: 1 }),
        (false, Command::LeaseRevoke { id: 2 }),
        (true, Command::SessionOpen),
        (false, Command::Compact { revision: 1 }),
        (false, Command::Configure(Settings::default())),
        (false, Command::Auth(AuthCommand::Disable)),
    ] {
        assert_eq!(ann.allow(Access::Run(&command), &store), allowed, "{command:?}");
    }
}

#[test]
fn reading_needs_a_permission_for_every_key_that_is_shown() {
    let store = store();
    let ann = ann(&store);
    let (own, all) = (KeyRange::prefix(key("own/")), KeyRange::all());
    let (readable, writable) = (KeyRange::key(key("readable")), KeyRange::key(key("writable")));
    for (allowed, access) in [
        (true, Access::Read(&own)),
        (true, Access::Read(&readable)),
        (false, Access::Read(&writable)),
        (false, Access::Read(&all)),
        (true, Access::Lease { id: 1, with_keys: true }),
        (false, Access::Lease { id: 2, with_keys: true }),
        (true, Access::Lease { id: 2, with_keys: false }),
        (true, Access::KeepAlive(1)),
        (false, Access::KeepAlive(2)),
        (false, Access::Leases),
        (true, Access::Status),
        (true, Access::User("ann")),
        (false, Access::User("root")),
        (true, Access::Role("r")),
        (false, Access::Role("root")),
        (false, Access::Administer),
    ] {
        assert_eq!(ann.allow(access, &store), allowed, "{access:?}");
    }
}

#[test]
fn a_user_keeps_its_lease_whoever_attaches_keys_until_it_loses_a_right() {
    let store = store();
    let change =
        |command| store.apply_as("root", Command::Auth(command)).result.expect("is applied");
    store.apply(Command::RaiseFormat { format: mainstay_kv::REVOCATIONS_FORMAT });
    change(AuthCommand::AddUser { name: "bob".to_owned(), password: None });
    change(AuthCommand::AddUser { name: "root".to_owned(), password: None });
    change(AuthCommand::GrantRole { user: "root".to_owned(), role: "root".to_owned() });
    change(AuthCommand::Enable { token_key: mainstay_kv::auth::Secret::new(vec![7; 32].into()) });
    for (id, user) in [(71, "ann"), (72, "bob")] {
        store.apply_as(user, Command::LeaseGrant { id, ttl_ms: 60_000 }).result.expect("grants");
        let attach = Command::Put(Put { lease: Some(id), ..put("own/key") });
        assert!(ann(&store).allow(Access::Run(&attach), &store), "the idle lease of {user}");
        let key = format!("foreign/{id}").into();
        store
            .apply_as("root", Command::Put(Put { key, lease: Some(id), ..put("") }))
            .result
            .expect("attaches");
    }
    let may_use = |id| {
        let revoke = Command::LeaseRevoke { id };
        [Access::KeepAlive(id), Access::Run(&revoke)]
            .map(|access| ann(&store).allow(access, &store))
    };
    assert_eq!([71, 72].map(may_use), [[true; 2], [false; 2]]);
    assert!(!ann(&store).allow(Access::Lease { id: 71, with_keys: true }, &store));

    let (user, role) = ("ann".to_owned(), "spare".to_owned());
    change(AuthCommand::AddRole { name: role.clone() });
    change(AuthCommand::GrantRole { user: user.clone(), role: role.clone() });
    assert_eq!(may_use(71), [true; 2]);
    change(AuthCommand::RevokeRole { user, role });
    assert_eq!(may_use(71), [false; 2]);
}
