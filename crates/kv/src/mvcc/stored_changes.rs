//! Changes whose values may have to be loaded.
//!
//! Their events are handed out only when every value in them is there.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    EventKind, RevisionChanges,
    cold::{ColdValue, LoadedValues},
    mvcc::changes::{Changes, ColdEventValue, FoundChanges, logical_bytes},
    query::KeyValue,
};

/// [`Changes`] whose values may have to be loaded.
#[derive(Debug, Clone)]
pub struct StoredChanges {
    /// The revisions that wrote something, ascending.
    pub revisions: Vec<StoredRevision>,
    /// The revision to continue from.
    pub next_revision: u64,
}

/// [`RevisionChanges`] whose values may have to be loaded; clones share the events.
#[derive(Debug, Clone)]
pub struct StoredRevision {
    /// With the cold values left empty.
    changes: Arc<RevisionChanges>,
    cold: Vec<ColdEventValue>,
}

impl FoundChanges {
    /// The changes of a store that has no cold values.
    pub(crate) fn in_memory(self) -> Changes {
        assert!(self.cold.is_empty(), "cold values are loaded before their use");
        self.changes
    }

    pub(crate) fn stored(self) -> StoredChanges {
        let mut cold = self.cold.into_iter().peekable();
        let revision = |changes: RevisionChanges| StoredRevision {
            cold: std::iter::from_fn(|| cold.next_if(|it| it.revision == changes.revision))
                .collect(),
            changes: Arc::new(changes),
        };
        let revisions = self.changes.revisions.into_iter().map(revision).collect();
        StoredChanges { revisions, next_revision: self.changes.next_revision }
    }
}

impl StoredRevision {
    /// The revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.changes.revision
    }

    /// The logical bytes of its events, without the cold values.
    #[must_use]
    pub fn bytes_in_memory(&self) -> u64 {
        self.changes.events.iter().map(logical_bytes).sum()
    }

    /// The kind of each event, and its pair without the value.
    pub fn keys(&self) -> impl Iterator<Item = (EventKind, KeyValue)> {
        let without_value = |pair: &KeyValue| KeyValue { value: Bytes::new(), ..pair.clone() };
        self.changes.events.iter().map(move |event| (event.kind, without_value(&event.pair)))
    }

    /// The values that have to be loaded.
    pub fn cold_values(&self) -> impl Iterator<Item = &ColdValue> {
        self.cold.iter().map(|cold| &cold.value)
    }

    /// Those of them that [`Self::omit_cold_previous`] would leave.
    pub fn wanted_values(
        &self,
        wanted: impl Fn(&Bytes) -> bool,
    ) -> impl Iterator<Item = &ColdValue> {
        let stays = move |cold: &&ColdEventValue| {
            !cold.is_previous || wanted(&self.changes.events[cold.event].pair.key)
        };
        self.cold.iter().filter(stays).map(|cold| &cold.value)
    }

    /// Removes each replaced pair whose value is cold, unless it is `wanted` for its key.
    pub fn omit_cold_previous(&mut self, wanted: impl Fn(&Bytes) -> bool) {
        let Self { changes, cold } = self;
        cold.retain(|cold| {
            let stays = !cold.is_previous || wanted(&changes.events[cold.event].pair.key);
            if !stays {
                Arc::make_mut(changes).events[cold.event].previous = None;
            }
            stays
        });
    }

    /// The events; `None` if one of their cold values is not among the `loaded` ones.
    #[must_use]
    pub fn complete(mut self, loaded: &LoadedValues) -> Option<Arc<RevisionChanges>> {
        for cold in self.cold {
            let event = &mut Arc::make_mut(&mut self.changes).events[cold.event];
            let pair = if cold.is_previous { event.previous.as_mut()? } else { &mut event.pair };
            pair.value = loaded.get(cold.value.reference())?.clone();
        }
        Some(self.changes)
    }
}

impl PartialEq for StoredRevision {
    fn eq(&self, other: &Self) -> bool {
        let references = ColdValue::reference;
        self.changes == other.changes
            && self.cold_values().map(references).eq(other.cold_values().map(references))
    }
}

impl Eq for StoredRevision {}
