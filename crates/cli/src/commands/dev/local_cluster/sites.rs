//! What `mainstay dev --sites 2` prints about its primary and its standby.

use std::collections::BTreeMap;

use mainstay_client::SiteStatus;

use crate::commands::dev::local_cluster::{
    layout::{DevClusterLayout, program},
    node_process::NodeProcess,
};

/// Instructions for killing the primary, once the standby would take over; `None` until then.
pub(super) async fn invitation(nodes: &[NodeProcess], layout: &DevClusterLayout) -> Option<String> {
    // Storing the first rules outdates the primary's report, so the statuses count only afterwards.
    for node in nodes.iter().filter(|node| !node.plan.is_witness && node.is_member) {
        node.client.pair().await.ok().filter(|pair| pair.value.stored)?;
    }
    let sites = statuses(nodes).await;
    let is_ready = sites.len() == 2
        && sites.values().all(|site| site.alarms.is_empty() && site.loss_ms_max.is_some());
    let primary = &sites.values().find(|site| site.open && is_ready)?.site;
    let (kill, program) = (layout.command(&format!("kill {primary}")), program());
    Some(format!(
        "\nSite {primary} is the primary. To lose it, and see the other one take over:\n  \
         {program} dr status\n  {kill}\n  {program} dr history"
    ))
}

/// The events of the sites after `told_ms`, which is advanced.
pub(super) async fn news(
    nodes: &[NodeProcess],
    told_ms: &mut BTreeMap<String, u64>,
) -> Vec<String> {
    let mut news = Vec::new();
    for (name, site) in statuses(nodes).await {
        let newest_ms = site.history.last().map_or(0, |event| event.time_ms);
        let told_ms = told_ms.entry(name).or_insert(newest_ms);
        let events = site.history.iter().filter(|event| event.time_ms > *told_ms);
        news.extend(events.map(|event| format!("site {}: {}", site.site, event.detail)));
        *told_ms = newest_ms.max(*told_ms);
    }
    news
}

/// The status of each site, from the first of its nodes that responds.
async fn statuses(nodes: &[NodeProcess]) -> BTreeMap<String, SiteStatus> {
    let mut sites = BTreeMap::new();
    for node in nodes.iter().filter(|node| !node.plan.is_witness && !node.plan.site.is_empty()) {
        if node.is_member
            && !sites.contains_key(&node.plan.site)
            && let Ok(response) = node.client.site().await
        {
            sites.insert(node.plan.site.clone(), response.value);
        }
    }
    sites
}
