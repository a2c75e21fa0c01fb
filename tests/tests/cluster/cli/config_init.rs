//! Tests the files that `config init` writes. The runbook's tests run clusters from them.

use super::workstation::Workstation;

const FIRST_RUN: &str =
    "mainstay config init --archive /mnt/archive n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3";

async fn deployment() -> Workstation {
    let work = Workstation::new();
    work.succeeds(FIRST_RUN).await;
    work
}

#[tokio::test]
async fn a_second_run_changes_nothing_and_no_node_has_a_secret_of_root() {
    let work = deployment().await;
    let before = work.files();
    assert_eq!(work.succeeds(FIRST_RUN).await.matches("unchanged").count(), 3);
    assert!(work.files() == before);
    for secret in ["tls/ca.key", "tls/client.key", "peers-a/ca.key"] {
        let secret = work.text(&format!("admin/{secret}")).into_bytes();
        assert_eq!(before.values().filter(|content| **content == secret).count(), 1);
    }
    assert_eq!(work.succeeds("find admin n1 -maxdepth 0 -perm 700 | wc -l").await.trim(), "2");
}

#[tokio::test]
async fn edits_of_a_configuration_survive_later_changes() {
    let work = deployment().await;
    work.succeeds("sed -i 's/\"1h\"/\"9h\"/' n1/n1.toml; printf '# Ours.\\narchive_days = 365\\n' >> n1/n1.toml").await;
    let said =
        work.succeeds("mainstay config init --standby b1=10.0.2.1 --witness w1=10.0.3.1").await;
    assert!(said.contains("n1  changed: install it at 10.0.0.1, and restart"), "{said}");
    let file = work.text("n1/n1.toml");
    for line in ["\"9h\"", "# Ours.\narchive_days = 365", "failover = \"on\""] {
        assert!(file.contains(line), "{file}");
    }
    assert!(!work.file("w1/archive.keys").exists());
    assert_ne!(work.text("w1/peers-witness.crt"), work.text("n1/peers-a.crt"));
}

#[tokio::test]
async fn a_revocation_reaches_the_folders_of_the_nodes() {
    let work = deployment().await;
    work.succeeds("mainstay tls issue --dir admin/tls --client alice").await;
    let said = work.succeeds("mainstay tls revoke --dir admin/tls --name alice").await;
    assert!(said.contains("n3  changed: install it at 10.0.0.3\n"), "{said}");
    assert_eq!(work.text("n3/revoked.pem"), work.text("admin/tls/revoked.pem"));
    let said = work.succeeds("mainstay tls revoke --dir admin/tls --name n2").await;
    assert!(said.contains("n2  has new certificates"), "{said}");
    work.succeeds("mainstay tls list --dir admin/peers-a | grep 'n2.revoked'").await;
    assert_eq!(work.text("n1/peers-a-revoked.pem"), work.text("admin/peers-a/revoked.pem"));
    work.succeeds("for run in 1 2; do mainstay config init --remove n3; done").await;
    assert!(!work.text("n1/n1.toml").contains("n3"));
    work.succeeds("mainstay tls list --dir admin/peers-a | grep 'n3.revoked'").await;
}

#[tokio::test]
async fn an_older_copy_of_the_administrators_folder_readmits_nobody() {
    let work = deployment().await;
    work.succeeds("mainstay tls issue --dir admin/tls --client alice; cp -a admin older").await;
    work.succeeds("mainstay tls revoke --dir admin/tls --name alice").await;
    work.succeeds(&format!("rm -r admin; mv older admin; {FIRST_RUN}")).await;
    work.succeeds("mainstay tls list --dir admin/tls | grep 'alice.revoked'").await;
    assert_eq!(work.text("n1/revoked.pem"), work.text("admin/tls/revoked.pem"));
}

#[tokio::test]
async fn a_key_that_only_the_folder_of_a_node_has_is_not_replaced() {
    let work = deployment().await;
    work.succeeds("mainstay backup key add n2/archive.keys").await;
    work.refuses(FIRST_RUN, "which admin/archive.keys lacks").await;
    work.succeeds(&format!("cp n2/archive.keys admin; {FIRST_RUN}")).await;
    assert_eq!(work.text("n1/archive.keys"), work.text("n2/archive.keys"));
}

#[tokio::test]
async fn a_mistake_is_refused_and_changes_no_file() {
    let work = deployment().await;
    work.succeeds("mainstay tls issue --dir admin/tls --client alice").await;
    for (arguments, words) in [
        ("alice=10.0.0.4", "belongs to the user"),
        ("--dir elsewhere n4=10.0.0.4", "no elsewhere/admin/deployment.toml"),
        ("n4=10.0.0.1", "same port"),
        ("n4=", "write n4=HOST"),
        ("n4=10.0.0.4 n4=10.0.0.5", "twice"),
        ("--standby n1=10.0.2.1", "cluster a already"),
        ("--archive ''", "absolute path"),
        ("--dir new --archive ftp://x/y n1=10.0.0.1", "archive"),
        ("--archive /archive", "/mnt/archive so far"),
        ("--data-root /mainstay", "/var/lib/mainstay so far"),
        ("--remove n9", "no node"),
        ("--remove n1,n2,n3", "name the nodes"),
    ] {
        work.refuses(&format!("mainstay config init {arguments}"), words).await;
    }
    work.succeeds("mv n2/n2.toml n2.toml; touch n2/n2.toml").await;
    work.refuses(FIRST_RUN, "does not have the name n2").await;
    work.succeeds("mv n2.toml n2; echo damaged > admin/archive.keys").await;
    work.refuses(FIRST_RUN, "archive.keys").await;
    work.succeeds("mv admin/archive.keys lost.keys").await;
    work.refuses(FIRST_RUN, "archive.keys is missing").await;
    work.succeeds("mv admin lost").await;
    work.refuses(FIRST_RUN, "n1 has other files already").await;
}

#[tokio::test]
async fn the_check_finds_a_foreign_peer_certificate_and_an_unusable_archive() {
    let work = Workstation::new();
    let port = mainstay_tests::free_port_range(2, 1);
    let paths = "--archive $PWD/archive --install-dir $PWD/n1 --data-root $PWD/data";
    work.succeeds(&format!("mainstay config init {paths} n1=127.0.0.1:{port}")).await;
    let check = "mainstay config check n1/n1.toml";
    work.succeeds(&format!("{check}; test ! -e archive; touch archive")).await;
    work.refuses(check, "the archive at").await;
    work.succeeds("rm archive; cp n1/peers-a-revoked.pem n1/revoked.pem").await;
    work.refuses(check, "of another authority").await;
    work.succeeds("cp admin/tls/revoked.pem n1; mainstay tls init n1=127.0.0.1").await;
    work.succeeds("cp tls/n1.crt n1/n1-peer.crt; cp tls/n1.key n1/n1-peer.key").await;
    work.refuses(check, "peers would refuse it").await;
    work.succeeds("head -c 2000000 /dev/zero > n1/n1.toml").await;
    work.refuses(check, "more than 1 MiB").await;
}
