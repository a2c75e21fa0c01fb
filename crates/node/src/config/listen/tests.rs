//! Tests for the lists of URLs: what they bind and advertise, and which are refused.

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;

const CERTIFICATE: &str = "cert_file=a key_file=b";
const PEER_CERTIFICATE: &str = "peer_cert_file=a peer_key_file=b peer_trusted_ca_file=c";

fn options(text: &str) -> Options {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    let variables = pairs.map(|(name, value)| (format!("MAINSTAY_{name}"), value.to_owned()));
    Options::from_environment(variables).expect("parses")
}

fn resolve(text: &str) -> Result<Config, ConfigError> {
    Config::resolve(options(text), Options::default(), Options::default())
}

fn bound(sockets: Vec<ListenUrl>) -> Vec<String> {
    sockets.into_iter().map(|socket| socket.bind_address).collect()
}

#[test]
fn the_address_that_other_machines_reach_is_advertised() {
    for (urls, advertised) in [
        ("https://127.0.0.1:1,unix://a,https://10.0.0.1:1/", "https://10.0.0.1:1"),
        ("unix://a,http://localhost:1", "http://localhost:1"),
        ("unixs:///run/a:1", "unixs:///run/a:1"),
    ] {
        let config = resolve(&format!("{CERTIFICATE} listen_client_urls={urls}")).expect(urls);
        assert_eq!(config.default_client_url(&config.client_addr), advertised);
    }
}

#[test]
fn urls_with_one_address_share_a_socket_unless_the_port_is_picked() {
    for (urls, expected) in [
        ("http://localhost:1,https://127.0.0.1:1", &["127.0.0.1:1"][..]),
        ("http://0.0.0.0:1,http://[::]:1", &["*:1"]),
        ("http://localhost:0,https://localhost:0", &["127.0.0.1:0", "127.0.0.1:0"]),
    ] {
        let text =
            format!("{CERTIFICATE} advertise_client_urls=http://a:1 listen_client_urls={urls}");
        assert_eq!(bound(resolve(&text).expect(urls).client_sockets()), expected);
    }
}

#[test]
fn a_list_and_a_single_address_override_each_other_across_sources() {
    let list =
        "listen_client_urls=http://a:1 listen_peer_urls=http://a:2 listen_metrics_urls=http://a:3";
    let single = "client_addr=b:1 peer_addr=b:2 metrics_addr=b:3";
    for (higher, lower, host) in [(list, single, "a"), (single, list, "b")] {
        let config = Config::resolve(options(higher), Options::default(), options(lower));
        let config = config.expect("resolves");
        let all = [config.client_sockets(), config.peer_sockets(), config.metrics_sockets()];
        assert_eq!(bound(all.concat()), [1, 2, 3].map(|port| format!("{host}:{port}")));
    }
}

#[test]
fn peers_are_dialled_in_plain_text_if_no_url_has_tls_and_the_operator_is_told() {
    let config = resolve(&format!("{PEER_CERTIFICATE} listen_peer_urls=http://a:1"));
    let config = config.expect("resolves");
    assert_eq!(config.security.peer, None);
    assert!(config.warnings[0].contains("http://a:1 (option listen_peer_urls) is served in plain"));
}

#[test]
fn mistakes_are_refused_with_the_option_and_the_reason() {
    let many: Vec<_> = (1..=33).map(|port| format!("http://a:{port}")).collect();
    for (text, expected) in [
        ("listen_client_urls=a:1".to_owned(), "write http://HOST:PORT"),
        ("listen_client_urls=http://a".to_owned(), "write http://HOST:PORT"),
        ("listen_client_urls=http://a:1/v3".to_owned(), "write http://HOST:PORT"),
        ("listen_client_urls=unix://".to_owned(), "write http://HOST:PORT"),
        ("listen_client_urls=unix://~/a".to_owned(), "only a shell"),
        (format!("listen_client_urls={}", many.join(",")), "at most 32"),
        ("listen_client_urls=http://a:1 client_addr=a:1".to_owned(), "only one of them"),
        ("listen_client_urls=http://[::]:1".to_owned(), "advertise_client_urls must say"),
        ("listen_peer_urls=http://0.0.0.0:1".to_owned(), "advertise_peer_addr must say"),
        ("listen_client_urls=https://a:1".to_owned(), "needs cert_file"),
        ("listen_metrics_urls=https://a:1".to_owned(), "needs cert_file"),
        ("listen_peer_urls=https://a:1".to_owned(), "needs peer_cert_file"),
        ("listen_peer_urls=unix://a".to_owned(), "over TCP"),
        ("listen_client_urls=http://localhost:2380".to_owned(), "another listener"),
        ("listen_metrics_urls=http://0.0.0.0:2379".to_owned(), "another listener"),
        ("listen_client_urls=unix://a listen_metrics_urls=unix://a".to_owned(), "another listener"),
        (format!("listen_client_urls=http://a:1 tls_mode=require {CERTIFICATE}"), "is require"),
        (
            format!("listen_peer_urls=http://a:1,https://a:2 {PEER_CERTIFICATE}"),
            "dial this address",
        ),
        (
            "advertise_client_urls=https://a:2 listen_client_urls=http://a:1,http://a:2".to_owned(),
            "another scheme",
        ),
        ("unix_socket_mode=rw".to_owned(), "octal"),
        ("unix_socket_mode=066".to_owned(), "octal"),
    ] {
        let error = resolve(&text).expect_err(&text).to_string();
        let option = text.split('=').next().expect("has one");
        assert!(error.contains(option) && error.contains(expected), "{text}: {error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_parsed_url_round_trips(
        text in "(http|HTTPS|unix|unixs|x)://([a-c0*:/\\[\\]]{0,6}|localhost|\\PC{0,4})(:[0-9]{0,6})?/?",
    ) {
        if let Ok(url) = ListenUrl::parse(CLIENT, &text) {
            prop_assert_eq!(ListenUrl::parse(CLIENT, &url.to_string()).ok(), Some(url));
        }
    }
}
