//! Passes the commit of the build and its level of optimisation to the program.

#[path = "build/facts.rs"]
mod facts;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    facts::pass_on("../..", 9);
}
