//! Generates `crates/etcd-protocol/src/generated` from the protocol files of that crate.
//!
//! The generated code is committed, so that a build of Mainstay needs neither a protobuf compiler
//! nor code generators. The test below fails if the files and the code differ.

use std::{error::Error, fs, path::Path, process::ExitCode};

/// The files to compile. All others are imported by these.
const FILES: [&str; 9] = [
    "kv.proto",
    "watch.proto",
    "lease.proto",
    "cluster.proto",
    "maintenance.proto",
    "auth.proto",
    "lock.proto",
    "election.proto",
    "health.proto",
];

const HEADER: &str = "//! Generated from `proto/` by `scripts/generate-protocol.sh`; not to be \
    edited.\n\n";

#[expect(clippy::print_stderr, reason = "shown to whoever generates")]
fn main() -> ExitCode {
    match generate(&protocol().join("src/generated")) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// The directory of the crate `etcd-protocol`.
fn protocol() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../crates/etcd-protocol"))
}

/// Writes the descriptors and a module for each package into `directory`.
fn generate(directory: &Path) -> Result<(), Box<dyn Error>> {
    fs::create_dir_all(directory)?;
    let mut compiler = protox::Compiler::new([protocol().join("proto")])?;
    compiler.include_imports(true).open_files(FILES)?;
    fs::write(directory.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    // Only the Rust code needs the comments, not the descriptors.
    compiler.include_source_info(true);
    tonic_prost_build::configure()
        .build_transport(false)
        .build_server(false)
        .bytes(".")
        .out_dir(directory)
        .compile_fds(compiler.file_descriptor_set())?;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            let code = fs::read_to_string(&path)?;
            if !code.starts_with(HEADER) {
                fs::write(&path, format!("{HEADER}{code}"))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
        let entries = fs::read_dir(directory).expect("the directory can be read");
        entries
            .map(|entry| {
                let entry = entry.expect("the directory can be listed");
                let name = entry.file_name().into_string().expect("a name is text");
                (name, fs::read(entry.path()).expect("a file can be read"))
            })
            .collect()
    }

    #[test]
    fn the_committed_code_matches_the_protocol_files() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        generate(directory.path()).expect("the protocol files compile");
        let (wanted, found) = (files(directory.path()), files(&protocol().join("src/generated")));
        assert_eq!(
            wanted.keys().collect::<Vec<_>>(),
            found.keys().collect::<Vec<_>>(),
            "run scripts/generate-protocol.sh"
        );
        for (name, wanted) in wanted {
            assert!(found[&name] == wanted, "{name} differs: run scripts/generate-protocol.sh");
        }
    }
}
