//! The child process: reads the archive, and reports to the node.

use std::{
    error::Error,
    io::{self, Write as _},
    time::Duration,
};

use bytes::Bytes;
use mainstay_api::JobProgress;
use mainstay_kv::KeyRange;
use mainstay_world::{BoxFuture, Instant, Scope, lower_priority, with_causes};
use parking_lot::Mutex;

use super::{ArchiveMessage, ArchiveTask, PastPoint, Request};
use crate::{
    KeyFile, RestoreProgress, RestoreSource, RestoreTarget, RestoredCluster, ValueScratch,
    restore::{scratch::CACHE_BYTES, verification::verify_within},
};

/// The least time between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The size at which a message of pairs ends, so that the node parses each in a moment.
const MESSAGE_BYTES: usize = 128 * 1024;

/// What the numbers of a pair add to a message.
const PAIR_OVERHEAD_BYTES: usize = 100;

/// Does what the request on standard input says. `run` runs a future to its end, and starts its
/// threads only then, so that they have the low priority, too.
pub fn run_archive_reader<T>(run: impl FnOnce(BoxFuture<'static, ()>) -> T) -> T {
    lower_priority();
    run(Box::pin(Scope::production().run(async {
        if let Err(error) = read().await {
            send(&ArchiveMessage::Failed(with_causes(&*error)));
        }
    })))
}

async fn read() -> Result<(), Box<dyn Error + Send + Sync>> {
    let Request { options, history_id, current_chain, task } =
        serde_json::from_reader(io::stdin())?;
    let keys = options.key_file.as_deref().map(KeyFile::read).transpose()?;
    let keys = keys.map(|file| file.keys).unwrap_or_default();
    let RestoreSource::Archive(lines) = RestoreSource::find(&options.url, &keys).await? else {
        return Err(format!("{} is a file, and no archive", options.url).into());
    };
    let archive = lines.archive_of(Some(history_id.into()))?;
    let scratch = || ValueScratch::new(options.scratch.clone(), CACHE_BYTES);
    let last_report = Mutex::new(None);
    let on_progress = |progress| report(progress, &last_report);
    match task {
        ArchiveTask::Verify => {
            let found = verify_within(&archive, &scratch, &on_progress).await?;
            send(&ArchiveMessage::Verified(found.into_report(current_chain)));
        }
        ArchiveTask::ReadKeys { at, prefixes } => {
            let target = match at {
                PastPoint::Revision(revision) => RestoreTarget::Revision(revision),
                PastPoint::Time(wall_ms) => RestoreTarget::Time(wall_ms),
            };
            let restored =
                RestoredCluster::read_archive(&lines, &archive, target, scratch(), &on_progress);
            send_pairs(&restored.await?, prefixes).await?;
        }
    }
    Ok(())
}

async fn send_pairs(restored: &RestoredCluster, prefixes: Vec<Bytes>) -> io::Result<()> {
    let summary = restored.summary();
    let (revision, is_after_archive) = (summary.revision, summary.is_after_archive);
    send(&ArchiveMessage::Restored { revision, is_after_archive });
    let (mut pairs, mut bytes) = (Vec::new(), 0);
    for prefix in prefixes {
        let visiting = restored.visit_pairs(KeyRange::prefix(prefix), |pair| {
            bytes += pair.key.len() + pair.value.len() + PAIR_OVERHEAD_BYTES;
            pairs.push(pair);
            if bytes >= MESSAGE_BYTES {
                send(&ArchiveMessage::Pairs(std::mem::take(&mut pairs)));
                bytes = 0;
            }
        });
        visiting.await?;
    }
    send(&ArchiveMessage::Pairs(pairs));
    send(&ArchiveMessage::EndOfPairs);
    Ok(())
}

fn report(progress: RestoreProgress, last_report: &Mutex<Option<Instant>>) {
    let mut last_report = last_report.lock();
    if last_report.is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL) {
        return;
    }
    *last_report = Some(Instant::now());
    let (stage, done, total) = match progress {
        RestoreProgress::BaseSnapshot { bytes, of } => ("reading the bytes of a base", bytes, of),
        RestoreProgress::Segments { count, of } => ("applying segments", count, of),
    };
    send(&ArchiveMessage::Progress(JobProgress::new(stage, done, Some(total))));
}

/// Writes one line. The process exits if the node no longer reads, as after it was killed.
fn send(message: &ArchiveMessage) {
    let mut line = serde_json::to_vec(message).expect("messages have string keys");
    line.push(b'\n');
    if io::stdout().write_all(&line).is_err() {
        std::process::exit(1);
    }
}
