//! Golden bytes: stored logs and snapshots must stay readable.

use bytes::Bytes;
use mainstay_kv::{
    AuthCommand, ClusterOrigin, Command, Compare, Delete, Import, ImportedLease, KeyRange,
    KeyValue, Operand, Operation, Origin, Proposal, Put, RangeEnd, RangeQuery, Relation, SeenChain,
    Settings, SiteCommand, SortOrder, SortTarget, Store, StoreRestorer, TOKEN_VERIFIERS_FORMAT,
    Txn,
    auth::{KeyAccess, Permission},
    limits::{LIMITS_FORMAT, RoleLimit},
};

use crate::{
    auth::{guarded, secret, with_revocations},
    harness::{TERM, TestStore, bytes, envelope, put, put_leased, single},
};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn commands() -> Vec<(Command, &'static str)> {
    let query = RangeQuery {
        range: KeyRange { start: bytes("s"), end: RangeEnd::Unbounded },
        revision: 1,
        limit: 2,
        order: SortOrder::Descend,
        target: SortTarget::Value,
        keys_only: true,
        count_only: false,
        min_mod_revision: 3,
        max_mod_revision: 4,
        min_create_revision: 5,
        max_create_revision: 6,
    };
    let range = KeyRange { start: bytes("a"), end: RangeEnd::Before(bytes("b")) };
    let compare =
        |relation, operand| Compare { range: KeyRange::key(bytes("k")), relation, operand };
    let put = Put { key: bytes("k"), value: Some(bytes("v")), lease: Some(7), want_previous: true };
    let delete = Delete { range, want_previous: true };
    let nested = Txn { compares: vec![], success: vec![], failure: vec![] };
    vec![
        (Command::Tick, "00"),
        (Command::Put(put.clone()), "01016b010176010701"),
        (
            Command::Put(Put { key: bytes("k"), value: None, lease: None, want_previous: false }),
            "01016b000000",
        ),
        (Command::Delete(delete.clone()), "02016101016201"),
        (
            Command::Txn(Txn {
                compares: vec![
                    compare(Relation::Equal, Operand::Version(1)),
                    compare(Relation::Greater, Operand::CreateRevision(2)),
                    compare(Relation::Less, Operand::ModRevision(-3)),
                    compare(Relation::NotEqual, Operand::Value(bytes("v"))),
                    compare(Relation::Equal, Operand::Lease(4)),
                ],
                success: vec![Operation::Range(query), Operation::Put(put)],
                failure: vec![Operation::Delete(delete), Operation::Txn(nested)],
            }),
            "0305016b00000002016b00010104016b00020205016b0003030176016b0000040802000173020102020401000304050601016b010176010701020201610101620103000000",
        ),
        (Command::Compact { revision: 300 }, "04fb2c01"),
        (Command::LeaseGrant { id: 1, ttl_ms: 60_000 }, "0501fb60ea"),
        (Command::LeaseRevoke { id: 1 }, "0601"),
        (Command::LeaseKeepAlive { ids: vec![1, 2] }, "07020102"),
        (Command::SessionOpen, "08"),
        (
            Command::Configure(Settings::default()),
            "0901fd000000000200000050fb0020fc0000180080fbe803fcc0270900fce09304000a3296fb2c01000001fb1027fcc027090000",
        ),
        (
            Command::Replicated {
                source_epoch: 1,
                source_sequence: 2,
                source_term: 3,
                envelope: Bytes::from_static(b"e"),
            },
            "0a0102030165",
        ),
        (Command::RaiseFormat { format: 2 }, "0b02"),
        (Command::Import(Import::Begin { source: 7 }), "0c0007"),
        (Command::Import(Import::Forget { keys: vec![bytes("k")] }), "0c0101016b"),
        (
            Command::Import(Import::Leases {
                ended: vec![5],
                granted: vec![ImportedLease { id: 1, ttl_ms: 60_000 }],
            }),
            "0c0201050101fb60ea",
        ),
        (
            Command::Import(Import::Pairs {
                after_revision: 2,
                pairs: vec![KeyValue {
                    key: bytes("k"),
                    value: bytes("v"),
                    create_revision: 3,
                    mod_revision: 4,
                    version: 2,
                    lease: 1,
                }],
            }),
            "0c030201016b017603040201",
        ),
        (
            Command::Import(Import::Pairs {
                after_revision: 4,
                pairs: vec![Import::deletion(bytes("k"), 5), Import::compaction(9)],
            }),
            "0c030402016b0000050000000000090000",
        ),
        (Command::Import(Import::End { after_revision: 4, revision: 9 }), "0c040409"),
        (Command::Site(Box::new(SiteCommand::ExpireLeasesOf("ann".to_owned()))), "0e0a03616e6e"),
    ]
}

fn auth_commands() -> Vec<(AuthCommand, &'static str)> {
    let name = || "ann".to_owned();
    let role = || "r".to_owned();
    let range = || KeyRange::key(bytes("k"));
    let permission = |access| Permission { range: range(), access };
    let permit =
        |access| AuthCommand::GrantPermission { role: role(), permission: permission(access) };
    vec![
        (AuthCommand::Enable { token_key: secret("key") }, "0d00036b6579"),
        (AuthCommand::Disable, "0d01"),
        (
            AuthCommand::AddUser { name: name(), password: Some(secret("hash")) },
            "0d0203616e6e010468617368",
        ),
        (AuthCommand::AddUser { name: name(), password: None }, "0d0203616e6e00"),
        (AuthCommand::DeleteUser { name: name() }, "0d0303616e6e"),
        (
            AuthCommand::ChangePassword { name: name(), password: secret("hash") },
            "0d0403616e6e0468617368",
        ),
        (AuthCommand::GrantRole { user: name(), role: role() }, "0d0503616e6e0172"),
        (AuthCommand::RevokeRole { user: name(), role: role() }, "0d0603616e6e0172"),
        (AuthCommand::AddRole { name: role() }, "0d070172"),
        (AuthCommand::DeleteRole { name: role() }, "0d080172"),
        (permit(KeyAccess::Read), "0d090172016b0000"),
        (permit(KeyAccess::Write), "0d090172016b0001"),
        (permit(KeyAccess::ReadWrite), "0d090172016b0002"),
        (AuthCommand::RevokePermission { role: role(), range: range() }, "0d0a0172016b00"),
        (
            AuthCommand::LimitRole {
                role: role(),
                limits: RoleLimit::ALL
                    .into_iter()
                    .zip([Some(9), Some(0), None, Some(3), Some(4)])
                    .collect(),
            },
            "0d0b0172050001090101000200030103040104",
        ),
        (
            AuthCommand::SetProtection(
                [("a".to_owned(), Some("1".to_owned())), ("b".to_owned(), None)].into(),
            ),
            "0d0c020161010131016200",
        ),
    ]
}

#[test]
fn golden_bytes_of_every_command() {
    let of_auth =
        auth_commands().into_iter().map(|(command, bytes)| (Command::Auth(command), bytes));
    for (command, golden) in commands().into_iter().chain(of_auth) {
        let encoded = mainstay_codec::encode(&command).expect("encodes");
        assert_eq!(hex(&encoded), golden, "{command:?}");
        let decoded: Command = mainstay_codec::decode(&encoded, 1_000).expect("decodes");
        assert_eq!(decoded, command);
    }
}

#[test]
fn golden_bytes_of_every_origin() {
    let session = Origin::Session { session: 300, number: 2, lowest_awaited: 1 };
    for (origin, golden) in [
        (Origin::Unnumbered, "0000000000000000000000000000000000000000"),
        (session, "000001fb2c0102010000000000000000000000000000000000"),
        (Origin::Key(bytes("key")), "000002036b65790000000000000000000000000000000000"),
    ] {
        let proposal = Proposal { origin, ..Proposal::unattributed(Command::Tick) };
        let encoded = proposal.to_bytes().expect("encodes");
        assert_eq!(hex(&encoded), golden, "{proposal:?}");
        assert_eq!(mainstay_codec::decode::<Proposal>(&encoded, 100).expect("decodes"), proposal);
    }
}

/// A store with rows of every kind.
fn small_store() -> Store {
    let mut harness = TestStore::new();
    harness.time_ms = 5;
    harness.done(Command::LeaseGrant { id: 3, ttl_ms: 60_000 });
    let session = harness.open_session();
    harness.apply(Origin::Session { session, number: 1, lowest_awaited: 1 }, put("k", "1"));
    harness.apply(Origin::Key(bytes("key")), put_leased("k", "a value that is not kept inline", 3));
    harness.delete("k");
    harness.compact(3);
    harness.store
}

/// What [`small_store`] has, with users, roles and a session that has an owner.
fn guarded_store() -> Store {
    let mut harness = guarded();
    let auth_revision = harness.store.auth().revision();
    let proposal = Proposal {
        principal: "ann".to_owned(),
        auth_revision,
        ..Proposal::unattributed(Command::SessionOpen)
    };
    harness.store.apply(envelope(5, proposal), TERM);
    harness.store
}

#[test]
fn golden_bytes_of_a_snapshot_with_users_and_roles() {
    let golden = [
        "ad411df500000000004b0000000309010000050503fd000000000200000050fb0020fc0000180080fbe803fcc0270900fce09304000a3296fb2c01000001fb1027fcc027090000fee9dd960a807df328528a827760bf2d08",
        "8ed57889010000000807000000000107036b6579150000000103616e6e0104686173680401076c657474657273130000000104726f6f74010468617368020104726f6f741000000002076c65747465727301016101016302",
        "3844ad51020000000203000000090501",
        "95d3d2880300000009050000000903616e6e",
        "6d2f96830400000006",
    ];
    check_snapshot(guarded_store(), &golden);
}

#[test]
fn golden_bytes_of_a_snapshot_with_revocations_and_the_owner_of_a_lease() {
    let mut harness = with_revocations();
    let (user, role) = ("bob".to_owned(), "digits".to_owned());
    harness.done(Command::Auth(AuthCommand::RevokePermission {
        role: role.clone(),
        range: single("1"),
    }));
    harness.done(Command::Auth(AuthCommand::RevokeRole { user, role }));
    let proposal = Proposal {
        principal: "ann".to_owned(),
        auth_revision: harness.store.auth().revision(),
        ..Proposal::unattributed(Command::LeaseGrant { id: 0, ttl_ms: 60_000 })
    };
    harness.store.apply(envelope(5, proposal), TERM);
    let golden = [
        "dc0d2c7000000000004b0000000510010000050507fd000000000200000050fb0020fc0000180080fbe803fcc0270900fce09304000a3296fb2c01000001fb1027fcc027090000feaf503bed06fa25eb609539330ac9ddb5",
        "923bc75b01000000080700000000010d036b6579150000000103616e6e0104686173680401076c6574746572730d0000000103626f620104686173680800130000000104726f6f74010468617368020104726f6f74090000000206646967697473001000000002076c65747465727301016101016302030000000300070300000003010d07000000030203626f620d0a0000000303066469676974730c",
        "715dc8bc02000000010f000000fdcd686a6b29059d79fb60eafb65ea",
        "7745a28a030000000e0e000000fdcd686a6b29059d7903616e6e0d",
        "6d2f96830400000006",
    ];
    check_snapshot(harness.store, &golden);
}

#[test]
fn golden_bytes_of_a_snapshot_with_an_origin_and_a_key_that_verifies_tokens() {
    let mut harness = guarded();
    harness.done(Command::RaiseFormat { format: TOKEN_VERIFIERS_FORMAT });
    let add = Command::Site(Box::new(SiteCommand::AddTokenVerifier([7; 32])));
    assert_eq!(mainstay_codec::encode(&add).expect("encodes"), [&[14, 9][..], &[7; 32]].concat());
    harness.store.apply(envelope(5, Proposal::by_system(add)), TERM);
    let seen = Some(SeenChain { segment: 3, base_index: 4 });
    let origin = ClusterOrigin {
        time_line: 1,
        chain: 2,
        seen,
        kept_sequence: 5,
        kept_of_directory: Some(6),
        ..Default::default()
    };
    harness.store.record_origin(2, origin);
    let golden = [
        "dca89a1d00000000004b000000060a010000050508fd000000000200000050fb0020fc0000180080fbe803fcc0270900fce09304000a3296fb2c01000001fb1027fcc027090000fe5e4b24f242bf736e10eedf5f0682ed0b",
        "5ad3fe55010000000a0c000000000000000200000000000000",
        "fbf87339020000000f0a00000001020103040501060a01",
        "f1f3e967030000000807000000000107036b6579150000000103616e6e0104686173680401076c657474657273130000000104726f6f74010468617368020104726f6f741000000002076c657474657273010161010163022200000004010707070707070707070707070707070707070707070707070707070707070707",
        "6d2f96830400000006",
    ];
    check_snapshot(harness.store, &golden);
}

#[test]
fn golden_bytes_of_a_snapshot_with_limits() {
    let mut harness = guarded();
    harness.done(Command::RaiseFormat { format: LIMITS_FORMAT });
    let limits = [(RoleLimit::Space, Some(9))].into();
    harness.done(Command::Auth(AuthCommand::LimitRole { role: "letters".to_owned(), limits }));
    harness.done(Command::Auth(AuthCommand::SetProtection(
        [("client_rate".to_owned(), Some("7".to_owned()))].into(),
    )));
    let golden = [
        "9d6f27c700000000004b000000060b010000000008fd000000000200000050fb0020fc0000180080fbe803fcc0270900fce09304000a3296fb2c01000001fb1027fcc027090000fe3d65d1a3b5d0f217c1f0f96c080b4baa",
        "fa54fba9010000000807000000000109036b6579150000000103616e6e0104686173680401076c657474657273130000000104726f6f74010468617368020104726f6f741000000002076c65747465727301016101016302030000000300070200000004000c00000005076c6574746572730100090f000000060b636c69656e745f726174650137",
        "854ef1130200000006",
    ];
    check_snapshot(harness.store, &golden);
}

#[test]
fn golden_bytes_of_a_snapshot() {
    let golden = [
        "89b202cc00000000004d00000001060403010000050501fd000000000200000050fb0020fc0000180080fbe803fcc0270900fce09304000a3296fb2c01000001fb1027fcc027090000fe82920f18f9c9904c8e5a4787aa364cf4",
        "93bd63c101000000010700000003fb60eafb65ea",
        "8ebad283020000000203000000020501",
        "c8ca4a2503000000031a0000000201fe29bac90fb93881c9567a006525aaf94403020000010100",
        "83b0bb3a0400000004250000000b00000000000000006b657905fea292c6f7f2a6de1f63156d2ef2f17e1704030000010000",
        "1dcd5683050000000509000000016b0131020002010027000000016b1f612076616c75652074686174206973206e6f74206b65707420696e6c696e65030002020308000000016b000400000000",
        "35f0b4f30600000006",
    ];
    check_snapshot(small_store(), &golden);
}

fn check_snapshot(mut store: Store, golden: &[&str]) {
    let chunks = crate::snapshots::chunks(&mut store, 1_000);
    let found: Vec<String> = chunks.iter().map(|chunk| hex(chunk)).collect();
    assert_eq!(found, golden);
    let mut restore = StoreRestorer::new();
    for chunk in golden {
        let byte = |at: usize| u8::from_str_radix(&chunk[at..at + 2], 16).expect("hex");
        let chunk: Vec<u8> = (0..chunk.len()).step_by(2).map(byte).collect();
        restore.push(&chunk).expect("a chunk of this format");
    }
    assert_eq!(restore.finish().expect("whole").hash(), store.hash());
}

#[test]
fn the_hash_of_a_state_stays_the_same_across_versions() {
    // Replicas of different versions compare their hashes during an upgrade.
    assert_eq!(format!("{:032x}", Store::new().hash()), "c48168a381f772ae6a72ddc3de210d2b");
    assert_eq!(format!("{:032x}", small_store().hash()), "f44c36aa87475a8e4c90c9f9180f9282");
    assert_eq!(format!("{:032x}", guarded_store().hash()), "082dbf6077828a5228f37d800a96dde9");
}
