//! Compares the detector with fixed timeouts and with plain Gaussian phi on seeded traces.
//!
//! `cargo run --release -p mainstay-failure-detector --example detectors` prints the table;
//! `--heartbeats N` shortens the traces, and `--seed N` generates others. The quality bounds of the
//! detector are tests of this example, on shorter traces.
//!
//! With heartbeats every 50 ms, the suspect level detects a crash in 246 ms on average over all traces.
//! The shortest fixed timeout with as few mistakes on its worst trace takes 309 ms. A fixed timeout is
//! as good or better in these cases:
//!
//! - On one network that never changes, a timeout chosen for that network detects as fast or faster.
//! - The failed level takes 455 ms, and a fixed timeout with as few mistakes takes 344 ms. So use the
//!   suspect level for decisions about time.
//! - A sender that stalls cannot be told from a dead one by any detector. The leader lease and the
//!   sender's own reports prevent the needless election.
//!
//! Phi 8 does not guarantee one mistake in 10^8 heartbeats, because real networks do not follow the
//! model. The worst trace has 51 mistakes in a million.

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

/// The seed of the results in the comment above.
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
