//! Compares the detector with fixed timeouts and with plain Gaussian phi on seeded traces.
//!
//! `cargo run --release -p mainstay-failure-detector --example detectors` prints the table;
//! `--heartbeats N` shortens the traces, and `--seed N` generates others. The quality bounds of the
//! detector are tests of this example, on shorter traces.

#![expect(clippy::print_stdout, reason = "a program that prints a table")]

use std::{env, error::Error};

mod comparison;
mod contender;
mod quality;
mod random;
mod trace;

#[cfg(test)]
mod quality_bounds;

use comparison::Comparison;

/// A day of heartbeats at intervals of 50 ms.
const HEARTBEATS: usize = 1_728_000;

/// The seed of the table in `docs/internals/failure-detector.md`.
const SEED: u64 = 1;

fn main() -> Result<(), Box<dyn Error>> {
    let (mut heartbeats, mut seed) = (HEARTBEATS, SEED);
    let mut arguments = env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("{name} needs a value"))?;
        match name.as_str() {
            "--heartbeats" => heartbeats = value.parse()?,
            "--seed" => seed = value.parse()?,
            _ => {
                return Err(format!("unknown option {name}: --heartbeats N, --seed N").into());
            }
        }
    }
    let comparison = Comparison::run(heartbeats, seed);
    print!("{}", comparison.table());
    print!("{}", comparison.summary());
    Ok(())
}
