//! Tests what the probes say at a standby, for every method that a load balancer may use.

use mainstay_tests::{Client, Cluster, free_port, until};

use crate::PROGRAM;

async fn passes(client: &Client, path: &str) {
    until(path, async || {
        let response = client.request("GET", path).send().await.map_err(|it| it.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// Starts a standby whose archive is empty. Returns it, the archive, and its port for probes.
async fn empty_standby() -> (Cluster, String, Client) {
    let mut standby = Cluster::planned(PROGRAM, 1).await;
    let archive = standby.directory().join("archive").display().to_string();
    let probes = format!("127.0.0.1:{}", free_port());
    let options = ["--site", "b", "--standby-of", &archive, "--metrics-addr", &probes];
    standby[0].plan.extra.extend(options.map(str::to_owned));
    standby.start_all();
    // This is the probe of Kubernetes, which must pass without a primary.
    passes(standby[0].client(), "/readyz?voter").await;
    (standby, archive, Client::new(&format!("http://{probes}")))
}

#[tokio::test]
async fn a_standby_is_ready_only_when_it_has_the_data_of_its_primary() {
    let (standby, archive, _probes) = empty_standby().await;
    let client = standby[0].client();
    let refusal = client.request("GET", "/readyz").response().await.expect_status(503).text();
    assert!(refusal.starts_with("[-]site failed: this standby has not loaded"), "{refusal}");

    let mut primary = Cluster::planned(PROGRAM, 1).await;
    primary[0].plan.extra.extend(["--site", "a", "--archive", &archive].map(str::to_owned));
    primary.start_all();
    passes(primary[0].client(), "/readyz").await;
    // The primary has no keys, and a copy of that state is data, too.
    passes(client, "/readyz").await;
    client.request("GET", "/readyz/primary").response().await.expect_status(503);
}

#[tokio::test]
async fn head_and_options_of_a_probe_fail_where_get_fails_on_both_ports() {
    let (standby, _archive, probes) = empty_standby().await;
    for (path, status) in [
        ("/livez", 200),
        ("/livez/serializable_read", 200),
        ("/livez/nothing", 404),
        ("/health", 200),
        ("/health/live", 200),
        ("/health/ready", 503),
        ("/readyz", 503),
        ("/readyz/", 503),
        ("/readyz?exclude=site,leader", 200),
        ("/readyz/member", 200),
        ("/readyz/primary", 503),
        ("/readyz/nothing", 404),
    ] {
        for client in [standby[0].client(), &probes] {
            for method in ["GET", "HEAD"] {
                assert_eq!(client.request(method, path).status().await, status, "{method} {path}");
            }
            let options = client.request("OPTIONS", path).response().await;
            let wanted = (if status == 200 { 204 } else { status }, "GET, HEAD, OPTIONS");
            assert_eq!((options.status, options.header("allow")), wanted, "{path}");
        }
        let preflight = standby[0].client().request("OPTIONS", path);
        let preflight = preflight.header("origin", standby[0].client().url());
        let preflight = preflight.header("access-control-request-method", "GET");
        assert_eq!(preflight.status().await, 204, "{path}");
    }
}
