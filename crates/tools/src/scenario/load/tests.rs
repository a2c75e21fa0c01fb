//! Tests of what a scenario file may contain, and of the errors for everything else.

use std::{assert_matches, fs};

use mainstay_world::{Rng, with_causes};

use super::*;
use crate::scenario::measure::Measure;

const FULL: &str = r#"
summary = "a \"zone\" is lost"
rounds = 2
[options]
profile = "wan"
preferred_zone = "eu-west"
protection = { client_rate = 100 }
[topology]
zones = { fra = 2, eu-west = 2, lon = 1 }
round_trips = { fra-eu-west = "8ms", lon-fra = "15ms", eu-west-lon = "0.5ms" }
latency = "1ms..3ms"
first_leader = ["lon", "n1"]
[workload]
api = "etcd"
mix = "plain"
leases = 2
locks = 2
stale_reads = "30%"
value_size = "1KiB"
[simulation]
snapshot_after = "8KiB"
task_delays = true
start_delay = "250ms"
slow_takeover = false
sync_times = { n2 = "5ms..9ms" }
[[step]]
at = "5s"
fault = "power-loss"
on = "zone of leader"
for = "10s..20s"
[[step]]
after = "1s"
fault = "clock-rate"
on = ["same", "node 4", "fra"]
by = "-2.5%..10%"
writes = 5
repeat = 3
[random]
kinds = ["partition", "pause"]
count = 8
[expect]
write_pause = "4s"
lost_writes = 0
"#;

const SITES: &str = "[topology]\nsites = { primary = 'a', standby = 'b', witness = 'c' }\n";

fn parse(text: &str) -> Result<ScenarioFile, ScenarioError> {
    ScenarioFile::parse(text, Path::new("my.toml"))
}

#[test]
fn a_file_is_read_with_its_zones_in_their_order() {
    let file = parse(FULL).expect("is valid");
    let places = file.topology.places();
    let zones: Vec<_> = places.iter().map(|place| place.zone.as_str()).collect();
    assert_eq!(zones, ["fra", "fra", "eu-west", "eu-west", "lon"]);
    let one_way = |from: usize, to: usize| file.topology.one_way_ms(&places[from], &places[to]);
    assert_eq!([one_way(0, 1), one_way(2, 0), one_way(0, 4), one_way(4, 3)], [0, 4, 8, 1]);
    let [first, second] = &file.steps[..] else { panic!("two steps") };
    assert_eq!((&first.start, &first.for_ms), (&Start::At(5_000..=5_000), &Some(10_000..=20_000)));
    assert_eq!(
        second.on,
        [Target::Same, Target::Node("n5".to_owned()), Target::Zone("fra".to_owned())]
    );
    assert_eq!(second.by, Some(-25..=100));
    assert_eq!((file.workload.stale_percent, file.workload.value_bytes), (30, 1_024));
    assert_eq!(file.bounds, [(Measure::WritePause, 4_000), (Measure::LostWrites, 0)].into());
}

/// The file without what depends on its layout.
fn content(mut file: ScenarioFile) -> ScenarioFile {
    file.steps.iter_mut().for_each(|step| step.line = 0);
    file.random.iter_mut().for_each(|random| random.line = 0);
    file.options.ignored.clear();
    file.warnings.iter_mut().for_each(|warning| warning.line = 0);
    file
}

#[test]
#[ignore = "second tier"]
fn any_changed_file_is_refused_or_is_read_back_as_it_is_written() {
    let sites = format!("{SITES}round_trips = '9ms'\n[[step]]\nfault = 'store-outage'\n");
    let (mut rng, mut accepted) = (Rng::new(1), 0);
    for changes in (0..1_500).map(|case| case % 3) {
        let mut text: Vec<char> = rng.pick(&[FULL, &sites]).chars().collect();
        for _change in 0..changes {
            let at = rng.index(text.len());
            match rng.below(3) {
                0 => drop(text.remove(at)),
                1 => text[at] = *rng.pick(&['0', '9', '-', '.', '"', '\n', '#', 'é', '%']),
                _ => text.insert(at, *rng.pick(&['9', '-', '[', ' '])),
            }
        }
        let Ok(file) = parse(&String::from_iter(text)) else { continue };
        let written = file.to_string();
        assert_eq!(content(parse(&written).expect(&written)), content(file));
        accepted += 1;
    }
    assert!(accepted > 500, "{accepted}");
}

#[test]
fn a_mistake_is_refused_with_its_line_its_cause_and_the_nearest_valid_word() {
    let step = |rest: &str| format!("[[step]]\nfault = 'kill'\n{rest}");
    let zones = |rest: &str| format!("[topology]\nzones = {{ fra = 2, ams = 1, lon = 1 }}\n{rest}");
    for (text, wanted) in [
        ("\n[topolgy]".to_owned(), "line 2: unknown key \"topolgy\"; did you mean \"topology\"?"),
        (
            "[[step]]\nfault = 'powerloss'".to_owned(),
            "line 2: unknown fault \"powerloss\"; did you mean \"power-loss\"?",
        ),
        (
            zones(&step("on = 'fraa'")),
            "line 5: unknown zone or node \"fraa\"; did you mean \"fra\"?",
        ),
        (zones("round_trips = { fra-ams = '1ms' }"), "line 3: fra-lon has no round trip"),
        (zones("round_trips = { fra-amz = '1ms' }"), "did you mean \"fra-ams\"?"),
        (zones("first_leader = 'n7'"), "line 3: unknown zone or node \"n7\""),
        ("simulation.sync_times.n4 = '5ms'".to_owned(), "line 1: unknown key \"n4\""),
        (zones("nodes = 3"), "line 3: give zones or nodes, not both"),
        (zones("[options]\npreferred_zone = 'lonn'"), "did you mean \"lon\"?"),
        (
            "[expect]\nrto = '1s'".to_owned(),
            "line 2: rto needs sites; did you mean \"write_pause\"?",
        ),
        ("[expect]\nlatency = '1s'".to_owned(), "_latency"),
        ("[expect]\nwrite_pause = 4".to_owned(), "line 2: write_pause must be a time such as"),
        (step("duration = '1s'"), "there are at, after, fault, on, by, for,"),
        (step(""), "line 1: this fault needs nodes"),
        (step("on = 'standby'"), "line 3: \"standby\" needs sites"),
        (step("on = 'same'"), "needs an earlier step"),
        (step("on = 'all'\nby = '1s'"), "line 4: kill has no amount"),
        (step("on = 'all'\nfor = '2s..1s'"), "line 4: for must be a range that begins"),
        (step("on = 'all'\nat = '2s'\n[[step]]\nat = '1s'\nfor = '1s'"), "line 5: steps begin in"),
        ("[[step]]\nfault = 'store-outage'".to_owned(), "line 2: store-outage needs sites"),
        ("\n[options]\nprofil = 'wan'".to_owned(), "line 3"),
        ("rounds = ".to_owned(), "my.toml, line 1: "),
    ] {
        let error = with_causes(&parse(&text).expect_err(&text));
        assert!(error.contains(wanted), "{text}\n{error}");
    }
}

#[test]
fn a_bound_that_no_run_can_test_and_a_contradictory_layout_are_rejected() {
    let step = |rest: &str| format!("[[step]]\nfault = 'kill'\n{rest}");
    for (text, wanted) in [
        (
            format!("{SITES}{}[expect]\nrto = '1s'", step("on = ['standby', 'b1']\n")),
            "line 7: rto needs a fault that can make the primary fail",
        ),
        (
            format!("options.failover = 'observe'\nexpect.rpo = '1s'\n{SITES}"),
            "line 2: rpo needs a standby that takes over by itself",
        ),
        ("expect.read_latency_with_faults = '1s'".to_owned(), "faults needs a fault"),
        (step("on = 'n1'\n[expect]\nwrite_latency = '1s'"), "line 5: write_latency needs a time"),
        (
            "options.bootstrap = ['a=a:1', 'b=b:1']\ntopology.nodes = 3".to_owned(),
            "line 1: a cluster of this file has 3 nodes, but the option bootstrap lists 2",
        ),
        (
            "topology.nodes = 1\nrandom.kinds = 'hold'".to_owned(),
            "line 2: none of these faults has",
        ),
        (
            format!("options.bootstrap = ['a=a:1']\n{}", step("on = 'node 2'")),
            "has 3 nodes, but the option bootstrap lists 1",
        ),
        (
            format!("options.bootstrap = ['a=a:1']\n{}", step("on = 'follower'")),
            "has 3 nodes, but the option bootstrap lists 1",
        ),
    ] {
        let error = with_causes(&parse(&text).expect_err(&text));
        assert!(error.contains(wanted), "{text}\n{error}");
    }
}

#[test]
fn the_layout_names_the_nodes_and_has_as_many_as_the_options_list() {
    let layout = |text: &str| parse(text).expect("is valid").topology.layout();
    assert_eq!(layout(FULL), "5 nodes: n1, n2 in fra; n3, n4 in eu-west; n5 in lon");
    assert_eq!(layout("options.bootstrap = ['a=a:1', 'b=b:1']"), "2 nodes: n1, n2");
    let agreeing = "options.bootstrap = ['a=a:1', 'b=b:1']\ntopology.nodes = 2";
    assert_eq!(layout(agreeing), "2 nodes: n1, n2");
    let sites = "3 nodes: primary a1 in a; standby b1 in b; witness wc in c";
    assert_eq!(layout(&format!("{SITES}nodes = 1")), sites);
}

#[test]
fn only_a_distance_beyond_the_ceiling_gets_a_remark() {
    let remarks = |round_trip: &str| {
        parse(&format!("{SITES}round_trips = '{round_trip}'")).expect("is valid").remarks()
    };
    assert_matches!(&remarks("1200ms")[..], [one] if one.contains("more than the 1000 ms"));
    assert_eq!(remarks("300ms"), [""; 0]);
}

#[test]
fn the_users_configuration_keeps_its_rules_and_loses_its_addresses_and_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = "name = 'n1'\narchive = 's3://real/bucket'\narchive_ack = 'after'\n\
        cert_file = '/missing'\nprofile = 'wan'\n";
    fs::write(directory.path().join("n1.toml"), config).expect("is written");
    let text = format!("\u{feff}config = 'n1.toml'\r\n{SITES}[options]\nprofile = 'lan'\n");
    fs::write(directory.path().join("my.toml"), text).expect("is written");
    let options = ScenarioFile::load(&directory.path().join("my.toml")).expect("is valid").options;
    assert_eq!(options.ignored, ["name", "cert_file"]);
    let played = "archive_ack = \"after\"\nfailover = \"observe\"\nprofile = \"lan\"\n";
    assert_eq!(options.file(false), played);
    assert_eq!(options.file(true), "profile = \"lan\"\n");
    let defaults = "archive_ack = \"before\"\nfailover = \"on\"\n";
    assert_eq!(parse(SITES).expect("is valid").options.file(false), defaults);
}
