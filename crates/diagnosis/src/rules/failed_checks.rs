//! The rule about the doctor's checks that have failed.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    condition::{Advice, Condition},
    state::{Severity, State},
    text::{capitalised, list},
};

/// One condition for each check with a critical result that no `known` condition explains.
pub(super) fn conditions(failed: &[Condition], known: &[Condition]) -> Vec<Condition> {
    let mut by_check: BTreeMap<&str, Vec<&Condition>> = BTreeMap::new();
    for result in failed.iter().filter(|result| result.severity == Severity::Critical) {
        if !known.iter().any(|cause| explains(cause, result)) {
            by_check.entry(result.check).or_default().push(result);
        }
    }
    by_check.into_iter().map(|(check, results)| merged(check, &results)).collect()
}

fn explains(cause: &Condition, result: &Condition) -> bool {
    match cause.state {
        State::Full => matches!(result.check, "quota" | "disk"),
        State::ArchiveAway | State::Forked => result.check == "archive",
        State::NoQuorum | State::MemberCutOff | State::SlowLinks => result.check == "link",
        State::SlowDisk => result.check == "sync" && result.subject == cause.subject,
        _ => false,
    }
}

/// The results of one check on all nodes, as one condition.
fn merged(check: &str, results: &[&Condition]) -> Condition {
    let what = match check {
        "sync" => "The disk is too slow".to_owned(),
        "disk" => "The disk is nearly full".to_owned(),
        "processor" => "The processors are overloaded".to_owned(),
        "link" => "Links between members are slow or down".to_owned(),
        "clock" => "The clocks are far apart".to_owned(),
        "certificate" => "A certificate has to be renewed now".to_owned(),
        _ => format!("The check of the {check} fails"),
    };
    let subjects = results.iter().map(|result| result.subject.as_str());
    let nodes = list(subjects.filter(|node| !node.is_empty()).collect::<BTreeSet<_>>());
    let headline = if nodes.is_empty() { what } else { format!("{what} on {nodes}") };
    let found = results.iter().map(|result| match result.subject.as_str() {
        "" => format!("Found: {}.", result.headline),
        node => format!("{node}: {}.", result.headline),
    });
    let advice = results.iter().find_map(|result| result.advice.clone());
    let advice =
        advice.map(|advice| Advice { text: format!("{}.", capitalised(&advice.text)), ..advice });
    let condition = Condition::new(State::CheckFailed, Severity::Warning, headline).with_all(found);
    Condition { advice, ..condition }
}
