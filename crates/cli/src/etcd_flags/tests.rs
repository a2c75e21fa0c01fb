//! Tests of the translation, from words and variables to a configuration or an error.

use std::time::Duration;

use mainstay_node::{LogFormat, Profile};
use proptest::{prelude::*, sample::select, test_runner::RngSeed};

use super::{
    table::Flag,
    value::{Kind, Value},
    *,
};

type Variables<'a> = &'a [(&'a str, &'a str)];

fn environment(variables: Variables<'_>) -> Vec<(OsString, OsString)> {
    variables.iter().map(|(name, value)| (name.into(), value.into())).collect()
}

fn interpreted(line: &str, variables: Variables<'_>) -> Result<Request, UsageError> {
    let words: Vec<_> = line.split_whitespace().map(OsString::from).collect();
    interpret(&words, &environment(variables))
}

#[track_caller]
fn config(line: &str, variables: Variables<'_>) -> Config {
    match interpreted(line, variables) {
        Ok(Request::Serve(config)) => *config,
        other => panic!("{line}: {other:?}"),
    }
}

#[track_caller]
fn refusal(line: &str, variables: Variables<'_>) -> String {
    interpreted(line, variables).expect_err(line).0
}

fn with_file<T>(text: &str, run: impl FnOnce(&str) -> T) -> T {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("etcd.yaml");
    std::fs::write(&path, text).expect("is written");
    run(&format!("--config-file={}", path.display()))
}

#[test]
fn a_protection_that_etcd_would_ignore_stops_the_start() {
    with_file("name: n1", |file| {
        assert!(refusal(&format!("{file} --client-cert-auth"), &[]).contains("would be ignored"));
        assert!(refusal(file, &[("ETCD_TRUSTED_CA_FILE", "ca")]).contains("ETCD_TRUSTED_CA_FILE"));
        config(&format!("{file} --client-cert-auth=false --name=n2"), &[]);
    });
    for (text, meant) in
        [("data_dir: d", "--data-dir"), ("trusted_ca_file: ca", "--trusted-ca-file")]
    {
        assert!(with_file(text, |file| refusal(file, &[])).contains(meant));
    }
    let line = |urls| {
        format!(
            "--cert-file=a --key-file=b --trusted-ca-file=c --client-cert-auth \
             --listen-client-urls={urls} --advertise-client-urls={urls}"
        )
    };
    assert!(refusal(&line("http://10.0.0.1:2379"), &[]).contains("without the client certificate"));
    config(&line("http://10.0.0.1:2379,https://10.0.0.1:2479"), &[]);
    assert!(refusal("--auth-token=simple,tll=5m", &[]).contains("ttl=TIME"));
}

fn founders(config: &Config) -> Vec<String> {
    let founders = config.birth.founders().iter();
    founders.map(|peer| format!("{}={}", peer.name, peer.peer_address)).collect()
}

const TLS: &str = "--listen-client-urls=https://localhost:1 --advertise-client-urls=https://n1:1 \
    --cert-file=c --key-file=k --trusted-ca-file=ca";

#[test]
fn without_flags_the_node_is_a_single_member_with_the_defaults_of_etcd() {
    let config = config("", &[]);
    assert_eq!((config.name.as_str(), config.data_dir.to_str()), ("default", Some("default.etcd")));
    assert_eq!([&config.client_addr, &config.peer_addr], ["localhost:2379", "localhost:2380"]);
    assert_eq!(founders(&config), ["default=localhost:2380"]);
    assert_eq!((config.quota_bytes, config.log_format), (Some(2 << 30), LogFormat::Json));
    assert_eq!((config.enforced_settings.quota_bytes, config.warnings), (None, vec![]));
}

#[test]
fn the_default_list_of_members_follows_the_name_and_the_advertised_url() {
    let advertised = "--name a --initial-advertise-peer-urls http://0.0.0.0:7";
    assert_eq!(founders(&config(advertised, &[])), ["a=127.0.0.1:7"]);
    let written_out = "--name a --initial-cluster default=http://localhost:2380";
    assert_eq!(founders(&config(written_out, &[])), ["a=localhost:2380"]);
    let host = format!("{}example", "long-label.".repeat(22));
    assert_eq!(config(&format!("--name {host}"), &[]).birth.founders()[0].name, host);
}

#[test]
fn a_member_may_have_several_urls_and_advertise_another_name_than_the_list_has() {
    let list = "--name a --initial-cluster b=http://b:2,a=http://z:1,a=http://a:1,";
    let listed = config(list, &[]);
    assert_eq!(founders(&listed), ["a=a:1", "b=b:2"]);
    assert_eq!(listed.advertise_peer_addr, "a:1");
    let other = config(&format!("{list} --initial-advertise-peer-urls http://10.0.0.1:1"), &[]);
    assert_eq!(founders(&other), founders(&listed));
    assert_eq!(other.advertise_peer_addr, "10.0.0.1:1");
}

#[test]
fn a_member_of_an_existing_cluster_joins_through_the_others_and_founds_none() {
    let line = "--name b --initial-cluster-state existing \
        --initial-cluster a=http://a:1,b=http://b:1,=http://unstarted:1";
    let config = config(line, &[]);
    assert_eq!(format!("{:?}", config.birth), r#"Claim(["unstarted:1", "a:1"])"#);
    assert_eq!(config.advertise_peer_urls, ["http://b:1"]);
}

#[test]
fn the_log_of_etcd_is_looked_for_where_its_flag_says() {
    assert_eq!(config("--wal-dir /wal", &[]).etcd_wal_dir, Some("/wal".into()));
    assert_eq!(config("", &[("ETCD_WAL_DIR", "wal")]).etcd_wal_dir, Some("wal".into()));
    assert_eq!(config("--wal-dir=", &[]).etcd_wal_dir, None);
}

#[test]
fn limits_and_timings_are_mapped() {
    let config = config(
        "--quota-backend-bytes 0x2000000 --max-request-bytes=1000 --max-txn-ops 512 \
         --auto-compaction-retention 8 --election-timeout 5000 --log-level fatal \
         --experimental-watch-progress-notify-interval 1.5s --force-new-cluster",
        &[],
    );
    let settings = config.settings();
    assert_eq!((settings.value_bytes_max, settings.txn_operations_max), (1_000, 512));
    assert_eq!(settings.compaction_age_ms, 8 * 3_600_000);
    assert_eq!(config.enforced_settings.quota_bytes, Some(32 << 20));
    assert_eq!(config.watch_progress_interval, Duration::from_millis(1_500));
    assert_eq!((config.profile, config.log.as_str()), (Profile::Wan, "error"));
    assert!(config.force_new_cluster);
}

#[test]
fn an_authority_makes_certificates_required_and_only_client_cert_auth_makes_them_users() {
    for (more, logs_in) in
        [("", false), ("--client-cert-auth=false", false), ("--client-cert-auth", true)]
    {
        let tls = config(&format!("{TLS} {more}"), &[]).security.client.expect("has TLS");
        let required = mainstay_tls::Certificates::Required;
        assert_eq!((tls.certificates, tls.reports_name), (required, logs_in), "{more}");
    }
}

#[test]
fn the_wildcard_of_cors_does_not_let_every_web_page_write() {
    let config = config("--cors *,https://ui.example:8443 --host-whitelist *,etcd.example", &[]);
    assert_eq!(config.security.allowed_hosts, ["ui.example:8443", "etcd.example"]);
    assert_eq!(config.security.cors_origins, ["https://ui.example:8443"]);
    assert!(config.security.host_whitelist.is_empty(), "`*` admits every host");
    assert!(config.warnings.concat().contains("no web page by *"), "{:?}", config.warnings);
}

#[test]
fn a_whitelist_without_the_advertised_host_gets_a_warning() {
    let warnings = |hosts| config(&format!("--host-whitelist {hosts}"), &[]).warnings.concat();
    assert!(warnings("etcd.example").contains("lacks the host of http://localhost:2379"));
    assert_eq!(warnings("etcd.example,localhost"), "");
}

#[test]
fn a_plain_port_beside_certificates_has_no_gateway_unless_that_of_etcd_certainly_works() {
    let plain = "--listen-client-http-urls http://localhost:2";
    assert!(config(plain, &[]).listen.has_gateway);
    let unverified = config(&format!("{TLS} {plain}"), &[]);
    assert!(!unverified.listen.has_gateway);
    assert!(unverified.warnings.concat().contains("give client-cert-file"));
    let file = "listen-client-urls: https://localhost:1\nlisten-client-http-urls: http://localhost:2\n\
        client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: ca}";
    let of_file = with_file(file, |line| config(line, &[]));
    assert!(!of_file.listen.has_gateway);
    assert!(of_file.warnings.concat().contains("set that key to true"));
}

#[test]
fn compaction_by_revisions_has_the_pace_of_etcd_and_takes_a_duration_as_etcd_does() {
    let line = "--auto-compaction-mode revision --auto-compaction-retention";
    let counted = config(&format!("{line} 1000"), &[]);
    assert_eq!(counted.revision_compaction_interval, Duration::from_secs(300));
    assert_eq!((counted.settings().compaction_revisions, counted.warnings), (1_000, vec![]));
    let timed = config(&format!("{line} 5m"), &[]);
    assert_eq!(timed.settings().compaction_revisions, 300_000_000_000);
    assert!(timed.settings().check().is_ok() && timed.warnings.concat().contains("periodic"));
    let faster = config("", &[("MAINSTAY_REVISION_COMPACTION_INTERVAL_MS", "10s")]);
    assert_eq!(faster.revision_compaction_interval, Duration::from_secs(10));
}

#[test]
fn the_defaults_of_refused_flags_may_be_written_out() {
    config(
        "--discovery-insecure-transport=true --discovery-insecure-skip-tls-verify=false \
         --discovery= --auto-tls=false --bcrypt-cost=10 --proxy=off --client-cert-allowed-hostname=",
        &[],
    );
}

#[test]
fn tokens_have_the_time_to_live_that_they_have_in_etcd() {
    let own = |token| config("", &[("MAINSTAY_AUTH_TOKEN", token)]).security;
    assert_eq!(config("", &[]).security, own("simple,ttl=5m"));
    assert_eq!(config("--auth-token-ttl 60", &[]).security, own("simple,ttl=1m"));
    assert_ne!(own("simple,ttl=5m"), own("simple,ttl=1m"));
}

#[test]
fn bad_input_is_named_with_the_way_on() {
    for (line, expected) in [
        ("--data-dri x", "no flag --data-dri; did you mean --data-dir?"),
        ("--data_dir x", "did you mean --data-dir?"),
        ("--archive /backup", "MAINSTAY_*"),
        ("--name", "--name needs a value"),
        ("--debug false", "follows an equals sign"),
        ("grpc-proxy start", "has no proxy"),
        ("-- --name", "is not a flag"),
        ("--snapshot-count many", "--snapshot-count cannot be \"many\": it is a whole number"),
        ("--corrupt-check-time 5", "with a unit"),
        ("--client-cert-auth=yes", "true or false"),
        ("--peer-auto-tls", "--peer-auto-tls is not supported"),
        ("--client-cert-allowed-hostname a", "is not supported"),
        ("--bcrypt-cost 14", "cost 10"),
        ("--discovery-srv example.com", "--initial-cluster"),
        ("--proxy on", "no proxy"),
        ("--listen-client-urls http://localhost:1", "needs --advertise-client-urls"),
        ("--name a --initial-cluster b=http://b:1", "has no member \"a\", only b"),
        ("--initial-cluster http://b:1", "NAME=URL"),
        ("--initial-advertise-peer-urls a:1", "http://HOST:PORT"),
        ("--initial-advertise-peer-urls https://a:1", "none of listen-peer-urls"),
        ("--initial-cluster-state old", "new or existing"),
        ("--listen-metrics-urls https://localhost:1", "--listen-metrics-urls: "),
        ("--listen-client-http-urls http://localhost:2379", "another listener on that address"),
        ("--listen-client-http-urls https://localhost:1", "--listen-client-http-urls: "),
        ("--cors https://ui.example/page", "--cors: "),
        ("--cors ui.example", "an origin has a scheme"),
        ("--auth-token oauth", "--auth-token: "),
        ("--config-file /dev/null/etcd.yaml", "cannot be read"),
    ] {
        let message = refusal(line, &[]);
        assert!(message.contains(expected), "{line}: {message}");
    }
}

#[test]
fn no_flag_about_security_is_ignored() {
    let words = ["cert", "tls", "key-", "auth", "cipher", "crl", "-ca", "bcrypt", "cors", "white"];
    for flag in table::flags().filter(|flag| words.iter().any(|word| flag.name.contains(word))) {
        // The first ones are about log entries, the last has no effect without `auto-tls`.
        let is_other = flag.name.contains("catch") || flag.name == "self-signed-cert-validity";
        assert_eq!(flag.row.decision == Decision::Ignored, is_other, "{}", flag.name);
    }
}

#[test]
fn every_flag_has_one_row_and_a_line_in_the_help_and_is_decided_as_the_row_says() {
    let help = help::help();
    for flag in table::flags().filter(|flag| !["config-file", "version"].contains(&flag.name)) {
        assert_eq!(table::flags().filter(|other| other.name == flag.name).count(), 1);
        let begins =
            |line: &str| line.split_whitespace().next() == Some(&format!("--{}", flag.name));
        assert!(help.lines().any(begins), "{}", flag.name);
        let value = if flag.kind == Kind::Duration { "1s" } else { "1" };
        let result = interpreted(&format!("--{}={value}", flag.name), &[]);
        let said = match &result {
            Ok(Request::Serve(config)) => config.warnings.concat(),
            Ok(other) => panic!("{other:?}"),
            Err(error) => error.0.clone(),
        };
        match flag.row.decision {
            Decision::Mapped => assert!(!said.contains("ignored --"), "{said}"),
            Decision::Ignored => assert!(result.is_ok() && said.contains(flag.row.text), "{said}"),
            Decision::Refused(_) => assert!(result.is_err() && said.contains(flag.row.text)),
        }
    }
}

#[test]
fn a_variable_beside_its_flag_is_refused_and_an_empty_one_is_not_set() {
    let message = refusal("--name a", &[("ETCD_NAME", "a")]);
    assert!(message.contains("ETCD_NAME and --name are both set"), "{message}");
    assert_eq!(config("--name a", &[("ETCD_NAME", "")]).name, "a");
    assert!(refusal("", &[("ETCD_DEBUG", "yes")]).contains("ETCD_DEBUG cannot be"));
}

#[test]
fn foreign_variables_are_named_in_a_warning_without_their_values() {
    let variables = [
        ("ETCD_ON_K8S", "yes"),
        ("ETCD_PORT", "tcp://10.96.0.7:2379"),
        ("ETCD_ROOT_PASSWORD", "hunter2"),
        ("ETCD_VERSION", "3.5.21"),
        ("ETCD_CRT_FIEL", "c"),
        ("ETCDCTL_API", "3"),
    ];
    let warnings = config("", &variables).warnings.concat();
    let expected = "ignored ETCD_ON_K8S, ETCD_PORT, ETCD_ROOT_PASSWORD, ETCD_VERSION, ETCD_CRT_FIEL \
                    (did you mean ETCD_CERT_FILE?): etcd has no such variable";
    assert_eq!(warnings, expected);
    assert_eq!(unread_variables(&environment(&variables)), None);
    assert!(refusal("", &[("ETCD_CERT_FIEL", "c")]).contains("write ETCD_CERT_FILE,"));
    assert_eq!(config("--name a", &[("ETCD_NAMES", "a,b")]).name, "a");
    assert!(!refusal("--discovery-password hunter2", &[]).contains("hunter2"));
}

#[test]
fn own_options_add_to_the_flags_and_override_only_the_defaults_that_name_no_node() {
    let variables = [
        ("MAINSTAY_ZONE", "a"),
        ("MAINSTAY_LOG_FORMAT", "text"),
        ("MAINSTAY_DATA_DIR", "/elsewhere"),
        ("MAINSTAY_LOG", "debug"),
    ];
    let config = config("--log-level warn", &variables);
    assert_eq!((config.zone.as_str(), config.log_format), ("a", LogFormat::Text));
    assert_eq!((config.data_dir.to_str(), config.log.as_str()), (Some("default.etcd"), "warn"));
    let warnings = config.warnings.concat();
    assert!(warnings.contains("MAINSTAY_DATA_DIR") && !warnings.contains("ZONE"), "{warnings}");
}

#[test]
fn a_file_in_yaml_or_json_means_what_the_flags_do() {
    let flags = format!(
        "{TLS} --client-cert-auth --name 7 --quota-backend-bytes 8589934592 \
         --watch-progress-notify-interval 5s --listen-peer-urls https://localhost:2 \
         --peer-cert-file c --peer-key-file k --peer-trusted-ca-file ca --peer-cert-allowed-cn a,b"
    );
    let yaml = "name: 7\nwal-dir:\nproxy: off\nquota-backend-bytes: 8.589934592e+09\n\
        experimental-watch-progress-notify-interval: 5000000000\n\
        listen-client-urls: https://localhost:1\nadvertise-client-urls: https://n1:1\n\
        listen-peer-urls: https://localhost:2\n\
        client-transport-security:\n  cert-file: &c c\n  key-file: k\n  trusted-ca-file: ca\n  \
        client-cert-auth: yes\n  auto-tls: false\n\
        peer-transport-security: {cert-file: *c, key-file: k, trusted-ca-file: ca, \
        allowed-cn: [a, b], ca-file: }\n";
    assert_eq!(with_file(yaml, |line| config(line, &[])), config(&flags, &[]));
    let json = "{\n\t\"name\":\"a\",\n\t\"max-txn-ops\": 7\n}";
    assert_eq!(with_file(json, |line| config(line, &[])), config("-name a -max-txn-ops 7", &[]));
    assert_eq!(with_file("# empty\n", |line| config(line, &[])), config("", &[]));
}

#[test]
fn a_file_replaces_all_flags_and_variables_and_they_are_named() {
    let config = with_file("name: a\nlog-levle: info\n", |line| {
        let path = line.trim_start_matches("--config-file=");
        config("--name b", &[("ETCD_CONFIG_FILE", path), ("ETCD_NAME", "c")])
    });
    let warnings = config.warnings.concat();
    assert_eq!(config.name, "a");
    assert!(warnings.contains("ignored ETCD_NAME, --name: "), "{warnings}");
    assert!(warnings.contains("did you mean log-level?"), "{warnings}");
}

#[test]
fn a_file_that_cannot_be_honoured_is_refused() {
    for (text, expected) in [
        ("name: a\n  data-dir: b\n", "line 2"),
        ("name = \"a\"\n", "KEY: VALUE"),
        ("name: a\nname: b\n", "differ"),
        ("name: {a: b}\n", "must be a value"),
        ("snapshot-count: 1.5\n", "whole number"),
        ("client-transport-security:\n  ca-file: ca\n", "never ignored"),
        ("client-transport-security:\n  auto-tls: true\n", "auto-tls in "),
        ("cert-file: a\nclient-transport-security:\n  cert-file: b\n", "differ"),
        ("discovery-config:\n  endpoints: [a]\n", "not supported"),
        (&"- ".repeat(10_000), "levels"),
        (&"#".repeat(300_000), "bytes"),
    ] {
        let message = with_file(text, |line| refusal(line, &[]));
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

/// A flag with a value, and a way to write that.
fn flag_and_value() -> impl Strategy<Value = (Flag, Value, String)> {
    let flags: Vec<_> = table::flags().filter(|flag| flag.kind != Kind::Retired).collect();
    (select(flags), any::<u64>(), "[ -~]{0,12}").prop_map(|(flag, number, text)| {
        let (value, written) = match flag.kind {
            Kind::Bool if number % 2 == 0 => (Value::Bool(true), "T".to_owned()),
            Kind::Bool => (Value::Bool(false), "0".to_owned()),
            Kind::Number => match number % 4 {
                0 => (Value::Number(number.into()), format!("{number:#x}")),
                1 => (Value::Number(number.into()), format!("0{number:o}")),
                2 => (Value::Number(-i128::from(number)), format!("-{number}")),
                _ => (Value::Number(number.into()), number.to_string()),
            },
            Kind::Duration => {
                (Value::Duration(Duration::from_nanos(number)), format!("{number}ns"))
            }
            Kind::Text | Kind::Retired => (Value::Text(text.clone()), text),
        };
        (flag, value, written)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_spelling_gives_the_last_value_of_each_flag(
        flags in prop::collection::vec((flag_and_value(), select(&["-", "--", "--experimental-"][..]), any::<bool>()), 0..12),
    ) {
        let (mut words, mut wanted) = (Vec::<OsString>::new(), std::collections::BTreeMap::new());
        for ((flag, value, written), dashes, is_attached) in flags {
            let name = format!("{dashes}{}", flag.name);
            match flag.kind {
                Kind::Bool if !is_attached && value == Value::Bool(true) => words.push(name.into()),
                kind if is_attached || kind == Kind::Bool => words.push(format!("{name}={written}").into()),
                _ => words.extend([name.into(), written.into()]),
            }
            wanted.insert(flag.name, value);
        }
        let parsed = command_line::parse(&words).expect("parses").expect("is not the help");
        let parsed = parsed.iter().map(|setting| (setting.flag.name, setting.value.clone()));
        prop_assert_eq!(parsed.collect::<std::collections::BTreeMap<_, _>>(), wanted);
    }

    #[test]
    fn no_words_cause_a_panic(
        flags in prop::collection::vec(flag_and_value(), 0..4),
        words in prop::collection::vec("-{0,3}(name|v|\\PC{0,4})(=\\PC{0,4})?", 0..2),
    ) {
        // The other two would read files.
        let flags = flags.iter().filter(|(flag, ..)| !["config-file", "auth-token"].contains(&flag.name));
        let flags = flags.map(|(flag, _value, written)| format!("--{}={written}", flag.name));
        let words: Vec<_> = flags.chain(words).map(OsString::from).collect();
        let _either = interpret(&words, &[]);
    }

    #[test]
    fn no_file_causes_a_panic(
        text in "(name|debug|peer-transport-security|: |\n|  |- |[\\[\\]{},\"'?!|>]|&a |\\*a|1e999|\\PC){0,24}",
    ) {
        let _either = file::parse(&text, "etcd.yaml", &mut Vec::new());
    }
}
