//! The input of the doctor: the view of a node, with its measurements.

use mainstay_api::NodeReport;

use crate::view::NodeView;

/// What one node has reported.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Observation {
    /// Its part of the model.
    pub view: NodeView,
    /// Its measurements.
    pub node: NodeReport,
    /// Its wall clock.
    pub clock: ClockOffset,
}

/// The difference between a node's wall clock and this machine's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockOffset {
    /// How far the node's clock is ahead, in milliseconds.
    pub offset_ms: i64,
    /// The maximum error of the offset: half of the round trip.
    pub uncertainty_ms: u64,
}

impl Observation {
    /// The observation that has these parts.
    #[must_use]
    pub const fn new(view: NodeView, node: NodeReport, clock: ClockOffset) -> Self {
        Self { view, node, clock }
    }

    /// The name of the node, or its id if it has none.
    pub(super) fn name(&self) -> String {
        self.node.name.clone().unwrap_or_else(|| self.node.id.to_string())
    }
}
