//! `mainstay recover`: creates a new cluster from the remaining data directories after a majority
//! was lost.
//!
//! It works on the data directories of stopped nodes and on their archive, and contacts members of the
//! old cluster only to make sure that none is running. The steps that it shares with `restore` are in
//! `new_cluster`.

mod directories;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use futures_util::future::join_all;
use mainstay_client::{Client, ClientOptions, Endpoint};
use mainstay_disaster_recovery::{
    Destination, OwnArchive, ProgressReporter, RunningMember, Sources, Wanted,
    quorum_loss::{
        QuorumRecovery, RecoveryError, RecoveryReport,
        relocation::{RelocatedMember, Relocation},
    },
};
use mainstay_etcd_migration::data_dir::layout::find_node_dir;
use mainstay_world::Net;
use serde_json::json;

use crate::{
    commands::recovery::{
        backup::KeyFileArgument,
        new_cluster::{FINISHED_BEFORE, Request},
        original_node::{OriginalNode, OriginalNodeArguments},
        progress_bar::RecoveryProgressBar,
    },
    exit::{CommandRefused, Exit, UsageError},
    flags::cluster::ClusterArguments,
    output::{
        Output,
        confirmation::{check_can_ask, confirm},
        error_report,
        stdio::{line, note, show_json},
    },
};

#[derive(Debug, Args)]
#[command(
    after_help = "Give the data directories of all nodes that are left, copied to this machine if \
    need be: the one\nwhose log goes furthest is used, or the archive if that has more. None of them is changed, except\nthat --config puts the new cluster into the directory of that node. \
    Then start the new node and\nlet others join it. docs/runbook/lost-quorum.md has the whole procedure.\n\nIf all nodes have their data but new addresses, use --new-addresses on each \
    directory, which\nkeeps the cluster: docs/runbook/new-addresses.md."
)]
pub(crate) struct RecoverArguments {
    /// The data directory of a stopped node; give all that are left [default: that of --config]
    #[arg(long = "data-dir", value_name = "DIR", required_unless_present = "config")]
    data_dirs: Vec<PathBuf>,
    #[command(flatten)]
    node: OriginalNodeArguments,
    #[command(flatten)]
    key_file: KeyFileArgument,
    /// Where the new cluster's first node gets its data directory [default: that of --config, or the
    /// best DIR.recovered]
    #[arg(long, value_name = "DIR")]
    into: Option<PathBuf>,
    /// What to call that node [default: as the node of the best directory]
    #[arg(long)]
    name: Option<String>,
    /// Keep the cluster, and give the directory the peer addresses at which all members are now
    #[arg(
        long,
        value_name = "NAME=HOST:PORT,...",
        value_delimiter = ',',
        conflicts_with_all = ["into", "name", "force", "accept_loss", "archive"]
    )]
    new_addresses: Vec<String>,
    /// Show what was found and what may be lost, and do nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Go on although a node of the old cluster answers, or the cluster needs no recovery
    #[arg(long)]
    force: bool,
    /// Go on although writes are given up: files are damaged, or the archive differs or cannot be read
    #[arg(long)]
    accept_loss: bool,
}

pub(crate) async fn run(
    mut arguments: RecoverArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let output = cluster.output;
    check_can_ask(output, arguments.yes, arguments.dry_run)?;
    let relocates = !arguments.new_addresses.is_empty();
    if relocates && arguments.data_dirs.len() > 1 {
        let why = "--new-addresses takes one --data-dir: run the command for each directory";
        return Err(UsageError(why.to_owned()).into());
    }
    let node = arguments.node.read(&arguments.key_file)?;
    if arguments.data_dirs.is_empty() {
        arguments.data_dirs.extend(node.data_dir());
    }
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let node_dirs = arguments.data_dirs.iter().map(|path| find_node_dir(path));
    let node_dirs = node_dirs.collect::<Result<Vec<_>, _>>()?;
    let survey = read_directories(&node_dirs, arguments.accept_loss, &progress).await?;
    let mut findings = report(&survey, &arguments);
    if relocates {
        if let Some(damage) = directories::damage(&findings) {
            let why = format!("{damage}; nothing was done: see docs/runbook/damaged-data.md");
            return Err(CommandRefused(why).into());
        }
        return Box::pin(relocate(survey, &arguments, cluster)).await;
    }
    let configured = node.destination(arguments.into.clone())?;
    let is_configured = configured.is_some() && arguments.into.is_none();
    let best = &findings.directories[findings.best].path;
    let destination =
        Some(configured.unwrap_or_else(|| Destination::NewDirectory(recovered_beside(best))));
    let original = survey.original_archive();
    let sources = Sources {
        wanted: Wanted::Recovery,
        archive: OwnArchive::read(node.archive.as_deref(), original.as_ref(), &node.keys).await,
        directories: Some(survey),
        replaced_cluster: None,
        site: node.site(),
    };
    let RecoverArguments { name, dry_run, yes, accept_loss, force, .. } = arguments;
    let request = Request {
        node,
        destination,
        is_configured,
        name,
        dry_run,
        yes,
        accept_loss,
        output,
        progress,
    };
    let planned = request.plan(sources, request.node.archive.as_deref()).await?;
    // A majority of directories has every write only if they were not rolled back, as to disk images.
    findings.is_quorum &= !planned.plan.are_directories_behind();
    request.show(&planned, &directories::text(&findings, planned.plan.state()))?;
    let is_repeated = planned.plan.replaces_unused_cluster;
    check_old_cluster(&request.node, &findings, is_repeated, force, cluster).await?;
    request.check_loss(&planned)?;
    let document = directories::json(&findings, planned.plan.state());
    request.carry_out(planned, document, "").await
}

/// Reads the directories of stopped nodes. If a loss is accepted, every file is verified, so that the
/// new cluster takes only what is intact.
pub(super) async fn read_directories(
    node_dirs: &[PathBuf],
    accepts_loss: bool,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<QuorumRecovery, RecoveryError> {
    if accepts_loss {
        QuorumRecovery::of_intact_prefixes(node_dirs, progress).await
    } else {
        QuorumRecovery::of(node_dirs, progress).await
    }
}

/// The report of `survey`, with the directories as the operator has named them.
fn report(survey: &QuorumRecovery, arguments: &RecoverArguments) -> RecoveryReport {
    let mut findings = survey.report();
    for (found, given) in findings.directories.iter_mut().zip(&arguments.data_dirs) {
        found.path.clone_from(given);
    }
    findings
}

/// Fails if a node of the old cluster is running, or that needs no recovery, unless it is forced.
async fn check_old_cluster(
    node: &OriginalNode,
    findings: &RecoveryReport,
    is_repeated: bool,
    is_forced: bool,
    cluster: &ClusterArguments,
) -> anyhow::Result<()> {
    let net = cluster.net()?;
    let found = node.old_members(Some(findings)).await;
    let mut answering = found.running;
    note_unreachable(&found.unreachable, "two clusters", cluster.output);
    answering.extend(answering_clients(findings, &net).await);
    if let Some(refusal) = refusal(findings, &answering, is_repeated) {
        if is_forced {
            note(&format!("warning: {refusal}; going on because of --force"));
        } else {
            let command = "mainstay recover --force";
            return Err(
                CommandRefused(format!("{refusal}, or say {command} if you know better")).into()
            );
        }
    }
    Ok(())
}

/// Warns of the `members` that may still run. If they do, `rivals` may take writes at the same time.
fn note_unreachable(members: &[String], rivals: &str, output: Output) {
    if !members.is_empty() {
        let text = format!(
            "this machine cannot tell whether these nodes still run: {}. Make sure that they are \
             stopped, or {rivals} may take writes",
            members.join(", ")
        );
        error_report::note(&text, output);
    }
}

/// The directory `DIR.recovered` next to `DIR`.
fn recovered_beside(directory: &Path) -> PathBuf {
    let mut name = directory.file_name().unwrap_or_default().to_os_string();
    name.push(".recovered");
    directory.with_file_name(name)
}

/// Why the recovery should not be done; `None` if nothing speaks against it.
fn refusal(
    findings: &RecoveryReport,
    answering: &[RunningMember],
    is_repeated: bool,
) -> Option<String> {
    if !answering.is_empty() {
        let who: Vec<_> = answering.iter().map(ToString::to_string).collect();
        return Some(format!(
            "the old cluster may live: {}; nothing was done. If a majority of its nodes can run, \
             start them: nothing is lost then. Otherwise stop every node that answers",
            who.join(", ")
        ));
    }
    if is_repeated && findings.is_quorum {
        return Some(format!("{FINISHED_BEFORE} Nothing was done now; start this node"));
    }
    findings.is_quorum.then(|| {
        "these are the directories of a majority of the voters: nothing is lost, and nothing was done. \
         Start these nodes with `mainstay serve`, and they go on by themselves; at other \
         addresses, they need --new-addresses first"
            .to_owned()
    })
}

/// The members of the old cluster that still answer at their client addresses. Each gets the full
/// time of an ordinary call, because a slow member that is taken for dead leads to two clusters.
async fn answering_clients(findings: &RecoveryReport, net: &Arc<dyn Net>) -> Vec<RunningMember> {
    let ask = async |name: &String, url: &String| {
        let options = ClientOptions::new(vec![url.parse::<Endpoint>().ok()?]);
        // Requesting the version needs no login, even if authentication is enabled.
        let answer = Client::new(Arc::clone(net), options).version().await.ok()?;
        (answer.header.cluster_id == findings.cluster_id).then(|| RunningMember {
            name: name.clone(),
            address: url.clone(),
            is_certain: true,
        })
    };
    let mut calls = Vec::new();
    for member in &findings.members {
        calls.extend(member.record.client_urls.iter().map(|url| ask(&member.record.name, url)));
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// `--new-addresses`: tells a stopped node where the members of its cluster are now.
async fn relocate(
    survey: QuorumRecovery,
    arguments: &RecoverArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let output = cluster.output;
    let relocation = Relocation::of(survey, &arguments.new_addresses)?;
    if output != Output::Json {
        for RelocatedMember { name, change } in relocation.members() {
            line(&if change.from == change.to {
                format!("{name} stays at {}", change.from)
            } else {
                format!("{name} moves from {} to {}", change.from, change.to)
            })?;
        }
    }
    let unreachable = relocation.check_have_left(&cluster.net()?).await?;
    note_unreachable(&unreachable, "two clusters with one id", output);
    if !arguments.dry_run {
        let question = "Write these addresses, and never start an older copy of this directory";
        confirm(question, arguments.yes)?;
        relocation.write().await?;
    }
    if output == Output::Json {
        let members = relocation.members().iter().map(|RelocatedMember { name, change }| {
            json!({"id": change.node_id.to_string(), "name": name, "from": change.from, "to": change.to})
        });
        show_json(&json!({"members": members.collect::<Vec<_>>(), "written": !arguments.dry_run}))?;
    } else if !arguments.dry_run {
        line("The directory has these addresses. Give them to the others, then start all nodes.")?;
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_directory_is_next_to_the_old_one() {
        assert_eq!(recovered_beside(Path::new("/data/n1")), Path::new("/data/n1.recovered"));
        assert_eq!(recovered_beside(Path::new("n1.mainstay/")), Path::new("n1.mainstay.recovered"));
    }

    #[test]
    fn members_that_still_answer_are_named_with_their_addresses() {
        let answering = [
            RunningMember { name: "n1".to_owned(), address: "a:1".to_owned(), is_certain: true },
            RunningMember { name: "n2".to_owned(), address: "b:2".to_owned(), is_certain: false },
        ];
        let refusal =
            refusal(&directories::tests::findings(), &answering, false).expect("is refused");
        assert!(refusal.contains("n1 answers at a:1"), "{refusal}");
        assert!(refusal.contains("something takes connections at b:2"), "{refusal}");
    }

    #[test]
    fn a_cluster_that_can_simply_be_started_is_not_recovered() {
        let mut findings = directories::tests::findings();
        assert_eq!(refusal(&findings, &[], false), None);
        findings.is_quorum = true;
        assert!(refusal(&findings, &[], false).is_some_and(|why| why.contains("mainstay serve")));
    }
}
