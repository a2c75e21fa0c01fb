//! Formats the events of `tracing` and the panics of tasks as lines.

mod raft_stop;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    panic,
};

use tracing::Metadata;
use tracing_subscriber::{
    EnvFilter, fmt::MakeWriter, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};

use self::raft_stop::RaftStopFilter;
use crate::process::background_writer::BackgroundWriter;

/// The log of the process.
pub struct Log {
    /// Whether lines are JSON instead of text.
    pub is_json: bool,
    /// Where lines go.
    pub writer: BackgroundWriter,
    /// A target whose lines go to another writer.
    pub diverted: Option<(&'static str, BackgroundWriter)>,
}

impl Log {
    /// Logs the events that pass `filter` from now on.
    ///
    /// # Panics
    /// If the process has a log already.
    pub fn install(self, filter: EnvFilter) {
        let is_json = self.is_json;
        let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(self);
        if is_json {
            builder.json().finish().with(RaftStopFilter).init();
        } else {
            builder.with_ansi(false).finish().with(RaftStopFilter).init();
        }
        // The default hook writes to standard error directly, and would block if nobody reads it.
        panic::set_hook(Box::new(|panic| {
            let what = panic.payload_as_str().unwrap_or("for an untold reason");
            let at = panic.location().map(ToString::to_string).unwrap_or_default();
            let backtrace = Backtrace::capture();
            let is_captured = backtrace.status() == BacktraceStatus::Captured;
            let backtrace = is_captured.then(|| tracing::field::display(backtrace));
            tracing::error!(at, backtrace, "a task panicked: {what}");
        }));
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = BackgroundWriter;

    fn make_writer(&'a self) -> BackgroundWriter {
        self.writer.clone()
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> BackgroundWriter {
        match &self.diverted {
            Some((target, writer)) if line.target() == *target => writer.clone(),
            _ => self.writer.clone(),
        }
    }
}
