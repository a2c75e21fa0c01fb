//! `mainstay dev --scenario FILE -- COMMAND`: plays a scenario on real processes, beside a command.
//!
//! [`steps`] injects the faults, while [`observer`] measures and checks the cluster as its clients do.
//! All output goes to standard error, so that standard output is the command's.

mod observer;
mod steps;

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use mainstay_fault_injection::{LinkEffect, LinkFault, Party};
use mainstay_scenario::{Place, Player, ScenarioFile, comparison, unmet_bounds};
use mainstay_world::{random_u64, sleep, with_causes};
use tokio::process::{Child, Command};

use self::{observer::Observer, steps::Steps};
use super::{
    DevArguments, Signals, StartedCluster, end_all, faults,
    layout::{self, DevClusterLayout},
    prepare, start_nodes,
};
use crate::{
    exit::{Exit, UsageError},
    output::stdio::note,
};

/// The nodes of the witness of a development cluster.
const WITNESS_NODES: u32 = 3;

/// The file that is created when the last step has ended.
const STEPS_DONE: &str = "steps-done";

pub(super) async fn run(path: &Path, arguments: &DevArguments) -> anyhow::Result<Exit> {
    let file = load(path)?;
    file.remarks().iter().for_each(|remark| note(remark));
    let mut signals = Signals::new()?;
    let is_temporary = arguments.data_dir == Path::new(layout::DIRECTORY);
    let temporary = is_temporary.then(|| tempfile::tempdir().context("create a directory"));
    let mut temporary = temporary.transpose()?;
    let directory = temporary.as_ref().map_or(&*arguments.data_dir, |it| it.path());
    let places = file.topology.places(WITNESS_NODES);
    let mut layout = plan(&file, &places, std::path::absolute(directory)?, arguments.base_port)?;
    let _lock = prepare(&mut layout, arguments.tls)?;
    faults::reset(&layout, distances(&file, &places, &layout))?;
    // Messages name the logs, so they stay unless all goes well.
    temporary.iter_mut().for_each(|directory| directory.disable_cleanup(true));
    let Some(mut cluster) = start_nodes(&layout, None, &mut signals).await? else {
        return Ok(Exit::Failed);
    };
    let seed = arguments.seed.unwrap_or_else(|| random_u64() % 1_000_000);
    note(&format!("{} nodes are up; playing {} with --seed {seed}", places.len(), path.display()));
    let player = Player::new(&file, places.clone(), seed);
    let failures = tokio::select! {
        failures = play(&file, player, &places, &layout, &mut cluster, &arguments.program) => failures,
        () = signals.stop.next() => Ok(vec!["it was interrupted".to_owned()]),
    };
    end_all(&mut cluster.nodes, &mut signals).await;
    let failures = failures?;
    if failures.is_empty() {
        temporary.iter_mut().for_each(|directory| directory.disable_cleanup(false));
        note("passed");
        return Ok(Exit::Done);
    }
    failures.iter().for_each(|failure| note(&format!("FAILED: {failure}")));
    note(&format!("the logs of the nodes are in {}", layout.directory.display()));
    Ok(Exit::Failed)
}

fn load(path: &Path) -> Result<ScenarioFile, UsageError> {
    let file = ScenarioFile::load(path).map_err(|error| UsageError(with_causes(&error)))?;
    if let Some((line, fault)) = file.faults().find(|(_line, it)| !faults::PLAYABLE.contains(it)) {
        return Err(UsageError(format!(
            "{}, line {line}: only `chaos run` can play {fault}; real processes can have {}",
            path.display(),
            faults::PLAYABLE.map(|fault| fault.to_string()).join(", ")
        )));
    }
    Ok(file)
}

fn plan(
    file: &ScenarioFile,
    places: &[Place],
    directory: PathBuf,
    base_port: Option<u16>,
) -> anyhow::Result<DevClusterLayout> {
    let (nodes, sites) =
        (u16::try_from(file.topology.nodes)?, 1 + u16::from(file.topology.has_sites));
    let mut layout =
        DevClusterLayout::open(&directory, Some(nodes), base_port.or(Some(0)), Some(sites))?;
    if !layout.is_new {
        let directory = directory.display();
        bail!(UsageError(format!("{directory} has a cluster, and a scenario needs a new one")));
    }
    for (node, place) in layout.nodes.iter_mut().zip(places) {
        node.zone.clone_from(&place.zone);
    }
    let archive = directory.join("archive").display().to_string();
    layout.archive = file.options.has_archive.then_some(archive);
    layout.options = Some(file.options.clone());
    Ok(layout)
}

fn distances(file: &ScenarioFile, places: &[Place], layout: &DevClusterLayout) -> Vec<LinkFault> {
    let nodes = || layout.nodes.iter().map(|node| Party::Node(node.name.clone())).zip(places);
    let mut links = Vec::new();
    for (from, place) in nodes() {
        let to_nodes = nodes().map(|(to, other)| (to, file.topology.one_way_ms(place, other)));
        let to_store = (Party::Store, file.topology.store_latency_ms.clone());
        let all = to_nodes.map(|(to, ms)| (to, ms..=ms)).chain([to_store]);
        for (to, ms) in all.filter(|(_to, ms)| *ms.end() > 0) {
            links.push(LinkFault { from: from.clone(), to, effect: LinkEffect::Delay(ms) });
        }
    }
    links
}

/// Plays the steps, waits for the command, and returns what has failed.
async fn play(
    file: &ScenarioFile,
    player: Player<'_>,
    places: &[Place],
    layout: &DevClusterLayout,
    cluster: &mut StartedCluster,
    program: &[OsString],
) -> anyhow::Result<Vec<String>> {
    if file.topology.has_sites && cluster.invitation.is_none() {
        bail!("the standby did not get ready; the logs are in {}", layout.directory.display());
    }
    let observer = Observer::new(&cluster.nodes, places);
    let played = async {
        observer.wait_for_write().await?;
        let mut command = start_command(program, layout)?;
        let mut steps = Steps::new(player, layout, &mut cluster.nodes, &observer);
        while steps.play_due().await? {
            let ended = command.as_mut().map(Child::try_wait).transpose()?.flatten();
            match ended {
                Some(status) if !status.success() => {
                    return Ok(vec![format!("the command has failed ({status})")]);
                }
                Some(_status) if steps.has_faults_left() => {
                    return Ok(vec![
                        "the command ended before the last fault began; let it run until the file \
                         MAINSTAY_STEPS_DONE exists, or shorten the steps"
                            .to_owned(),
                    ]);
                }
                _ => sleep(steps::POLL).await,
            }
        }
        fs::write(layout.directory.join(STEPS_DONE), "").context("mark the end of the steps")?;
        let (mut failures, faults_us) = steps.finish();
        match observer.conclude(&faults_us).await {
            Ok(measured) => {
                note(&comparison(&file.bounds, &[&measured]));
                failures.extend(observer::loss(&measured, file.topology.has_sites));
                failures.extend(unmet_bounds(&file.bounds, &measured));
            }
            Err(error) => failures.push(error.to_string()),
        }
        if let Some(command) = &mut command {
            let status = command.wait().await.context("wait for the command")?;
            failures
                .extend((!status.success()).then(|| format!("the command has failed ({status})")));
        }
        anyhow::Ok(failures)
    };
    let mut failures = tokio::select! {
        failures = played => failures?,
        error = observer.run() => return Err(error),
    };
    failures.extend(observer.violations());
    Ok(failures)
}

fn start_command(program: &[OsString], layout: &DevClusterLayout) -> anyhow::Result<Option<Child>> {
    let Some((name, arguments)) = program.split_first() else { return Ok(None) };
    let urls = layout.nodes.iter().filter(|node| !node.is_witness).map(|node| layout.url(node));
    let urls = urls.collect::<Vec<_>>().join(",");
    let mut command = Command::new(name);
    command
        .args(arguments)
        .envs([("MAINSTAY_ENDPOINTS", &urls), ("ETCDCTL_ENDPOINTS", &urls)])
        .env("MAINSTAY_STEPS_DONE", layout.directory.join(STEPS_DONE))
        .kill_on_drop(true);
    if let Some(certificates) = &layout.certificates {
        command.envs(["MAINSTAY_CACERT", "ETCDCTL_CACERT"].map(|it| (it, &certificates.authority)));
    }
    mainstay_process::die_with_parent(&mut command);
    let refuse = |error| UsageError(format!("{} cannot be started: {error}", name.display()));
    Ok(Some(command.spawn().map_err(refuse)?))
}
