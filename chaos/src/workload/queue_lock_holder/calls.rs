//! The calls for a lock, each a single request to one node: the native routes, and etcd's Lock and
//! Election services.

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::BodyExt as _;
use mainstay_client::lock_key;
use mainstay_etcd_protocol::{
    v3electionpb::{CampaignRequest, LeaderKey, ResignRequest, election_client::ElectionClient},
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use serde_json::Value;
use tonic::body::Body;

use super::GUARDED_KEY;
use crate::workload::etcd::channel::Channel;

/// The API through which a client asks for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockApi {
    Native,
    EtcdLock,
    EtcdElection,
}

/// One acquisition, which may be asked for at several nodes.
#[derive(Debug, Clone)]
pub(super) struct Acquisition {
    pub(super) api: LockApi,
    pub(super) name: String,
    pub(super) limit: u32,
    pub(super) lease: u64,
}

/// The response that a lock is held; etcd's Lock service tells no token.
pub(super) struct Granted(pub(super) Option<u64>);

impl Acquisition {
    pub(super) fn key(&self) -> Bytes {
        lock_key::of(self.name.as_bytes(), self.limit, self.lease)
    }

    /// Waits for the lock, natively for `wait_ms`; `None` after any failure.
    pub(super) async fn acquire(self, channel: Channel, wait_ms: u64) -> Option<Granted> {
        let Self { api, name, limit, lease } = self;
        let origin = channel.origin();
        match api {
            LockApi::Native => {
                let path = format!("locks/{name}?lease={lease}&limit={limit}&wait_ms={wait_ms}");
                Some(Granted(Some(number(channel, Method::PUT, &path, None, "token").await?)))
            }
            LockApi::EtcdLock => {
                let request = LockRequest { name: name.into(), lease: lease.cast_signed() };
                LockClient::with_origin(channel, origin).lock(request).await.ok()?;
                Some(Granted(None))
            }
            LockApi::EtcdElection => {
                let (name, lease) = (name.into(), lease.cast_signed());
                let request = CampaignRequest { name, lease, value: Bytes::new() };
                let mut client = ElectionClient::with_origin(channel, origin);
                let leader = client.campaign(request).await.ok()?.into_inner().leader?;
                Some(Granted(Some(leader.rev.cast_unsigned())))
            }
        }
    }

    /// Releases the lock; returns whether that was acknowledged.
    pub(super) async fn release(&self, channel: Channel, token: Option<u64>) -> bool {
        let (origin, key) = (channel.origin(), self.key());
        match (self.api, token) {
            (LockApi::Native, Some(token)) => {
                let path = format!("locks/{}?token={token}", self.name);
                number(channel, Method::DELETE, &path, None, "revision").await.is_some()
            }
            (LockApi::EtcdElection, Some(token)) => {
                let leader =
                    Some(LeaderKey { key, rev: token.cast_signed(), ..LeaderKey::default() });
                let mut client = ElectionClient::with_origin(channel, origin);
                client.resign(ResignRequest { leader }).await.is_ok()
            }
            _ => {
                LockClient::with_origin(channel, origin).unlock(UnlockRequest { key }).await.is_ok()
            }
        }
    }

    /// Writes a key if `token` holds; returns the revision if that was acknowledged.
    pub(super) async fn write(&self, channel: Channel, token: u64) -> Option<u64> {
        let guard = format!("{}; token={token}", self.name);
        number(channel, Method::PUT, &format!("kv/{GUARDED_KEY}"), Some(guard), "revision").await
    }
}

/// Sends a native request; returns the number `field` of its response, if that is a success.
async fn number(
    channel: Channel,
    method: Method,
    path: &str,
    guard: Option<String>,
    field: &str,
) -> Option<u64> {
    let mut request =
        Request::builder().method(method).uri(format!("{}v1/{path}", channel.origin()));
    if let Some(guard) = guard {
        request = request.header("mainstay-if-lock", guard);
    }
    let request = request.body(Body::empty()).expect("is a request");
    let response = channel.send(request).await.ok().filter(|it| it.status().is_success())?;
    let body = response.into_body().collect().await.ok()?.to_bytes();
    serde_json::from_slice::<Value>(&body).ok()?[field].as_str()?.parse().ok()
}
