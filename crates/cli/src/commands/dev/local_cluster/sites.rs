//! `mainstay dev --sites 2`: a primary, a standby and a witness, with the chain in the directory.

use std::collections::BTreeMap;

use mainstay_client::SiteStatus;

use crate::commands::dev::local_cluster::{
    layout::{DevClusterLayout, NodeConfig, program},
    node_process::NodeProcess,
};

/// The locations: the site of the initial primary, that of the standby, and a third one for the
/// witness.
pub(super) const PLACES: [&str; 3] = ["a", "b", "c"];

/// Distributes the plans: `nodes` to each site, then one node of the witness to each location.
pub(super) fn distribute(plans: &mut [NodeConfig], nodes: usize) {
    let (of_sites, of_witness) = plans.split_at_mut(2 * nodes);
    for (index, plan) in of_sites.iter_mut().enumerate() {
        plan.site = PLACES[index / nodes].to_owned();
        plan.name = format!("{}{}", plan.site, index % nodes + 1);
    }
    for (plan, place) in of_witness.iter_mut().zip(PLACES) {
        (plan.name, plan.site, plan.is_witness) = (format!("w{place}"), place.to_owned(), true);
    }
}

/// The arguments of `serve` that make a node a part of its site.
pub(super) fn arguments(plan: &NodeConfig, layout: &DevClusterLayout) -> Vec<String> {
    let mut words = vec!["--site".to_owned(), plan.site.clone()];
    if !plan.is_witness {
        let directory = layout.directory.join("archive");
        let directory = std::path::absolute(&directory).unwrap_or(directory).display().to_string();
        let witness = layout.nodes.iter().filter(|plan| plan.is_witness);
        words.extend([
            if plan.site == PLACES[0] { "--archive" } else { "--standby-of" }.to_owned(),
            layout.archive.clone().unwrap_or(directory),
            "--witness".to_owned(),
            witness.map(|plan| layout.url(plan)).collect::<Vec<_>>().join(","),
        ]);
        let is_unset = std::env::var_os("MAINSTAY_FAILOVER").is_none_or(|mode| mode.is_empty());
        if is_unset && layout.options.is_none() {
            words.push("--failover=on".to_owned());
        }
    }
    words
}

/// Instructions for killing the primary, once the standby would take over; `None` until then.
pub(super) async fn invitation(nodes: &[NodeProcess], layout: &DevClusterLayout) -> Option<String> {
    // Storing the first rules outdates the primary's report, so the statuses count only afterwards.
    for node in nodes.iter().filter(|node| !node.plan().is_witness && node.is_member) {
        node.client().pair().await.ok().filter(|pair| pair.value.stored)?;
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
    for node in nodes.iter().filter(|node| !node.plan().is_witness && !node.plan().site.is_empty())
    {
        if node.is_member
            && !sites.contains_key(&node.plan().site)
            && let Ok(response) = node.client().site().await
        {
            sites.insert(node.plan().site.clone(), response.value);
        }
    }
    sites
}
