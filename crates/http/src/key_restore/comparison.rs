//! Compares two states of some keys that arrive in pages, and holds only a page of each.

use std::collections::BTreeMap;

use bytes::Bytes;
use mainstay_client::difference::Difference;
use mainstay_kv::KeyValue;

use super::KeySelection;

/// The comparison of the state to restore with the present one.
pub(crate) struct Comparison<'a> {
    pub(crate) then: PendingPairs<'a>,
    pub(crate) now: PendingPairs<'a>,
}

/// The pairs of one state that have arrived and are not compared yet.
pub(crate) struct PendingPairs<'a> {
    keys: &'a KeySelection,
    pairs: BTreeMap<Bytes, KeyValue>,
    has_all_pages: bool,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(keys: &'a KeySelection) -> Self {
        let empty = || PendingPairs { keys, pairs: BTreeMap::new(), has_all_pages: false };
        Self { then: empty(), now: empty() }
    }

    /// Whether all pairs of both states were compared.
    pub(crate) fn is_finished(&self) -> bool {
        [&self.then, &self.now].iter().all(|state| state.has_all_pages && state.pairs.is_empty())
    }

    /// The difference up to the last key for which both states are known.
    ///
    /// # Panics
    /// If a state needs a page: a key that it still lacks would be taken for a deleted one.
    pub(crate) fn next_difference(&mut self) -> Difference {
        assert!(!self.then.needs_page() && !self.now.needs_page(), "both states have a page");
        let incomplete = [&self.then, &self.now].into_iter().filter(|state| !state.has_all_pages);
        let last_key = incomplete.filter_map(|state| state.pairs.keys().next_back()).min().cloned();
        let last_key = last_key.as_ref();
        Difference::between(&self.then.take_up_to(last_key), &self.now.take_up_to(last_key))
    }
}

impl PendingPairs<'_> {
    pub(crate) fn needs_page(&self) -> bool {
        self.pairs.is_empty() && !self.has_all_pages
    }

    /// Adds the next page, whose keys follow those of all earlier pages; `None` after the last.
    pub(crate) fn add(&mut self, page: Option<Vec<KeyValue>>) {
        self.has_all_pages = page.is_none();
        let selected = page.into_iter().flatten().filter(|pair| !self.keys.excludes(&pair.key));
        self.pairs.extend(selected.map(|pair| (pair.key.clone(), pair)));
    }

    fn take_up_to(&mut self, last_key: Option<&Bytes>) -> BTreeMap<Bytes, KeyValue> {
        let later = last_key.map(|key| self.pairs.split_off(&[key, &b"\0"[..]].concat()[..]));
        std::mem::replace(&mut self.pairs, later.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*, test_runner::RngSeed};

    use super::*;

    fn state(values: BTreeMap<String, String>) -> BTreeMap<Bytes, KeyValue> {
        let pair = |(key, value): (String, String)| {
            let (key, value) = (Bytes::from(key), Bytes::from(value));
            let pair =
                KeyValue { key, value, create_revision: 1, mod_revision: 1, version: 1, lease: 0 };
            (pair.key.clone(), pair)
        };
        values.into_iter().map(pair).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_parts_add_up_to_the_difference_of_the_whole_states(
            then in collection::btree_map("[abc\0]{1,3}", "[12]", 0..30).prop_map(state),
            now in collection::btree_map("[abc\0]{1,3}", "[12]", 0..30).prop_map(state),
            exclude in collection::vec("[abc]{1,2}".prop_map(Bytes::from), 0..4),
            page_lens in [1..8_usize, 1..8],
        ) {
            let keys = KeySelection::new(vec![Bytes::new()], exclude.clone());
            let [old, new] = [&then, &now].map(|it| it.values().cloned().collect::<Vec<_>>());
            let (mut old, mut new) = (old.chunks(page_lens[0]), new.chunks(page_lens[1]));
            let (mut comparison, mut found) = (Comparison::new(&keys), Difference::default());
            while !comparison.is_finished() {
                while comparison.then.needs_page() {
                    comparison.then.add(old.next().map(<[_]>::to_vec));
                }
                while comparison.now.needs_page() {
                    comparison.now.add(new.next().map(<[_]>::to_vec));
                }
                let part = comparison.next_difference();
                found.changes.extend(part.changes);
                found.unchanged += part.unchanged;
            }
            let [then, now] = [then, now].map(|mut whole| {
                whole.retain(|key, _pair| !exclude.iter().any(|prefix| key.starts_with(prefix)));
                whole
            });
            prop_assert_eq!(found, Difference::between(&then, &now));
        }
    }
}
