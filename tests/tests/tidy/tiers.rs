//! Checks that the only tests that `cargo test` leaves out are those of the second tier.

use crate::tidy::{code_lines, read, relative, root, sources};

/// What the second tier has. `.cargo/rustdoc` names each at the end of the first tier.
const KINDS: [&str; 4] = ["planted bugs", "runbook", "hostile environment", "long run"];

#[test]
fn every_ignored_test_is_of_a_kind_that_the_first_tier_announces() {
    let announcement = read(&root().join(".cargo/rustdoc"));
    for kind in KINDS {
        assert!(announcement.contains(kind), "{kind} is not announced");
    }
    let attributes = KINDS.map(|kind| format!("#[ignore = \"second tier: {kind}\"]"));
    for file in sources().filter(|file| !file.ends_with("tidy/tiers.rs")) {
        for (number, line) in code_lines(&read(&file)) {
            assert!(
                !line.contains("#[ignore") || attributes.iter().any(|known| known == line.trim()),
                "{}:{number} needs one of {attributes:?}",
                relative(&file)
            );
        }
    }
}
