//! The part of a summary that says what the runs of a scenario file have tried, and what they have not.

use std::collections::BTreeSet;

use mainstay_tools::scenario::{ClientMix, Place, SYSTEMATIC_SEEDS, ScenarioFile, Target};

use crate::{
    report::counted,
    run::{Choices, Strike},
};

/// Longer files get a line for this many steps; `--json` has all.
const STEPS_MAX: usize = 20;

/// The lines for the runs of one file.
pub(super) fn lines(file: &ScenarioFile, runs: &[&Choices]) -> Vec<String> {
    let places = file.topology.places();
    let leaders: Vec<BTreeSet<_>> =
        runs.iter().map(|run| run.first_leaders.iter().collect()).collect();
    let mixes = ClientMix::NAMES.iter().filter_map(|(name, mix)| {
        let count = runs.iter().filter(|run| run.mix == *mix).count();
        (count > 0).then(|| format!("{name} in {}", counted(count as u64, "run")))
    });
    let mut rows = vec![
        ("first leader".to_owned(), tally(&places, &leaders)),
        ("client mix".to_owned(), mixes.collect::<Vec<_>>().join("; ")),
    ];
    for (index, step) in file.steps.iter().enumerate().take(STEPS_MAX) {
        for fault in step.faults.chunk_by(PartialEq::eq).map(|equal| equal[0]) {
            let is_own =
                |strike: &Strike| strike.step == Some(index) && strike.fault == fault.name();
            rows.push((
                format!("line {}, {fault}", step.line),
                tally(&places, &struck(runs, is_own)),
            ));
        }
    }
    if let Some(random) = &file.random {
        let nodes = struck(runs, |strike| strike.step.is_none());
        rows.push((format!("line {}, random", random.line), tally(&places, &nodes)));
    }
    let mut lines = vec!["  covered:".to_owned()];
    lines.extend(rows.iter().map(|(what, counts)| format!("    {what:<27} {counts}")));
    if file.steps.len() > STEPS_MAX {
        lines.push(format!("    --json has the other {} steps", file.steps.len() - STEPS_MAX));
    }
    lines.extend(untried(file, &places, runs));
    lines
}

/// For each run, the nodes of the selected strikes.
fn struck<'a>(
    runs: &[&'a Choices],
    is_selected: impl Fn(&Strike) -> bool,
) -> Vec<BTreeSet<&'a String>> {
    let nodes = |run: &&'a Choices| {
        let strikes = run.strikes.iter().filter(|strike| is_selected(strike));
        strikes.flat_map(|strike| &strike.nodes).collect()
    };
    runs.iter().map(nodes).collect()
}

/// In how many of the runs each zone and each node occurs.
fn tally(places: &[Place], runs: &[BTreeSet<&String>]) -> String {
    let runs_with = |nodes: &[&Place]| {
        runs.iter().filter(|run| nodes.iter().any(|node| run.contains(&node.name))).count() as u64
    };
    let mut groups: Vec<Vec<&Place>> = Vec::new();
    for place in places.iter().filter(|place| runs_with(&[place]) > 0) {
        match groups.iter_mut().find(|group| !place.zone.is_empty() && group[0].zone == place.zone)
        {
            Some(group) => group.push(place),
            None => groups.push(vec![place]),
        }
    }
    let describe = |group: &Vec<&Place>| {
        let (Place { name, zone, .. }, count) = (group[0], runs_with(group));
        let node = |place: &&Place| match runs_with(&[place]) {
            own if own == count => place.name.clone(),
            own => format!("{} in {own}", place.name),
        };
        let (runs, nodes) = (counted(count, "run"), group.iter().map(node).collect::<Vec<_>>());
        if zone.is_empty() {
            format!("{name} in {runs}")
        } else {
            format!("{zone} in {runs} ({})", nodes.join(", "))
        }
    };
    if groups.is_empty() {
        return "IN NO RUN".to_owned();
    }
    groups.iter().map(describe).collect::<Vec<_>>().join("; ")
}

/// The zones that a step could have struck with another leader or another choice, and never has.
fn untried_zones(file: &ScenarioFile, places: &[Place], runs: &[&Choices]) -> Vec<String> {
    let (topology, mut cases) = (&file.topology, Vec::new());
    let leaders = file.leader_groups().concat().concat();
    if topology.has_sites || leaders.len() < places.len() {
        return cases;
    }
    let varies = |target: &Target| {
        matches!(target, Target::Leader | Target::ZoneOfLeader | Target::Follower | Target::Random)
    };
    for (index, step) in file.steps.iter().enumerate().take(STEPS_MAX) {
        let nodes: BTreeSet<_> =
            struck(runs, |strike| strike.step == Some(index)).into_iter().flatten().collect();
        let is_spared = |zone: &&String| {
            !places.iter().any(|place| place.zone == **zone && nodes.contains(&place.name))
        };
        let spared: Vec<_> =
            topology.zones.iter().map(|(zone, _nodes)| zone).filter(is_spared).cloned().collect();
        if step.on.iter().any(varies) && !spared.is_empty() {
            cases.push(format!("line {} in {}", step.line, spared.join(" or ")));
        }
    }
    cases
}

/// Names the distinct first leaders, the client mixes and the zones that no run had.
fn untried(file: &ScenarioFile, places: &[Place], runs: &[&Choices]) -> Option<String> {
    let mut cases = Vec::new();
    for group in file.leader_groups().into_iter().flatten() {
        let names: Vec<_> = group.iter().map(|node| places[*node as usize].name.clone()).collect();
        if !runs.iter().flat_map(|run| &run.first_leaders).any(|leader| names.contains(leader)) {
            cases.push(format!("{} as the first leader", names.join(" or ")));
        }
    }
    for (name, mix) in ClientMix::NAMES.iter().filter(|_mix| file.workload.mix.is_none()) {
        if runs.iter().all(|run| run.mix != *mix) {
            cases.push(format!("the {name} client mix"));
        }
    }
    cases.extend(untried_zones(file, places, runs));
    let advice = if (runs.len() as u64) < SYSTEMATIC_SEEDS {
        format!("Run --seeds 1..{SYSTEMATIC_SEEDS} to cover these")
    } else {
        "Run more seeds, or name the zone in the step".to_owned()
    };
    (!cases.is_empty()).then(|| format!("  not tried: {}. {advice}", cases.join("; ")))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_summary_counts_zones_and_nodes_and_names_what_no_run_has_tried() {
        let text = "topology.zones = { office = 1, dc = 2 }
            step = [{ fault = ['kill', 'delay'], on = 'zone of leader', for = '1s' }]";
        let file = ScenarioFile::parse(text, Path::new("my.toml")).expect("is valid");
        let run = |leader: &str, mix| {
            let nodes = vec!["n2".to_owned(), "n3".to_owned()];
            let strike = Strike { step: Some(0), line: 2, fault: "kill".to_owned(), nodes };
            Choices { first_leaders: vec![leader.to_owned()], mix, strikes: [strike].into() }
        };
        assert_eq!(
            lines(&file, &[&run("n2", ClientMix::Default), &run("n3", ClientMix::Plain)]),
            [
                "  covered:",
                "    first leader                dc in 2 runs (n2 in 1, n3 in 1)",
                "    client mix                  default in 1 run; plain in 1 run",
                "    line 2, kill                dc in 2 runs (n2, n3)",
                "    line 2, delay               IN NO RUN",
                "  not tried: n1 as the first leader; the varied client mix; line 2 in office. Run --seeds 1..10 to cover these",
            ]
        );
    }
}
