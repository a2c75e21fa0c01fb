//! The rules that a comparison with one release of etcd cannot show.

use mainstay_etcd_protocol::{
    authpb::{Permission, permission::Type},
    etcdserverpb as pb,
};

use super::*;
use crate::db_file::reader::users::AuthRows;

fn empty() -> Replay {
    stored(Vec::new(), &[])
}

/// A database without keys, of an unknown version.
fn stored(leases: Vec<(u64, u64)>, alarms: &[AlarmMember]) -> Replay {
    let auth = AuthRows { is_enabled: false, revision: 0, roles: Vec::new(), users: Vec::new() };
    let tables =
        Tables { revision: 1, compact_revision: 0, has_compacted_deletions: false, leases, auth };
    Replay::new(tables, Vec::new(), alarms, None, [7; 32]).expect("is sound")
}

/// Whether the request of the user `ann` makes a revision; `None` if that is undecided.
fn writes(replay: &mut Replay, auth_revision: u64, request: Request) -> Option<bool> {
    let (header, before) = (Header { user: "ann".into(), auth_revision }, replay.revision());
    let entry = RaftRequest { header: Some(header), request: Some(request) };
    let outcome = replay.apply(&entry.encode_to_vec());
    assert!(outcome.is_ok() || replay.revision() == before);
    outcome.ok().map(|()| replay.revision() > before)
}

fn put(key: &'static str) -> Operation {
    Operation::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() })
}

fn txn<const N: usize>(operations: [Operation; N]) -> TxnRequest {
    let success = operations.map(|operation| RequestOp { request: Some(operation) }).into();
    TxnRequest { success, ..Default::default() }
}

fn nested(operation: Operation) -> Request {
    Request::Txn(txn([Operation::RequestTxn(txn([operation]))]))
}

/// `ann` may write `a`; the revision of users and roles is 7.
fn with_users() -> Replay {
    let user = |name: &str| pb::AuthUserAddRequest { name: name.into(), ..Default::default() };
    let grant = |user: &str, role: &str| pb::AuthUserGrantRoleRequest {
        user: user.into(),
        role: role.into(),
    };
    let perm =
        Permission { perm_type: Type::Write.into(), key: "a".into(), range_end: Bytes::new() };
    let mut replay = empty();
    assert_eq!(writes(&mut replay, 0, Request::Txn(txn([put("b")]))), Some(true));
    for request in [
        Request::AddUser(user("root")),
        Request::AddUser(user("ann")),
        Request::AddRole(pb::AuthRoleAddRequest { name: "app".into() }),
        Request::GrantPermission(pb::AuthRoleGrantPermissionRequest {
            name: "app".into(),
            perm: Some(perm),
        }),
        Request::GrantRole(grant("root", "root")),
        Request::GrantRole(grant("ann", "app")),
        Request::EnableAuth(pb::AuthEnableRequest {}),
    ] {
        assert_eq!(writes(&mut replay, 0, request), Some(false));
    }
    replay
}

#[test]
fn a_request_from_before_a_change_of_users_is_refused() {
    let outcomes = [6, 7].map(|at| writes(&mut with_users(), at, Request::Txn(txn([put("a")]))));
    assert_eq!(outcomes, [Some(false), Some(true)]);
}

#[test]
fn a_request_that_only_later_releases_refuse_is_undecided() {
    let mut replay = with_users();
    assert_eq!(writes(&mut replay, 7, nested(put("a"))), Some(true));
    assert_eq!(writes(&mut replay, 7, nested(put("b"))), None);
    assert_eq!(writes(&mut replay, 7, Request::Txn(txn([put("b")]))), Some(false));

    writes(&mut replay, 7, alarm(AlarmAction::Activate));
    assert_eq!(writes(&mut replay, 7, nested(put("a"))), None);
    assert_eq!(writes(&mut replay, 7, Request::Txn(txn([put("a")]))), Some(false));
    let delete = |key: &'static str| {
        Request::Delete(pb::DeleteRangeRequest { key: key.into(), ..Default::default() })
    };
    assert_eq!(writes(&mut replay, 7, delete("a")), Some(true));
    assert_eq!(writes(&mut replay, 7, delete("b")), None);
    assert_eq!(writes(&mut replay, 7, delete("absent")), Some(false));
}

#[test]
fn a_transaction_that_reads_a_future_revision_is_refused_as_its_client_was_told() {
    let outcomes = [1, 2].map(|revision| {
        let read = pb::RangeRequest { key: "a".into(), revision, ..Default::default() };
        writes(&mut empty(), 0, Request::Txn(txn([put("a"), Operation::RequestRange(read)])))
    });
    assert_eq!(outcomes, [Some(true), Some(false)]);
}

#[test]
fn a_transaction_with_a_forbidden_read_is_refused_as_its_client_was_told() {
    let read = Operation::RequestRange(pb::RangeRequest { key: "a".into(), ..Default::default() });
    assert_eq!(writes(&mut with_users(), 7, Request::Txn(txn([put("a"), read]))), Some(false));
}

#[test]
fn a_password_in_the_log_gets_the_same_hash_each_time() {
    let [first, second] = [(); 2].map(|()| {
        let (name, password) = ("ann".into(), "word".into());
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        let mut replay = empty();
        writes(&mut replay, 0, Request::AddUser(add));
        replay.finish().0.auth.users
    });
    assert_eq!((first.len(), &first), (1, &second));
}

#[test]
fn the_version_of_the_cluster_decides_what_its_releases_agree_on() {
    let forbidden =
        || Request::Delete(pb::DeleteRangeRequest { key: "b".into(), ..Default::default() });
    let outcomes = [5, 6, 7].map(|minor_version| {
        let mut replay = Replay { minor_version: Some(minor_version), ..with_users() };
        let nested = writes(&mut replay, 7, nested(put("b")));
        writes(&mut replay, 7, alarm(AlarmAction::Activate));
        [nested, writes(&mut replay, 7, forbidden())]
    });
    assert_eq!(outcomes, [[None, Some(true)], [None, Some(false)], [Some(false); 2]]);
}

fn alarm(action: AlarmAction) -> Request {
    Request::Alarm(AlarmRequest {
        action: action.into(),
        member_id: 1,
        alarm: AlarmType::Nospace.into(),
    })
}

#[test]
fn a_put_does_not_profit_from_a_lease_or_the_end_of_an_alarm_that_etcd_3_4_has_stored_early() {
    let grant = || Request::Grant(pb::LeaseGrantRequest { id: 7, ttl: 60 });
    let outcome = |earlier: Request, later: Request| {
        let [earlier, later] = [earlier, later]
            .map(|request| RaftRequest { header: None, request: Some(request) }.encode_to_vec());
        let mut replay = stored(vec![(7, 60_000)], &[]);
        replay.rewind([&earlier[..]].into_iter(), [&later[..]].into_iter());
        let leased = pb::PutRequest { key: "a".into(), lease: 7, ..Default::default() };
        writes(&mut replay, 0, Request::Put(leased))
    };
    assert_eq!(outcome(alarm(AlarmAction::Activate), alarm(AlarmAction::Deactivate)), Some(false));
    assert_eq!(outcome(alarm(AlarmAction::Get), grant()), None);
    assert_eq!(outcome(grant(), grant()), Some(true));
}
