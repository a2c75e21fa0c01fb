//! Classifies a failed attempt to join: the reason as a sentence, and whether it is temporary.
//!
//! Until a node has identified itself at the URL, any server may listen there. If the response is
//! not that of a node, one more plain-text request finds out what the server is, so that the error
//! message can name it: another HTTP server, a TLS server, the peer port of a node, or a proxy
//! without reachable backends. Only the last case is temporary. A missing response always counts as
//! temporary.

use std::{io, sync::Arc, time::Duration};

use mainstay_api::ErrorCode;
use mainstay_client::{CallError, Endpoint, Failure};
use mainstay_monitoring::VERSION;
use mainstay_peer::probe::{PeerProbe, probe_peer};
use mainstay_world::{self as world, Net, with_causes};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The timeouts for connecting to an unidentified server and for its response, each.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// How many bytes of its response are read.
const PROBE_BYTES_MAX: u64 = 1024;

/// Why a node has not joined yet, as a clause.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JoinAttemptError {
    /// The error is temporary.
    Temporary(String),
    /// The server at the URL is not a member and can never add a node.
    NoMember(String),
    /// The cluster refuses this node.
    Refused(String),
}

impl JoinAttemptError {
    /// Classifies the error of a member that runs `version`.
    pub(super) fn of_member(error: &CallError, version: &str) -> Self {
        match &error.failure {
            // The cluster's own advice is meant for clients.
            Failure::Refused(problem) if problem.code() == ErrorCode::NoUser => Self::Refused(
                "this cluster needs a user; set join_user_file to a file with NAME:PASSWORD of one \
                 who has the role root, or give all nodes join_by_peer_cert"
                    .to_owned(),
            ),
            Failure::Refused(problem) => {
                let is_temporary =
                    problem.retry_after_ms.is_some() || problem.code() == ErrorCode::Unreachable;
                if (400..500).contains(&problem.status) && !is_temporary {
                    Self::Refused(with_causes(&error.failure))
                } else {
                    Self::Temporary(with_causes(&error.failure))
                }
            }
            Failure::Malformed { .. } | Failure::Unsendable { .. } => Self::Refused(format!(
                "{}; it is of version {version}, this node of version {VERSION}",
                with_causes(&error.failure)
            )),
            Failure::Unreachable { .. }
            | Failure::NotSent { .. }
            | Failure::Lost { .. }
            | Failure::TimedOut { .. }
            | Failure::Busy { .. }
            | Failure::Cancelled { .. } => Self::Temporary(with_causes(&error.failure)),
        }
    }

    /// Classifies the error of an unidentified server at `endpoint`.
    pub(super) async fn of_unidentified(
        error: &CallError,
        net: &Arc<dyn Net>,
        endpoint: &Endpoint,
    ) -> Self {
        match &error.failure {
            Failure::Unreachable { source, .. } => Self::Temporary(unreachable(endpoint, source)),
            // A later attempt may have had only the last milliseconds before the deadline.
            Failure::TimedOut { waited, .. } if error.attempts == 1 => Self::Temporary(format!(
                "{endpoint} takes connections and does not answer within {} ms",
                waited.as_millis()
            )),
            Failure::Refused(_) => Self::of_member(error, "unknown"),
            Failure::Malformed { .. }
            | Failure::NotSent { .. }
            | Failure::Lost { .. }
            | Failure::TimedOut { .. } => {
                let response = probe_in_plain_text(net, endpoint).await;
                if response.as_ref().is_ok_and(Vec::is_empty)
                    && let PeerProbe::Node { name, .. } =
                        probe_peer(net, endpoint.address(), PROBE_TIMEOUT).await
                {
                    return Self::NoMember(format!(
                        "{endpoint} is the peer port of the node {name}, which has another port \
                         for clients"
                    ));
                }
                response.map_or_else(
                    |_gone| Self::Temporary(with_causes(&error.failure)),
                    |response| Self::of_response(endpoint, &response, error),
                )
            }
            Failure::Busy { .. } | Failure::Cancelled { .. } | Failure::Unsendable { .. } => {
                Self::Temporary(with_causes(&error.failure))
            }
        }
    }

    /// Classifies an unidentified server by its response to a plain-text request.
    fn of_response(endpoint: &Endpoint, response: &[u8], error: &CallError) -> Self {
        if response.is_empty() {
            return Self::Temporary(format!(
                "{endpoint} takes connections and closes them without an answer"
            ));
        }
        let text = String::from_utf8_lossy(response);
        let status = text.strip_prefix("HTTP/1.").and_then(|rest| rest.split(' ').nth(1));
        let asks_for_tls =
            status == Some("400") && ["HTTPS", "SSL"].iter().any(|word| text.contains(word));
        if asks_for_tls || is_tls_alert(response) {
            return Self::NoMember(format!(
                "{endpoint} wants TLS, and nodes are asked in plain HTTP"
            ));
        }
        match (status, &error.failure) {
            (None, _) => Self::NoMember(format!("the server at {endpoint} does not speak HTTP")),
            (Some(status @ ("502" | "503" | "504")), Failure::Malformed { .. }) => {
                Self::Temporary(format!(
                    "{endpoint} is no node but something before it, and responds with status {status}"
                ))
            }
            (Some(_other), Failure::Malformed { what, .. }) => {
                Self::NoMember(format!("the server at {endpoint} is no Mainstay node ({what})"))
            }
            // The earlier connection broke, but this one worked.
            (Some(_status), _) => Self::Temporary(with_causes(&error.failure)),
        }
    }
}

fn unreachable(endpoint: &Endpoint, source: &io::Error) -> String {
    match source.kind() {
        io::ErrorKind::ConnectionRefused => {
            format!("nobody listens at {endpoint} (connection refused)")
        }
        io::ErrorKind::TimedOut => format!("nobody responds at {endpoint} ({source})"),
        _other => format!("{endpoint} cannot be reached ({source})"),
    }
}

/// Whether the response is a TLS alert record of any version, which TLS servers send in reply to a
/// request without TLS.
fn is_tls_alert(response: &[u8]) -> bool {
    matches!(response, [0x15, 0x03, ..])
}

/// Sends a plain-text request and returns the beginning of the response; empty if the server closes
/// the connection without a response.
///
/// # Errors
/// The server is unreachable or does not respond within the timeout.
async fn probe_in_plain_text(net: &Arc<dyn Net>, endpoint: &Endpoint) -> io::Result<Vec<u8>> {
    let connecting = net.connect(endpoint.address());
    let mut stream =
        world::timeout(PROBE_TIMEOUT, connecting).await.map_err(io::Error::other)??;
    let request = format!(
        "GET /version HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n",
        endpoint.address()
    );
    let mut response = Vec::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        (&mut stream).take(PROBE_BYTES_MAX).read_to_end(&mut response).await
    };
    match world::timeout(PROBE_TIMEOUT, exchange).await {
        // A connection reset counts as closed. If the server keeps the connection open, the bytes
        // received before the timeout are used.
        Ok(_closed) => Ok(response),
        Err(_elapsed) if !response.is_empty() => Ok(response),
        Err(elapsed) => Err(io::Error::other(elapsed)),
    }
}
