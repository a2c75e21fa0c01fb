//! What a client has done in the last seconds, and with which keys.
//!
//! Counts are kept for each second in a ring, which is cleared when it is written. So an idle
//! client costs no time.

use std::{net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;

/// The whole seconds that rates cover, in addition to the present one.
pub(super) const WINDOW_SECONDS: u64 = SLOTS as u64 - 1;
const SLOTS: usize = 10;

/// The keys that are remembered, and the bytes of each.
const SAMPLES: usize = 8;
const SAMPLE_BYTES_MAX: usize = 96;

/// After the first requests of a second, the key of one in this many is remembered. It is a prime,
/// so that a client's short cycle of requests is not always met at the same point.
const SAMPLE_EVERY: u64 = 31;

/// The addresses of a user that are remembered.
const ADDRESSES_MAX: usize = 8;

/// About as costly as one request: so many bytes, keys of a scan, open watches, or bytes of
/// responses in memory.
const BYTES_PER_REQUEST: u64 = 8_192;
const KEYS_PER_REQUEST: u64 = 200;
const WATCHES_PER_REQUEST: u64 = 10;
const HELD_BYTES_PER_REQUEST: u64 = 16_384;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counter {
    Reads,
    Writes,
    ReceivedBytes,
    SentBytes,
    /// Keys that long reads and costly transactions have visited.
    ScannedKeys,
    Refusals,
}

const COUNTERS: usize = Counter::Refusals as usize + 1;

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// By second, modulo the length.
    slots: [[u64; COUNTERS]; SLOTS],
    /// The last second in which anything was counted.
    second: u64,
    samples: [Vec<u8>; SAMPLES],
    next_sample: usize,
    /// The newest first.
    addresses: Vec<IpAddr>,
}

/// The load that one client puts on one node. Rates are per second, over the last ten seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientLoad {
    /// The user, or the address.
    pub name: Arc<str>,
    /// Whether it is a user.
    pub is_user: bool,
    /// The addresses from which a user has connected last, the newest first.
    pub addresses: Vec<IpAddr>,
    /// The longest prefix up to a slash that most of its recent requests share; empty if there is
    /// none.
    pub prefix: Bytes,
    /// Reads and new watches.
    pub reads: u64,
    /// Writes and renewals of leases.
    pub writes: u64,
    /// Bytes from the client.
    pub received_bytes: u64,
    /// Bytes to the client.
    pub sent_bytes: u64,
    /// Keys that its long reads and costly transactions have visited.
    pub scanned_keys: u64,
    /// Requests that a limit or a missing permission has stopped.
    pub refusals: u64,
    /// Its open connections.
    pub connections: u64,
    /// Its open watches.
    pub watches: u64,
    /// The memory of responses that it has not received yet.
    pub response_bytes: u64,
}

impl ClientLoad {
    /// Its cost in requests per second, roughly, by which clients are ranked.
    #[must_use]
    pub const fn weight(&self) -> u64 {
        self.reads
            + self.writes
            + self.refusals
            + (self.received_bytes + self.sent_bytes) / BYTES_PER_REQUEST
            + self.scanned_keys / KEYS_PER_REQUEST
            + self.connections
            + self.watches / WATCHES_PER_REQUEST
            + self.response_bytes / HELD_BYTES_PER_REQUEST
    }
}

impl Activity {
    /// Adds to a counter; returns its count in this second.
    #[inline]
    pub(super) fn add(&mut self, second: u64, counter: Counter, amount: u64) -> u64 {
        if second > self.second {
            for passed in (self.second + 1..=second).take(SLOTS) {
                self.slots[slot(passed)] = [0; COUNTERS];
            }
            self.second = second;
        }
        let count = &mut self.slots[slot(self.second)][counter as usize];
        *count += amount;
        *count
    }

    #[inline]
    pub(super) fn add_request(&mut self, second: u64, counter: Counter, key: Option<&[u8]>) {
        let number = self.add(second, counter, 1);
        if let Some(key) =
            key.filter(|_key| number <= SAMPLES as u64 || number.is_multiple_of(SAMPLE_EVERY))
        {
            key[..key.len().min(SAMPLE_BYTES_MAX)].clone_into(&mut self.samples[self.next_sample]);
            self.next_sample = (self.next_sample + 1) % SAMPLES;
        }
    }

    pub(super) fn note_address(&mut self, address: IpAddr) {
        self.addresses.retain(|known| *known != address);
        self.addresses.truncate(ADDRESSES_MAX - 1);
        self.addresses.insert(0, address);
    }

    pub(super) const fn is_recent(&self, second: u64) -> bool {
        self.second + WINDOW_SECONDS >= second
    }

    /// The rates at `second` over `window`; the prefix and the addresses only `with_names`.
    pub(super) fn load(&self, second: u64, window: Duration, with_names: bool) -> ClientLoad {
        let rate = |counter: Counter| {
            let seconds = second.saturating_sub(WINDOW_SECONDS)..=self.second;
            per_second(seconds.map(|at| self.slots[slot(at)][counter as usize]).sum(), window)
        };
        ClientLoad {
            addresses: if with_names { self.addresses.clone() } else { Vec::new() },
            prefix: if with_names { self.common_prefix() } else { Bytes::new() },
            reads: rate(Counter::Reads),
            writes: rate(Counter::Writes),
            received_bytes: rate(Counter::ReceivedBytes),
            sent_bytes: rate(Counter::SentBytes),
            scanned_keys: rate(Counter::ScannedKeys),
            refusals: rate(Counter::Refusals),
            ..ClientLoad::default()
        }
    }

    fn common_prefix(&self) -> Bytes {
        let samples = || self.samples.iter().filter(|sample| !sample.is_empty());
        let prefixes = samples().flat_map(|key| (1..=key.len()).map(|len| &key[..len]));
        let is_common = |prefix: &&[u8]| {
            prefix.ends_with(b"/")
                && 2 * samples().filter(|key| key.starts_with(prefix)).count() > samples().count()
        };
        Bytes::copy_from_slice(
            prefixes.filter(is_common).max_by_key(|it| it.len()).unwrap_or_default(),
        )
    }
}

/// A count as a rate, rounded up so that a rare event still shows.
pub(crate) fn per_second(count: u64, window: Duration) -> u64 {
    count.saturating_mul(1_000).div_ceil(mainstay_world::whole_ms(window).max(1))
}

fn slot(second: u64) -> usize {
    usize::try_from(second % SLOTS as u64).expect("is below the number of slots")
}
