//! A client that asks the nodes of both sites in turn what a failover would lose.

use std::time::Duration;

use mainstay_client::{Client, SiteCommand, SiteRequest, SiteStatus};
use mainstay_world as world;

use crate::{
    checkers::sites::StatedBound,
    workload::{ClientControl, now_us, recording_client::RecordingClient},
};

/// The pause between two calls, and the time limit of each.
const INTERVAL: Duration = Duration::from_millis(700);

/// Records what they say until the clients are stopped.
pub(super) async fn run(mut caller: RecordingClient, control: ClientControl) {
    while !control.is_stopped() {
        world::sleep(INTERVAL).await;
        caller.switch_node();
        let (node, sent_us) = (caller.node(), now_us());
        let status = world::timeout(INTERVAL, Box::pin(caller.client_of(node).site())).await;
        let Ok(Ok(status)) = status else { continue };
        if let SiteStatus { epoch, loss_ms_max: Some(loss_ms_max), .. } = status.value {
            caller.record.lock().roles.stated_bounds.push(StatedBound {
                node,
                sent_us,
                epoch,
                loss_ms_max,
            });
        }
        // Only the failure of a scenario file quotes it.
        if !status.value.open && caller.record.lock().steps_began_us.is_some() {
            let text = explain(caller.client_of(node), status.value).await;
            let roles = &mut caller.record.lock().roles;
            roles.statuses.push((sent_us, roles.topology.cluster_of(node), text));
        }
    }
    control.client_stopped();
}

/// What a site that takes no writes says of a failover to it.
async fn explain(client: &Client, SiteStatus { role, failover, alarms, .. }: SiteStatus) -> String {
    let state = format!("its role was {role}, with failover = {failover}");
    if alarms.is_empty() {
        return format!("{state} and no alarm");
    }
    let dry_run =
        client.order_site(SiteCommand::Failover, SiteRequest { dry_run: true, force: false });
    match world::timeout(INTERVAL, Box::pin(dry_run)).await {
        Ok(Err(refusal)) => {
            format!("{state}, and a dry run of a failover said: {}", world::with_causes(&refusal))
        }
        _ => format!("{state}, and it reported: {}", alarms.join("; ")),
    }
}
