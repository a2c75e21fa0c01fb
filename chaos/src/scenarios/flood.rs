//! The flooding client of a scenario file. It has an address of its own, and runs beside the steps.

use mainstay_tools::scenario::{FloodCall, Workload};

use crate::{
    driver::ScenarioDriver,
    workload::open_loop::{OpenLoopClient, OpenLoopOp, OpenLoopStats},
};

/// A flood ends with the steps, or after this time.
const FLOOD_MS_MAX: u64 = 120_000;

/// A flood that is running, if the file has one.
pub(super) struct Flood(Option<OpenLoopStats>);

impl Flood {
    /// Starts the flood of `workload` against the first `nodes` hosts.
    pub(super) fn start(driver: &mut ScenarioDriver, workload: &Workload, nodes: u32) -> Self {
        let op = match workload.flood_call {
            FloodCall::Put => OpenLoopOp::Put(workload.value_bytes),
            FloodCall::List => OpenLoopOp::Scan,
        };
        let client = OpenLoopClient::writing(
            &Vec::from_iter(0..nodes),
            workload.flood_rate.into(),
            FLOOD_MS_MAX,
        );
        Self((client.calls > 0).then(|| driver.start_open_loop(OpenLoopClient { op, ..client })))
    }

    /// Ends the flood, and notes in the timeline how its calls have ended.
    pub(super) fn stop(self, driver: &ScenarioDriver) {
        let Some(stats) = self.0 else { return };
        let mut counts = stats.lock();
        counts.is_stopped = true;
        let (served, failed) = (counts.served_ms.len(), counts.failed.len());
        driver.note(format!(
            "the flood ends: {served} calls were served, {failed} were refused or failed"
        ));
    }
}
