//! Checks that no block of commands is added to a guide without a test that runs it.

use mainstay_tests::{RunbookPage, pages};

/// Each guide with commands, and the number of its blocks that tests run. The tests are in `manual`,
/// unless a comment says otherwise.
const TESTED: [(&str, usize); 15] = [
    ("operate/archive.md", 7),
    ("operate/curl.md", 22),
    // `tests/kubernetes/scenarios/guide.py` runs the blocks that replace etcd in place.
    ("operate/etcd.md", 17),
    // The tests of the runbook run the restarts.
    ("operate/members.md", 10),
    ("operate/monitoring.md", 9),
    // The tests of the runbook build their clusters with this guide and the next.
    ("operate/production.md", 3),
    ("operate/second-site.md", 5),
    // The tests of the runbook secure a running cluster.
    ("operate/security.md", 17),
    ("operate/sharing.md", 6),
    ("programs/clients.md", 3),
    ("programs/keys.md", 8),
    ("programs/locks.md", 7),
    // The tests of `chaos` run five blocks, and the long run plays the scenario of the other two.
    ("programs/simulating-failures.md", 7),
    ("start/cluster.md", 1),
    // The tests of `chaos` run the last two blocks.
    ("start/tutorial.md", 11),
];

/// The path and the text of each guide.
fn guides() -> Vec<(String, String)> {
    let paths = |part| pages(part).into_iter().map(move |name| format!("{part}/{name}"));
    let paths = ["start", "programs", "operate"].into_iter().flat_map(paths);
    paths.map(|path| (path.clone(), RunbookPage::text_of(&path))).collect()
}

/// Whether a line opens a block of commands, even in a form that [`RunbookPage`] does not read.
fn opens_commands(line: &str) -> bool {
    let info = line.trim_start().strip_prefix("```").unwrap_or_default();
    matches!(info.split([' ', ',']).next(), Some("sh" | "bash" | "shell" | "console"))
}

#[test]
fn every_block_of_commands_in_a_guide_has_a_test() {
    let guides = guides();
    for (name, text) in &guides {
        let blocks = text.lines().filter(|line| opens_commands(line)).count();
        let readable = RunbookPage::parse(name, text).steps.len();
        assert_eq!(blocks, readable, "{name}: tests read only `sh` blocks that are not indented");
        let tested = TESTED.iter().find(|(tested, _)| tested == name).map_or(0, |(_, it)| *it);
        assert_eq!(blocks, tested, "{name}: run every block in a test, and then update `TESTED`");
    }
    for (tested, _blocks) in TESTED {
        assert!(guides.iter().any(|(name, _)| name == tested), "there is no guide {tested}");
    }
}
