//! Tests that nothing which the command of `mainstay lock` has started outlives the lock.

use std::{fs, path::Path};

use mainstay_tests::{Cluster, CommandLine, Signal, send, until};

use crate::PROGRAM;

/// Starts a worker that is orphaned, has a session of its own and runs `$1` first, and prints the
/// ids of the supervisor, the script and the worker. It ends when the file `$0` exists. The worker
/// ends by itself after two minutes.
const SCRIPT: &str = r#"
    echo $PPID $$
    (setsid sh -c "$1; echo \$\$; exec sleep 120" &)
    until test -e "$0"; do sleep 0.02; done"#;

#[derive(Debug, Clone, Copy)]
enum End {
    CommandExits,
    LeaseRevoked,
    Holder(Signal),
    SupervisorKilled,
}

/// The fields of `/proc/PID/stat` from the state on; none if there is no such process.
fn stat(pid: u32) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields = text.rsplit(')').next().unwrap_or_default();
    fields.split_whitespace().map(str::to_owned).collect()
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_whole_process_tree_has_ended_when_the_next_holder_begins() {
    let cluster = Cluster::one(PROGRAM).await;
    let (commands, endpoints) = (CommandLine::new(PROGRAM), cluster.endpoints());
    let lock = ["--endpoints", &endpoints, "lock", "--ttl", "10s", "jobs", "sh", "-c"];
    let (obeys, ignores) = ("true", "trap '' TERM");
    for (end, worker, exit) in [
        (End::CommandExits, obeys, 0),
        (End::Holder(Signal::Terminate), obeys, 143),
        (End::LeaseRevoked, ignores, 4),
        (End::SupervisorKilled, ignores, 137),
        (End::Holder(Signal::Kill), ignores, 137),
    ] {
        let finish = cluster.directory().join(format!("{end:?}")).display().to_string();
        let mut holder = commands.start(&[&lock[..], &[SCRIPT, finish.as_str(), worker]].concat());
        let [supervisor, script, worker] = until("the worker", async || {
            let reported = holder.stdout();
            let ids: Vec<u32> = reported.split_whitespace().flat_map(str::parse).collect();
            <[u32; 3]>::try_from(ids).map_err(|_fewer| reported + &holder.stderr())
        })
        .await;
        // Terminals send Ctrl-C and Ctrl-Z to a process group, and let only that group read.
        assert_eq!(stat(script)[2..4], stat(holder.id())[2..4], "group and session are the same");

        match end {
            End::CommandExits => fs::write(&finish, "").expect("writes"),
            End::Holder(signal) => holder.signal(signal),
            End::SupervisorKilled => send(supervisor, Signal::Kill),
            End::LeaseRevoked => {
                let lease =
                    commands.run(&["--endpoints", &endpoints, "lease", "list"]).await.stdout;
                let revoke = ["--endpoints", &endpoints, "lease", "revoke", lease.trim()];
                commands.run(&revoke).await.expect_exit(0);
            }
        }
        assert_eq!(holder.exit_code().await, exit, "{end:?}: {}", holder.stderr());
        let worker = format!("/proc/{worker}");
        if !matches!(end, End::Holder(Signal::Kill)) {
            assert!(!Path::new(&worker).exists(), "{end:?}: the worker outlives the holder");
        }
        let next = format!("test ! -e {worker} -a ! -e /proc/{script}");
        commands.run(&[&lock[..], &[next.as_str()]].concat()).await.expect_exit(0);
    }
}
