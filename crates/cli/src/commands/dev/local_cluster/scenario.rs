//! `mainstay dev --scenario FILE -- COMMAND`: plays a scenario on real processes, beside a command.
//!
//! [`steps`] injects the faults, while [`observer`] measures and checks the cluster as its clients do.
//! All output goes to standard error, so that standard output is the command's.

mod call_counter;
mod command;
mod http_messages;
mod observer;
mod relay;
mod steps;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail};
use mainstay_node::fault_injection::{LinkEffect, LinkFault, Party};
use mainstay_tools::scenario::{
    Place, Player, ScenarioFile, Topology, Variation, comparison, unmet_bounds,
};
use mainstay_world::{Instant, random_u64, sleep};

use self::{command::UserCommand, observer::Observer, steps::Steps};
use super::{
    DevArguments, DevSignals, end_all, faults,
    layout::{self, DevClusterLayout},
    prepare, start_nodes,
};
use crate::{
    exit::{Exit, UsageError},
    output::{Output, stdio::note},
};

pub(super) async fn run(
    path: &Path,
    arguments: &DevArguments,
    output: Output,
) -> anyhow::Result<Exit> {
    let file = load(path)?;
    arguments.program.first().map(|program| command::check(program)).transpose()?;
    file.remarks().iter().for_each(|remark| note(remark));
    if file.topology.latency_ms != Topology::default().latency_ms {
        note("only `chaos run` uses latency; round_trips delays real processes, too");
    }
    let mut signals = DevSignals::new()?;
    let is_temporary = arguments.data_dir == Path::new(layout::DIRECTORY);
    let temporary = is_temporary.then(|| tempfile::tempdir().context("create a directory"));
    let mut temporary = temporary.transpose()?;
    let directory = temporary.as_ref().map_or(&*arguments.data_dir, |it| it.path());
    let places = file.topology.places();
    let mut layout = plan(&file, &places, std::path::absolute(directory)?, arguments.base_port)?;
    let seed = arguments.seed.unwrap_or_else(|| random_u64() % 1_000_000);
    let variation = Variation::new(&file, seed);
    layout.first_leaders =
        variation.first_leaders.iter().map(|node| places[*node as usize].name.clone()).collect();
    let _lock = prepare(&mut layout, arguments.tls)?;
    if !arguments.program.is_empty() {
        layout.hide_nodes()?;
    }
    let calls = relay::listen(&layout).await?;
    faults::reset(&layout, distances(&file, &places, &layout))?;
    // Messages name the logs, so they stay unless all goes well.
    temporary.iter_mut().for_each(|directory| directory.disable_cleanup(true));
    let Some(mut cluster) = start_nodes(&layout, None, &mut signals).await? else {
        return Ok(Exit::Failed);
    };
    let nodes = file.topology.layout();
    note(&format!("playing {} with --seed {seed} on {nodes}", path.display()));
    let leads = |name: &&String| cluster.leaders.iter().flatten().any(|it| it.name == **name);
    if let Some(name) = layout.first_leaders.iter().find(|name| !leads(name)) {
        end_all(&mut cluster.nodes, &mut signals).await;
        bail!(
            "{name} did not become the first leader; the logs are in {}",
            layout.directory.display()
        );
    }
    note(&format!("{} leads first", layout.first_leaders[0]));
    if file.topology.has_sites && cluster.invitation.is_none() {
        end_all(&mut cluster.nodes, &mut signals).await;
        bail!("the standby did not get ready; the logs are in {}", layout.directory.display());
    }
    let observer = Observer::new(&cluster.nodes, &places, &file);
    let mut command = None;
    let played = async {
        observer.wait_for_write().await?;
        if arguments.program.is_empty() {
            // A command sets the moment itself, by its first call.
            sleep(Duration::from_millis(variation.start_delay_ms)).await;
        } else {
            let started = UserCommand::start(&arguments.program, &layout, calls, output)?;
            if let Some(failure) =
                command.insert(started).first_call(arguments.start_timeout).await?
            {
                return Ok(vec![failure]);
            }
        }
        let steps = Steps::new(
            &file,
            Player::new(&file, seed, variation.case),
            &layout,
            &mut cluster.nodes,
            &observer,
        );
        play(&file, &layout, steps, &observer, command.as_mut()).await
    };
    let failures = tokio::select! {
        failures = played => failures,
        error = observer.run() => Err(error),
        _signal = signals.stop.next() => Ok(vec!["it was interrupted".to_owned()]),
    };
    if let Some(command) = &mut command {
        command.stop().await;
    }
    end_all(&mut cluster.nodes, &mut signals).await;
    let failures = [failures?, observer.violations()].concat();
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
    let file = ScenarioFile::load(path).map_err(UsageError::of)?;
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
    // The witness of sites of one node has one, too.
    layout.nodes.retain(|node| places.iter().any(|place| place.name == node.name));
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
    layout: &DevClusterLayout,
    mut steps: Steps<'_>,
    observer: &Observer,
    mut command: Option<&mut UserCommand>,
) -> anyhow::Result<Vec<String>> {
    let began = Instant::now();
    // The canary's leases make a primary site archive its writes early, which would hide most of the RPO.
    observer.set_canary_paused(file.topology.has_sites && file.options.is("failover", "on"));
    while steps.play_due().await? {
        let Some(command) = &mut command else {
            sleep(steps::POLL).await;
            continue;
        };
        let Some(code) = command.poll().await? else { continue };
        let too_early = "the command ended before the last fault began; let it run until the file \
             MAINSTAY_STEPS_DONE exists, or shorten the steps";
        if let Some(failure) =
            command::failure(code).or(steps.has_faults_left().then(|| too_early.to_owned()))
        {
            command.report_calls(&steps.finish().1);
            return Ok(vec![failure]);
        }
        sleep(steps::POLL).await;
    }
    observer.set_canary_paused(false);
    let recovered = observer.wait_for_recovery().await;
    // Without a recovery, too, so that the command ends.
    fs::write(layout.directory.join(command::STEPS_DONE), "")
        .context("mark the end of the steps")?;
    let (mut failures, faults) = steps.finish();
    let periods: Vec<_> = faults.iter().map(|fault| fault.period(observer)).collect();
    let (measured, unchecked) = observer.conclude(began, &periods, recovered).await;
    note(&comparison(&file.bounds, &[&measured]));
    failures.extend(unchecked);
    failures.extend(observer::loss(&measured, file.topology.has_sites));
    failures.extend(unmet_bounds(&file.bounds, &measured).into_iter().map(|(_measure, what)| what));
    if let Some(command) = command {
        failures.extend(command::failure(command.wait().await?));
        failures.extend(command.report_calls(&faults));
    }
    Ok(failures)
}
