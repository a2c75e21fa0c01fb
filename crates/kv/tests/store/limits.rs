//! The limits of roles, the share of one user, and the bound on the keys that a transaction visits.

use std::assert_matches;

use mainstay_kv::{
    AuthCommand, AuthRefusal, Command, Compare, KeyRange, Operand, Operation, Origin, Outcome,
    Proposal, RangeQuery, Refusal, Relation, Settings, SiteCommand, Store, Txn,
    auth::KeyAccess,
    limits::{LIMITS_FORMAT, RoleLimit, TXN_VISITS_MAX},
};

use proptest::{collection::vec, prelude::*};

use crate::{
    auth::{add_role, add_user, apply_as, grant, guarded, permit},
    harness::{
        TERM, TestStore, before, bytes, delete, envelope, op_delete, op_put, put, put_leased,
        single, txn,
    },
    snapshots::{chunks, restore},
};

const GRANT: Command = Command::LeaseGrant { id: 0, ttl_ms: 60_000 };

/// A store of the newest format, in which ann may write `a` to `c`, and bob `x` to `z`.
fn shared() -> TestStore {
    let mut harness = guarded();
    harness.done(Command::RaiseFormat { format: LIMITS_FORMAT });
    for command in [
        add_user("bob"),
        add_role("last"),
        permit("last", before("x", "z"), KeyAccess::ReadWrite),
        grant("bob", "last"),
    ] {
        harness.done(Command::Auth(command));
    }
    harness
}

fn with_quota(quota_bytes: u64) -> TestStore {
    let mut harness = shared();
    harness.done(Command::Configure(Settings { quota_bytes, ..*harness.store.settings() }));
    harness
}

fn limit(role: &str, limit: RoleLimit, max: Option<u64>) -> Command {
    Command::Auth(AuthCommand::LimitRole { role: role.to_owned(), limits: [(limit, max)].into() })
}

fn run_keyed(
    harness: &mut TestStore,
    user: &str,
    origin: Origin,
    command: Command,
) -> Result<Outcome, Refusal> {
    let auth_revision = harness.store.auth().revision();
    apply_as(harness, (user, auth_revision), origin, command).result
}

fn run_as(harness: &mut TestStore, user: &str, command: Command) -> Result<Outcome, Refusal> {
    run_keyed(harness, user, Origin::Unnumbered, command)
}

/// The name of the limit that has refused a command.
fn limit_of(result: Result<Outcome, Refusal>) -> Option<&'static str> {
    match result {
        Err(Refusal::LimitReached(reached)) => Some(reached.limit.name()),
        Ok(_done) => None,
        Err(other) => panic!("{other}"),
    }
}

fn granted(harness: &mut TestStore, user: &str) -> u64 {
    match run_as(harness, user, GRANT) {
        Ok(Outcome::LeaseGranted { id, .. }) => id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_limit_needs_an_existing_role_other_than_root_and_the_newest_format() {
    let refusal =
        |harness: &mut TestStore, role| harness.run(limit(role, RoleLimit::Space, Some(1)));
    assert_matches!(
        refusal(&mut guarded(), "letters"),
        Err(Refusal::Auth(AuthRefusal::LimitsNeedUpgrade { .. }))
    );
    assert_eq!(refusal(&mut shared(), "nobody"), Err(Refusal::Auth(AuthRefusal::RoleNotFound)));
    assert_eq!(refusal(&mut shared(), "root"), Err(Refusal::Auth(AuthRefusal::RootIsUnlimited)));
}

#[test]
fn a_role_at_its_space_limit_can_delete_and_renew_and_writes_again_after_a_compaction() {
    let mut harness = shared();
    let (value, lease) = ("v".repeat(1_000), granted(&mut harness, "ann"));
    harness.put("a", &value);
    harness.done(limit("letters", RoleLimit::Space, Some(3_000)));
    let mut write = || limit_of(run_as(&mut harness, "ann", put("a", &value)));
    assert_eq!([write(), write(), write()], [None, None, Some("role_space")]);
    assert_eq!(limit_of(run_as(&mut harness, "ann", GRANT)), Some("role_space"));
    let nested =
        txn(vec![], vec![Operation::Txn(txn(vec![], vec![op_put("b", "")], vec![]))], vec![]);
    assert_eq!(limit_of(run_as(&mut harness, "ann", Command::Txn(nested))), Some("role_space"));
    for (user, command) in [
        ("bob", put("x", &value)),
        ("root", put("b", "")),
        ("ann", Command::LeaseKeepAlive { ids: vec![lease] }),
        ("ann", delete(single("a"))),
    ] {
        assert_eq!(limit_of(run_as(&mut harness, user, command)), None);
    }
    let revision = harness.put("y", "");
    harness.compact(revision);
    harness.settle();
    assert_eq!(limit_of(run_as(&mut harness, "ann", put("a", &value))), None);
}

#[test]
fn the_space_of_a_role_is_that_of_its_versions_also_after_a_snapshot_or_another_permission() {
    let mut harness = shared();
    harness.done(limit("letters", RoleLimit::Space, Some(1 << 30)));
    let walked = |harness: &TestStore, range| {
        let (mut walk, mut sum) = (harness.store.walk_versions(range), 0);
        while harness.store.walk_on(&mut walk, 7, |version| sum += version.bytes) {}
        sum
    };
    for round in 0..600_usize {
        let key = format!("{}{}", ["a", "b", "c", "x"][round % 4], round % 7);
        let revision = if round % 5 == 0 {
            harness.delete(&key)
        } else {
            harness.put(&key, &"v".repeat(round))
        };
        if round % 97 == 96 {
            harness.compact(revision - 20);
        }
        assert_eq!(harness.store.role_space("letters"), Some(walked(&harness, before("a", "c"))));
        assert_eq!(harness.store.space_parts().versions, walked(&harness, KeyRange::all()));
    }
    harness.done(Command::Auth(permit("letters", before("b", "d"), KeyAccess::Write)));
    let space = Some(walked(&harness, before("a", "d")));
    assert_eq!(harness.store.role_space("letters"), space);
    let restored = restore(&chunks(&mut harness.store, 500)).expect("is whole");
    assert_eq!((restored.role_space("letters"), restored.hash()), (space, harness.store.hash()));
    harness.done(limit("letters", RoleLimit::Space, None));
    assert_eq!(harness.store.role_space("letters"), None);
}

#[test]
fn the_users_of_a_role_share_its_leases_and_root_ends_those_of_one_user() {
    let mut harness = shared();
    harness.done(Command::Auth(grant("bob", "letters")));
    harness.done(limit("letters", RoleLimit::Leases, Some(3)));
    let leases = ["ann", "ann", "bob"].map(|user| granted(&mut harness, user));
    harness.done(put_leased("a", "", leases[0]));
    assert_eq!(limit_of(run_as(&mut harness, "bob", GRANT)), Some("role_leases"));
    let expire = Command::Site(Box::new(SiteCommand::ExpireLeasesOf("ann".to_owned())));
    assert_eq!(run_as(&mut harness, "root", expire), Ok(Outcome::LeaseRevoked { deleted: 2 }));
    harness.done(Command::Tick);
    assert_eq!(
        (harness.get("a"), Vec::from_iter(harness.store.lease_ids_from(0, None))),
        (None, vec![leases[2]])
    );
    assert_eq!(limit_of(run_as(&mut harness, "bob", GRANT)), None);
}

#[test]
fn leaked_leases_leave_room_for_keys_and_for_the_leases_of_others() {
    let mut harness = with_quota(1 << 20);
    let max = harness.store.leases_max();
    let leaked =
        (0..=max).take_while(|_| run_as(&mut harness, "ann", GRANT).is_ok()).count() as u64;
    assert_eq!(leaked, max - max / 10);
    assert_eq!(harness.store.user_at_share(max), Some(("ann", "leases")));
    for (user, command) in [("bob", GRANT), ("root", GRANT), ("bob", put("x", "1"))] {
        assert_eq!(limit_of(run_as(&mut harness, user, command)), None);
    }
}

#[test]
fn one_user_cannot_use_up_the_idempotency_keys_of_others() {
    let mut harness = with_quota(1 << 20);
    harness.put("a", &"v".repeat(20_000));
    let mut keys = (0..).map(|number| Origin::Key(bytes(&format!("key {number}"))));
    let mut keyed =
        |user, command| run_keyed(&mut harness, user, keys.next().expect("is endless"), command);
    let large = || {
        Command::Txn(txn(
            vec![],
            vec![Operation::Range(RangeQuery::new(single("a"))), op_put("b", "")],
            vec![],
        ))
    };
    let refusal = (0..100).find_map(|_| keyed("ann", large()).err());
    assert_matches!(refusal, Some(Refusal::IdempotencyTableFull { .. }));
    assert_matches!(keyed("bob", put("x", "1")), Ok(_));
    assert_matches!(keyed("root", Command::Auth(add_role("new"))), Ok(_));
}

/// One of the commands that change what a user or a role holds.
fn drawn(harness: &TestStore, kind: u8, number: u64) -> Command {
    let key = |number: u64| format!("{}{}", ["a", "b", "x"][usize::from(kind) % 3], number % 40);
    let lease = harness.store.lease_ids_from(number << 56, None).next().unwrap_or(0);
    match kind {
        0 => GRANT,
        1 => Command::LeaseRevoke { id: lease },
        2 => put_leased(&key(number), "v", lease),
        3 => delete(before(&key(number), "y")),
        4 => Command::Compact { revision: harness.store.revision().saturating_sub(number % 9) },
        5 => Command::SessionOpen,
        6 => limit("letters", RoleLimit::Space, Some(number * 200).filter(|max| *max > 5_000)),
        _ => Command::Txn(txn(
            vec![],
            (number..number + 30).map(|it| op_put(&key(it), "value")).collect(),
            vec![],
        )),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// These figures decide whether an entry is refused, and no hash covers them.
    #[test]
    fn a_node_that_prepares_deletions_and_loads_snapshots_counts_like_any_other(
        steps in vec((0..12_u8, 0..256_u64, 0..4_u8, any::<bool>()), 1..60),
    ) {
        let (mut plain, mut other) = (shared(), shared().store);
        let (mut session, everything) = (0, comparing(&[KeyRange::all()]));
        for ((kind, number, origin, reloads), step) in steps.into_iter().zip(1..) {
            let origin = match origin {
                0 => Origin::Key(bytes(&number.to_string())),
                1 => Origin::Session { session, number: step, lowest_awaited: step / 2 },
                _ => Origin::Unnumbered,
            };
            let entry = envelope(step * 20_000, Proposal {
                principal: if number % 4 == 0 { "bob" } else { "ann" }.to_owned(),
                auth_revision: plain.store.auth().revision(),
                origin,
                ..Proposal::unattributed(drawn(&plain, kind, number))
            });
            let applied = plain.store.apply(entry.clone(), TERM);
            if let Ok(Outcome::SessionOpened { session: opened }) = applied.result {
                session = opened;
            }
            let on_other = match other.prepare(&entry, TERM, 3) {
                None => other.apply(entry, TERM),
                Some(mut prepared) => {
                    while other.prepare_next(&mut prepared, 7) {}
                    other.apply_prepared(entry, TERM, prepared)
                }
            };
            if reloads {
                other = restore(&chunks(&mut other, 900)).expect("is whole");
            }
            let counted = |store: &Store| {
                (store.role_space("letters"), store.holdings(), store.visits_of(&everything, 999))
            };
            prop_assert_eq!((on_other.result, counted(&other)), (applied.result, counted(&plain.store)));
        }
    }
}

/// A store of this format with one key more below `k` than a transaction may visit.
fn crowded(format: u64) -> TestStore {
    let mut harness = TestStore::new();
    harness.done(Command::RaiseFormat { format });
    for number in 0..=TXN_VISITS_MAX {
        harness.put(&format!("k{number:05}"), "");
    }
    harness
}

fn comparing(ranges: &[KeyRange]) -> Txn {
    let compare = |range: &KeyRange| Compare {
        range: range.clone(),
        relation: Relation::Greater,
        operand: Operand::ModRevision(0),
    };
    txn(ranges.iter().map(compare).collect(), vec![op_put("done", "")], vec![])
}

#[test]
fn a_transaction_may_visit_the_stated_number_of_keys_and_no_more() {
    let mut harness = crowded(LIMITS_FORMAT);
    let (all, half) = (before("k", "l"), before("k", "k25001"));
    let nested = txn(vec![], vec![], vec![Operation::Txn(comparing(&[half.clone(), half]))]);
    let count = Operation::Range(RangeQuery { count_only: true, ..RangeQuery::new(all.clone()) });
    let counting = |times| {
        txn(vec![], [vec![count.clone(); times], vec![op_put("done", "")]].concat(), vec![])
    };
    let overlapping = txn(vec![], vec![op_delete(all.clone()), op_delete(all.clone())], vec![]);
    for refused in [comparing(&[all]), nested, counting(10), overlapping] {
        assert_eq!(
            harness.run(Command::Txn(refused)),
            Err(Refusal::TooManyVisits { limit: TXN_VISITS_MAX })
        );
    }
    assert_eq!(harness.get("done"), None);
    harness.done(Command::Txn(counting(9)));
    harness.done(Command::Txn(comparing(&[before("k00001", "l")])));
}

#[test]
fn the_guard_of_a_lock_and_the_deletion_of_a_prefix_are_not_counted() {
    let mut harness = crowded(LIMITS_FORMAT);
    let token = harness.get("k50000").expect("exists").create_revision;
    let deleting = txn(vec![], vec![op_delete(before("k", "l")), op_put("done", "")], vec![]);
    harness.done(Command::Txn(deleting.guarded(before("k", "l"), token)));
    assert_eq!(harness.keys_at(0), ["done"]);
}

#[test]
fn an_entry_of_an_earlier_format_visits_any_number_of_keys() {
    let mut harness = crowded(LIMITS_FORMAT - 1);
    harness.done(Command::Txn(comparing(&[before("k", "l")])));
    assert!(harness.get("done").is_some());
}
