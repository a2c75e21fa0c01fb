//! Compares two states of some keys that arrive in pages, and holds only a page of each.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use mainstay_kv::KeyValue;

use super::{Difference, KeyPages, KeySelection};

/// The comparison of the state to restore with the present one.
pub struct Comparison<'a, E> {
    keys: &'a KeySelection,
    then: PendingPairs<'a, E>,
    now: PendingPairs<'a, E>,
}

/// The pairs of one state that have arrived and are not compared yet.
struct PendingPairs<'a, E> {
    pages: KeyPages<'a, E>,
    pairs: BTreeMap<Bytes, KeyValue>,
    has_all_pages: bool,
}

impl<'a, E> Comparison<'a, E> {
    /// Compares those pairs of `then` and `now` that `keys` does not exclude.
    #[must_use]
    pub fn new(keys: &'a KeySelection, then: KeyPages<'a, E>, now: KeyPages<'a, E>) -> Self {
        let pending = |pages| PendingPairs { pages, pairs: BTreeMap::new(), has_all_pages: false };
        Self { keys, then: pending(then), now: pending(now) }
    }

    /// The difference up to the last key for which both states are known; `None` after the last.
    ///
    /// # Errors
    /// A page cannot be read.
    pub async fn next(&mut self) -> Result<Option<Difference>, E> {
        let Self { keys, then, now } = self;
        if [&then, &now].iter().all(|state| state.has_all_pages && state.pairs.is_empty()) {
            return Ok(None);
        }
        // Without a page of each state, a key that one still lacks would be taken for a deleted one.
        then.fill(keys).await?;
        now.fill(keys).await?;
        let incomplete = [&then, &now].into_iter().filter(|state| !state.has_all_pages);
        let last_key = incomplete.filter_map(|state| state.pairs.keys().next_back()).min().cloned();
        let last_key = last_key.as_ref();
        Ok(Some(Difference::between(&then.take_up_to(last_key), &now.take_up_to(last_key))))
    }
}

impl<E> PendingPairs<'_, E> {
    /// Reads pages until there is a pair to compare, or no page is left.
    async fn fill(&mut self, keys: &KeySelection) -> Result<(), E> {
        while self.pairs.is_empty() && !self.has_all_pages {
            let page = self.pages.try_next().await?;
            self.has_all_pages = page.is_none();
            let selected = page.into_iter().flatten().filter(|pair| !keys.excludes(&pair.key));
            self.pairs.extend(selected.map(|pair| (pair.key.clone(), pair)));
        }
        Ok(())
    }

    fn take_up_to(&mut self, last_key: Option<&Bytes>) -> BTreeMap<Bytes, KeyValue> {
        let later = last_key.map(|key| self.pairs.split_off(&[key, &b"\0"[..]].concat()[..]));
        std::mem::replace(&mut self.pairs, later.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream};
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
            let [old, new] = [(&then, page_lens[0]), (&now, page_lens[1])].map(|(state, len)| {
                let pairs: Vec<_> = state.values().cloned().collect();
                let pages: Vec<_> = pairs.chunks(len).map(|page| Ok::<_, !>(page.to_vec())).collect();
                stream::iter(pages).boxed()
            });
            let (mut comparison, mut found) = (Comparison::new(&keys, old, new), Difference::default());
            while let Ok(Some(part)) = comparison.next().now_or_never().expect("no page waits") {
                found.append(part);
            }
            let [then, now] = [then, now].map(|mut whole| {
                whole.retain(|key, _pair| !exclude.iter().any(|prefix| key.starts_with(prefix)));
                whole
            });
            prop_assert_eq!(found, Difference::between(&then, &now));
        }
    }
}
