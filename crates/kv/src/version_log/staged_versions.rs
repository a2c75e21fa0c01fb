//! Versions prepared in the chunk layout of the log, so that appending many of them takes hardly
//! longer than appending one: whole chunks are moved, not single versions.

use crate::{
    state_hash::StateHash,
    version_log::{
        chunk::{CHUNK_SPAN, VersionChunk},
        version::Version,
    },
};

/// Consecutive versions that are not yet in the log.
#[derive(Debug)]
pub(crate) struct StagedVersions {
    /// The ordinal that the first one will get.
    first: u64,
    next: u64,
    /// The versions that fill up the log's open chunk, with their hashes.
    head: Vec<(Version, StateHash)>,
    /// The ordinal at which the run's own first chunk begins.
    head_end: u64,
    chunks: Vec<VersionChunk>,
    bytes: u64,
}

impl StagedVersions {
    /// An empty run; the log's open chunk begins at `open_start`.
    pub(crate) const fn new(first: u64, open_start: u64) -> Self {
        // Chunks keep starting at multiples of the span, so the log can compute the chunk of an
        // ordinal.
        let beyond = (first - open_start) % CHUNK_SPAN;
        let head_end = if beyond == 0 { first } else { first + CHUNK_SPAN - beyond };
        Self { first, next: first, head: Vec::new(), head_end, chunks: Vec::new(), bytes: 0 }
    }

    /// The ordinal of the first version.
    pub(crate) const fn first(&self) -> u64 {
        self.first
    }

    /// The number of versions.
    pub(crate) const fn len(&self) -> u64 {
        self.next - self.first
    }

    /// The bytes that the versions count towards the quota.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a version, newer than all before.
    pub(crate) fn push(&mut self, version: Version) {
        let (ordinal, hash) = (self.next, version.hash());
        self.next += 1;
        self.bytes += version.logical_bytes();
        if ordinal < self.head_end {
            self.head.push((version, hash));
            return;
        }
        if self.chunks.last().is_none_or(|last| last.is_full(ordinal)) {
            self.chunks.push(VersionChunk::default());
        }
        let last = self.chunks.last_mut().expect("there is one");
        last.push(ordinal, version, hash);
    }

    /// The first ordinal, the versions for the log's open chunk, and the chunks after it.
    pub(crate) fn into_parts(self) -> (u64, Vec<(Version, StateHash)>, Vec<VersionChunk>) {
        (self.first, self.head, self.chunks)
    }
}
