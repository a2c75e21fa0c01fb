//! The `chaos` binary: lists, runs, replays and shrinks simulations.
//!
//! Exit codes: 0 no violation, 1 a violation, 2 an invalid request.

fn main() -> std::process::ExitCode {
    mainstay_chaos::main()
}
