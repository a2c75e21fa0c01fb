//! Has no code. Its manifest turns on the features that only the simulator and the tests need, so
//! that `cargo run`, `chaos` and `cargo test --workspace` share one build.
//!
//! Cargo compiles a package again for other features, and with it all that depends on it. It unites
//! the features of the packages that a command selects, so this crate is a default member of the
//! workspace and a dependency of `chaos`. `mainstay-cli` does not depend on it: `cargo install` and
//! `-p mainstay-cli` give the program without these features.
