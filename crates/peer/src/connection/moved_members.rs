//! The members that are dialled at another address than the one in their record.
//!
//! Consensus fills and empties the list. It says only where to dial:
//! the node that responds must still have the member's id.

use std::sync::Arc;

use mainstay_storage::AddressChange;
use parking_lot::Mutex;

/// The changes of address that the cluster has not stored yet. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct MovedMembers(Arc<Mutex<Vec<AddressChange>>>);

impl MovedMembers {
    /// The present changes.
    pub fn all(&self) -> Vec<AddressChange> {
        self.0.lock().clone()
    }

    /// Replaces all changes.
    pub fn replace(&self, changes: Vec<AddressChange>) {
        *self.0.lock() = changes;
    }

    /// Where the member is, if it has left the `recorded` address.
    pub fn new_address(&self, node_id: u64, recorded: &str) -> Option<String> {
        let changes = self.0.lock();
        let change =
            changes.iter().find(|change| change.node_id == node_id && change.from == recorded);
        change.map(|change| change.to.clone())
    }
}
