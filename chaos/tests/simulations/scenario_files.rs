//! Tests of users' scenario files: what is measured, and what fails a run.

use std::fs;

use mainstay_scenario::Fault;

use crate::{chaos_in, clean_run};

/// Runs the file `my.toml` with this text.
fn run(text: &str) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("my.toml"), text).expect("is written");
    chaos_in(directory.path(), "run my.toml")
}

/// The words of the line about `key` in the table of the summary.
fn row<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    let mut rows = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.find(|row| row.first() == Some(&key)).unwrap_or_else(|| panic!("{key} in {text}"))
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
fn with_default_options_a_cluster_forms_and_fails_over_at_a_round_trip_of_900_ms() {
    let (code, text) = run("topology = { zones = { a = 1, b = 1, c = 1 }, round_trips = '900ms' }
        step = [{ at = '3s', fault = 'kill', on = 'leader', for = '15s', writes = 5 }]");
    assert_eq!(code, 0, "{text}");
}

#[test]
fn the_loss_of_a_majority_pauses_writes_for_as_long_as_it_lasts() {
    let (code, text) = run("step = [{ fault = 'kill', on = ['leader', 'follower'], for = '4s' }]");
    assert_eq!(code, 0, "{text}");
    let seconds: f64 = row(&text, "write_pause")[1].parse().expect("is a number");
    assert!((4.0..6.0).contains(&seconds), "{text}");
}

#[test]
fn a_step_without_an_effect_fails_the_run() {
    let (code, text) = run("[[step]]\nfault = 'kill'\non = 'node 1'\nfor = '2s'
        [[step]]\nat = '1s'\nfault = 'pause'\non = 'same'\nfor = '1s'");
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("pause in line 7 had no effect: none of its nodes runs"), "{text}");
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
fn a_failover_has_its_rto_and_rpo_and_none_happens_unless_the_options_allow_it() {
    let measured =
        serde_json::to_value(clean_run("site-failover", 1).measurements).expect("is JSON");
    assert!(measured["rto_ms"].as_u64() > Some(5_000) && measured["rpo_ms"].is_u64(), "{measured}");
    let (code, text) = run("options = { failover = 'observe', permit_ttl_ms = 3000 }
        topology = { sites = { primary = 'a', standby = 'b', witness = 'c' }, nodes = 1 }
        step = [{ fault = 'kill', on = 'primary', for = '10s' }]
        expect.rto = '15s'");
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("rto was not measured: the standby never took over"), "{text}");
}
