//! The user's command during a scenario: its start, its calls, and the end of all its processes.

use std::{
    env,
    ffi::{OsStr, OsString},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::Duration,
};

use anyhow::Context as _;
use mainstay_client::diagnosis::text::count;
use mainstay_world::{Instant, timeout, whole_ms};

use super::{
    call_counter::CallCounter,
    steps::{POLL, PlayedFault},
};
use crate::{
    commands::dev::local_cluster::layout::DevClusterLayout,
    exit::UsageError,
    output::{Output, format::show_ms, stdio::note},
    process_tree::ProcessTree,
};

/// The file that is created when the cluster has recovered from the last step.
pub(super) const STEPS_DONE: &str = "steps-done";

/// The time from SIGTERM to SIGKILL.
const GRACE: Duration = Duration::from_secs(2);

pub(super) struct UserCommand {
    tree: ProcessTree,
    calls: CallCounter,
}

/// Refuses a program that does not exist, before a cluster is started for it.
pub(super) fn check(program: &OsStr) -> Result<(), UsageError> {
    let is_executable = |path: &Path| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let is_found = match env::var_os("PATH") {
        _ if program.as_encoded_bytes().contains(&b'/') => is_executable(program.as_ref()),
        Some(path) => {
            env::split_paths(&path).any(|directory| is_executable(&directory.join(program)))
        }
        None => true,
    };
    let cause = || format!("{} cannot be started: no such program was found", program.display());
    if is_found { Ok(()) } else { Err(UsageError(cause())) }
}

impl UserCommand {
    pub(super) fn start(
        words: &[OsString],
        layout: &DevClusterLayout,
        calls: CallCounter,
        output: Output,
    ) -> anyhow::Result<Self> {
        let urls = OsString::from(layout.endpoints(layout.nodes.iter()));
        let done = layout.directory.join(STEPS_DONE);
        let mut variables =
            ["MAINSTAY_ENDPOINTS", "ETCDCTL_ENDPOINTS"].map(|name| (name, &*urls)).to_vec();
        variables.push(("MAINSTAY_STEPS_DONE", done.as_os_str()));
        if let Some(certificates) = &layout.certificates {
            variables.extend(
                ["MAINSTAY_CACERT", "ETCDCTL_CACERT"]
                    .map(|it| (it, certificates.authority.as_os_str())),
            );
        }
        let tree = ProcessTree::start(words, &variables, output).context("start the command")?;
        Ok(Self { tree, calls })
    }

    /// Waits for [`POLL`]. Returns the exit code if the command has ended.
    pub(super) async fn poll(&mut self) -> anyhow::Result<Option<u8>> {
        timeout(POLL, self.wait()).await.ok().transpose()
    }

    pub(super) async fn wait(&mut self) -> anyhow::Result<u8> {
        self.tree.wait().await.context("wait for the command")
    }

    /// Waits for the first call. Returns the failure of the run if none comes.
    pub(super) async fn first_call(
        &mut self,
        patience: Duration,
    ) -> anyhow::Result<Option<String>> {
        let start = Instant::now();
        while self.calls.total() == 0 {
            if let Some(code) = self.poll().await?.filter(|_code| self.calls.total() == 0) {
                let silent = self.no_call("before it ended", "The nodes are in MAINSTAY_ENDPOINTS");
                let failure = failure(code).filter(|_failure| self.calls.failed_handshakes() == 0);
                return Ok(failure.or(Some(silent)));
            }
            if start.elapsed() > patience {
                let within = format!("within {}", show_ms(whole_ms(patience)));
                return Ok(Some(
                    self.no_call(&within, "If it is slow to start, raise --start-timeout"),
                ));
            }
        }
        Ok(None)
    }

    /// The failure of a command without a call. `advice` is for one that has not even tried.
    fn no_call(&self, when: &str, advice: &str) -> String {
        let advice = match self.calls.failed_handshakes() {
            0 => advice.to_owned(),
            failed => format!(
                "The handshake failed on {}; use the URLs in MAINSTAY_ENDPOINTS as they are, and with --tls \
                 trust the certificate in MAINSTAY_CACERT",
                count(failed, "connection")
            ),
        };
        format!("the command has made no call {when}, so no step has begun. {advice}")
    }

    /// Prints how many calls have met each fault. Returns the failure of the run if none has.
    pub(super) fn report_calls(&self, faults: &[PlayedFault]) -> Option<String> {
        note(&format!("the command has made {}", count(self.calls.total(), "call")));
        let mut met = 0;
        for PlayedFault { injection, description, at, began, ended } in faults {
            let is_affected =
                |node| !injection.fault.is_of_clients() || injection.nodes.contains(&node);
            let calls = self.calls.during(*began..ended.unwrap_or_else(Instant::now), is_affected);
            note(&format!("{calls:>8} met the {description} at {at}"));
            met += calls;
        }
        (met == 0 && !faults.is_empty()).then(|| {
            "no call of the command has met a fault, so it was not tested; let it call until the file \
             MAINSTAY_STEPS_DONE exists"
                .to_owned()
        })
    }

    /// Ends the command and all that it has started.
    pub(super) async fn stop(&mut self) {
        if !matches!(self.tree.stop(GRACE).await, Ok(true)) {
            note("some processes of the command could not be ended");
        }
    }
}

/// The failure of a run whose command has ended with this code.
pub(super) fn failure(code: u8) -> Option<String> {
    (code != 0).then(|| format!("the command has failed (exit status: {code})"))
}
