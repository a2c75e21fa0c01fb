//! Starts the node's own binary as a child process, for work that must not burden the node.

use std::path::Path;

use tokio::process::Command;

/// A command that runs the binary at `program` under the name `mainstay`. The file may be called
/// `etcd`, and under that name the binary would expect etcd's flags.
pub(crate) fn own_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg0("mainstay");
    command
}
