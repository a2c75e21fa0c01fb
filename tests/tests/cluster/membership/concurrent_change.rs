//! Tests for a command that asks for a change of members while another change is in progress.

use std::sync::atomic::{AtomicU32, Ordering};

use mainstay_tests::{CommandLine, CommandOutput};
use serde_json::json;

use crate::{
    PROGRAM,
    cluster::fake_server::{FakeServer, http},
};

/// Removes a member at a server that responds with `busy` this many times, and then with success.
async fn remove_after(refusals: u32) -> CommandOutput {
    let busy = json!({
        "status": 409, "code": "busy", "took_effect": "no",
        "detail": "another change of members is under way",
    });
    let removed = json!({
        "change": "removed", "id": "4", "name": "n4", "dry_run": false, "took_ms": 3,
        "failures_tolerated_before": 1, "failures_tolerated_after": 1,
        "cluster_id": "7", "epoch": "1", "replaces": null,
    });
    let requests = AtomicU32::new(0);
    let server = FakeServer::responding_with(move |_request| {
        if requests.fetch_add(1, Ordering::Relaxed) < refusals {
            http("409 Conflict\r\ncontent-type: application/problem+json", &busy.to_string())
        } else {
            http("200 OK", &removed.to_string())
        }
    })
    .await;
    CommandLine::new(PROGRAM).run(&["member", "remove", "n4", "--endpoints", &server.url]).await
}

#[tokio::test]
async fn a_change_is_made_when_the_one_in_progress_has_finished() {
    let finished = remove_after(1).await;
    assert!(finished.expect_exit(0).stdout.contains("no member any more"), "{}", finished.stdout);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_change_is_refused_if_the_one_in_progress_does_not_finish() {
    let finished = remove_after(u32::MAX).await;
    assert!(finished.expect_exit(1).stderr.contains("is under way"), "{}", finished.stderr);
}
