//! Checks that no block of commands is added to a guide without a test that runs it.

use std::fs;

use mainstay_tests::RunbookPage;

/// Each guide with commands, and the number of its blocks that tests run. The tests are in `manual`,
/// unless a comment says otherwise.
const TESTED: [(&str, usize); 22] = [
    ("backup.md", 3),
    ("client.md", 3),
    ("curl.md", 23),
    ("encrypted-backups.md", 3),
    ("integrity.md", 1),
    ("locks.md", 7),
    ("membership.md", 6),
    ("migration.md", 4),
    ("operations.md", 5),
    // The tests of the runbook build their clusters with these two guides.
    ("production-sites.md", 5),
    ("production.md", 4),
    ("read-only.md", 2),
    ("reliability.md", 5),
    // `tests/kubernetes/scenarios/guide.py` follows this guide.
    ("replacing-etcd.md", 13),
    ("restore.md", 6),
    ("security.md", 4),
    ("sharing.md", 9),
    // The tests of `chaos` run five blocks, and the long run plays the scenario of the other two.
    ("simulating-failures.md", 7),
    ("sites.md", 12),
    ("tracing.md", 1),
    ("transactions-and-watches.md", 8),
    ("users.md", 7),
];

/// The file name and the text of each guide, sorted by name.
fn guides() -> Vec<(String, String)> {
    let entries = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides"));
    let entries = entries.expect("there are guides").map(|entry| entry.expect("is listed"));
    let mut names: Vec<_> = entries.filter_map(|it| it.file_name().into_string().ok()).collect();
    names.retain(|name| name.ends_with(".md"));
    names.sort();
    let text = |name: &str| RunbookPage::text_of(&format!("../guides/{name}"));
    names.into_iter().map(|name| (name.clone(), text(&name))).collect()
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
