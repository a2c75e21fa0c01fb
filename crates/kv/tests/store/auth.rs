//! Users, roles and permissions, and the auth revision that entries are verified against.

use bytes::Bytes;
use mainstay_kv::{
    Applied, AuthCommand, AuthRefusal, Command, KeyRange, Origin, Outcome, Proposal, Refusal,
    StoreRestorer,
    auth::{KeyAccess, Permission, Secret},
};
use proptest::{collection::vec, prelude::*, sample::select};

use crate::{
    harness::{TERM, TestStore, before, envelope, put, single},
    snapshots::chunks,
};

pub(crate) fn secret(text: &'static str) -> Secret {
    Secret::new(Bytes::from_static(text.as_bytes()))
}

pub(crate) fn add_user(name: &str) -> AuthCommand {
    AuthCommand::AddUser { name: name.to_owned(), password: Some(secret("hash")) }
}

pub(crate) fn add_role(name: &str) -> AuthCommand {
    AuthCommand::AddRole { name: name.to_owned() }
}

pub(crate) fn grant(user: &str, role: &str) -> AuthCommand {
    AuthCommand::GrantRole { user: user.to_owned(), role: role.to_owned() }
}

fn revoke(user: &str, role: &str) -> AuthCommand {
    AuthCommand::RevokeRole { user: user.to_owned(), role: role.to_owned() }
}

pub(crate) fn permit(role: &str, range: KeyRange, access: KeyAccess) -> AuthCommand {
    let permission = Permission { range, access };
    AuthCommand::GrantPermission { role: role.to_owned(), permission }
}

fn forbid(role: &str, range: KeyRange) -> AuthCommand {
    AuthCommand::RevokePermission { role: role.to_owned(), range }
}

fn delete_user(name: &str) -> AuthCommand {
    AuthCommand::DeleteUser { name: name.to_owned() }
}

fn delete_role(name: &str) -> AuthCommand {
    AuthCommand::DeleteRole { name: name.to_owned() }
}

pub(crate) fn enable() -> AuthCommand {
    AuthCommand::Enable { token_key: secret("key") }
}

/// The auth revision after a command, or why it was refused.
fn change(harness: &mut TestStore, command: AuthCommand) -> Result<u64, AuthRefusal> {
    match harness.run(Command::Auth(command)) {
        Ok(Outcome::AuthChanged { auth_revision }) => Ok(auth_revision),
        Err(Refusal::Auth(refusal)) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

/// A store with users root and ann, and ann may read and write `a` to `c`.
pub(crate) fn guarded() -> TestStore {
    let mut harness = TestStore::new();
    harness.done(Command::RaiseFormat { format: 3 });
    for command in [
        add_user("root"),
        grant("root", "root"),
        add_user("ann"),
        add_role("letters"),
        permit("letters", before("a", "c"), KeyAccess::ReadWrite),
        grant("ann", "letters"),
        enable(),
    ] {
        harness.done(Command::Auth(command));
    }
    harness
}

/// Applies a command that was checked for `principal` at an auth revision.
fn apply_as(
    harness: &mut TestStore,
    (principal, auth_revision): (&str, u64),
    origin: Origin,
    command: Command,
) -> Applied {
    let principal = principal.to_owned();
    let plain = Proposal::unattributed(command);
    let proposal = Proposal { principal, auth_revision, origin, ..plain };
    harness.store.apply(envelope(harness.time_ms, proposal), TERM)
}

#[test]
fn users_and_roles_follow_the_rules_of_etcd() {
    use AuthRefusal::{
        PermissionNotGranted, RangeEmpty, RoleExists, RoleNameEmpty, RoleNotFound, RoleNotGranted,
        RootNeeded, RootRoleMissing, RootUserMissing, UserExists, UserNameEmpty, UserNotFound,
    };
    let mut harness = TestStore::new();
    let refused = change(&mut harness, add_role("r"));
    assert_eq!(refused, Err(AuthRefusal::FormatTooOld { in_force: 1 }));
    harness.done(Command::RaiseFormat { format: 3 });
    let range = || before("a", "c");
    for (command, expected) in [
        (enable(), Err(RootUserMissing)),
        (AuthCommand::Disable, Ok(1)),
        (add_user(""), Err(UserNameEmpty)),
        (add_user("root"), Ok(2)),
        (add_user("root"), Err(UserExists)),
        (enable(), Err(RootRoleMissing)),
        (grant("root", "root"), Ok(3)),
        (grant("root", "root"), Ok(3)),
        (grant("nobody", "root"), Err(UserNotFound)),
        (grant("root", "r"), Err(RoleNotFound)),
        (add_role(""), Err(RoleNameEmpty)),
        (add_role("r"), Ok(4)),
        (add_role("r"), Err(RoleExists)),
        (permit("r", range(), KeyAccess::Read), Ok(5)),
        (permit("r", range(), KeyAccess::ReadWrite), Ok(6)),
        (permit("r", before("b", "b"), KeyAccess::Read), Err(RangeEmpty)),
        (permit("s", range(), KeyAccess::Read), Err(RoleNotFound)),
        (forbid("r", before("a", "b")), Err(PermissionNotGranted)),
        (forbid("r", range()), Ok(7)),
        (revoke("root", "r"), Err(RoleNotGranted)),
        (grant("root", "r"), Ok(8)),
        (enable(), Ok(8)),
        (enable(), Ok(8)),
        (delete_user("root"), Err(RootNeeded)),
        (revoke("root", "root"), Err(RootNeeded)),
        (delete_role("root"), Err(RootNeeded)),
        (delete_role("r"), Ok(9)),
        (AuthCommand::Disable, Ok(10)),
        (revoke("root", "root"), Ok(11)),
        (delete_user("root"), Ok(12)),
        (delete_user("root"), Err(UserNotFound)),
    ] {
        assert_eq!(change(&mut harness, command.clone()), expected, "{command:?}");
    }
}

#[test]
fn a_user_has_the_union_of_the_permissions_of_its_roles() {
    let mut harness = guarded();
    for command in
        [add_role("more"), permit("more", before("c", "e"), KeyAccess::Read), grant("ann", "more")]
    {
        change(&mut harness, command).expect("is allowed");
    }
    let grants = harness.store.auth().grants("ann").expect("she exists");
    assert!(grants.may_read(&before("a", "e")) && !grants.may_write(&before("a", "e")));
    assert!(grants.may_write_key(b"b") && !grants.may_write_key(b"c"));
    assert!(harness.store.auth().grants("root").expect("it exists").may_write(&KeyRange::all()));
    assert_eq!(harness.store.auth().grants("nobody"), None);
    change(&mut harness, delete_role("letters")).expect("is allowed");
    let grants = harness.store.auth().grants("ann").expect("she exists");
    assert!(!grants.may_read(&single("a")) && grants.may_read(&single("d")));
}

#[test]
fn an_entry_checked_at_another_auth_revision_touches_neither_sessions_nor_keys() {
    let mut harness = guarded();
    let now = harness.store.auth().revision();
    let changed = Err(Refusal::Auth(AuthRefusal::RevisionChanged));
    let session = harness.open_session();
    let numbered = |number| Origin::Session { session, number, lowest_awaited: number };
    for sender in [("ann", now - 1), ("ann", now + 1), ("", now)] {
        let refused = apply_as(&mut harness, sender, numbered(1), put("a", "1"));
        assert_eq!(refused.result, changed, "{sender:?}");
    }
    assert_eq!(harness.get("a"), None);
    // The number was not used up, so the same write can be proposed again.
    let written = apply_as(&mut harness, ("ann", now), numbered(1), put("a", "1"));
    assert!(written.result.is_ok() && !written.repeated);
    // A command that no client requested always runs.
    assert!(harness.run(put("z", "1")).is_ok());
    change(&mut harness, AuthCommand::Disable).expect("is allowed");
    assert!(apply_as(&mut harness, ("", 1), numbered(2), put("a", "2")).result.is_ok());
}

#[test]
fn a_session_belongs_to_the_user_that_opened_it() {
    let mut harness = guarded();
    let now = harness.store.auth().revision();
    let opened = apply_as(&mut harness, ("ann", now), Origin::Unnumbered, Command::SessionOpen);
    let Ok(Outcome::SessionOpened { session }) = opened.result else { panic!("{opened:?}") };
    let first = Origin::Session { session, number: 1, lowest_awaited: 1 };
    let foreign = apply_as(&mut harness, ("root", now), first.clone(), put("a", "1"));
    assert_eq!(foreign.result, Err(Refusal::SessionEnded { session }));
    let own = apply_as(&mut harness, ("ann", now), first, put("a", "1"));
    assert!(own.result.is_ok() && !own.repeated);
    let restored = restored(&mut harness);
    assert_eq!(restored.hash(), harness.store.hash());
}

#[test]
fn a_new_password_gets_a_new_login_revision() {
    let mut harness = guarded();
    let login = |harness: &TestStore| {
        let auth = harness.store.auth();
        auth.user("ann").map(|ann| (ann.login_revision(), ann.password().cloned()))
    };
    let before = login(&harness);
    let change_password =
        AuthCommand::ChangePassword { name: "ann".to_owned(), password: secret("other") };
    let revision = change(&mut harness, change_password).expect("is allowed");
    assert_eq!(login(&harness), Some((revision, Some(secret("other")))));
    assert_ne!(login(&harness), before);
    assert!(!format!("{:?}", harness.store.auth()).contains("other"));
}

fn restored(harness: &mut TestStore) -> mainstay_kv::Store {
    let mut restore = StoreRestorer::new();
    for chunk in chunks(&mut harness.store, 1) {
        restore.push(&chunk).expect("a chunk of this version");
    }
    restore.finish().expect("the same state")
}

fn any_command() -> impl Strategy<Value = AuthCommand> {
    let user = || select(&["root", "ann", "bob"][..]);
    let role = || select(&["root", "r", "s"][..]);
    let key = || select(&["a", "b", "c"][..]);
    let access = select(&[KeyAccess::Read, KeyAccess::Write, KeyAccess::ReadWrite][..]);
    prop_oneof![
        user().prop_map(add_user),
        user().prop_map(delete_user),
        role().prop_map(add_role),
        role().prop_map(delete_role),
        (user(), role()).prop_map(|(user, role)| grant(user, role)),
        (user(), role()).prop_map(|(user, role)| revoke(user, role)),
        (role(), key(), access).prop_map(|(role, key, access)| permit(role, single(key), access)),
        (role(), key()).prop_map(|(role, key)| forbid(role, single(key))),
        Just(enable()),
        Just(AuthCommand::Disable),
        user().prop_map(|name| AuthCommand::ChangePassword {
            name: name.to_owned(),
            password: secret("other")
        }),
    ]
}

proptest! {
    #[test]
    fn a_snapshot_restores_the_same_users_and_roles(commands in vec(any_command(), 0..40)) {
        let mut harness = TestStore::new();
        harness.done(Command::RaiseFormat { format: 3 });
        for command in commands {
            let before = harness.store.auth().revision();
            let refused = change(&mut harness, command).is_err();
            let revision = harness.store.auth().revision();
            prop_assert!(revision == before || (revision == before + 1 && !refused));
        }
        let restored = restored(&mut harness);
        prop_assert_eq!(restored.auth(), harness.store.auth());
        prop_assert_eq!(restored.hash(), harness.store.hash());
        let root = harness.store.auth().user("root");
        let is_safe = root.is_some_and(|root| root.has_role("root"));
        prop_assert!(is_safe || !harness.store.auth().is_enabled());
    }
}

#[test]
fn replicas_with_different_passwords_have_different_hashes() {
    let harness = |password: &'static str| {
        let mut harness = TestStore::new();
        harness.done(Command::RaiseFormat { format: 3 });
        let password = Some(secret(password));
        harness.done(Command::Auth(AuthCommand::AddUser { name: "ann".to_owned(), password }));
        harness.store
    };
    assert_ne!(harness("one").hash(), harness("two").hash());
}
