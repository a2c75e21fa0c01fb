//! Tests how the long run shares its time and reports its results, with short stand-in parts and a
//! clock that only those parts advance.

use std::process::Command;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Loads the runner, and replaces its clock. `spend SECONDS` advances the clock.
const PREAMBLE: &str = r#"
    set -euo pipefail
    source scripts/long-run/runner.sh
    seed=1
    echo 0 >"$out/clock"
    now() { cat "$out/clock"; }
    spend() { echo $(($(now) + $1)) >"$out/next" && mv "$out/next" "$out/clock"; }
"#;

/// Runs a script after the preamble. Returns whether it succeeded, and the lines of its output.
fn run(script: &str) -> (bool, Vec<String>) {
    let results = tempfile::tempdir().expect("a directory");
    let mut bash = Command::new("bash");
    bash.current_dir(REPOSITORY)
        .env("out", results.path())
        .arg("-c")
        .arg([PREAMBLE, script].concat());
    let output = bash.output().expect("bash starts");
    let text = String::from_utf8(output.stdout).expect("is text");
    let text = text.replace(&*results.path().to_string_lossy(), "results");
    (output.status.success(), text.lines().map(|line| line.trim().to_owned()).collect())
}

#[test]
#[ignore = "second tier"]
fn the_usual_minutes_of_all_parts_add_up_to_100() {
    let sum = run(r#"source scripts/long-run/parts.sh; usual_minutes_of "${parts[@]}""#);
    assert_eq!(sum, (true, vec!["100".to_owned()]));
}

#[test]
#[ignore = "second tier"]
fn later_parts_share_the_time_that_an_earlier_one_has_left() {
    for (check_minutes, small, large) in [(2, 2, 6), (6, 1, 3)] {
        let (passed, summary) = run(&format!(
            "define_part check 4; define_part small 1; define_part large 3
            part_check() {{ spend $(({check_minutes} * 60)); covered everything; }}
            part_small() {{ spend $(seconds_left); covered seeds; }}
            part_large() {{ part_small; }}
            run_parts 10 check small large"
        ));
        assert!(passed, "{summary:?}");
        assert_eq!(summary[2], format!("small: passed after {small} min 0 s"));
        assert_eq!(summary[4], format!("large: passed after {large} min 0 s"));
        assert_eq!(summary[6], "The run took 10 min 0 s of a budget of 10 min.");
    }
}

#[test]
#[ignore = "second tier"]
fn a_list_names_what_it_has_left_out_and_the_seed_varies_that() {
    let left_out = |seed: u32| {
        let (passed, summary) = run(&format!(
            "seed={seed}; define_part list 1
            check() {{ spend 40; }}
            part_list() {{ sample checks check a b c; }}
            run_parts 1 list"
        ));
        assert!(passed, "{summary:?}");
        assert_eq!(summary[1], "ran 2 of 3 checks");
        assert_eq!(summary[4], "These parts need more minutes to cover everything: list.");
        summary[2].strip_prefix("left out for lack of time: ").expect("names it").to_owned()
    };
    let first = left_out(1);
    assert_eq!(left_out(1), first);
    assert!((2..=10).any(|seed| left_out(seed) != first));
}

#[test]
#[ignore = "second tier"]
fn a_long_item_may_exceed_its_share_but_never_takes_the_time_that_is_reserved_for_searches() {
    // The list has a share of 4 minutes, and 12 of the 20 minutes are reserved for the search.
    let left_out = "left out for lack of time: module::long (about 8 min)";
    for (long_minutes, last_of_list, search_minutes) in
        [(7, "ran 2 of 2 checks", 12), (8, left_out, 19)]
    {
        for seed in 1..=4 {
            let (passed, summary) = run(&format!(
                "seed={seed}; define_part list 4; define_part search 16
                define_long_items {long_minutes} long
                check() {{ if [[ $1 == short ]]; then spend 60; else spend {long_minutes}*60; fi; }}
                part_list() {{ sample checks check short module::long; }}
                part_search() {{ spend $(seconds_left); covered seeds; }}
                run_parts 20 list search"
            ));
            let expected =
                [last_of_list, &format!("search: passed after {search_minutes} min 0 s")];
            assert!(passed && summary.windows(2).any(|lines| lines == expected), "{summary:?}");
        }
    }
}

#[test]
#[ignore = "second tier"]
fn every_test_that_is_named_as_a_long_item_exists() {
    // Only the names of tests have underscores.
    let (all_found, files) = run(r#"source scripts/long-run/parts.sh
        for name in "${!item_minutes[@]}"; do
            [[ $name != *_* ]] || grep -rlF "fn $name()" crates tests/tests
        done"#);
    assert!(all_found && !files.is_empty(), "{files:?}");
}

#[test]
#[ignore = "second tier"]
fn a_part_that_fails_hangs_or_tests_nothing_fails_the_run_but_does_not_stop_it() {
    for (body, verdict) in [
        ("covered something; false; true", "FAILED"),
        ("true", "FAILED"),
        ("sample checks true", "FAILED"),
        ("check() { [[ $1 == a ]]; true; }; sample checks check a b", "FAILED"),
        ("covered something; summarised_by cat false", "FAILED"),
        ("summarised_by test_counts echo test result: ok. 0 passed, 0 failed", "FAILED"),
        ("covered something; spend 9000; sleep 120", "TIMED OUT"),
    ] {
        let (passed, summary) = run(&format!(
            "source scripts/long-run/parts.sh; define_part bad 1; define_part good 1
            part_bad() {{ {body}; }}
            part_good() {{ sample checks true a; }}
            run_parts 2 bad good"
        ));
        assert!(
            !passed && summary[0].starts_with(&format!("bad: {verdict}")),
            "{body}: {summary:?}"
        );
        assert!(summary.iter().any(|line| line.starts_with("good: passed")), "{body}: {summary:?}");
        let last = summary.last().expect("has lines");
        assert_eq!(last, "These parts did not pass: bad. Their logs are in results/.");
    }
}

#[test]
#[ignore = "second tier"]
fn an_interrupted_run_fails_and_names_the_parts_that_did_not_run() {
    let (passed, summary) = run("define_part first 1; define_part second 1
        part_first() { kill -TERM $$; sleep 120; }
        run_parts 2 first second");
    assert!(!passed && summary[0].starts_with("first: INTERRUPTED"), "{summary:?}");
    assert!(summary.contains(&"These parts did not run: second.".to_owned()), "{summary:?}");
}
