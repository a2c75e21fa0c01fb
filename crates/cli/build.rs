//! Passes the commit of the build to the program.

#[path = "build/commit.rs"]
mod commit;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    commit::pass_on("../..", 9);
}
