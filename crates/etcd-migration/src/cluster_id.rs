//! The id of a converted cluster, and the id that etcd's clients see.
//!
//! One directory of etcd can be converted several times, and each result has a history of its own.
//! Archives, witnesses and peers tell histories apart by the cluster id, so each conversion makes a
//! new one: the upper half of etcd's id, and a lower half from the converted state.
//!
//! etcd's clients keep seeing etcd's id. The conversion stores it among the ids that are never
//! admitted, which every later member receives and a restore or recovery does not keep.

use std::collections::BTreeSet;

const UPPER_HALF: u64 = !0 << 32;

/// The id of the cluster that the conversion with `digest` makes of etcd's cluster `etcd_id`.
pub(crate) fn of_conversion(etcd_id: u64, digest: u128) -> u64 {
    let difference = u64::try_from(digest >> 96).expect("32 bits are left");
    let id = etcd_id ^ difference.max(1);
    // No cluster has the id 0.
    if id == 0 { etcd_id + 1 } else { id }
}

/// Whether the cluster `id` was converted from etcd's cluster `etcd_id`.
pub(crate) const fn is_converted_from(id: u64, etcd_id: u64) -> bool {
    id & UPPER_HALF == etcd_id & UPPER_HALF
}

/// The id that etcd's clients see of the cluster `id`, which never admits the ids `removed`.
#[must_use]
pub fn for_clients(id: u64, removed: &BTreeSet<u64>) -> u64 {
    removed.iter().copied().find(|etcd_id| is_converted_from(id, *etcd_id)).unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ETCD_ID: u64 = 0xcdf8_1819_4e3a_8c32;
    const MEMBER_ID: u64 = 0x8e9e_05c5_2164_694d;

    #[test]
    fn each_conversion_has_its_own_id_and_clients_see_that_of_etcd() {
        let ids = [0, 2 << 96, u128::MAX].map(|digest| of_conversion(ETCD_ID, digest));
        assert_eq!(BTreeSet::from_iter(ids.into_iter().chain([ETCD_ID])).len(), 4);
        for id in ids {
            assert_eq!(for_clients(id, &[MEMBER_ID, ETCD_ID].into()), ETCD_ID);
        }
        assert_ne!(of_conversion(5, 5 << 96), 0);
    }

    #[test]
    fn any_other_cluster_shows_its_own_id() {
        assert_eq!(for_clients(ETCD_ID, &[MEMBER_ID].into()), ETCD_ID);
    }
}
