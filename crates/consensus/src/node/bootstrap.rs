//! Creates a new cluster, and detects when a node with an empty directory cannot take part.
//!
//! Every founding node is started with the same list of names and addresses. The first node of the
//! list waits until all others respond with an empty directory and the same list. It then generates
//! the cluster id, sends it to them, and initialises consensus when all have stored it. Every step
//! is stored before the next one, so after a crash the nodes are simply started again.
//!
//! A founder takes no part in that while its [`FoundingGate`](crate::FoundingGate) is closed.
//!
//! A node whose directory is empty while its peers are already in a cluster is a new node, whatever
//! its name. It casts no vote, and joins if it has a URL for that
//! ([`BootstrapMode::BootstrapOrJoin`]); otherwise it reports the problem and changes nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    connection::dialer::Dialer,
    link::channel::RpcChannel,
    message::{BootstrapPeer, BootstrapState, ClusterAssignment, PeerRequest, PeerResponse},
};
use mainstay_world::{self as world, planted};
use tracing::{debug, info, warn};

use crate::{
    error::EnterError,
    node::{options::BootstrapMode, signals::Trouble, state::NodeState},
};

/// The interval at which peers are asked during the creation of a cluster.
const INTERVAL: Duration = Duration::from_millis(50);

/// The number of polls that find an existing cluster before this node reports that it is not a
/// member.
const POLLS_BEFORE_REPORT: u32 = 20;

/// Founders that start within this time of each other are not reported as missing.
const WAIT_BEFORE_REPORT: Duration = Duration::from_secs(1);

/// Polls the other founders until the cluster is initialised on this node. The founders are the
/// nodes in `list`, which are configured to form a new cluster together. The first of them creates
/// it once all others respond and agree on the list. Meanwhile each founder reports in its status
/// what it is waiting for.
///
/// If the cluster exists without this node, the node asks to join it if its options allow that.
/// Otherwise it reports that its data directory is new.
pub(crate) async fn run(core: Arc<NodeState>, list: Vec<BootstrapPeer>) {
    let is_first_founder = list.first().is_some_and(|first| first.name == core.options.name);
    let others = channels(&core, &list);
    let started = world::Instant::now();
    let mut polls_as_outsider = 0;
    while !core.is_initialised().await {
        let responses = query_all(&others).await;
        // Any founder may become the first leader, which chooses the format.
        if responses.len() == others.len() {
            let newest = responses.iter().map(|state| state.formats.1);
            let common = newest.fold(core.options.versions.formats.1, u64::min);
            core.signals.founders_format.send_replace(common);
        }
        let is_cluster_new = !responses.iter().any(|state| state.initialised);
        if let Some(why) = core.founding_obstacle().filter(|_why| is_cluster_new) {
            if started.elapsed() >= WAIT_BEFORE_REPORT {
                core.set_unavailable_reason(&why);
            }
        } else if let Some(member) = responses.iter().find(|state| belongs_elsewhere(&core, state))
        {
            // Another founder is in a cluster that this node is not in. Either the cluster is just
            // being created, or it exists without this node, whose directory may have been lost.
            polls_as_outsider += 1;
            // A deliberate bug that only tests switch on, to prove that they detect it.
            planted!(core.world.buggify, ReuseWipedId, drop(enter(&core, member).await));
            let has_waited_for_id = polls_as_outsider >= POLLS_BEFORE_REPORT;
            if matches!(core.options.bootstrap, BootstrapMode::BootstrapOrJoin(..)) {
                request_join(&core, &responses);
            } else if is_first_founder || (has_waited_for_id && member.initialised) {
                // The first founder stores the cluster id before anybody else, so it can report
                // this immediately. The others first rule out that the id is still on its way.
                report_new_directory(&core, member);
            }
        } else if !is_cluster_new {
            // The cluster exists, and this node was added to it: the leader will send the log.
            debug!("the cluster exists already");
        } else if is_first_founder
            && responses.len() == others.len()
            && same_list(&core, &list, &responses)
        {
            create_cluster(&core, &others, &responses).await;
        } else if started.elapsed() >= WAIT_BEFORE_REPORT {
            report_missing(&core, &list, &responses);
        }
        world::sleep(INTERVAL).await;
    }
}

/// Enters the cluster of `member` without being admitted. Only a planted bug calls this.
async fn enter(core: &Arc<NodeState>, member: &BootstrapState) -> Result<(), EnterError> {
    let cluster_id = member.cluster_id;
    core.enter(&ClusterAssignment { cluster_id, epoch: 1, founders: BTreeMap::new() }).await
}

/// Whether the peer is in a cluster that this node is not in.
fn belongs_elsewhere(core: &NodeState, peer: &BootstrapState) -> bool {
    peer.cluster_id != 0 && peer.cluster_id != core.local_identity().cluster_id
}

/// Signals that this node must join an existing cluster instead of founding one, if any of the
/// other founders is in an initialised cluster without it. The signal carries the client URLs of
/// those founders, through which the node can join.
///
/// Waiting would not help: a cluster is initialised only after all its founders have stored its id.
/// So this node's directory was lost, or the bootstrap list is that of another cluster.
fn request_join(core: &NodeState, responses: &[BootstrapState]) {
    let runs_without_this_node =
        |state: &&BootstrapState| belongs_elsewhere(core, state) && state.initialised;
    let members: Vec<_> = responses.iter().filter(runs_without_this_node).collect();
    if !members.is_empty() {
        let urls = members.iter().flat_map(|member| member.record.client_urls.first());
        core.signals.excluded_from_bootstrap.send_replace(Some(urls.cloned().collect()));
    }
}

/// Reports that this node has a new directory, although `peer` is in a cluster already.
fn report_new_directory(core: &NodeState, peer: &BootstrapState) {
    let text = format!(
        "the data directory of {} is new, and {} is in cluster {} already: this node casts no vote and changes nothing; \
         if its directory was lost, have it replace its former self with: mainstay member add {}",
        core.options.name, peer.record.name, peer.cluster_id, core.options.peer_address,
    );
    let founder_in_cluster = peer.record.client_urls.first().cloned();
    core.set_trouble(Trouble { founder_in_cluster, ..Trouble::new(&text) });
}

/// Reports the founders in `list` that do not respond, or clears that report if all do.
fn report_missing(core: &NodeState, list: &[BootstrapPeer], responses: &[BootstrapState]) {
    let responds = |name: &String| {
        *name == core.options.name || responses.iter().any(|state| state.record.name == *name)
    };
    let missing: Vec<_> = list.iter().filter(|peer| !responds(&peer.name)).cloned().collect();
    // The start of Raft clears the report. If Raft runs already, nothing would clear a new one.
    if core.running().is_some() {
        return;
    }
    if !missing.is_empty() {
        let each = missing.iter().map(|peer| format!("{}={}", peer.name, peer.peer_address));
        let each = each.collect::<Vec<_>>().join(", ");
        let text = format!("this node waits for founders that do not respond: {each}");
        core.set_trouble(Trouble { missing_founders: missing, ..Trouble::new(&text) });
    } else {
        // Clear the report only if it is about missing founders.
        let lists_missing = |trouble: &mut Trouble| !trouble.missing_founders.is_empty();
        core.signals.trouble.send_if_modified(|report| report.take_if(lists_missing).is_some());
    }
}

/// Whether all founders were started with the same bootstrap list. A difference is reported.
fn same_list(core: &NodeState, list: &[BootstrapPeer], responses: &[BootstrapState]) -> bool {
    let other = responses.iter().find(|state| state.list != list);
    if let Some(other) = other {
        core.set_unavailable_reason(&format!(
            "{} was started with another bootstrap list; start all nodes with the same one",
            other.record.name
        ));
    }
    other.is_none()
}

/// Chooses the cluster id, has every founder store it, and then initialises Raft. After a failure it
/// can be called again.
async fn create_cluster(
    core: &Arc<NodeState>,
    others: &[RpcChannel],
    responses: &[BootstrapState],
) {
    let mut founders: BTreeMap<_, _> =
        responses.iter().map(|state| (state.node_id, state.record.clone())).collect();
    let myself = core.bootstrap_state();
    founders.insert(myself.node_id, myself.record);
    if founders.len() != responses.len() + 1 {
        core.set_unavailable_reason(
            "two nodes of the bootstrap list have the same id; check the addresses",
        );
        return;
    }
    // 0 means that no id is stored yet. A retry keeps the stored id, which other founders may have
    // too.
    let cluster_id = match core.local_identity().cluster_id {
        0 => world::random_u64().max(1),
        stored => stored,
    };
    let notice = ClusterAssignment { cluster_id, epoch: 1, founders };
    if let Err(error) = core.enter(&notice).await {
        core.set_unavailable_reason(&error.to_string());
        return;
    }
    let assignment = PeerRequest::ClusterAssignment(notice.clone());
    for response in join_all(others.iter().map(|other| other.call(&assignment))).await {
        match response {
            Ok(PeerResponse::Bootstrap(state)) if state.cluster_id == cluster_id => {}
            Ok(_) | Err(_) => {
                debug!("a founding node has not taken notice of the cluster yet: {response:?}");
                return;
            }
        }
    }
    if let Some(running) = core.running() {
        match running.raft.initialize(notice.founders).await {
            Ok(()) => {
                info!(cluster = cluster_id, "the cluster was created");
            }
            Err(error) => warn!(%error, "the cluster could not be initialised yet"),
        }
    }
}

/// Asks the other founders for their state; those that do not respond are left out.
async fn query_all(others: &[RpcChannel]) -> Vec<BootstrapState> {
    join_all(others.iter().map(query)).await.into_iter().flatten().collect()
}

/// Asks one founder for its state.
pub(super) async fn query(founder: &RpcChannel) -> Option<BootstrapState> {
    match founder.call(&PeerRequest::BootstrapQuery).await {
        Ok(PeerResponse::Bootstrap(state)) => Some(state),
        Ok(_) | Err(_) => None,
    }
}

/// Opens a channel to each other founder in `list`.
pub(super) fn channels(core: &NodeState, list: &[BootstrapPeer]) -> Vec<RpcChannel> {
    let own = core.local_identity();
    let others = list.iter().filter(|peer| peer.name != own.name);
    let dialers =
        others.map(|peer| Dialer::for_bootstrap(&core.world.net, &peer.peer_address, &own));
    dialers.map(RpcChannel::start).collect()
}
