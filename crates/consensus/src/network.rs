//! openraft's network, on top of links and streams.
//!
//! It only translates: which connection serves which purpose, and which of openraft's errors
//! corresponds to a failure here.
#![expect(clippy::result_large_err, reason = "the error type is openraft's")]

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub(crate) mod leader_call;
mod log_stream;
pub(crate) mod repair_queue;
pub(crate) mod snapshot_slot;

use std::{collections::BTreeMap, future::Future, sync::Arc};

use futures_util::{Stream, StreamExt};
use mainstay_peer::{
    connection::dialer::Connection,
    link::{PeerLink, PeerLinks, channel::RpcFailure},
    member_record::MemberRecord,
    message::{self, AppendResponse, ElectionCause, PeerRequest, PeerResponse},
    snapshot_stream::{self, SnapshotSendError},
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::{Buggify, planted, with_causes};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;

use crate::{
    apply::{RaftSnapshot, SnapshotData},
    network::{
        log_stream::LogStreamError,
        repair_queue::{RepairInput, RepairQueue},
    },
    raft::{
        messages::{Convert, append_outcome, vote_request},
        type_config::{AppendOutcome, RpcError, TypeConfig, Vote},
    },
    write_trace::{LogTraceEvent, WriteRecorder},
};

/// What the message to the next leader says about the current hand-over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TransferNotice {
    pub(crate) cause: ElectionCause,
    /// Whether the target has the whole log. If not, it campaigns with what it has: the voters still
    /// elect it only if that includes every committed entry.
    pub(crate) has_caught_up: bool,
}

/// The notice of the current hand-over.
pub(crate) type SharedTransferNotice = Arc<Mutex<TransferNotice>>;

/// Makes openraft's connections to the other members.
pub(crate) struct PeerNetworkFactory {
    pub(crate) links: Arc<PeerLinks>,
    pub(crate) store: SharedStore,
    pub(crate) storage: Storage,
    pub(crate) acknowledged: Acknowledged,
    pub(crate) repair: RepairQueue,
    pub(crate) buggify: Buggify,
    pub(crate) recorder: Arc<WriteRecorder>,
    pub(crate) transfer_notice: SharedTransferNotice,
}

impl RaftNetworkFactory<TypeConfig> for PeerNetworkFactory {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &MemberRecord) -> PeerNetwork {
        self.network(target, node, RaftConnectionPurpose::Stream)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberRecord) -> PeerNetwork {
        self.network(target, node, RaftConnectionPurpose::Calls)
    }
}

impl PeerNetworkFactory {
    /// The client through which openraft reaches the member `target`, for replication or for
    /// heartbeats.
    fn network(
        &self,
        target: u64,
        node: &MemberRecord,
        purpose: RaftConnectionPurpose,
    ) -> PeerNetwork {
        PeerNetwork {
            link: self.links.to(target, node),
            links: Arc::clone(&self.links),
            store: self.store.clone(),
            storage: self.storage.clone(),
            follower: Follower {
                id: target,
                name: node.name.clone(),
                acknowledged: self.acknowledged.clone(),
                repair: self.repair.clone(),
            },
            buggify: self.buggify.clone(),
            recorder: Arc::clone(&self.recorder),
            transfer_notice: Arc::clone(&self.transfer_notice),
            purpose,
            connection: None,
        }
    }
}

/// The purpose of a client of openraft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RaftConnectionPurpose {
    /// Log replication, pipelined on a connection of its own.
    Stream,
    /// Heartbeats, one call each on the control connection.
    Calls,
}

/// openraft's connection to one member.
pub(crate) struct PeerNetwork {
    /// The link at the time when the client was created.
    link: PeerLink,
    links: Arc<PeerLinks>,
    store: SharedStore,
    storage: Storage,
    follower: Follower,
    buggify: Buggify,
    recorder: Arc<WriteRecorder>,
    transfer_notice: SharedTransferNotice,
    purpose: RaftConnectionPurpose,
    connection: Option<Connection>,
}

/// The member, as far as its acknowledgements are concerned.
struct Follower {
    id: u64,
    name: String,
    acknowledged: Acknowledged,
    repair: RepairQueue,
}

impl Follower {
    /// Handles the follower's response that it lacks the entry `index`. `acked_before` is what the
    /// follower had acknowledged when the request was sent. If it had acknowledged this entry to
    /// the leader of `term`, its disk has lost data, and the repair task is asked to tell the
    /// operator.
    fn note_conflict(&self, acked_before: FollowerLog, term: u64, index: u64) {
        if let Some(had) = self.acknowledged.note_conflict(self.id, acked_before, term, index) {
            let text = format!(
                "{} had acknowledged the log up to index {had}, and lacks entry {index} now: its \
                 disk has lost writes or was put back. It is sent the entries again",
                self.name
            );
            self.repair.push(RepairInput::LogReverted(text));
        }
    }
}

impl PeerNetwork {
    /// The current link to the member, which changes when the member moves to another address.
    fn link(&self) -> PeerLink {
        current_link(&self.links, &self.link)
    }

    /// Sends a request on the control connection and waits for the response. openraft's own time
    /// limits are not applied, because a late response still counts.
    async fn call(&self, call: PeerRequest) -> Result<PeerResponse, RpcError> {
        self.link().control.call(&call).await.map_err(rpc_error)
    }

    /// Sends a vote or pre-vote request; `wrap_request` is the [`PeerRequest`] variant to use. It
    /// also starts dialling the connection for replication, so that this node can replicate
    /// immediately if it wins.
    async fn request_vote(
        &self,
        wrap_request: fn(message::VoteRequest) -> PeerRequest,
        rpc: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.link().dial_log_early();
        let response = match self.call(wrap_request(vote_request(rpc.clone()))).await {
            Ok(PeerResponse::Vote(response)) => Ok(Convert::from_message(response)),
            Ok(_) => Err(unexpected_response()),
            Err(error) => Err(error),
        };
        // A deliberate bug that tests can switch on. It is never active in production.
        planted!(
            self.buggify,
            CountVoteTwice,
            return Ok(VoteResponse::new(rpc.vote, rpc.last_log_id, true))
        );
        response
    }
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    /// Sends one append as a call on the control connection; that is how Raft's heartbeats travel.
    /// Unless the follower responds with a higher vote, its response also confirms this leader for
    /// linearizable reads.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendOutcome, RpcError> {
        let term = rpc.vote.leader_id.term;
        // The request is numbered before it is sent, so that its response confirms this leader only
        // for reads that began before that.
        let number = self.links.read_acks.next_number();
        // What the follower has acknowledged so far. A conflict within that part of the log would
        // show that it has lost data.
        let acked_before = self.follower.acknowledged.of(self.follower.id);
        let previous = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(previous);
        match self.call(PeerRequest::Append(rpc.into_message())).await? {
            PeerResponse::Append(response) => {
                if let (AppendResponse::Conflict, Some(previous)) = (&response, previous) {
                    self.follower.note_conflict(acked_before, term, previous.index);
                }
                if !matches!(response, AppendResponse::HigherVote(_)) {
                    self.links.read_acks.acknowledged(self.link.node_id, term, number);
                }
                append_outcome(response, previous, last).ok_or_else(unexpected_response)
            }
            _ => Err(unexpected_response()),
        }
    }

    /// Sends a stream of appends and returns the stream of their outcomes. Replication is pipelined
    /// on the log connection, and what the follower acknowledges is recorded on the way. Heartbeats
    /// are sent as single calls instead.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendOutcome, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == RaftConnectionPurpose::Calls {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let links = &self.links;
            let link = || current_link(links, &self.link);
            let follower = &self.follower;
            let term = self.storage.vote().map_or(0, |vote| vote.term);
            // What the follower has acknowledged so far. A conflict within that part of the log
            // would show that it has lost data.
            let acked_before = follower.acknowledged.of(follower.id);
            let purged = self.storage.purged().map_or(0, |purged| purged.index);
            let is_probing = !acked_before.is_known_in(term);
            let responses =
                log_stream::run(&mut self.connection, links, link, purged, is_probing, input)
                    .await
                    .map_err(stream_error)?;
            // For tracing writes: records up to which index this follower has synced the log.
            let recorder = &self.recorder;
            let synced = LogTraceEvent::SyncedBy(self.link.node_id);
            let responses = responses.inspect(move |response| match response {
                // The follower has accepted the append, and has the log up to `last`.
                Ok(Ok(Some(last))) => {
                    follower.acknowledged.note(follower.id, acked_before, term, last.index);
                    recorder.reached(synced, last.index);
                }
                Ok(Err(AppendError::Conflict { log_id, .. })) => {
                    follower.note_conflict(acked_before, term, log_id.index);
                }
                Ok(_) | Err(_) => {}
            });
            let responses: BoxStream<'s, _> =
                Box::pin(responses.map(|response| response.map_err(stream_error)));
            Ok(responses)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.request_vote(PeerRequest::Vote, rpc).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.request_vote(PeerRequest::PreVote, rpc).await
    }

    /// Sends this node's snapshot file to the member on a separate connection, unless openraft
    /// cancels first. Failures are recorded on the link.
    ///
    /// To avoid spreading a corrupt state, it first has another voter confirm the hash of this
    /// node's store, if a voter can.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Stored(file) = snapshot.snapshot else {
            return Err(unreachable_peer("the snapshot cannot be opened").into());
        };
        let link = self.link();
        let last = snapshot.meta.last_log_id.as_ref().map_or(0, |last| last.index);
        // While this guard lives, log retention tries to keep the entries after the snapshot.
        let _in_flight = self.links.snapshot_begins(self.link.node_id, last);
        let confirmation = async {
            planted!(self.buggify, SnapshotFromDamagedLeader, return Ok(()));
            self.store.confirm(last).await
        };
        let sending = async {
            // A corrupt state that is copied to other members could end up on a majority.
            confirmation.await?;
            let connection = link.dial_snapshot().await.map_err(SnapshotSendError::Unreachable)?;
            let on_progress = || link.record_progress();
            let member_vote =
                snapshot_stream::send(connection, vote.into_message(), file, on_progress).await?;
            link.replication_failures.responded();
            Ok(SnapshotResponse::new(Convert::from_message(member_vote)))
        };
        let record_failure = |error: &SnapshotSendError| {
            link.replication_failures.failed(with_causes(error).into());
            if matches!(error, SnapshotSendError::Timeout) {
                link.replication_failures.fell_silent();
            }
        };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent.inspect_err(record_failure).map_err(|error| match error {
                SnapshotSendError::Frame(_) => network_error(&error).into(),
                SnapshotSendError::Unreachable(_)
                | SnapshotSendError::Timeout
                | SnapshotSendError::Read(_)
                | SnapshotSendError::Header(_)
                | SnapshotSendError::Untrusted(_)
                | SnapshotSendError::Refused(_) => unreachable_peer(&error).into(),
            }),
        }
    }

    /// Tells the member of a leadership transfer, and of its cause. If the next leader has not
    /// caught up with the log, `last_log_id` is cleared. That node then campaigns immediately,
    /// instead of waiting to receive that entry.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let notice = *self.transfer_notice.lock();
        let mut request: message::TransferRequest = request.into_message();
        if !notice.has_caught_up {
            request.last_log_id = None;
        }
        match self.call(PeerRequest::TransferLeader(request, notice.cause)).await? {
            PeerResponse::TransferLeader(response) => Ok(response.map_err(Convert::from_message)),
            _ => Err(unexpected_response()),
        }
    }
}

/// The present link to the member that `first` led to. openraft keeps its clients when a member
/// moves to another address, which gives that member a new link.
fn current_link(links: &PeerLinks, first: &PeerLink) -> PeerLink {
    links.find(first.node_id).unwrap_or_else(|| first.clone())
}

/// Converts a failed call to openraft's error: `Unreachable` if the member did not take the
/// request, and `Network` if it may have.
fn rpc_error(error: RpcFailure) -> RpcError {
    if error.is_outcome_unknown() {
        RPCError::Network(network_error(&error))
    } else {
        RPCError::Unreachable(unreachable_peer(&error))
    }
}

/// Converts the failure of a log stream to openraft's error. `Unreachable` makes openraft back off
/// before it tries again.
fn stream_error(error: LogStreamError) -> RpcError {
    match error {
        LogStreamError::Unreachable(_) | LogStreamError::Timeout { .. } => {
            RPCError::Unreachable(unreachable_peer(&error))
        }
        LogStreamError::Broken(_) | LogStreamError::Behind => {
            RPCError::Network(network_error(&error))
        }
    }
}

fn unexpected_response() -> RpcError {
    RPCError::Network(network_error("the peer gave an answer of another kind"))
}

fn network_error(error: impl ToString) -> NetworkError<TypeConfig> {
    NetworkError::from_string(error.to_string())
}

fn unreachable_peer(error: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::from_string(error.to_string())
}

/// The acknowledgements of all followers; clones share them.
///
/// They show when a follower's log has gone back. openraft then sends the entries again, and the
/// operator is told once. They also show which followers this leader still has to probe.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acknowledged(Arc<Mutex<BTreeMap<u64, FollowerLog>>>);

/// What is known of one follower's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FollowerLog {
    /// The last entry that the follower has acknowledged.
    last: Option<Acknowledgement>,
    /// How often the log has gone back.
    detected_losses: u64,
}

impl FollowerLog {
    /// Whether the follower has acknowledged any entry to the leader of `term`.
    pub(crate) fn is_known_in(self, term: u64) -> bool {
        self.last.is_some_and(|last| last.term == term)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Acknowledgement {
    /// The term of this leader at that time, not that of the entry.
    term: u64,
    index: u64,
}

impl Acknowledged {
    /// What is known of the log of `follower`. Read it before sending a request, and pass it along
    /// with the response.
    pub(crate) fn of(&self, follower: u64) -> FollowerLog {
        self.0.lock().get(&follower).copied().unwrap_or_default()
    }

    /// Records that `follower` has acknowledged the log up to `index` to the leader of `term`.
    /// `before` is what was known when the request was sent; if the follower has been found to have
    /// lost entries since, the response is outdated and ignored.
    pub(crate) fn note(&self, follower: u64, before: FollowerLog, term: u64, index: u64) {
        let mut all = self.0.lock();
        let log = all.entry(follower).or_default();
        if log.detected_losses == before.detected_losses {
            log.last = log.last.max(Some(Acknowledgement { term, index }));
        }
    }

    /// Records that `follower` lacks the entry `index`, and detects whether it has lost data.
    /// `before` is what was known of its log when the request was sent. If it had acknowledged the
    /// entry to the leader of `term` by then, this returns the last index that it had acknowledged.
    /// Returns `None` for an ordinary conflict, and for a loss that was already reported.
    pub(crate) fn note_conflict(
        &self,
        follower: u64,
        before: FollowerLog,
        term: u64,
        index: u64,
    ) -> Option<u64> {
        let acknowledged_index =
            before.last.filter(|last| last.term == term && index <= last.index)?.index;
        let mut all = self.0.lock();
        // If the count has changed since the request was sent, another response has already
        // reported this loss.
        let log =
            all.get_mut(&follower).filter(|log| log.detected_losses == before.detected_losses)?;
        *log = FollowerLog { last: None, detected_losses: log.detected_losses + 1 };
        Some(acknowledged_index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_from_before_a_log_went_back_does_not_count() {
        let all = Acknowledged::default();
        let old_stream = all.of(2);
        all.note(2, old_stream, 5, 40);
        let heartbeat = all.of(2);
        assert_eq!(all.note_conflict(2, heartbeat, 5, 40), Some(40));
        assert_eq!(all.note_conflict(2, heartbeat, 5, 40), None, "it is reported once");
        all.note(2, old_stream, 5, 41);
        all.note(2, all.of(2), 5, 12);
        assert_eq!(all.note_conflict(2, all.of(2), 5, 12), Some(12));
    }

    #[test]
    fn a_conflict_beyond_what_was_acknowledged_in_this_term_is_an_ordinary_one() {
        let all = Acknowledged::default();
        all.note(2, all.of(2), 5, 40);
        assert_eq!(all.note_conflict(2, all.of(2), 5, 41), None);
        assert_eq!(all.note_conflict(2, all.of(2), 7, 30), None);
    }
}
