//! The job that puts keys back as they were at a revision or a time.
//!
//! The old state comes from the cluster's own history if that still has it, and otherwise from the
//! archive. It is compared with the present state and written page by page, so any number of keys fits.
//! Each transaction requires that its keys are still as they were compared.

mod past_time;

use std::time::Duration;

use mainstay_api::{ErrorCode, JobProgress, KeyRestoreRequest, KeyRestoreResult};
use mainstay_client::{difference::Outcome, fresh_key};
use mainstay_disaster_recovery::{ArchiveMessage, ArchiveReader, ArchiveTask, Archiver, PastPoint};
use mainstay_kv::{KeyValue, Txn};
use mainstay_service::{Access, Consistency, RequestContext, Service, ServiceError};
use mainstay_world::{Instant, sleep, wall_clock_ms};

use super::{archive, next_step};
use crate::{
    job_table::{JobError, RunningJob},
    key_restore::{Comparison, KeySelection, StorePages},
    problem::Problem,
    state::AppState,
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

/// The source of the state to restore.
enum OldState {
    History(StorePages),
    Archive(Box<ArchiveReader>),
}

/// The requests that the job makes for its user.
struct Steps<'a> {
    service: &'a Service,
    context: &'a RequestContext,
    job: &'a RunningJob,
}

impl KeyRestore {
    pub(super) async fn of(
        service: &Service,
        context: &RequestContext,
        request: &KeyRestoreRequest,
    ) -> Result<Self, Problem> {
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
        let authorized = service.authorize(context, "restore_keys", Access::Administer).await?;
        authorized.replica().primary_epoch().map_err(ServiceError::from)?;
        let keys = KeySelection::of(request)?;
        service.catch_up(context).await?;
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
        state: &AppState,
        context: &RequestContext,
        job: &RunningJob,
    ) -> Result<(), JobError> {
        let (steps, mut result) =
            (Steps { service: &state.service, context, job }, KeyRestoreResult::default());
        let mut then;
        (then, result.revision) = self.old_state(state, job).await?;
        result.compared_revision = self.compared_revision.unwrap_or(state.service.revision());
        // A real run reads the present, so that no compaction can interrupt it.
        let is_at_revision = self.compared_revision.is_some() || context.dry_run;
        let now_revision = if is_at_revision { result.compared_revision } else { 0 };
        let mut now = StorePages::new(&self.keys, now_revision);
        let (mut comparison, mut compared) = (Comparison::new(&self.keys), 0);
        let stage = if context.dry_run { "comparing keys" } else { "comparing and restoring keys" };
        job.set_progress(JobProgress::new(stage, compared, None));
        while !comparison.is_finished() {
            while comparison.then.needs_page() {
                comparison.then.add(steps.old_page(&mut then).await?);
            }
            while comparison.now.needs_page() {
                comparison.now.add(steps.page(&mut now).await?);
            }
            let (difference, mut outcome) = (comparison.next_difference(), Outcome::default());
            let mut written = Ok(());
            if !context.dry_run {
                written = difference.write(&mut outcome, |txn| steps.write(txn)).await;
            }
            difference.add_to(&mut result);
            add_outcome(&mut result, outcome);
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
    async fn old_state(
        &self,
        state: &AppState,
        job: &RunningJob,
    ) -> Result<(OldState, u64), JobError> {
        match (self.at, state.archiver()) {
            (PastPoint::Revision(revision), _) if self.is_in_history => {
                return Ok((OldState::History(StorePages::new(&self.keys, revision)), revision));
            }
            (_, Some(archiver)) => job.unless_cancelled(self.wait_for(archiver)).await?,
            (_, None) => {}
        }
        let task = ArchiveTask::ReadKeys { at: self.at, prefixes: self.keys.prefixes().to_vec() };
        let mut reader = archive::open(state, job, task).await?;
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
                Ok((OldState::Archive(Box::new(reader)), revision))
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

impl Steps<'_> {
    async fn old_page(&self, then: &mut OldState) -> Result<Option<Vec<KeyValue>>, JobError> {
        match then {
            OldState::History(pages) => self.page(pages).await,
            OldState::Archive(reader) => match archive::next_result(reader, self.job).await? {
                ArchiveMessage::Pairs(pairs) => Ok(Some(pairs)),
                ArchiveMessage::EndOfPairs => Ok(None),
                _other => Err(archive::unexpected()),
            },
        }
    }

    async fn page(&self, pages: &mut StorePages) -> Result<Option<Vec<KeyValue>>, JobError> {
        let began = Instant::now();
        loop {
            let context = next_step(self.context);
            match self.job.unless_cancelled(pages.next(self.service, &context)).await? {
                Ok(page) => {
                    rest(began).await;
                    return Ok(page);
                }
                Err(error) => self.pause_before_retry(error.into(), began).await?,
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

fn add_outcome(result: &mut KeyRestoreResult, outcome: Outcome) {
    result.done += outcome.written as u64;
    result.overtaken += outcome.skipped.len() as u64;
    result.skipped.extend(outcome.skipped.into_iter().take(SKIPPED_MAX - result.skipped.len()));
}
