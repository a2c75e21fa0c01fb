//! Tests for the configuration: precedence, validation, and errors that name the source of the
//! invalid value.

use std::{assert_matches, path::Path};

use clap::{Args as _, FromArgMatches as _};
use proptest::prelude::*;

use super::*;

fn file(text: &str) -> Result<Options, ConfigError> {
    Options::from_toml(text, Path::new("node.toml"))
}

fn options(pairs: &[(&str, &str)]) -> Options {
    let variables =
        pairs.iter().map(|(name, value)| (format!("MAINSTAY_{name}"), (*value).to_owned()));
    Options::from_environment(variables).expect("the options are usable")
}

fn flags(pairs: &[(&str, &str)]) -> Options {
    let flag = |name: &str| format!("--{}", name.to_lowercase().replace('_', "-"));
    let words = pairs.iter().flat_map(|(name, value)| [flag(name), (*value).to_owned()]);
    let command = OptionFlags::augment_args(clap::Command::new("serve").no_binary_name(true));
    let matches = command.try_get_matches_from(words).expect("parses");
    OptionFlags::from_arg_matches(&matches).expect("parses").into()
}

fn resolve(pairs: &[(&str, &str)]) -> Result<Config, ConfigError> {
    Config::resolve(options(pairs), Options::default(), Options::default())
}

#[test]
fn a_node_without_options_has_the_defaults() {
    let config = resolve(&[]).expect("resolves");
    assert_eq!(config.client_addr, "127.0.0.1:2379");
    assert_eq!(config.peer_addr, "127.0.0.1:2380");
    assert_eq!(config.data_dir, Path::new("node.mainstay"));
    assert_eq!(config.birth, BootstrapMode::Resume);
    assert!(config.disk_probe && config.compression);
    assert_eq!(config.watch_progress_interval, Duration::from_secs(600));
    assert_eq!(config.settings(), Settings::default());
}

#[test]
fn a_node_that_listens_elsewhere_than_the_bootstrap_list_says_gets_a_warning() {
    let founder = [("name", "n1"), ("bootstrap", "n1=127.0.0.1:2380,n2=127.0.0.2:2380")];
    for (more, is_warned) in [
        (&[("peer_addr", "127.0.0.1:2380")][..], false),
        (&[("peer_addr", "0.0.0.0:2380")], false),
        (&[("peer_addr", "127.0.0.1:2390")], true),
        (&[("peer_addr", "127.0.0.9:2380")], true),
        (&[("peer_addr", "127.0.0.1:2390"), ("advertise_peer_addr", "127.0.0.1:2380")], false),
    ] {
        let warnings = resolve(&[&founder[..], more].concat()).expect("resolves").warnings;
        let names_bootstrap = warnings.iter().any(|warning| warning.contains("bootstrap lists"));
        assert_eq!(names_bootstrap, is_warned, "{more:?}");
    }
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let file = file("name = 'of-file'\nzone = 'of-file'\nsite = 'of-file'").expect("parses");
    let environment = options(&[("NAME", "of-environment"), ("ZONE", "of-environment")]);
    let flags = Options { name: Some("of-flag".to_owned()), ..Options::default() };
    let config = Config::resolve(flags, environment, file).expect("resolves");
    assert_eq!(config.name, "of-flag");
    assert_eq!(config.zone, "of-environment");
    assert_eq!(config.site, "of-file");
}

/// A file that sets options of every type and from every group.
const MANY_OPTIONS: &str = r#"
        name = "n1"
        data_dir = "/data"
        etcd_data = "convert"
        client_addr = "10.0.0.1:2379"
        peer_addr = "10.0.0.1:2380"
        advertise_client_urls = ["http://a:1", "http://b:2"]
        advertise_peer_addr = "10.0.0.1:2380"
        bootstrap = ["n1=10.0.0.1:2380", "n2=10.0.0.2:2380"]
        join = "http://c:3"
        force_new_cluster = true
        rejoin_after_removal = true
        start_anew_after = ["7"]
        repair = "observe"
        scrub_bytes_per_second = 100_000
        scrub_interval_ms = 5_000
        value_cache_bytes = 2_000_000
        compression = false
        join_timeout_ms = 90_000
        join_user_file = "/secret/user"
        cluster_name = "production"
        zone = "z"
        site = "s"
        profile = "wan"
        quota_bytes = 1_000_000_000
        disk_probe = false
        watch_progress_interval_ms = 5_000
        archive = "s3://backups/n1"
        archive_days = 3
        archive_daily_days = 10
        archive_log_bytes = 100_000_000
        archive_drills = "0 4 * * *"
        archive_key_file = "/etc/archive.keys"
        archive_ack = "after"
        standby_of = "s3://backups/n1"
        standby_cluster = "7"
        witness = ["w:1"]
        witness_user_file = "/etc/witness"
        failover = "on"
        permit_ttl_ms = 3_000
        archive_interval_ms = 2_000
        switchover_drills = "0 5 * * 2"
        log = "debug"
        log_format = "json"
        audit_log = "/log/audit"
        audit_detail = "writes"
        runtime = "multi_thread"
        allowed_hosts = ["console.example.com"]
        metrics_access = "users"
        metrics_addr = "2381"
        member_list_access = "all"
        console_access = "administer"
        auth_token = "simple,ttl=1h"
        tls_mode = "allow"
        cert_file = "n1.crt"
        key_file = "n1.key"
        trusted_ca_file = "ca.crt"
        client_cert_auth = true
        client_crl_file = "revoked.pem"
        peer_tls_mode = "require"
        peer_cert_file = "n1.crt"
        peer_key_file = "n1.key"
        peer_trusted_ca_file = "ca.crt"
        peer_client_cert_auth = "optional"
        peer_crl_file = "revoked.pem"
        peer_client_cert_file = "dial.crt"
        peer_client_key_file = "dial.key"
        peer_cert_allowed_cn = ["n1", "n2"]
        peer_cert_allowed_hostname = ["n3"]
        health_check_interval_ms = 1000
        availability_objective = 99.95
        latency_budget_ms = 20
        latency_objective = 98
        breaker_failures = 3
        breaker_open_ms = 5000
        webhook_urls = "http://d:4/alerts"
        webhook_secret_file = "/secret/webhook"
        trace_url = "http://e:4318"
        trace_percent = 0.5
        protection = "client_rate=100"
    "#;

#[test]
fn every_released_option_means_the_same_as_flag_variable_and_key() {
    let pairs = [
        ("NAME", "n1"),
        ("DATA_DIR", "/data"),
        ("REPAIR", "observe"),
        ("SCRUB_BYTES_PER_SECOND", "100000"),
        ("SCRUB_INTERVAL_MS", "5000"),
        ("VALUE_CACHE_BYTES", "2000000"),
        ("COMPRESSION", "false"),
        ("ETCD_DATA", "convert"),
        ("CLIENT_ADDR", "10.0.0.1:2379"),
        ("PEER_ADDR", "10.0.0.1:2380"),
        ("ADVERTISE_CLIENT_URLS", "http://a:1,http://b:2"),
        ("ADVERTISE_PEER_ADDR", "10.0.0.1:2380"),
        ("BOOTSTRAP", "n1=10.0.0.1:2380, n2=10.0.0.2:2380"),
        ("JOIN", "http://c:3"),
        ("FORCE_NEW_CLUSTER", "true"),
        ("REJOIN_AFTER_REMOVAL", "true"),
        ("START_ANEW_AFTER", "7"),
        ("JOIN_TIMEOUT_MS", "90000"),
        ("JOIN_USER_FILE", "/secret/user"),
        ("CLUSTER_NAME", "production"),
        ("ZONE", "z"),
        ("SITE", "s"),
        ("PROFILE", "wan"),
        ("QUOTA_BYTES", "1000000000"),
        ("DISK_PROBE", "false"),
        ("WATCH_PROGRESS_INTERVAL_MS", "5000"),
        ("ARCHIVE", "s3://backups/n1"),
        ("ARCHIVE_DAYS", "3"),
        ("ARCHIVE_DAILY_DAYS", "10"),
        ("ARCHIVE_LOG_BYTES", "100000000"),
        ("ARCHIVE_DRILLS", "0 4 * * *"),
        ("ARCHIVE_KEY_FILE", "/etc/archive.keys"),
        ("ARCHIVE_ACK", "after"),
        ("STANDBY_OF", "s3://backups/n1"),
        ("STANDBY_CLUSTER", "7"),
        ("WITNESS", "w:1"),
        ("WITNESS_USER_FILE", "/etc/witness"),
        ("FAILOVER", "on"),
        ("ARCHIVE_INTERVAL_MS", "2000"),
        ("PERMIT_TTL_MS", "3000"),
        ("SWITCHOVER_DRILLS", "0 5 * * 2"),
        ("LOG", "debug"),
        ("LOG_FORMAT", "json"),
        ("AUDIT_LOG", "/log/audit"),
        ("AUDIT_DETAIL", "writes"),
        ("RUNTIME", "multi_thread"),
        ("ALLOWED_HOSTS", "console.example.com"),
        ("METRICS_ACCESS", "users"),
        ("METRICS_ADDR", "2381"),
        ("MEMBER_LIST_ACCESS", "all"),
        ("CONSOLE_ACCESS", "administer"),
        ("AUTH_TOKEN", "simple,ttl=1h"),
        ("TLS_MODE", "allow"),
        ("CERT_FILE", "n1.crt"),
        ("KEY_FILE", "n1.key"),
        ("TRUSTED_CA_FILE", "ca.crt"),
        ("CLIENT_CERT_AUTH", "true"),
        ("CLIENT_CRL_FILE", "revoked.pem"),
        ("PEER_TLS_MODE", "require"),
        ("PEER_CERT_FILE", "n1.crt"),
        ("PEER_KEY_FILE", "n1.key"),
        ("PEER_TRUSTED_CA_FILE", "ca.crt"),
        ("PEER_CLIENT_CERT_AUTH", "optional"),
        ("PEER_CRL_FILE", "revoked.pem"),
        ("PEER_CLIENT_CERT_FILE", "dial.crt"),
        ("PEER_CLIENT_KEY_FILE", "dial.key"),
        ("PEER_CERT_ALLOWED_CN", "n1,n2"),
        ("PEER_CERT_ALLOWED_HOSTNAME", "n3"),
        ("HEALTH_CHECK_INTERVAL_MS", "1000"),
        ("AVAILABILITY_OBJECTIVE", "99.95"),
        ("LATENCY_BUDGET_MS", "20"),
        ("LATENCY_OBJECTIVE", "98"),
        ("BREAKER_FAILURES", "3"),
        ("BREAKER_OPEN_MS", "5000"),
        ("WEBHOOK_URLS", "http://d:4/alerts"),
        ("WEBHOOK_SECRET_FILE", "/secret/webhook"),
        ("TRACE_URL", "http://e:4318"),
        ("TRACE_PERCENT", "0.5"),
        ("PROTECTION", "client_rate=100"),
    ];
    let from_file = file(MANY_OPTIONS).expect("parses");
    assert_eq!(options(&pairs), from_file);
    assert_eq!(flags(&pairs).trimmed(), from_file);
    for line in MANY_OPTIONS.trim().lines() {
        assert_ne!(file(line).expect(line), Options::default(), "{line} is ignored");
    }
}

#[test]
fn other_variables_and_empty_ones_are_ignored() {
    assert_eq!(options(&[("ENDPOINTS", "n1"), ("HELP", "1"), ("NAME", " ")]), Options::default());
}

#[test]
fn an_archive_inside_the_data_directory_is_refused() {
    let with = |archive| resolve(&[("DATA_DIR", "data"), ("ARCHIVE", archive)]);
    for inside in ["data", "./data/archive"] {
        assert!(with(inside).expect_err(inside).to_string().contains("inside data_dir"));
    }
    for outside in ["data.archive", "data/../archive", "."] {
        assert!(with(outside).is_ok(), "{outside}");
    }
}

#[test]
fn a_file_may_have_empty_values_and_values_that_look_like_flags() {
    let text = "archive = ''\nwebhook_secret_file = ''\nbootstrap = []\nzone = '--help'";
    let config = Config::resolve(Options::default(), Options::default(), file(text).expect(text));
    assert_eq!(config.expect("resolves"), resolve(&[("ZONE", "--help")]).expect("resolves"));
}

#[test]
fn mistakes_in_the_file_are_named_with_file_line_and_key() {
    let table = [
        (
            "name = 'n1'\n\nclient_adr = 'x'",
            "node.toml, line 3: there is no option \"client_adr\"; did you mean \"client_addr\"?",
        ),
        ("data-dir = 'x'", "line 1: there is no option \"data-dir\"; did you mean \"data_dir\"?"),
        ("[raft]\nheartbeat = 1", "line 1: there is no option \"raft\""),
        (
            "name = 'n1'\nbreaker_failures = 'many'",
            "line 2: \"breaker_failures\" must be a whole number that is not negative, not a string",
        ),
        (
            "quota_bytes = 'much'",
            "\"quota_bytes\" cannot be \"much\": it is a whole number of bytes",
        ),
        ("quota_bytes = -1", "of bytes, or a size such as 512MiB or 2GB, not -1"),
        ("name = 1", "line 1: \"name\" must be a string, not an integer"),
        ("bootstrap = ['a', 7]", "\"bootstrap\" must be a list of strings, not an integer"),
        (
            "profile = 'moon'",
            "line 1, column 11: \"profile\" cannot be \"moon\": it is one of lan, wan",
        ),
        ("name = 'n1'\nlog = ", "node.toml, line 2, column 7: "),
        ("name = 'a'\nname = 'b'", "line 2, column 1: duplicate key"),
    ];
    for (text, wanted) in table {
        let message = file(text).expect_err(text).to_string();
        assert!(message.contains(wanted), "{text:?} gave: {message}");
    }
}

#[test]
fn a_file_that_is_not_there_is_named() {
    let error = Options::from_file(Path::new("/nowhere/node.toml")).expect_err("is not there");
    assert!(error.to_string().contains("/nowhere/node.toml cannot be read"), "{error}");
}

#[test]
fn mistakes_in_the_environment_name_the_variable() {
    let variables = [("MAINSTAY_QUOTA_BYTES".to_owned(), "8h".to_owned())];
    let error = Options::from_environment(variables).expect_err("is not a number");
    let wanted = "MAINSTAY_QUOTA_BYTES cannot be \"8h\": it is a whole number of bytes, or a size";
    assert!(error.to_string().contains(wanted), "{error}");
}

#[test]
fn values_that_cannot_be_used_are_refused_by_name() {
    let table: &[(&[(&str, &str)], &str)] = &[
        (&[("NAME", "a b")], "option name cannot be \"a b\""),
        (&[("CLIENT_ADDR", "2379")], "option client_addr cannot be \"2379\""),
        (&[("CLIENT_ADDR", "::1:2379")], "option client_addr"),
        (&[("PEER_ADDR", "127.0.0.1:99999")], "option peer_addr"),
        (&[("PEER_ADDR", "127.0.0.1:2379")], "clients and peers need a port each"),
        (&[("CLIENT_ADDR", "0.0.0.0:2379")], "advertise_client_urls must say"),
        (&[("PEER_ADDR", "[::]:2380")], "advertise_peer_addr must say"),
        (&[("ADVERTISE_CLIENT_URLS", "127.0.0.1:2379")], "http://host:port"),
        (&[("ADVERTISE_PEER_ADDR", "0.0.0.0:2380")], "peers must be able to dial it"),
        (&[("JOIN", "n1")], "http://host:port"),
        (&[("JOIN", "http://n1:0")], "http://host:port"),
        (&[("JOIN", "http://n1:2379/v1")], "http://host:port"),
        (&[("JOIN_TIMEOUT_MS", "86400001")], "at most a day"),
        (&[("BOOTSTRAP", "n1")], "NAME=PEER"),
        (&[("BOOTSTRAP", "n1=a:1,n2=b:1")], "own name is not in the list"),
        (&[("BOOTSTRAP", "node=a:1,node=b:1")], "the same name"),
        (&[("BOOTSTRAP", "node=a:1,n2=a:1")], "the same address"),
        (&[("BOOTSTRAP", "node=a:0")], "cannot dial port 0"),
        (
            &[("BOOTSTRAP", "node=a:1"), ("ADVERTISE_PEER_ADDR", "b:1")],
            "the bootstrap list has another address",
        ),
        (&[("QUOTA_BYTES", "8")], "option quota_bytes"),
        (&[("KEY_FILE", "n1.key")], "option cert_file cannot be \"\": TLS needs a certificate"),
        (&[("CERT_FILE", "n1.crt")], "TLS needs the private key of the certificate"),
        (&[("TLS_MODE", "require")], "option cert_file"),
        (&[("CERT_FILE", "~/n1.crt"), ("KEY_FILE", "n1.key")], "only a shell knows what ~ is"),
        (
            &[("CERT_FILE", "n1.crt"), ("KEY_FILE", "n1.key"), ("CLIENT_CERT_AUTH", "true")],
            "option trusted_ca_file",
        ),
        (
            &[("PEER_CERT_FILE", "n1.crt"), ("PEER_KEY_FILE", "n1.key")],
            "option peer_trusted_ca_file",
        ),
        (&[("ADVERTISE_CLIENT_URLS", "http://n1")], "http://host:port"),
        (&[("DATA_DIR", "~/mainstay")], "write the whole path"),
        (&[("LOG", "verbose")], "the levels are off, error, warn, info, debug and trace"),
        (&[("WATCH_PROGRESS_INTERVAL_MS", "99")], "option watch_progress_interval_ms"),
    ];
    for (pairs, wanted) in table {
        let message = resolve(pairs).expect_err(wanted).to_string();
        assert!(message.contains(wanted), "{pairs:?} gave: {message}");
    }
}

#[test]
fn a_bootstrap_list_says_where_peers_dial_this_node() {
    let config = resolve(&[("BOOTSTRAP", "n2=b:1,node=a:1"), ("PEER_ADDR", "0.0.0.0:1")])
        .expect("the list says where");
    assert_eq!(config.advertise_peer_addr, "a:1");
    let BootstrapMode::Bootstrap(peers) = config.birth else {
        panic!("the list is for a bootstrap")
    };
    assert_eq!(peers[0].name, "n2");
}

#[test]
fn the_wan_profile_has_slower_timings() {
    let settings = resolve(&[("PROFILE", "wan")]).expect("resolves").settings();
    assert_eq!((settings.heartbeat_ms, settings.election_timeout_ms_max), (250, 1_500));
}

#[test]
fn the_order_and_the_blanks_of_a_bootstrap_list_do_not_matter() {
    let mode = |list| resolve(&[("BOOTSTRAP", list)]).expect(list).birth;
    let wanted = mode("n1=a:1,n2=b:1,node=c:1");
    for list in
        ["node=c:1,n1=a:1,n2=b:1", " n2 = b:1 , n1=a:1,\tnode=c:1 , ", "n2=b:1,,node=c:1,n1=a:1"]
    {
        assert_eq!(mode(list), wanted, "{list}");
    }
}

#[test]
fn values_are_read_as_templates_and_people_write_them() {
    let config = resolve(&[
        ("NAME", "n1\r"),
        ("CLIENT_ADDR", " 127.0.0.1:1 "),
        ("ADVERTISE_CLIENT_URLS", "HTTP://n1:1/,"),
        ("PROFILE", "WAN"),
        ("RUNTIME", "multi-thread"),
        ("QUOTA_BYTES", "16777216 "),
        ("LOG", "Warning"),
        ("ZONE", "  "),
    ]);
    let config = config.expect("resolves");
    assert_eq!((config.name.as_str(), config.client_addr.as_str()), ("n1", "127.0.0.1:1"));
    assert_eq!(config.advertise_client_urls, ["http://n1:1"]);
    assert_eq!((config.profile, config.runtime), (Profile::Wan, RuntimeKind::MultiThread));
    assert_eq!((config.quota_bytes, config.log.as_str()), (Some(QUOTA_BYTES_MIN), "warn"));
    assert_eq!(config.zone, "");
}

#[test]
fn join_or_bootstrap_overrides_the_other_from_a_lower_source() {
    let file = || file("bootstrap = ['node=a:1']").expect("parses");
    let joins = Options { join: Some("http://b:1".to_owned()), ..Options::default() };
    let config = Config::resolve(joins, Options::default(), file()).expect("resolves");
    assert_eq!(config.birth, BootstrapMode::Join("http://b:1".to_owned()));
    let founds = Options { bootstrap: Some(vec!["node=a:1".to_owned()]), ..Options::default() };
    let config = Config::resolve(founds, options(&[("JOIN", "http://b:1")]), Options::default());
    assert_matches!(config.expect("resolves").birth, BootstrapMode::Bootstrap(_));
}

#[test]
fn join_takes_a_list_with_or_without_schemes() {
    let wanted = BootstrapMode::Join("http://a:1,https://b:2".to_owned());
    assert_eq!(resolve(&[("JOIN", "a:1, https://b:2/,")]).expect("resolves").birth, wanted);
    let listed = file("join = ['a:1', 'https://b:2']").expect("parses");
    let config = Config::resolve(Options::default(), Options::default(), listed);
    assert_eq!(config.expect("resolves").birth, wanted);
    let with_tls = resolve(&[("JOIN", "a:1"), ("CERT_FILE", "c"), ("KEY_FILE", "k")]);
    assert_eq!(with_tls.expect("resolves").birth.join_url(), Some("https://a:1"));
}

#[test]
fn a_node_that_may_found_or_join_need_not_be_among_the_founders() {
    let both = |name| resolve(&[("NAME", name), ("BOOTSTRAP", "n1=a:1"), ("JOIN", "http://b:1")]);
    for (name, is_founder) in [("n1", true), ("n2", false)] {
        let mode = both(name).expect("resolves").birth;
        assert_matches!(&mode, BootstrapMode::BootstrapOrJoin(_, url) if url == "http://b:1");
        assert_eq!(mode.is_founder(name), is_founder);
    }
    assert!(resolve(&[("NAME", "n2"), ("BOOTSTRAP", "n1=a:1")]).is_err());
}

#[test]
fn the_byte_order_mark_of_a_file_selects_its_encoding() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("node.toml");
    let text = "\u{feff}name = 'n1'\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        std::fs::write(&path, bytes).expect("written");
        let options = Options::from_file(&path);
        assert_eq!(options.expect("reads").name.as_deref(), Some("n1"));
    }
    std::fs::write(&path, b"# gr\xfcn\nname = 'n1'").expect("written");
    let error = Options::from_file(&path).expect_err("a legacy code page");
    let cause = std::error::Error::source(&error).expect("a cause").to_string();
    assert!(cause.contains("line 1 is not UTF-8"), "{cause}");
}

proptest! {
    #[test]
    fn a_bootstrap_list_means_the_same_in_any_order_and_with_any_blanks(
        entries in Just(["n1=a:1", "n2=b:1", "node=c:1", "n4=d:1"]).prop_shuffle(),
        blanks in prop::collection::vec("[ \t\r\n]{0,2},?[ ]{0,1}", 5),
    ) {
        let mut list = blanks[4].clone();
        for (entry, blank) in entries.iter().zip(&blanks) {
            list = format!("{list}{},{blank}", entry.replace('=', " = "));
        }
        let wanted = resolve(&[("BOOTSTRAP", "n1=a:1,n2=b:1,n4=d:1,node=c:1")]);
        prop_assert_eq!(resolve(&[("BOOTSTRAP", &list)]).expect("resolves"), wanted.expect("resolves"));
    }
}
