//! A client that asks the nodes of both sites in turn what a failover would lose.

use std::time::Duration;

use mainstay_world as world;

use crate::{
    checkers::sites::StatedBound,
    workload::{
        ClientControl,
        recording_client::{RecordingClient, now_us},
    },
};

/// The pause between two calls, and the time limit of each.
const INTERVAL: Duration = Duration::from_millis(700);

/// Records every stated bound until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, control: ClientControl) {
    while !control.is_stopped() {
        world::sleep(INTERVAL).await;
        caller.switch_node();
        let (node, sent_us) = (caller.node(), now_us());
        let status = world::timeout(INTERVAL, Box::pin(caller.client_of(node).site())).await;
        if let Ok(Ok(status)) = status
            && let Some(loss_ms_max) = status.value.loss_ms_max
        {
            let stated = StatedBound { node, sent_us, epoch: status.value.epoch, loss_ms_max };
            caller.record.lock().roles.stated_bounds.push(stated);
        }
    }
    control.client_stopped();
}
