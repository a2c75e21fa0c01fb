//! `mainstay restore-keys`: puts the keys of a prefix back in a running cluster.
//!
//! The old state is read from the cluster's own history, or restored in memory from its archive if
//! that revision is compacted or a time is given. The difference is shown first; then it is written with ordinary
//! transactions of bounded size. Each requires that its keys are still as they were shown, so a write
//! that happens meanwhile is never overwritten.

mod difference;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use clap::Args;
use difference::{Change, Difference};
use mainstay_client::{
    CallError, Client, Failure, KeyValue, PageRequest, RangeQuery, TxnRequest, command::KeyRange,
};
use mainstay_node::{recovery::Progress, restoring::Restoration};
use serde_json::json;

use crate::{
    commands::{
        backup::archive_of,
        recover::{Bar, is_confirmed},
        restore::SourceArguments,
    },
    complaint::note,
    encoding::{count, escaped},
    exit::{Exit, Refusal, UsageError},
    output::Output,
    point_in_time::parse_point_in_time,
    screen::{Screen, line},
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
    /// What the keys start with; '' for all
    #[arg(long, value_name = "PREFIX")]
    prefix: String,
    /// Put them back as they were at this revision
    #[arg(long, value_name = "REVISION", required_unless_present = "time")]
    #[arg(conflicts_with = "time")]
    revision: Option<u64>,
    /// Put them back as they were at this time, such as '10m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_point_in_time)]
    time: Option<u64>,
    /// The archive, by its URL or folder [default: that of the cluster]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Whose archive to take, if several clusters have one there
    #[arg(long, value_name = "ID", requires = "from")]
    cluster: Option<u64>,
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
    let (then, revision) = Box::pin(old_pairs(&arguments, client)).await?;
    let now = pairs_at(client, &arguments.prefix, None).await?;
    let difference = Difference::between(&then, &now);
    drop((then, now));
    if output != Output::Json {
        line(text(&difference, &arguments.prefix, revision).trim_end())?;
    }
    let is_asked = !arguments.dry_run && !arguments.yes && !difference.changes.is_empty();
    if is_asked && !is_confirmed("Write this difference")? {
        return Err(Refusal("the answer was not yes: nothing was done".to_owned()).into());
    }
    let mut written = 0;
    let mut overtaken = 0;
    if !arguments.dry_run {
        for txn in difference.transactions() {
            let keys = txn.compares.len();
            let answer = client.txn(TxnRequest::new(txn)).await.inspect_err(|_error| {
                let text =
                    format!("{written} keys were put back before this error; repeat the command");
                note(&text, output);
            })?;
            if answer.value.outcome.succeeded { written += keys } else { overtaken += keys }
        }
    }
    report(&difference, revision, (written, overtaken), &arguments, output)?;
    Ok(if overtaken > 0 { Exit::NotHeld } else { Exit::Done })
}

fn report(
    difference: &Difference,
    revision: u64,
    (written, overtaken): (usize, usize),
    arguments: &RestoreKeysArguments,
    output: Output,
) -> anyhow::Result<()> {
    if output == Output::Json {
        let mut screen = Screen::new();
        screen.json(&json!({
            "revision": revision.to_string(),
            "to_write": difference.writes().to_string(),
            "to_delete": difference.deletions().to_string(),
            "unchanged": difference.unchanged.to_string(),
            "leased": difference.leased.to_string(),
            "done": written.to_string(),
            "overtaken": overtaken.to_string(),
        }))?;
        return screen.finish();
    }
    if arguments.dry_run || difference.changes.is_empty() {
        return Ok(());
    }
    line(&format!("{} put back", count(written as u64, "key was", "keys were")))?;
    if overtaken > 0 {
        let text = format!(
            "{overtaken} keys were not, because some of them were written meanwhile: repeat the \
             command to see the difference that is left"
        );
        note(&text, output);
    }
    Ok(())
}

/// The pairs to restore, and the revision at which they were read.
async fn old_pairs(
    arguments: &RestoreKeysArguments,
    client: &Client,
) -> anyhow::Result<(Pairs, u64)> {
    let RestoreKeysArguments { revision, time, .. } = *arguments;
    if let (Some(revision), None) = (revision, &arguments.from) {
        match pairs_at(client, &arguments.prefix, Some(revision)).await {
            Err(error) if is_compacted(&error) => {
                tracing::debug!(revision, "compacted; looking into the archive");
            }
            pairs => return Ok((pairs?, revision)),
        }
    }
    let (from, cluster) = match &arguments.from {
        Some(from) => (from.clone(), arguments.cluster),
        None => {
            let (from, cluster) = archive_of(client).await?;
            (from, Some(cluster))
        }
    };
    let source = SourceArguments { from, cluster, revision, time };
    let progress: Arc<dyn Progress> = Arc::new(Bar::default());
    let restoration = Box::pin(source.restore(&progress)).await?;
    pairs_of(&restoration, &arguments.prefix)
}

fn is_compacted(error: &CallError) -> bool {
    matches!(&error.failure, Failure::Refused(problem) if problem.code == "compacted")
}

/// The pairs of a restored state.
fn pairs_of(restoration: &Restoration, prefix: &str) -> anyhow::Result<(Pairs, u64)> {
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    let found = restoration.store().range(&RangeQuery::new(KeyRange::prefix(prefix)))?;
    let pairs = found.pairs.into_iter().map(|pair| (pair.key.clone(), pair)).collect();
    Ok((pairs, restoration.summary().revision))
}

/// The pairs in the cluster at a revision, or now.
async fn pairs_at(
    client: &Client,
    prefix: &str,
    revision: Option<u64>,
) -> Result<Pairs, CallError> {
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    let mut pages = client.pages(PageRequest { prefix, revision, ..PageRequest::default() });
    let mut pairs = Pairs::new();
    while let Some(page) = pages.next().await? {
        pairs.extend(page.pairs.into_iter().map(|pair| (pair.key.clone(), pair)));
    }
    Ok(pairs)
}

/// The difference, for the user to decide on.
fn text(difference: &Difference, prefix: &str, revision: u64) -> String {
    let mut text = format!(
        "Keys with the prefix '{}' as of revision {revision}: {} to write, {} to delete, {} as they \
         were\n",
        escaped(prefix.as_bytes()),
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
            "{} keys with a lease are left alone: their programs write them\n",
            difference.leased
        ));
    }
    text
}
