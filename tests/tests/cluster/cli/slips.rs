//! Tests that slips in scripts are refused before a command reaches a cluster.

use super::workstation::Workstation;

#[tokio::test]
async fn a_failed_program_in_a_pipe_and_an_ignored_dry_run_write_nothing() {
    let work = Workstation::new();
    let port = mainstay_tests::free_port();
    for (script, words) in [
        ("false | mainstay put config -", "standard input is empty"),
        ("export MAINSTAY_DRY_RUN=1; mainstay member remove n1", "does not read MAINSTAY_DRY_RUN"),
        ("export MAINSTAY_DRY_RUN=yes; mainstay del config", "does not read MAINSTAY_DRY_RUN"),
    ] {
        work.refuses(&format!("{script} --endpoints 127.0.0.1:{port}"), words).await;
    }
}
