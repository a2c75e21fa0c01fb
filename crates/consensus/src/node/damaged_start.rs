//! Starts Raft on the directory of a member, after repairing what is damaged in it.
//!
//! The peer port is served early only while the node depends on its peers; see
//! [`startup_repair`](crate::startup_repair).

use std::{sync::Arc, time::Duration};

use mainstay_peer::{
    entry::is_membership,
    message::{PeerRequest, PeerResponse},
};
use mainstay_replica::{damage::Damage, versions::COPIES_SINCE};
use mainstay_storage::{
    DamagedDirectory, FileAction, OpenError, SurveyOptions, keep_first_copy, value_file_id,
};
use mainstay_world::{self as world, Listener, with_causes};

use crate::{
    error::StartError,
    members::relocation,
    node::{options::BootstrapMode, peer_server, state::NodeState},
    repair::{
        events::{RepairStep, record_repair_event},
        known_peers,
        mode::RepairMode,
    },
    startup_repair::{
        contacts::Contacts,
        log_repair::LogRepair,
        serve::{StartingLog, is_sole_member},
        torn_tail,
    },
};

/// How often a start is tried. Damage to a snapshot's content shows only after the log is repaired,
/// and takes two attempts to be told from a read error.
const ATTEMPTS_MAX: u32 = 6;

/// The time limit for closing a storage on which Raft could not start.
const CLOSE_DEADLINE: Duration = Duration::from_secs(60);

/// Why an attempt has failed, and the name of the snapshot if that could not be loaded.
type Failure = (StartError, Option<String>);

pub(super) async fn start(
    core: &Arc<NodeState>,
    listener: &mut dyn Listener,
) -> Result<(), StartError> {
    let _entering = core.entering.lock().await;
    let (own, address) = (core.local_identity(), &core.options().peer_address);
    let loaded = Box::pin(relocation::load(core.world(), &own, core.storage_identity(), address));
    loaded.await.map_err(|refusal| StartError::Preparation(Box::new(refusal)))?;
    let started = start_with_repairs(core, listener).await;
    core.options().startup_repair.waiting.send_replace(None);
    if matches!(started, Err(StartError::Removed)) {
        core.note_removal().await;
    }
    started
}

/// Responds to `peer`, which is `None` for a node without a cluster, while Raft does not run.
pub(super) async fn respond(
    core: &NodeState,
    peer: Option<u64>,
    call: PeerRequest,
) -> PeerResponse {
    let own = core.local_identity();
    match (peer.and(core.offered_log.get()), call) {
        (None, _) => PeerResponse::Refused("this node is not in a cluster yet".to_owned()),
        (Some(log), PeerRequest::Copies(request)) => {
            let response = log.respond(own.node_id, core.store.damage(), request).await;
            response.map_or_else(|why| PeerResponse::Refused(why.to_string()), PeerResponse::Copies)
        }
        // A node that has lost the secret, too, gets nothing from its peers without it.
        (Some(_), PeerRequest::Secret(call)) => PeerResponse::Secret(own.secret.handle(call).await),
        (Some(_), _) => PeerResponse::Refused("this node repairs its log".to_owned()),
    }
}

async fn start_with_repairs(
    core: &Arc<NodeState>,
    listener: &mut dyn Listener,
) -> Result<(), StartError> {
    let (options, world) = (core.options(), core.world());
    let (mut attempts, mut was_torn, mut failed_before) = (0, false, None);
    loop {
        let Err((error, snapshot)) = Box::pin(attempt(core, listener, was_torn)).await else {
            return Ok(());
        };
        attempts += 1;
        let is_damage =
            snapshot.is_some() || matches!(&error, StartError::Storage(it) if it.is_damage());
        if is_damage && options.repair == RepairMode::Observe {
            let text = format!(
                "{}; with repair = \"on\" this node would fetch what it has lost from the other \
                 members or the archive",
                with_causes(&error)
            );
            record_repair_event(world.history.as_ref(), RepairStep::Observed, &text);
        }
        if !is_damage || !repairs(core) || attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        keep_value_file(core, &error).await?;
        core.signals.storage_failure.send_replace(None);
        let survey = SurveyOptions {
            identity: core.storage_identity(),
            storage: options.storage.clone(),
            buggify: world.buggify.clone(),
            unusable_snapshot: failed_before.filter(|name| Some(name) == snapshot.as_ref()),
            ignores_lost_vote: false,
            is_notable: is_membership,
        };
        failed_before = snapshot;
        let directory = Arc::new(Box::pin(survey_directory(core, survey)).await?);
        if directory.is_sound() {
            continue;
        }
        was_torn |= directory.has_torn_tail();
        let repair = LogRepair::new(world, &options.startup_repair, &directory, contacts(core));
        let log = StartingLog::Damaged(Arc::clone(&directory));
        while_serving(core, listener, log, Box::pin(repair.run())).await?;
    }
}

/// A member that has lost its vote cannot know what it has promised, unless it is the only one: it
/// has then voted for nobody else.
async fn survey_directory(
    core: &NodeState,
    options: SurveyOptions,
) -> Result<DamagedDirectory, OpenError> {
    let survey =
        |options| DamagedDirectory::survey(Arc::clone(&core.world().snapshot_disk), options);
    let error = match survey(options.clone()).await {
        Err(error)
            if error.is_damage() && known_peers::load(core.world().history.as_ref()).is_empty() =>
        {
            error
        }
        surveyed => return surveyed,
    };
    let own = options.identity.node_id;
    match survey(SurveyOptions { ignores_lost_vote: true, ..options }).await {
        Ok(directory) if directory.is_log_usable() && is_sole_member(own, &directory) => {
            Ok(directory)
        }
        Ok(_) | Err(_) => Err(error),
    }
}

async fn attempt(
    core: &Arc<NodeState>,
    listener: &mut dyn Listener,
    was_torn: bool,
) -> Result<(), Failure> {
    let (storage, is_torn) = core.open_storage().await.map_err(|error| (error, None))?;
    if (is_torn || was_torn) && repairs(core) {
        let options = core.options();
        let within = Duration::from_millis(options.settings.election_timeout_ms_max);
        let batch_bytes = options.storage.batch_bytes_max;
        let asking = torn_tail::ask_peers(contacts(core), &storage, batch_bytes, within);
        while_serving(core, listener, StartingLog::Opened(storage.clone()), asking).await;
    }
    let Err(error) = core.start_raft_on(storage.clone()).await else { return Ok(()) };
    let reports = core.store.damage().all();
    let snapshot = reports.iter().find_map(|report| {
        let Damage::Snapshot(place) = report else { return None };
        core.store.damage().resolve(report);
        Some(place.file.clone())
    });
    core.store.reset_after_failed_start();
    let is_closed =
        snapshot.is_some() && world::timeout(CLOSE_DEADLINE, storage.close()).await.is_ok();
    Err((error, snapshot.filter(|_name| is_closed)))
}

/// Keeps a copy of the value file that has failed the start, if one has: it is removed once a
/// snapshot from a peer has taken the place of the one that refers to it.
async fn keep_value_file(core: &NodeState, error: &StartError) -> Result<(), OpenError> {
    let mut reported = None;
    for report in core.store.damage().all() {
        if let Damage::Value(place) = &report {
            reported.get_or_insert_with(|| place.file.clone());
            core.store.damage().resolve(&report);
        }
    }
    let file = match error {
        StartError::Storage(OpenError::Damaged { file, .. } | OpenError::File { file, .. }) => {
            Some(file.clone())
        }
        _ => reported,
    };
    let Some(file) = file.filter(|file| value_file_id(file).is_some()) else { return Ok(()) };
    let kept = keep_first_copy(&core.world().snapshot_disk, &file).await;
    kept.map(drop).map_err(|source| OpenError::File { action: FileAction::Copy, file, source })
}

fn repairs(core: &NodeState) -> bool {
    let options = core.options();
    options.repair == RepairMode::On
        && options.versions.protocols.1 >= COPIES_SINCE
        && core.store.damage().loss().is_none()
}

fn contacts(core: &NodeState) -> Contacts {
    let options = core.options();
    let founders = options.bootstrap.founders().iter().filter(|peer| peer.name != options.name);
    let mut configured: Vec<_> = founders.map(|peer| peer.peer_address.clone()).collect();
    if let BootstrapMode::Claim(addresses) = &options.bootstrap {
        configured.extend(addresses.iter().cloned());
    }
    configured.extend(core.local_identity().moved.all().into_iter().map(|change| change.to));
    Contacts::new(core.world(), core.local_identity(), &options.peer_address, &configured)
}

/// Does `work` while peers can ask for `log`.
async fn while_serving<T>(
    core: &Arc<NodeState>,
    listener: &mut dyn Listener,
    log: StartingLog,
    work: impl Future<Output = T>,
) -> T {
    let _offer = core.offered_log.offer(log);
    tokio::select! {
        biased;
        done = work => done,
        never = peer_server::accept(core, listener) => match never {},
    }
}
