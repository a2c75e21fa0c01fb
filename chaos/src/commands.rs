//! The commands of the program `chaos`.

mod replay;
mod run;
mod run_list;
mod worker;

use std::process::ExitCode;

use clap::Parser as _;

use crate::{
    arguments::{Arguments, Command},
    output,
    planted_bugs::PLANTED_BUGS,
    scenarios, watchdog,
};

/// Runs the program: parses the arguments of the process, and runs the command.
#[must_use]
pub fn main() -> ExitCode {
    if let Err(error) = watchdog::start() {
        print_error(&error.into());
        return ExitCode::from(2);
    }
    let outcome = match Arguments::parse().command {
        Command::List => list(),
        Command::Run(arguments) => run::run(&arguments),
        Command::Replay(arguments) => replay::replay(&arguments),
        Command::Worker => worker::work(),
    };
    match outcome {
        Ok(code) => code,
        Err(error) => {
            print_error(&error);
            ExitCode::from(2)
        }
    }
}

/// Prints the scenarios and the bugs that can be planted, with their summaries.
#[expect(clippy::unnecessary_wraps, reason = "commands have one shape")]
fn list() -> anyhow::Result<ExitCode> {
    for scenario in scenarios::every() {
        output::print_line(format_args!("scenario {}\n    {}", scenario.name, scenario.summary));
    }
    for plant in PLANTED_BUGS {
        output::print_line(format_args!("plant {}\n    {}", plant.name, plant.summary));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints an error of the command itself.
fn print_error(error: &anyhow::Error) {
    output::print_error(format_args!("chaos: {error:#}"));
}
