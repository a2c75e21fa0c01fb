//! Executes the store operations of Patroni, implemented in a Python program without dependencies.

use std::path::Path;

use mainstay_tests::{Process, temporary_directory};

use crate::conformance::comparison::Comparison;

/// The Python program, which documents its operations.
const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/patroni.py");

/// Its output with a correct store.
const RIGHT: &str = "\
members have addresses
authentication: 9 etcdserver: authentication is not enabled
one takes: True two takes: False
one: updated two: lost
alive: 30 30
leader: one under its lease: True
two deletes what is not its own: False
dead: None leader: None
members/one: None
refused: 5 etcdserver: requested lease not found
two: taken updated
leader: two
two gives it up: True twice: False
left: /service/demo/initialize 7000
left: /service/demo/members/two running
left: /service/demo/status {\"optime\": 1}
seen: deleted leader deleted leader deleted members/one end=1 leader=one leader=one leader=two \
leader=two members/one=running members/two=running status={\"optime\": 1}
";

/// Runs the program against both systems.
///
/// # Panics
/// If the program fails, or its output differs.
pub(crate) async fn check(comparison: &Comparison, python: &Path) {
    for system in comparison.systems() {
        let directory = temporary_directory();
        let (stdout, stderr) = (directory.path().join("out"), directory.path().join("err"));
        let args = [PROGRAM.to_owned(), system.addresses.join(",")];
        let mut process = Process::start(python, args, &stdout, &stderr);
        let code = process.exit_code().await;
        assert_eq!(process.stdout(), RIGHT, "{}: {}", system.name, process.stderr());
        assert_eq!(code, 0, "{}: {}", system.name, process.stderr());
    }
}
