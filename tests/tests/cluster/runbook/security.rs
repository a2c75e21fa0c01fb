//! The pages about certificates and users.

use std::{fs, sync::Arc};

use mainstay_client::Client as RustClient;
use mainstay_tests::{Client, RunbookRunner, until};
use mainstay_tls::{Files, Protocol, TlsNet};
use mainstay_world::RealNet;

use super::{SOME, page, written};
use crate::{
    PROGRAM,
    cluster::{
        client_load::ClientLoad,
        rust_client::patient_options,
        security::users::{enable_for_root_and_ann, log_in},
    },
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The status of a read of ann's key with this `Authorization`, once the node serves.
async fn status_of_read(client: &Client, authorization: &str) -> u16 {
    until("a read", async || {
        let response = client.get("app/a").header("authorization", authorization).response().await;
        if response.status < 500 { Ok(response.status) } else { Err(response.text()) }
    })
    .await
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_cluster_is_secured_and_its_authority_is_rotated_while_clients_write() {
    let mut runner = RunbookRunner::three(PROGRAM, "").await;
    fs::write(runner.file("root.password"), "top\n").expect("is written");
    runner.follow(&page("securing.md")).await;
    runner.client("n1").get("secured").response().await.expect_problem(400, "tls_required");

    let file = |name| Some(runner.file("etc/tls").join(name));
    let files = Files {
        certificate: file("client.crt"),
        key: file("client.key"),
        authorities: file("ca.crt"),
        revoked: None,
    };
    let net = TlsNet::new(Arc::new(RealNet), files, Protocol::Http1).expect("usable files");
    let urls = NODES.map(|name| runner.client(name).url().replace("http:", "https:"));
    let endpoints = urls.iter().map(|url| url.parse().expect("an endpoint")).collect();
    let client = RustClient::new(Arc::new(net), patient_options(endpoints));
    let programs = ClientLoad::start("load/", [client]);
    programs.write_more(1).await;
    runner.follow(&page("rotating-authority.md")).await;
    programs.write_more(SOME).await;
    programs.stop().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn root_gets_a_new_password_and_a_leaked_token_ends() {
    let (mut runner, _history) = written("").await;
    let client = runner.client("n2");
    enable_for_root_and_ann(&client).await;
    let (old_root, leaked) =
        (log_in(&client, "root", "top").await, log_in(&client, "ann", "secret").await);
    fs::write(runner.file("root.password"), "new\n").expect("is written");
    runner.follow(&page("lost-root-password.md")).await;
    assert_eq!(status_of_read(&client, &old_root).await, 401);
    assert_eq!(status_of_read(&client, &leaked).await, 200);

    let root = log_in(&client, "root", "new").await;
    fs::write(runner.file("ann.password"), "secret\n").expect("is written");
    runner.follow(&page("leaked-token.md")).await;
    for client in NODES.map(|name| runner.client(name)) {
        assert_eq!(status_of_read(&client, &leaked).await, 401);
        assert_eq!(status_of_read(&client, &root).await, 200);
    }
}
