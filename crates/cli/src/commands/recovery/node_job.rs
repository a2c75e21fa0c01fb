//! Follows a job that a node does for a command.

use std::time::Duration;

use anyhow::Context as _;
use mainstay_client::{Client, Job, JobProgress, JobState};
use mainstay_disaster_recovery::ProgressReporter as _;

use crate::commands::recovery::progress_bar::RecoveryProgressBar;

/// How long one request waits for the end of the job, and so how often the progress is updated.
const POLL: Duration = Duration::from_millis(500);

/// Shows the progress of `job`, and returns it when it has ended. Ctrl-C cancels it.
pub(super) async fn follow(client: &Client, mut job: Job) -> anyhow::Result<Job> {
    let (bar, mut shown) = (RecoveryProgressBar::default(), JobProgress::default());
    let id = job.id.clone();
    while job.state == JobState::Running {
        let response = tokio::select! {
            response = client.job(&id, POLL) => response,
            Ok(()) = tokio::signal::ctrl_c() => client.cancel_job(&id).await,
        };
        let lost = || format!("the job {id} may still be running on the node {}", job.node);
        job = response.with_context(lost)?.value;
        let progress = job.progress.clone().unwrap_or_default();
        if (&progress.stage, progress.total) != (&shown.stage, shown.total) {
            bar.end();
            progress.total.iter().for_each(|total| bar.begin_steps(progress.stage.clone(), *total));
            shown.done = 0;
        }
        bar.advance(progress.done.saturating_sub(shown.done));
        shown = progress;
    }
    Ok(job)
}

/// The error of a job that has not succeeded.
pub(super) fn failure(job: &Job) -> anyhow::Error {
    let why = job.error.as_deref().unwrap_or("it gives no reason");
    anyhow::anyhow!("the job on the node {} has not succeeded: {why}", job.node)
}
