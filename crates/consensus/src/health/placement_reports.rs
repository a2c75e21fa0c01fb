//! The newest placement report of each member, this node included.
//!
//! Reports age in intervals of `placement_exchange`, so that reading them needs no clock.

use std::collections::BTreeMap;

use mainstay_peer::message::{PlacementReport, SlowPart};
use parking_lot::Mutex;

/// A report is dropped after this many intervals without a newer one.
const AGE_MAX: u32 = 3;

/// The reports by member, with their age.
#[derive(Debug, Default)]
pub(crate) struct PlacementReports(Mutex<BTreeMap<u64, AgedReport>>);

#[derive(Debug)]
struct AgedReport {
    /// The number of intervals since it arrived.
    age: u32,
    report: PlacementReport,
}

impl PlacementReports {
    /// Stores the newest report of the member `id`.
    pub(crate) fn insert(&self, id: u64, report: PlacementReport) {
        self.0.lock().insert(id, AgedReport { age: 0, report });
    }

    /// Makes every report one interval older, and drops those that are too old.
    pub(crate) fn age_and_expire(&self) {
        self.0.lock().retain(|_id, AgedReport { age, .. }| {
            *age += 1;
            *age <= AGE_MAX
        });
    }

    /// The reports of those of `ids` that have one.
    pub(crate) fn of(&self, ids: impl Iterator<Item = u64>) -> BTreeMap<u64, PlacementReport> {
        let reports = self.0.lock();
        ids.filter_map(|id| Some((id, reports.get(&id)?.report.clone()))).collect()
    }

    /// The part, disk or links, that the member `id` has reported as much slower than its peers'.
    pub(crate) fn slow_part(&self, id: u64) -> Option<SlowPart> {
        Some(self.0.lock().get(&id)?.report.slow.first()?.part)
    }

    /// Whether the member `id` would keep leadership in `zone` if it were elected: it prefers that
    /// zone, and has no damage for which it would transfer leadership.
    pub(crate) fn would_stay(&self, id: u64, zone: &str) -> bool {
        let stays = |report: &PlacementReport| report.preferred_zone == zone && !report.is_damaged;
        self.0.lock().get(&id).is_some_and(|aged| stays(&aged.report))
    }
}
