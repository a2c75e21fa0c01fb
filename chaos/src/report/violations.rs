//! The section on violations: each with its rule and the command that replays the run.

use maud::{Html, html};

use super::RunSummary;
use crate::timeline::SecondsDisplay;

/// The maximum number of runs in this section.
const RUNS_MAX: usize = 50;

/// The maximum number of violations shown for each run.
const VIOLATIONS_MAX: usize = 6;

pub(super) fn section(runs: &[RunSummary]) -> Html {
    let failing: Vec<_> = runs.iter().filter(|run| !run.violations.is_empty()).collect();
    html! {
        @if !failing.is_empty() {
            section {
                h2 { "Violations" }
                @for run in failing.iter().take(RUNS_MAX) { (card(run)) }
                @if failing.len() > RUNS_MAX {
                    p { (failing.len() - RUNS_MAX) " more runs failed; the table at the end has them." }
                }
            }
        }
    }
}

fn card(run: &RunSummary) -> Html {
    html! {
        article.violation {
            h3 {
                (run.scenario) " " span.seed { "seed " (run.seed) }
                @if let Some(bug) = &run.planted { " " span.badge { "planted: " (bug) } }
            }
            p {
                code { (run.replay) }
                @if let Some(name) = run.page.as_ref().and_then(|page| page.file_name()) {
                    " " a href={ "./" (name.to_string_lossy()) } { "What happened" }
                }
            }
            dl {
                @for violation in run.violations.iter().take(VIOLATIONS_MAX) {
                    dt {
                        (violation.rule.as_str()) " "
                        span.when {
                            @if let Some(node) = violation.node { (run.names.name(node)) ", " }
                            // Violations found after the end of a run have no time.
                            @if violation.at_us == u64::MAX { "at the end" }
                            @else { (SecondsDisplay(violation.at_us)) }
                        }
                    }
                    dd { (run.names.translate(&violation.what)) br; span.sentence { (violation.rule.sentence()) } }
                }
            }
            @if run.violations.len() > VIOLATIONS_MAX {
                p { "and " (run.violations.len() - VIOLATIONS_MAX) " more in this run" }
            }
        }
    }
}
