//! Tests of which command lines are accepted and which are refused.

use std::time::Duration;

use mainstay_client::Endpoint;

use super::*;
use crate::output::Output;

fn parse(line: &str) -> Result<Arguments, clap::Error> {
    let words = std::iter::once("mainstay").chain(line.split_whitespace());
    let matches = command_line().try_get_matches_from(words)?;
    let arguments = <Arguments as clap::FromArgMatches>::from_arg_matches(&matches)?;
    match arguments.misplaced(&matches) {
        Some(error) => Err(error),
        None => Ok(arguments),
    }
}

#[test]
fn the_command_line_is_sound() {
    command_line().debug_assert();
}

/// The words of an example as a shell passes them, without its redirections.
fn shell_words(example: &str) -> Vec<String> {
    let mut words = vec!["mainstay".to_owned()];
    for (at, part) in example.split('\'').enumerate() {
        match at % 2 {
            0 => words.extend(part.split_whitespace().map(str::to_owned)),
            _quoted => words.push(part.to_owned()),
        }
    }
    words.into_iter().take_while(|word| !["<", ">", "|"].contains(&word.as_str())).collect()
}

#[test]
fn every_example_in_the_help_is_accepted() {
    for example in help::EXAMPLES {
        let parsed = command_line().try_get_matches_from(shell_words(example));
        parsed.unwrap_or_else(|error| panic!("{example}: {error}"));
    }
}

#[test]
fn every_command_is_in_one_group_and_has_an_example() {
    fn check_examples(command: &clap::Command, parent: &str) {
        let path = format!("{parent}{} ", command.get_name());
        let example = help::examples_of(&path).next();
        let example = example.unwrap_or_else(|| panic!("{path}has no example"));
        assert!(command.get_after_help().expect("a help").to_string().contains(example));
        command.get_subcommands().for_each(|inner| check_examples(inner, &path));
    }
    let all = command_line();
    let mut shown = Vec::new();
    for command in all.get_subcommands().filter(|command| !command.is_hide_set()) {
        check_examples(command, "");
        shown.push(command.get_name());
    }
    let mut grouped = help::GROUPS.map(|(_heading, names)| names).concat();
    shown.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, shown);
}

#[test]
fn on_a_terminal_reports_are_tables_unless_a_format_is_chosen() {
    for (line, wanted) in [
        ("status", Some(Output::Table)),
        ("member list", Some(Output::Table)),
        ("backup key list k", Some(Output::Table)),
        ("member list -o simple", None),
        ("-o json status", None),
        ("member remove n1", None),
        ("get k", None),
    ] {
        let matches = command_line().try_get_matches_from(shell_words(line)).expect(line);
        assert_eq!(output_on_a_terminal(&matches), wanted, "{line}");
    }
}

#[test]
fn a_dash_is_a_standard_stream_or_is_refused() {
    for line in ["snapshot save -", "txn -"] {
        parse(line).expect(line);
    }
    for line in ["backup key new -", "snapshot status -", "tls init --dir -", "config check -"] {
        let error = parse(line).expect_err(line).to_string();
        assert!(error.contains("needs a real file"), "{line}: {error}");
    }
}

#[test]
fn the_version_names_the_commit_where_it_is_known() {
    let wanted = match env!("MAINSTAY_COMMIT") {
        "" => format!("mainstay {}\n", env!("CARGO_PKG_VERSION")),
        commit => format!("mainstay {} ({commit})\n", env!("CARGO_PKG_VERSION")),
    };
    assert_eq!(command_line().render_version(), wanted);
}

#[test]
fn cluster_flags_are_accepted_before_or_after_the_command() {
    for line in [
        "--endpoints http://a:1,b --output json --timeout 500ms get k",
        "get k --endpoints http://a:1,b --output json --timeout 500ms",
    ] {
        let cluster = parse(line).expect(line).cluster;
        let endpoints = cluster.endpoints();
        let addresses: Vec<_> = endpoints.iter().map(Endpoint::address).collect();
        assert_eq!(addresses, ["a:1", "b:2379"]);
        assert_eq!(cluster.output, Output::Json);
        assert_eq!(cluster.timeout, Duration::from_millis(500));
    }
}

#[test]
fn endpoint_lists_are_accepted_in_common_notations() {
    for (list, wanted) in [
        ("a:1,b:2,", vec!["a:1", "b:2"]),
        (",a:1,,HTTP://b:2/", vec!["a:1", "b:2"]),
        ("2389", vec!["127.0.0.1:2389"]),
        (":2389,[::1]", vec!["127.0.0.1:2389", "[::1]:2379"]),
        ("a:1 --endpoints b:2", vec!["a:1", "b:2"]),
    ] {
        let cluster = parse(&format!("get k --endpoints {list}")).expect(list).cluster;
        let endpoints = cluster.endpoints();
        assert_eq!(endpoints.iter().map(Endpoint::address).collect::<Vec<_>>(), wanted);
    }
    let error = parse("get k --endpoints ,").expect_err("no endpoint").to_string();
    assert!(error.contains("write http://HOST:PORT"), "{error}");
}

#[test]
fn a_path_that_needs_shell_expansion_is_refused_with_a_remedy() {
    for line in [
        "dev --data-dir=~/data",
        "serve --data-dir=~/data",
        "doctor --data-dir=~",
        "recover --data-dir=a --into=~/b",
        "txn ~/txn.json",
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("write the whole path"), "{line}: {error}");
    }
    parse("txn ~txn.json").expect("a name that begins so");
}

#[test]
fn commands_that_talk_to_no_cluster_refuse_its_flags() {
    for line in [
        "dev --output json",
        "completion bash --timeout 1s",
        "--endpoints a serve",
        "recover --data-dir a --endpoints b",
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("does not connect to a cluster"), "{error}");
    }
}

#[test]
fn help_offers_no_flag_that_the_command_refuses() {
    for (name, flags) in FOREIGN_FLAGS {
        let mut all = command_line();
        all.build();
        let help = all.find_subcommand_mut(name).expect(name).render_long_help().to_string();
        for flag in flags {
            // The trailing space keeps --cert from matching --cert-file.
            assert!(!help.contains(&format!("--{flag} ")), "{name} --{flag}: {help}");
        }
    }
    let mut all = command_line();
    all.build();
    let help = all.find_subcommand_mut("get").expect("get").render_long_help().to_string();
    assert!(help.contains("--endpoints"), "{help}");
}

#[test]
fn an_invalid_value_from_the_environment_is_reported_with_its_variable() {
    let variable = |line: &str, argument: &str, set: &str| {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let mut error = clap::Error::new(ErrorKind::ValueValidation);
        error.insert(ContextKind::InvalidArg, ContextValue::String(argument.to_owned()));
        variable_behind(&error, &words, |name| name == set)
    };
    let timeout = "--timeout <TIME>";
    assert_eq!(variable("get k", timeout, "MAINSTAY_TIMEOUT").as_deref(), Some("MAINSTAY_TIMEOUT"));
    assert_eq!(variable("get k --timeout x", timeout, "MAINSTAY_TIMEOUT"), None);
    assert_eq!(variable("get k --timeout=x", timeout, "MAINSTAY_TIMEOUT"), None);
    assert_eq!(variable("get k", timeout, "MAINSTAY_OUTPUT"), None);
    assert_eq!(
        variable("get k", "--keys-only", "MAINSTAY_KEYS_ONLY").as_deref(),
        Some("MAINSTAY_KEYS_ONLY")
    );
    assert_eq!(variable("get", "<KEY>", "MAINSTAY_KEY"), None);
}

#[test]
fn every_documented_line_is_understood() {
    for line in [
        "dev",
        "doctor",
        "doctor --capacity",
        "reliability reset archive --hold open --node n1",
        "protection client_rate=100 rollout.rates=25%",
        "doctor --data-dir d -o json",
        "recover --data-dir a --data-dir b --into c --name n1 --yes --force",
        "recover --data-dir a --dry-run -o json",
        "backup status",
        "backup list --from /backup --cluster 7",
        "backup verify --from /backup --cluster 00c0ffee00c0ffee --archive-key-file k",
        "backup lost-writes --archive-key-file k",
        "backup key new k --encrypted-only",
        "backup key add k",
        "backup key list k",
        "snapshot save f --archive-key-file k",
        "restore-keys --prefix a/ --prefix b/ --exclude a/leases/ --revision 7",
        "backup now",
        "dr status",
        "dr history",
        "dr switchover --dry-run",
        "dr failover --force --yes",
        "dr failback",
        "dr drill",
        "backup verify",
        "backup drills --limit 5",
        "backup drills --start",
        "snapshot save f",
        "snapshot save f --consistency stale",
        "snapshot status f -o json",
        "restore --from /backup --revision 7 --into d --name n1 --yes",
        "restore --from s3://bucket/path --cluster 7 --time 2026-01-01T00:00:00Z --dry-run",
        "restore-keys --prefix a/ --revision 7 --dry-run",
        "restore-keys --prefix a/ --time 2026-01-01T00:00:00Z",
        "restore-keys --prefix a/ --time 2026-01-01T00:00:00Z --from /backup --yes",
        "dev --nodes 5 --base-port 0 --data-dir /tmp/x",
        "serve --name n1 --data-dir d --client-addr a:1 --peer-addr a:2 --bootstrap n1=a:2",
        "get k",
        "get p --prefix --limit 5 --keys-only --revision 7 --consistency stale --hex",
        "get p --prefix --count-only",
        "get k --base64",
        "get k --raw",
        "put k v",
        "put k",
        "put k - --lease 77 --if-match 7 --idempotency-key once",
        "put k v --create",
        "put k v --if-none-match",
        "put k -- -5",
        "del k",
        "del p --prefix",
        "del --all",
        "txn file.json",
        "txn -",
        "txn --if version(a)=0 --else del",
        "watch k --prefix --from-revision 7 --previous --limit 3",
        "explain k --limit 3",
        "lock n --ttl 5s --wait 1m sh -c true --output x",
        "lock n",
        "elect n --value a:1 sh -c true",
        "elect n --listen",
        "config init",
        "config check f",
        "health --live",
        "serve --bootstrap a=b:1 --join http://a:1",
        "lease grant 10s --id 7",
        "lease revoke 7",
        "lease keep-alive 7 --once",
        "lease list",
        "lease show 7",
        "compact 100",
        "status",
        "leader transfer",
        "leader transfer n2",
        "leader transfer 18446744073709551615",
        "detector --limit 5",
        "detector",
        "health",
        "completion zsh",
        "bench --mode cas --clients 8 --value-size 16 --keys 100 --seconds 3 --preload --rate 100",
    ] {
        if let Err(error) = parse(line) {
            // `split_whitespace` breaks quoted conditions apart, so such lines cannot be parsed
            // here.
            assert!(line.starts_with("txn --if"), "{line}: {error}");
        }
    }
}

#[test]
fn an_invalid_command_line_is_a_usage_error() {
    for line in [
        "",
        "fly",
        "get",
        "get k --limit 5",
        "get k --prefix --limit 0",
        "get k --consistency maybe",
        "get k --hex --base64",
        "put k v --create --if-match 7",
        "put k v --lease x",
        "del",
        "del k --all",
        "del k --prefix --if-match 7",
        "txn",
        "txn file.json --then del",
        "lease grant 1M",
        "lease",
        "leader",
        "leader transfer n1 n2",
        "detector --limit 1001",
        "compact",
        "compact -1",
        "restore --from /backup",
        "restore --from /backup --into d --revision 7 --time 2026-01-01T00:00:00Z",
        "restore --from /backup --into d --time yesterday",
        "restore-keys --prefix a/",
        "restore-keys --exclude a/ --revision 7",
        "dev --nodes 0",
        "dev --nodes 10",
        "dev --base-port 65536",
        "get k --endpoints ftp://a:1",
        "get k --timeout 0s",
        "get k --timeout 10us",
        "get k --timeout 2h",
        "get k --output yaml",
        "bench --mode fly",
        "bench --clients 0",
        "serve --profile moon",
        "elect n --listen sh",
        "lock",
        "explain k --limit 0",
        "config",
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

/// Flags without an environment variable: those that widen a delete, since a forgotten variable
/// would delete too much; those that would make a lock none; those that determine what a recovery does and on which directory; those
/// that determine the kind of a membership change or of an import; those of a restore. The flags of
/// `serve` are missing too, because the node reads their variables itself.
const NOT_IN_ENVIRONMENT: &[&str] = &[
    "canary --prefix",
    "lock --list",
    "lock --limit",
    "elect --limit",
    "del --prefix",
    "del --all",
    "txn --force",
    "doctor --data-dir",
    "doctor --capacity",
    "refusals --node",
    "scrub --node",
    "repairs --node",
    "reliability --node",
    "reset --hold",
    "protection --node",
    "recover --data-dir",
    "recover --config",
    "recover --archive",
    "recover --into",
    "recover --name",
    "recover --new-addresses",
    "recover --dry-run",
    "recover --yes",
    "recover --force",
    "recover --accept-loss",
    "switchover --dry-run",
    "failover --dry-run",
    "failover --force",
    "failover --yes",
    "failback --dry-run",
    "drill --dry-run",
    "cancel --dry-run",
    "cancel --force",
    "pause --dry-run",
    "resume --dry-run",
    "set --dry-run",
    "apply --dry-run",
    "move-witness --dry-run",
    "leave --dry-run",
    "leave --force",
    "leave --yes",
    "add --dry-run",
    "add --no-password",
    "grant-permission --prefix",
    "grant-permission --from-key",
    "grant-permission --force",
    "revoke-permission --prefix",
    "revoke-permission --from-key",
    "revoke-permission --force",
    "explain --prefix",
    "compact --current",
    "revoke --of-user",
    "promote --dry-run",
    "remove --dry-run",
    "remove --force",
    "new --accept-unencrypted",
    "import-etcd --without-users",
    "import-etcd --accept-missing-writes",
    "import-etcd --dry-run",
    "import-etcd --abandon",
    "import-etcd --follow",
    "import-etcd --switch",
    "import-etcd --fence",
    "import-etcd --quiet-for",
    "init --archive",
    "init --standby",
    "init --witness",
    "init --remove",
    "init --dir",
    "init --install-dir",
    "init --data-root",
    "revoke --name",
    "lost-writes --data-dir",
    "lost-writes --archive",
    "dev --scenario",
    "dev --seed",
    "dev --start-timeout",
    "partition --clients",
    "delay --clients",
    "delay --by",
    "switchover --to",
    "failback --to",
    "save --unencrypted",
    "restore --config",
    "restore --archive",
    "restore --from",
    "restore --cluster",
    "restore --revision",
    "restore --time",
    "restore --into",
    "restore --name",
    "restore --dry-run",
    "restore --yes",
    "restore --accept-loss",
    "restore --low-priority",
    "restore-keys --prefix",
    "restore-keys --exclude",
    "restore-keys --revision",
    "restore-keys --time",
    "restore-keys --from",
    "restore-keys --cluster",
    "restore-keys --dry-run",
    "restore-keys --yes",
    "restore-keys --force",
    "--help",
    "--version",
];

fn check_environment(command: &clap::Command, name: &str) {
    for argument in command.get_arguments() {
        let Some(flag) = argument.get_long() else { continue };
        let exempt = [format!("{name} --{flag}"), format!("--{flag}")];
        let exempt = exempt.iter().any(|flag| NOT_IN_ENVIRONMENT.contains(&flag.as_str()));
        let expected = format!("MAINSTAY_{}", flag.to_uppercase().replace('-', "_"));
        let variable = argument.get_env().map(|variable| variable.to_string_lossy().into_owned());
        let expected = (!exempt).then_some(expected);
        assert_eq!(variable, expected, "{name} --{flag}");
    }
    for inner in command.get_subcommands().filter(|inner| inner.get_name() != "serve") {
        check_environment(inner, inner.get_name());
    }
}

#[test]
fn every_flag_is_an_environment_variable_of_the_same_name() {
    check_environment(&all_arguments(), "mainstay");
}
