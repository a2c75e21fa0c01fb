//! The tests of the shipped program as a process, and of the rules of this repository.
//!
//! They are one program, so that it is linked once and no module waits for the slowest test of
//! another. A filter selects a module: `cargo test --workspace --test system conformance::`.

mod cluster;
mod conformance;
mod environment;
mod free_ports;
mod long_run_budget;
mod openapi;
mod tidy;

/// The program under test, built together with the tests.
const PROGRAM: &str = env!("CARGO_BIN_EXE_mainstay_under_test");
