//! Users, roles and permissions, and the auth revision that entries are verified against.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{
    AUTH_FORMAT, Applied, AuthCommand, AuthRefusal, Command, KeyRange, Origin, Outcome, Proposal,
    REVOCATIONS_FORMAT, Refusal, StoreRestorer,
    auth::{KeyAccess, Permission, SEVERAL_USERS, Secret, User},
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
pub(crate) fn apply_as(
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

/// As [`guarded`], under the format that records revocations, and with the user bob and its role.
pub(crate) fn with_revocations() -> TestStore {
    let mut harness = guarded();
    harness.done(Command::RaiseFormat { format: REVOCATIONS_FORMAT });
    for command in [
        add_user("bob"),
        add_role("digits"),
        permit("digits", single("1"), KeyAccess::ReadWrite),
        grant("bob", "digits"),
    ] {
        harness.done(Command::Auth(command));
    }
    harness
}

#[test]
fn only_a_change_that_takes_a_right_from_its_user_invalidates_a_check() {
    let password =
        |name: &str| AuthCommand::ChangePassword { name: name.into(), password: secret("new") };
    let letters = |access| permit("letters", before("a", "c"), access);
    // Whether the checks of ann and of several users hold after the changes.
    for (changes, holds) in [
        (vec![add_role("new"), add_user("eve"), grant("ann", "new")], [true, true]),
        (
            vec![permit("letters", single("z"), KeyAccess::Read), letters(KeyAccess::ReadWrite)],
            [true, true],
        ),
        (vec![add_role("new"), delete_role("new")], [true, true]),
        (vec![password("bob")], [true, false]),
        (vec![forbid("digits", single("1"))], [true, false]),
        (vec![delete_role("digits")], [true, false]),
        (vec![delete_user("bob")], [true, false]),
        (vec![letters(KeyAccess::Read)], [false, false]),
        (vec![forbid("letters", before("a", "c"))], [false, false]),
        (vec![revoke("ann", "letters"), grant("ann", "letters")], [false, false]),
        (vec![delete_role("letters"), add_role("letters")], [false, false]),
        (vec![password("ann")], [false, false]),
        (vec![delete_user("ann")], [false, false]),
        (vec![delete_user("ann"), add_user("ann")], [false, false]),
        (vec![AuthCommand::Disable, enable()], [false, false]),
    ] {
        let mut harness = with_revocations();
        let checked_at = harness.store.auth().revision();
        for command in changes.clone() {
            harness.done(Command::Auth(command));
        }
        harness.store = restored(&mut harness);
        let is_admitted = |user| {
            apply_as(&mut harness, (user, checked_at), Origin::Unnumbered, put("a", "1"))
                .result
                .is_ok()
        };
        assert_eq!(["ann", SEVERAL_USERS].map(is_admitted), holds, "{changes:?}");
    }
}

#[test]
fn a_change_under_an_older_format_invalidates_every_check_also_afterwards() {
    let mut harness = guarded();
    let checked_at = harness.store.auth().revision();
    harness.done(Command::RaiseFormat { format: REVOCATIONS_FORMAT - 1 });
    harness.done(Command::Auth(add_role("unrelated")));
    assert!(!harness.store.auth().has_kept_rights("ann", checked_at));
    harness.done(Command::RaiseFormat { format: REVOCATIONS_FORMAT });
    harness.done(Command::Auth(add_role("later")));
    let holds =
        [0, 1, 2, 3].map(|later| harness.store.auth().has_kept_rights("ann", checked_at + later));
    assert_eq!(holds, [false, true, true, false]);
}

#[test]
fn the_owner_of_a_lease_is_stored_with_it_and_ends_with_it() {
    let mut harness = with_revocations();
    let now = harness.store.auth().revision();
    let grant = Command::LeaseGrant { id: 7, ttl_ms: 60_000 };
    apply_as(&mut harness, ("ann", now), Origin::Unnumbered, grant.clone()).result.expect("grants");
    harness.store = restored(&mut harness);
    let owners =
        |harness: &TestStore| ["ann", "bob"].map(|user| harness.store.is_lease_owner(7, user));
    assert_eq!(owners(&harness), [true, false]);
    harness.done(Command::LeaseRevoke { id: 7 });
    harness.done(grant);
    assert_eq!(owners(&harness), [false, false]);
    assert_eq!(restored(&mut harness).hash(), harness.store.hash());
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
    fn a_check_that_still_holds_allows_nothing_that_its_user_may_no_longer_do(
        commands in vec(any_command(), 0..60),
    ) {
        let mut harness = TestStore::new();
        harness.done(Command::RaiseFormat { format: REVOCATIONS_FORMAT });
        let mut earlier = Vec::new();
        for command in commands {
            earlier.push(Arc::clone(harness.store.auth()));
            let _may_be_refused = change(&mut harness, command);
        }
        let now = harness.store.auth();
        for (then, user) in earlier.iter().flat_map(|then| then.users().map(move |(user, _)| (then, user))) {
            if now.has_kept_rights(user, then.revision()) || now.has_kept_rights(SEVERAL_USERS, then.revision()) {
                let [had, has] = [then, now].map(|auth| auth.grants(user).expect("the user exists"));
                prop_assert!(has.is_root() || !had.is_root());
                for key in [b"a", b"b", b"c"] {
                    prop_assert!(has.may_read_key(key) || !had.may_read_key(key));
                    prop_assert!(has.may_write_key(key) || !had.may_write_key(key));
                }
                let [then, now] = [then, now].map(|auth| auth.user(user).map(User::login_revision));
                prop_assert_eq!(then, now);
            }
        }
    }

    #[test]
    fn a_snapshot_restores_the_same_users_and_roles(
        commands in vec(any_command(), 0..40),
        format in select(&[AUTH_FORMAT, REVOCATIONS_FORMAT][..]),
    ) {
        let mut harness = TestStore::new();
        harness.done(Command::RaiseFormat { format });
        for command in commands {
            let before = harness.store.auth().revision();
            let refused = change(&mut harness, command).is_err();
            let revision = harness.store.auth().revision();
            prop_assert!(revision == before || (revision == before + 1 && !refused));
        }
        let restored = restored(&mut harness);
        prop_assert_eq!(restored.auth(), harness.store.auth());
        prop_assert_eq!(restored.hash(), harness.store.hash());
        prop_assert_eq!(restored.space(), harness.store.space());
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
