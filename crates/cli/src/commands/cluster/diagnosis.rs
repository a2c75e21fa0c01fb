//! Examines the deployment and prints its diagnosis, for `status`, `doctor` and `health`.

use std::time::Duration;

use mainstay_client::{
    Client, Endpoint,
    diagnosis::{Condition, Diagnosis, MemberState, Severity},
    doctor::{self, Examination, ExaminationScope},
};

use crate::{commands::node_timeout, output::format::legible_line};

/// The width at which sentences are wrapped.
const WIDTH: usize = 100;

/// Asks `endpoints` and the nodes within `scope` that they know. On a fast network, each call may take
/// `floor`.
pub(super) async fn examine(
    client: &Client,
    endpoints: Vec<Endpoint>,
    scope: &ExaminationScope,
    floor: Duration,
) -> Examination {
    let examination = examine_expecting(client, &endpoints, scope, floor, Duration::ZERO).await;
    if slowest_response(&examination).is_none()
        && let Some(expected) = node_timeout::fastest_response(client).await
        && node_timeout::is_worth_retrying(floor, expected)
    {
        return examine_expecting(client, &endpoints, scope, floor, expected).await;
    }
    examination
}

/// As [`examine`], where a call is known to take `expected`. If a member does not respond in time
/// although its peers hear it, it may be far away, and gets longer.
pub(super) async fn examine_expecting(
    client: &Client,
    endpoints: &[Endpoint],
    scope: &ExaminationScope,
    floor: Duration,
    expected: Duration,
) -> Examination {
    let ask = async |expected| {
        let options = node_timeout::options(client.options(), floor, expected);
        doctor::examine_within(&client.with_options(options), endpoints.to_vec(), scope.clone())
            .await
    };
    let examination = ask(expected).await;
    let sites = examination.deployment.sites.iter();
    let round_trips_ms = sites.flat_map(|site| {
        let is_unreachable =
            |id| site.member(id).is_some_and(|it| it.state == MemberState::Unreachable);
        site.links
            .iter()
            .filter(move |link| is_unreachable(link.to))
            .filter_map(|it| it.round_trip_ms)
    });
    // TCP, TLS and the call take up to four round trips.
    let beyond = round_trips_ms.reduce(f64::max).map(|ms| 4.0 * ms / 1_000.0);
    let beyond = beyond.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    match beyond.zip(slowest_response(&examination)).map(|(far, near)| far.saturating_add(near)) {
        Some(needed) if node_timeout::is_worth_retrying(floor.max(2 * expected), needed) => {
            ask(needed).await
        }
        _ => examination,
    }
}

/// `None` if no node has responded.
fn slowest_response(examination: &Examination) -> Option<Duration> {
    let responses = examination.probe.probes.iter().filter_map(|it| it.observation.as_ref().ok());
    // The uncertainty of a clock's offset is half the time of the call.
    responses.map(|it| Duration::from_millis(2 * it.clock.uncertainty_ms)).max()
}

/// For a terminal: each headline, with its consequences and the advice below it.
pub(super) fn text(diagnosis: &Diagnosis) -> String {
    diagnosis.conditions().map(condition_text).collect::<Vec<_>>().join("\n")
}

fn condition_text(condition: &Condition) -> String {
    let label = match condition.severity {
        Severity::Ok | Severity::Notice => "",
        Severity::Warning => "WARNING: ",
        Severity::Critical => "CRITICAL: ",
    };
    let mut text = wrapped(label, &condition.headline);
    text.extend(condition.consequences.iter().map(|sentence| wrapped("  ", sentence)));
    if let Some(advice) = &condition.advice {
        text.push_str(&wrapped("  What to do: ", &advice.text));
        text.extend(advice.command.iter().map(|command| wrapped("     Command: ", command)));
        text.extend(advice.page.iter().map(|page| wrapped("         See: ", page)));
    }
    text
}

/// `sentence` after `label`, in lines that are indented by the length of the label.
pub(super) fn wrapped(label: &str, sentence: &str) -> String {
    let (mut text, mut width) = (label.to_owned(), label.len());
    // Names and errors come from the nodes, and may contain control characters.
    for (at, word) in legible_line(sentence).split(' ').enumerate() {
        let length = word.chars().count();
        if at > 0 && width + 1 + length > WIDTH {
            text.push_str(&format!("\n{:1$}", "", label.len()));
            width = label.len();
        } else if at > 0 {
            text.push(' ');
            width += 1;
        }
        text.push_str(word);
        width += length;
    }
    text + "\n"
}

/// For a pipe: severity, state, description and advice of each condition, separated by tabs.
pub(super) fn lines(diagnosis: &Diagnosis) -> String {
    let line = |condition: &Condition| {
        let (severity, state) = (condition.severity.as_str(), condition.code());
        let advice = condition.advice.as_ref().map(ToString::to_string).unwrap_or_default();
        let (found, advice) = (legible_line(&condition.description()), legible_line(&advice));
        format!("{severity}\t{state}\t{found}\t{advice}\n")
    };
    diagnosis.conditions().map(line).collect()
}

#[cfg(test)]
mod tests {
    use mainstay_client::diagnosis::{Deployment, Unanswered, diagnose};

    use super::*;

    #[test]
    fn what_a_node_says_breaks_neither_the_width_of_a_terminal_nor_the_columns_of_a_pipe() {
        let error = format!("a\tb\n\u{1b}[2J{}", " long".repeat(40));
        let unanswered = [Unanswered::new("http://a:1", error, None)];
        let diagnosis = diagnose(&Deployment::of(&[], &unanswered, 0));
        let text = text(&diagnosis);
        assert!(text.starts_with("CRITICAL: No node responds\n  http://a:1 "), "{text}");
        assert!(text.ends_with("See: docs/runbook/lost-node.md\n"), "{text}");
        assert!(text.lines().all(|line| line.len() <= WIDTH && !line.contains('\u{1b}')), "{text}");
        let lines = lines(&diagnosis);
        assert_eq!((lines.lines().count(), lines.split('\t').count()), (1, 4), "{lines}");
    }
}
