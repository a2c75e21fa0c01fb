//! Passes the commit of the build and its level of optimisation to the program.

#[path = "build/commit.rs"]
mod commit;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    commit::pass_on("../..", 9);
    let level = std::env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo:rustc-env=MAINSTAY_OPT_LEVEL={level}");
}
