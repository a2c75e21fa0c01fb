//! Tests for the command line of `chaos`.

use std::{
    fs,
    io::{self, BufRead as _},
    process::{Command, Stdio},
};

use mainstay_tools::process::{Signal, send_signal};

use crate::{CHAOS, UNOPTIMISED, chaos_in};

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
fn only_an_unoptimised_build_warns_that_it_is_slow() {
    let output = Command::new(CHAOS).args(["run", "no-such-file.toml"]).output();
    let errors = String::from_utf8(output.expect("the program starts").stderr).expect("is text");
    let warnings = errors.lines().filter(|line| line.starts_with(UNOPTIMISED)).count();
    assert_eq!(warnings, usize::from(env!("MAINSTAY_OPT_LEVEL") == "0"), "{errors}");
}

#[test]
#[ignore = "second tier"]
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
#[ignore = "second tier"]
fn scenarios_that_a_time_limit_leaves_out_are_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let (code, text) = chaos_in(directory.path(), "run --for 1s --seeds 1..1 --json runs.json");
    assert_eq!(code, 0, "{text}");
    let (_rest, names) = text.split_once("left out for lack of time: ").expect(&text);
    let runs = fs::read_to_string(directory.path().join("runs.json")).expect("it was written");
    let ran = runs.matches("\"scenario\"").count();
    assert_eq!(
        ran + names.lines().next().expect(&text).split(", ").count(),
        mainstay_chaos::scenarios::short().count()
    );
}

#[test]
#[ignore = "second tier"]
fn every_named_file_runs_although_the_time_is_up() {
    let directory = tempfile::tempdir().expect("a directory");
    let names: Vec<_> = (0..6).map(|number| format!("file-{number}.toml")).collect();
    for name in &names {
        fs::write(directory.path().join(name), "topology.nodes = 1\nstep = [{ for = '10s' }]")
            .expect("is written");
    }
    let (code, text) =
        chaos_in(directory.path(), &format!("run {} --for 1s --junit runs.xml", names.join(" ")));
    assert!(code == 0 && !text.contains("left out"), "{text}");
    let junit = fs::read_to_string(directory.path().join("runs.xml")).expect("it was written");
    for number in 0..6 {
        assert!(junit.contains(&format!("classname=\"file-{number}\" name=\"seed ")), "{junit}");
    }
}

#[test]
#[ignore = "second tier"]
fn a_long_run_prints_progress_to_a_pipe_and_its_summary_after_an_interrupt() {
    let directory = tempfile::tempdir().expect("a directory");
    let words = "run --scenario jitter-for-an-hour,steady --seeds 1..1000 --junit runs.xml";
    let mut run = Command::new(CHAOS);
    run.args(words.split(' ')).current_dir(directory.path());
    let mut run =
        run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    let errors = io::BufReader::new(run.stderr.as_mut().expect("is piped"));
    let progress = errors.lines().map_while(Result::ok).find(|it| !it.starts_with(UNOPTIMISED));
    let progress = progress.expect("it prints its progress");
    send_signal(run.id(), Signal::Interrupt).expect("it runs");
    let output = run.wait_with_output().expect("it exits");

    assert!(progress.starts_with("progress: 0 of 2000 runs after "), "{progress}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(130), "{text}");
    assert!(text.contains("0 runs, 0 with violations") && text.contains("interrupted"), "{text}");
    let junit = fs::read_to_string(directory.path().join("runs.xml")).expect("it was written");
    assert_eq!(junit.matches("<skipped/>").count(), 2, "{junit}");
}

#[test]
fn a_killed_command_leaves_valid_reports_with_every_failure_that_it_has_printed() {
    let directory = tempfile::tempdir().expect("a directory");
    let words = "run --scenario steady --seeds 1..100000 --plant apply-out-of-order --jobs 2 \
        --junit runs.xml --json runs.json --report report";
    let mut run = Command::new(CHAOS);
    run.args(words.split(' ')).current_dir(directory.path()).stdout(Stdio::piped());
    let mut run = run.spawn().expect("the program starts");
    let lines =
        io::BufReader::new(run.stdout.take().expect("is piped")).lines().map_while(Result::ok);
    let pages = lines.filter_map(|line| Some(line.split_once("explained in ")?.1.to_owned()));
    let pages: Vec<_> = pages.take(2).collect();
    run.kill().and_then(|()| run.wait()).expect("is killed");

    let read = |name: &str| fs::read_to_string(directory.path().join(name)).expect(name);
    let json: serde_json::Value = serde_json::from_str(&read("runs.json")).expect("is JSON");
    assert!(json["runs"].as_array().expect("has runs").len() >= 2);
    let junit = read("runs.xml");
    assert!(junit.matches("</failure>").count() >= 2 && junit.ends_with("</testsuites>\n"));
    assert_eq!(pages.len(), 2);
    for page in pages {
        assert!(read(&page).contains("This rule was broken"), "{page}");
        assert!(read("report/index.html").contains(page.trim_start_matches("report/")), "{page}");
    }
}

#[test]
#[ignore = "second tier"]
fn a_stale_read_is_in_its_time_line_and_its_page_shows_both_calls() {
    let directory = tempfile::tempdir().expect("a directory");
    let replay = |seed| {
        let words = format!("replay --scenario swarm --plant read-without-index --seed {seed}");
        chaos_in(directory.path(), &words)
    };
    // A violation of another rule may quote only one call.
    let quotes_two = |(code, text): &(i32, String)| {
        *code == 1
            && text
                .split_once(" ! VIOLATION ")
                .is_some_and(|(_before, first)| first.starts_with("revisions"))
    };
    let (_code, text) = (1..=40).map(replay).find(quotes_two).expect("one fails");
    let (timeline, end) = text.split_once("swarm with seed").expect(&text);
    let (before, _after) = timeline.split_once(" ! VIOLATION").expect(timeline);
    assert!(!before.contains("all faults are over"), "{timeline}");
    let (_counters, page) = end.trim_end().split_once("explained in ").expect(end);
    let page = fs::read_to_string(directory.path().join(page)).expect("it was written");
    assert!(page.matches("class=\"call marked\"").count() >= 2, "{page}");
    assert!(page.contains("<th>what it does</th>"), "{page}");
}

#[test]
#[ignore = "second tier"]
fn the_simulations_of_the_tutorial_fail_exactly_where_a_bug_is_planted() {
    let tutorial = include_str!("../../../docs/start/tutorial.md");
    let commands: Vec<_> =
        tutorial.lines().filter_map(|line| line.strip_prefix("chaos ")).collect();
    assert_eq!(commands.len(), 3);
    let directory = tempfile::tempdir().expect("a directory");
    for command in commands {
        let (code, text) = chaos_in(directory.path(), command);
        assert_eq!(code, i32::from(command.contains("--plant")), "{command}: {text}");
    }
}
