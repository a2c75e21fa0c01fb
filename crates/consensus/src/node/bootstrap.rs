//! Creates a new cluster, and detects when a node with an empty folder cannot take part.
//!
//! Every founding node is started with the same list of names and addresses. The first node of the
//! list waits until all others answer with an empty folder and the same list. It then generates the
//! cluster id, sends it to them, and initialises consensus when all have stored it. Every step is
//! stored before the next one, so after a crash the nodes are simply started again.
//!
//! A node whose folder is empty while its peers are already in a cluster is a new node, whatever
//! its name. It casts no vote, and joins if it has a URL for that ([`Birth::BootstrapOrJoin`]);
//! otherwise it reports the problem and changes nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_world as world;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use crate::{
    error::StartError,
    node::{options::Birth, state::Core},
    peer::{
        channel::{Channel, Route},
        handshake::ConnectionKind,
        message::{Answer, BirthNotice, BirthState, BootstrapPeer, Call},
        traffic::Traffic,
    },
    sabotage,
    versions::{Announced, Span},
};

/// The interval at which peers are asked during the creation of a cluster.
const INTERVAL: Duration = Duration::from_millis(50);

/// The longest wait for one answer.
const CALL_DEADLINE: Duration = Duration::from_millis(500);

/// The number of checks that find an existing cluster before this node reports that it is not a
/// member.
const LOOKS_BEFORE_TROUBLE: u32 = 20;

/// Refuses a folder of another cluster than the one that the listed nodes are in.
///
/// The membership changes while the list stays the same, so the list is wrong only if one of its
/// nodes is in another cluster and none is in this one. Nodes that do not answer prove nothing.
pub(crate) async fn check_cluster(
    core: &Arc<Core>,
    list: &[BootstrapPeer],
) -> Result<(), StartError> {
    let folder = core.introduction().cluster_id;
    let answers = ask_all(&channels(core, list)).await;
    if answers.iter().any(|state| state.cluster_id == folder) {
        return Ok(());
    }
    match answers.into_iter().find(|state| state.cluster_id != 0) {
        Some(other) => Err(StartError::OtherCluster {
            folder,
            peer: other.record.name,
            found: other.cluster_id,
        }),
        None => Ok(()),
    }
}

/// Creates this node's cluster, or reports why that is impossible. Ends when the node is in a
/// cluster.
pub(crate) async fn bring_about(core: Arc<Core>, list: Vec<BootstrapPeer>) {
    let founder = list.first().is_some_and(|first| first.name == core.options().name);
    let others = channels(&core, &list);
    let mut looks = 0;
    while !core.is_initialised().await {
        let answers = ask_all(&others).await;
        if let Some(stranger) = answers.iter().find(|state| belongs_elsewhere(&core, state)) {
            looks += 1;
            sabotage::enter_uninvited(&core.world().buggify, enter(&core, stranger)).await;
            let joins = matches!(core.options().birth, Birth::BootstrapOrJoin(..));
            if joins {
                // A cluster is initialised only after all founders have stored its id. So this
                // node's folder was lost, or the list is that of another cluster.
                if answers.iter().any(|state| belongs_elsewhere(&core, state) && state.initialised)
                {
                    core.signals.left_out.send_replace(true);
                }
            } else if looks >= LOOKS_BEFORE_TROUBLE || founder {
                say_that_the_folder_is_new(&core, stranger);
            }
        } else if answers.iter().any(|state| state.initialised) {
            // The cluster exists, and this node was added to it: the leader will send the log.
            debug!("the cluster is born already");
        } else if founder
            && answers.len() == others.len()
            && same_list(&core, &list, &answers)
            && same_oldest_format(&core, &answers)
        {
            found(&core, &others, &answers).await;
        }
        world::sleep(INTERVAL).await;
    }
}

/// Enters the cluster of `stranger`, which a new folder must never do by itself.
async fn enter(core: &Arc<Core>, stranger: &BirthState) -> Result<(), String> {
    let (cluster_id, founders) = (stranger.cluster_id, BTreeMap::new());
    core.enter(&BirthNotice { cluster_id, epoch: 1, founders }).await
}

/// The peer is in a cluster and this node in another or none.
fn belongs_elsewhere(core: &Core, peer: &BirthState) -> bool {
    peer.cluster_id != 0 && peer.cluster_id != core.introduction().cluster_id
}

fn say_that_the_folder_is_new(core: &Core, peer: &BirthState) {
    core.set_trouble(&format!(
        "the data folder of {} is new, and {} is in cluster {} already: this node casts no vote and changes nothing; \
         if its folder was lost, have it replace its former self with: mainstay member add {}",
        core.options().name, peer.record.name, peer.cluster_id, core.options().peer_address,
    ));
}

fn same_list(core: &Core, list: &[BootstrapPeer], answers: &[BirthState]) -> bool {
    let other = answers.iter().find(|state| state.list != list);
    if let Some(other) = other {
        core.set_trouble(&format!(
            "{} was started with another bootstrap list; start all nodes with the same one",
            other.record.name
        ));
    }
    other.is_none()
}

/// A new cluster starts with the oldest format that its founders support, so that must be the same
/// for all. Later it may differ.
fn same_oldest_format(core: &Core, answers: &[BirthState]) -> bool {
    let ours = core.options().versions.formats;
    let other = answers.iter().find(|state| state.formats.0 != ours.0);
    if let Some(BirthState { record, formats, .. }) = other {
        core.set_trouble(&format!(
            "{} applies format {} of the log and this node {}; found a cluster with one version of \
             mainstay on all nodes",
            record.name,
            Span(formats.0, formats.1),
            Span(ours.0, ours.1),
        ));
    }
    other.is_none()
}

/// Creates the cluster. Every step can be repeated.
async fn found(core: &Arc<Core>, others: &[Channel], answers: &[BirthState]) {
    let mut founders: BTreeMap<_, _> =
        answers.iter().map(|state| (state.node_id, state.record.clone())).collect();
    let myself = core.birth_state();
    founders.insert(myself.node_id, myself.record);
    if founders.len() != answers.len() + 1 {
        core.set_trouble("two nodes of the bootstrap list have the same id; check the addresses");
        return;
    }
    let cluster_id = match core.introduction().cluster_id {
        0 => world::random_u64().max(1),
        stored => stored,
    };
    let notice = BirthNotice { cluster_id, epoch: 1, founders };
    if let Err(error) = core.enter(&notice).await {
        core.set_trouble(&error);
        return;
    }
    for other in others {
        let answer = other.call(&Call::BirthNotice(notice.clone()), CALL_DEADLINE).await;
        match answer {
            Ok(Answer::Birth(state)) if state.cluster_id == cluster_id => {}
            Ok(_) | Err(_) => {
                debug!(?answer, "a founding node has not taken notice of the cluster yet");
                return;
            }
        }
    }
    if let Some(running) = core.running() {
        match running.raft.initialize(notice.founders).await {
            Ok(()) => {
                info!(cluster = cluster_id, "the cluster is born");
            }
            Err(error) => warn!(%error, "the cluster could not be initialised yet"),
        }
    }
}

/// The answers of the peers that respond, in order.
async fn ask_all(others: &[Channel]) -> Vec<BirthState> {
    let asked = others.iter().map(|other| other.call(&Call::BirthQuery, CALL_DEADLINE));
    let answers = join_all(asked).await.into_iter();
    answers
        .filter_map(|answer| match answer {
            Ok(Answer::Birth(state)) => Some(state),
            Ok(_) | Err(_) => None,
        })
        .collect()
}

fn channels(core: &Core, list: &[BootstrapPeer]) -> Vec<Channel> {
    list.iter()
        .filter(|peer| peer.name != core.options().name)
        .map(|peer| {
            let route = Route {
                net: Arc::clone(&core.world().net),
                address: peer.peer_address.clone(),
                // Without a cluster id, because the peer may not be in a cluster either.
                introduction: Arc::new(core.unborn_introduction()),
                expected: None,
                kind: ConnectionKind::Control,
                // A node without a cluster cannot be removed from one.
                removal: watch::Sender::new(false),
                announced: Announced::default(),
                traffic: Traffic::default(),
            };
            Channel::start(route, CALL_DEADLINE, 1)
        })
        .collect()
}
