//! `mainstay revert-etcd`: makes the data directory of a stopped node one of etcd again.
//!
//! The files move in `mainstay_etcd_migration`. For the later writes, etcd's own tool makes the new
//! log and members from a snapshot, so that they have the form of the release that will read them.

use std::{
    env,
    fs::OpenOptions,
    io::{self, BufWriter},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

use anyhow::{Context as _, bail, ensure};
use clap::{Args, ValueEnum};
use mainstay_disaster_recovery::{MemberRecord, OfflineCheck, ProgressReporter};
use mainstay_etcd_migration::data_dir::{
    layout::{Layout, LayoutError, data_dir_of, find_node_dir},
    revert::{Revert, write_snapshot},
};
use mainstay_world::DataDirLock;
use serde_json::json;

use crate::{
    commands::recovery::progress_bar::RecoveryProgressBar,
    exit::{CommandRefused, Exit},
    output::{Output, stdio},
};

/// The programs that restore a snapshot, by preference; etcd 3.4 has only the second.
const RESTORERS: [&str; 2] = ["etcdutl", "etcdctl"];

/// The name of the snapshot among the node's files that are set aside.
const SNAPSHOT: &str = "snapshot.db";

#[derive(Debug, Args)]
#[command(after_help = "Stop Mainstay on all members, run this on each, and start etcd with its \
    flags. Nothing is deleted.\ndocs/operate/etcd.md has the whole procedure.")]
pub(crate) struct RevertEtcdArguments {
    /// The data directory of the stopped node
    #[arg(long, env = "MAINSTAY_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Whether etcd gets the writes since the conversion
    #[arg(long, env = "MAINSTAY_LATER_WRITES", value_enum, value_name = "CHOICE")]
    later_writes: LaterWrites,
    /// etcd's --wal-dir [default: the one with which the node ran]
    #[arg(long, env = "MAINSTAY_WAL_DIR", value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// The program that restores the later writes [default: etcdutl or etcdctl from PATH]
    #[arg(long, env = "MAINSTAY_ETCDUTL", value_name = "FILE")]
    etcdutl: Option<PathBuf>,
    /// Show what etcd would get, and change nothing
    #[arg(long, env = "MAINSTAY_DRY_RUN")]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LaterWrites {
    /// etcd gets the node's present data, and new ids
    Keep,
    /// etcd gets its own files from before the conversion
    Discard,
}

/// The state that etcd gets with the later writes.
struct KeptState {
    revision: u64,
    /// Equal on members with equal data.
    digest: String,
}

pub(crate) async fn run(
    mut arguments: RevertEtcdArguments,
    output: Output,
) -> anyhow::Result<Exit> {
    arguments.data_dir = data_dir_of(&arguments.data_dir).to_path_buf();
    let RevertEtcdArguments { data_dir, wal_dir, dry_run, .. } = &arguments;
    let keeps_writes = arguments.later_writes == LaterWrites::Keep;
    if let Err(refusal @ LayoutError::IsMember(_)) = Layout::of(data_dir, false) {
        return Err(refusal.into());
    }
    // The old data needs no files of the node, and neither does a run that was interrupted.
    let (node_dir, incomplete) = match find_node_dir(data_dir) {
        Err(error @ LayoutError::Incomplete { .. }) => (data_dir.clone(), Err(error)),
        found => (found?, Ok(())),
    };
    let _lock = DataDirLock::take_existing(&node_dir)?;
    let revert = Revert::of(data_dir, wal_dir.as_deref(), keeps_writes)?;
    let mut state = None;
    if keeps_writes && !revert.is_resumed() {
        incomplete?;
        let restored = Box::pin(restore(&arguments, &node_dir, &revert)).await;
        state =
            Some(restored.context("the directory is still the node's, with its data unchanged")?);
    }
    if !dry_run {
        revert.complete()?;
    }

    let aside = Some(revert.aside()).filter(|aside| aside.exists());
    let document = json!({
        "data_dir": data_dir.display().to_string(),
        "later_writes": if keeps_writes { "keep" } else { "discard" },
        "dry_run": dry_run,
        "revision": state.as_ref().map(|state| state.revision.to_string()),
        "digest": state.as_ref().map(|state| &state.digest),
        "set_aside": aside.as_ref().map(|aside| aside.display().to_string()),
    });
    let data = match &state {
        Some(KeptState { revision, digest }) => format!("revision {revision}, digest {digest}"),
        None if keeps_writes => "the later writes".to_owned(),
        None => "its data from before the conversion".to_owned(),
    };
    let mut text = if *dry_run {
        format!("etcd would get {data}; nothing was changed")
    } else {
        format!("etcd can start in {} with {data}", data_dir.display())
    };
    text.extend(aside.map(|aside| format!("\nMainstay's files are in {}", aside.display())));
    stdio::show_text(output, &document, &text)?;
    Ok(Exit::Done)
}

/// Makes a directory of etcd from the node's store, beside the files that are in use.
async fn restore(
    arguments: &RevertEtcdArguments,
    node_dir: &Path,
    revert: &Revert,
) -> anyhow::Result<KeptState> {
    let program = arguments.etcdutl.clone().map_or_else(find_restorer, Ok)?;
    let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
    let (node_id, mut state) = OfflineCheck::read_state(node_dir, &progress).await?;
    let Some(own) = state.members.get(&node_id).filter(|_own| state.is_voter(node_id)).cloned()
    else {
        let why = "this node has no vote; revert the voters, and add it to etcd as a new member";
        bail!(CommandRefused(why.to_owned()));
    };
    let voters = state.members.iter().filter(|(id, _member)| state.is_voter(**id));
    let cluster = voters.flat_map(|(_id, member)| {
        peer_urls(member).into_iter().map(|url| format!("{}={url}", member.name))
    });
    let cluster = cluster.collect::<Vec<_>>().join(",");
    let revision = state.store.revision();
    let digest = |hash: [u8; 32]| hash[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    if arguments.dry_run {
        let hash = write_snapshot(&mut state.store, &mut io::sink()).await?;
        return Ok(KeptState { revision, digest: digest(hash) });
    }

    revert.prepare()?;
    let snapshot = revert.aside().join(SNAPSHOT);
    let restored = async {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&snapshot)?;
        let mut file = BufWriter::new(file);
        let digest: String = digest(write_snapshot(&mut state.store, &mut file).await?);
        file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        let mut command = Command::new(&program);
        command.args(["snapshot", "restore"]).arg(&snapshot).arg("--data-dir");
        command.arg(revert.restored()).args(["--name", &own.name, "--initial-cluster", &cluster]);
        command.args(["--initial-advertise-peer-urls", &peer_urls(&own).join(",")]);
        // etcd derives its ids from the token, so members with other data cannot form a cluster.
        command.args(["--initial-cluster-token", &format!("mainstay-{digest}")]);
        run_to_end(&mut command, &program)?;
        anyhow::Ok(KeptState { revision, digest })
    };
    restored.await.inspect_err(|_failed| revert.abandon())
}

/// A node that was given only an address has no URL; etcd's flags always give one.
fn peer_urls(member: &MemberRecord) -> Vec<String> {
    if member.peer_urls.is_empty() {
        return vec![format!("http://{}", member.peer_address)];
    }
    member.peer_urls.clone()
}

fn find_restorer() -> Result<PathBuf, CommandRefused> {
    let path = env::var_os("PATH").unwrap_or_default();
    let find = |name| env::split_paths(&path).map(|it| it.join(name)).find(|it| it.is_file());
    RESTORERS.into_iter().find_map(find).ok_or_else(|| {
        let why = "the later writes need etcdutl (etcdctl in 3.4) of the etcd that you go back to; \
            put it into PATH, or name it with --etcdutl";
        CommandRefused(why.to_owned())
    })
}

fn run_to_end(command: &mut Command, program: &Path) -> anyhow::Result<()> {
    // etcd's tools take variables for flags, and refuse one that is also on the command line.
    let names = env::vars_os().map(|(name, _value)| name);
    for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"ETCD")) {
        if name != "ETCD_UNSUPPORTED_ARCH" {
            command.env_remove(name);
        }
    }
    let ended = command.stdin(Stdio::null()).output();
    let ended = ended.with_context(|| format!("run {}", program.display()))?;
    let said = String::from_utf8_lossy(&ended.stderr);
    let last = said.lines().next_back().unwrap_or_default();
    ensure!(ended.status.success(), "{} has failed ({}): {last}", program.display(), ended.status);
    Ok(())
}
