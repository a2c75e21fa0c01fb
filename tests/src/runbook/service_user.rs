//! Runs nodes as another user than the operator, as the packaged systemd unit does.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use crate::skip::find_program;

/// The id of the user and the group that stand for `mainstay`: those of `nobody`.
pub(super) const SERVICE_ID: u32 = 65_534;

/// The beginning of the loopback addresses that stand for `10.0.` in the manual.
pub(super) const NETWORK: &str = "127.10.";

/// The command that runs the rest of a command line as the service user.
///
/// # Errors
/// The reason to skip, if this machine cannot do that or lacks the addresses.
pub(super) fn command_prefix(directory: &Path) -> Result<Vec<String>, String> {
    if !fs::metadata(directory).is_ok_and(|found| found.uid() == 0) {
        return Err("only root can run the nodes as another user".to_owned());
    }
    TcpListener::bind(format!("{NETWORK}0.1:0"))
        .map_err(|error| format!("the addresses {NETWORK}x.y cannot be used: {error}"))?;
    let setpriv = find_program("MAINSTAY_TEST_SETPRIV", "setpriv")?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o755))
        .expect("the directory is ours");
    let (user, group) = (format!("--reuid={SERVICE_ID}"), format!("--regid={SERVICE_ID}"));
    let rest = ["--clear-groups".to_owned(), "--pdeathsig=keep".to_owned()];
    Ok([setpriv.display().to_string(), user, group].into_iter().chain(rest).collect())
}

/// A path at which the service user can run `program`: its own, or else that of a copy in `directory`.
pub(super) fn reachable_program(prefix: &[String], program: &Path, directory: &Path) -> PathBuf {
    let tried = Command::new(&prefix[0]).args(&prefix[1..]).arg(program).arg("--version").output();
    if tried.is_ok_and(|output| output.status.success()) {
        return program.to_owned();
    }
    let copy = directory.join("program");
    fs::copy(program, &copy).expect("the directory is ours");
    copy
}
