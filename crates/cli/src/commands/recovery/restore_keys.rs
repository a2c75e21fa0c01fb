//! `mainstay restore-keys`: puts the keys of some prefixes back in a running cluster.
//!
//! The old state is read from the cluster's own history, or restored from its archive if
//! that revision is compacted or a time is given. The difference is shown first; then it is written
//! with ordinary transactions of bounded size. Each requires that its keys are still as they were
//! shown, so a write that happens meanwhile is never overwritten: that key is skipped, and the
//! others are put back. If this machine cannot read the archive, a node does all of that as a job.

mod archive_lag;

use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use mainstay_admin::key_restore::{Comparison, Difference, KeyPages, KeySelection, Outcome};
use mainstay_client::{
    CallError, Client, ErrorCode, JobState, KeyRestoreRequest, KeyRestoreResult, PageRequest,
    RangeQuery, TxnRequest, command::KeyRange, diagnosis::text::count,
};
use mainstay_disaster_recovery::{
    ArchiveContents, ClusterName, EncryptionKeys, ProgressReporter, RestoredCluster, TimeLines,
    ValueScratch, Wanted,
};
use mainstay_world::Scope;
use serde_json::json;

use crate::{
    commands::recovery::{
        archive_access::{ArchiveAccess, KeyUse},
        backup::KeyFileArgument,
        node_job,
        progress_bar::RecoveryProgressBar,
        restore::{self, WantedState},
    },
    exit::{Exit, UsageError},
    flags::point_in_time::parse_point_in_time,
    output::{
        Output,
        confirmation::{check_can_ask, confirm},
        error_report::note,
        format::{count_irregular, escaped},
        stdio::{line, show_json},
    },
};

#[derive(Debug, Args)]
#[command(
    after_help = "Keys that are attached to a lease, then or now, belong to a running program and \
    are left alone.\nA revision that is not compacted is read from the cluster itself, everything \
    else from its archive.\nIf this machine cannot read the archive, a node of the cluster does."
)]
pub(crate) struct RestoreKeysArguments {
    /// What the keys start with; '' with --force for all. Can be repeated
    #[arg(long, value_name = "PREFIX", required = true)]
    prefix: Vec<String>,
    /// Leave the keys that start with this as they are. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    exclude: Vec<String>,
    /// Put them back as they were at this revision
    #[arg(long, value_name = "REVISION", required_unless_present = "time")]
    #[arg(conflicts_with = "time", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Put them back as they were at this time, such as '10m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_point_in_time)]
    time: Option<u64>,
    /// The archive, by its URL or directory [default: that of the cluster]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Whose archive to take, if several clusters have one there: an id, or a directory name
    #[arg(long, value_name = "ID", requires = "from")]
    cluster: Option<ClusterName>,
    #[command(flatten)]
    key_file: KeyFileArgument,
    /// Show the difference, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Allow an empty prefix, which stands for all keys
    #[arg(long)]
    force: bool,
}

impl RestoreKeysArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !self.dry_run
    }

    /// Refuses the empty prefixes that unset variables give.
    fn check(&self) -> Result<(), UsageError> {
        let why = if self.exclude.iter().any(String::is_empty) {
            "an empty --exclude would exclude all keys; nothing was done"
        } else if !self.force && self.prefix.iter().any(String::is_empty) {
            "an empty --prefix stands for all keys, and nothing was done; if you mean that, add --force"
        } else {
            return Ok(());
        };
        Err(UsageError(why.to_owned()))
    }

    fn keys(&self) -> KeySelection {
        let bytes = |prefixes: &[String]| prefixes.iter().cloned().map(Bytes::from).collect();
        KeySelection::new(bytes(&self.prefix), bytes(&self.exclude))
    }
}

/// What would be changed.
struct Plan {
    found: KeyRestoreResult,
    /// The changes themselves; `None` if a node has found them.
    difference: Option<Difference>,
}

/// Where this machine reads the old state.
enum Source {
    /// The archive or the file of `--from`, with the keys that decrypt it.
    Named(String, EncryptionKeys),
    /// The archive of the cluster.
    Own(ArchiveContents),
}

pub(crate) async fn run(
    arguments: RestoreKeysArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    arguments.check()?;
    check_can_ask(output, arguments.yes, arguments.dry_run)?;
    let mut plan = Box::pin(plan(&arguments, client, output)).await?;
    if output != Output::Json {
        line(difference_text(&plan.found, &arguments).trim_end())?;
    }
    let has_changes = plan.found.to_write + plan.found.to_delete > 0;
    if has_changes && !arguments.dry_run {
        confirm("Write this difference", arguments.yes)?;
        match &plan.difference {
            Some(difference) => {
                put_back(difference, client, output).await?.add_to(&mut plan.found, usize::MAX);
            }
            None => plan.found = at_node(&arguments, client, Some(&plan.found)).await?,
        }
    }
    show_outcome(&plan.found, has_changes && !arguments.dry_run, output)?;
    Ok(if plan.found.overtaken == 0 { Exit::Done } else { Exit::NotHeld })
}

/// Finds the difference between the old and the present state.
async fn plan(
    arguments: &RestoreKeysArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Plan> {
    let keys = arguments.keys();
    let compare = async |then, revision| {
        let mut comparison = Comparison::new(&keys, then, cluster_pages(client, &keys, None));
        let (mut whole, mut found) = (Difference::default(), KeyRestoreResult::default());
        while let Some(difference) = comparison.next().await? {
            whole.append(difference);
        }
        found.revision = revision;
        whole.add_to(&mut found);
        Ok::<_, CallError>(Plan { found, difference: Some(whole) })
    };
    if let (Some(revision), None) = (arguments.revision, &arguments.from) {
        match compare(cluster_pages(client, &keys, Some(revision)), revision).await {
            Err(error) if error.has_code(ErrorCode::Compacted) => {
                tracing::debug!(revision, "compacted; looking into the archive");
            }
            plan => return Ok(plan?),
        }
    }
    let Some(restored) = restore_from_archive(arguments, client, output).await? else {
        return Ok(Plan { found: at_node(arguments, client, None).await?, difference: None });
    };
    let mut pages = Vec::new();
    for prefix in keys.prefixes() {
        pages.push(Ok(restored.pairs(&RangeQuery::new(KeyRange::prefix(prefix.clone()))).await?));
    }
    Ok(compare(stream::iter(pages).boxed(), restored.summary().revision).await?)
}

/// Lets a node find the difference, or write the one that it has found and that was `shown`.
async fn at_node(
    arguments: &RestoreKeysArguments,
    client: &Client,
    shown: Option<&KeyRestoreResult>,
) -> anyhow::Result<KeyRestoreResult> {
    let mut request = KeyRestoreRequest::default();
    request.prefixes_text.clone_from(&arguments.prefix);
    request.exclude_text.clone_from(&arguments.exclude);
    request.revision = shown.map(|shown| shown.revision).or(arguments.revision);
    request.compared_revision = shown.map(|shown| shown.compared_revision);
    let time = arguments.time.filter(|_time| request.revision.is_none());
    let time = time.and_then(|wall_ms| Timestamp::from_millisecond(wall_ms.cast_signed()).ok());
    request.time = time.map(|time| time.to_string());
    let client = if arguments.force { &client.forced() } else { client };
    let started = client.start_key_restore(&request, shown.is_none()).await?.value;
    let job = node_job::follow(client, started).await?;
    let result = job.restore.clone().filter(|_result| job.state == JobState::Succeeded);
    result.ok_or_else(|| node_job::failure(&job))
}

/// Writes the difference.
async fn put_back(
    difference: &Difference,
    client: &Client,
    output: Output,
) -> Result<Outcome, CallError> {
    let mut outcome = Outcome::default();
    let run = |txn| async { Ok(client.txn(TxnRequest::new(txn)).await?.value.outcome.succeeded) };
    if let Err(error) = difference.write(&mut outcome, run).await {
        let written = outcome.written;
        let text = format!(
            "{} put back before this error; repeat the command",
            count_irregular(written as u64, "key was", "keys were")
        );
        note(&text, output);
        return Err(error);
    }
    Ok(outcome)
}

/// The old state as the archive has it; `None` if only a node can read that.
async fn restore_from_archive(
    arguments: &RestoreKeysArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Option<RestoredCluster>> {
    let RestoreKeysArguments { revision, time, .. } = *arguments;
    let keys = arguments.key_file.read()?;
    let source = match &arguments.from {
        Some(from) => Source::Named(from.clone(), keys),
        None => {
            let access =
                ArchiveAccess::of_cluster(client, None, &keys, KeyUse::Decrypt, output).await?;
            let Some(contents) = access.direct else { return Ok(None) };
            Source::Own(contents)
        }
    };
    let (is_own, mut reached) = (arguments.from.is_none(), 0);
    if let (Some(wall_ms), Some(prefix)) = (time, arguments.prefix.first()) {
        reached = archive_lag::cluster_revision(client, prefix).await?;
        if is_own {
            archive_lag::wait(client, reached, wall_ms).await?;
        }
    }
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let wanted = match source {
        Source::Named(from, keys) => {
            let wanted = WantedState { from, cluster: arguments.cluster, revision, time, keys };
            wanted.open(ValueScratch::temporary(), &progress).await?
        }
        // The archive is read again, because it may have grown during the wait.
        Source::Own(ArchiveContents { first, .. }) => Wanted::Archive {
            lines: TimeLines::read(&first).await?,
            cluster: Some(first.cluster_id().into()),
            target: restore::target(revision, time),
        },
    };
    let restoration = match wanted {
        Wanted::Archive { lines, cluster, target } => {
            let (archive, scratch) = (lines.archive_of(cluster)?, ValueScratch::temporary());
            let restoring =
                RestoredCluster::of_archive(&lines, &archive, target, scratch, &progress);
            Scope::production().run(Box::pin(restoring)).await?
        }
        Wanted::Saved(saved) => *saved,
        Wanted::Recovery => unreachable!("only recover reads data directories"),
    };
    let restored = restoration.summary();
    archive_lag::check(client, restored, reached, is_own).await?;
    if restored.is_after_archive && !is_own && restored.revision != reached {
        let text = "the archive has no entry after that time; writes that were not archived are \
            missing";
        note(text, output);
    }
    Ok(Some(restoration))
}

/// The pairs in the cluster at a revision, or now.
fn cluster_pages(
    client: &Client,
    keys: &KeySelection,
    revision: Option<u64>,
) -> KeyPages<'static, CallError> {
    let of_prefix = |prefix: &Bytes| {
        let request = PageRequest { prefix: prefix.clone(), revision, ..PageRequest::default() };
        stream::try_unfold(client.pages(request), async |mut pages| {
            Ok(pages.next().await?.map(|page| (page.pairs, pages)))
        })
    };
    stream::iter(keys.prefixes().iter().map(of_prefix).collect::<Vec<_>>()).flatten().boxed()
}

/// The difference, for the user to decide on.
fn difference_text(found: &KeyRestoreResult, arguments: &RestoreKeysArguments) -> String {
    let KeyRestoreResult { revision, to_write, to_delete, unchanged, leased, changes, .. } = found;
    let quoted = |prefixes: &[String]| {
        let each = prefixes.iter().map(|prefix| format!("'{}'", escaped(prefix.as_bytes())));
        each.collect::<Vec<_>>().join(" or ")
    };
    let mut prefixes = quoted(&arguments.prefix);
    if !arguments.exclude.is_empty() {
        prefixes.push_str(&format!(", but not {},", quoted(&arguments.exclude)));
    }
    let mut text = format!(
        "Keys with the prefix {prefixes} as of revision {revision}: {to_write} to write, {to_delete} \
         to delete, {unchanged} as they were\n"
    );
    for change in changes {
        let what = if change.deletes { "delete" } else { "write" };
        text.push_str(&format!("  {what}\t{}\n", escaped(&change.key)));
    }
    let more = (to_write + to_delete).saturating_sub(changes.len() as u64);
    if more > 0 {
        text.push_str(&format!("  and {more} more\n"));
    }
    if *leased > 0 {
        text.push_str(&format!(
            "left alone, because their programs write them: {} with a lease\n",
            count(*leased, "key")
        ));
    }
    text
}

/// Prints the result; `has_written` is false after a dry run, and if there was nothing to do.
fn show_outcome(
    result: &KeyRestoreResult,
    has_written: bool,
    output: Output,
) -> anyhow::Result<()> {
    let skipped: Vec<_> = result.skipped.iter().map(|key| escaped(key)).collect();
    if output == Output::Json {
        return show_json(&json!({
            "revision": result.revision.to_string(),
            "to_write": result.to_write.to_string(),
            "to_delete": result.to_delete.to_string(),
            "unchanged": result.unchanged.to_string(),
            "leased": result.leased.to_string(),
            "done": result.done.to_string(),
            "overtaken": result.overtaken.to_string(),
            "skipped": skipped,
        }));
    }
    if !has_written {
        return Ok(());
    }
    let named: String = skipped.iter().map(|key| format!("  skipped\t{key}\n")).collect();
    line(&format!("{named}{} put back", count_irregular(result.done, "key was", "keys were")))?;
    if result.overtaken > 0 {
        let text = format!(
            "{} written meanwhile and skipped: repeat the command, or leave keys that programs \
             keep writing out with --exclude",
            count_irregular(result.overtaken, "key was", "keys were"),
        );
        note(&text, output);
    }
    Ok(())
}
