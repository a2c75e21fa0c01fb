//! The part of `protoc` that prost's build scripts use, so that it need not be installed.
//!
//! The supported call is `protoc --include_imports --include_source_info -o FILE -I DIR...
//! PROTO...`, which compiles the files and writes their descriptors. All other flags are refused.
//! It generates no code and supports no plugins.

use std::{env, error::Error, ffi::OsString, fs, path::PathBuf, process::ExitCode};

/// The arguments of a call.
#[derive(Debug, Default)]
struct Call {
    imports: bool,
    source_info: bool,
    output: Option<PathBuf>,
    directories: Vec<PathBuf>,
    files: Vec<PathBuf>,
}

#[expect(clippy::print_stderr, reason = "a build script shows it as what went wrong")]
fn main() -> ExitCode {
    match call(env::args_os().skip(1)).and_then(|call| compile(&call)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn call(mut args: impl Iterator<Item = OsString>) -> Result<Call, Box<dyn Error>> {
    let mut call = Call::default();
    while let Some(word) = args.next() {
        let text = word.to_string_lossy();
        match &*text {
            "--include_imports" => call.imports = true,
            "--include_source_info" => call.source_info = true,
            "-o" => call.output = Some(args.next().ok_or("-o wants a file")?.into()),
            "-I" => call.directories.push(args.next().ok_or("-I wants a directory")?.into()),
            flag if flag.starts_with('-') => return Err(format!("{flag} is not known").into()),
            _file => call.files.push(word.into()),
        }
    }
    Ok(call)
}

fn compile(call: &Call) -> Result<(), Box<dyn Error>> {
    let output = call.output.as_ref().ok_or("descriptors are all that is made; -o is missing")?;
    let mut compiler = protox::Compiler::new(&call.directories)?;
    compiler.include_imports(call.imports).include_source_info(call.source_info);
    compiler.open_files(&call.files)?;
    fs::write(output, compiler.encode_file_descriptor_set())?;
    Ok(())
}
