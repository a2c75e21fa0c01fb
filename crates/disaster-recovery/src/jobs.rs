//! The work that a running node does with its archive, on request or on a schedule.
//!
//! Whatever builds a second store runs in a child process, so that it does not burden the node.
//!
//! ```text
//! archive_reader  the child process that verifies the archive, or reads past keys from it
//! drills          scheduled restores and switchovers
//! shortage        whether a restore fits beside the running node
//! ```

pub(crate) mod archive_reader;
pub(crate) mod drills;
mod shortage;

use std::path::Path;

use tokio::process::Command;

/// A command that runs the binary at `program` under the name `mainstay`. The file may be called
/// `etcd`, and under that name the binary would expect etcd's flags.
fn own_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg0("mainstay");
    command
}
