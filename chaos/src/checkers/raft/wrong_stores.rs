//! The stores that an injected fault has made wrong.
//!
//! Only their hashes are exempt from comparison, and only from the fault until the store has been
//! loaded again and shows the right hash. A node that receives a wrong state is not exempt.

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
}

impl WrongStores {
    pub(super) fn contains(&self, node: u32) -> bool {
        self.0.contains_key(&node)
    }

    pub(super) fn went_wrong(&mut self, node: u32, from: u64) {
        let from = self.0.get(&node).map_or(from, |earlier| earlier.from.min(from));
        self.0.insert(node, WrongStore { from, is_reloaded: false });
    }

    pub(super) fn reloaded(&mut self, node: u32) {
        self.0.entry(node).and_modify(|store| store.is_reloaded = true);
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
