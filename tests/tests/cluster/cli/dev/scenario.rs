//! Tests `mainstay dev --scenario`: steps on real processes, beside a user's command.

use std::{assert_matches, fs};

use mainstay_tests::{CommandLine, CommandOutput, cluster_permit, until};

use crate::PROGRAM;

/// Plays the scenario `text` beside `command`.
pub(crate) async fn play(text: &str, command: &[&str]) -> CommandOutput {
    play_with(&[], text, command).await
}

async fn play_with(flags: &[&str], text: &str, command: &[&str]) -> CommandOutput {
    let _permit = cluster_permit().await;
    let commands = CommandLine::new(PROGRAM);
    let [file, data] =
        ["my.toml", "data"].map(|it| commands.directory().join(it).display().to_string());
    fs::write(&file, text).expect("is written");
    let words = ["dev", "--scenario", &file, "--data-dir", &data];
    let mut process = commands.start(&[&words, flags, &["--"], command].concat());
    // The steps may take longer than one wait allows.
    while process.ended().is_none() {
        let before = process.stderr();
        let progress = async || match process.ended().is_some() || process.stderr() != before {
            true => Ok(()),
            false => Err(&before),
        };
        until("the next step", progress).await;
    }
    CommandOutput {
        exit: process.exit_code().await,
        stdout: process.stdout(),
        stderr: process.stderr(),
    }
}

#[tokio::test]
async fn a_command_runs_beside_steps_that_overlap_and_a_bound_that_is_exceeded_fails_the_run() {
    let text = "topology = { zones = { a = 2, b = 1 }, round_trips = '4ms' }
        options.profile = 'wan'
        step = [
            { fault = 'kill', on = 'a', for = '1s' },
            { at = '0s', fault = 'pause', on = ['n1', 'n2'], for = '3s' },
            { writes = 3 },
        ]
        expect = { write_pause = '2500ms', lost_writes = 0 }";
    // The steps begin at the first response, which can take long on a busy machine.
    let script = format!(
        "{PROGRAM} get k --timeout 1m 2>/dev/null
        until [ -e \"$MAINSTAY_STEPS_DONE\" ]; do {PROGRAM} get k --timeout 100ms 2>/dev/null; done
        export MAINSTAY_TIMEOUT=1m; {PROGRAM} put k v >&2; {PROGRAM} get k"
    );
    let played = play(text, &["sh", "-c", &script]).await;
    assert_eq!(played.expect_exit(1).stdout, "v\n", "{}", played.stderr);
    let failures: Vec<_> =
        played.stderr.lines().filter(|line| line.starts_with("FAILED")).collect();
    assert_matches!(failures[..], [one] if one.contains("write_pause is"), "{}", played.stderr);
    for wanted in
        ["on 3 nodes: n1, n2 in a; n3 in b", "] ended: kill of n1, n2", "met the pause of n1, n2"]
    {
        assert!(played.stderr.contains(wanted), "{}", played.stderr);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_announced_first_leader_leads_so_that_killing_it_breaks_a_bound_on_elections() {
    let text = "topology = { zones = { fra = 1, ams = 1, lon = 1 }, first_leader = 'lon' }
        step = [{ fault = 'kill', on = 'lon', for = '1s' }, { writes = 3 }]
        expect = { elections = 0 }";
    let played = play(text, &[]).await;
    let said = &played.expect_exit(1).stderr;
    assert!(said.contains("n3 leads first") && said.contains("FAILED: elections is"), "{said}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_command_that_has_met_no_fault_fails_the_run() {
    let call = format!("{PROGRAM} put k v --timeout 1m");
    let late = format!("{call}; until [ -e \"$MAINSTAY_STEPS_DONE\" ]; do sleep 0.1; done; {call}");
    for (at, on, script, wanted) in [
        ("0s", "'leader'", "true", "has made no call"),
        ("10m", "'leader'", &call, "ended before the last fault"),
        ("5s", "'all'", &late, "no call of the command has met a fault"),
    ] {
        let text = format!("step = [{{ at = '{at}', fault = 'kill', on = {on}, for = '1s' }}]");
        let played = play(&text, &["sh", "-c", script]).await;
        assert!(played.expect_exit(1).stderr.contains(wanted), "{}", played.stderr);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_steps_wait_for_the_first_call_and_the_children_of_the_command_end_with_it() {
    let script = format!(
        "sleep 1000 & echo $!; sleep 3; echo starts >&2; {PROGRAM} get k --timeout 1m 2>/dev/null
        until [ -e \"$MAINSTAY_STEPS_DONE\" ]; do {PROGRAM} get k --timeout 100ms 2>/dev/null; done; true"
    );
    let played =
        play("step = [{ fault = 'kill', on = 'all', for = '2s' }]", &["sh", "-c", &script]).await;
    let (before, _after) = played.expect_exit(0).stderr.split_once("] kill of").expect("it began");
    assert!(before.contains("starts\n"), "{}", played.stderr);
    assert!(!fs::exists(format!("/proc/{}", played.stdout.trim())).expect("there is /proc"));
}

#[tokio::test]
async fn when_the_steps_are_done_a_killed_node_serves_again() {
    let script = format!(
        "{PROGRAM} put k v --timeout 1m >&2
        until [ -e \"$MAINSTAY_STEPS_DONE\" ]; do curl -s \"${{MAINSTAY_ENDPOINTS%%,*}}/livez\" >&2; done
        curl -fsS \"${{MAINSTAY_ENDPOINTS##*,}}/v1/kv/k\""
    );
    let text = "options.profile = 'wan'\nstep = [{ fault = 'kill', on = 'n3', for = '2s' }]";
    assert_eq!(play(text, &["sh", "-c", &script]).await.expect_exit(0).stdout, "v");
}

#[tokio::test]
#[ignore = "second tier"]
async fn over_tls_only_answered_requests_count_and_failed_handshakes_do_not() {
    let text = "step = [{ for = '100ms' }]";
    let url = "\"${MAINSTAY_ENDPOINTS%%,*}/livez\"";
    let untrusting = format!("curl -s {url}; curl -s --http2 {url}; true");
    let played = play_with(&["--tls"], text, &["sh", "-c", &untrusting]).await;
    assert!(played.expect_exit(1).stderr.contains("The handshake failed on"), "{}", played.stderr);

    let curl = "curl -fsS --cacert \"$MAINSTAY_CACERT\"";
    let trusting = format!("{curl} --http1.1 {url} {url} && {curl} --http2 {url} {url} {url}");
    let played = play_with(&["--tls"], text, &["sh", "-c", &trusting]).await;
    assert!(played.expect_exit(0).stderr.contains("has made 5 calls"), "{}", played.stderr);
}

#[tokio::test]
async fn an_untestable_bound_and_a_contradictory_layout_exit_with_code_2() {
    for (file, wanted) in [
        ("expect.write_latency_with_faults = '1s'", "needs a fault"),
        ("options.bootstrap = ['a=a:1']\ntopology.nodes = 3", "bootstrap lists 1"),
    ] {
        let played = play(file, &[]).await;
        assert!(played.expect_exit(2).stderr.contains(wanted), "{}", played.stderr);
    }
}

#[tokio::test]
async fn a_fault_that_only_a_simulation_can_play_is_refused_by_its_name() {
    let played = play("[[step]]\nfault = 'power-loss'\non = 'all'", &[]).await;
    let wanted = "line 2: only `chaos run` can play power-loss";
    assert!(played.expect_exit(2).stderr.contains(wanted), "{}", played.stderr);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_standby_takes_over_from_a_primary_that_is_cut_off_from_everything() {
    let text = "topology = { sites = { primary = 'a', standby = 'b', witness = 'c' }, nodes = 1 }
        step = [
            { at = '1s', fault = 'partition', on = 'primary', for = '25s' },
            { at = '1s', fault = 'store-outage', on = 'same', for = '25s' },
        ]
        expect = { rto = '1m', rpo = '1m' }";
    let script = format!(
        "until [ -e \"$MAINSTAY_STEPS_DONE\" ]; do {PROGRAM} get k --timeout 1s 2>/dev/null; sleep 0.5; done
        until {PROGRAM} dr history | grep 'took over'; do sleep 0.5; done"
    );
    play(text, &["sh", "-c", &script]).await.expect_exit(0);
}

mod long_run {
    use mainstay_tests::{find_program, or_skip};

    use super::{super::workflows::file_of_the_guide, play};

    /// The program of the guide must run at a certain speed to lose its race.
    #[tokio::test]
    #[ignore = "long run"]
    async fn the_scenario_of_the_guide_catches_a_lock_without_its_token() {
        let Some(python) = or_skip(find_program("MAINSTAY_TEST_PYTHON", "python3")) else { return };
        let (scenario, python) =
            (file_of_the_guide("slow-clients.toml"), python.display().to_string());
        let command = [&python, "-c", file_of_the_guide("counter.py"), "--token"];
        let (unguarded, guarded) =
            tokio::join!(play(scenario, &command[..3]), play(scenario, &command));
        assert!(
            unguarded.expect_exit(1).stdout.contains("and the counter is"),
            "{}",
            unguarded.stderr
        );
        assert!(
            unguarded.stderr.contains("FAILED: the command has failed"),
            "{}",
            unguarded.stderr
        );
        guarded.expect_exit(0);
    }
}
