//! Runs with two sites, a witness and an object store.
//!
//! The hosts form three clusters of equal size. The checkers of a single cluster do not apply, since a
//! failover may lose writes; these runs have their own clients and rules.

pub(crate) mod clients;
pub(crate) mod episodes;
pub(crate) mod ledger;
pub(crate) mod pair;

use mainstay_consensus::ArchiveAck;

/// The number of the witness among the clusters; the sites are 0 and 1.
pub(crate) const WITNESS: u32 = 2;

/// The parameters of a pair of sites.
#[derive(Debug, Clone, Copy)]
pub struct SitesShape {
    /// The nodes of each site and of the witness: 1 or 3.
    pub nodes_each: u32,
    /// When writes are acknowledged.
    pub ack: ArchiveAck,
}

impl SitesShape {
    /// The hosts of a site, or of the witness.
    pub(crate) fn cluster(self, number: u32) -> Vec<u32> {
        (number * self.nodes_each..(number + 1) * self.nodes_each).collect()
    }

    /// The hosts in a place: a site and its node of the witness, or the rest of the witness.
    pub(crate) fn place(self, number: u32) -> Vec<u32> {
        if number == WITNESS {
            return vec![3 * self.nodes_each - 1];
        }
        let witness = (self.nodes_each > 1).then_some(WITNESS * self.nodes_each + number);
        self.cluster(number).into_iter().chain(witness).collect()
    }
}
