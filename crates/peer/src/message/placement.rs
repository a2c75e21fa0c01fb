//! What nodes tell each other every few seconds, to find slow voters and the best place for the
//! leader.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The measurements of a node, its verdict on itself, and where it wants the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementReport {
    /// The median of its recent syncs in microseconds; `None` with too few of them.
    pub sync_us: Option<u64>,
    /// The median of its recent round trips to each other voter that responds.
    pub round_trips_us: BTreeMap<u64, u64>,
    /// What is slow about it.
    pub slow: Vec<Slowness>,
    /// Whether it has damage that is not repaired yet.
    pub is_damaged: bool,
    /// The zone in which it wants the leader, or empty.
    pub preferred_zone: String,
}

/// The evidence that a voter is slow: medians in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slowness {
    /// What is slow.
    pub part: SlowPart,
    /// Its syncs, or its round trips to the nearest voter.
    pub recent_us: u64,
    /// The same in its own past.
    pub usual_us: u64,
    /// The syncs of the other voters, or the round trips among them.
    pub peers_us: u64,
}

/// What can be slow about a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlowPart {
    /// The syncs of its log.
    Disk,
    /// Its round trips to all other voters.
    Links,
}

impl SlowPart {
    /// The name of the part in the API and the metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Links => "links",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::tests::assert_golden;

    #[test]
    fn a_placement_report_has_golden_bytes() {
        let report = PlacementReport {
            sync_us: Some(9),
            round_trips_us: BTreeMap::from([(2, 30)]),
            slow: vec![Slowness { part: SlowPart::Links, recent_us: 30, usual_us: 3, peers_us: 4 }],
            is_damaged: true,
            preferred_zone: "a".to_owned(),
        };
        assert_golden(&report, &[1, 9, 1, 2, 30, 1, 1, 30, 3, 4, 1, 1, b'a']);
    }
}
