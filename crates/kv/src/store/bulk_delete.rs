//! Prepares the large deletions of the next entry, in steps that only read.

use std::collections::{BTreeSet, VecDeque};

use crate::{
    command::{Command, Delete, Operation, Txn, envelope::Envelope},
    key::Key,
    key_range::{KeyRange, RangeEnd},
    mvcc::bulk_delete::{Extent, LargeDeletion},
    outcome::Applied,
    store::{ENDED_LEASES_MAX, Store, txn::collect_path},
    version_log::version::{Position, Version, VersionRef},
};

/// The prepared large deletions of the next entry; made by [`Store::prepare`].
#[derive(Debug)]
pub struct Preparation {
    /// The store's sequence before the entry.
    sequence: u64,
    /// Leases that expire with the entry, before its command runs.
    ending: BTreeSet<u64>,
    /// Writes of the entry not yet processed, in order.
    steps: VecDeque<Step>,
    /// The position of the next write.
    position: Position,
    ordinal: u64,
    /// The deletion whose tombstones are being prepared.
    unfinished: Option<Unfinished>,
    finished: VecDeque<LargeDeletion>,
}

/// Part of what an entry writes.
#[derive(Debug)]
enum Step {
    /// A number of writes that need no preparation.
    Few(u32),
    Large(Extent),
    /// The next write gets a new revision.
    NextRevision,
}

#[derive(Debug)]
struct Unfinished {
    deletion: LargeDeletion,
    /// The last key processed.
    last_key: Option<Key>,
}

impl Store {
    /// Checks whether the next entry, written in `entry_term`, deletes more than `few` keys at
    /// once. If so, call [`Self::prepare_next`] until it is done, then [`Self::apply_prepared`].
    /// Nothing is prepared while the store [is untidy](Self::is_untidy): leases may still have
    /// deleted keys.
    #[must_use]
    pub fn prepare(&self, envelope: &Envelope, entry_term: u64, few: usize) -> Option<Preparation> {
        if self.site.is_primary() {
            return self.prepare_in_sequence(envelope, entry_term, few);
        }
        let (envelope, entry_term) = self.next_replicated(&envelope.proposal.command)?;
        self.prepare_in_sequence(&envelope, entry_term, few)
    }

    fn prepare_in_sequence(
        &self,
        envelope: &Envelope,
        entry_term: u64,
        few: usize,
    ) -> Option<Preparation> {
        if self.is_untidy() {
            return None;
        }
        let mut steps = VecDeque::new();
        let mut ending = BTreeSet::new();
        let mut writes = 0;
        for id in self.leases.due(self.clock_after(envelope, entry_term)).take(ENDED_LEASES_MAX) {
            let keys = self.leases.key_count(id);
            let is_large = keys > few;
            steps.push_back(if is_large {
                Step::Large(Extent::Lease(id))
            } else {
                few_writes(keys)
            });
            steps.push_back(Step::NextRevision);
            ending.insert(id);
            writes += keys;
        }
        match &envelope.proposal.command {
            Command::Delete(Delete { range, .. }) if self.is_large(range, few) => {
                steps.push_back(Step::Large(Extent::Range(range.clone())));
            }
            Command::LeaseRevoke { id }
                if !ending.contains(id) && self.leases.key_count(*id) > few =>
            {
                steps.push_back(Step::Large(Extent::Lease(*id)));
            }
            // Expiring leases may change which branch the transaction takes.
            Command::Txn(txn) if writes == 0 && self.deletes_many(txn, few) => {
                steps.extend(self.txn_steps(txn, few)?);
            }
            _ => {}
        }
        steps.iter().any(|step| matches!(step, Step::Large(_))).then(|| Preparation {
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
    pub fn prepare_next(&self, preparation: &mut Preparation, keys_max: usize) -> bool {
        let Preparation { ending, steps, position, ordinal, unfinished, finished, .. } =
            preparation;
        if let Some(mut part) = unfinished.take() {
            if self.lay_out(&mut part, ending, keys_max.max(1)) {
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
                Step::Few(writes) => {
                    position.1 += writes;
                    *ordinal += u64::from(writes);
                }
                Step::NextRevision if position.1 > 0 => *position = (position.0 + 1, 0),
                Step::NextRevision => {}
                Step::Large(extent) => {
                    let deletion = LargeDeletion {
                        extent,
                        position: *position,
                        tombstones: self.keyspace.log.begin_run(*ordinal),
                        leased: Vec::new(),
                    };
                    *unfinished = Some(Unfinished { deletion, last_key: None });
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
        preparation: Preparation,
    ) -> Applied {
        if preparation.sequence == self.sequence {
            self.deletions.prepared = preparation.finished;
        }
        let applied = self.apply(envelope, entry_term);
        self.deletions.prepared = VecDeque::new();
        applied
    }

    /// Whether [`Self::tidy`] has something to do.
    #[must_use]
    pub const fn is_untidy(&self) -> bool {
        self.deletions.is_untidy()
    }

    /// Does clean-up that large deletions deferred, for about `keys_max` keys; returns whether
    /// there is more. It has no visible effect. The next entry does whatever is left.
    pub fn tidy(&mut self, keys_max: usize) -> bool {
        self.deletions.tidy(&mut self.leases, keys_max)
    }

    fn is_large(&self, range: &KeyRange, few: usize) -> bool {
        range.end != RangeEnd::Single && self.keyspace.references(range, None).nth(few).is_some()
    }

    /// Whether either branch of a transaction may delete many keys at once.
    fn deletes_many(&self, txn: &Txn, few: usize) -> bool {
        txn.success.iter().chain(&txn.failure).any(|operation| match operation {
            Operation::Delete(delete) => self.is_large(&delete.range, few),
            Operation::Txn(nested) => self.deletes_many(nested, few),
            Operation::Range(_) | Operation::Put(_) => false,
        })
    }

    /// The writes of a transaction; `None` if it will be refused or cannot be prepared.
    fn txn_steps(&self, txn: &Txn, few: usize) -> Option<Vec<Step>> {
        let choices = self.check().txn(txn).ok()?;
        let mut path = Vec::new();
        collect_path(txn, &mut choices.into_iter(), &mut path);
        let mut ranges: Vec<&KeyRange> = Vec::new();
        let steps = path.into_iter().filter_map(|operation| match operation {
            Operation::Put(_) => Some(Step::Few(1)),
            Operation::Delete(Delete { range, .. }) => {
                ranges.push(range);
                Some(if self.is_large(range, few) {
                    Step::Large(Extent::Range(range.clone()))
                } else {
                    few_writes(self.keyspace.references(range, None).count())
                })
            }
            Operation::Range(_) | Operation::Txn(_) => None,
        });
        let steps = steps.collect();
        // If two ranges overlap, the second deletion finds fewer keys than are counted now.
        are_disjoint(ranges).then_some(steps)
    }

    /// Prepares the tombstones of the next keys; returns whether there may be more.
    fn lay_out(&self, part: &mut Unfinished, ending: &BTreeSet<u64>, keys_max: usize) -> bool {
        let Unfinished { deletion, last_key } = part;
        let LargeDeletion { extent, position, tombstones, leased } = deletion;
        let mut found: Vec<VersionRef> = Vec::new();
        match extent {
            Extent::Range(range) => {
                let mut rest = range.clone();
                if let Some(last) = last_key {
                    rest.start_after(last.as_slice());
                }
                found.extend(self.keyspace.present_references(&rest).take(keys_max));
            }
            Extent::Lease(id) => {
                let keys = self.leases.keys_behind(*id, last_key.as_ref()).take(keys_max);
                found = self.keyspace.newest_of_each(&keys.map(Key::as_slice).collect::<Vec<_>>());
            }
        }
        self.keyspace.prefetch(&found);
        for reference in &found {
            let Some(version) = self.keyspace.log.get(reference.ordinal()) else { continue };
            // The key is deleted with its lease, before this deletion.
            if matches!(extent, Extent::Range(_)) && ending.contains(&version.lease) {
                continue;
            }
            let sub_revision =
                u32::try_from(tombstones.len()).expect("a transaction writes fewer versions");
            let links = self.keyspace.log.links_after(Some((*reference, version)));
            let place = (position.0, position.1 + sub_revision);
            tombstones.push(Version::tombstone(version.key.clone(), place, links));
            if version.lease != 0 && matches!(extent, Extent::Range(_)) {
                leased.push((version.key.clone(), version.lease));
            }
        }
        let last = found.last().and_then(|last| self.keyspace.log.get(last.ordinal()));
        *last_key = last.map(|last| last.key.clone());
        found.len() >= keys_max
    }
}

fn few_writes(count: usize) -> Step {
    Step::Few(u32::try_from(count).expect("they are few"))
}

/// Whether no two of the ranges overlap.
fn are_disjoint(mut ranges: Vec<&KeyRange>) -> bool {
    ranges.sort_unstable_by(|one, other| one.start.cmp(&other.start));
    ranges.is_sorted_by(|one, next| match &one.end {
        RangeEnd::Single => one.start < next.start,
        RangeEnd::Before(end) => *end <= next.start || *end <= one.start,
        RangeEnd::Unbounded => false,
    })
}
