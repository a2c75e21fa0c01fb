//! The program `mainstay`. All of its code is in the library of this crate.

fn main() -> std::process::ExitCode {
    mainstay_cli::main()
}
