//! The pages about certificates and users.

use std::{fs, sync::Arc};

use mainstay_client::Client as RustClient;
use mainstay_tests::{Client, RunbookPage, RunbookRunner, or_skip, until};
use mainstay_tls::{Files, Protocol, TlsNet};
use mainstay_world::RealNet;

use super::{
    deployment::{SITE_A, SOME, production},
    page, page_for,
};
use crate::{
    PROGRAM,
    cluster::{client_load::ClientLoad, rust_client::patient_options, security::users::log_in},
};

/// A cluster without TLS and users, as the page for securing one finds it.
const OPEN_CLUSTER: &str = r#"
```toml
# /etc/mainstay/n1.toml
name = "n1"
data_dir = "/var/lib/mainstay/n1"
client_addr = "10.0.0.1:2379"
peer_addr = "10.0.0.1:2380"
bootstrap = ["n1=10.0.0.1:2380", "n2=10.0.0.2:2380", "n3=10.0.0.3:2380"]
```
```sh each
install -d -o mainstay -g mainstay /var/lib/mainstay
systemctl start mainstay@n1
export MAINSTAY_ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
```
"#;

/// The status of a read of the shop's key with this `Authorization`, once the node serves.
async fn status_of_read(client: &Client, authorization: &str) -> u16 {
    until("a read", async || {
        let request = client.get("shop/stock").header("authorization", authorization);
        let response = request.response().await;
        if response.status < 500 { Ok(response.status) } else { Err(response.text()) }
    })
    .await
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_open_cluster_gets_tls_and_users_while_it_runs() {
    let Some(mut runner) = or_skip(RunbookRunner::with_empty_machines(PROGRAM).await) else {
        return;
    };
    runner.follow(&RunbookPage::parse("an open cluster", OPEN_CLUSTER)).await;
    runner.keep_exports();
    let without_tls = runner.client("n1");
    fs::write(runner.file("root.password"), "top\n").expect("is written");
    runner.succeeds("mainstay health").await;
    runner
        .follow(&RunbookPage::read_section("operate/security.md", "Securing a running cluster"))
        .await;
    without_tls.get("secured").response().await.expect_problem(400, "tls_required");
}

#[tokio::test]
#[ignore = "second tier"]
async fn certificates_are_renewed_and_the_authorities_are_replaced_while_clients_write() {
    let Some((mut runner, _history)) = production().await else { return };
    let file = |name| Some(runner.file("admin/tls").join(name));
    let files = Files {
        certificate: file("client.crt"),
        key: file("client.key"),
        authorities: file("ca.crt"),
        revoked: None,
    };
    let net = TlsNet::new(Arc::new(RealNet), files, Protocol::Http1).expect("usable files");
    let endpoints = SITE_A.map(|name| runner.client(name).url().parse().expect("an endpoint"));
    let client = RustClient::new(Arc::new(net), patient_options(endpoints.into()));
    let programs = ClientLoad::start("rotation/", [client]);
    programs.write_more(1).await;
    for case in ["Renew the certificates", "Replace the authorities"] {
        runner.follow(&page_for("certificates.md", &[case])).await;
    }
    programs.write_more(SOME).await;
    programs.stop().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_leaked_token_ends_and_root_gets_access_again_without_its_certificate() {
    let Some((mut runner, _history)) = production().await else { return };
    let password = fs::read_to_string(runner.file("shop.password")).expect("the guide made it");
    let leaked = log_in(&runner.client("n2"), "shop", password.trim()).await;
    assert_eq!(status_of_read(&runner.client("n2"), &leaked).await, 200);
    runner.follow(&page("leaked-token.md")).await;
    for client in SITE_A.map(|name| runner.client(name)) {
        assert_eq!(status_of_read(&client, &leaked).await, 401);
    }

    let without_certificate =
        "```sh\nexport MAINSTAY_CERT && unset MAINSTAY_CERT MAINSTAY_KEY\n```";
    runner.follow(&RunbookPage::parse("a lost certificate", without_certificate)).await;
    runner.keep_exports();
    runner.run("mainstay user list").await.expect_exit(1);
    fs::write(runner.file("admin.password"), "new\n").expect("is written");
    runner.follow(&page("lost-root-password.md")).await;
    let refused = runner.run("mainstay --user admin:new user passwd root < admin.password").await;
    assert!(refused.expect_exit(1).stderr.contains("added without a password"), "{refused:?}");
}
