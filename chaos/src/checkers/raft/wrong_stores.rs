//! The stores that an injected fault has made wrong.
//!
//! Their hashes are exempt from comparison, and in a pair of sites their revisions are too. The
//! exemption lasts from the fault until the store has been loaded again and shows the right hash.
//! A node that receives a wrong state is not exempt.

use std::collections::BTreeMap;

/// The wrong stores, by node.
#[derive(Debug, Clone, Default)]
pub(super) struct WrongStores(BTreeMap<u32, WrongStore>);

#[derive(Debug, Clone)]
struct WrongStore {
    /// The first entry after which its hash may be wrong.
    from: u64,
    /// Whether it was loaded again, possibly from a snapshot of the wrong state.
    is_reloaded: bool,
    /// A position and its hash since then, which no other node had reached. A leader is always ahead.
    unconfirmed: Option<(u64, u128)>,
}

impl WrongStores {
    pub(super) fn contains(&self, node: u32) -> bool {
        self.0.contains_key(&node)
    }

    pub(super) fn went_wrong(&mut self, node: u32, from: u64) {
        let from = self.0.get(&node).map_or(from, |earlier| earlier.from.min(from));
        self.0.insert(node, WrongStore { from, is_reloaded: false, unconfirmed: None });
    }

    pub(super) fn reloaded(&mut self, node: u32) {
        self.0.entry(node).and_modify(|store| store.is_reloaded = true);
    }

    /// Keeps a hash of the node after the entry `index`, until another node reaches its position.
    pub(super) fn await_confirmation(&mut self, node: u32, index: u64, position: u64, hash: u128) {
        if let Some(store) =
            self.0.get_mut(&node).filter(|store| store.is_reloaded && store.from <= index)
        {
            store.unconfirmed.get_or_insert((position, hash));
        }
    }

    /// Notes the hash of an intact store. A store that had the same one there is right again.
    pub(super) fn confirm(&mut self, position: u64, hash: u128) {
        self.0.retain(|_node, store| {
            let reached = store.unconfirmed.take_if(|(awaited, _hash)| *awaited <= position);
            reached != Some((position, hash))
        });
    }

    /// Whether the node's hash after the entry `index` is exempt; `is_right` if another node had it.
    pub(super) fn excuses(&mut self, node: u32, index: u64, is_right: bool) -> bool {
        let Some(store) = self.0.get(&node).filter(|store| store.from <= index) else {
            return false;
        };
        if store.is_reloaded && is_right {
            self.0.remove(&node);
        }
        !is_right
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_right_again_when_a_follower_reaches_the_same_hash() {
        let mut wrong = WrongStores::default();
        wrong.went_wrong(1, 10);
        wrong.reloaded(1);
        for (followers_hash, is_still_wrong) in [(8, true), (7, false)] {
            wrong.await_confirmation(1, 12, 12, 7);
            wrong.confirm(11, 7);
            wrong.confirm(12, followers_hash);
            assert_eq!(wrong.contains(1), is_still_wrong);
        }
    }

    #[test]
    fn only_the_struck_node_is_exempt_and_only_until_it_is_right_again() {
        let mut wrong = WrongStores::default();
        wrong.went_wrong(1, 10);
        assert!(wrong.excuses(1, 10, false));
        assert!(!wrong.excuses(1, 9, false) && !wrong.excuses(2, 10, false));
        wrong.reloaded(1);
        assert!(!wrong.excuses(1, 9, true) && wrong.excuses(1, 11, false), "it may still be wrong");
        assert!(!wrong.excuses(1, 12, true) && !wrong.excuses(1, 13, false));
    }
}
