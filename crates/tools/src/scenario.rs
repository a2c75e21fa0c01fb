//! Scenario files, which `chaos` plays in a simulation and `mainstay dev` on real processes.
//!
//! A [`ScenarioFile`] has a [`Topology`], a [`Workload`], [`Step`]s and bounds. The [`Player`] turns
//! its steps into [`Action`]s, which the caller applies to its cluster. A [`Variation`] is what a seed
//! chooses where the file leaves the choice open. Afterwards [`measure`] computes from the calls of the
//! clients what the bounds are compared with.
//!
//! `docs/programs/scenarios.md` describes the format.

mod bounds;
mod error;
mod fault;
mod file;
mod load;
mod measure;
mod options;
mod player;
mod reader;
mod rehearsal;
mod simulation;
mod step;
mod topology;
mod units;
mod variation;
mod workload;

pub use bounds::{comparison, unmet_bounds};
pub use error::{LineError, ScenarioError};
pub use fault::{Fault, LinkEnd};
pub use file::ScenarioFile;
pub use measure::{
    CallOutcome, FaultPeriod, Measure, Measurements, ObservedCall, longest_pause_us, measure,
    percentile,
};
pub use options::NodeOptions;
pub use player::{Action, ClusterView, Injection, MissedStep, Player, STEP_WAIT_MS_MAX};
pub use simulation::{SUPPORTED_MS_MAX, Simulation};
pub use step::{RandomFaults, Start, Step};
pub use topology::{Place, Target, Topology, WITNESS};
pub use variation::{Case, SEED_CYCLE, SYSTEMATIC_SEEDS, Variation, WorstMoment};
pub use workload::{Api, ClientMix, FloodCall, RevokedRight, Workload};
