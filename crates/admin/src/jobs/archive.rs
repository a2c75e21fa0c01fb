//! Reads the archive for a job, and the job that verifies it.

use mainstay_api::{ErrorCode, JobProgress};
use mainstay_disaster_recovery::{
    ArchiveMessage, ArchiveReader, ArchiveReaderOptions, ArchiveTask, Sites, lost_archive_end,
};
use mainstay_monitoring::process::resident_bytes;

use crate::{
    job_table::{JobError, RunningJob},
    node::Node,
    problem::Problem,
    report::archive_status,
};

/// How this node reads its archive; an error if it has none, or lacks the room for a restore.
pub(super) fn check(node: &Node) -> Result<(&Sites, &ArchiveReaderOptions), Problem> {
    let (sites, archive) =
        node.sites.as_ref().zip(node.archive.as_ref()).ok_or_else(Problem::no_archive)?;
    let rejected = |why: &str| {
        let detail = format!(
            "this node cannot read its archive now, and nothing was done: {why}. Ask another node, \
             or use the command line with --from"
        );
        Problem::conflict(ErrorCode::Archive, "The archive cannot be read here", detail)
    };
    let options =
        archive.reader.as_ref().ok_or_else(|| rejected("it runs within another program"))?;
    options
        .obstacle(sites, resident_bytes())
        .map_or(Ok((sites, options)), |why| Err(rejected(&why)))
}

/// Starts the process that does `task`.
pub(super) async fn open(
    node: &Node,
    job: &RunningJob,
    task: ArchiveTask,
) -> Result<ArchiveReader, JobError> {
    let (sites, options) = check(node)?;
    job.set_progress(JobProgress::new("listing the archive", 0, None));
    options.start(sites, resident_bytes(), task).await.map_err(|error| {
        JobError::Failed(format!("the process that reads the archive cannot be started: {error}"))
    })
}

/// The next message that is neither progress nor a failure.
pub(super) async fn next_result(
    reader: &mut ArchiveReader,
    job: &RunningJob,
) -> Result<ArchiveMessage, JobError> {
    loop {
        match job.unless_cancelled(reader.next()).await? {
            ArchiveMessage::Progress(progress) => job.set_progress(progress),
            ArchiveMessage::Failed(why) => return Err(JobError::Failed(why)),
            result => return Ok(result),
        }
    }
}

/// The error for a message that does not belong to the task.
pub(super) fn unexpected() -> JobError {
    JobError::Failed("the process that reads the archive has sent an unexpected message".to_owned())
}

/// Reads the whole archive; fails if a part of it cannot be restored.
pub(super) async fn verify(node: &Node, job: &RunningJob) -> Result<(), JobError> {
    let mut reader = open(node, job, ArchiveTask::Verify).await?;
    let ArchiveMessage::Verified(mut found) = next_result(&mut reader, job).await? else {
        return Err(unexpected());
    };
    if let Some(sites) = &node.sites {
        sites.archiver().take_inventory().await;
        let backup = archive_status::of(node);
        found.problems.extend(lost_archive_end(&backup));
    }
    if !found.problems.is_empty() {
        // A drill shows whether the newest point can still be restored, and its result alerts.
        let _started = node.reliability.drills.request(false);
    }
    let problem = found.problems.first().map(|first| format!("the archive is not intact: {first}"));
    job.update(|job| job.verification = Some(found));
    problem.map_or(Ok(()), |why| Err(JobError::Failed(why)))
}
