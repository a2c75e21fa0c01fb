//! Scrubbing: verifying the state in memory against its hash.
//!
//! `apply` updates the hash incrementally and does not read unchanged rows again, so a bit that
//! flips in one of them goes unnoticed. A scrub rehashes all rows in slices, while the store
//! changes between the slices. That works because the hash is a sum of known parts: every chunk of
//! the log, every session and every idempotency key stores the hash of its own rows. Each slice
//! verifies some of these parts against their rows; the last slice verifies the sum of all parts
//! against the state's hash. Leases are small and are rehashed in the last slice.
//!
//! Each version is also looked up by its key, which detects corruption of the index.
//!
//! Versions and idempotency keys that are added after its start are left to the next scrub, so it
//! ends however fast the store grows.

use crate::{
    cold::ColdValue,
    state_hash::StateHash,
    store::Store,
    version_log::version::{ROW_OVERHEAD_BYTES, VersionRef},
};

/// A scrub in progress; it can be dropped at any time.
#[derive(Debug)]
pub struct Scrub {
    stage: ScrubStage,
    /// The next ordinal and the sequence when it began.
    end_ordinal: u64,
    sequence: u64,
    bytes: u64,
    scratch: Vec<u8>,
}

/// The progress of a scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubProgress {
    /// No corruption so far, and more to verify.
    Running {
        /// Logical bytes verified.
        bytes: u64,
    },
    /// Everything was verified and is intact.
    Sound {
        /// Logical bytes verified.
        bytes: u64,
    },
    /// The state in memory is corrupt. The store must not serve requests any more.
    Damaged(CorruptionLocation),
}

/// The location of the corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum CorruptionLocation {
    /// In versions of keys.
    #[display("the versions from revision {from_revision}")]
    Versions {
        /// The revision of the first version in the corrupt chunk.
        from_revision: u64,
    },
    /// In the index: a version is not found by its key.
    #[display("the index of revision {revision}")]
    Index {
        /// The revision of the version.
        revision: u64,
    },
    /// In a session.
    #[display("a session")]
    Session {
        /// The session.
        id: u64,
    },
    /// In an idempotency key.
    #[display("the idempotency key of sequence {sequence}")]
    IdempotencyKey {
        /// The sequence of its first application.
        sequence: u64,
    },
    /// In the leases, users or roles, or in the stored hashes.
    #[display("the leases, the users or the stored hashes")]
    Sums,
}

/// The next part to verify.
#[derive(Debug, Clone, Copy)]
enum ScrubStage {
    /// The chunk at or after an ordinal.
    Versions(u64),
    /// The session at or after an id.
    Sessions(u64),
    /// The row at or after a sequence.
    IdempotencyKeys(u64),
    Sums,
}

impl Scrub {
    /// Begins a scrub. It verifies whatever store is passed to [`Self::step`].
    #[must_use]
    pub const fn begin(store: &Store) -> Self {
        Self {
            stage: ScrubStage::Versions(0),
            end_ordinal: store.keyspace.log.next_ordinal(),
            sequence: store.sequence,
            bytes: 0,
            scratch: Vec::new(),
        }
    }

    /// Begins a scrub of everything but the versions, which a snapshot verifies as it is taken.
    #[must_use]
    pub const fn begin_without_versions(store: &Store) -> Self {
        let mut scrub = Self::begin(store);
        scrub.end_ordinal = 0;
        scrub
    }

    /// Verifies about `bytes_budget` logical bytes of rows, and at least one part.
    pub fn step(&mut self, store: &Store, bytes_budget: u64) -> ScrubProgress {
        let end = self.bytes.saturating_add(bytes_budget.max(1));
        while self.bytes < end {
            let slice = match self.stage {
                ScrubStage::Versions(ordinal) => self.versions(store, ordinal),
                ScrubStage::Sessions(id) => self.session(store, id),
                ScrubStage::IdempotencyKeys(sequence) => self.idempotency_key(store, sequence),
                ScrubStage::Sums => {
                    let bytes = self.bytes;
                    return if sums_agree(store) {
                        ScrubProgress::Sound { bytes }
                    } else {
                        ScrubProgress::Damaged(CorruptionLocation::Sums)
                    };
                }
            };
            if let Err(damage) = slice {
                return ScrubProgress::Damaged(damage);
            }
        }
        ScrubProgress::Running { bytes: self.bytes }
    }

    fn versions(&mut self, store: &Store, ordinal: u64) -> Result<(), CorruptionLocation> {
        let keyspace = &store.keyspace;
        let chunk = keyspace.log.chunk_from(ordinal).filter(|_chunk| ordinal < self.end_ordinal);
        let Some(chunk) = chunk else {
            self.stage = ScrubStage::Sessions(0);
            return Ok(());
        };
        let mut sum = StateHash::default();
        let mut from_revision = None;
        let mut next = ordinal;
        for (ordinal, version) in chunk.from(0) {
            let revision = version.mod_revision;
            from_revision.get_or_insert(revision);
            sum += version.hash();
            self.bytes += version.logical_bytes()
                - version.value.as_cold().map_or(0, ColdValue::bytes) as u64;
            let reference = VersionRef::new(ordinal, version.is_tombstone());
            let newest = keyspace.newest(version.key.as_slice());
            let found = newest.and_then(|newest| keyspace.log.newest_before(newest, ordinal + 1));
            let exists = newest == Some(reference) && !version.is_tombstone();
            if found != Some(reference)
                || exists && keyspace.index.is_marked(version.key.as_slice())
            {
                return Err(CorruptionLocation::Index { revision });
            }
            next = ordinal + 1;
        }
        if sum != chunk.hash {
            return Err(CorruptionLocation::Versions { from_revision: from_revision.unwrap_or(0) });
        }
        self.stage = ScrubStage::Versions(next);
        Ok(())
    }

    fn session(&mut self, store: &Store, id: u64) -> Result<(), CorruptionLocation> {
        let Some(session) = store.sessions.session_from(id) else {
            self.stage = ScrubStage::IdempotencyKeys(0);
            return Ok(());
        };
        let (id, ..) = session.row();
        if !session.is_intact(&mut self.scratch) {
            return Err(CorruptionLocation::Session { id });
        }
        self.bytes += session.logical_bytes();
        self.stage = ScrubStage::Sessions(id.saturating_add(1));
        Ok(())
    }

    fn idempotency_key(&mut self, store: &Store, sequence: u64) -> Result<(), CorruptionLocation> {
        let next = store.idempotency.rows_from(sequence).next();
        let Some((sequence, row)) = next.filter(|(next, _row)| *next <= self.sequence) else {
            self.stage = ScrubStage::Sums;
            return Ok(());
        };
        if !row.is_intact(&mut self.scratch)
            || store.idempotency.sequence_of(&row.key) != Some(sequence)
        {
            return Err(CorruptionLocation::IdempotencyKey { sequence });
        }
        self.bytes += self.scratch.len() as u64 + ROW_OVERHEAD_BYTES;
        self.stage = ScrubStage::IdempotencyKeys(sequence + 1);
        Ok(())
    }
}

impl Store {
    /// Flips a bit of a recent version that no response shows, as a memory error would; returns
    /// whether there was one. For simulations.
    #[doc(hidden)]
    pub fn flip_bit(&mut self) -> bool {
        self.keyspace.log.flip_bit()
    }
}

/// Whether the parts add up to the hash of the state.
fn sums_agree(store: &Store) -> bool {
    store.keyspace.log.hash_of_chunks() == store.keyspace.log.hash()
        && store.leases.computed_hash() == store.leases.hash()
        && store.sessions.computed_hash() == store.sessions.hash()
        && store.idempotency.computed_hash() == store.idempotency.hash()
        && store.auth.computed_hash() == store.auth.hash()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;

    use super::*;
    use crate::{
        Origin,
        command::{Command, Put},
        key::Key,
        version_log::value::Value,
    };

    fn put(number: u64) -> Command {
        let key = Bytes::from(format!("key{number}"));
        let value = Some(Bytes::from(format!("a value of some length, for key {number}")));
        Command::Put(Put { key, value, lease: Some(0), want_previous: false })
    }

    /// A store with rows of every kind.
    fn store() -> Store {
        let mut store = Store::new();
        store.apply_ok(Origin::Unnumbered, Command::SessionOpen);
        store.apply_ok(Origin::Unnumbered, Command::LeaseGrant { id: 5, ttl_ms: 9_000 });
        for number in 1..20 {
            let origin = Origin::Session { session: 1, number, lowest_awaited: 1 };
            store.apply_ok(origin, put(number));
            store.apply_ok(Origin::Key(Bytes::from(number.to_string())), put(number));
        }
        store
    }

    fn run(store: &Store, bytes_budget: u64) -> ScrubProgress {
        let mut scrub = Scrub::begin(store);
        loop {
            match scrub.step(store, bytes_budget) {
                ScrubProgress::Running { .. } => {}
                end => return end,
            }
        }
    }

    #[test]
    fn an_undamaged_store_is_sound_whatever_the_slices() {
        for budget in [0, 1, 500, u64::MAX] {
            assert_matches!(run(&store(), budget),
                ScrubProgress::Sound { bytes } if bytes > 38 * ROW_OVERHEAD_BYTES);
        }
    }

    #[test]
    fn a_slice_verifies_about_its_budget_of_bytes() {
        let mut store = store();
        for number in 0..5_000 {
            store.apply_ok(Origin::Unnumbered, put(number));
        }
        let mut scrub = Scrub::begin(&store);
        let ScrubProgress::Running { bytes } = scrub.step(&store, 1_000) else {
            panic!("there is more than that")
        };
        assert!((1_000..200_000).contains(&bytes), "one chunk of the log, not {bytes} bytes");
    }

    #[test]
    fn a_scrub_ends_although_the_store_grows_faster() {
        let mut store = store();
        let mut scrub = Scrub::begin(&store);
        let has_ended = (0..100).any(|_slice| {
            for number in 0..600 {
                store.apply_ok(Origin::Unnumbered, put(number));
            }
            matches!(scrub.step(&store, 1), ScrubProgress::Sound { .. })
        });
        assert!(has_ended);
    }

    #[test]
    fn a_flipped_bit_is_found_by_a_scrub_and_by_a_snapshot() {
        let is_snapshot_intact = |store: &mut Store| {
            let mut walk = store.snapshot_begin();
            while store.snapshot_next(&mut walk, 100).is_some() {}
            walk.are_versions_intact()
        };
        let mut store = store();
        assert!(is_snapshot_intact(&mut store));
        assert!(store.flip_bit());
        assert_matches!(run(&store, 100), ScrubProgress::Damaged(_));
        assert!(!is_snapshot_intact(&mut store));
    }

    #[test]
    fn every_kind_of_damage_is_found_and_named() {
        type Damage = fn(&mut Store);
        let cases: [(Damage, CorruptionLocation); 10] = [
            (
                |store| store.keyspace.log.damage(7, |it| it.value = Value::EMPTY),
                CorruptionLocation::Versions { from_revision: 2 },
            ),
            (
                |store| store.keyspace.log.damage(37, |it| it.version ^= 4),
                CorruptionLocation::Versions { from_revision: 2 },
            ),
            (
                // The newest version of a key that has two: the index finds neither of them any
                // more.
                |store| store.keyspace.log.damage(5, |it| it.key = Key::new(b"nobody")),
                CorruptionLocation::Index { revision: 6 },
            ),
            (
                |store| store.keyspace.log.damage(5, |it| it.previous = VersionRef::NONE),
                CorruptionLocation::Index { revision: 6 },
            ),
            (
                |store| store.keyspace.index.remove(b"key3"),
                CorruptionLocation::Index { revision: 6 },
            ),
            (|store| store.sessions.damage(1), CorruptionLocation::Session { id: 1 }),
            (
                |store| store.idempotency.damage(4),
                CorruptionLocation::IdempotencyKey { sequence: 4 },
            ),
            (|store| store.leases.damage(5), CorruptionLocation::Sums),
            (|store| store.auth.damage(), CorruptionLocation::Sums),
            (|store| store.sessions.damage_sum(), CorruptionLocation::Sums),
        ];
        for (damage, expected) in cases {
            let mut store = store();
            damage(&mut store);
            assert_eq!(run(&store, 100), ScrubProgress::Damaged(expected));
        }
    }
}
