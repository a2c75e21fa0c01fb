//! `mainstay backup`: the state of a cluster's archive, its content, and tests of it.
//!
//! `status`, `now` and `drills` ask the nodes. `list`, `verify` and `lost-writes` read the archive
//! itself, on the machine that runs the command, so they also work when the cluster is gone. If that
//! machine cannot read it, a node does.

mod key;

use std::time::Duration;

use clap::{Args, Subcommand};
use mainstay_admin::tables;
use mainstay_client::{Backup, BackupPoint, Client, Drill};
use mainstay_disaster_recovery::ClusterName;
use mainstay_world::{Instant, sleep};
use serde_json::json;

use crate::{
    commands::recovery::archive_access::{ArchiveAccess, KeyUse},
    exit::Exit,
    output::{
        Output,
        error_report::note,
        format::{legible_line, show_ms, show_write_time},
        stdio::{print, show_json, show_text},
        table::{Table, or_dash},
    },
};

pub(crate) use self::key::KeyFileArgument;

/// How long `status` waits for the first base of a new chain, and how often it asks.
const FIRST_BASE_WAIT: Duration = Duration::from_secs(5);
const FIRST_BASE_POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
#[command(
    after_help = "`mainstay restore` brings a whole cluster back, `mainstay restore-keys` some \
    keys.\ndocs/operate/archive.md describes the archive."
)]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Show which points in time can be restored, and how far the archive lags behind
    Status,
    /// List the full copies (base backups) in the archive
    List(ArchiveArguments),
    /// Write a new full copy to the archive, which speeds up later restores
    Now,
    /// Read back everything that this cluster has archived, and verify the checksums
    Verify(ArchiveArguments),
    /// Show the writes of a former primary site that were lost in a failover
    LostWrites(ArchiveArguments),
    /// Create or inspect the key file that encrypts the archive
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// List a node's restore drills (test restores of the archive), or start one
    Drills {
        /// Start a drill now, and do not wait for it
        #[arg(long, env = "MAINSTAY_START")]
        start: bool,
        /// How many to list
        #[arg(long, env = "MAINSTAY_LIMIT", value_name = "COUNT", default_value_t = 20)]
        #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000), conflicts_with = "start")]
        limit: u64,
    },
}

/// Which archive to read.
#[derive(Debug, Args)]
struct ArchiveArguments {
    /// The archive, by its URL or directory [default: that of the cluster]
    #[arg(long, value_name = "URL", env = "MAINSTAY_FROM", hide_env_values = true)]
    from: Option<String>,
    /// Whose archive to take, if several clusters have one there: an id, or a directory name
    /// [default: that of the cluster]
    #[arg(long, value_name = "ID", env = "MAINSTAY_CLUSTER")]
    cluster: Option<ClusterName>,
    #[command(flatten)]
    key_file: KeyFileArgument,
}

impl BackupArguments {
    /// Whether the command may change the cluster or its archive.
    pub(crate) const fn changes_something(&self) -> bool {
        matches!(self.command, BackupCommand::Now | BackupCommand::Drills { start: true, .. })
    }
}

pub(crate) async fn run(
    arguments: BackupArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    match arguments.command {
        BackupCommand::Status => return status(client, output).await,
        BackupCommand::List(archive) => {
            bases(&archive.open(client, KeyUse::Decrypt, output).await?, output).await?;
        }
        BackupCommand::LostWrites(archive) => {
            lost_writes(&archive.open(client, KeyUse::Decrypt, output).await?, output).await?;
        }
        BackupCommand::Key(command) => key::run(&command, output)?,
        BackupCommand::Now => {
            let base = client.archive_base().await?.value;
            show_text(output, &json!(base), &format!("archived a base at {}", point(&base)))?;
        }
        BackupCommand::Verify(archive) => {
            return verify(archive.open(client, KeyUse::Check, output).await?, output).await;
        }
        BackupCommand::Drills { start: true, .. } => {
            let response = client.start_drill().await?.value;
            let text = match response.started {
                true => "a drill begins; `mainstay backup drills` will show it",
                false => "a drill is running already",
            };
            show_text(output, &response, text)?;
        }
        BackupCommand::Drills { limit, .. } => {
            let drills = client.drills(limit).await?.value;
            show_text(output, &json!(drills), &drills_table(&drills.drills, output))?;
        }
    }
    Ok(Exit::Done)
}

impl ArchiveArguments {
    /// The named archive, or that of the cluster.
    async fn open(
        &self,
        client: &Client,
        key_use: KeyUse,
        output: Output,
    ) -> anyhow::Result<ArchiveAccess> {
        let keys = self.key_file.read()?;
        match &self.from {
            Some(from) => ArchiveAccess::named(client, from, self.cluster, &keys).await,
            None => ArchiveAccess::of_cluster(client, self.cluster, &keys, key_use, output).await,
        }
    }
}

/// Shows the state of the archive; one that fails, or has no point that is known to be restorable,
/// has an exit code of its own.
async fn status(client: &Client, output: Output) -> anyhow::Result<Exit> {
    let deadline = Instant::now() + FIRST_BASE_WAIT;
    let mut backup = client.backup().await?.value;
    while awaits_first_base(&backup) && Instant::now() < deadline {
        sleep(FIRST_BASE_POLL).await;
        backup = client.backup().await?.value;
    }
    show_text(output, &json!(backup), &status_text(&backup, output))?;
    if awaits_first_base(&backup) {
        note("no point is known to be restorable: no inventory has found a base yet", output);
    }
    let is_well = backup.newest.is_some() && backup.trouble.is_none();
    Ok(if is_well { Exit::Done } else { Exit::Failed })
}

/// Whether the archive reports neither trouble nor a restorable point.
const fn awaits_first_base(backup: &Backup) -> bool {
    backup.archive.is_some() && backup.trouble.is_none() && backup.newest.is_none()
}

fn status_text(backup: &Backup, output: Output) -> String {
    let Some(archive) = &backup.archive else {
        return "this cluster has no archive; start its nodes with --archive URL".to_owned();
    };
    let shown = |point: &Option<BackupPoint>| or_dash(point.as_ref().map(self::point));
    let mut rows = vec![
        ("archive", archive.clone()),
        ("restorable_from", shown(&backup.oldest)),
        ("restorable_to", shown(&backup.newest)),
        ("newest_base", shown(&backup.newest_base)),
        ("not_archived_bytes", backup.log_bytes.to_string()),
        ("gaps", backup.gaps.to_string()),
    ];
    let ranges = backup.earlier.iter();
    let ranges =
        ranges.map(|range| format!("{} to {}", point(&range.oldest), point(&range.newest)));
    rows.extend(ranges.map(|range| ("also_restorable", range)));
    rows.extend(backup.audit_age_ms.map(|ms| ("inventory", format!("{} ago", show_ms(ms)))));
    if !backup.keys.is_empty() {
        rows.push(("keys", backup.keys.join(", ")));
    }
    rows.extend(backup.trouble.clone().map(|trouble| ("trouble", trouble)));
    rows.extend(backup.successor.map(|successor| ("ended_for_cluster", successor.to_string())));
    let mut table = Table::new(&["PROPERTY", "VALUE"]).with_whole_last_column();
    rows.into_iter().for_each(|(name, value)| table.row([name.to_owned(), value]));
    table.show(output)
}

fn point(point: &BackupPoint) -> String {
    format!("revision {} of {}", or_dash(point.revision), show_write_time(point.time_ms))
}

/// Prints the bases, the oldest first.
async fn bases(access: &ArchiveAccess, output: Output) -> anyhow::Result<()> {
    let list = access.bases().await?;
    match output {
        Output::Json => list.bases.iter().try_for_each(|base| show_json(&json!(base)))?,
        _ => print(&Table::from(tables::bases(&list.bases)).show(output))?,
    }
    check_is_complete(list.incomplete)
}

/// Prints the writes that restores have given up and that former primaries reported as lost, one a line.
async fn lost_writes(access: &ArchiveAccess, output: Output) -> anyhow::Result<()> {
    let (mut is_empty, mut cursor) = (true, None::<String>);
    let incomplete = loop {
        let page = access.lost_writes(cursor.as_deref()).await?;
        is_empty &= page.writes.is_empty();
        for lost in page.writes {
            show_text(output, &json!(lost), &legible_line(&lost.write))?;
        }
        cursor = page.cursor;
        if cursor.is_none() {
            break page.incomplete;
        }
    };
    check_is_complete(incomplete)?;
    if is_empty {
        let text = "the archive has no lost writes; mainstay lost-writes --data-dir lists those that \
            only a node's disk has";
        note(text, output);
    }
    Ok(())
}

fn check_is_complete(incomplete: Option<String>) -> anyhow::Result<()> {
    incomplete.map_or(Ok(()), |why| Err(anyhow::Error::msg(why)))
}

async fn verify(access: ArchiveAccess, output: Output) -> anyhow::Result<Exit> {
    let found = access.verify().await?;
    let problems = found.problems.iter().map(|problem| format!("problem\t{problem}\n"));
    let text = format!(
        "{}chains read: {}, bases: {}, segments: {}, state hashes compared: {}; {}",
        problems.collect::<String>(),
        found.chains.len(),
        found.bases,
        found.segments,
        found.hashes_compared,
        if found.problems.is_empty() { "all is well" } else { "see above" },
    );
    show_text(output, &json!(found), &text)?;
    Ok(if found.problems.is_empty() { Exit::Done } else { Exit::Failed })
}

fn drills_table(drills: &[Drill], output: Output) -> String {
    if drills.is_empty() {
        return "this node has done no drill yet; another node may have, or start one with --start"
            .to_owned();
    }
    Table::from(tables::drills(drills)).show(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_shows_how_long_it_took_and_what_would_be_lost() {
        let good = Drill {
            started_ms: 1_797_701_400_000,
            point: "newest".to_owned(),
            revision: 812,
            hashes_compared: 3,
            restore_ms: 4_200,
            lost_ms: 900,
            error: None,
        };
        let bad = Drill { error: Some("the archive is away".to_owned()), ..good.clone() };
        let table = drills_table(&[bad, good], Output::Table);
        for wanted in ["2026-12-19T17:30:00Z", "812", "4200ms", "900ms", "3 hashes", "is away"] {
            assert!(table.contains(wanted), "{wanted} is missing in\n{table}");
        }
        assert!(drills_table(&[], Output::Table).contains("no drill yet"));
    }
}
