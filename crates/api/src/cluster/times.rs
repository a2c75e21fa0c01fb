//! What a node has measured of links and disks, and the leader lease that follows from it.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

report_part! {
    /// The times of a node, in milliseconds.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Times {
        /// How long this node waits for a silent leader before it allows an election.
        #[shown(Milliseconds, gauge = "mainstay_leader_lease_seconds")]
        pub lease_ms: f64,
        /// The usual round trip to each peer that responds.
        pub round_trips: Vec<RoundTrip>,
        /// The usual time of its syncs, precise to a heartbeat interval; `None` if there was none lately.
        pub sync_ms: Option<f64>,
        /// The longest round trip that is supported.
        pub round_trip_ms_max: f64,
        /// The longest sync that is supported.
        pub sync_ms_max: f64,
    }
}

report_part! {
    /// The usual round trip to a peer.
    #[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct RoundTrip {
        /// The peer's node id.
        #[serde(with = "As::<Decimal>")]
        pub id: u64,
        /// The smoothed round trip to a peer that responds.
        /// In milliseconds.
        #[shown(Milliseconds, gauge = "mainstay_peer_usual_round_trip_seconds")]
        pub ms: f64,
    }
}

impl Times {
    /// The usual round trip to a peer, if it responds.
    #[must_use]
    pub fn round_trip_ms(&self, id: u64) -> Option<f64> {
        self.round_trips.iter().find(|round_trip| round_trip.id == id).map(|found| found.ms)
    }
}
