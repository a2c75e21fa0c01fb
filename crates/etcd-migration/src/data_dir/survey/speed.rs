//! Measures on samples how fast this machine does the work of a conversion.

use std::{
    hint::black_box,
    io::{self, Write as _},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use mainstay_etcd_protocol::mvccpb;
use mainstay_kv::{COLD_LEN_MIN, HistoryLoader, KeyValue, Store};
use mainstay_world::Instant;

/// The most versions from which a store is built, and the most bytes that they take.
const SAMPLE_VERSIONS: usize = 100_000;
const SAMPLE_BYTES: usize = 16 * 1024 * 1024;

/// The disk gets blocks of this size, each with a sync, until one of the two limits is reached.
const BLOCK_BYTES: usize = 8 * 1024 * 1024;
const BLOCKS_MAX: usize = 12;
const WRITING_MAX: Duration = Duration::from_secs(1);

/// How many small writes are synced.
const SYNCS: usize = 9;

/// The first versions of a database, as a store keeps them in memory.
#[derive(Default)]
pub(super) struct Sample {
    pairs: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl Sample {
    pub(super) fn offer(&mut self, pair: &mvccpb::KeyValue) {
        if self.pairs.len() < SAMPLE_VERSIONS && self.bytes < SAMPLE_BYTES {
            // Distinct keys need no history that fits together.
            let key = [&pair.key[..], &self.pairs.len().to_be_bytes()].concat();
            let value = if pair.value.len() < COLD_LEN_MIN { &pair.value[..] } else { &[] };
            self.bytes += key.len() + value.len();
            self.pairs.push((key.into(), Bytes::copy_from_slice(value)));
        }
    }

    /// How long it takes to build and hash a store with this many `versions` like those of the sample.
    pub(super) fn time_to_build(self, versions: u64) -> Duration {
        let (started, count) = (Instant::now(), self.pairs.len() as u64);
        let Ok(mut loader) = HistoryLoader::new(Store::default(), count + 1, 0) else {
            return Duration::ZERO;
        };
        for (revision, (key, value)) in (2..).zip(self.pairs) {
            let (create_revision, mod_revision) = (revision, revision);
            let pair = KeyValue { key, value, create_revision, mod_revision, version: 1, lease: 0 };
            // A version that is refused has taken its time, too.
            let _refused = loader.push(pair, 0);
        }
        black_box(loader.finish().hash());
        started.elapsed().mul_f64(versions as f64 / count.max(1) as f64)
    }
}

/// The speed of a disk.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DiskSpeed {
    /// The time of a small write with its sync.
    pub sync: Duration,
    /// The bytes of large writes that become durable in a second.
    pub bytes_per_second: f64,
}

impl DiskSpeed {
    /// Writes at most 96 MiB to a file without a name in `directory`, for about a second at most.
    ///
    /// # Errors
    /// The error of the OS.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let mut file = tempfile::tempfile_in(directory)?;
        let mut median_time = |bytes: &[u8], count| {
            let (began, mut times) = (Instant::now(), Vec::new());
            while times.len() < count && (times.is_empty() || began.elapsed() < WRITING_MAX) {
                let started = Instant::now();
                file.write_all(bytes).and_then(|()| file.sync_data())?;
                times.push(started.elapsed());
            }
            times.sort_unstable();
            io::Result::Ok(times[times.len() / 2])
        };
        // Not zeros, which some file systems do not store.
        let noise = |_at| mainstay_world::random_u64().to_le_bytes();
        let block: Vec<u8> = (0..8 * 1024).flat_map(noise).collect();
        let block = block.repeat(BLOCK_BYTES / block.len());
        let sync = median_time(&block[..512], SYNCS)?;
        let seconds = median_time(&block, BLOCKS_MAX)?.as_secs_f64().max(f64::EPSILON);
        Ok(Self { sync, bytes_per_second: BLOCK_BYTES as f64 / seconds })
    }
}
