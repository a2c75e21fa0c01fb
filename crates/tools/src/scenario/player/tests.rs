//! Tests of when the player begins and ends faults, and on which nodes.

use std::path::Path;

use super::*;

/// Node 1 leads unless it is killed, and then a write is acknowledged every 100 ms.
#[derive(Default)]
struct FakeCluster {
    now_ms: u64,
    killed: Vec<u32>,
    acknowledged: u64,
}

impl ClusterView for FakeCluster {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn primary(&self) -> u32 {
        0
    }

    fn leader(&self) -> Option<u32> {
        self.is_up(1).then_some(1)
    }

    fn is_up(&self, node: u32) -> bool {
        !self.killed.contains(&node)
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged
    }
}

/// A line for each action, and one for the end.
fn play(text: &str) -> Vec<String> {
    let file = ScenarioFile::parse(text, Path::new("my.toml")).expect("is valid");
    let mut player = Player::new(&file, 1, None);
    let (mut cluster, mut lines) = (FakeCluster::default(), Vec::new());
    loop {
        while let Some(action) = player.poll(&cluster) {
            let what = match action {
                Action::Begin(Injection { fault, nodes, .. }) => {
                    cluster.killed.extend(nodes.iter().filter(|_node| fault == Fault::Kill));
                    format!("{fault} {nodes:?}")
                }
                Action::End(Injection { fault, nodes, .. }) => {
                    for node in nodes.iter().filter(|_node| fault == Fault::Kill) {
                        let at = cluster.killed.iter().position(|killed| killed == node);
                        cluster.killed.remove(at.expect("it was killed"));
                    }
                    format!("end of {fault}")
                }
                Action::NoEffect(missed) => missed.to_string(),
                Action::NoWrites(what) => what,
            };
            lines.push(format!("{} {what}", cluster.now_ms));
        }
        if player.is_over(cluster.now_ms) {
            assert!(!player.has_faults_left());
            lines.push(format!("{} over", cluster.now_ms));
            return lines;
        }
        cluster.now_ms += 100;
        cluster.acknowledged += u64::from(cluster.leader().is_some());
        assert!(cluster.now_ms < 200_000, "{lines:?}");
    }
}

#[test]
fn steps_with_at_overlap_and_a_step_with_after_waits_for_them() {
    let steps = "step = [
        { at = '1s', fault = 'pause', on = 'node 0', for = '2s' },
        { at = '2s', fault = 'partition', on = ['same', 'leader'], for = '500ms', writes = 15 },
        { after = '1s', fault = 'client-delay', for = '100ms', repeat = 2 },
    ]";
    let wanted = [
        "1000 pause [0]",
        "2000 partition [0, 1]",
        "3000 end of pause",
        "3500 end of partition",
        "4500 client-delay [0, 1, 2]",
        "4600 end of client-delay",
        "5600 client-delay [0, 1, 2]",
        "5700 end of client-delay",
        "5700 over",
    ];
    assert_eq!(play(steps), wanted);
}

#[test]
fn each_round_counts_its_times_anew() {
    let lines =
        play("rounds = 2\nstep = [{ at = '1s', fault = 'kill', on = 'leader', for = '1s' }]");
    let wanted = ["1000 kill [1]", "2000 end of kill", "3000 kill [1]", "4000 end of kill"];
    assert_eq!(lines[..4], wanted);
}

#[test]
fn a_step_fails_without_a_leader_or_its_writes_and_a_fault_without_an_end_is_ended_last() {
    let steps = "step = [
        { fault = 'kill', on = 'leader' },
        { fault = 'pause', on = 'leader', for = '1s' },
        { writes = 2 },
    ]";
    let wanted = [
        "0 kill [1]",
        "30000 pause in line 3 had no effect: there is no leader",
        "60000 the step in line 4 lacks 2 writes after 30 s",
        "80000 end of kill",
        "80000 over",
    ];
    assert_eq!(play(steps), wanted);
}

#[test]
fn a_fault_has_no_effect_in_no_time_or_on_a_node_that_another_one_keeps_down() {
    let steps = "step = [
        { fault = 'kill', on = 'node 0', for = '2s' },
        { at = '0s', fault = 'partition', on = 'same', for = '1s' },
        { at = '1s', fault = 'delay', on = 'same', for = '2s' },
        { fault = 'hold', on = 'leader', for = '0s' },
        { fault = 'kill', on = 'n1', for = '2s' },
        { at = '3s', fault = 'kill', on = 'n1', for = '1s' },
        { at = '4s', fault = 'kill', on = 'n1', for = '2s' },
    ]";
    let failures: Vec<_> = play(steps).into_iter().filter(|it| it.contains("no effect")).collect();
    let why = "had no effect: none of its nodes runs while it lasts";
    assert_eq!(
        failures,
        ["1000 partition in line 3", "3000 hold in line 5", "4000 kill in line 7"]
            .map(|step| format!("{step} {why}"))
    );
}

#[test]
fn a_site_is_lost_with_the_node_of_the_witness_in_its_zone() {
    let text = "step = [
        { fault = 'hold', on = 'primary', for = '0s' },
        { fault = 'hold', on = 'standby', for = '0s' },
        { fault = 'hold', on = 'witness', for = '0s' },
        { fault = 'hold', on = ['follower', 'follower'], for = '0s' },
    ]
    topology.sites = { primary = 'a', standby = 'b', witness = 'c' }";
    let begun: Vec<_> = play(text).into_iter().filter(|line| line.contains('[')).collect();
    let wanted = ["[0, 1, 2, 6]", "[3, 4, 5, 7]", "[6, 7, 8]", "[0, 2]"];
    assert_eq!(begun, wanted.map(|nodes| format!("0 hold {nodes}")));
}

#[test]
fn all_random_faults_begin_and_end() {
    let lines = play("[random]\nkinds = ['kill']\ncount = 20\nevery = '100ms'\nfor = '1s'");
    let count = |word: &str| lines.iter().filter(|line| line.contains(word)).count();
    assert_eq!((count("kill ["), count("end of kill")), (20, 20));
    assert_eq!(play(""), ["20000 over"]);
}
