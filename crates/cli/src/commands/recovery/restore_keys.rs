//! `mainstay restore-keys`: puts the keys of some prefixes back in a running cluster.
//!
//! The old state is read from the cluster's own history, or restored from its archive if
//! that revision is compacted or a time is given. The difference is shown first; then it is written
//! with ordinary transactions of bounded size. Each requires that its keys are still as they were
//! shown, so a write that happens meanwhile is never overwritten: that key is skipped, and the
//! others are put back.

mod archive_lag;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use clap::Args;
use mainstay_client::{
    CallError, Client, Failure, KeyValue, PageRequest, RangeQuery, TxnRequest,
    command::KeyRange,
    difference::{Change, Difference, Outcome},
};
use mainstay_disaster_recovery::{ClusterName, ProgressReporter, RestoredCluster, ValueScratch};
use serde_json::json;

use crate::{
    commands::recovery::{
        backup::{KeyFileArgument, archive_of},
        recover::{RecoveryProgressBar, is_confirmed},
        restore::WantedState,
    },
    exit::{CommandRefused, Exit, UsageError},
    flags::point_in_time::parse_point_in_time,
    output::{
        Output,
        error_report::note,
        format::{count, escaped},
        stdio::{BufferedStdout, line},
    },
};

/// The most changes that are listed.
const LISTED_MAX: usize = 20;

#[derive(Debug, Args)]
#[command(
    after_help = "Keys that are attached to a lease, then or now, belong to a running program and \
    are left alone.\nA revision that is not compacted is read from the cluster itself, everything \
    else from its archive."
)]
pub(crate) struct RestoreKeysArguments {
    /// What the keys start with; '' for all. Can be repeated
    #[arg(long, value_name = "PREFIX", required = true)]
    prefix: Vec<String>,
    /// Leave the keys that start with this as they are. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    exclude: Vec<String>,
    /// Put them back as they were at this revision
    #[arg(long, value_name = "REVISION", required_unless_present = "time")]
    #[arg(conflicts_with = "time")]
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
}

impl RestoreKeysArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !self.dry_run
    }

    /// The ranges to read.
    fn prefixes(&self) -> impl Iterator<Item = Bytes> {
        self.prefix.iter().map(|prefix| Bytes::copy_from_slice(prefix.as_bytes()))
    }

    /// Adds those of `found` that are not excluded to `pairs`.
    fn select(&self, found: impl IntoIterator<Item = KeyValue>, pairs: &mut Pairs) {
        let is_selected = |pair: &KeyValue| {
            !self.exclude.iter().any(|prefix| pair.key.starts_with(prefix.as_bytes()))
        };
        pairs.extend(found.into_iter().filter(is_selected).map(|pair| (pair.key.clone(), pair)));
    }
}

type Pairs = BTreeMap<Bytes, KeyValue>;

pub(crate) async fn run(
    arguments: RestoreKeysArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    if output == Output::Json && !arguments.yes && !arguments.dry_run {
        let why = "with --output json nobody is asked: give --dry-run to look, or --yes to do it";
        return Err(UsageError(why.to_owned()).into());
    }
    let (then, revision) = Box::pin(old_pairs(&arguments, client, output)).await?;
    let now = pairs_at(client, &arguments, None).await?;
    let difference = Difference::between(&then, &now);
    drop((then, now));
    if output != Output::Json {
        line(text(&difference, &arguments, revision).trim_end())?;
    }
    let is_asked = !arguments.dry_run && !arguments.yes && !difference.changes.is_empty();
    if is_asked && !is_confirmed("Write this difference")? {
        return Err(CommandRefused("the answer was not yes: nothing was done".to_owned()).into());
    }
    let outcome = if arguments.dry_run {
        Outcome::default()
    } else {
        put_back(&difference, client, output).await?
    };
    report(&difference, revision, &outcome, &arguments, output)?;
    Ok(if outcome.skipped.is_empty() { Exit::Done } else { Exit::NotHeld })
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
            count(written as u64, "key was", "keys were")
        );
        note(&text, output);
        return Err(error);
    }
    Ok(outcome)
}

fn report(
    difference: &Difference,
    revision: u64,
    Outcome { written, skipped }: &Outcome,
    arguments: &RestoreKeysArguments,
    output: Output,
) -> anyhow::Result<()> {
    let skipped: Vec<_> = skipped.iter().map(|key| escaped(key)).collect();
    if output == Output::Json {
        let mut screen = BufferedStdout::new();
        screen.json(&json!({
            "revision": revision.to_string(),
            "to_write": difference.writes().to_string(),
            "to_delete": difference.deletions().to_string(),
            "unchanged": difference.unchanged.to_string(),
            "leased": difference.leased.to_string(),
            "done": written.to_string(),
            "overtaken": skipped.len().to_string(),
            "skipped": skipped,
        }))?;
        return screen.finish();
    }
    if arguments.dry_run || difference.changes.is_empty() {
        return Ok(());
    }
    let named: String = skipped.iter().map(|key| format!("  skipped\t{key}\n")).collect();
    line(&format!("{named}{} put back", count(*written as u64, "key was", "keys were")))?;
    if !skipped.is_empty() {
        let text = format!(
            "{} written meanwhile and skipped: repeat the command, or leave keys that programs \
             keep writing out with --exclude",
            count(skipped.len() as u64, "key was", "keys were"),
        );
        note(&text, output);
    }
    Ok(())
}

/// The pairs to restore, and the revision at which they were read.
async fn old_pairs(
    arguments: &RestoreKeysArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<(Pairs, u64)> {
    let RestoreKeysArguments { revision, time, .. } = *arguments;
    if let (Some(revision), None) = (revision, &arguments.from) {
        match pairs_at(client, arguments, Some(revision)).await {
            Err(error) if is_compacted(&error) => {
                tracing::debug!(revision, "compacted; looking into the archive");
            }
            pairs => return Ok((pairs?, revision)),
        }
    }
    let (from, cluster) = match &arguments.from {
        Some(from) => (from.clone(), arguments.cluster),
        None => {
            let (from, backup) = archive_of(client).await?;
            (from, Some(backup.cluster_id.into()))
        }
    };
    let (is_own, mut reached) = (arguments.from.is_none(), 0);
    if let (Some(wall_ms), Some(prefix)) = (time, arguments.prefix.first()) {
        reached = archive_lag::cluster_revision(client, prefix).await?;
        if is_own {
            archive_lag::wait(client, reached, wall_ms).await?;
        }
    }
    let keys = arguments.key_file.read()?;
    let source = WantedState { from, cluster, revision, time, keys };
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let restoration = Box::pin(source.restore(ValueScratch::temporary(), &progress)).await?;
    let restored = restoration.summary();
    archive_lag::check(client, restored, reached, is_own).await?;
    if restored.is_after_archive && !is_own && restored.revision != reached {
        let text = "the archive has no entry after that time; writes that were not archived are \
            missing";
        note(text, output);
    }
    pairs_of(&restoration, arguments).await
}

fn is_compacted(error: &CallError) -> bool {
    matches!(&error.failure, Failure::Refused(problem) if problem.code == "compacted")
}

/// The pairs of a restored state.
async fn pairs_of(
    restoration: &RestoredCluster,
    arguments: &RestoreKeysArguments,
) -> anyhow::Result<(Pairs, u64)> {
    let mut pairs = Pairs::new();
    for prefix in arguments.prefixes() {
        let found = restoration.pairs(&RangeQuery::new(KeyRange::prefix(prefix))).await?;
        arguments.select(found, &mut pairs);
    }
    Ok((pairs, restoration.summary().revision))
}

/// The pairs in the cluster at a revision, or now.
async fn pairs_at(
    client: &Client,
    arguments: &RestoreKeysArguments,
    revision: Option<u64>,
) -> Result<Pairs, CallError> {
    let mut pairs = Pairs::new();
    for prefix in arguments.prefixes() {
        let mut pages = client.pages(PageRequest { prefix, revision, ..PageRequest::default() });
        while let Some(page) = pages.next().await? {
            arguments.select(page.pairs, &mut pairs);
        }
    }
    Ok(pairs)
}

/// The difference, for the user to decide on.
fn text(difference: &Difference, arguments: &RestoreKeysArguments, revision: u64) -> String {
    let quoted = |prefixes: &[String]| {
        let each = prefixes.iter().map(|prefix| format!("'{}'", escaped(prefix.as_bytes())));
        each.collect::<Vec<_>>().join(" or ")
    };
    let mut prefixes = quoted(&arguments.prefix);
    if !arguments.exclude.is_empty() {
        prefixes.push_str(&format!(", but not {},", quoted(&arguments.exclude)));
    }
    let mut text = format!(
        "Keys with the prefix {prefixes} as of revision {revision}: {} to write, {} to delete, {} as \
         they were\n",
        difference.writes(),
        difference.deletions(),
        difference.unchanged,
    );
    for change in difference.changes.iter().take(LISTED_MAX) {
        let (what, key) = match change {
            Change::Write { key, .. } => ("write", key),
            Change::Delete { key, .. } => ("delete", key),
        };
        text.push_str(&format!("  {what}\t{}\n", escaped(key)));
    }
    if difference.changes.len() > LISTED_MAX {
        text.push_str(&format!("  and {} more\n", difference.changes.len() - LISTED_MAX));
    }
    if difference.leased > 0 {
        text.push_str(&format!(
            "left alone, because their programs write them: {} with a lease\n",
            count(difference.leased as u64, "key", "keys")
        ));
    }
    text
}
