//! What a node does once a second: it logs the beginning and the end of read-only mode, and samples
//! itself for the console.

use std::{convert::Infallible, time::Duration};

use mainstay_http::{AppState, Console};

use crate::read_only::Announcer;

const SECOND: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn look_after(node: &AppState, console: &Console) -> Infallible {
    let mut announcer = Announcer::default();
    loop {
        mainstay_world::sleep(SECOND).await;
        announcer.look(&node.door);
        console.sample();
    }
}
