//! Tests for the command line of `chaos`.

use std::{fs, io, process::Command};

use crate::CHAOS;

#[test]
fn a_closed_pipe_is_no_error() {
    let (reader, writer) = io::pipe().expect("a pipe");
    drop(reader);
    let mut list = Command::new(CHAOS);
    let output = list.arg("list").stdout(writer).output().expect("the program starts");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}

#[test]
fn runs_for_a_duration_use_random_seeds_and_write_junit_xml() {
    let directory = tempfile::tempdir().expect("a directory");
    let (junit, json) = (directory.path().join("runs.xml"), directory.path().join("runs.json"));
    let mut run = Command::new(CHAOS);
    run.args(["run", "--for", "1s", "--scenario", "steady", "--junit"]).arg(&junit);
    let output = run.arg("--json").arg(&json).output().expect("the program starts");
    assert!(output.status.success(), "{output:?}");
    let json: serde_json::Value =
        serde_json::from_slice(&fs::read(json).expect("it was written")).expect("it is JSON");
    let runs = json["runs"].as_array().expect("there are runs");
    let junit = fs::read_to_string(junit).expect("it was written");
    assert!(!runs.is_empty(), "a second is enough to begin a run");
    for run in runs {
        let seed = run["seed"].as_u64().expect("a run has a seed");
        assert!(seed > 1_000_000, "{seed} is a seed that every command begins with");
        let case = format!("<testcase classname=\"steady\" name=\"seed {seed}\"");
        assert_eq!(junit.matches(&case).count(), 1, "{junit}");
    }
}

#[test]
fn the_simulations_of_the_tutorial_fail_exactly_where_a_bug_is_planted() {
    let tutorial = include_str!("../../../docs/tutorial.md");
    let commands: Vec<_> =
        tutorial.lines().filter_map(|line| line.strip_prefix("chaos ")).collect();
    assert_eq!(commands.len(), 3);
    for command in commands {
        let output = Command::new(CHAOS).args(command.split(' ')).output().expect("it starts");
        let wanted = i32::from(command.contains("--plant"));
        assert_eq!(output.status.code(), Some(wanted), "{command}: {output:?}");
    }
}
