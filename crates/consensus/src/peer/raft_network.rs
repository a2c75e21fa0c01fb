//! openraft's network, on top of links and streams.
//!
//! It only translates: which connection serves which purpose, and which of openraft's errors
//! corresponds to a failure here.
#![expect(clippy::result_large_err, reason = "the error type is openraft's")]

use std::{
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::{Stream, StreamExt};
use mainstay_world::Buggify;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use crate::{
    apply::SnapshotData,
    peer::{
        channel::CallError,
        handshake::ConnectionKind,
        link::{Link, Links},
        log_stream::{self, LogConnection, LogStreamError, Terms},
        message::{self, Answer, AppendResponse, Call, ElectionCause},
        snapshot_stream::{self, SendError},
    },
    raft::type_config::{RpcError, TypeConfig, Vote},
    sabotage,
    status::MemberRecord,
    versions::TROUBLES_SINCE,
    write_trace::{Milestone, Recorder},
};

/// The cause of the current hand-over, for the message to the next leader.
pub(crate) type TransferCause = Arc<Mutex<ElectionCause>>;

/// Makes openraft's connections to the other members.
pub(crate) struct PeerNetworkFactory {
    pub(crate) links: Arc<Links>,
    pub(crate) buggify: Buggify,
    pub(crate) recorder: Arc<Recorder>,
    /// The longest wait for the answer to one append; after it the stream is dropped.
    pub(crate) answer_deadline: Duration,
    /// The cause of the current hand-over, if there is one.
    pub(crate) cause: TransferCause,
}

impl RaftNetworkFactory<TypeConfig> for PeerNetworkFactory {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &MemberRecord) -> PeerNetwork {
        self.network(target, node, Use::Stream)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberRecord) -> PeerNetwork {
        self.network(target, node, Use::Calls)
    }
}

impl PeerNetworkFactory {
    fn network(&self, target: u64, node: &MemberRecord, purpose: Use) -> PeerNetwork {
        PeerNetwork {
            link: self.links.to(target, node),
            links: Arc::clone(&self.links),
            buggify: self.buggify.clone(),
            recorder: Arc::clone(&self.recorder),
            dial_deadline: self.links.dial_deadline(),
            answer_deadline: self.answer_deadline,
            cause: Arc::clone(&self.cause),
            purpose,
            connection: None,
        }
    }
}

/// The purpose of a client of openraft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Use {
    /// Log replication, pipelined on a connection of its own.
    Stream,
    /// Heartbeats, one call each on the control connection.
    Calls,
}

/// openraft's connection to one member.
pub(crate) struct PeerNetwork {
    /// The link at the time when the client was created.
    link: Link,
    links: Arc<Links>,
    buggify: Buggify,
    recorder: Arc<Recorder>,
    dial_deadline: Duration,
    answer_deadline: Duration,
    cause: TransferCause,
    purpose: Use,
    connection: Option<LogConnection>,
}

impl PeerNetwork {
    /// The current link: openraft keeps its clients when a member moves to another address.
    fn link(&self) -> Link {
        self.links.find(self.link.node_id).unwrap_or_else(|| self.link.clone())
    }

    async fn call(&self, call: Call, option: &RPCOption) -> Result<Answer, RpcError> {
        self.link().control.call(&call, option.soft_ttl()).await.map_err(rpc_error)
    }

    async fn request_vote(
        &self,
        call: fn(message::VoteRequest) -> Call,
        rpc: VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let response = match self.call(call(rpc.clone().into()), option).await {
            Ok(Answer::Vote(response)) => Ok(response.into()),
            Ok(_) => Err(out_of_turn()),
            Err(error) => Err(error),
        };
        sabotage::vote_response(&self.buggify, &rpc, response)
    }
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let (term, number) = (rpc.vote.leader_id.term, self.links.contact.draw());
        match self.call(Call::Append(rpc.into()), &option).await? {
            Answer::Append(response) => {
                if !matches!(response, AppendResponse::HigherVote(_)) {
                    self.links.contact.answered(self.link.node_id, term, number);
                }
                Ok(response.into())
            }
            _ => Err(out_of_turn()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == Use::Calls {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let route = self.link().route(ConnectionKind::Log);
            let terms = Terms {
                dial_deadline: self.dial_deadline,
                answer_deadline: self.answer_deadline,
                let_go: self.links.log_let_go(),
            };
            let answers = log_stream::run(&mut self.connection, &route, terms, input)
                .await
                .map_err(stream_error)?;
            let (recorder, synced) = (&self.recorder, Milestone::SyncedBy(self.link.node_id));
            let answers = answers.inspect(move |answer| {
                if let Ok(Ok(Some(last))) = answer {
                    recorder.reached(synced, last.index);
                }
            });
            let answers: BoxStream<'s, _> =
                Box::pin(answers.map(|answer| answer.map_err(stream_error)));
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.request_vote(Call::Vote, rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.request_vote(Call::PreVote, rpc, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Stored(file) = snapshot.snapshot else {
            return Err(network_error("a received snapshot cannot be passed on").into());
        };
        let route = self.link().route(ConnectionKind::Snapshot);
        let last = snapshot.meta.last_log_id.as_ref().map_or(0, |last| last.index);
        let _under_way = self.links.snapshot_begins(self.link.node_id, last);
        let sending = snapshot_stream::send(&route, self.dial_deadline, vote, file);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => sent.map_err(|error| match error {
                SendError::Frame(_) => network_error(&error).into(),
                SendError::Unreachable(_)
                | SendError::Timeout
                | SendError::Read(_)
                | SendError::Mark(_)
                | SendError::Refused(_) => unreachable_peer(&error).into(),
            }),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let cause = *self.cause.lock().unwrap_or_else(PoisonError::into_inner);
        let speaks = self.links.announced().speaks(self.link.node_id, TROUBLES_SINCE);
        let cause = cause.told_to(speaks);
        match self.call(Call::TransferLeader(request.into(), cause), &option).await? {
            Answer::TransferLeader(response) => Ok(response.map_err(Into::into)),
            _ => Err(out_of_turn()),
        }
    }
}

fn rpc_error(error: CallError) -> RpcError {
    match error {
        CallError::NotSent(_) | CallError::Refused(_) | CallError::Removed => {
            RPCError::Unreachable(unreachable_peer(&error))
        }
        CallError::Lost | CallError::Timeout => RPCError::Network(network_error(&error)),
    }
}

fn stream_error(error: LogStreamError) -> RpcError {
    match error {
        LogStreamError::Unreachable(_) | LogStreamError::Timeout => {
            RPCError::Unreachable(unreachable_peer(&error))
        }
        LogStreamError::Broken(_) | LogStreamError::Behind => {
            RPCError::Network(network_error(&error))
        }
    }
}

fn out_of_turn() -> RpcError {
    RPCError::Network(network_error("the peer gave an answer of another kind"))
}

fn network_error(error: impl ToString) -> NetworkError<TypeConfig> {
    NetworkError::from_string(error.to_string())
}

fn unreachable_peer(error: impl ToString) -> Unreachable<TypeConfig> {
    Unreachable::from_string(error.to_string())
}
