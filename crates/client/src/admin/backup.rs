//! The cluster's archive and its restore drills, and jobs: long work that a node does, such as
//! verifying the archive.

use std::time::Duration;

use http::{Method, StatusCode};
use mainstay_api::{
    Backup, BackupPoint, BaseList, DrillStarted, Drills, Job, JobList, KeyRestoreRequest,
    LostWritePage,
};
use mainstay_world::{Instant, whole_ms};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

/// The longest that a base may take: it has the whole state, and the store may be slow.
const BASE_TIME_MAX: Duration = Duration::from_secs(3_600);

/// The longest that a node takes to list its archive.
const LISTING_TIME_MAX: Duration = Duration::from_secs(60);

/// The status of a job that has not succeeded. Its problem document has the fields of the job, whose
/// `state` tells the caller.
const JOB_FAILED: StatusCode = StatusCode::FAILED_DEPENDENCY;

impl Client {
    /// The state of the archive.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn backup(&self) -> Result<Response<Backup>, CallError> {
        self.call_json(&Call::read("/v1/backup")).await
    }

    /// Archives the present state as a base, from which a restore can start. Repeating it costs
    /// another upload and nothing else. The upload may take longer than the timeout of other calls.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn archive_base(&self) -> Result<Response<BackupPoint>, CallError> {
        // If no node responds, this call fails without waiting for the long upload timeout.
        self.backup().await?;
        let call = Call::write(Method::POST, "/v1/backup/base");
        self.call_json_until(&call, Instant::now() + BASE_TIME_MAX).await
    }

    /// The base backups in the archive, as the responding node reads them.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn bases(&self) -> Result<Response<BaseList>, CallError> {
        let call = Call::read("/v1/backup/bases").long_polling(LISTING_TIME_MAX);
        self.call_json_until(&call, self.deadline() + LISTING_TIME_MAX).await
    }

    /// A page of the writes that failovers have lost; `cursor` is that of the page before.
    ///
    /// # Errors
    /// As [`Self::bases`].
    pub async fn lost_writes(
        &self,
        cursor: Option<&str>,
    ) -> Result<Response<LostWritePage>, CallError> {
        let path = format!("/v1/backup/lost-writes?cursor={}", cursor.unwrap_or_default());
        let call = Call::read(path).long_polling(LISTING_TIME_MAX);
        self.call_json_until(&call, self.deadline() + LISTING_TIME_MAX).await
    }

    /// The latest restore drills, newest first.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn drills(&self, limit: u64) -> Result<Response<Drills>, CallError> {
        self.call_json(&Call::read("/v1/backup/drills").number("limit", limit)).await
    }

    /// Starts a restore drill.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn start_drill(&self) -> Result<Response<DrillStarted>, CallError> {
        let call = Call::write(Method::POST, "/v1/backup/drills").repeatable();
        self.call_json(&call).await
    }

    /// Starts a job that reads the whole archive and compares every state hash.
    ///
    /// # Errors
    /// [`CallError`]; the code is `busy` if the node is running another job.
    pub async fn start_verification(&self) -> Result<Response<Job>, CallError> {
        let call = Call::write(Method::POST, "/v1/backup/verify?wait_ms=0");
        self.call_json(&call.accepting(JOB_FAILED)).await
    }

    /// Starts a job that puts keys back as they were, or with `dry_run` only finds the difference.
    ///
    /// # Errors
    /// As [`Self::start_verification`].
    pub async fn start_key_restore(
        &self,
        request: &KeyRestoreRequest,
        dry_run: bool,
    ) -> Result<Response<Job>, CallError> {
        let path = format!("/v1/backup/restore-keys?wait_ms=0&dry_run={dry_run}");
        let call = Call::write(Method::POST, path).flag("force", self.is_forced).json(request);
        self.call_json(&call.accepting(JOB_FAILED)).await
    }

    /// A job of any member, after waiting up to `wait` for its end.
    ///
    /// # Errors
    /// [`CallError`]; the code is `job_not_found` if its node has restarted.
    pub async fn job(&self, id: &str, wait: Duration) -> Result<Response<Job>, CallError> {
        let call = Call::read(format!("/v1/jobs/{id}?wait_ms={}", whole_ms(wait)));
        self.call_json_until(&call.long_polling(wait).accepting(JOB_FAILED), self.deadline() + wait)
            .await
    }

    /// The jobs of all members.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn jobs(&self) -> Result<Response<JobList>, CallError> {
        self.call_json(&Call::read("/v1/jobs")).await
    }

    /// Cancels a job, unless it has ended. What it has written stays.
    ///
    /// # Errors
    /// As [`Self::job`].
    pub async fn cancel_job(&self, id: &str) -> Result<Response<Job>, CallError> {
        self.call_json(&Call::write(Method::DELETE, format!("/v1/jobs/{id}")).repeatable()).await
    }
}
