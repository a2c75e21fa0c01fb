//! Tests the recipes of the guide to locks on the command line: the queue that the commands share
//! with the native routes and `etcdctl`, its listing, and a watch that begins with the present keys.

use mainstay_tests::{
    Cluster, CommandLine, CommandOutput, Process, Signal, find_program, or_skip, until,
};

use crate::PROGRAM;

struct Shell {
    cluster: Cluster,
    commands: CommandLine,
}

impl Shell {
    async fn new() -> Self {
        Self { cluster: Cluster::one(PROGRAM).await, commands: CommandLine::new(PROGRAM) }
    }

    fn start(&self, line: &str) -> Process {
        let line = format!("--endpoints {} --timeout 30s {line}", self.cluster.endpoints());
        self.commands.start(&line.split(' ').collect::<Vec<_>>())
    }

    async fn run(&self, line: &str) -> CommandOutput {
        let mut process = self.start(line);
        let exit = process.exit_code().await;
        CommandOutput { exit, stdout: process.stdout(), stderr: process.stderr() }
    }

    /// Waits until `name` has this many holders and waiters; returns the columns of each holder.
    async fn queue(&self, name: &str, holders: usize, waiters: usize) -> Vec<Vec<String>> {
        until("the queue", async || {
            let listed = self.run(&format!("lock --list {name}")).await.stdout;
            let columns = |line: &str| line.split('\t').map(str::to_owned).collect();
            let rows: Vec<Vec<String>> = listed.lines().map(columns).collect();
            let waits = rows.iter().all(|row| row[5] == waiters.to_string());
            (rows.len() == holders && waits).then_some(rows).ok_or(listed)
        })
        .await
    }
}

/// Waits until a program without a command says that it holds its lock.
async fn holds(process: &Process) {
    until("the lock", async || process.stdout().contains('\n').ok_or("not held")).await;
}

async fn release(mut holder: Process) {
    holder.signal(Signal::Terminate);
    assert_eq!(holder.exit_code().await, 0, "{}", holder.stderr());
}

#[tokio::test]
async fn a_limit_admits_that_many_holders_and_the_list_shows_them_and_a_blocking_key() {
    let shell = Shell::new().await;
    let first = shell.start("elect --ttl 10m --limit 2 --value ann jobs");
    holds(&first).await;
    let second = shell.start("lock --ttl 10m --limit 2 jobs");
    holds(&second).await;

    let full = shell.run("lock --limit 2 --wait 0s jobs echo ran").await;
    assert!(full.expect_exit(3).stderr.contains("\"jobs\" is held"), "{}", full.stderr);
    let other = shell.run("lock --limit 3 jobs echo ran").await;
    assert!(other.expect_exit(3).stderr.contains("the limit 2, not 3"), "{}", other.stderr);
    assert_eq!((full.stdout.as_str(), other.stdout.as_str()), ("", ""));
    let rows = shell.queue("jobs", 2, 0).await;
    let host = rows[1][4].split_once(':').filter(|(_host, pid)| pid.parse::<u32>().is_ok());
    assert!(host.is_some(), "a lock names its host and its process: {rows:?}");
    for (row, (holder, value)) in rows.iter().zip([(&first, "ann"), (&second, &rows[1][4])]) {
        let lease: u64 = row[3].parse().expect("a lease");
        assert_eq!(holder.stdout(), format!("jobs/limit=2/{lease:x}\t{}\n", row[2]));
        assert_eq!([&row[0], &row[1], &row[4], &row[6]], ["jobs", "2", value, "-"]);
    }

    let listener = shell.start("elect --limit 2 --listen jobs");
    holds(&listener).await;
    assert_eq!(listener.stdout(), format!("{}\tann\t{}\t{}\n", rows[0][2], rows[1][2], rows[1][4]));
    let writes = ["put k v", "del k", "del --prefix k", "txn --then=del\tk"];
    let guarded = async |write, token| shell.run(&format!("{write} --if-lock jobs:{token}")).await;
    for write in writes {
        guarded(write, rows[0][2].as_str()).await.expect_exit(0);
        guarded(write, "1").await.expect_exit(3);
    }

    let mut third = shell.start("lock --ttl 10m --limit 2 jobs echo ran");
    shell.queue("jobs", 2, 1).await;
    assert_eq!(third.stdout(), "");
    release(first).await;
    assert_eq!((third.exit_code().await, third.stdout().as_str()), (0, "ran\n"));

    shell.run("put data/plain 1").await.expect_exit(0);
    let blocked = shell.run("lock data echo ran").await;
    assert!(blocked.expect_exit(3).stderr.contains("data/plain"), "{}", blocked.stderr);
    assert_eq!(shell.run("lock --list data").await.stdout, "data\t1\t-\t-\t-\t0\tdata/plain\t-\n");
    shell.run("lock --list --limit 2").await.expect_exit(2);
}

#[tokio::test]
#[ignore = "second tier"]
async fn etcdctl_and_native_holders_exclude_each_other() {
    let Some(etcdctl) = or_skip(find_program("ETCDCTL", "etcdctl")) else { return };
    let shell = Shell::new().await;
    let client = shell.cluster[0].client();
    let acquire = async || client.request("PUT", "/v1/locks/jobs?ttl_ms=600000").response().await;
    let granted = acquire().await.expect_status(200).json();

    let etcdctl = CommandLine::new(etcdctl.to_str().expect("a plain name"));
    let words = ["--endpoints", client.url(), "--dial-timeout=30s", "lock", "--ttl=600", "jobs"];
    let theirs = etcdctl.start(&words);
    shell.queue("jobs", 1, 1).await;
    assert_eq!(theirs.stdout(), "", "etcdctl waits");
    let path = format!("/v1/locks/jobs?token={}", granted["token"].as_str().expect("a token"));
    client.request("DELETE", &path).response().await.expect_status(200);
    holds(&theirs).await;

    acquire().await.expect_problem(409, "held");
    let mut ours = shell.start("lock --ttl 10m jobs echo ran");
    let holder = shell.queue("jobs", 1, 1).await.remove(0);
    let lease: u64 = holder[3].parse().expect("a lease");
    assert!(theirs.stdout().starts_with(&format!("jobs/{lease:x}\n")), "{}", theirs.stdout());
    assert_eq!(ours.stdout(), "", "the command waits");
    // As on Ctrl-C, etcdctl gives the lock back.
    theirs.signal(Signal::Terminate);
    assert_eq!((ours.exit_code().await, ours.stdout().as_str()), (0, "ran\n"));
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_watch_with_initial_prints_the_present_keys_and_then_their_changes() {
    let shell = Shell::new().await;
    for line in ["put web/a old", "put web/a 1", "put web/gone 2", "del web/gone", "put x 3"] {
        shell.run(line).await.expect_exit(0);
    }
    let mut watch = shell.start("watch web/ --prefix --initial --limit 2");
    until("the present keys", async || watch.stdout().contains('\n').ok_or("none")).await;
    let revision = shell.cluster[0].client().delete("web/a").response().await.revision();
    assert_eq!(watch.exit_code().await, 0, "{}", watch.stderr());
    let wanted = format!("{}\tput\tweb/a\t1\n{revision}\tdelete\tweb/a\n", revision - 1);
    assert_eq!(watch.stdout(), wanted);
}
