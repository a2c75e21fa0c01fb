//! A small history of a store for the seeds, and the use of what a target has decoded.

use bytes::Bytes;
use mainstay_kv::{
    AuthCommand, ClockStamp, Command, Delete, ENVELOPE_FORMAT, Envelope, KeyRange, Origin,
    Proposal, Put, RangeQuery, SETTINGS_FORMAT, Store, StoreRestorer,
};
use mainstay_storage::{Identity, LogEntry};

pub(crate) const IDENTITY: Identity = Identity { cluster_id: 1, node_id: 1, epoch: 1 };

pub(crate) fn envelope(command: Command) -> Envelope {
    let (stamp, proposal) = (ClockStamp { term: 1, time_ms: 1 }, Proposal::by_system(command));
    Envelope { format: ENVELOPE_FORMAT, epoch: 1, stamp, wall_ms: 1, proposal }
}

/// Entries that fill the tables of keys, leases, sessions, idempotency keys and users.
pub(crate) fn entries() -> Vec<LogEntry> {
    let put = |key: &'static str, lease| {
        let (key, value) = (Bytes::from(key), Some(Bytes::from("value")));
        envelope(Command::Put(Put { key, value, lease: Some(lease), want_previous: false }))
    };
    let mut keyed = put("c", 0);
    keyed.proposal.origin = Origin::Key("once".into());
    let delete = Delete { range: KeyRange::key("c".into()), want_previous: true };
    let envelopes = [
        envelope(Command::RaiseFormat { format: SETTINGS_FORMAT }),
        envelope(Command::LeaseGrant { id: 7, ttl_ms: 60_000 }),
        put("a", 0),
        put("b", 7),
        put("a", 7),
        keyed,
        envelope(Command::SessionOpen),
        envelope(Command::Delete(delete)),
        envelope(Command::Compact { revision: 3 }),
        envelope(Command::Auth(AuthCommand::AddUser { name: "root".into(), password: None })),
    ];
    let entry = |(envelope, index): (&Envelope, u64)| LogEntry {
        index,
        term: 1,
        payload: envelope.to_bytes().expect("is encoded"),
    };
    envelopes.iter().zip(0..).map(entry).collect()
}

/// The store after those of `entries` that hold an envelope.
pub(crate) fn replayed(entries: &[LogEntry]) -> Store {
    let mut store = Store::new();
    for entry in entries {
        if let Ok(envelope) = Envelope::from_bytes(&entry.payload) {
            store.apply(envelope, entry.term);
        }
    }
    store
}

pub(crate) fn chunks(store: &mut Store) -> Vec<Bytes> {
    let mut walk = store.snapshot_begin();
    let chunks = std::iter::from_fn(|| store.snapshot_next(&mut walk, 64 * 1024)).collect();
    drop(store.snapshot_end(walk));
    chunks
}

/// Restores a store from the chunks of a snapshot, and uses it; returns whether they were valid.
pub(crate) fn restores(chunks: &[Bytes]) -> bool {
    let mut restore = StoreRestorer::new();
    if chunks.iter().any(|chunk| restore.push(chunk).is_err()) {
        return false;
    }
    let Ok(mut store) = restore.finish() else { return false };
    store.apply(envelope(Command::Tick), 1);
    store.range(&RangeQuery::new(KeyRange::all())).is_ok() && !self::chunks(&mut store).is_empty()
}
