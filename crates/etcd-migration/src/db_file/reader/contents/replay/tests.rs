//! The rules that a comparison with one release of etcd cannot show.

use mainstay_etcd_protocol::{
    authpb::{Permission, permission::Type},
    etcdserverpb as pb,
};

use super::*;
use crate::db_file::reader::users::AuthRows;

fn empty() -> Replay {
    let auth = AuthRows { is_enabled: false, revision: 0, roles: Vec::new(), users: Vec::new() };
    let tables = Tables {
        revision: 1,
        compact_revision: 0,
        has_compacted_deletions: false,
        leases: Vec::new(),
        auth,
    };
    Replay::new(tables, Vec::new(), &[], [7; 32]).expect("is sound")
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

    let action = AlarmAction::Activate.into();
    let full = AlarmRequest { action, member_id: 1, alarm: AlarmType::Nospace.into() };
    writes(&mut replay, 7, Request::Alarm(full));
    assert_eq!(writes(&mut replay, 7, nested(put("a"))), None);
    assert_eq!(writes(&mut replay, 7, Request::Txn(txn([put("a")]))), Some(false));
    let delete = |key: &'static str| {
        Request::Delete(pb::DeleteRangeRequest { key: key.into(), ..Default::default() })
    };
    assert_eq!(writes(&mut replay, 7, delete("a")), Some(true));
    assert_eq!(writes(&mut replay, 7, delete("b")), None);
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
