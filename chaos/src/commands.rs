//! The commands of the binary.

pub(crate) mod replay;
pub(crate) mod run;
mod run_list;
pub(crate) mod worker;

use std::process::ExitCode;

use mainstay_chaos::{output, planted_bugs::PLANTED_BUGS, scenarios};

/// Prints the scenarios and the bugs that can be planted, with their summaries.
#[expect(clippy::unnecessary_wraps, reason = "commands have one shape")]
pub(crate) fn list() -> anyhow::Result<ExitCode> {
    for scenario in scenarios::every() {
        output::print_line(format_args!("scenario {}\n    {}", scenario.name, scenario.summary));
    }
    for plant in PLANTED_BUGS {
        output::print_line(format_args!("plant {}\n    {}", plant.name, plant.summary));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints an error of the command itself.
pub(crate) fn print_error(error: &anyhow::Error) {
    output::print_error(format_args!("chaos: {error:#}"));
}
