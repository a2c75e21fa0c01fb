//! Keeps the errors that openraft logs for an ordinary stop out of the log.
//!
//! openraft logs an error for every message that is under way when its core ends, even if the core
//! was asked to end. Some come from its own tasks, so no order of stopping avoids them all. A core that
//! fails logs the cause itself, and those lines pass.

use std::fmt;

use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::layer::{Context, Layer};

/// Drops the errors of openraft that say only that its core has ended.
pub(super) struct RaftStopFilter;

impl<S: Subscriber> Layer<S> for RaftStopFilter {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::ERROR || !metadata.target().starts_with("openraft::") {
            return true;
        }
        let mut is_enabled = true;
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                is_enabled = !follows_from_a_stop(&format!("{value:?}"));
            }
        });
        is_enabled
    }
}

/// openraft gives these events no fields, so only their text tells them apart.
fn follows_from_a_stop(message: &str) -> bool {
    // The cause is `Fatal::Stopped`, and not a storage error or a panic.
    message.ends_with(": raft stopped")
        // These name no cause. They come after a line that does, if there is one.
        || message.starts_with("failed to receive from RaftCore")
        || message.contains(" to RaftCore; when:")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing::{error, subscriber::with_default};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn is_logged(log: impl FnOnce()) -> bool {
        let file = Arc::new(tempfile::tempfile().expect("is created"));
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::clone(&file)).finish();
        with_default(subscriber.with(RaftStopFilter), log);
        file.metadata().expect("is open").len() > 0
    }

    #[test]
    fn only_the_errors_of_openraft_that_follow_from_a_stop_are_dropped() {
        for (message, expected) in [
            ("failed to send RaftMsg to RaftCore: AppendEntries, error: raft stopped", false),
            ("stream_append: RaftCore stopped: raft stopped", false),
            ("failed to receive from RaftCore: None", false),
            ("HeartbeatWorker failed to send HeartbeatProgress to RaftCore; when:(send)", false),
            ("failed to send RaftMsg to RaftCore: AppendEntries, error: panicked", true),
            ("stream_append: RaftCore stopped: when Write Logs: disk full", true),
            ("RaftCore::main error: when Write Logs: disk full", true),
            ("recv_msg: response dropped without a reply while RaftCore is running", true),
        ] {
            let found = is_logged(|| error!(target: "openraft::raft", "{message}"));
            assert_eq!(found, expected, "{message}");
            assert!(is_logged(|| error!(target: "mainstay_consensus", "{message}")), "{message}");
        }
    }
}
