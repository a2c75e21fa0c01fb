//! Tests that every command works against a cluster with users, and that tokens last while in use.

use std::{fs, path::Path};

use mainstay_tests::{Cluster, CommandLine, Process};

use crate::{
    PROGRAM,
    cluster::security::users::{enable_for_root_and_ann, log_in},
};

/// The commands that need no running cluster.
const WITHOUT_CLUSTER: [&str; 12] = [
    "dev",
    "serve",
    "etcd",
    "recover",
    "lost-writes",
    "restore",
    "check-etcd",
    "revert-etcd",
    "tls",
    "config",
    "completion",
    "help",
];

/// Command lines with the exit code that they have for `root`. `FILE` is a new file.
const COMMANDS: &[(&str, i32)] = &[
    ("put app/b 1", 0),
    ("get app/ --prefix", 0),
    ("explain app/b", 0),
    ("txn --then del\tapp/c", 0),
    ("restore-keys --prefix app/ --revision 2 --dry-run", 0),
    ("del app/b", 0),
    ("lock jobs true", 0),
    ("elect chair true", 0),
    ("lease list", 0),
    ("compact 3", 0),
    ("watch app/ --prefix --from-revision 1", 1),
    ("read-only off", 0),
    ("status", 0),
    ("top", 0),
    ("settings", 0),
    ("member list", 0),
    ("auth status", 0),
    ("user list", 0),
    ("role list", 0),
    ("leader transfer", 1),
    ("detector", 0),
    ("health", 0),
    ("canary --prefix app/", 2),
    ("reliability reset none", 1),
    ("protection", 0),
    ("refusals", 0),
    ("scrub", 0),
    ("repairs", 0),
    ("doctor --capacity", 0),
    ("backup now", 0),
    ("backup drills", 0),
    ("dr history", 0),
    ("snapshot save FILE", 0),
    ("import-etcd --abandon", 1),
    ("bench --mode put --preload", 0),
    ("bench --mode get", 0),
    ("bench --mode get --api etcd", 0),
    ("bench --mode cas", 0),
    ("bench --mode watch", 0),
    ("bench --mode first-write", 0),
];

#[tokio::test]
#[ignore = "second tier"]
async fn every_command_logs_in_and_reads_the_password_once() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    let directory = cluster.directory().to_owned();
    cluster[0].plan.extra.push(format!("--archive={}", directory.join("archive").display()));
    cluster.start_all();
    cluster.serves().await;
    enable_for_root_and_ann(cluster[0].client()).await;

    let listed = CommandLine::new(PROGRAM).subcommands(&[]).await;
    assert!(listed.len() > 30, "{listed:?}");
    for name in listed.iter().map(String::as_str) {
        let is_run = COMMANDS.iter().any(|(line, _exit)| line.split(' ').next() == Some(name));
        assert!(is_run || WITHOUT_CLUSTER.contains(&name), "no test runs {name} with a user");
    }
    let (password, saved) =
        (directory.join("password"), directory.join("saved").display().to_string());
    fs::write(&password, "top\n").expect("writes");
    let mut wrong = Vec::new();
    for (at, (line, exit)) in COMMANDS.iter().enumerate() {
        let brief = " --clients 2 --keys 10 --seconds 1 --warm-up 0s --rate 200";
        let brief = if line.starts_with("bench") { brief } else { "" };
        let line =
            format!("--endpoints {} --timeout 1m --user root {line}{brief}", cluster.endpoints());
        let words = line.split(' ').map(|word| word.replace('\t', " ").replace("FILE", &saved));
        let input = fs::File::open(&password).expect("opens");
        let output = directory.join(format!("output-{at}"));
        let mut process =
            Process::start_with_input(Path::new(PROGRAM), words, input, &output, &output);
        let (code, reported) = (process.exit_code().await, process.stdout());
        let refusals = ["needs a user", "no_user", "status 401", "that password"];
        if code != *exit || refusals.iter().any(|refusal| reported.contains(refusal)) {
            wrong.push(format!("{line}: code {code}: {reported}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(!cluster[0].log().contains("needs a user"), "{}", cluster[0].log());
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_name_cannot_control_the_terminal_or_add_a_line() {
    let cluster = Cluster::one(PROGRAM).await;
    let (commands, endpoints) = (CommandLine::new(PROGRAM), cluster.endpoints());
    for kind in ["user", "role"] {
        let name = if kind == "user" { "a\nb\x1b[31m:password" } else { "a\nb\x1b[31m" };
        commands
            .run(&["--endpoints", &endpoints, "--timeout", "1m", kind, "add", name])
            .await
            .expect_exit(0);
        let listed = commands.run(&["--endpoints", &endpoints, kind, "list"]).await.stdout;
        assert_eq!(listed.trim_end(), "a\\nb\\x1b[31m");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn with_if_missing_an_existing_user_or_role_is_no_error_and_stays_as_it_is() {
    let cluster = Cluster::one(PROGRAM).await;
    enable_for_root_and_ann(cluster[0].client()).await;
    let (commands, endpoints) = (CommandLine::new(PROGRAM), cluster.endpoints());
    for (line, exit) in [
        ("--user root:top user add bob:first --if-missing", 0),
        ("--user root:top user add bob:second --if-missing", 0),
        ("--user root:top user add bob:second", 1),
        ("--user root:top role add jobs --if-missing", 0),
        ("--user root:top role add jobs --if-missing", 0),
        ("--user root:top role add jobs", 0),
        ("--user root:top user add bob:first", 0),
        ("--user bob:first user get bob", 0),
        // Other refusals remain errors.
        ("--user bob:first role add jobs --if-missing", 1),
    ] {
        let words: Vec<_> = ["--endpoints", &endpoints, "--timeout", "1m"]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        commands.run(&words).await.expect_exit(exit);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn empty_input_sets_no_password() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    enable_for_root_and_ann(client).await;
    let (input, output) = (cluster.directory().join("input"), cluster.directory().join("output"));
    let exit_with = async |text: &str, command: &str| {
        fs::write(&input, text).expect("writes");
        let line =
            format!("--endpoints {} --timeout 1m --user root:top user {command}", client.url());
        let (words, input) = (line.split(' '), fs::File::open(&input).expect("opens"));
        Process::start_with_input(Path::new(PROGRAM), words, input, &output, &output)
            .exit_code()
            .await
    };
    for text in ["", "\n", " \r\n", "\u{feff}"] {
        for command in ["passwd root", "add bob"] {
            assert_eq!(exit_with(text, command).await, 2, "{command} with {text:?}");
        }
    }
    assert_eq!(exit_with("two words\r\n", "add bob").await, 0);
    log_in(client, "bob", "two words").await;
    assert_eq!(exit_with("\u{feff}marked\r\n", "passwd bob").await, 0);
    log_in(client, "bob", "marked").await;
}

mod long_run {
    use std::time::Duration;

    use mainstay_tests::{Cluster, until};
    use tokio::time::Instant;

    use super::{enable_for_root_and_ann, log_in};
    use crate::PROGRAM;

    #[tokio::test]
    #[ignore = "long run"]
    async fn a_simple_token_that_is_in_use_outlives_its_time_to_live_and_a_change_of_roles() {
        let mut cluster = Cluster::planned(PROGRAM, 1).await;
        cluster[0].plan.extra.push("--auth-token=simple,ttl=3s".to_owned());
        cluster.start_all();
        cluster.serves().await;
        let client = cluster[0].client();
        enable_for_root_and_ann(client).await;
        let token = log_in(client, "root", "top").await;
        let (began, mut roles) = (Instant::now(), 0);
        until("the end of the time to live", async || {
            let is_over = began.elapsed() > Duration::from_millis(3_100);
            roles += 1;
            let change = serde_json::json!({"add_role": {"name": format!("role-{roles}")}});
            let request = client.post("/v1/auth", &change).header("authorization", &token);
            request.response().await.expect_status(200);
            is_over.ok_or("not yet")
        })
        .await;
    }
}
