//! `chaos replay`: runs one seed and prints its timeline as text.

use std::process::ExitCode;

use anyhow::Context;

use crate::{
    arguments::ReplayArguments,
    output, panics,
    run::{RunPlan, run},
};

pub(crate) fn replay(arguments: &ReplayArguments) -> anyhow::Result<ExitCode> {
    panics::keep();
    let report = run(RunPlan {
        scenario: arguments.scenario,
        seed: arguments.seed,
        planted: arguments.plant.map(|plant| plant.name),
        log: arguments.trace.is_some(),
    });
    output::print_line(&report.timeline);
    output::print_line(format_args!(
        "{} with seed {}: {} ms, trace {:032x}, toolchain {}",
        report.scenario,
        report.seed,
        report.simulated_ms,
        report.trace_hash,
        env!("CHAOS_TOOLCHAIN"),
    ));
    for (name, count) in report.coverage.iter() {
        output::print_line(format_args!("  {name} {count}"));
    }
    for violation in &report.violations {
        output::print_line(format_args!("VIOLATION {violation}"));
    }
    if let Some(path) = &arguments.trace {
        std::fs::write(path, &report.log).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) })
}
