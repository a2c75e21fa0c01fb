//! The job that puts keys back as they were at a revision or a time.
//!
//! The old state comes from the cluster's own history if that still has it, and otherwise from the
//! archive. It is compared with the present state and written page by page, so any number of keys fits.
//! Each transaction requires that its keys are still as they were compared.

mod past_time;

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mainstay_api::{ErrorCode, JobProgress, KeyRestoreRequest, KeyRestoreResult};
use mainstay_client::fresh_key;
use mainstay_disaster_recovery::{ArchiveMessage, ArchiveReader, ArchiveTask, Archiver, PastPoint};
use mainstay_kv::{RangeQuery, Txn};
use mainstay_service::{Consistency, RequestContext, Service, ServiceError};
use mainstay_world::{Instant, sleep, wall_clock_ms};

use super::{archive, next_step};
use crate::{
    job_table::{JobError, RunningJob},
    key_restore::{self, Comparison, KeyPages, KeySelection, Outcome, StorePage},
    node::{Call, Node},
    problem::Problem,
};

/// For how long a step is retried after errors that may pass, and the pause between two attempts.
const RETRY_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// After each read and write, the job rests this many times as long as that took, up to the maximum. So
/// most client requests find the cluster idle.
const REST_FACTOR: u32 = 3;
const REST_MAX: Duration = Duration::from_millis(100);

/// How long the archive gets to reach the wanted time: several of its default intervals.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The most skipped keys that the result names.
const SKIPPED_MAX: usize = 1_000;

/// A request to restore keys that has passed its checks.
pub(super) struct KeyRestore {
    keys: KeySelection,
    at: PastPoint,
    /// The revision of the cluster at the request.
    revision: u64,
    /// Whether the cluster's own history had the wanted revision then.
    is_in_history: bool,
    /// The revision of a dry run, after which changed keys are left alone.
    compared_revision: Option<u64>,
}

/// The requests that the job makes for its user.
#[derive(Clone, Copy)]
struct Steps<'a> {
    service: &'a Service,
    context: &'a RequestContext,
    job: &'a RunningJob,
}

impl KeyRestore {
    pub(super) async fn of(call: &Call, request: &KeyRestoreRequest) -> Result<Self, Problem> {
        let rejected =
            |why| Problem::bad_request(ErrorCode::BadRequest, format!("{why}; nothing was done"));
        let at = match (request.revision, &request.time) {
            (Some(revision @ 1..), None) => PastPoint::Revision(revision),
            (None, Some(time)) => {
                PastPoint::Time(past_time::parse(time, wall_clock_ms()).map_err(rejected)?)
            }
            _ => {
                return Err(rejected(
                    r#"give either a "time" or a "revision" of at least 1"#.into(),
                ));
            }
        };
        let authorized = call.admit_root("restore_keys").await?;
        authorized.replica().primary_epoch().map_err(ServiceError::from)?;
        let keys = KeySelection::of(request)?;
        call.node.service.catch_up(&call.context).await?;
        let (oldest, revision) = authorized.store(|it| (it.compact_revision(), it.revision()));
        let is_in_history = matches!(at, PastPoint::Revision(wanted) if wanted >= oldest);
        if let Some(future) =
            request.revision.max(request.compared_revision).filter(|it| *it > revision)
        {
            let detail =
                format!("the cluster is at revision {revision}, not {future}; nothing was done");
            return Err(Problem::bad_request(ErrorCode::FutureRevision, detail));
        }
        Ok(Self { keys, at, revision, is_in_history, compared_revision: request.compared_revision })
    }

    pub(super) fn describe(&self) -> String {
        self.keys.describe(&match self.at {
            PastPoint::Revision(revision) => format!("revision {revision}"),
            PastPoint::Time(wall_ms) => past_time::show(wall_ms),
        })
    }

    pub(super) const fn needs_archive(&self) -> bool {
        !self.is_in_history
    }

    pub(super) async fn run(
        &self,
        node: &Node,
        context: &RequestContext,
        job: &RunningJob,
    ) -> Result<(), JobError> {
        let (steps, mut result) =
            (Steps { service: &node.service, context, job }, KeyRestoreResult::default());
        let then;
        (then, result.revision) = self.old_state(node, steps).await?;
        result.compared_revision = self.compared_revision.unwrap_or(node.service.revision());
        // A real run reads the present, so that no compaction can interrupt it.
        let is_at_revision = self.compared_revision.is_some() || context.dry_run;
        let now_revision = if is_at_revision { result.compared_revision } else { 0 };
        let now = steps.pages(&self.keys, now_revision);
        let (mut comparison, mut compared) = (Comparison::new(&self.keys, then, now), 0);
        let stage = if context.dry_run { "comparing keys" } else { "comparing and restoring keys" };
        job.set_progress(JobProgress::new(stage, compared, None));
        while let Some(difference) = comparison.next().await? {
            let mut outcome = Outcome::default();
            let mut written = Ok(());
            if !context.dry_run {
                written = difference.write(&mut outcome, |txn| steps.write(txn)).await;
            }
            difference.add_to(&mut result);
            outcome.add_to(&mut result, SKIPPED_MAX);
            compared = result.to_write + result.to_delete + result.unchanged + result.leased;
            job.set_progress(JobProgress::new(stage, compared, None));
            job.update(|job| job.restore = Some(result.clone()));
            written?;
        }
        // The request's own check cannot see keys that only the archive has.
        if compared == 0 && self.keys.prefixes().iter().any(|key| str::from_utf8(key).is_err()) {
            let why = "no key has such a prefix, which is not text after decoding it from base64; \
                for plain text write \"prefixes_text\"";
            return Err(JobError::Failed(why.to_owned()));
        }
        Ok(())
    }

    /// The state to restore, and its revision.
    async fn old_state<'a>(
        &self,
        node: &Node,
        steps: Steps<'a>,
    ) -> Result<(KeyPages<'a, JobError>, u64), JobError> {
        let job = steps.job;
        match (self.at, node.archiver()) {
            (PastPoint::Revision(revision), _) if self.is_in_history => {
                return Ok((steps.pages(&self.keys, revision), revision));
            }
            (_, Some(archiver)) => job.unless_cancelled(self.wait_for(archiver)).await?,
            (_, None) => {}
        }
        let task = ArchiveTask::ReadKeys { at: self.at, prefixes: self.keys.prefixes().to_vec() };
        let mut reader = archive::open(node, job, task).await?;
        match archive::next_result(&mut reader, job).await? {
            // Only the cluster knows whether it wrote more by the wanted time.
            ArchiveMessage::Restored { revision, is_after_archive: true }
                if revision < self.revision =>
            {
                Err(JobError::Failed(format!(
                    "the state at that time is not known yet: the archive ends with revision \
                     {revision}, and the cluster is at revision {}. Retry when GET /v1/backup shows a \
                     later point, or give a revision",
                    self.revision
                )))
            }
            ArchiveMessage::Restored { revision, .. } => {
                Ok((steps.archived_pages(reader), revision))
            }
            _other => Err(archive::unexpected()),
        }
    }

    /// Waits a little until the archive has the wanted point, or all that the cluster had at the request.
    async fn wait_for(&self, archiver: &Archiver) {
        let deadline = Instant::now() + ARCHIVE_WAIT_MAX;
        let has_arrived = || {
            let Some(newest) = archiver.status().newest_restorable() else { return false };
            let revision = newest.state.map_or(0, |state| state.revision);
            match self.at {
                PastPoint::Revision(wanted) => revision >= wanted,
                PastPoint::Time(wall_ms) => revision >= self.revision || newest.wall_ms > wall_ms,
            }
        };
        while !has_arrived() && Instant::now() < deadline {
            sleep(2 * RETRY_PAUSE).await;
            // A follower looks at the archive only every few seconds by itself.
            archiver.take_inventory().await;
        }
    }
}

impl<'a> Steps<'a> {
    fn archived_pages(self, reader: ArchiveReader) -> KeyPages<'a, JobError> {
        let pages = stream::try_unfold(reader, move |mut reader| async move {
            match archive::next_result(&mut reader, self.job).await? {
                ArchiveMessage::Pairs(pairs) => Ok(Some((pairs, reader))),
                ArchiveMessage::EndOfPairs => Ok(None),
                _other => Err(archive::unexpected()),
            }
        });
        pages.boxed()
    }

    fn pages(self, keys: &KeySelection, revision: u64) -> KeyPages<'a, JobError> {
        key_restore::store_pages(keys, revision, move |query| self.page(query))
    }

    async fn page(self, query: RangeQuery) -> Result<StorePage, JobError> {
        let began = Instant::now();
        loop {
            let context = next_step(self.context);
            match self
                .job
                .unless_cancelled(key_restore::page(self.service, &context, &query))
                .await?
            {
                Ok(page) => {
                    rest(began).await;
                    return Ok(page);
                }
                Err(problem) => self.pause_before_retry(problem, began).await?,
            }
        }
    }

    /// Runs a transaction, and returns whether its conditions held. A cancellation never interrupts an
    /// attempt, so the count of written keys is exact unless an error says otherwise.
    async fn write(&self, txn: Txn) -> Result<bool, JobError> {
        self.job.unless_cancelled(async {}).await?;
        let (began, origin) = (Instant::now(), fresh_key());
        let mut may_be_written = false;
        loop {
            let context = RequestContext { origin: origin.clone(), ..next_step(self.context) };
            let problem =
                match self.service.txn(&context, Consistency::Linearizable, txn.clone()).await {
                    Ok(done) => {
                        rest(began).await;
                        return Ok(done.outcome.succeeded);
                    }
                    Err(error) => Problem::from(error),
                };
            may_be_written |= problem.code() == ErrorCode::OutcomeUnknown;
            match self.pause_before_retry(problem, began).await {
                Err(error) if may_be_written => {
                    let why = "whether its last transaction took effect is unknown";
                    return Err(JobError::Failed(format!("{why}: {error}")));
                }
                paused => paused?,
            }
        }
    }

    async fn pause_before_retry(&self, problem: Problem, began: Instant) -> Result<(), JobError> {
        if !problem.is_temporary() || began.elapsed() > RETRY_MAX {
            return Err(problem.into());
        }
        self.job.unless_cancelled(sleep(RETRY_PAUSE)).await
    }
}

async fn rest(step_began: Instant) {
    sleep((step_began.elapsed() * REST_FACTOR).min(REST_MAX)).await;
}
