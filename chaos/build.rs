//! Records the commit and the compiler version, because a seed reproduces a run only with both.
//! It also records the level of optimisation, so that a slow build can say so.

#[path = "../crates/cli/build/facts.rs"]
mod facts;

use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    facts::pass_on("..", 40);
    let compiler = std::env::var("RUSTC").unwrap_or_else(|_unset| "rustc".to_owned());
    let version = Command::new(compiler).arg("--version").output();
    let version = version.ok().and_then(|output| String::from_utf8(output.stdout).ok());
    let version = version.unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=CHAOS_TOOLCHAIN={}", version.trim());
}
