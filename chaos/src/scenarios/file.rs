//! A scenario file in the simulation: the cluster and the clients that it describes, and its run.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_disaster_recovery::PERMIT_TTL_DEFAULT;
use mainstay_tools::scenario::{Fault, ScenarioError, ScenarioFile, Topology, Variation, Workload};
use mainstay_world::whole_ms;
use serde::{Deserialize, Serialize};

use super::{flood::Flood, slow_takeover::SlowTakeover, steps::Steps, warnings};
use crate::{
    cluster::{ClusterSpec, SitesSpec, SlowestTimes, WITNESS},
    driver::{ScenarioDriver, WAIT_MS_MAX, WaitTimeout},
    history::Call,
    simulated::bucket::BucketFaults,
    sites::pair_driver::TwoSiteDriver,
    timeline::Role,
};

/// What every summary of a scenario file says.
pub(crate) const NOT_MODELLED: &str = "processor time, TLS, and times below 1 ms; a \
    sync takes 1 to 2 ms, and clients are next to the node that they call";

/// The name of the episode in which the steps are played at two sites.
pub(crate) const STEPS_EPISODE: &str = "steps";

/// How much more than a `clock-rate` step the checkers allow for, and what they allow at two sites,
/// in thousandths.
const CLOCK_ERROR_MARGIN: u64 = 10;
const CLOCK_ERROR_OF_SITES: u64 = 50;

/// The curve that spreads latencies over the whole range that a file states.
const WHOLE_RANGE: f64 = 1.0;

/// How often a task is delayed with `task_delays`, in thousandths.
const TASK_DELAYS: u64 = 50;

/// A scenario file with its name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileScenario {
    /// Its name in reports.
    pub name: String,
    /// Where it is; `None` if it is built in.
    pub path: Option<PathBuf>,
    /// Its content.
    pub file: ScenarioFile,
}

impl FileScenario {
    /// Reads a user's file.
    ///
    /// # Errors
    /// [`ScenarioError`].
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        Ok(Self::at(path, ScenarioFile::load(path)?))
    }

    pub(crate) fn at(path: &Path, file: ScenarioFile) -> Self {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Self { name, path: Some(path.to_owned()), file }
    }

    /// The file as it is simulated. Its hosts are in an order that does not depend on that of its zones, so
    /// reordering the zones gives exactly the same runs, with other names for the nodes.
    fn simulated(&self) -> ScenarioFile {
        let mut file = self.file.clone();
        file.topology.is_numbered_by_zone = true;
        file
    }

    /// What a seed chooses, with the numbers of the simulated hosts.
    pub(crate) fn variation(&self, seed: u64) -> Variation {
        Variation::new(&self.simulated(), seed)
    }

    /// The cluster and the clients of a seed.
    pub(super) fn draw(&self, seed: u64) -> (ClusterSpec, Workload) {
        let Variation { first_leaders, workload, .. } = self.variation(seed);
        // The other clients leave a node that is slow, so its reads would not be measured.
        let workload = Workload { has_local_readers: workload.local_writers > 0, ..workload };
        (ClusterSpec { first_leaders, ..self.spec() }, workload)
    }

    fn spec(&self) -> ClusterSpec {
        let ScenarioFile { topology, options, simulation, .. } = &self.simulated();
        let config = options.resolve(topology.has_sites).expect("was checked with the file");
        let sites = topology.has_sites.then(|| SitesSpec {
            nodes_each: topology.nodes,
            ack: config.sites.ack,
            permit_ms: whole_ms(config.sites.permit_ttl.unwrap_or(PERMIT_TTL_DEFAULT)),
            has_witness: true,
            witness: WITNESS,
            is_encrypted: false,
            keys_added: 0,
        });
        let clock_errors =
            self.file.amounts(Fault::ClockRate).flat_map(|by| [*by.start(), *by.end()]);
        let clock_error = clock_errors.map(|error| error.unsigned_abs() + CLOCK_ERROR_MARGIN).max();
        let (default, (round_trip_ms, sync_ms)) = (ClusterSpec::default(), self.file.slowest_ms());
        let mut delays =
            [Fault::Delay, Fault::ClientDelay].into_iter().flat_map(|it| self.file.amounts(it));
        let has_a_range = topology.latency_ms != Topology::default().latency_ms
            || delays.any(|by| by.start() != by.end());
        ClusterSpec {
            nodes: if topology.has_sites { 3 * topology.nodes } else { topology.nodes },
            profile: config.profile,
            link_ms_min: *topology.latency_ms.start(),
            link_ms_max: *topology.latency_ms.end(),
            link_curve: if has_a_range { WHOLE_RANGE } else { default.link_curve },
            slowest: SlowestTimes { round_trip_ms, sync_ms },
            log_bytes_min: simulation.snapshot_after_bytes.map_or(default.log_bytes_min, u64::from),
            clock_error_per_mille: clock_error
                .max(sites.map(|_sites| CLOCK_ERROR_OF_SITES))
                .unwrap_or(0),
            has_cold_values: simulation.has_cold_values,
            has_compression: simulation.has_compression,
            is_archived: options.has_archive && sites.is_none(),
            sites,
            places: topology.places(),
            options: Some(Arc::new(config)),
            ..default
        }
    }

    pub(super) fn play(&self, driver: &mut ScenarioDriver, seed: u64) -> Result<(), WaitTimeout> {
        let file = self.simulated();
        let variation = Variation::new(&file, seed);
        let topology = &file.topology;
        let places = topology.places();
        for (one, place) in (0..).zip(&places) {
            for (other, other_place) in (0..one).zip(&places) {
                driver.set_distance(&[one], &[other], topology.one_way_ms(place, other_place));
            }
            if let Some(ms) = self.file.simulation.sync_times_ms.get(&place.name) {
                driver.set_sync_time(one, ms.clone());
            }
        }
        if self.file.simulation.has_task_delays {
            driver.delay_tasks(TASK_DELAYS);
        }
        let (shortest_ms, latency_ms_max) = topology.store_latency_ms.clone().into_inner();
        let latency_ms_min = if variation.has_slow_takeover { latency_ms_max } else { shortest_ms };
        let store = BucketFaults { latency_ms_min, latency_ms_max, ..BucketFaults::default() };
        driver.bucket().set_usual(store);
        if !topology.has_sites {
            driver.begin()?;
            wait_until_all_serve(driver);
            let mut steps = Steps::begin_varied(&file, &variation, driver);
            let flood = Flood::start(driver, &variation.workload, topology.nodes);
            let is_calm = self.path.is_none() && self.file.faults().next().is_none();
            while steps.play_due(driver) {
                if is_calm {
                    warnings::run_without_warning(driver, warnings::POLL_MS)
                } else {
                    driver.run_ms(1)
                }
            }
            flood.stop(driver);
            return Ok(());
        }
        let mut pair = TwoSiteDriver::of(driver);
        pair.settle()?;
        pair.begin(STEPS_EPISODE);
        let mut steps = Steps::begin_varied(&file, &variation, &mut pair);
        let flood = Flood::start(&mut pair, &variation.workload, 2 * topology.nodes);
        let mut slow_takeover = variation.has_slow_takeover.then(|| SlowTakeover::new(&file));
        while steps.play_due(&mut pair) {
            if let Some(slow_takeover) = &mut slow_takeover {
                slow_takeover.aim(&pair);
            }
            pair.run_for(1);
        }
        flood.stop(&pair);
        pair.finish()
    }
}

/// Waits until distant nodes have joined, too, and the calls that waited for them have ended. Otherwise
/// the founding of the cluster would count as latency. If that takes too long, the rules report it.
fn wait_until_all_serve(driver: &mut ScenarioDriver) {
    let _timeout = driver.wait("start of all nodes", WAIT_MS_MAX, |driver| {
        let has_joined = |node| {
            driver
                .state(node)
                .is_some_and(|state| matches!(state.role, Role::Leader | Role::Follower))
        };
        driver.nodes().all(has_joined)
    });
    let earlier_calls = driver.record().lock().history.operations.len();
    let _timeout = driver.wait("end of the first calls", WAIT_MS_MAX, |driver| {
        let record = driver.record().lock();
        let mut open = record.history.operations[..earlier_calls]
            .iter()
            .filter(|call| call.returned_us.is_none());
        open.all(|open| open.call.write().is_none() && !matches!(open.call, Call::Get { .. }))
    });
    // The measurement begins with the last write before the steps.
    let _timeout = driver.wait_for_writes(1);
}
