//! The `chaos` binary: lists, runs and replays simulations.
//!
//! Exit codes: 0 no violation, 1 a violation, 2 an invalid request.

mod arguments;
mod commands;

use std::process::ExitCode;

use clap::Parser;
use mainstay_chaos::watchdog;

use crate::arguments::{Arguments, Command};

/// The same allocator as in the simulated program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Err(error) = watchdog::start() {
        commands::print_error(&error.into());
        return ExitCode::from(2);
    }
    let outcome = match Arguments::parse().command {
        Command::List => commands::list(),
        Command::Run(arguments) => commands::run::run(&arguments),
        Command::Replay(arguments) => commands::replay::replay(&arguments),
        Command::Worker => commands::worker::work(),
    };
    match outcome {
        Ok(code) => code,
        Err(error) => {
            commands::print_error(&error);
            ExitCode::from(2)
        }
    }
}
