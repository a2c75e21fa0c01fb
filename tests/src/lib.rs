//! The harness of the black-box tests, which run real processes of the shipped program.
//!
//! A [`Cluster`] starts nodes on free ports with data in a temporary directory, and ends them when
//! it is dropped. A [`Client`] uses the native HTTP API. It is a second implementation on purpose:
//! the tests compare the program with `docs/programs/http.md`, not with its own client. A
//! [`BackgroundWriter`] generates a load and records the outcomes in a [`WriteHistory`], which is
//! then compared with the content of the cluster. Conditions are awaited with [`until`], which
//! fails after [`WAIT_TIMEOUT`]. A test that needs a program or a privilege gets it through
//! [`or_skip`].
//!
//! The harness does not depend on the internals of a node. Errors and unmet expectations panic,
//! because all callers are tests.

mod browser;
mod checksum;
mod client;
mod cluster;
mod command_line;
mod faults;
mod free_ports;
mod load;
mod node;
mod process;
mod runbook;
mod s3_server;
mod skip;
mod wait;
mod watch;

pub use browser::Browser;
pub use checksum::crc32c;
pub use client::{Client, NoResponse, Problem, Request, Response, http_client};
pub use cluster::{Cluster, ClusterPermit, cluster_permit};
pub use command_line::{CommandLine, CommandOutput, single_spaced};
pub use faults::log_pipe::LogPipe;
pub use faults::peer_proxy::PeerProxy;
pub use faults::small_disk::SmallDisk;
pub use free_ports::{free_port, free_port_range, probe_port};
pub use load::write_history::{Write, WriteHistory, assert_holds};
pub use load::writer::BackgroundWriter;
pub use mainstay_world::test_support::temporary_directory;
pub use node::{Node, NodePlan};
pub use process::{Process, Signal, send};
pub use runbook::page::{CommandBlock, RunbookPage, pages};
pub use runbook::runner::RunbookRunner;
pub use s3_server::S3Server;
pub use skip::{find_curl, find_program, or_skip, report_skip};
pub use wait::{WAIT_TIMEOUT, until};
pub use watch::{Change, Event, Message, Watch};

/// Encodes standard base64, as used for keys and values in JSON.
#[must_use]
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Decodes standard base64.
///
/// # Panics
/// If the text is not base64.
#[must_use]
pub fn from_base64(text: &str) -> Vec<u8> {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD
        .decode(text)
        .unwrap_or_else(|error| panic!("{text:?} is not base64: {error}"))
}
