//! Tests of users' scenario files: what is measured, and what fails a run.

use std::{fs, process::Command};

use mainstay_tools::scenario::Fault;
use tempfile::TempDir;

use crate::{CHAOS, chaos_in, clean_run};

/// Runs the file `my.toml` with this text.
fn run(text: &str) -> (i32, String) {
    chaos_in(directory_with(text).path(), "run my.toml")
}

fn directory_with(text: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("my.toml"), text).expect("is written");
    directory
}

/// The part of the first seed's failure page above the pictures, and the rest.
fn failure_page(directory: &TempDir) -> (String, String) {
    let page = fs::read_to_string(directory.path().join("chaos-report/my-seed-1.html"));
    let page = page.expect("it was written");
    let (header, rest) = page.split_once("</header>").expect("it has a header");
    (header.to_owned(), rest.to_owned())
}

/// The words of the line about `key` in the table of the summary.
fn row<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    let mut rows = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.find(|row| row.first() == Some(&key)).unwrap_or_else(|| panic!("{key} in {text}"))
}

#[test]
fn an_untestable_bound_and_a_contradictory_layout_exit_with_code_2() {
    for (file, wanted) in [
        ("expect.write_latency_with_faults = '1s'", "needs a fault"),
        ("options.bootstrap = ['a=a:1']\ntopology.nodes = 3", "bootstrap lists 1"),
    ] {
        let (code, text) = run(file);
        assert!(code == 2 && text.contains("my.toml, line 1") && text.contains(wanted), "{text}");
    }
}

#[test]
fn distance_is_no_fault_and_shows_in_the_latency() {
    let (code, text) = run("topology = { zones = { a = 1, b = 1, c = 1 }, round_trips = '60ms' }
        options = { profile = 'wan', log = 'debug' }
        step = [{ for = '5s' }]
        expect = { write_latency = '59ms', lost_writes = 0 }");
    assert_eq!(code, 1, "{text}");
    assert!(text.starts_with("FAILED expectation") && text.contains("faults 0"), "{text}");
    assert_eq!(row(&text, "write_latency").last(), Some(&"EXCEEDED"));
    assert_eq!(row(&text, "lost_writes"), ["lost_writes", "0", "0", "met"]);
    assert!(text.contains("not used: log") && text.contains("not modelled: "), "{text}");
}

#[test]
#[ignore = "second tier"]
fn neither_the_founding_of_a_distant_cluster_nor_the_end_of_the_run_is_measured() {
    let (code, text) = run("topology.zones = { a = 1, b = 1, c = 1 }
        topology.round_trips = { a-b = '10ms', a-c = '150ms', b-c = '150ms' }
        workload.leases = 8
        step = [{ for = '3s' }]
        expect = { write_pause = '400ms', write_latency = '500ms', read_latency = '500ms' }");
    assert_eq!(code, 0, "{text}");
}

#[test]
#[ignore = "second tier"]
fn a_cluster_forms_and_fails_over_at_900_ms_by_default_and_at_180_ms_with_the_profile_wan() {
    for (round_trip, profile) in [("900ms", "lan"), ("180ms", "wan")] {
        let (code, text) = run(&format!(
            "topology = {{ zones = {{ a = 1, b = 1, c = 1 }}, round_trips = '{round_trip}' }}
            options.profile = '{profile}'
            step = [{{ at = '3s', fault = 'kill', on = 'leader', for = '15s', writes = 5 }}]"
        ));
        assert_eq!(code, 0, "{text}");
    }
}

/// The value of a row, in milliseconds.
fn milliseconds(text: &str, key: &str) -> f64 {
    let row = row(text, key);
    row[1].parse::<f64>().expect("is a number") * if row[2] == "s" { 1_000.0 } else { 1.0 }
}

#[test]
#[ignore = "second tier"]
fn a_majority_stays_away_for_as_long_as_its_step_says_whatever_ends_meanwhile() {
    let pairs = [
        ("partition", "partition"),
        ("partition", "packet-loss"),
        ("partition", "hold"),
        ("hold", "power-loss"),
        ("pause", "kill"),
        ("kill", "power-loss"),
        ("disk-stall", "slow-disk"),
    ];
    for (long, short) in pairs {
        let (code, text) = run(&format!(
            "step = [
                {{ at = '500ms', fault = '{short}', on = 'n1', for = '1s' }},
                {{ at = '1s', fault = '{long}', on = 'all', for = '3s' }},
                {{ at = '2s', fault = '{short}', on = 'n2', for = '500ms' }},
            ]"
        ));
        assert_eq!(code, 0, "{long}, {short}: {text}");
        let ms = milliseconds(&text, "write_pause");
        assert!((3_000.0..5_000.0).contains(&ms), "{long}, {short}: {text}");
    }
}

#[test]
#[ignore = "second tier"]
fn delays_add_up_and_show_only_in_the_latency_with_faults() {
    let (code, text) = run("step = [
            { at = '1s', fault = 'client-delay', by = '200ms', for = '4s' },
            { at = '1s', fault = 'client-delay', by = '200ms', for = '2s' },
        ]
        expect = { write_latency = '100ms', write_latency_with_faults = '790ms' }");
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("my: 3 nodes: n1, n2, n3\n"), "{text}");
    assert!(text.contains("met (leaves out the calls during faults)"), "{text}");
    assert_eq!(row(&text, "write_latency_with_faults").last(), Some(&"EXCEEDED"));
}

#[test]
#[ignore = "second tier"]
fn the_reads_of_a_node_that_is_cut_off_from_its_clients_are_measured() {
    let (code, text) =
        run("step = [{ at = '1s', fault = 'client-partition', on = 'n2', for = '2s' }]");
    assert!(code == 0 && milliseconds(&text, "read_latency_with_faults") > 1_500.0, "{text}");
}

#[test]
#[ignore = "second tier"]
fn no_figure_of_a_generated_file_is_below_what_the_file_implies() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/bench/two_worlds.py");
    let mut python = Command::new("python3");
    python
        .args([script, "--chaos", CHAOS])
        .args("--files 25 --real 0 --failovers 0 --seed 1 --jobs 1".split(' '));
    let output = python.output().expect("python3 is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("25 files"), "{text}{output:?}");
    assert!(!text.contains(" 0 with a"), "{text}");
}

#[test]
#[ignore = "second tier"]
fn a_step_without_an_effect_gets_a_warning_and_fails_the_run() {
    let (code, text) = run("[[step]]\nfault = 'kill'\non = 'node 1'\nfor = '2s'
        [[step]]\nat = '1s'\nfault = 'pause'\non = 'n2'\nfor = '1s'");
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("pause in line 7 had no effect: none of its nodes runs"), "{text}");
    assert!(text.contains("warning: my.toml, line 7: pause can have no effect"), "{text}");
    assert!(text.contains("a problem of the scenario file, not of the cluster"), "{text}");
}

#[test]
#[ignore = "second tier"]
fn a_zone_with_a_majority_fails_in_either_order_and_the_page_starts_with_the_answer() {
    for (zones, nodes) in [("office = 1, dc = 2", "n2, n3"), ("dc = 2, office = 1", "n1, n2")] {
        let directory = directory_with(&format!(
            "topology.zones = {{ {zones} }}
            step = [{{ fault = 'power-loss', on = 'zone of leader', for = '3s' }}]
            expect.write_pause = '2s'"
        ));
        let (code, text) = chaos_in(directory.path(), "run my.toml --seeds 1..2");
        assert!(code == 1 && text.contains("2 runs, 1 with violations"), "{text}");
        assert!(
            text.contains(&format!("dc in 1 run ({nodes})")) && text.contains("office in 1 run"),
            "{text}"
        );
        let (header, rest) = failure_page(&directory);
        let cause = format!("The step in line 2: power-loss of {nodes}");
        for wanted in
            ["Writes paused for 3.", "more than the bound of 2.00 s", &cause, "in the zone dc"]
        {
            assert!(header.contains(wanted), "{wanted} in {header}");
        }
        assert!(!rest.contains("node 0") && !rest.contains("node 1"), "{rest}");
    }
}

#[test]
#[ignore = "second tier"]
fn plain_writes_lose_a_whole_archive_interval_and_the_page_names_the_remedy_and_the_primary() {
    let directory = directory_with(
        "options = { permit_ttl_ms = 3000, archive_interval_ms = 2000 }
        topology = { sites = { primary = 'a', standby = 'b', witness = 'c' }, nodes = 1 }
        step = [{ fault = 'kill', on = 'primary', for = '6s' }]
        expect.rpo = '1s'",
    );
    let (code, text) = chaos_in(directory.path(), "run my.toml");
    assert!(code == 1 && milliseconds(&text, "rpo") > 1_900.0, "{text}");
    let (header, rest) = failure_page(&directory);
    for wanted in ["kill of a1", "archive_ack = &quot;after&quot;", "archive_interval_ms"] {
        assert!(header.contains(wanted), "{wanted} in {header}");
    }
    assert!(rest.contains("<rect class=\"primary\"") && rest.contains("b1 LEADS"), "{rest}");
}

#[test]
#[ignore = "second tier"]
fn followers_are_not_healthy_while_their_leader_rejects_writes_for_lack_of_the_archive() {
    for ack in ["after", "bounded"] {
        let directory = directory_with(&format!(
            "options = {{ archive = 'x', archive_ack = '{ack}' }}
            step = [{{ fault = 'store-outage', on = 'all', for = '25s' }}]"
        ));
        // The rule `failure-is-reported` compares each node's health with what its clients get.
        let (code, text) = chaos_in(directory.path(), "run my.toml --seeds 1..3");
        assert_eq!(code, 0, "{ack}: {text}");
    }
}

#[test]
#[ignore = "second tier"]
fn a_seed_that_aims_at_the_rto_has_the_slowest_store_and_a_standby_that_notices_late() {
    let rto_ms = |seed: u64, store_latency: &str| {
        let directory = directory_with(&format!(
            "topology.sites = {{ primary = 'a', standby = 'b', witness = 'c' }}
            topology.nodes = 1
            topology.store_latency = '{store_latency}'
            step = [{{ fault = 'kill', on = 'primary', for = '12s' }}]"
        ));
        let (code, text) = chaos_in(directory.path(), &format!("run my.toml --seed {seed}"));
        assert_eq!(code, 0, "{text}");
        milliseconds(&text, "rto")
    };
    // The permit lasts 10 s, and the standby reads the witness every 500 ms.
    for seed in [2, 5, 8] {
        assert!(rto_ms(seed, "1ms..2ms") > 10_500.0, "seed {seed}");
    }
    assert!(rto_ms(2, "1ms..50ms") >= rto_ms(2, "50ms"));
}

#[test]
#[ignore = "second tier"]
fn shrink_writes_what_it_has_when_the_time_is_up_with_all_that_the_seed_chose() {
    let directory = directory_with(
        "step = [{ at = '20s', fault = 'kill', on = 'all', for = '3s' }]
        expect.write_pause = '2s'",
    );
    let (code, text) =
        chaos_in(directory.path(), "shrink my.toml --seed 2 --for 1s --jobs 1 --into small.toml");
    assert!(code == 0 && text.contains("wrote small.toml"), "{text}");
    let small = fs::read_to_string(directory.path().join("small.toml")).expect("it was written");
    for wanted in ["first_leader = \"n2\"", "mix = \"plain\"", "leases = 0", "start_delay = "] {
        assert!(small.contains(wanted), "{wanted} in {small}");
    }
}

#[test]
fn an_invalid_file_ends_the_command_with_code_2_before_anything_runs() {
    let wanted = "chaos: my.toml, line 2: unknown fault \"kil\"; did you mean \"kill\"?\n";
    assert_eq!(run("[[step]]\nfault = 'kil'"), (2, wanted.to_owned()));
}

#[test]
#[ignore = "second tier"]
fn every_fault_has_an_effect_and_breaks_no_rule() {
    // A majority of sound disks has to remain, so one disk is lost last.
    let mut faults = Fault::NAMES.to_vec();
    faults.sort_by_key(|(_name, fault)| matches!(fault, Fault::BitFlip | Fault::LostDisk));
    let steps = faults.iter().map(|(name, _fault)| {
        format!("[[step]]\nafter = '500ms'\nfault = '{name}'\non = 'follower'\nfor = '500ms'\n")
    });
    let (code, text) =
        run(&format!("options.archive = 'x'\ntopology.nodes = 5\n{}", steps.collect::<String>()));
    assert_eq!(code, 0, "{text}");
}

#[test]
#[ignore = "second tier"]
fn a_failover_has_its_rto_and_rpo_and_one_that_does_not_come_exceeds_the_bound_and_is_explained() {
    let measured =
        serde_json::to_value(clean_run("site-failover", 1).measurements).expect("is JSON");
    assert!(measured["rto_ms"].as_u64() > Some(5_000) && measured["rpo_ms"].is_u64(), "{measured}");
    let (code, text) = run("rounds = 2
        options.permit_ttl_ms = 3000
        topology = { sites = { primary = 'a', standby = 'b', witness = 'c' }, nodes = 1 }
        step = [{ fault = 'kill', on = 'primary', for = '12s' }]
        expect.rto = '8s'");
    assert_eq!(code, 1, "{text}");
    assert!(milliseconds(&text, "rto") >= 12_000.0, "{text}");
    assert!(text.contains("the standby did not take over; its role was standby"), "{text}");
}
