//! The shipped program as a binary of this package, so that the tests run the version with which
//! they were built.

fn main() -> std::process::ExitCode {
    mainstay_cli::main()
}
