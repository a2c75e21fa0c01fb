//! Tests that ten seeds fail exactly those generated layouts whose steps can cost them their quorum,
//! and that the order of a file's entries changes no run.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use mainstay_chaos::{
    report::RunJson,
    run::RunPlan,
    scenarios::{AnyScenario, FileScenario},
};
use mainstay_tools::scenario::ScenarioFile;
use mainstay_world::Rng;

use crate::{execute, on_all_cores};

/// Nodes in zones, and steps that all begin at the same moment.
#[derive(Debug, Clone)]
struct Layout {
    zones: Vec<(String, usize)>,
    /// The fault and the targets of each step.
    steps: Vec<(&'static str, Vec<String>)>,
}

impl Layout {
    fn any(rng: &mut Rng) -> Self {
        let mut zones: Vec<_> = (0..2 + rng.index(3)).map(|zone| (format!("z{zone}"), 1)).collect();
        for _node in zones.len()..*rng.pick(&[3, 4, 5, 5, 5, 6, 7]) {
            let zone = rng.index(zones.len());
            zones[zone].1 += 1;
        }
        let mut targets =
            vec!["follower".to_owned(), "random".to_owned(), format!("n{}", 1 + rng.index(3))];
        targets.push(rng.pick(&zones).0.clone());
        // After the first step, the leader might be any node that is left.
        let of_leader = ["leader", "zone of leader", "zone of leader"].map(str::to_owned);
        let first_targets = [&targets[..], &of_leader].concat();
        let faults = ["kill", "power-loss", "pause"];
        let mut steps = vec![(*rng.pick(&faults), vec![rng.pick(&first_targets).clone()])];
        match rng.below(4) {
            0 => steps[0].1.push(rng.pick(&targets).clone()),
            1 => steps.push((*rng.pick(&faults), vec![rng.pick(&targets).clone()])),
            _ => {}
        }
        Self { zones, steps }
    }

    fn file(&self) -> ScenarioFile {
        let zones: Vec<_> =
            self.zones.iter().map(|(zone, nodes)| format!("{zone} = {nodes}")).collect();
        let mut text =
            format!("topology.zones = {{ {} }}\nexpect.write_pause = '2500ms'\n", zones.join(", "));
        for (fault, on) in &self.steps {
            text.push_str(&format!(
                "[[step]]\nat = '500ms'\nfault = '{fault}'\non = {on:?}\nfor = '1s..3s'\n"
            ));
        }
        ScenarioFile::parse(&text, Path::new("layout.toml")).expect(&text)
    }

    /// Tries every leader. A follower or a random node can always be one that nothing else strikes.
    fn can_lose_its_quorum(&self) -> bool {
        let zone_of: Vec<&String> =
            self.zones.iter().flat_map(|(zone, nodes)| vec![zone; *nodes]).collect();
        let targets: Vec<&String> = self.steps.iter().flat_map(|(_fault, on)| on).collect();
        let free_choices =
            targets.iter().filter(|on| ["follower", "random"].contains(&on.as_str())).count();
        (0..zone_of.len()).any(|leader| {
            let is_struck = |node: &usize| {
                targets.iter().any(|on| match on.as_str() {
                    "leader" => *node == leader,
                    "zone of leader" => zone_of[*node] == zone_of[leader],
                    name => name == zone_of[*node] || name == format!("n{}", node + 1),
                })
            };
            let struck: BTreeSet<usize> = (0..zone_of.len()).filter(is_struck).collect();
            2 * (struck.len() + free_choices) >= zone_of.len()
        })
    }

    fn run(&self, seed: u64) -> RunJson {
        let file = FileScenario { name: "layout".to_owned(), path: None, file: self.file() };
        execute(&RunPlan {
            scenario: AnyScenario::File(Arc::new(file)),
            seed,
            planted: None,
            log: false,
        })
    }

    /// The violations of the first of ten seeds that has any.
    fn first_failure(&self) -> Option<(u64, Vec<String>)> {
        let mut runs = (1..=10).map(|seed| (seed, self.run(seed).violations));
        runs.find(|(_seed, violations)| !violations.is_empty())
    }
}

fn assert_right_verdicts(count: usize, seed: u64) {
    let mut rng = Rng::new(seed);
    // A file with a warning has a step without an effect, which fails it for another reason.
    let layouts = std::iter::repeat_with(|| Layout::any(&mut rng))
        .filter(|layout| layout.file().warnings.is_empty());
    let layouts: Vec<_> = layouts.take(count).collect();
    let fatal = layouts.iter().filter(|layout| layout.can_lose_its_quorum()).count();
    assert!((1..count).contains(&fatal), "{fatal} of {count} layouts can lose their quorum");
    let wrong = on_all_cores(layouts, |layout| {
        let failure = layout.first_failure();
        let is_right = match &failure {
            Some((_seed, violations)) => {
                layout.can_lose_its_quorum()
                    && violations.iter().all(|text| text.contains("write_pause is"))
            }
            None => !layout.can_lose_its_quorum(),
        };
        (!is_right).then(|| format!("{}{failure:?}", layout.file()))
    });
    let wrong: Vec<_> = wrong.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{} of {count} are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
#[ignore = "second tier"]
fn of_six_layouts_exactly_those_fail_that_can_lose_their_quorum() {
    assert_right_verdicts(6, 1);
}

#[test]
#[ignore = "second tier"]
fn reordering_the_zones_and_the_targets_of_a_file_gives_the_same_run() {
    on_all_cores((1..=6).collect(), |seed| {
        let mut rng = Rng::new(seed);
        let mut layout = Layout::any(&mut rng);
        // The name of a node depends on the order, and a later leader on everything that came before.
        layout.steps = vec![
            ("kill", vec!["leader".to_owned(), "random".to_owned()]),
            ("pause", vec!["zone of leader".to_owned()]),
        ];
        let mut reordered = layout.clone();
        reordered.zones.rotate_left(1 + rng.index(layout.zones.len() - 1));
        reordered.steps[0].1.reverse();
        let [one, other] = [&layout, &reordered].map(|layout| layout.run(seed));
        assert_eq!(
            (one.trace_hash, one.measurements),
            (other.trace_hash, other.measurements),
            "{layout:?}"
        );
    });
}

mod long_run {
    #[test]
    #[ignore = "long run"]
    fn of_20_layouts_exactly_those_fail_that_can_lose_their_quorum() {
        // The long run repeats this test with fresh seeds.
        let seed = std::env::var("MAINSTAY_LAYOUT_SEED");
        super::assert_right_verdicts(20, seed.map_or(1, |text| text.parse().expect("is a number")));
    }
}
