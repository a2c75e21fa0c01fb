//! `mainstay backup`: the state of a cluster's archive, its content, and tests of it.
//!
//! `status`, `now` and `drills` ask the nodes. `list` and `verify` read the archive itself, on the
//! machine that runs the command, so they also work when the cluster is gone.

mod listing;

use std::sync::Arc;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use mainstay_client::{Backup, BackupPoint, Client, Drill};
use mainstay_node::{
    recovery::Progress,
    restoring::{Archive, Source, Target, verify_archive},
};
use serde_json::json;

use crate::{
    commands::recover::Bar,
    encoding::{count, show_ms, show_time},
    exit::{Exit, Refusal, UsageError},
    output::Output,
    screen::{Screen, line},
    table::Table,
};

#[derive(Debug, Args)]
#[command(
    after_help = "`mainstay restore` brings a whole cluster back, `mainstay restore-keys` some \
    keys.\ndocs/backup.md describes the archive."
)]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Show what can be restored, and how far the archive is behind
    Status,
    /// List the bases in the archive, from which restores start
    List(ArchiveArguments),
    /// Archive the present state as a base, which makes restores of later points faster
    Now,
    /// Read the whole archive and compare every state hash
    Verify(ArchiveArguments),
    /// List the restore drills of a node, or start one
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
    /// The archive, by its URL or folder [default: that of the cluster]
    #[arg(long, value_name = "URL", env = "MAINSTAY_FROM", hide_env_values = true)]
    from: Option<String>,
    /// Whose archive to take, if several clusters have one there [default: that of the cluster]
    #[arg(long, value_name = "ID", env = "MAINSTAY_CLUSTER")]
    cluster: Option<u64>,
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
        BackupCommand::Status => status(client, output).await,
        BackupCommand::List(archive) => {
            let archive = archive.open(client).await?;
            listing::show(&archive, output).await?;
            Ok(Exit::Done)
        }
        BackupCommand::Now => {
            let base = client.archive_base().await?.value;
            match output {
                Output::Json => json_line(&serde_json::to_value(base)?)?,
                Output::Simple | Output::Table => {
                    line(&format!("archived a base at {}", point(&base)))?;
                }
            }
            Ok(Exit::Done)
        }
        BackupCommand::Verify(archive) => {
            let archive = archive.open(client).await?;
            verify(&archive, output).await
        }
        BackupCommand::Drills { start: true, .. } => {
            let started = client.start_drill().await?.value.started;
            match output {
                Output::Json => json_line(&json!({ "started": started }))?,
                Output::Simple | Output::Table if started => {
                    line("a drill begins; `mainstay backup drills` will show it")?;
                }
                Output::Simple | Output::Table => line("a drill is running already")?,
            }
            Ok(Exit::Done)
        }
        BackupCommand::Drills { limit, .. } => {
            let drills = client.drills(limit).await?.value;
            match output {
                Output::Json => json_line(&serde_json::to_value(&drills)?)?,
                Output::Simple | Output::Table => {
                    line(drills_table(&drills.drills).trim_end())?;
                }
            }
            Ok(Exit::Done)
        }
    }
}

impl ArchiveArguments {
    /// The named archive, or that of the cluster.
    async fn open(&self, client: &Client) -> anyhow::Result<Archive> {
        let (from, cluster) = match &self.from {
            Some(from) => (from.clone(), self.cluster),
            None => {
                let (place, cluster) = archive_of(client).await?;
                (place, Some(self.cluster.unwrap_or(cluster)))
            }
        };
        match Source::find(&from, cluster).await? {
            Source::Archive(archive) => Ok(archive.chain_with(Target::Newest).await?),
            Source::File(path) => {
                let why = format!("{} is a file; --from is the URL of an archive", path.display());
                Err(UsageError(why).into())
            }
        }
    }
}

/// Where the archive of the cluster is, and the id of the cluster.
pub(crate) async fn archive_of(client: &Client) -> anyhow::Result<(String, u64)> {
    let backup = client.backup().await;
    let backup =
        backup.context("the cluster cannot say where its archive is; name it with --from")?;
    let none = "this cluster has no archive; name one with --from";
    let place = backup.value.archive.ok_or_else(|| Refusal(none.to_owned()))?;
    Ok((place, backup.value.cluster_id))
}

/// Shows the state of the archive; a failing archive has an exit code of its own.
async fn status(client: &Client, output: Output) -> anyhow::Result<Exit> {
    let backup = client.backup().await?.value;
    match output {
        Output::Json => json_line(&serde_json::to_value(&backup)?)?,
        Output::Simple | Output::Table => line(status_text(&backup).trim_end())?,
    }
    let is_well = backup.archive.is_some() && backup.trouble.is_none();
    Ok(if is_well { Exit::Done } else { Exit::Failed })
}

fn status_text(backup: &Backup) -> String {
    let Some(archive) = &backup.archive else {
        return "this cluster has no archive; start its nodes with --archive URL".to_owned();
    };
    let shown = |point: &Option<BackupPoint>| point.as_ref().map_or("-".to_owned(), self::point);
    let mut rows = vec![
        ("archive", archive.clone()),
        ("restorable_from", shown(&backup.oldest)),
        ("restorable_to", shown(&backup.newest)),
        ("newest_base", shown(&backup.newest_base)),
        ("not_archived_bytes", backup.log_bytes.to_string()),
        ("gaps", backup.gaps.to_string()),
    ];
    if let Some(trouble) = &backup.trouble {
        rows.push(("trouble", trouble.clone()));
    }
    if let Some(successor) = backup.successor {
        rows.push(("ended_for_cluster", successor.to_string()));
    }
    rows.iter().map(|(name, value)| format!("{name}\t{value}\n")).collect()
}

fn point(point: &BackupPoint) -> String {
    let revision = point.revision.map_or("-".to_owned(), |revision| revision.to_string());
    format!("revision {revision} of {} UTC", show_time(point.time_ms))
}

async fn verify(archive: &Archive, output: Output) -> anyhow::Result<Exit> {
    let progress: Arc<dyn Progress> = Arc::new(Bar::default());
    let found = Box::pin(verify_archive(archive, &progress)).await?;
    if output == Output::Json {
        json_line(&json!({
            "bases": found.bases.to_string(),
            "segments": found.segments.to_string(),
            "hashes_compared": found.comparisons.to_string(),
            "problems": found.problems,
        }))?;
    } else {
        let problems = found.problems.iter().map(|problem| format!("problem\t{problem}\n"));
        line(&format!(
            "{}bases read: {}, segments: {}, state hashes compared: {}; {}",
            problems.collect::<String>(),
            found.bases,
            found.segments,
            found.comparisons,
            if found.problems.is_empty() { "all is well" } else { "see above" },
        ))?;
    }
    Ok(if found.problems.is_empty() { Exit::Done } else { Exit::Failed })
}

fn drills_table(drills: &[Drill]) -> String {
    if drills.is_empty() {
        return "this node has done no drill yet; another node may have, or start one with --start"
            .to_owned();
    }
    let mut table = Table::new(&["BEGAN (UTC)", "POINT", "REVISION", "TOOK", "LOST", "RESULT"]);
    for drill in drills {
        table.row([
            show_time(drill.started_ms),
            drill.point.clone(),
            drill.revision.to_string(),
            show_ms(drill.restore_ms),
            show_ms(drill.lost_ms),
            drill.error.clone().unwrap_or_else(|| count(drill.hashes_compared, "hash", "hashes")),
        ]);
    }
    table.render()
}

fn json_line(document: &serde_json::Value) -> anyhow::Result<()> {
    let mut screen = Screen::new();
    screen.json(document)?;
    screen.finish()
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
        let table = drills_table(&[bad, good]);
        for wanted in ["2026-12-19 17:30:00", "812", "4200ms", "900ms", "3 hashes", "is away"] {
            assert!(table.contains(wanted), "{wanted} is missing in\n{table}");
        }
        assert!(drills_table(&[]).contains("no drill yet"));
    }
}
