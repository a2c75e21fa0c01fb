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
                let was_removed = mainstay_node::was_removed(&layout.data_dir(node.plan())).await;
                ensure!(was_removed, "{}", with_log(node, "did not start", &death));
                break 0;
            }
            match node.client().cluster().await {
                Ok(response) => break response.header.member_id,
                Err(error) if needs_user(&error) => {
                    bail!("the cluster in this directory has users: name one with --user");
                }
                Err(_starting) => {}
            }
            if start.elapsed() > START_MAX {
                bail!("{} does not respond; its log is {}", node.name(), node.log().display());
            }
            sleep(POLL).await;
        };
    }
    Ok(())
}

/// Waits until all nodes that are members name the same leader and the same members. Only then is the
/// membership stored on other disks than the founder's, so that the cluster survives the loss of any node.
pub(super) async fn first_leader(nodes: &mut [NodeProcess], is_new: bool) -> Leader {
    loop {
        let mut views = Vec::new();
        for node in nodes.iter() {
            views.extend(node.client().cluster().await.map(|response| response.value));
        }
        if let Some((leader, newest)) = views
            .iter()
            .filter_map(|view| Some((leader_of(view)?, view)))
            .max_by_key(|(leader, _view)| leader.term)
        {
            let (members, others): (Vec<_>, Vec<_>) =
                nodes.iter().partition(|node| has_member(newest, node.id));
            let agrees = |node: &&NodeProcess| {
                let own = views.iter().find(|view| view.node.id == node.id);
                own.is_some_and(|own| {
                    leader_of(own).as_ref() == Some(&leader)
                        && own.members.len() == newest.members.len()
                })
            };
            if !members.is_empty() && members.iter().all(agrees) && (others.is_empty() || !is_new) {
                for node in nodes.iter_mut().filter(|node| !has_member(newest, node.id)) {
                    node.is_member = false;
                    note(&format!(
                        "{} is not a member of the cluster; see {}",
                        node.name(),
                        node.log().display()
                    ));
                }
                return leader;
            }
        }
        sleep(POLL).await;
    }
}

fn has_member(cluster: &Cluster, id: u64) -> bool {
    cluster.members.iter().any(|member| member.id == id)
}
