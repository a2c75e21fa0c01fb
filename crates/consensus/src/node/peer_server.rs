//! What a node does with the calls and the streams of its peers.

use std::{collections::VecDeque, sync::Arc};

use futures_util::{StreamExt, stream};
use mainstay_peer::{
    connection::{
        dialer::Connection,
        frame::{Arrival, FrameError, FrameReader, FrameWriter},
        handshake::{ConnectionKind, HandshakeRefusal, Hello, LocalIdentity},
    },
    link::PeerLinks,
    message::{
        APPEND, APPEND_RESPONSE, COMMIT_NOTICE, LOG_PING, MemberOperation, PROGRESS, PeerRequest,
        PeerResponse,
    },
    server::{Caller, PeerHandler, next_arrival},
    snapshot_stream::{self, SnapshotBegin, SnapshotReply},
};
use mainstay_world::{CrashPoint, with_causes};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::mpsc;
use tracing::warn;

use crate::{
    apply::{SnapshotData, snapshot_meta},
    network::repair_queue::RepairInput,
    node::{claim, other_clusters, state::NodeState},
    raft::{
        append_encoding::{put_append_outcome, take_append},
        append_guard::LOG_IS_FORKED,
        log_store::REPLICATION_BYTES_MAX,
        messages::Convert,
        type_config::TypeConfig,
    },
};

impl PeerHandler for NodeState {
    fn local_identity(&self) -> Arc<LocalIdentity> {
        self.local_identity()
    }

    fn respond(
        self: &Arc<Self>,
        caller: Caller,
        request: PeerRequest,
    ) -> impl Future<Output = PeerResponse> + Send {
        handle(self, caller, request)
    }

    /// Serves a connection that carries a stream of appends or one snapshot, rather than calls.
    async fn serve_stream(
        self: &Arc<Self>,
        caller: &Hello,
        (reader, writer): Connection,
    ) -> Result<(), FrameError> {
        match caller.kind {
            ConnectionKind::Log => serve_log(self, caller, reader, writer).await,
            ConnectionKind::Snapshot => serve_snapshot(self, reader, writer).await,
            // A member that is starting asks for this node's snapshot. The repair task sends it.
            ConnectionKind::SnapshotFetch => {
                if let Some(running) = self.running() {
                    running.repair.push(RepairInput::SnapshotFetch((reader, writer)));
                }
                Ok(())
            }
            // These carry calls, which the peer server handles without this method.
            ConnectionKind::Control | ConnectionKind::Forward => Err(FrameError::malformed()),
        }
    }

    /// Why a connection from the node `caller` is rejected: this node's storage has failed, or the
    /// caller was removed from the cluster. `None` if neither applies.
    fn refusal(&self, caller: u64) -> Option<HandshakeRefusal> {
        if self.is_storage_failed() {
            return Some(HandshakeRefusal::StorageFailed);
        }
        self.store.is_removed(caller).then_some(HandshakeRefusal::Removed)
    }

    fn links(&self) -> Option<Arc<PeerLinks>> {
        self.running().map(|running| Arc::clone(&running.peers.links))
    }

    /// Whether another member is recorded at this node's peer address.
    fn replaces_a_member(&self) -> bool {
        let own = self.local_identity().node_id;
        let membership = self.signals.membership.borrow();
        membership.other_addresses(own).any(|address| *address == self.options.peer_address)
    }
}

/// Responds to one call. Calls that create or join a cluster are served here. All others are passed
/// to the running Raft node, unless the state of this node or of the caller rules them out.
async fn handle(core: &Arc<NodeState>, caller: Caller, call: PeerRequest) -> PeerResponse {
    if core.is_storage_failed() {
        return PeerResponse::Refused("this node's storage failed".to_owned());
    }
    match call {
        PeerRequest::BootstrapQuery => return PeerResponse::Bootstrap(core.bootstrap_state()),
        PeerRequest::Standing => {
            return PeerResponse::Standing(other_clusters::standing(core));
        }
        PeerRequest::ClusterAssignment(notice) => return core.accept_assignment(notice).await,
        // A new node asks for the member id that is reserved for its address. `directory` is the
        // random id of its data directory.
        PeerRequest::Claim { peer_address, directory } => {
            return claim::serve(core, MemberOperation::Claim { peer_address, directory }).await;
        }
        PeerRequest::Join { peer_address, directory, name } => {
            if let Err(why) = claim::check_certified(core, &caller, &name) {
                return PeerResponse::Refused(why);
            }
            return claim::serve(core, MemberOperation::Join { peer_address, directory, name })
                .await;
        }
        // A leader pings a node before it transfers leadership to it. A node that is stopping or
        // damaged rejects the ping, so that it is not chosen.
        PeerRequest::Ping if *core.signals.leaving.borrow() => {
            return PeerResponse::Refused("this node is shutting down".to_owned());
        }
        PeerRequest::Ping if core.store.damage().of_store().is_some() => {
            return PeerResponse::Refused("this node's store is damaged".to_owned());
        }
        // A forked log has committed entries that the leader lacks. Such a node takes no part in
        // elections, nor in the repair of other members.
        PeerRequest::Vote(_)
        | PeerRequest::PreVote(_)
        | PeerRequest::TransferLeader(..)
        | PeerRequest::Copies(_)
        | PeerRequest::Repair(_)
            if core.store.damage().is_forked() =>
        {
            return PeerResponse::Refused(LOG_IS_FORKED.to_owned());
        }
        // A fault injection point: tests can pause the node before it takes over.
        PeerRequest::TransferLeader(..) => {
            core.world.buggify.pause(CrashPoint::BeforeTakeover).await
        }
        _ => {}
    }
    let Some(running) = core.running() else {
        return PeerResponse::Refused("this node is not in a cluster yet".to_owned());
    };
    let Some(peer) = caller.member else {
        return PeerResponse::Refused("the calling node is in no cluster".to_owned());
    };
    if core.store.is_removed(peer) {
        return PeerResponse::Removed;
    }
    running.handle(peer, call).await
}

/// Serves a leader's log stream: passes its appends to openraft and returns the responses in order.
/// The stream is closed when an append is rejected, so that the leader connects and probes again.
async fn serve_log(
    core: &Arc<NodeState>,
    caller: &Hello,
    mut reader: FrameReader,
    mut writer: FrameWriter,
) -> Result<(), FrameError> {
    let Some(running) = core.running() else { return Ok(()) };
    let peer = caller.node_id;
    // The channel's capacity bounds the memory of appends that wait for openraft.
    let appends_max = core.store.memory_limit().received_entry_bytes() / REPLICATION_BYTES_MAX;
    let (requests, appends) = mpsc::channel::<AppendEntriesRequest<TypeConfig>>(appends_max);
    let input = stream::unfold(appends, |mut appends| async move {
        appends.recv().await.map(|request| (request, appends))
    });
    let responses = running.raft.stream_append(Box::pin(input));
    let mut responses = std::pin::pin!(responses);
    // For each request that openraft has not completed, whether the leader waits for its response.
    let mut expects_response = VecDeque::new();
    loop {
        tokio::select! {
            biased;
            response = responses.next() => {
                let Some(Ok(outcome)) = response else { return Ok(()) };
                if expects_response.pop_front() == Some(true) {
                    writer.push(APPEND_RESPONSE, |buffer| put_append_outcome(&outcome, buffer))?;
                    writer.flush().await?;
                }
                if outcome.is_err() {
                    return Ok(());
                }
            }
            arrival = next_arrival(&mut reader), if requests.capacity() > 0 => {
                let frame = match arrival? {
                    Arrival::Frame(frame) if frame.kind != LOG_PING => frame,
                    // A ping, or only a part of a large frame, has arrived. `PROGRESS` tells the
                    // leader that the connection is alive.
                    _ping_or_part => {
                        writer.push(PROGRESS, |_empty| ())?;
                        writer.flush().await?;
                        continue;
                    }
                };
                let refused = core.is_storage_failed() || core.store.is_removed(peer);
                if !matches!(frame.kind, APPEND | COMMIT_NOTICE) || refused {
                    return Err(FrameError::malformed());
                }
                // A commit notice is an append without entries, to which the leader expects no
                // response.
                expects_response.push_back(frame.kind == APPEND);
                let request = take_append(frame.body).map_err(FrameError::from)?;
                // An append is rejected if the disk has no room for its entries, or if the leader's
                // log contradicts what this node has committed.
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

/// Receives a snapshot from a leader, installs it, and replies with the outcome.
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
    let SnapshotBegin { vote: leader, header } = begin;
    // Only one snapshot is received at a time. A leader of a later term aborts the running
    // transfer, so that its own retry succeeds.
    let Some(mut permit) = running.snapshot_slot.try_acquire(leader.term) else {
        let busy = SnapshotReply::Failed("another snapshot is being received".to_owned());
        return Ok(snapshot_stream::reply(&mut writer, &busy).await?);
    };
    let received = async {
        let last = header.last_position().into_iter();
        // A snapshot that contradicts this node's committed log must not replace it: the node may
        // have the only copy of acknowledged writes.
        if !running.append_guard.admits_positions(leader.term, leader.node_id, last) {
            return Err(std::io::Error::other(LOG_IS_FORKED));
        }
        let index = header.last_position().map_or(0, |last| last.index);
        core.store.agreement().copy.set(index).await?;
        let target = running.storage.snapshot_target();
        let receiving = snapshot_stream::receive(&mut reader, &mut writer, target, &header);
        permit.unless_superseded(Box::pin(receiving)).await
    };
    let response = match received.await {
        Ok(store) => {
            // The snapshot may have a replicated format that this binary cannot apply.
            if let Err(unknown) = core.options.versions.check_store(&store) {
                warn!(error = %unknown, "a snapshot was refused");
                let refusal = SnapshotReply::Failed(unknown.to_string());
                return Ok(snapshot_stream::reply(&mut writer, &refusal).await?);
            }
            let received = SnapshotData::Received { store, removed: header.removed.clone() };
            let snapshot = openraft::Snapshot { meta: snapshot_meta(header), snapshot: received };
            let installing =
                running.raft.install_full_snapshot(Convert::from_message(leader), snapshot);
            match snapshot_stream::with_keep_alive(&mut writer, installing).await? {
                Ok(response) => SnapshotReply::Done(response.vote.into_message()),
                Err(error) => SnapshotReply::Failed(with_causes(&error)),
            }
        }
        Err(error) => not_received(&error),
    };
    Ok(snapshot_stream::reply(&mut writer, &response).await?)
}

/// Logs that a snapshot could not be received, and returns the reply that tells the leader.
fn not_received(error: &std::io::Error) -> SnapshotReply {
    warn!(error = %with_causes(error), "a snapshot could not be received");
    SnapshotReply::Failed(with_causes(error))
}
