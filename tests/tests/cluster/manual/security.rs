//! Follows the guides to TLS and to users.

use std::{fs, path::Path};

use mainstay_tests::{RunbookRunner, find_curl, find_program, or_skip};

use super::reader::{GuideReader, NODES, start_cluster};
use crate::PROGRAM;

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_tls_serves_three_kinds_of_clients_and_locks_out_a_revoked_certificate() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let Some(etcdctl) = or_skip(find_program("ETCDCTL", "etcdctl")) else { return };
    let mut guide = GuideReader::open_sections("operate/security.md", &["TLS"]);
    try_tls_on_one_machine(&mut guide, &etcdctl).await;

    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    guide.run(&mut runner, "tls init").await;
    guide.run(&mut runner, "tls revoke").await;
    runner.run("cp -r tls /etc/mainstay").await.expect_exit(0);
    for name in NODES {
        runner.set_options(name, &guide.block("toml", "peer_cert_file").replace("n1", name));
        runner.set_options(name, "trusted_ca_file = '/etc/mainstay/tls/ca.crt'");
        runner.set_options(name, "client_crl_file = '/etc/mainstay/tls/revoked.pem'");
        runner.start(name);
    }
    let write_as = |user: &str| {
        format!("mainstay put k v --cacert tls/ca.crt --cert tls/{user}.crt --key tls/{user}.key")
    };
    runner.succeeds(&write_as("root")).await;
    let revoked = runner.run(&write_as("alice")).await;
    assert!(revoked.exit != 0 && revoked.stderr.contains("revoked"), "{revoked:?}");
}

async fn try_tls_on_one_machine(guide: &mut GuideReader, etcdctl: &Path) {
    let mut runner = RunbookRunner::for_dev(PROGRAM).await;
    runner.install("etcdctl", etcdctl);
    guide.run(&mut runner, "mainstay dev --tls").await;
    let outputs = guide.run_and_see(&mut runner, "put greeting", &["greeting hello"]).await;
    assert_eq!(outputs[1].stdout, "hello");
    let untrusting = runner.run("unset MAINSTAY_CACERT; mainstay put greeting hello").await;
    guide.assert_shown(&untrusting.stderr, "signed by an authority that is not trusted here");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_users_confines_a_user_to_her_keys_and_takes_her_access_away() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let Some(etcdctl) = or_skip(find_program("ETCDCTL", "etcdctl")) else { return };
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    runner.install("etcdctl", &etcdctl);
    runner.replace("127.0.0.1:2379", &runner.replaced("10.0.0.1:2379"));
    let mut guide = GuideReader::open_sections("operate/security.md", &["Users and roles"]);
    guide.configure_all_nodes(&runner, "audit_log");
    start_cluster(&mut runner).await;

    guide.run(&mut runner, "auth enable").await;
    let anonymous = runner.run("mainstay put app/greeting hello --timeout 1m").await;
    guide.assert_shown(&anonymous.expect_exit(1).stderr, "this cluster needs a user");
    guide.run(&mut runner, "export MAINSTAY_USER").await;
    guide.run(&mut runner, "role add").await;
    guide.assert_shown(&runner.succeeds("mainstay role get app").await, "readwrite [app/, app0)");

    let allowed = guide.run_and_see(&mut runner, "put app/", &["app/greeting hello"]).await;
    assert_eq!(allowed[1].stdout, "hello");
    let reason = r#"the user "ann" lacks the permission to write "jobs/1""#;
    let refused = guide.run(&mut runner, "put jobs/").await;
    guide.assert_shown(&refused[0].stderr, reason);
    guide.run_and_see(&mut runner, "mainstay refusals", &["ann put", reason]).await;
    runner
        .succeeds("grep 'refused operation=\"put\" user=\"ann\"' /var/lib/mainstay/audit.log")
        .await;

    fs::write(runner.file("new.password"), "changed\n").expect("is written");
    runner.replace("user passwd ann", "user passwd ann < new.password");
    guide.run(&mut runner, "user delete").await;
    for file in ["ann.password", "new.password"] {
        let read =
            runner.run(&format!("mainstay --user ann get app/k --timeout 1m < {file}")).await;
        assert!(read.expect_exit(1).stderr.contains("password"), "{read:?}");
    }
}
