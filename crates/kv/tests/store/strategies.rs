//! Random histories: what proptest generates, and how it becomes envelopes.

use std::collections::BTreeMap;

use bytes::Bytes;
use mainstay_kv::{
    ClockStamp, Command, Compare, Delete, ENVELOPE_FORMAT, Envelope, Import, ImportedLease,
    KeyRange, KeyValue, Operand, Operation, Origin, Proposal, Put, RangeEnd, RangeQuery, Relation,
    SETTINGS_FORMAT, Settings, SortOrder, SortTarget, Txn,
};
use proptest::{collection::vec, option, prelude::*, sample::select};

use crate::harness::TERM;

/// One generated entry; references to earlier entries are resolved later.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    what: Action,
    elapsed_ms: u64,
    /// The entry has the stamp of a deposed leader.
    stale: bool,
}

#[derive(Debug, Clone)]
enum Action {
    New {
        sender: Sender,
        command: Command,
    },
    /// Repeats an earlier proposal of this history.
    Again(usize),
    /// So many writes of a few keys that freeing them takes more than one entry.
    Burst(usize),
}

#[derive(Debug, Clone)]
enum Sender {
    Nobody,
    /// The n-th opened session, if there is one.
    Session {
        nth: usize,
        number: u64,
        lowest_awaited: u64,
    },
    Key {
        principal: &'static str,
        key: Bytes,
    },
}

/// Turns steps into envelopes; both stores of a comparison get the same ones.
#[derive(Default)]
pub(crate) struct EnvelopeFactory {
    time_ms: u64,
    proposals: Vec<Proposal>,
    sessions: Vec<u64>,
}

impl EnvelopeFactory {
    /// The envelopes of a step, with the terms of their entries. `sequence` is the sequence of the
    /// first.
    pub(crate) fn entries(&mut self, step: &Step, sequence: u64) -> Vec<(Envelope, u64)> {
        self.time_ms += step.elapsed_ms;
        let proposals = match &step.what {
            Action::Again(at) if !self.proposals.is_empty() => {
                vec![self.proposals[at % self.proposals.len()].clone()]
            }
            Action::Again(_) => vec![Proposal::unattributed(Command::Tick)],
            Action::New { sender, command } => vec![self.proposal(sender, command)],
            Action::Burst(count) => (0..*count).map(burst_put).collect(),
        };
        if proposals[0].command == Command::SessionOpen {
            self.sessions.push(sequence);
        }
        self.proposals.push(proposals[0].clone());
        let term = if step.stale { TERM - 1 } else { TERM };
        let stamp = ClockStamp { term, time_ms: self.time_ms };
        let envelope = |proposal| Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp,
            wall_ms: self.time_ms,
            proposal,
        };
        proposals.into_iter().map(|proposal| (envelope(proposal), TERM)).collect()
    }

    fn proposal(&self, sender: &Sender, command: &Command) -> Proposal {
        let plain = Proposal::unattributed(command.clone());
        match sender {
            Sender::Nobody => plain,
            Sender::Session { nth, number, lowest_awaited } => {
                let session =
                    self.sessions.get(nth % (self.sessions.len() + 1)).copied().unwrap_or(999_999);
                let (number, lowest_awaited) = (*number, *lowest_awaited);
                let origin = Origin::Session { session, number, lowest_awaited };
                Proposal { origin, ..plain }
            }
            Sender::Key { principal, key } => Proposal {
                principal: (*principal).to_owned(),
                origin: Origin::Key(key.clone()),
                ..plain
            },
        }
    }
}

fn burst_put(number: usize) -> Proposal {
    let key = Bytes::from(format!("burst{}", number % 9));
    let value = Some(Bytes::from(number.to_string()));
    Proposal::unattributed(Command::Put(Put { key, value, lease: Some(0), want_previous: false }))
}

pub(crate) fn steps(count: usize) -> impl Strategy<Value = Vec<Step>> {
    vec(step(), 1..count)
}

fn step() -> impl Strategy<Value = Step> {
    let what = prop_oneof![
        30 => (sender(), command()).prop_map(|(sender, command)| Action::New { sender, command }),
        3 => any::<usize>().prop_map(Action::Again),
        1 => (60..200_usize).prop_map(Action::Burst),
    ];
    let elapsed_ms = prop_oneof![4 => Just(0), 4 => 1..40_u64, 1 => 100..2_000_u64];
    (what, elapsed_ms, proptest::bool::weighted(0.05)).prop_map(|(what, elapsed_ms, stale)| Step {
        what,
        elapsed_ms,
        stale,
    })
}

fn sender() -> impl Strategy<Value = Sender> {
    prop_oneof![
        6 => Just(Sender::Nobody),
        2 => (0..4_usize, 0..9_u64, 0..5_u64).prop_map(|(nth, number, lowest_awaited)| {
            Sender::Session { nth, number, lowest_awaited }
        }),
        1 => (select(vec!["", "ann", "bob"]), select(vec!["", "k1", "k2", "k3"])).prop_map(
            |(principal, key)| Sender::Key { principal, key: Bytes::from_static(key.as_bytes()) }
        ),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    let ttl_ms = prop_oneof![5 => 0..300_u64, 1 => Just(u64::MAX)];
    prop_oneof![
        16 => put().prop_map(Command::Put),
        5 => delete().prop_map(Command::Delete),
        10 => txn(2).prop_map(Command::Txn),
        3 => revision().prop_map(|revision| Command::Compact { revision }),
        4 => (1..6_u64, ttl_ms).prop_map(|(id, ttl_ms)| Command::LeaseGrant { id, ttl_ms }),
        1 => (1..6_u64).prop_map(|id| Command::LeaseRevoke { id }),
        2 => vec(1..6_u64, 0..4).prop_map(|ids| Command::LeaseKeepAlive { ids }),
        2 => Just(Command::SessionOpen),
        2 => Just(Command::Tick),
        1 => settings().prop_map(Command::Configure),
        1 => (1..=SETTINGS_FORMAT).prop_map(|format| Command::RaiseFormat { format }),
        1 => import_step().prop_map(Command::Import),
    ]
}

/// A step generated without knowledge of the store; few are accepted.
fn import_step() -> impl Strategy<Value = Import> {
    prop_oneof![
        1 => (0..3_u64).prop_map(|source| Import::Begin { source }),
        2 => vec(key(), 0..3).prop_map(|keys| Import::Forget { keys }),
        2 => (vec(1..6_u64, 0..2), vec((0..6_u64, 0..90_u64), 0..3)).prop_map(
            |(ended, granted)| Import::Leases { ended, granted: imported_leases(granted) }
        ),
        2 => (0..9_u64, 0..12_u64)
            .prop_map(|(after_revision, revision)| Import::End { after_revision, revision }),
    ]
}

fn imported_leases(rows: Vec<(u64, u64)>) -> Vec<ImportedLease> {
    rows.into_iter().map(|(id, ttl_ms)| ImportedLease { id, ttl_ms }).collect()
}

/// A whole import into a store at revision 1, as an importer would send it, with other commands in
/// between and occasional errors.
pub(crate) fn import() -> impl Strategy<Value = Vec<Command>> {
    let lease = prop_oneof![3 => Just(0), 2 => 1..5_u64];
    let pair = (any_key(), value(), lease, 0..3_u64, (0..30_u64, 0..6_u64));
    let steps = vec((vec(pair, 0..4), option::weighted(0.4, command()), vec(key(), 0..2)), 0..8);
    let leases = vec((1..5_u64, 1..300_u64), 0..5);
    (leases, steps, 0..20_u64, proptest::bool::weighted(0.1)).prop_map(
        |(leases, steps, rest, is_lost)| {
            let granted = imported_leases(leases);
            let mut commands = vec![
                Command::RaiseFormat { format: 2 },
                Command::Import(Import::Begin { source: 7 }),
                Command::Import(Import::Leases { ended: vec![], granted }),
            ];
            let mut revision = 1;
            for (rows, between, forgotten) in steps {
                let after_revision = revision;
                let pairs = rows.into_iter().enumerate().map(|(at, row)| {
                    let (key, value, lease, gap, (age, version)) = row;
                    revision += if at == 0 { gap.max(1) } else { gap };
                    let create_revision = revision.saturating_sub(age).max(1);
                    let version = (version + 1).min(revision);
                    KeyValue { key, value, create_revision, mod_revision: revision, version, lease }
                });
                let pairs = pairs.collect();
                commands.push(Command::Import(Import::Pairs { after_revision, pairs }));
                commands.extend(between);
                commands.push(Command::Import(Import::Forget { keys: forgotten }));
            }
            if !is_lost {
                let end = Import::End { after_revision: revision, revision: revision + rest };
                commands.push(Command::Import(end));
            }
            commands
        },
    )
}

/// An import that follows a source: new versions, deletions and compactions, which mostly fit the
/// keys that the steps before have left.
pub(crate) fn following_import() -> impl Strategy<Value = Vec<Command>> {
    let lease = prop_oneof![3 => Just(0), 2 => 1..5_u64];
    let rarely = |probability| proptest::bool::weighted(probability);
    let event = (key(), value(), lease, 0..2_u64, (rarely(0.3), rarely(0.01)));
    let extras = (option::weighted(0.3, 0..9_u64), option::weighted(0.1, key()));
    let steps = vec((vec(event, 0..5), extras, option::weighted(0.2, import_step())), 0..12);
    (steps, 0..9_u64).prop_map(|(steps, end)| {
        let granted = imported_leases((1..5).map(|id| (id, 100)).collect());
        let mut all =
            vec![Import::Begin { source: 7 }, Import::Leases { ended: Vec::new(), granted }];
        let (mut revision, mut present) = (1, BTreeMap::new());
        for (events, (compaction, forgotten), between) in steps {
            let (after_revision, mut pairs) = (revision, Vec::new());
            for (key, value, lease, gap, (deletes, is_wrong)) in events {
                let repeats = pairs.iter().any(|pair: &KeyValue| pair.key == key) && !is_wrong;
                revision += if pairs.is_empty() || repeats { 1 } else { gap };
                let before = present.remove(&key);
                if deletes && (before.is_some() || is_wrong) {
                    pairs.push(Import::deletion(key, revision));
                    continue;
                }
                let (create_revision, version) = before.unwrap_or((revision, 0));
                let (mod_revision, version) = (revision, version + 1 + u64::from(is_wrong));
                present.insert(key.clone(), (create_revision, version));
                pairs.push(KeyValue { key, value, create_revision, mod_revision, version, lease });
            }
            if let Some(offset) = compaction {
                let target = (revision + offset).saturating_sub(6);
                revision = revision.max(target);
                pairs.push(Import::compaction(target));
            }
            all.push(Import::Pairs { after_revision, pairs });
            all.extend(between);
            if let Some(key) = forgotten {
                present.remove(&key);
                all.push(Import::Forget { keys: vec![key] });
            }
        }
        let end = (revision + end).saturating_sub(7);
        all.push(Import::End { after_revision: revision, revision: end });
        let raise = Command::RaiseFormat { format: 4 };
        std::iter::once(raise).chain(all.into_iter().map(Command::Import)).collect()
    })
}

fn settings() -> impl Strategy<Value = Settings> {
    let quota_bytes = prop_oneof![Just(1_500_u64), Just(8_000), Just(1_000_000)];
    let read_only = proptest::bool::weighted(0.2);
    let ttls_ms = (50..400_u64, 50..400_u64, 1..60_u64);
    (quota_bytes, ttls_ms, 3..9_u64, read_only).prop_map(
        |(quota_bytes, ttls_ms, operations, read_only)| {
            let (session_ttl_ms, idempotency_ttl_ms, lease_ttl_ms_min) = ttls_ms;
            Settings {
                read_only,
                quota_bytes,
                session_ttl_ms,
                idempotency_ttl_ms,
                lease_ttl_ms_min,
                txn_operations_max: operations,
                key_bytes_max: 40,
                value_bytes_max: 9_000,
                ..Settings::default()
            }
        },
    )
}

/// Few keys, so that they collide: short ones, one longer than the inline limit, the empty key, and
/// one that is too long.
fn key() -> impl Strategy<Value = Bytes> {
    const LONG: &[u8] = b"a/long/key/that/has/a/block/of/its/own";
    prop_oneof![
        12 => select(vec!["a", "ab", "b", "ba", "c", "\u{7f}"])
            .prop_map(|key| Bytes::from_static(key.as_bytes())),
        2 => Just(Bytes::from_static(LONG)),
        1 => Just(Bytes::from_static(b"a\0")),
    ]
}

fn any_key() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        30 => key(),
        1 => Just(Bytes::new()),
        1 => Just(Bytes::from(vec![b'x'; 9_000])),
    ]
}

pub(crate) fn key_range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        6 => any_key().prop_map(KeyRange::key),
        4 => (key(), key()).prop_map(|(start, end)| {
            KeyRange { start, end: RangeEnd::Before(end) }
        }),
        2 => key().prop_map(KeyRange::prefix),
        1 => key().prop_map(|start| KeyRange { start, end: RangeEnd::Unbounded }),
        1 => Just(KeyRange::all()),
    ]
}

fn value() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        8 => select(vec!["", "x", "y", "z"]).prop_map(|value| Bytes::from_static(value.as_bytes())),
        3 => (20..40_usize).prop_map(|len| Bytes::from(vec![b'v'; len])),
        1 => Just(Bytes::from(vec![b'w'; 5_000])),
    ]
}

fn put() -> impl Strategy<Value = Put> {
    let lease = prop_oneof![5 => Just(Some(0)), 4 => (1..6_u64).prop_map(Some), 1 => Just(None)];
    (any_key(), option::weighted(0.9, value()), lease, any::<bool>())
        .prop_map(|(key, value, lease, want_previous)| Put { key, value, lease, want_previous })
}

fn delete() -> impl Strategy<Value = Delete> {
    (key_range(), any::<bool>()).prop_map(|(range, want_previous)| Delete { range, want_previous })
}

pub(crate) fn txn(depth: u32) -> BoxedStrategy<Txn> {
    (vec(compare(), 0..3), operations(depth), operations(depth))
        .prop_map(|(compares, success, failure)| Txn { compares, success, failure })
        .boxed()
}

fn operations(depth: u32) -> BoxedStrategy<Vec<Operation>> {
    let leaf = prop_oneof![
        2 => query().prop_map(Operation::Range),
        4 => put().prop_map(Operation::Put),
        2 => delete().prop_map(Operation::Delete),
    ];
    if depth == 0 {
        return vec(leaf, 0..3).boxed();
    }
    let operation = prop_oneof![
        7 => leaf,
        1 => txn(depth - 1).prop_map(Operation::Txn),
    ];
    vec(operation, 0..4).boxed()
}

fn compare() -> impl Strategy<Value = Compare> {
    let relation =
        select(vec![Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual]);
    let operand = prop_oneof![
        (0..4_i64).prop_map(Operand::Version),
        (-1..30_i64).prop_map(Operand::CreateRevision),
        (-1..30_i64).prop_map(Operand::ModRevision),
        (0..6_i64).prop_map(Operand::Lease),
        value().prop_map(Operand::Value),
    ];
    (key_range(), relation, operand).prop_map(|(range, relation, operand)| Compare {
        range,
        relation,
        operand,
    })
}

pub(crate) fn revision() -> impl Strategy<Value = u64> {
    prop_oneof![3 => Just(0), 4 => 1..60_u64, 2 => 60..400_u64]
}

pub(crate) fn query() -> impl Strategy<Value = RangeQuery> {
    let order = select(vec![SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
    let target = select(vec![
        SortTarget::Key,
        SortTarget::Version,
        SortTarget::CreateRevision,
        SortTarget::ModRevision,
        SortTarget::Value,
    ]);
    let limit = prop_oneof![2 => Just(0), 3 => 1..5_u64, 1 => Just(u64::MAX)];
    let bound = || prop_oneof![6 => Just(0), 1 => 1..40_u64];
    let flags = (proptest::bool::weighted(0.2), proptest::bool::weighted(0.1));
    let bounds = (bound(), bound(), bound(), bound());
    (key_range(), revision(), limit, order, target, flags, bounds).prop_map(
        |(range, revision, limit, order, target, (keys_only, count_only), bounds)| RangeQuery {
            range,
            revision,
            limit,
            order,
            target,
            keys_only,
            count_only,
            min_mod_revision: bounds.0,
            max_mod_revision: bounds.1,
            min_create_revision: bounds.2,
            max_create_revision: bounds.3,
        },
    )
}
