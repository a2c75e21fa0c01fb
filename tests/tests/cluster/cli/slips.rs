//! Tests that slips in scripts are refused before a command reaches a cluster.

use super::workstation::Workstation;

#[tokio::test]
async fn a_failed_program_in_a_pipe_an_empty_variable_and_an_ignored_dry_run_write_nothing() {
    let work = Workstation::new();
    let port = mainstay_tests::free_port();
    for (script, words) in [
        ("false | mainstay put config -", "standard input is empty"),
        ("export MAINSTAY_LEASE=; mainstay put owner me", "variable MAINSTAY_LEASE"),
        ("export MAINSTAY_DRY_RUN=1; mainstay member remove n1", "does not read MAINSTAY_DRY_RUN"),
        ("export MAINSTAY_DRY_RUN=yes; mainstay del config", "does not read MAINSTAY_DRY_RUN"),
    ] {
        work.refuses(&format!("{script} --endpoints 127.0.0.1:{port}"), words).await;
    }
    work.refuses("export MAINSTAY_ENDPOINTS=; mainstay del config", "variable MAINSTAY_ENDPOINTS")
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
