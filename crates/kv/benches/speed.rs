//! The cost of applying one entry: puts of 16-byte keys and 256-byte values into stores of 100,000
//! and 1,000,000 keys, including hash and session check. Also common reads.
//!
//! Run `cargo bench -p mainstay-kv`; the project's stated figures are `put/100000/1` and
//! `put/100000/100`. Envelopes are created in rounds of 100 right before they are applied, as a
//! node decodes them. The median round counts, which excludes most interference by other processes.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use mainstay_kv::{
    AUTH_FORMAT, AuthCommand, ClockStamp, Command, ENVELOPE_FORMAT, Envelope, KeyRange, Origin,
    Outcome, Proposal, Put, RangeQuery, SETTINGS_FORMAT, SortOrder, SortTarget, Store,
    auth::{KeyAccess, Permission},
};

/// The allocator of the released binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEY_COUNTS: [u64; 2] = [100_000, 1_000_000];
const VALUE_LEN: usize = 256;
const TERM: u64 = 1;

/// The number of calls that are timed together.
const ROUND: u64 = 100;

/// The number of puts after which the history is compacted, to bound its growth.
const HISTORY_MAX: u64 = 100_000;

/// A store under load, with its counters.
struct LoadedStore {
    store: Store,
    keys: u64,
    session: u64,
    number: u64,
    random: u64,
}

impl LoadedStore {
    fn new(keys: u64) -> Self {
        let mut store = Store::new();
        let opened = store.apply(envelope(Origin::Unnumbered, Command::SessionOpen), TERM);
        let Ok(Outcome::SessionOpened { session }) = opened.result else {
            panic!("the first session is opened")
        };
        for number in 0..keys {
            // Keys are added in a scattered order, as from many clients.
            let put = put(key(number * 618_033 % keys));
            store.apply(envelope(Origin::Unnumbered, put), TERM);
        }
        Self { store, keys, session, number: 0, random: 1 }
    }

    fn random_key(&mut self) -> Bytes {
        // Marsaglia's xorshift: cheap and reproducible.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        key(self.random % self.keys)
    }

    fn numbered_put(&mut self) -> Envelope {
        self.number += 1;
        let (session, number) = (self.session, self.number);
        let origin = Origin::Session { session, number, lowest_awaited: number };
        let key = self.random_key();
        envelope(origin, put(key))
    }

    fn forget_history(&mut self) {
        let revision = self.store.revision();
        self.store.apply(envelope(Origin::Unnumbered, Command::Compact { revision }), TERM);
        while self.store.next_deadline_ms() == Some(0) {
            self.store.apply(envelope(Origin::Unnumbered, Command::Tick), TERM);
        }
    }
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("key-{number:012}"))
}

fn put(key: Bytes) -> Command {
    let value = Some(Bytes::from(vec![b'v'; VALUE_LEN]));
    Command::Put(Put { key, value, lease: Some(0), want_previous: false })
}

fn envelope(origin: Origin, command: Command) -> Envelope {
    Envelope {
        format: ENVELOPE_FORMAT,
        epoch: 1,
        stamp: ClockStamp { term: TERM, time_ms: 1 },
        wall_ms: 1,
        proposal: Proposal { origin, ..Proposal::unattributed(command) },
    }
}

/// The time of `calls` calls, extrapolated from the median round of `each` calls; `round` runs one
/// round and returns its duration.
fn time(calls: u64, each: u64, mut round: impl FnMut() -> Duration) -> Duration {
    let rounds = calls.div_ceil(each);
    let mut times: Vec<Duration> = (0..rounds).map(|_| round()).collect();
    times.sort_unstable();
    let nanoseconds = times[times.len() / 2].as_nanos() * u128::from(calls) / u128::from(each);
    Duration::from_nanos(u64::try_from(nanoseconds).expect("a benchmark ends within centuries"))
}

/// Puts are applied in batches of `batch`, as a node does with the entries available.
fn time_puts(load: &mut LoadedStore, puts: u64, batch: u64) -> Duration {
    time(puts, ROUND, || {
        let envelopes: Vec<Envelope> = (0..ROUND).map(|_| load.numbered_put()).collect();
        #[expect(clippy::disallowed_methods, reason = "a benchmark measures time")]
        let start = Instant::now();
        if batch == ROUND {
            load.store.read_ahead(envelopes.iter().map(|envelope| &envelope.proposal.command));
        }
        for envelope in envelopes {
            black_box(load.store.apply(envelope, TERM));
        }
        let time = start.elapsed();
        if load.number.is_multiple_of(HISTORY_MAX) {
            load.forget_history();
        }
        time
    })
}

fn time_reads(reads: u64, each: u64, mut read: impl FnMut()) -> Duration {
    time(reads, each, || {
        #[expect(clippy::disallowed_methods, reason = "a benchmark measures time")]
        let start = Instant::now();
        (0..each).for_each(|_| read());
        start.elapsed()
    })
}

fn puts(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("put");
    group.sample_size(20);
    for keys in KEY_COUNTS {
        let mut load = LoadedStore::new(keys);
        for batch in [1, ROUND] {
            group.bench_function(BenchmarkId::new(keys.to_string(), batch), |bencher| {
                bencher.iter_custom(|iterations| time_puts(&mut load, batch * iterations, batch));
            });
        }
    }
    group.finish();
}

fn reads(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("read");
    group.sample_size(20);
    for keys in KEY_COUNTS {
        let mut load = LoadedStore::new(keys);
        group.bench_function(BenchmarkId::new("get", keys), |bencher| {
            bencher.iter_custom(|iterations| {
                time_reads(iterations, ROUND, || {
                    let query = RangeQuery::new(KeyRange::key(load.random_key()));
                    let _ = black_box(load.store.range(&query));
                })
            });
        });
        let prefix = KeyRange::prefix(Bytes::from_static(b"key-"));
        let limited = RangeQuery { limit: 100, ..RangeQuery::new(prefix.clone()) };
        let counted = RangeQuery { count_only: true, ..RangeQuery::new(prefix.clone()) };
        let oldest = RangeQuery {
            limit: 1,
            order: SortOrder::Ascend,
            target: SortTarget::CreateRevision,
            ..RangeQuery::new(prefix)
        };
        // Finding the oldest reads all keys.
        let queries = [("page", limited, ROUND), ("count", counted, ROUND), ("oldest", oldest, 1)];
        for (name, query, each) in queries {
            group.bench_function(BenchmarkId::new(name, keys), |bencher| {
                bencher.iter_custom(|iterations| {
                    time_reads(iterations, each, || drop(black_box(load.store.range(&query))))
                });
            });
        }
        let last = load.store.revision();
        group.bench_function(BenchmarkId::new("changes", keys), |bencher| {
            bencher.iter_custom(|iterations| {
                time_reads(iterations, ROUND, || {
                    let _ = black_box(load.store.changes(last - 99, usize::MAX));
                })
            });
        });
    }
    group.finish();
}

/// The check whether a user with 100 roles may write a key.
fn permissions(criterion: &mut Criterion) {
    let mut store = Store::new();
    let mut run = |command| {
        store.apply(envelope(Origin::Unnumbered, command), TERM).result.expect("is applied");
    };
    run(Command::RaiseFormat { format: AUTH_FORMAT });
    run(Command::Auth(AuthCommand::AddUser { name: "ann".to_owned(), password: None }));
    for number in 0..100 {
        let role = format!("role-{number}");
        let range = KeyRange::prefix(key(number));
        let permission = Permission { range, access: KeyAccess::ReadWrite };
        for command in [
            AuthCommand::AddRole { name: role.clone() },
            AuthCommand::GrantPermission { role: role.clone(), permission },
            AuthCommand::GrantRole { user: "ann".to_owned(), role },
        ] {
            run(Command::Auth(command));
        }
    }
    let grants = store.auth().grants("ann").expect("was added");
    let wanted = key(70);
    criterion.bench_function("permission/100 roles", |bencher| {
        bencher.iter(|| grants.may_write_key(black_box(&wanted)));
    });
}

/// A role is added and deleted beside 10 and beside 9,999 users and roles, while a reader holds the
/// state before each change.
fn user_changes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("add and delete a role");
    for count in [10, 9_999] {
        let mut store = Store::new();
        let mut run = |command| {
            let held = std::sync::Arc::clone(store.auth());
            store.apply(envelope(Origin::Unnumbered, command), TERM).result.expect("is applied");
            held
        };
        run(Command::RaiseFormat { format: SETTINGS_FORMAT });
        for name in (0..count).map(|number| format!("tenant-{number}")) {
            run(Command::Auth(AuthCommand::AddUser { name: name.clone(), password: None }));
            run(Command::Auth(AuthCommand::AddRole { name: name.clone() }));
            run(Command::Auth(AuthCommand::GrantRole { user: name.clone(), role: name }));
        }
        group.bench_function(BenchmarkId::from_parameter(count), |bencher| {
            bencher.iter(|| {
                run(Command::Auth(AuthCommand::AddRole { name: "new".to_owned() }));
                run(Command::Auth(AuthCommand::DeleteRole { name: "new".to_owned() }))
            });
        });
    }
    group.finish();
}

criterion_group!(benches, puts, reads, permissions, user_changes);
criterion_main!(benches);
