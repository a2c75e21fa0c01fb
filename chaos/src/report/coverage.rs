//! The section on coverage: how often each event occurred, including faults that never did.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::{
    RunSummary,
    html::{grouped, table},
};
use crate::checkers::Coverage;

pub(super) fn section(runs: &[RunSummary]) -> Html {
    if runs.is_empty() {
        return Html::default();
    }
    let mut total = Coverage::default();
    let mut runs_with: BTreeMap<&str, u64> = BTreeMap::new();
    for run in runs {
        total.merge(&run.coverage);
        for (name, count) in run.coverage.iter() {
            *runs_with.entry(name).or_default() += u64::from(count > 0);
        }
    }
    let never: Vec<_> =
        total.iter().filter(|(_name, count)| *count == 0).map(|(name, _count)| name).collect();
    let rows = total.iter().filter(|(_name, count)| *count > 0).map(|(name, count)| {
        let tenths = count * 10 / runs.len() as u64;
        let average = format!("{}.{}", grouped(tenths / 10), tenths % 10);
        let share = format!("{} %", runs_with[name] * 100 / runs.len() as u64);
        (false, [name.to_owned(), grouped(count), average, share])
    });
    html! {
        section {
            h2 { "What the runs had" }
            @if !never.is_empty() { p { "Never, in any run: " (never.join(", ")) "." } }
            (table(["what", "in all", "a run, on average", "runs with it"], rows))
        }
    }
}
