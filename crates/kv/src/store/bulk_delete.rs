//! Prepares the large deletions of the next entry, in steps that only read.

use std::collections::{BTreeSet, VecDeque};

use crate::{
    KeyRange, RangeEnd,
    command::{Command, Delete, Operation, Txn, envelope::Envelope},
    index::arena::StagedLeaves,
    key::Key,
    mvcc::bulk_delete::{BulkDelete, KeysToDelete},
    outcome::Applied,
    store::{
        ENDED_LEASES_MAX, Store,
        txn::{collect_path, visits::are_disjoint},
    },
    version_log::{
        value::ValueAccess,
        version::{Version, VersionPosition, VersionRef},
    },
};

/// The prepared large deletions of the next entry; made by [`Store::prepare`].
#[derive(Debug)]
pub struct PreparedDeletes {
    /// The store's sequence before the entry.
    sequence: u64,
    /// Leases that expire with the entry, before its command runs.
    ending: BTreeSet<u64>,
    /// Writes of the entry not yet processed, in order.
    steps: VecDeque<WriteStep>,
    /// The position of the next write.
    position: VersionPosition,
    ordinal: u64,
    /// The deletion whose tombstones are being prepared.
    unfinished: Option<PartialDelete>,
    finished: VecDeque<BulkDelete>,
}

/// Part of what an entry writes.
#[derive(Debug)]
enum WriteStep {
    /// A number of writes that need no preparation.
    Small(u32),
    Large(KeysToDelete),
    /// The next write gets a new revision.
    NextRevision,
}

#[derive(Debug)]
struct PartialDelete {
    deletion: BulkDelete,
    /// The last key processed.
    last_key: Option<Key>,
}

impl Store {
    /// Checks whether the next entry, written in `entry_term`, deletes more than `small_max` keys
    /// at once. If so, call [`Self::prepare_next`] until it is done, then [`Self::apply_prepared`].
    /// Nothing is prepared while the store [is untidy](Self::has_deferred_cleanup): leases may
    /// still have deleted keys.
    #[must_use]
    pub fn prepare(
        &self,
        envelope: &Envelope,
        entry_term: u64,
        small_max: usize,
    ) -> Option<PreparedDeletes> {
        if self.site.is_primary() {
            return self.prepare_in_sequence(envelope, entry_term, small_max);
        }
        let (envelope, entry_term) = self.next_replicated(&envelope.proposal.command)?;
        self.prepare_in_sequence(&envelope, entry_term, small_max)
    }

    fn prepare_in_sequence(
        &self,
        envelope: &Envelope,
        entry_term: u64,
        small_max: usize,
    ) -> Option<PreparedDeletes> {
        if self.has_deferred_cleanup() {
            return None;
        }
        let mut steps = VecDeque::new();
        let mut ending = BTreeSet::new();
        let mut writes = 0;
        for id in self.leases.due(self.clock_after(envelope, entry_term)).take(ENDED_LEASES_MAX) {
            let keys = self.leases.key_count(id);
            let is_large = keys > small_max;
            steps.push_back(if is_large {
                WriteStep::Large(KeysToDelete::Lease(id))
            } else {
                small_writes(keys)
            });
            steps.push_back(WriteStep::NextRevision);
            ending.insert(id);
            writes += keys;
        }
        match &envelope.proposal.command {
            Command::Delete(Delete { range, .. }) if self.is_large(range, small_max) => {
                steps.push_back(WriteStep::Large(KeysToDelete::Range(range.clone())));
            }
            Command::LeaseRevoke { id }
                if !ending.contains(id) && self.leases.key_count(*id) > small_max =>
            {
                steps.push_back(WriteStep::Large(KeysToDelete::Lease(*id)));
            }
            // Expiring leases may change which branch the transaction takes.
            Command::Txn(txn)
                if deletes_a_range(txn) && (writes == 0 || is_lone_operation(txn)) =>
            {
                steps.extend(self.txn_steps(txn, small_max).unwrap_or_default());
            }
            _ => {}
        }
        steps.iter().any(|step| matches!(step, WriteStep::Large(_))).then(|| PreparedDeletes {
            sequence: self.sequence,
            ending,
            steps,
            position: (self.revision() + 1, 0),
            ordinal: self.keyspace.log.next_ordinal(),
            unfinished: None,
            finished: VecDeque::new(),
        })
    }

    /// Prepares the tombstones of about `keys_max` more keys; returns whether there is more to do.
    /// If another entry is applied before, the preparation is useless.
    pub fn prepare_next(&self, preparation: &mut PreparedDeletes, keys_max: usize) -> bool {
        let PreparedDeletes { ending, steps, position, ordinal, unfinished, finished, .. } =
            preparation;
        if let Some(mut part) = unfinished.take() {
            if self.stage_tombstones(&mut part, ending, keys_max.max(1)) {
                *unfinished = Some(part);
                return true;
            }
            let written = part.deletion.tombstones.len();
            position.1 += u32::try_from(written).expect("a transaction writes fewer versions");
            *ordinal += written;
            finished.push_back(part.deletion);
        }
        while let Some(step) = steps.pop_front() {
            match step {
                WriteStep::Small(writes) => {
                    position.1 += writes;
                    *ordinal += u64::from(writes);
                }
                WriteStep::NextRevision if position.1 > 0 => *position = (position.0 + 1, 0),
                WriteStep::NextRevision => {}
                WriteStep::Large(target) => {
                    let deletion = BulkDelete {
                        target,
                        position: *position,
                        tombstones: self.keyspace.log.stage_at(*ordinal),
                        leaves: StagedLeaves::default(),
                        leased: Vec::new(),
                    };
                    *unfinished = Some(PartialDelete { deletion, last_key: None });
                    return true;
                }
            }
        }
        false
    }

    /// As [`Self::apply`], using what was prepared for the entry.
    pub fn apply_prepared(
        &mut self,
        envelope: Envelope,
        entry_term: u64,
        preparation: PreparedDeletes,
    ) -> Applied {
        if preparation.sequence == self.sequence {
            self.deletions.prepared = preparation.finished;
        }
        let applied = self.apply(envelope, entry_term);
        self.deletions.prepared = VecDeque::new();
        applied
    }

    /// Whether [`Self::clean_up`] has something to do.
    #[must_use]
    pub const fn has_deferred_cleanup(&self) -> bool {
        self.deletions.has_deferred_cleanup()
    }

    /// Does clean-up that large deletions deferred, for about `keys_max` keys; returns whether
    /// there is more. It has no visible effect. The next entry does whatever is left.
    pub fn clean_up(&mut self, keys_max: usize) -> bool {
        self.deletions.clean_up(&mut self.leases, keys_max)
    }

    fn is_large(&self, range: &KeyRange, small_max: usize) -> bool {
        range.end != RangeEnd::Single
            && self.keyspace.references(range, None).nth(small_max).is_some()
    }

    /// The writes of a transaction; `None` if it will be refused or cannot be prepared.
    fn txn_steps(&self, txn: &Txn, small_max: usize) -> Option<Vec<WriteStep>> {
        let check = self.check_with(ValueAccess::recording(&self.provided));
        let choices = check.txn(txn).ok()?;
        let choices = check.values.finish(choices).ok()?;
        let mut path = Vec::new();
        collect_path(txn, &mut choices.into_iter(), &mut path);
        let mut ranges: Vec<&KeyRange> = Vec::new();
        let mut small_left = small_max;
        let steps = path.into_iter().filter_map(|operation| match operation {
            Operation::Put(_) => Some(WriteStep::Small(1)),
            Operation::Delete(Delete { range, .. }) => {
                ranges.push(range);
                Some(if self.is_large(range, small_left) {
                    WriteStep::Large(KeysToDelete::Range(range.clone()))
                } else {
                    let keys = self.keyspace.references(range, None).count();
                    small_left = small_left.saturating_sub(keys);
                    small_writes(keys)
                })
            }
            Operation::Range(_) | Operation::Txn(_) => None,
        });
        let steps = steps.collect();
        // If two ranges overlap, the second deletion finds fewer keys than are counted now.
        are_disjoint(ranges).then_some(steps)
    }

    /// Prepares the tombstones of the next keys; returns whether there may be more.
    fn stage_tombstones(
        &self,
        part: &mut PartialDelete,
        ending: &BTreeSet<u64>,
        keys_max: usize,
    ) -> bool {
        let PartialDelete { deletion, last_key } = part;
        let BulkDelete { target, position, tombstones, leaves, leased } = deletion;
        let mut found: Vec<VersionRef> = Vec::new();
        match target {
            KeysToDelete::Range(range) => {
                let mut rest = range.clone();
                if let Some(last) = last_key {
                    rest.start_after(last.as_slice());
                }
                found.extend(self.keyspace.present_references(&rest).take(keys_max));
            }
            KeysToDelete::Lease(id) => {
                let keys = self.leases.keys_after(*id, last_key.as_ref()).take(keys_max);
                found = self.keyspace.newest_of_each(&keys.map(Key::as_slice).collect::<Vec<_>>());
            }
        }
        self.keyspace.prefetch(&found);
        let mut newest = Vec::with_capacity(found.len());
        for reference in &found {
            let Some(version) = self.keyspace.log.get(reference.ordinal()) else { continue };
            // The key is deleted with its lease, before this deletion.
            if matches!(target, KeysToDelete::Range(_)) && ending.contains(&version.lease) {
                continue;
            }
            let sub_revision =
                u32::try_from(tombstones.len()).expect("a transaction writes fewer versions");
            let links = self.keyspace.log.links_after(Some((*reference, version)));
            let tombstone_position = (position.0, position.1 + sub_revision);
            let ordinal = tombstones.first() + tombstones.len();
            newest.push((version.key.as_slice(), VersionRef::new(ordinal, true)));
            tombstones.push(Version::tombstone(version.key.clone(), tombstone_position, links));
            if version.lease != 0 && matches!(target, KeysToDelete::Range(_)) {
                leased.push((version.key.clone(), version.lease));
            }
        }
        self.keyspace.index.stage_each(leaves, newest);
        let last = found.last().and_then(|last| self.keyspace.log.get(last.ordinal()));
        *last_key = last.map(|last| last.key.clone());
        found.len() >= keys_max
    }
}

/// Whether either branch of a transaction deletes more than a single key.
fn deletes_a_range(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|operation| match operation {
        Operation::Delete(delete) => delete.range.end != RangeEnd::Single,
        Operation::Txn(nested) => deletes_a_range(nested),
        Operation::Range(_) | Operation::Put(_) => false,
    })
}

const fn is_lone_operation(txn: &Txn) -> bool {
    txn.compares.is_empty() && matches!(txn.success.as_slice(), [Operation::Delete(_)])
}

fn small_writes(count: usize) -> WriteStep {
    WriteStep::Small(u32::try_from(count).expect("they are few"))
}
