//! Runs the simulations of the guide to simulating failures as they stand.

use std::fs;

use crate::chaos_in;

const GUIDE: &str = include_str!("../../../docs/programs/simulating-failures.md");

#[test]
#[ignore = "second tier"]
fn the_guide_checks_a_layout_explains_a_failure_and_shrinks_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut commands, mut verdicts, mut printed) = (0, 0, String::new());
    for block in GUIDE.split("```").skip(1).step_by(2) {
        let (kind, content) = block.split_once('\n').expect("a block has lines");
        let name = content.strip_prefix("# ").and_then(|rest| rest.lines().next());
        match (kind, name) {
            ("toml", Some(name)) if name.ends_with(".toml") && !name.contains(' ') => {
                fs::write(directory.path().join(name), content).expect("is written");
            }
            ("sh", _) => {
                for words in content.lines().filter_map(|line| line.strip_prefix("chaos ")) {
                    let code;
                    (code, printed) = chaos_in(directory.path(), words);
                    let fails = words.contains("--plant") && !words.starts_with("shrink");
                    assert_eq!(code, i32::from(fails), "{words}: {printed}");
                    commands += 1;
                }
            }
            // The figures change with every commit; the verdicts must not.
            ("text", _) if content.contains("bound") && !content.contains("[+") => {
                assert_eq!(printed.matches(" met").count(), content.matches(" met").count());
                verdicts += 1;
            }
            _ => {}
        }
    }
    assert_eq!(commands, 5);
    assert!(verdicts > 0, "the guide shows no table of bounds");
    let shrunk = fs::read_to_string(directory.path().join("stale-read.toml")).expect("is written");
    assert!(shrunk.matches("fault = ").count() <= 3, "{shrunk}");
    let replay =
        shrunk.lines().next().and_then(|line| line.strip_prefix("# chaos ")).expect(&shrunk);
    assert_eq!(chaos_in(directory.path(), replay).0, 1);
}
