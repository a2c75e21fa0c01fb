//! Tests that the first seeds cover the distinct cases, whatever the order of a file's entries.

use std::{collections::BTreeSet, path::Path};

use super::*;
use crate::scenario::{fault::Fault, player::Action, rehearsal::rehearse};

fn parse(text: &str) -> ScenarioFile {
    ScenarioFile::parse(text, Path::new("my.toml")).expect(text)
}

fn first_seeds(file: &ScenarioFile) -> impl Iterator<Item = Variation> {
    (1..=SYSTEMATIC_SEEDS).map(|seed| Variation::new(file, seed))
}

fn first_leaders(text: &str, cluster: usize) -> Vec<String> {
    let file = parse(text);
    let places = file.topology.places();
    let name =
        |variation: Variation| places[variation.first_leaders[cluster] as usize].name.clone();
    first_seeds(&file).map(name).collect()
}

/// Two to five zones with at most nine nodes, as entries of a file.
fn any_zones(rng: &mut Rng) -> Vec<String> {
    let mut sizes = vec![1; 2 + rng.index(4)];
    for _node in 0..rng.index(10 - sizes.len()) {
        let zone = rng.index(sizes.len());
        sizes[zone] += 1;
    }
    sizes.iter().enumerate().map(|(zone, size)| format!("z{zone} = {size}")).collect()
}

/// What a seed does, with zones and positions in them in place of node numbers.
fn story(file: &ScenarioFile, seed: u64) -> Vec<String> {
    let places = file.topology.places();
    let describe = |node: &u32| {
        let zone = &places[*node as usize].zone;
        let earlier = places[..*node as usize].iter().filter(|place| place.zone == *zone);
        format!("{zone}/{}", earlier.count())
    };
    let variation = Variation::new(file, seed);
    let actions = rehearse(file, seed).0.into_iter().map(|(at_ms, action)| match action {
        Action::Begin(fault) | Action::End(fault) => {
            let nodes: BTreeSet<_> = fault.nodes.iter().map(describe).collect();
            format!("{at_ms} {} {:?} {nodes:?}", fault.fault, fault.by)
        }
        other => format!("{at_ms} {other:?}"),
    });
    let start = format!("{:?} {}", variation.workload, variation.start_delay_ms);
    [describe(&variation.first_leaders[0]), start].into_iter().chain(actions).collect()
}

#[test]
fn the_largest_zone_leads_first_and_then_the_zones_and_their_nodes_take_turns() {
    let leaders = first_leaders("topology.zones = { office = 1, dc = 2 }", 0);
    assert_eq!(leaders[..4], ["n2", "n1", "n3", "n1"]);
    assert_eq!(first_leaders("", 0)[..4], ["n1", "n2", "n3", "n1"]);
}

#[test]
fn every_node_that_a_step_names_leads_within_ten_seeds_and_so_does_one_that_none_names() {
    let text = "topology.zones = { a = 5, b = 1, c = 1, d = 1, e = 1 }
        step = [{ fault = 'kill', on = ['n2', 'n5'], for = '1s' }]";
    let leaders: BTreeSet<_> = first_leaders(text, 0).into_iter().collect();
    assert_eq!(Vec::from_iter(leaders), ["n1", "n2", "n5", "n6", "n7", "n8", "n9"]);
}

#[test]
fn a_given_first_leader_and_a_preferred_zone_limit_the_choice() {
    let zones = "topology.zones = { a = 2, b = 2, c = 1 }\n";
    let leaders = |rest: &str| first_leaders(&format!("{zones}{rest}"), 0)[..3].join(" ");
    assert_eq!(leaders("topology.first_leader = 'n5'"), "n5 n5 n5");
    assert_eq!(leaders("options.preferred_zone = 'b'"), "n3 n4 n3");
}

#[test]
fn with_two_sites_every_node_of_the_witness_leads_at_each_worst_moment() {
    let file = parse("topology.sites = { primary = 'x', standby = 'y', witness = 'z' }");
    for moment in [WorstMoment::BeforeUpload, WorstMoment::AfterRenewal] {
        let aimed = first_seeds(&file).filter(|variation| variation.worst_moment == Some(moment));
        let leaders: BTreeSet<_> = aimed.map(|variation| variation.first_leaders[2]).collect();
        assert_eq!(Vec::from_iter(leaders), [6, 7, 8], "{moment:?}");
    }
    let first = Variation::new(&file, 1);
    assert!(first.worst_moment == Some(WorstMoment::BeforeUpload) && first.workload.is_plain());
}

#[test]
fn the_seeds_that_aim_at_the_rto_have_a_slow_takeover_unless_the_file_decides() {
    let slow_seeds = |more: &str| {
        let sites = "topology.sites = { primary = 'x', standby = 'y', witness = 'z' }";
        let file = parse(&format!("{sites}\n{more}"));
        (1..=10).filter(|seed| Variation::new(&file, *seed).has_slow_takeover).collect::<Vec<_>>()
    };
    assert_eq!(slow_seeds(""), [2, 4, 9]);
    assert_eq!(slow_seeds("simulation.start_delay = '1s'"), [2, 4, 9]);
    assert_eq!(slow_seeds("simulation.slow_takeover = true").len(), 10);
    assert!(slow_seeds("simulation.slow_takeover = false").is_empty());
}

#[test]
fn the_mixes_take_turns_and_keep_what_the_file_sets() {
    let leases = |text: &str| -> Vec<u32> {
        first_seeds(&parse(text)).map(|variation| variation.workload.leases).collect()
    };
    assert_eq!(leases("")[..2], [2, 0]);
    assert_eq!(leases("workload.leases = 2"), [2; 10]);
    assert_eq!(leases("workload.mix = 'plain'"), [0; 10]);
}

#[test]
fn ten_seeds_begin_the_steps_in_every_fifth_of_each_period() {
    let file = parse("");
    for period_ms in [50, 250, 500, 1_000, 2_000, 3_000] {
        let fifth = |variation: Variation| variation.start_delay_ms % period_ms * 5 / period_ms;
        let fifths: BTreeSet<_> = first_seeds(&file).map(fifth).collect();
        assert_eq!(fifths.len(), 5, "{period_ms} ms");
    }
}

#[test]
fn ten_seeds_strike_every_zone_and_play_every_fault_and_both_ends_of_a_range() {
    let mut rng = Rng::new(1);
    for _layout in 0..200 {
        let zones = any_zones(&mut rng).join(", ");
        let on = rng.pick(&["leader", "zone of leader", "follower", "random"]);
        let file = parse(&format!(
            "topology.zones = {{ {zones} }}
            step = [{{ fault = ['delay', 'kill', 'pause'], on = '{on}', for = '1s..9s' }}]"
        ));
        let places = file.topology.places();
        let (mut struck, mut faults, mut ends_ms) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (at_ms, action) in (1..=SYSTEMATIC_SEEDS).flat_map(|seed| rehearse(&file, seed).0) {
            let Action::End(ended) = action else { continue };
            struck.extend(ended.nodes.iter().map(|node| &places[*node as usize].zone));
            faults.insert(ended.fault);
            ends_ms.push(at_ms);
        }
        assert_eq!(struck.len(), file.topology.zones.len(), "{file}");
        assert_eq!(faults, [Fault::Delay, Fault::Kill, Fault::Pause].into(), "{file}");
        assert!(ends_ms.contains(&1_000) && ends_ms.contains(&9_000), "{file}");
    }
}

#[test]
fn a_step_with_a_range_of_starts_overlaps_first_with_the_next_step_and_then_with_the_previous_one()
{
    let file = parse(
        "step = [
            { at = '0s', fault = 'kill', on = 'n1', for = '1s..4s' },
            { at = '1s..9s', fault = 'kill', on = 'n2', for = '1s..3s' },
            { at = '10s..12s', fault = 'kill', on = 'n3', for = '3s' },
        ]",
    );
    let times_s =
        |seed| Vec::from_iter(rehearse(&file, seed).0.iter().map(|(ms, _action)| ms / 1_000));
    assert_eq!(times_s(1), [0, 4, 9, 10, 12, 13]);
    assert_eq!(times_s(4), [0, 1, 4, 4, 10, 13]);
}

#[test]
fn the_order_of_zones_faults_and_targets_changes_nothing_that_a_seed_does() {
    let mut rng = Rng::new(2);
    for _file in 0..200 {
        let mut lists = vec![any_zones(&mut rng)];
        for _step in 0..3 {
            let mut some_of = |words: &[&str]| -> Vec<String> {
                (0..=rng.index(3)).map(|_word| format!("'{}'", rng.pick(words))).collect()
            };
            lists.push(some_of(&["kill", "pause", "partition", "clock-jump", "packet-loss"]));
            lists.push(some_of(&["leader", "follower", "random", "zone of leader", "z0", "z1"]));
        }
        let file = |lists: &[Vec<String>]| {
            let steps = lists[1..].chunks(2).map(|step| {
                let (faults, on) = (step[0].join(", "), step[1].join(", "));
                format!("{{ at = '1s..3s', fault = [{faults}], on = [{on}], for = '1s..4s' }}")
            });
            let (zones, steps) = (lists[0].join(", "), steps.collect::<Vec<_>>().join(", "));
            parse(&format!("topology.zones = {{ {zones} }}\nstep = [{steps}]"))
        };
        let original = file(&lists);
        lists.iter_mut().for_each(|list| rng.shuffle(list));
        let (shuffled, late_seed) = (file(&lists), rng.next_u64());
        assert_eq!(original.warnings, shuffled.warnings);
        for seed in (1..=SYSTEMATIC_SEEDS).chain([late_seed]) {
            assert_eq!(story(&original, seed), story(&shuffled, seed), "{original}{shuffled}");
        }
    }
}
