//! Jobs: administrative work that takes long, and goes on after its request was answered.

use serde::{Deserialize, Serialize};

use crate::{
    cluster::status::MemberResults,
    disaster_recovery::archive_contents::BackupVerification,
    encoding::{As, Decimal},
    node::integrity::Scrubbed,
    store::key_restore::KeyRestoreResult,
};

/// A job, and what it has found or done so far.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Job {
    /// Its id, by which any member finds it; `0` if it was not started.
    pub id: String,
    /// Whether it is running, or how it has ended.
    pub state: JobState,
    /// What it does, in words.
    pub understood: String,
    /// Whether it only reports what it would do.
    pub dry_run: bool,
    /// The name of the member that runs it.
    pub node: String,
    /// The user that started it; empty without authentication.
    pub user: String,
    /// When it began, in milliseconds since 1970.
    #[serde(deserialize_with = "As::<Decimal>::deserialize")]
    pub started_ms: u64,
    /// When it ended; `None` while it is running.
    #[serde(deserialize_with = "As::<Option<Decimal>>::deserialize")]
    pub ended_ms: Option<u64>,
    /// What it is doing; `None` after its end.
    pub progress: Option<JobProgress>,
    /// Why it has failed or was cancelled, and whether it has changed anything.
    pub error: Option<String>,
    /// The result of verifying the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<BackupVerification>,
    /// The result of restoring keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<KeyRestoreResult>,
    /// The result of scrubbing all members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub: Option<MemberResults<Scrubbed>>,
}

/// The state of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobState {
    /// A dry run has found that it could be started.
    #[default]
    NotStarted,
    /// It is running.
    Running,
    /// It has done all its work, and found nothing wrong.
    Succeeded,
    /// It could not finish, or has found a problem.
    Failed,
    /// An administrator has cancelled it, or its node is stopping.
    Cancelled,
}

/// How far a job has come in its present stage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct JobProgress {
    /// What it is doing, in words.
    pub stage: String,
    /// The bytes, segments, keys or members that it has finished in this stage.
    #[serde(with = "As::<Decimal>")]
    pub done: u64,
    /// How many there are in all; `None` if that is not known.
    #[serde(with = "As::<Option<Decimal>>")]
    pub total: Option<u64>,
}

/// The jobs that members are running or remember.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct JobList {
    /// The jobs, the newest first.
    pub jobs: Vec<Job>,
    /// The members whose jobs are missing, by name, with the reason.
    pub errors: std::collections::BTreeMap<String, String>,
}

impl JobState {
    /// Its name in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotStarted => "not_started",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

impl JobProgress {
    /// `done` of `total` in `stage`.
    #[must_use]
    pub fn new(stage: &str, done: u64, total: Option<u64>) -> Self {
        Self { stage: stage.to_owned(), done, total }
    }
}
