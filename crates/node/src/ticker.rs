//! What a node does once a second: it logs the beginning and the end of read-only mode, and samples
//! itself for the console.

use std::time::Duration;

use mainstay_admin::Node;
use mainstay_consensus::{Cluster, Log};
use mainstay_console::Console;
use tracing::{info, warn};

const SECOND: Duration = Duration::from_secs(1);

/// A period of read-only mode that begins and ends between two ticks is not logged.
pub(crate) async fn run(node: &Node, log: &Log, cluster: &Cluster, console: &Console) -> ! {
    let mut logged = None;
    loop {
        mainstay_world::sleep_aligned(SECOND).await;
        let reason = node.service.write_conditions().reason();
        if std::mem::replace(&mut logged, reason) != reason {
            match reason {
                Some(reason) => warn!(
                    reason = reason.as_str(),
                    "this node refuses writes: {}; stale reads and stale watches go on; {}",
                    reason.why(),
                    reason.remedy()
                ),
                None => info!("this node takes writes again"),
            }
        }
        console.sample(log, cluster);
    }
}
