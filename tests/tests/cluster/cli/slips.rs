//! Tests that slips in scripts are refused before a command changes anything.

use mainstay_tests::Cluster;

use super::workstation::Workstation;
use crate::PROGRAM;

#[tokio::test]
async fn a_failed_program_in_a_pipe_an_empty_variable_and_an_ignored_dry_run_write_nothing() {
    let work = Workstation::new();
    let port = mainstay_tests::free_port();
    for (script, words) in [
        ("false | mainstay put config -", "standard input is empty"),
        ("export MAINSTAY_LEASE=; mainstay put owner me", "variable MAINSTAY_LEASE"),
        ("export MAINSTAY_DRY_RUN=1; mainstay member remove n1", "does not read MAINSTAY_DRY_RUN"),
        (
            "export MAINSTAY_IF_MATCH=9; mainstay del app/ --prefix",
            "does not read MAINSTAY_IF_MATCH",
        ),
        (
            "export MAINSTAY_CREATE=1; mainstay txn --then 'put k v'",
            "does not read MAINSTAY_CREATE",
        ),
        ("export MAINSTAY_IF='version(k)=0'; mainstay put k v", "does not read MAINSTAY_IF,"),
        ("mainstay lock ''", "the name is empty"),
        ("mainstay elect ''", "the name is empty"),
        ("mainstay role grant-permission app read app/ prefix", "write --prefix"),
        ("mainstay restore-keys --prefix app/ --revision 0", "--revision"),
        ("export MAINSTAY_DRY_RUN=yes; mainstay compact 7", "does not read MAINSTAY_DRY_RUN"),
    ] {
        work.refuses(&format!("{script} --endpoints 127.0.0.1:{port}"), words).await;
    }
    work.refuses("export MAINSTAY_ENDPOINTS=; mainstay del config", "variable MAINSTAY_ENDPOINTS")
        .await;
    work.succeeds("mainstay tls init").await;
    work.refuses("export MAINSTAY_DRY_RUN=1; mainstay tls revoke --name root", "does not read")
        .await;
}

#[tokio::test]
async fn a_password_is_not_sent_in_plain_text_by_a_command_that_was_given_certificates() {
    let work = Workstation::new();
    work.succeeds("mainstay tls init").await;
    let get =
        "mainstay get k --user ann:secret --cacert tls/ca.crt --endpoints http://node.invalid:2379";
    work.refuses(get, "in plain text").await;
}

#[tokio::test]
async fn a_password_on_standard_input_takes_nothing_of_the_data_after_it() {
    let (work, cluster) = (Workstation::new(), Cluster::one(PROGRAM).await);
    let flags = format!("--endpoints {} --timeout 1m --user root", cluster.endpoints());
    let put = format!(r"printf 'top\nb\n' | mainstay {flags} put k");
    work.refuses(&put, "first line of standard input").await;

    for step in ["user add root:top", "user grant-role root root", "auth enable"] {
        work.succeeds(&format!("mainstay {flags}:top {step}")).await;
    }
    assert_eq!(work.succeeds(&format!("{put} >&2; mainstay {flags}:top get k --raw")).await, "b\n");
    let lock = format!(r"printf 'top\nb\n' | mainstay {flags} lock job cat");
    assert_eq!(work.succeeds(&lock).await, "b\n");
}
