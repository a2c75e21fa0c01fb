//! What the seed of a run has chosen for a scenario file, and which nodes its steps have struck.

use std::collections::BTreeSet;

use mainstay_tools::scenario::{ClientMix, Variation};
use serde::{Deserialize, Serialize};

use crate::{record::PlayedStep, timeline::NodeNames};

/// The choices of one run, with the names of the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choices {
    /// The first leader of each cluster.
    pub first_leaders: Vec<String>,
    /// The clients.
    pub mix: ClientMix,
    /// The faults that had an effect, each once.
    pub strikes: BTreeSet<Strike>,
}

/// A fault and its nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Strike {
    /// The index of its step in the file; `None` for a random fault.
    pub step: Option<usize>,
    /// The line of its step.
    pub line: usize,
    /// Its name.
    pub fault: String,
    /// The names of its nodes.
    pub nodes: Vec<String>,
}

impl Choices {
    pub(crate) fn new(variation: &Variation, played: &[PlayedStep], names: &NodeNames) -> Self {
        let strike = |PlayedStep { injection, .. }: &PlayedStep| Strike {
            step: injection.step,
            line: injection.line,
            fault: injection.fault.to_string(),
            nodes: names.sorted_names(&injection.nodes),
        };
        Self {
            first_leaders: names.sorted_names(&variation.first_leaders),
            mix: variation.workload.mix.unwrap_or(ClientMix::Default),
            strikes: played.iter().filter(|step| step.had_effect).map(strike).collect(),
        }
    }
}
