//! The jobs of this node: the one that is running, and the latest ones that have ended.
//!
//! A job belongs to the node that started it, and its id names that node. Nothing here survives a
//! restart. One job runs at a time, because each may need as much memory as the store.

use std::{collections::VecDeque, time::Duration};

use mainstay_api::{BackupVerification, ErrorCode, Job, JobProgress, JobState};
use mainstay_world::{timeout, wall_clock_ms};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::problem::Problem;

/// The most jobs that are remembered; the oldest is forgotten first.
const JOBS_MAX: usize = 100;

/// The jobs, the newest first.
#[derive(Default)]
pub(crate) struct JobTable(Mutex<VecDeque<JobEntry>>);

/// A job as those see it who ask for it.
#[derive(Clone)]
pub(crate) struct JobEntry {
    report: watch::Receiver<Job>,
    /// Why it is to stop, once it was told to.
    cancel: watch::Sender<Option<&'static str>>,
}

/// A job as its own task sees it.
pub(crate) struct RunningJob {
    report: watch::Sender<Job>,
    cancelled: watch::Receiver<Option<&'static str>>,
}

/// Why a job has not succeeded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JobError {
    #[error("{0}")]
    Cancelled(&'static str),
    #[error("{0}")]
    Failed(String),
}

impl JobTable {
    /// Fails if a job is running.
    pub(crate) fn check_is_idle(&self) -> Result<(), Problem> {
        check_is_idle(&self.0.lock())
    }

    /// Adds `job` as the running one.
    pub(crate) fn add(&self, mut job: Job) -> Result<(JobEntry, RunningJob), Problem> {
        let mut entries = self.0.lock();
        check_is_idle(&entries)?;
        (job.state, job.started_ms) = (JobState::Running, wall_clock_ms());
        let ((publisher, report), (cancel, cancelled)) =
            (watch::channel(job), watch::channel(None));
        let entry = JobEntry { report, cancel };
        entries.truncate(JOBS_MAX - 1);
        entries.push_front(entry.clone());
        Ok((entry, RunningJob { report: publisher, cancelled }))
    }

    pub(crate) fn find(&self, id: &str) -> Option<JobEntry> {
        self.0.lock().iter().find(|entry| entry.report.borrow().id == id).cloned()
    }

    /// All jobs, the newest first.
    pub(crate) fn list(&self) -> Vec<Job> {
        self.0.lock().iter().map(JobEntry::report).collect()
    }

    /// What the newest verification of the archive has found that came to an end.
    pub(crate) fn latest_verification(&self) -> Option<BackupVerification> {
        self.0.lock().iter().find_map(|entry| entry.report.borrow().verification.clone())
    }

    /// Tells the running job to stop, because the node does.
    pub(crate) fn stop(&self) {
        self.0.lock().iter().for_each(|entry| entry.cancel("its node is stopping"));
    }
}

fn check_is_idle(entries: &VecDeque<JobEntry>) -> Result<(), Problem> {
    let newest = entries.front().map(JobEntry::report);
    let Some(Job { id, understood, .. }) = newest.filter(|job| job.state == JobState::Running)
    else {
        return Ok(());
    };
    let detail = format!(
        "this node is running the job {id} ({understood}), so nothing was started; wait for it, ask \
         another node, or cancel it with DELETE /v1/jobs/{id}"
    );
    Err(Problem::conflict(ErrorCode::Busy, "Another job is running", detail))
}

impl JobEntry {
    pub(crate) fn report(&self) -> Job {
        self.report.borrow().clone()
    }

    /// Its report, after waiting up to `wait` for its end.
    pub(crate) async fn report_after(mut self, wait: Duration) -> Job {
        let has_ended = async {
            let _or_is_gone = self.report.wait_for(|job| job.state != JobState::Running).await;
        };
        let _or_still_runs = timeout(wait, has_ended).await;
        self.report()
    }

    /// Tells the job to stop at its next step.
    pub(crate) fn cancel(&self, why: &'static str) {
        self.cancel.send_replace(Some(why));
    }
}

impl RunningJob {
    /// Changes its report.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Job)) {
        self.report.send_modify(change);
    }

    pub(crate) fn set_progress(&self, progress: JobProgress) {
        self.update(|job| job.progress = Some(progress));
    }

    /// Runs a step that can be abandoned at any moment, unless the job is cancelled first.
    pub(crate) async fn unless_cancelled<T>(
        &self,
        step: impl Future<Output = T>,
    ) -> Result<T, JobError> {
        let mut cancelled = self.cancelled.clone();
        let cancellation =
            async { cancelled.wait_for(Option::is_some).await.ok().and_then(|why| *why) };
        tokio::select! {
            biased;
            Some(why) = cancellation => Err(JobError::Cancelled(why)),
            done = step => Ok(done),
        }
    }

    /// Records how the job has ended, unless that is known already; returns its last report.
    pub(crate) fn end(&self, result: Result<(), JobError>) -> Job {
        let (state, error) = match result {
            Ok(()) => (JobState::Succeeded, None),
            Err(JobError::Cancelled(why)) => (JobState::Cancelled, Some(why.to_owned())),
            Err(JobError::Failed(why)) => (JobState::Failed, Some(why)),
        };
        self.update(|job| {
            if job.state == JobState::Running {
                (job.state, job.progress, job.ended_ms) = (state, None, Some(wall_clock_ms()));
                job.error = error.map(|why| why + &effect(job));
            }
        });
        self.report.borrow().clone()
    }
}

/// What a job that has not succeeded leaves behind, as the end of a sentence.
fn effect(job: &Job) -> String {
    match job.restore.as_ref().map_or(0, |restore| restore.done) {
        0 => String::new(),
        done => format!("; keys put back so far: {done}. Repeat the request for the rest"),
    }
}

impl Drop for RunningJob {
    /// A task that has panicked must not leave the node busy.
    fn drop(&mut self) {
        self.end(Err(JobError::Failed("its task has ended unexpectedly".to_owned())));
    }
}

impl From<Problem> for JobError {
    fn from(problem: Problem) -> Self {
        // That is true of the last request, but the job may have changed keys before.
        Self::Failed(problem.detail().replace("; nothing was done", ""))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn one_job_runs_at_a_time_until_it_is_cancelled_or_its_task_is_gone() {
        let table = JobTable::default();
        let (entry, running) = table.add(Job::default()).expect("is idle");
        assert_eq!(table.check_is_idle().expect_err("is busy").code(), ErrorCode::Busy);
        entry.cancel("it was cancelled");
        running.end(running.unless_cancelled(pending()).await);
        drop(running);
        assert_eq!(entry.report().state, JobState::Cancelled);

        for _ in 0..2 * JOBS_MAX {
            drop(table.add(Job::default()).expect("is idle again"));
        }
        let remembered = table.list();
        assert_eq!((remembered.len(), remembered[0].state), (JOBS_MAX, JobState::Failed));
    }
}
