//! Asks the witness which of its voters are up.
//!
//! The witness serves the sites as long as it has a quorum, so their other calls do not show that
//! its next failure would end automatic failover. Only reports use the result; no decision does.

use std::time::Duration;

use crate::sites::Sites;

/// The pause between two calls.
const INTERVAL: Duration = Duration::from_secs(3);

/// The pause while the rules name no witness; a change of them ends it.
const PAUSE_WITHOUT_WITNESS: Duration = Duration::from_secs(60 * 60);

/// The task of every node. It is separate, so that a slow response never delays the permit.
pub(super) async fn run(sites: Sites) {
    loop {
        let view = sites.view();
        let (voters, pause) = match view.as_ref().map(|view| &view.witness) {
            Some(Some(witness)) => (witness.voter_states().await.unwrap_or_default(), INTERVAL),
            Some(None) => (Vec::new(), PAUSE_WITHOUT_WITNESS),
            None => (Vec::new(), INTERVAL),
        };
        sites.observations.send_modify(|seen| seen.witness_voters = voters);
        sites.wait(view.as_ref(), pause, std::future::pending()).await;
    }
}
