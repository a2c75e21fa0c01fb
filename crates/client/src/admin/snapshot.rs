//! Downloads the whole state of the cluster as one file.
//!
//! The client passes the bytes on as they arrive and does not parse them. A download that breaks
//! off is not continued, because another node's snapshot has other bytes.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use mainstay_api::TookEffect;
use mainstay_world::{Instant, timeout};

use mainstay_api::Consistency;

use crate::{
    client::Client,
    endpoint::Endpoint,
    error::refusal,
    error::{CallError, Failure},
    response::ResponseMetadata,
    retry::Call,
    transport::Transport,
};

/// How long a node may take to write its snapshot before it sends the first byte.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(600);

/// How long a node may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The state of the cluster, as it arrives.
#[derive(Debug)]
pub struct SnapshotStream {
    body: Incoming,
    endpoint: Endpoint,
    /// Which member sends it.
    pub header: ResponseMetadata,
}

impl Client {
    /// Requests the whole state. With [`Consistency::Linearizable`] it includes every write that was
    /// acknowledged before.
    ///
    /// # Errors
    /// [`CallError`] if no node sends it.
    pub async fn snapshot(&self, consistency: Consistency) -> Result<SnapshotStream, CallError> {
        let call = Call::read("/v1/snapshot").consistency(consistency);
        let mut tried: Vec<Endpoint> = Vec::new();
        let mut node = self.shared.endpoints.preferred(Instant::now());
        loop {
            let failure = match self.snapshot_of(&node, &call).await {
                Ok(stream) => return Ok(stream),
                Err(failure) => failure,
            };
            tried.push(node.endpoint().clone());
            match self.shared.endpoints.pick(&tried, Instant::now()) {
                Some(next) => node = next,
                None => {
                    let attempts = u32::try_from(tried.len()).unwrap_or(u32::MAX);
                    return Err(CallError { took_effect: TookEffect::No, attempts, failure });
                }
            }
        }
    }

    async fn snapshot_of(&self, node: &Transport, call: &Call) -> Result<SnapshotStream, Failure> {
        let request = call.request(&self.shared, node.endpoint(), self.options().timeout)?;
        let response = node.stream(request, FIRST_BYTE_MAX).await?;
        let (head, body) = response.into_parts();
        if head.status != StatusCode::OK {
            let deadline = Instant::now() + SILENCE_MAX;
            let body = node.read_body(body, deadline, SILENCE_MAX).await?;
            return Err(refusal(node.endpoint(), head.status, &body));
        }
        let header = ResponseMetadata::from_headers(&head.headers);
        Ok(SnapshotStream { body, endpoint: node.endpoint().clone(), header })
    }
}

impl SnapshotStream {
    /// The next bytes; `None` at the end. Whether the file is complete is for its reader to check.
    ///
    /// # Errors
    /// [`CallError`] if the connection breaks off.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let failed = |failure| CallError { took_effect: TookEffect::No, attempts: 1, failure };
        let endpoint = || self.endpoint.clone();
        loop {
            match timeout(SILENCE_MAX, self.body.frame()).await {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(frame))) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Ok(Some(bytes));
                    }
                }
                Ok(Some(Err(source))) => {
                    return Err(failed(Failure::Lost {
                        endpoint: endpoint(),
                        source: source.into(),
                    }));
                }
                Err(_elapsed) => {
                    let waited = SILENCE_MAX;
                    return Err(failed(Failure::TimedOut { endpoint: endpoint(), waited }));
                }
            }
        }
    }
}
