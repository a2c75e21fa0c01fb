//! Moves the oldest values from memory into value files, and from one file into another.
//!
//! The store is held only to collect a batch and to replace its values, never during I/O. A value
//! becomes cold only when it is durable, so a failed write loses nothing. Each value is compressed
//! by itself, so that it can be read alone; a rewrite copies it in that form.

use std::{io, time::Duration};

use bytes::Bytes;
use mainstay_kv::{
    ColdValue, HistoryLoader, MissingValues, Store, StoreRestorer, StoredValue, ValueBatch,
    ValuePlacement, ValueReference,
};
use mainstay_storage::{ValueFile, ValueFiles, ValueOptions, ValueWriter};
use mainstay_world::{self as world, Instant};

use crate::values::{
    cold_value, file_of,
    load::{ReadValues, ValueError, load_readable},
    recent::RecentCompressed,
};

/// The usual bytes of one write and sync, for which a sync of the log may have to wait; and the
/// most, when the mover is behind.
const BATCH_BYTES: u64 = 1024 * 1024;
const BATCH_BYTES_MAX: u64 = 4 * BATCH_BYTES;

/// The longest pause between two batches of a rewrite.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The bytes of values to keep in memory beside `cold_bytes`. A store that is several times its
/// cache keeps an eighth: the page cache has the recent values as well, and each snapshot would
/// have to write them.
pub(crate) fn cache_target(cache_bytes: u64, cold_bytes: u64) -> u64 {
    cache_bytes.saturating_sub(cold_bytes / 2).max(cache_bytes / 8)
}

/// A store whose values can be moved.
pub trait MovableValues: Send {
    /// Runs `work`, which is short, on the store.
    fn with_placement<T>(&mut self, work: impl FnOnce(ValuePlacement<'_>) -> T) -> T;
}

impl MovableValues for Store {
    fn with_placement<T>(&mut self, work: impl FnOnce(ValuePlacement<'_>) -> T) -> T {
        work(self.placement())
    }
}

impl MovableValues for StoreRestorer {
    fn with_placement<T>(&mut self, work: impl FnOnce(ValuePlacement<'_>) -> T) -> T {
        work(self.placement())
    }
}

impl MovableValues for HistoryLoader {
    fn with_placement<T>(&mut self, work: impl FnOnce(ValuePlacement<'_>) -> T) -> T {
        work(self.placement())
    }
}

/// Writes values to files of its own.
///
/// To build a store in bounded memory, call [`Self::trim`] after each chunk or entry.
#[derive(Debug)]
pub struct ValueMover {
    writer: ValueWriter,
    options: ValueOptions,
    pub(crate) recent: RecentCompressed,
}

impl ValueMover {
    /// A mover that adds to `files`; it creates none before the cache is exceeded.
    #[must_use]
    pub fn new(files: ValueFiles, options: ValueOptions) -> Self {
        Self {
            writer: ValueWriter::new(files, options.file_bytes),
            options,
            recent: RecentCompressed::default(),
        }
    }

    /// Moves values out until the rest fits into the cache; returns their bytes.
    ///
    /// # Errors
    /// The error of the disk; the values that were not written stay in memory.
    pub async fn trim(&mut self, store: &mut impl MovableValues) -> io::Result<u64> {
        let mut moved = 0;
        loop {
            match self.move_batch(store).await? {
                0 => return Ok(moved),
                bytes => moved += bytes,
            }
        }
    }

    /// Moves one batch out if the cache is exceeded; returns its bytes.
    pub(crate) async fn move_batch(&mut self, store: &mut impl MovableValues) -> io::Result<u64> {
        let ValueOptions { cache_bytes, len_min, .. } = self.options;
        let (cached, cold) = store.with_placement(|mut placement| {
            if let Some(len_min) = len_min {
                placement.set_len_min(len_min);
            }
            (placement.cached_bytes(), placement.cold_bytes())
        });
        let cache_bytes = cache_target(cache_bytes, cold);
        if cached <= cache_bytes {
            return Ok(0);
        }
        // More than the excess, so that a write and its sync are not for a single value.
        let bytes_max = self.batch_bytes(cached - cache_bytes + BATCH_BYTES.min(cache_bytes / 8));
        let mut batch = ValueBatch::default();
        while store.with_placement(|mut it| it.collect_cached(&mut batch, bytes_max)) {
            tokio::task::yield_now().await;
        }
        self.write(store, &batch).await?;
        Ok(batch.bytes() as u64)
    }

    /// Moves the cold values of the files that are `wanted`, also those of another directory, into
    /// new files. After each batch it pauses for `pause_factor` times as long as that took.
    ///
    /// # Errors
    /// The error of the disk, after which the other values stay where they are; or a value cannot be
    /// read, and all others were moved.
    pub async fn rewrite(
        &mut self,
        store: &mut impl MovableValues,
        wanted: impl Fn(&ValueFile) -> bool + Send + Sync,
        pause_factor: u32,
    ) -> io::Result<()> {
        let bytes_max = if pause_factor == 0 { BATCH_BYTES_MAX } else { BATCH_BYTES / 2 };
        let (mut batch, bytes_max) = (ValueBatch::default(), self.batch_bytes(bytes_max));
        let wanted = |cold: &ColdValue| wanted(file_of(cold));
        let mut unreadable = None;
        while !batch.is_at_end() {
            let began = Instant::now();
            while store.with_placement(|it| it.collect_cold(&mut batch, bytes_max, wanted)) {
                tokio::task::yield_now().await;
            }
            unreadable = unreadable.or(self.write(store, &batch).await?);
            batch.clear();
            if pause_factor > 0 {
                world::sleep(began.elapsed().saturating_mul(pause_factor).min(PAUSE_MAX)).await;
            }
        }
        unreadable.map_or(Ok(()), |error| Err(io::Error::other(error)))
    }

    /// Changes the bytes of values that may stay in memory.
    pub const fn set_cache_bytes(&mut self, cache_bytes: u64) {
        self.options.cache_bytes = cache_bytes;
    }

    fn batch_bytes(&self, wanted: u64) -> usize {
        let bytes = wanted.min(BATCH_BYTES_MAX).min(self.options.file_bytes / 2).max(1);
        usize::try_from(bytes).expect("a batch is small")
    }

    /// Writes the values of `batch`, and lets the store refer to them. One that cannot be read
    /// stays where it is, and is returned.
    async fn write(
        &mut self,
        store: &mut impl MovableValues,
        batch: &ValueBatch,
    ) -> io::Result<Option<ValueError>> {
        let missing: MissingValues = batch.values().filter_map(StoredValue::as_cold).collect();
        let (read, unreadable) = load_readable(&missing).await;
        let values: Vec<_> = batch.values().map(|value| MovedValue::of(value, &read)).collect();
        if values.iter().all(Option::is_none) {
            return Ok(unreadable);
        }
        let options = self.options;
        let recent = self.recent.clone();
        let compress = move |value: &[u8], digest| {
            let compress = || mainstay_codec::compress(value).map(Bytes::from);
            let is_wanted = options.compresses(value.len());
            is_wanted.then(|| recent.take(digest).or_else(compress)).flatten()
        };
        let (joined, references) = world::offload(move || join(values, &compress)).await;
        let (file, start) = self.writer.append(joined).await?;
        let place_of = |(value, reference): (&StoredValue, Option<ValueReference>)| {
            let Some(reference) = reference else { return value.clone() };
            let (id, offset) = (file.id(), start + reference.offset);
            let cold = cold_value(&file, ValueReference { file: id, offset, ..reference });
            StoredValue::Cold(cold.expect("it was just written"))
        };
        let moved: Vec<StoredValue> = batch.values().zip(references).map(place_of).collect();
        store.with_placement(|mut placement| placement.replace(batch, &moved));
        Ok(unreadable)
    }
}

/// The compressed form of a value with its digest, if it is to be stored in that.
type Compress<'a> = &'a dyn Fn(&[u8], u128) -> Option<Bytes>;

/// A value on its way into a file.
enum MovedValue {
    Plain(Bytes),
    /// With its reference in the file that it comes from.
    Compressed(Bytes, ValueReference),
}

impl MovedValue {
    /// `None` if it is cold and was not `read`.
    fn of(value: &StoredValue, read: &ReadValues) -> Option<Self> {
        let reference = match value {
            StoredValue::InMemory(bytes) => return Some(Self::Plain(bytes.clone())),
            StoredValue::Cold(cold) => cold.reference(),
        };
        match read.compressed.get(reference) {
            Some(stored) => Some(Self::Compressed(stored.clone(), *reference)),
            None => read.loaded.get(reference).cloned().map(Self::Plain),
        }
    }

    /// The bytes to write, and a reference that lacks file and offset.
    fn into_stored(self, compress: Compress<'_>) -> (Bytes, ValueReference) {
        let plain = match self {
            Self::Compressed(stored, reference) => return (stored, reference),
            Self::Plain(plain) => plain,
        };
        let reference = ValueReference::to(&plain, 0, 0);
        let Some(compressed) = compress(&plain, reference.digest) else {
            return (plain, reference);
        };
        let compressed_len = u32::try_from(compressed.len()).ok();
        (compressed, ValueReference { compressed_len, ..reference })
    }
}

/// The bytes of a batch, and the reference of each value with its offset in them.
fn join(
    values: Vec<Option<MovedValue>>,
    compress: Compress<'_>,
) -> (Bytes, Vec<Option<ValueReference>>) {
    let (mut parts, mut end) = (Vec::new(), 0);
    let append = |value: Option<MovedValue>| {
        let (stored, reference) = value?.into_stored(compress);
        let offset = end;
        end += reference.stored_len();
        parts.push(stored);
        Some(ValueReference { offset, ..reference })
    };
    let references = values.into_iter().map(append).collect();
    (parts.concat().into(), references)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_shrinks_to_an_eighth_as_the_store_outgrows_it() {
        assert_eq!(
            [0, 200, 1_400, u64::MAX].map(|cold| cache_target(800, cold)),
            [800, 700, 100, 100]
        );
    }
}
