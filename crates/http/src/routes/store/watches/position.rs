//! Where a watch resumes, and whether that is in this cluster's history.
//!
//! A cluster that was wiped and created again counts its revisions from 1, so they name other writes
//! than before. A watch that resumes can therefore say which history its revision belongs to: with the
//! header `Last-History-ID`, or with an event id of the form `REVISION@HISTORY`.

use axum::extract::FromRequestParts;
use http::{HeaderName, request::Parts};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_consensus::{Cluster, Replica};
use mainstay_service::Authorized;

use crate::{
    request::{context, event_source::is_event_source},
    response::problem::ErrorResponse,
};

/// The header of a response that names its history.
pub(super) const HISTORY_ID: HeaderName = HeaderName::from_static("mainstay-history-id");

/// The event id that stands for none, because some libraries ignore an empty one. No history has
/// the id 0.
pub(super) const NO_POSITION: &str = "0@0";

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const LAST_HISTORY_ID: HeaderName = HeaderName::from_static("last-history-id");

/// What the headers of a watch say about its client.
pub(crate) struct Resumption {
    /// The last revision that it has received.
    pub(super) last_revision: Option<u64>,
    /// The history that its revisions belong to.
    history_id: Option<u64>,
    pub(super) is_event_source: bool,
}

impl<S: Sync> FromRequestParts<S> for Resumption {
    type Rejection = ErrorResponse;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, ErrorResponse> {
        let id = context::only(&head.headers, &LAST_EVENT_ID)?;
        let id = id.filter(|id| !id.is_empty() && *id != NO_POSITION);
        let malformed = || Problem::bad_header("Last-Event-ID", "is not a whole number");
        let id =
            id.map(|id| id.to_str().ok().and_then(parse_id).ok_or_else(malformed)).transpose()?;
        let history = context::only(&head.headers, &LAST_HISTORY_ID)?;
        let history = history.map(|id| context::number("Last-History-ID", id)).transpose()?;
        Ok(Self {
            last_revision: id.map(|(revision, _history)| revision),
            history_id: history.or(id.and_then(|(_revision, history)| history)),
            is_event_source: is_event_source(&head.uri, &head.headers),
        })
    }
}

impl Resumption {
    /// Whether the client's revisions are those of another history.
    pub(super) fn is_of_other_history(&self, history: &HistorySource) -> Result<bool, Problem> {
        if self.history_id.is_none_or(|known| known == history.cluster.history_id()) {
            return Ok(false);
        }
        let detail = "this node cannot tell yet whether it continues the history of that watch; ask \
                      another node, or retry";
        history
            .settled_id()
            .map(|_other| true)
            .ok_or(Problem::unavailable(ErrorCode::NotReady, detail))
    }
}

/// Tells which history this cluster holds.
#[derive(Clone)]
pub(super) struct HistorySource {
    replica: Replica,
    cluster: Cluster,
}

impl HistorySource {
    pub(super) fn of(authorized: &Authorized<'_>) -> Self {
        Self { replica: authorized.replica().clone(), cluster: authorized.cluster().clone() }
    }

    /// The id of the history; `None` while the cluster may still become the standby of another.
    pub(super) fn settled_id(&self) -> Option<u64> {
        let is_settled = self.replica.site().chain.id != 0 || self.replica.is_site_open();
        Some(self.cluster.history_id()).filter(|id| is_settled && *id != 0)
    }
}

/// The revision in an event id, and its history.
fn parse_id(id: &str) -> Option<(u64, Option<u64>)> {
    match id.split_once('@') {
        Some((revision, history)) => Some((revision.parse().ok()?, Some(history.parse().ok()?))),
        None => Some((id.parse().ok()?, None)),
    }
}
