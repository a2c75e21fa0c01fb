//! Executes the calls of a history with the Rust client, and converts what comes back.
//!
//! The canary and the simulator's clients share this, so both record the same outcomes.

use bytes::Bytes;
use mainstay_checkers::history::{
    Call, CasExpectation, Consistency, Outcome, Response, Staleness, ValueRead, WatchEvent,
    WatchMessage, WriteIdentity,
};
use mainstay_client::{
    self as client, CallError, Client, DeleteRequest, ErrorCode, EventKind, GetRequest, Origin,
    PutRequest, ResponseMetadata, TookEffect, TxnRequest, WatchError,
    command::{Compare, KeyRange, Operand, Operation, Put, Relation, Txn},
};

/// The result of a call.
#[derive(Debug)]
pub struct Executed {
    /// The outcome for the history.
    pub outcome: Outcome,
    /// The metadata of the response. Errors have none, and neither has the response that a lease
    /// does not exist.
    pub header: Option<ResponseMetadata>,
    /// The cause, if the call was refused or its outcome is unknown.
    pub error: Option<CallError>,
}

/// Executes `call`, with `prefix` before its key.
///
/// # Panics
/// If the call is a compaction or a read of the past.
pub async fn execute(client: &Client, prefix: &[u8], call: &Call) -> Executed {
    let error = match send(client, prefix, call).await {
        Ok((header, revision, response)) => {
            let outcome = Outcome::Ok { revision, repeated: header.repeated, response };
            return Executed { outcome, header: Some(header), error: None };
        }
        Err(error) => error,
    };
    let no_lease = match call {
        Call::LeaseKeepAlive { .. } => Some(Response::LeaseKeptAlive { ttl_ms: None }),
        Call::LeaseTimeToLive { .. } => Some(Response::LeaseTimeToLive { left_ms: None }),
        _ => None,
    };
    if let (Some(response), Some(ErrorCode::LeaseNotFound)) = (no_lease, error.error_code()) {
        let outcome = Outcome::Ok { revision: 0, repeated: false, response };
        return Executed { outcome, header: None, error: None };
    }
    let outcome = if is_read(call) || error.took_effect == TookEffect::No {
        Outcome::Refused { code: error.code().unwrap_or("not_sent").to_owned() }
    } else {
        Outcome::Unknown
    };
    Executed { outcome, header: None, error: Some(error) }
}

/// Converts a message of a watch.
///
/// # Errors
/// If the watch has ended for another reason than a compaction.
pub fn watch_message(
    received: Result<client::WatchMessage, WatchError>,
) -> Result<WatchMessage, WatchError> {
    match received {
        Ok(client::WatchMessage::Change(change)) => Ok(WatchMessage::Changed {
            revision: change.revision,
            events: change
                .events
                .into_iter()
                .map(|event| WatchEvent {
                    value: (event.kind == EventKind::Put).then_some(event.pair.value),
                    key: event.pair.key,
                })
                .collect(),
        }),
        Ok(client::WatchMessage::Progress { revision }) => Ok(WatchMessage::Progress { revision }),
        Err(WatchError::Compacted { compact_revision }) => {
            Ok(WatchMessage::Compacted { compact_revision })
        }
        Err(error) => Err(error),
    }
}

pub(crate) const fn is_read(call: &Call) -> bool {
    matches!(call, Call::Get { .. } | Call::LeaseTimeToLive { .. })
}

/// Returns the metadata, revision and content of the response.
async fn send(
    client: &Client,
    prefix: &[u8],
    call: &Call,
) -> Result<(ResponseMetadata, u64, Response), CallError> {
    let whole = |key: &[u8]| Bytes::from([prefix, key].concat());
    let origin = origin(call.origin());
    Ok(match call {
        Call::Put { key, value, lease, .. } => {
            let request =
                PutRequest { lease: *lease, origin, ..PutRequest::new(whole(key), value.clone()) };
            let client::Response { header, value } = client.put(request).await?;
            (header, value.revision, Response::Put { created: value.created })
        }
        Call::Get { key, consistency } => {
            let consistency = match consistency {
                Consistency::Linearizable => client::Consistency::Linearizable,
                Consistency::Stale => client::Consistency::Stale,
                Consistency::Past(_) => unreachable!("only etcd's clients read the past"),
            };
            let request = GetRequest { consistency, ..GetRequest::new(whole(key)) };
            let client::Response { header, value } = client.get(request).await?;
            let found =
                value.map(|pair| ValueRead { value: pair.value, mod_revision: pair.mod_revision });
            let staleness = header.staleness.map(|staleness| match staleness {
                client::Staleness::Ms(ms) => Staleness::Ms(ms),
                client::Staleness::Unknown => Staleness::Unknown,
            });
            (header, header.revision, Response::Got { found, staleness })
        }
        Call::Delete { key, .. } => {
            let request = DeleteRequest { origin, ..DeleteRequest::new(whole(key)) };
            let client::Response { header, value } = client.delete(request).await?;
            (header, value.revision, Response::Deleted { deleted: value.deleted > 0 })
        }
        Call::CompareAndSet { key, expected, value, lease, .. } => {
            let txn = compare_and_set(&whole(key), expected, value, *lease);
            let request = TxnRequest { origin, ..TxnRequest::new(txn) };
            let client::Response { header, value } = client.txn(request).await?;
            (header, value.revision, Response::Compared { succeeded: value.outcome.succeeded })
        }
        Call::LeaseGrant { ttl_ms } => {
            let client::Response { header, value } = client.lease_grant(*ttl_ms, 0).await?;
            let granted = Response::LeaseGranted { lease: value.id, ttl_ms: value.ttl_ms };
            (header, header.revision, granted)
        }
        Call::LeaseKeepAlive { lease } => {
            let client::Response { header, value } = client.lease_keep_alive(*lease).await?;
            (header, header.revision, Response::LeaseKeptAlive { ttl_ms: Some(value.ttl_ms) })
        }
        Call::LeaseRevoke { lease } => {
            let client::Response { header, value } = client.lease_revoke(*lease).await?;
            (header, value.revision, Response::LeaseRevoked { deleted: value.deleted })
        }
        Call::LeaseTimeToLive { lease } => {
            let client::Response { header, value } = client.lease(*lease).await?;
            let left_ms = Some(value.remaining_ms);
            (header, header.revision, Response::LeaseTimeToLive { left_ms })
        }
        Call::Compact { .. } => unreachable!("only etcd's clients compact"),
    })
}

fn origin(identity: &WriteIdentity) -> Origin {
    match identity {
        WriteIdentity::Unnumbered => Origin::Unnumbered,
        WriteIdentity::Key(key) => Origin::Key(key.clone()),
        // A client sends one write at a time, and may only repeat the last one.
        WriteIdentity::Session { session, number } => {
            Origin::Session { session: *session, number: *number, lowest_awaited: *number }
        }
    }
}

fn compare_and_set(key: &Bytes, expected: &CasExpectation, value: &Bytes, lease: u64) -> Txn {
    let operand = match expected {
        CasExpectation::Absent => Operand::Version(0),
        CasExpectation::ModRevision(revision) => {
            Operand::ModRevision(i64::try_from(*revision).unwrap_or(i64::MAX))
        }
        CasExpectation::Value(value) => Operand::Value(value.clone()),
    };
    Txn {
        compares: vec![Compare {
            range: KeyRange::key(key.clone()),
            relation: Relation::Equal,
            operand,
        }],
        success: vec![Operation::Put(Put {
            key: key.clone(),
            value: Some(value.clone()),
            lease: Some(lease),
            want_previous: false,
        })],
        failure: Vec::new(),
    }
}
