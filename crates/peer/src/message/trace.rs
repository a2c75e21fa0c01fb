//! How a forwarded write names its trace.

use mainstay_world::random_u64;
use serde::{Deserialize, Serialize};

/// Names a span in its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanContext {
    /// The trace.
    pub trace_id: [u8; 16],
    /// The span; zero for the parent of a span that has none.
    pub span_id: [u8; 8],
}

impl SpanContext {
    /// A new span in the same trace.
    #[must_use]
    pub fn child(self) -> Self {
        Self { span_id: random_u64().max(1).to_be_bytes(), ..self }
    }
}
