//! The server side of the peer protocol.
//!
//! Every accepted connection is a task: a handshake within a deadline, then the one purpose it was
//! opened for. Invalid input closes its own connection and nothing else. Calls on a connection are
//! processed concurrently, up to a limit, and completed as they finish.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Buf;
use futures_util::{StreamExt, stream};
use mainstay_world::{self as world, CrashPoint, Listener, Stream, with_causes};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{Semaphore, mpsc};
use tracing::{debug, warn};

use crate::{
    apply::SnapshotData,
    node::{claim, damaged_start, state::NodeState},
    peer::{
        authentication,
        channel::RESPONSE_MAX,
        frame::{FRAME_BYTES_MAX, Frame, FrameError, FrameReader, FrameWriter, split},
        handshake::{self, ConnectionKind, HandshakeError, HandshakeRefusal, Hello},
        in_flight::InFlightGuard,
        message::{
            APPEND, APPEND_RESPONSE, PeerRequest, PeerResponse, REQUEST, RESPONSE,
            put_append_outcome, take_append,
        },
        rejections,
        snapshot_stream::{self, SnapshotReply},
    },
    raft::type_config::TypeConfig,
};

/// The maximum number of connections; members need four each.
const CONNECTIONS_MAX: usize = 256;

/// The number of calls of one connection that are processed at the same time.
const CALLS_MAX: usize = 256;

/// The number of appends of one stream that openraft may process at the same time.
const APPENDS_MAX: usize = 64;

/// A connection without any traffic for this long is closed; heartbeats are far more frequent.
const IDLE_DEADLINE: Duration = Duration::from_secs(300);

/// Why a node that has proven a loss refuses Raft's calls.
pub(super) const KEEPS_LOST_WRITES: &str = "this node keeps writes that its cluster has lost";

/// Accepts peers until the task is dropped.
pub(crate) async fn accept(core: Arc<NodeState>, mut listener: Box<dyn Listener>) {
    match accept_on(&core, listener.as_mut()).await {}
}

/// Accepts peers until the future is dropped; their connections outlast it.
pub(super) async fn accept_on(core: &Arc<NodeState>, listener: &mut dyn Listener) -> Infallible {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "a peer connection could not be accepted");
                world::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            warn!(%from, "a peer connection was refused: {CONNECTIONS_MAX} are open");
            continue;
        };
        let core = Arc::clone(core);
        #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
        world::spawn(async move {
            if let Err(error) = serve(&core, stream, from).await {
                debug!(%from, error = %with_causes(&error), "a peer connection ended");
            }
            drop(permit);
        });
    }
}

async fn serve(
    core: &Arc<NodeState>,
    stream: Stream,
    from: SocketAddr,
) -> Result<(), HandshakeError> {
    let (mut reader, mut writer) = split(stream);
    let greeted = world::timeout(RESPONSE_MAX, async {
        let ours = core.local_identity();
        let theirs = match handshake::listen(&mut reader, ours.versions).await {
            Err(refusal @ HandshakeError::Protocol { .. }) => {
                warn!(%from, %refusal, "a peer was turned away");
                let versions = ours.versions;
                handshake::reject_protocol(&mut writer, versions).await?;
                return Err(refusal);
            }
            greeting => greeting?,
        };
        let verdict = if core.is_storage_failed() {
            Err(HandshakeRefusal::StorageFailed)
        } else if core.store.is_removed(theirs.node_id) {
            Err(HandshakeRefusal::Removed)
        } else {
            handshake::negotiate(&ours, &theirs)
                .and_then(|common| authentication::negotiate(common, &ours, &theirs))
        };
        match &verdict {
            Ok(_protocol) => {}
            // This node contacted the member that it is about to replace, which is recorded at its
            // own address.
            Err(HandshakeRefusal::Myself) if core.replaces_a_member() => {}
            Err(refusal) => rejections::log_rejection(&core.log_throttle, &from, &theirs, refusal),
        }
        handshake::respond(&mut writer, ours.hello(theirs.kind), verdict.clone()).await?;
        let Ok(protocol) = verdict else { return Ok(None) };
        let is_due = authentication::is_due(protocol, ours.cluster_id, theirs.cluster_id);
        if is_due
            && !authentication::challenge_caller(&mut reader, &mut writer, &ours, &theirs).await?
        {
            rejections::log_missing_proof(&core.log_throttle, &from, &theirs);
            if let Some(link) = core.running().and_then(|it| it.peers.links.find(theirs.node_id)) {
                link.record_failed_proof();
            }
            return Ok(None);
        }
        if let Some(running) = core.running()
            && theirs.cluster_id == ours.cluster_id
        {
            let peer_versions = running.peers.links.peer_versions();
            peer_versions.note(theirs.node_id, theirs.versions(protocol));
        }
        Ok::<_, HandshakeError>(Some(theirs))
    });
    let timed_out = || FrameError::Connection(std::io::ErrorKind::TimedOut.into());
    let Some(theirs) = greeted.await.map_err(|_elapsed| timed_out())?? else { return Ok(()) };
    rejections::log_timing_mismatch(&core.log_throttle, &core.local_identity(), &theirs);
    if let Some(running) = core.running() {
        let traffic = running.peers.links.traffic().of(theirs.node_id);
        reader.count_in(&traffic);
        writer.count_in(&traffic);
    }
    match theirs.kind {
        ConnectionKind::Control | ConnectionKind::Forward => {
            serve_calls(core, &theirs, reader, writer).await?;
        }
        ConnectionKind::Log => serve_log(core, theirs.node_id, reader, writer).await?,
        ConnectionKind::Snapshot => serve_snapshot(core, reader, writer).await?,
        ConnectionKind::SnapshotFetch => {
            if let Some(running) = core.running() {
                Box::pin(running.send_snapshot(reader, writer)).await;
            }
        }
    }
    Ok(())
}

async fn serve_calls(
    core: &Arc<NodeState>,
    theirs: &Hello,
    mut reader: FrameReader,
    mut writer: FrameWriter,
) -> Result<(), FrameError> {
    // A node without a cluster cannot prove anything, and may only ask to found or join one.
    let peer = (theirs.cluster_id != 0).then_some(theirs.node_id);
    let (responses, mut ready) = mpsc::channel::<(u64, PeerResponse, InFlightGuard)>(CALLS_MAX);
    let permits = Arc::new(Semaphore::new(CALLS_MAX));
    loop {
        tokio::select! {
            biased;
            response = ready.recv() => {
                // The sender is ours, so the channel never closes here.
                let Some((number, response, call)) = response else { return Ok(()) };
                // A call is over when its response is written.
                let mut over = vec![call];
                push_response(&mut writer, number, &response)?;
                while let Ok((number, response, call)) = ready.try_recv() {
                    push_response(&mut writer, number, &response)?;
                    over.push(call);
                }
                writer.flush().await?;
                drop(over);
            }
            frame = next_frame(&mut reader) => {
                let mut body = frame?;
                if body.kind != REQUEST || body.body.len() < 8 {
                    return Err(malformed());
                }
                let number = body.body.get_u64_le();
                let call: PeerRequest = mainstay_codec::decode(&body.body, FRAME_BYTES_MAX)
                    .map_err(|_malformed| malformed())?;
                if call.first_protocol() > core.options().versions.protocols.1 {
                    return Err(malformed());
                }
                let permit = Arc::clone(&permits)
                    .acquire_owned()
                    .await
                    .expect("the semaphore is never closed");
                let (core, responses) = (Arc::clone(core), responses.clone());
                let in_flight = core.in_flight.enter();
                #[expect(clippy::disallowed_methods, reason = "a task for one call")]
                world::spawn(async move {
                    let response = handle(&core, peer, call).await;
                    // If the connection is gone, the response is not needed.
                    let _ = responses.send((number, response, in_flight)).await;
                    drop(permit);
                });
            }
        }
    }
}

async fn next_frame(reader: &mut FrameReader) -> Result<Frame, FrameError> {
    world::timeout(IDLE_DEADLINE, reader.next()).await.unwrap_or(Err(FrameError::Closed))
}

fn push_response(
    writer: &mut FrameWriter,
    number: u64,
    response: &PeerResponse,
) -> Result<(), FrameError> {
    let body = mainstay_codec::encode(response).map_err(std::io::Error::other)?;
    match writer.push_numbered(RESPONSE, number, &body) {
        Err(FrameError::TooLong { .. }) => {
            let refusal = PeerResponse::Refused("the answer is too large for a frame".to_owned());
            let body = mainstay_codec::encode(&refusal).map_err(std::io::Error::other)?;
            writer.push_numbered(RESPONSE, number, &body)
        }
        other => other,
    }
}

/// Processes one call of `peer`, which is `None` for a node without a cluster.
async fn handle(core: &Arc<NodeState>, peer: Option<u64>, call: PeerRequest) -> PeerResponse {
    if core.is_storage_failed() {
        return PeerResponse::Refused("this node's storage failed".to_owned());
    }
    match call {
        PeerRequest::BootstrapQuery => return PeerResponse::Bootstrap(core.bootstrap_state()),
        PeerRequest::ClusterAssignment(notice) => return core.accept_assignment(notice).await,
        PeerRequest::Claim { peer_address, directory } => {
            return claim::serve(core, peer_address, directory).await;
        }
        // A leader pings before it hands over; a node that is stopping must not be chosen.
        PeerRequest::Ping if *core.signals.leaving.borrow() => {
            return PeerResponse::Refused("this node is shutting down".to_owned());
        }
        PeerRequest::Ping if core.store.damage().of_store().is_some() => {
            return PeerResponse::Refused("this node's store is damaged".to_owned());
        }
        PeerRequest::Vote(_)
        | PeerRequest::PreVote(_)
        | PeerRequest::TransferLeader(..)
        | PeerRequest::Copies(_)
        | PeerRequest::Repair(_)
            if core.store.damage().loss().is_some() =>
        {
            return PeerResponse::Refused(KEEPS_LOST_WRITES.to_owned());
        }
        PeerRequest::TransferLeader(..) => {
            core.world().buggify.pause(CrashPoint::BeforeTakeover).await
        }
        _ => {}
    }
    let Some(running) = core.running() else {
        return Box::pin(damaged_start::respond(core, peer, call)).await;
    };
    let Some(peer) = peer else {
        return PeerResponse::Refused("the calling node is in no cluster".to_owned());
    };
    if core.store.is_removed(peer) {
        return PeerResponse::Removed;
    }
    running.handle(peer, call).await
}

async fn serve_log(
    core: &Arc<NodeState>,
    peer: u64,
    mut reader: FrameReader,
    mut writer: FrameWriter,
) -> Result<(), FrameError> {
    let Some(running) = core.running() else { return Ok(()) };
    let (requests, appends) = mpsc::channel::<AppendEntriesRequest<TypeConfig>>(APPENDS_MAX);
    let input = stream::unfold(appends, |mut appends| async move {
        appends.recv().await.map(|request| (request, appends))
    });
    let responses = running.raft.stream_append(Box::pin(input));
    let mut responses = std::pin::pin!(responses);
    loop {
        tokio::select! {
            biased;
            response = responses.next() => {
                let Some(Ok(outcome)) = response else { return Ok(()) };
                writer.push(APPEND_RESPONSE, |buffer| put_append_outcome(&outcome, buffer))?;
                writer.flush().await?;
                if outcome.is_err() {
                    return Ok(());
                }
            }
            frame = next_frame(&mut reader), if requests.capacity() > 0 => {
                let frame = frame?;
                let refused = core.is_storage_failed() || core.store.is_removed(peer);
                if frame.kind != APPEND || refused {
                    return Err(malformed());
                }
                let request = take_append(frame.body).map_err(FrameError::from)?;
                if !running.admits(&request).await {
                    return Ok(());
                }
                running.note_append(peer, &request.vote);
                // There is capacity: only this task sends.
                if requests.try_send(request).is_err() {
                    return Ok(());
                }
            }
        }
    }
}

async fn serve_snapshot(
    core: &Arc<NodeState>,
    mut reader: FrameReader,
    mut writer: FrameWriter,
) -> Result<(), FrameError> {
    let Some(running) = core.running() else { return Ok(()) };
    let begin = match snapshot_stream::receive_begin(&mut reader).await {
        Ok(Some(begin)) => begin,
        Ok(None) => return Ok(()),
        Err(error) => return Ok(snapshot_stream::reply(&mut writer, &not_received(&error)).await?),
    };
    let leader = crate::raft::type_config::Vote::from(begin.vote).leader_id;
    let Some(mut permit) = running.snapshot_slot.try_acquire(leader.term) else {
        let busy = SnapshotReply::Failed("another snapshot is being received".to_owned());
        return Ok(snapshot_stream::reply(&mut writer, &busy).await?);
    };
    let received = async {
        let last = begin.header.last_position().into_iter();
        if !running.loss_detector.admits_positions(leader.term, leader.voted_for, last) {
            return Err(std::io::Error::other(KEEPS_LOST_WRITES));
        }
        let target = running.storage.snapshot_target();
        let receiving = snapshot_stream::receive(&mut reader, &mut writer, target, begin);
        permit.unless_superseded(Box::pin(receiving)).await
    };
    let response = match received.await {
        Ok(arrived) => {
            if let Err(unknown) = core.options().versions.check_store(&arrived.store) {
                warn!(error = %unknown, "a snapshot was refused");
                let refusal = SnapshotReply::Failed(unknown.to_string());
                return Ok(snapshot_stream::reply(&mut writer, &refusal).await?);
            }
            let snapshot = openraft::Snapshot {
                meta: arrived.meta,
                snapshot: SnapshotData::Received { store: arrived.store, removed: arrived.removed },
            };
            let installing = running.raft.install_full_snapshot(arrived.vote, snapshot);
            match snapshot_stream::with_keep_alive(&mut writer, installing).await? {
                Ok(response) => SnapshotReply::Done(response.vote.into()),
                Err(error) => SnapshotReply::Failed(with_causes(&error)),
            }
        }
        Err(error) => not_received(&error),
    };
    Ok(snapshot_stream::reply(&mut writer, &response).await?)
}

fn not_received(error: &std::io::Error) -> SnapshotReply {
    warn!(error = %with_causes(error), "a snapshot could not be received");
    SnapshotReply::Failed(with_causes(error))
}

fn malformed() -> FrameError {
    FrameError::Connection(std::io::ErrorKind::InvalidData.into())
}
