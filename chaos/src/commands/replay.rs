//! `chaos replay`: runs one seed and prints its timeline as text.

use std::process::ExitCode;

use anyhow::Context;
use mainstay_tools::scenario::comparison;

use crate::{
    arguments::ReplayArguments,
    output, panics,
    report::{BuildInfo, RunSummary, Wanted},
    run::{RunPlan, run},
};

pub(crate) fn replay(arguments: &ReplayArguments) -> anyhow::Result<ExitCode> {
    panics::keep();
    let report = run(RunPlan { log: arguments.trace.is_some(), ..arguments.run.plan()? });
    output::print_line(&report.timeline);
    let BuildInfo { commit, toolchain } = BuildInfo::of_this_program();
    output::print_line(format_args!(
        "{} with seed {}: {} ms, trace {:032x}, toolchain {toolchain}, commit {commit}",
        report.plan.scenario.name(),
        report.plan.seed,
        report.simulated_ms,
        report.trace_hash,
    ));
    for (name, count) in report.coverage.iter() {
        output::print_line(format_args!("  {name} {count}"));
    }
    output::print_line(comparison(&report.plan.scenario.bounds(), &[&report.measurements]));
    for violation in &report.violations {
        output::print_line(format_args!(
            "VIOLATION {}",
            report.timeline.names.translate(violation)
        ));
    }
    if let Some(path) = &arguments.trace {
        std::fs::write(path, &report.log).with_context(|| format!("write {}", path.display()))?;
    }
    let wanted = Wanted { picture: false, pages: Some(arguments.run.report.clone()) };
    let report = RunSummary::of(report, &wanted);
    if let Some(page) = &report.page {
        output::print_line(format_args!("explained in {}", page.display()));
    }
    Ok(if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) })
}
