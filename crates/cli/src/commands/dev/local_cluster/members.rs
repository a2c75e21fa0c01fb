//! Waits until the nodes of a development cluster have started, and follows changes of its members.
//!
//! People add and remove members over HTTP, so the nodes of the directory need not be the cluster's
//! members. A node that the cluster has removed is not started again.

use std::time::Duration;

use anyhow::{bail, ensure};
use mainstay_client::Cluster;
use mainstay_world::{Instant, sleep};

use super::{
    START_MAX,
    layout::DevClusterLayout,
    leader_monitor::{Leader, leader_of},
    node_process::{NodeProcess, needs_user},
    with_log,
};
use crate::output::stdio::note;

/// How often a starting node is polled.
const POLL: Duration = Duration::from_millis(5);

/// Marks the nodes in the layout that their cluster has removed, so that they are not started.
pub(super) async fn leave_out_removed(layout: &mut DevClusterLayout) -> anyhow::Result<()> {
    for plan in &layout.nodes {
        if mainstay_node::was_removed(&layout.data_dir(plan)).await {
            note(&format!("{} was removed from the cluster, so it is not started", plan.name));
            layout.removed.insert(plan.name.clone());
        }
    }
    ensure!(
        layout.remaining_nodes().next().is_some(),
        "all nodes in {} were removed from their cluster; choose another --data-dir for a new one",
        layout.directory.display()
    );
    Ok(())
}

/// Waits until every node responds, and notes its id. A node that was removed while it was down learns
/// that now and exits; the caller reports that later.
pub(super) async fn wait_for_responses(
    layout: &DevClusterLayout,
    nodes: &mut [NodeProcess],
    start: Instant,
) -> anyhow::Result<()> {
    for node in nodes {
        node.id = loop {
            if let Some(death) = node.death() {
                let was_removed = mainstay_node::was_removed(&layout.data_dir(&node.plan)).await;
                ensure!(was_removed, "{}", with_log(node, "did not start", &death));
                break 0;
            }
            match node.patient_client(start.elapsed() / 4).cluster().await {
                Ok(response) => break response.header.member_id,
                Err(error) if needs_user(&error) => {
                    bail!("the cluster in this directory has users: name one with --user");
                }
                Err(_starting) => {}
            }
            if start.elapsed() > START_MAX {
                bail!("{} does not respond; its log is {}", node.name(), node.log.display());
            }
            sleep(POLL).await;
        };
    }
    Ok(())
}

/// Waits until all nodes that are members name the same leader and the same members. Only then is the
/// membership stored on other disks than the founder's, so that the cluster survives the loss of any node.
/// If the layout names one of the nodes as the first leader, leadership is transferred to it.
pub(super) async fn first_leader(nodes: &mut [NodeProcess], layout: &DevClusterLayout) -> Leader {
    let wanted = layout.first_leaders.iter().find(|name| nodes.iter().any(|it| it.name() == *name));
    let clients: Vec<_> = nodes.iter().map(|node| node.patient_client(START_MAX / 4)).collect();
    loop {
        let mut views = Vec::new();
        for client in &clients {
            views.extend(client.cluster().await.map(|response| response.value));
        }
        if let Some((leader, cluster)) = agreed_leader(nodes, &views, layout.is_new) {
            if let Some(wanted) = wanted.filter(|wanted| **wanted != leader.name) {
                // The next round shows whether this has worked.
                let _outcome = clients[0].transfer_leadership(Some(wanted)).await;
                sleep(POLL).await;
                continue;
            }
            for node in nodes.iter_mut().filter(|node| !has_member(cluster, node.id)) {
                node.is_member = false;
                let log = node.log.display();
                note(&format!("{} is not a member of the cluster; see {log}", node.name()));
            }
            return leader;
        }
        sleep(POLL).await;
    }
}

/// The newest leader and the view that names it, if all members among the nodes agree with that view.
/// In a new cluster, all nodes must be members.
fn agreed_leader<'a>(
    nodes: &[NodeProcess],
    views: &'a [Cluster],
    is_new: bool,
) -> Option<(Leader, &'a Cluster)> {
    let leaders = views.iter().filter_map(|view| Some((leader_of(view)?, view)));
    let (leader, newest) = leaders.max_by_key(|(leader, _view)| leader.term)?;
    let members: Vec<_> = nodes.iter().filter(|node| has_member(newest, node.id)).collect();
    let agrees = |node: &&NodeProcess| {
        let mut own_views = views.iter().filter(|view| view.node.id == node.id);
        own_views.any(|own| {
            leader_of(own).as_ref() == Some(&leader) && own.members.len() == newest.members.len()
        })
    };
    let members_min = if is_new { nodes.len() } else { 1 };
    (members.len() >= members_min && members.iter().all(agrees)).then_some((leader, newest))
}

fn has_member(cluster: &Cluster, id: u64) -> bool {
    cluster.members.iter().any(|member| member.id == id)
}
