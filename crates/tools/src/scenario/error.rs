//! Why a scenario file cannot be played.

use std::{io, path::PathBuf};

use mainstay_node::ConfigError;
use serde::{Deserialize, Serialize};

/// A mistake in a line of a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("line {line}: {cause}")]
pub struct LineError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong, and what would be right.
    pub cause: String,
}

/// Why a scenario file cannot be played. Nothing has run.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The file, or the configuration that it names, cannot be read.
    #[error("{} cannot be read", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the OS or of the encoding.
        #[source]
        source: io::Error,
    },
    /// A line is wrong.
    #[error("{}, {mistake}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The line and the cause.
        mistake: LineError,
    },
    /// A node would refuse its options.
    #[error("the options of the nodes are invalid")]
    Options(#[from] ConfigError),
}
