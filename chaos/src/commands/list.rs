//! `chaos list`: the built-in scenarios, and the bugs that can be planted.

use std::io::{self, IsTerminal as _};

use crate::{
    output,
    planted_bugs::{PLANTED_BUGS, PlantedBug},
    scenarios,
};

/// The files that make good templates, each with a description that fits into one line.
const TEMPLATES: [(&str, &str); 11] = [
    ("lost-zone", "five nodes in three zones lose the leader's zone"),
    ("site-failover", "the primary site is lost, and the standby takes over"),
    ("isolate-the-leader", "the leader is cut off from the other nodes"),
    ("split-brain", "partitions leave the leader in the minority"),
    ("paused-leader", "the leader's process is paused"),
    ("restart-storm", "nodes are killed and restarted in quick succession"),
    ("power-loss-of-all", "all nodes lose power at the same time"),
    ("shaky-links", "messages are delayed and lost"),
    ("slow-disks", "syncs become slow"),
    ("lost-disk", "a node returns with an empty disk"),
    ("etcd-crashes", "nodes crash while clients use the etcd API"),
];

/// Prints everything to a pipe, and to a terminal only if `shows_all` is set.
pub(super) fn list(shows_all: bool) {
    output::print_line(if shows_all || !io::stdout().is_terminal() {
        everything()
    } else {
        overview()
    });
}

fn overview() -> String {
    let (chaos, scenarios) = (output::program_name(), scenarios::every().count());
    let templates = TEMPLATES.map(|(name, summary)| format!("  {name:<20}{summary}\n")).concat();
    format!(
        "Scenario files to start from:\n{templates}\n\
         Copy one:       {chaos} show lost-zone > my-layout.toml\n\
         Run it:         {chaos} run my-layout.toml --seeds 1..10\n\
         Random faults:  {chaos} run --scenario swarm --for 5m\n\n\
         `{chaos} list --all` shows all {scenarios} scenarios and {} bugs to plant.",
        PLANTED_BUGS.len()
    )
}

fn everything() -> String {
    let scenarios = scenarios::every()
        .map(|scenario| format!("scenario {}\n    {}", scenario.name(), scenario.summary()));
    let bugs = PLANTED_BUGS.iter().map(|PlantedBug { name, summary, scenario, .. }| {
        format!("plant {name}\n    {summary}; {scenario} shows it")
    });
    scenarios.chain(bugs).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_fits_on_a_screen_and_lists_only_files_that_can_be_shown() {
        let text = overview();
        assert!(text.lines().count() < 24 && text.lines().all(|line| line.len() <= 80), "{text}");
        for (name, _summary) in TEMPLATES {
            assert!(scenarios::text_of(name).is_some(), "{name}");
        }
    }
}
