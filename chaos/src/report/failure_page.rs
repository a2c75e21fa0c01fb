//! The page that explains one failed run: what broke, why, and what would help; then the calls that show
//! it, the nodes at that moment, and what led there.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mainstay_tools::scenario::comparison;
use maud::{Html, html};

use super::{
    Answer, BuildInfo,
    html::{details, page, table},
    replace_file,
    timeline_picture::{TimelinePicture, legend},
};
use crate::{
    checkers::{Rule, Violation},
    history::Operation,
    run::RunReport,
    timeline::{EventKind, FaultKind, FaultWindow, NodeNames, Role, SecondsDisplay},
};

/// The most calls that are pointed out, events that are listed, and further violations.
const CALLS_MAX: usize = 8;
const EVENTS_MAX: usize = 50;
const FURTHER_MAX: usize = 20;

/// Without calls, the picture shows at least and at most so long a time before the violation.
const BEFORE_US_MIN: u64 = 300_000;
const BEFORE_US_MAX: u64 = 60_000_000;

/// Writes the page into `directory`, and returns its path.
pub(super) fn write(run: &RunReport, answers: &[Answer], directory: &Path) -> io::Result<PathBuf> {
    let planted = run.plan.planted.map(|bug| format!("-{bug}")).unwrap_or_default();
    let name = format!("{}{planted}-seed-{}", run.plan.scenario.name(), run.plan.seed);
    let path = directory.join(format!("{name}.html"));
    let content =
        run.violations.first().map(|first| content(run, first, answers)).unwrap_or_default();
    fs::create_dir_all(directory)?;
    replace_file(&path, page(&name, content).into_string().as_bytes())?;
    Ok(path)
}

fn content(run: &RunReport, violation: &Violation, answers: &[Answer]) -> Html {
    let at_us = violation.at_us.min(run.timeline.end_us());
    let calls = quoted_calls(run, violation);
    let mut faults = run.timeline.faults();
    faults.retain(|window| window.fault.kind != FaultKind::Episode && window.began_us <= at_us);
    let (from_us, until_us) = moment_us(&calls, &faults, at_us);
    // A bound is exceeded over a period, of which the violation marks the end.
    let period_us = run
        .periods_us
        .values()
        .filter(|period| violation.rule == Rule::Expectation && *period.end() == at_us);
    let from_us = period_us.map(|period| *period.start()).fold(from_us, u64::min);
    let names = &run.timeline.names;
    let margin_us = ((until_us - from_us) / 5).max(20_000);
    let whole = || TimelinePicture::whole(&run.timeline, &run.primaries);
    let zoomed = whole().zoomed(from_us.saturating_sub(margin_us), until_us + margin_us);
    let (build, bounds) = (BuildInfo::of_this_program(), run.plan.scenario.bounds());
    let further = run.violations.iter().skip(1);
    html! {
        header {
            p.kicker { (run.plan.scenario.name()) " · seed " (run.plan.seed) " · " (violation.rule.as_str()) }
            @for answer in answers { (answer_block(answer)) }
            p.facts {
                "At " (SecondsDisplay(at_us))
                @if let Some(node) = violation.node { ", on " (names.name(node)) }
                ": " (names.translate(&violation.what).trim_end_matches('.')) "."
            }
        }
        h2 { "The moment" }
        (legend(!run.primaries.is_empty()))
        (zoomed.with_calls(&run.history.operations, &calls).draw())
        @if !calls.is_empty() { (calls_table(&calls, names)) }
        h2 { "Faults until then" }
        (faults_table(&faults, from_us, at_us, names))
        h2 { "What led there" }
        (events_table(run, &calls, until_us))
        @if !bounds.is_empty() {
            h2 { "Measured values" }
            pre { (comparison(&bounds, &[&run.measurements])) }
        }
        h2 { "The whole run" }
        (whole().draw())
        @if further.len() > 0 {
            @let list = html! { @for it in further.clone().take(FURTHER_MAX) { p.facts { (names.translate(it)) } } };
            (details(&format!("Further violations: {}", further.len()), false, list))
        }
        p.provenance {
            code { (run.plan.replay_command()) } " repeats it with commit " (build.commit) " and "
            (build.toolchain) ". With " code { "shrink" } " in place of " code { "replay" }
            ", it becomes a short scenario file."
        }
    }
}

fn answer_block(Answer { headline, cause, remedy }: &Answer) -> Html {
    html! {
        h1.bad.rule { (headline) }
        dl.answer {
            @if let Some(cause) = cause { dt { "Cause" } dd { (cause) } }
            @if let Some(remedy) = remedy { dt { "What would help" } dd { (remedy) } }
        }
    }
}

/// The calls that the text of the violation quotes, in the order of time.
fn quoted_calls<'a>(run: &'a RunReport, violation: &Violation) -> Vec<&'a Operation> {
    let is_quoted = |call: &&Operation| {
        // Without its outcome, which a checker may have set aside.
        let text = call.to_string();
        violation.what.contains(text.split_once("], ").map_or(&*text, |(head, _outcome)| head))
    };
    run.history.operations.iter().filter(is_quoted).take(CALLS_MAX).collect()
}

/// The period to zoom to: that of the calls, or else the time since the last fault began.
fn moment_us(calls: &[&Operation], faults: &[FaultWindow], at_us: u64) -> (u64, u64) {
    let last_fault_us = faults.last().map_or(at_us, |window| window.began_us);
    let before_us = (at_us - last_fault_us).clamp(BEFORE_US_MIN, BEFORE_US_MAX);
    let from_us = calls.first().map_or(at_us.saturating_sub(before_us), |call| call.invoked_us);
    let ends_us = calls.iter().map(|call| call.returned_us.unwrap_or(call.invoked_us));
    (from_us.min(at_us), ends_us.fold(at_us, u64::max))
}

fn calls_table(calls: &[&Operation], names: &NodeNames) -> Html {
    let rows = (1..).zip(calls).map(|(number, call): (u32, _)| {
        let returned = call.returned_us.map(|us| SecondsDisplay(us).to_string());
        let cells = [
            number.to_string(),
            format!("client {}", call.client),
            names.name(call.node),
            call.call.to_string(),
            SecondsDisplay(call.invoked_us).to_string(),
            returned.unwrap_or_else(|| "never".to_owned()),
            call.outcome.to_string(),
        ];
        (false, cells)
    });
    table(["", "from", "to", "call", "sent", "answered", "response"], rows)
}

fn faults_table(faults: &[FaultWindow], from_us: u64, at_us: u64, names: &NodeNames) -> Html {
    if faults.is_empty() {
        return html! { p { "None: the rule was broken without any fault." } };
    }
    let rows = faults[faults.len().saturating_sub(EVENTS_MAX)..].iter().map(|window| {
        let (fault, is_active) = (&window.fault, window.touches(from_us, at_us));
        let ended = window.ended_us.filter(|us| *us <= at_us);
        let cells = [
            SecondsDisplay(window.began_us).to_string(),
            ended.map_or_else(|| "still active".to_owned(), |us| SecondsDisplay(us).to_string()),
            format!("#{} {} {}", fault.id, fault.kind.as_str(), names.translate(&fault.detail)),
            names.list(&fault.nodes),
            fault.kind.sentence().to_owned(),
        ];
        (is_active, cells)
    });
    table(["from", "until", "fault", "on", "what it does"], rows)
}

/// The last events and the marked calls until `until_us`, without what happens all the time.
fn events_table(run: &RunReport, calls: &[&Operation], until_us: u64) -> Html {
    let events = run.timeline.events().iter().filter(|event| event.at_us <= until_us);
    let events = events.filter(|event| {
        !matches!(
            event.kind,
            EventKind::Acknowledged { .. }
                | EventKind::OutcomeUnknown { .. }
                | EventKind::Forwarded
                | EventKind::Named { .. }
                | EventKind::Role { role: Role::Outsider, .. }
        )
    });
    let is_violation = |kind: &EventKind| matches!(kind, EventKind::Violation { .. });
    let mut lines: Vec<_> =
        events.map(|it| (it.at_us, is_violation(&it.kind), it.to_string())).collect();
    lines.extend((1..).zip(calls).map(|(number, call): (u32, _)| {
        (call.returned_us.unwrap_or(call.invoked_us), false, format!("call {number}: {call}"))
    }));
    lines.sort_by_key(|(at_us, is_violation, _text)| (*at_us, *is_violation));
    let skipped = lines.len().saturating_sub(EVENTS_MAX);
    let rows = lines.into_iter().skip(skipped);
    table(
        ["time", "event"],
        rows.map(|(us, is_bad, text)| {
            (is_bad, [SecondsDisplay(us).to_string(), run.timeline.names.translate(text)])
        }),
    )
}
