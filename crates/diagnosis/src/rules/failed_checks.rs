//! The rule about the doctor's checks that have failed.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    condition::{Advice, Condition, DoctorCheck},
    state::{Severity, State},
    text::{capitalised, list},
};

/// One condition for each check with a critical result that no `known` condition explains. A
/// certificate that expires soon is one too, because it ends all service at a known time.
pub(super) fn conditions(failed: &[Condition], known: &[Condition]) -> Vec<Condition> {
    let mut by_check: BTreeMap<DoctorCheck, Vec<&Condition>> = BTreeMap::new();
    let is_urgent = |result: &&Condition| {
        result.severity == Severity::Critical || result.check == Some(DoctorCheck::Certificate)
    };
    for result in failed.iter().filter(is_urgent) {
        if let Some(check) = result.check
            && !known.iter().any(|cause| explains(cause, check, &result.subject))
        {
            by_check.entry(check).or_default().push(result);
        }
    }
    by_check.into_iter().map(|(check, results)| merged(check, &results)).collect()
}

/// Whether `cause` is the reason why `check` fails for `subject`.
fn explains(cause: &Condition, check: DoctorCheck, subject: &str) -> bool {
    match cause.state {
        State::Full => matches!(check, DoctorCheck::Quota | DoctorCheck::Disk),
        State::ArchiveAway | State::Forked => check == DoctorCheck::Archive,
        State::NoQuorum | State::FailedOver | State::MemberCutOff | State::SlowLinks => {
            check == DoctorCheck::Link
        }
        State::SlowDisk => check == DoctorCheck::Sync && subject == cause.subject,
        _ => false,
    }
}

/// The results of one check on all nodes, as one condition.
fn merged(check: DoctorCheck, results: &[&Condition]) -> Condition {
    let what = match check {
        DoctorCheck::Sync => "The disk is too slow".to_owned(),
        DoctorCheck::Disk => "The disk is nearly full".to_owned(),
        DoctorCheck::Processor => "The processors are overloaded".to_owned(),
        DoctorCheck::Link => "Links between members are slow or down".to_owned(),
        DoctorCheck::Clock => "The clocks are far apart".to_owned(),
        DoctorCheck::Certificate if results.iter().all(|it| it.severity < Severity::Critical) => {
            "A certificate expires soon".to_owned()
        }
        DoctorCheck::Certificate => "A certificate has to be renewed now".to_owned(),
        _ => format!("The check of the {} fails", check.as_str()),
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
