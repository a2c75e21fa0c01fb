//! Makes the standby notice an expired permit as late as it can.
//!
//! A standby reads the witness at regular intervals. It is slowest if one read comes just before the
//! permit expires, so the simulation moves the last read before the expiry to that moment.

use mainstay_tools::scenario::ScenarioFile;
use mainstay_world::CrashPoint;

use crate::{cluster::WITNESS, driver::ScenarioDriver};

/// Reads in this period before the expiry are moved. It is longer than the time between two reads.
const PERIOD_MS: u64 = 1_000;

/// What a read needs besides two round trips to be answered before the expiry, in milliseconds.
const MARGIN_MS: u64 = 15;

pub(super) struct SlowTakeover {
    /// How long before the expiry the last read begins.
    lead_ms: u64,
    /// The witness's replicated time when the read was last aimed.
    witness_clock_ms: u64,
}

impl SlowTakeover {
    pub(super) fn new(file: &ScenarioFile) -> Self {
        Self { lead_ms: 2 * file.topology.longest_round_trip_ms() + MARGIN_MS, witness_clock_ms: 0 }
    }

    /// Aims the standby's read at the expiry. A renewal moves the expiry, and so does an election at the
    /// witness, whose replicated time stands still without a leader.
    pub(super) fn aim(&mut self, driver: &ScenarioDriver) {
        let witness = driver.leader_in(WITNESS).and_then(|leader| driver.consensus(leader));
        let Some(witness) = witness else { return };
        let (clock_ms, deadline_ms) =
            witness.replica.read(|store| (store.clock_ms(), store.next_deadline_ms()));
        // The replicated time is current only at the moment when an entry has advanced it.
        if std::mem::replace(&mut self.witness_clock_ms, clock_ms) == clock_ms {
            return;
        }
        let Some(deadline_ms) = deadline_ms else { return };
        let expiry_ms = driver.now_us() / 1_000 + deadline_ms.saturating_sub(clock_ms);
        let read_ms = expiry_ms.saturating_sub(self.lead_ms);
        for node in driver.nodes_in(1 - driver.primary()) {
            let period_ms = read_ms.saturating_sub(PERIOD_MS)..read_ms;
            driver.hold_tasks(node, CrashPoint::BeforeWitnessRead, period_ms);
        }
    }
}
