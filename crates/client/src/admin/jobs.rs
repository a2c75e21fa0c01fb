//! Jobs: long administrative work that a node does, such as verifying the archive.

use std::time::Duration;

use http::{Method, StatusCode};
use mainstay_api::{Job, JobList, KeyRestoreRequest};
use mainstay_world::whole_ms;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

/// The status of a job that has not succeeded. Its problem document has the fields of the job, whose
/// `state` tells the caller.
const JOB_FAILED: StatusCode = StatusCode::FAILED_DEPENDENCY;

impl Client {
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
