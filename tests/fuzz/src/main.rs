//! One libFuzzer program for all targets; `FUZZ_TARGET` selects one.
//!
//! At its start it writes valid inputs into the directory `FUZZ_CORPUS`. A target fails by a panic,
//! which includes an overflow, or by exceeding libFuzzer's limits on time and memory.

#![no_main]

mod archive;
mod bbolt;
mod directory;
mod hpack;
mod memory_disk;
mod peer;
mod store;
mod txn;

/// The rewriter's own source files, because `mainstay_http` keeps it private.
#[path = "../../../crates/http/src/server"]
#[allow(unused_imports, reason = "the rest of the server is missing")]
mod server {
    pub(crate) mod authority;
    pub(crate) mod metered_stream {
        pub(crate) const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    }
}

use std::{env, fs, path::PathBuf, sync::LazyLock};

use mainstay_world::Scope;
use tokio::runtime::{Builder, Runtime};

struct Target {
    name: &'static str,
    /// Parses an input; returns whether it is valid.
    run: fn(&[u8]) -> bool,
    seeds: fn() -> Vec<Vec<u8>>,
}

static TARGETS: [Target; 9] = [
    Target { name: "hpack", run: hpack::run, seeds: hpack::seeds },
    Target { name: "peer", run: peer::run, seeds: peer::seeds },
    Target { name: "log", run: directory::run_log, seeds: directory::log_seeds },
    Target { name: "snapshot", run: directory::run_snapshot, seeds: directory::snapshot_seeds },
    Target { name: "saved-snapshot", run: archive::run_saved, seeds: archive::saved_seeds },
    Target { name: "archive", run: archive::run_object, seeds: archive::object_seeds },
    Target { name: "encrypted", run: archive::run_encrypted, seeds: archive::encrypted_seeds },
    Target { name: "bbolt", run: bbolt::run, seeds: bbolt::seeds },
    Target { name: "txn", run: txn::run, seeds: txn::seeds },
];

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.iter().find(|target| target.name == name);
    target.expect("FUZZ_TARGET names one of the targets in scripts/fuzz.sh")
});

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    (TARGET.run)(input);
});

fn write_seeds() {
    let Some(corpus) = env::var_os("FUZZ_CORPUS").map(PathBuf::from) else { return };
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        if !(TARGET.run)(seed) {
            eprintln!("invalid seed {number}");
        }
        fs::write(corpus.join(format!("seed-{number}")), seed).expect("the corpus is writable");
    }
}

/// Runs a future of the product, which needs a scope.
fn block_on<F: Future>(future: F) -> F::Output {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        Builder::new_current_thread().enable_time().build().expect("a runtime can be made")
    });
    RUNTIME.block_on(Scope::production().run(future))
}

/// An input whose first byte selects one of the parsers of a target.
fn tagged(tag: u8, bytes: &[u8]) -> Vec<u8> {
    [&[tag], bytes].concat()
}
