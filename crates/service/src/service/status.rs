//! The operations with which an operator configures and monitors the service's protection.

use mainstay_consensus::{Span, StageTimes};

use crate::{
    admission::{
        load::Load,
        protection::{Protection, ProtectionError},
    },
    service::Door,
};

impl Door {
    /// Replaces the protection settings of this node, at once.
    ///
    /// # Errors
    /// As [`Protection::check`]; the settings in force stay.
    pub fn protect(&self, protection: Protection) -> Result<(), ProtectionError> {
        protection.check()?;
        self.pipeline().admission.protect(protection);
        Ok(())
    }

    /// The protection settings in force.
    #[must_use]
    pub fn protection(&self) -> Protection {
        self.pipeline().admission.protection()
    }

    /// The present load.
    #[must_use]
    pub fn load(&self) -> Load {
        Load {
            degraded: self.pipeline().fallback.used(),
            spans_dropped: self.consensus().recorder().spans_dropped(),
            ..self.pipeline().admission.load()
        }
    }

    /// Switches the timing of writes on or off. At most one write in 10 ms is timed.
    pub fn time_writes(&self, on: bool) {
        self.pipeline().sampler.set_timing(on);
    }

    /// Removes and returns the times of the stages of timed writes that succeeded; at most 4,096.
    #[must_use]
    pub fn take_timings(&self) -> Vec<StageTimes> {
        self.pipeline().sampler.take_timings()
    }

    /// Traces the writes whose client samples them, and this share of those that belong to no
    /// trace. `None` switches tracing off.
    pub fn trace_writes(&self, per_million: Option<u32>) {
        self.pipeline().sampler.set_tracing(per_million);
    }

    /// Removes and returns the finished spans; at most 16,384.
    #[must_use]
    pub fn take_spans(&self) -> Vec<Span> {
        self.consensus().recorder().take_spans()
    }
}
