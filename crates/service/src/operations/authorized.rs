//! The proof of authorization, through which a handler reads the store or consensus itself.

use std::time::Duration;

use bytes::Bytes;
use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_kv::Store;

use crate::{
    auth::{authorizer::Caller, rules::Access},
    context::RequestContext,
    error::Denied,
    operations::Service,
    response::Freshness,
    watch::registry::Watcher,
};

/// How long a token of [`Authorized::delegation_token`] is valid; it allows for clocks that differ.
const DELEGATION: Duration = Duration::from_secs(5 * 60);

/// The longest that a token of [`Authorized::login_token`] is valid: a working day.
const LOGIN_MAX: Duration = Duration::from_secs(12 * 60 * 60);

/// Proof that a request was authorized, and its access to this node's store and consensus.
///
/// The proof does not limit what is read: the handler keeps to the [`Access`] that it has named,
/// or has checked with [`Authorized::may`]. Code that acts for the node itself needs none: it gets
/// the handles of consensus when it is wired.
///
/// ```
/// # use mainstay_service::{Access, Service, RequestContext};
/// async fn key_count(service: &Service, context: &RequestContext) -> Option<u64> {
///     let authorized = service.authorize(context, "status", Access::Status).await.ok()?;
///     Some(authorized.replica().read(|store| store.key_count()))
/// }
/// ```
///
/// There is no way around the check:
///
/// ```compile_fail,E0624
/// # use mainstay_service::Service;
/// fn key_count(service: &Service) -> u64 {
///     service.replica().read(|store| store.key_count())
/// }
/// ```
///
/// A proof does not outlive its request:
///
/// ```compile_fail,E0515
/// # use mainstay_service::{Access, Authorized, Service, RequestContext};
/// async fn keep(service: &Service, context: RequestContext) -> Option<Authorized<'_>> {
///     service.authorize(&context, "status", Access::Status).await.ok()
/// }
/// ```
pub struct Authorized<'a> {
    pub(super) service: &'a Service,
    pub(super) caller: Caller,
}

impl<'a> Authorized<'a> {
    /// Reads this node's store under its lock; `read` must be short.
    pub fn store<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        self.replica().read(read)
    }

    /// The replicated log.
    #[must_use]
    pub fn log(&self) -> &'a Log {
        self.service.log()
    }

    /// This node's store.
    #[must_use]
    pub fn replica(&self) -> &'a Replica {
        self.service.replica()
    }

    /// The members and the leader.
    #[must_use]
    pub fn cluster(&self) -> &'a Cluster {
        self.service.cluster()
    }

    /// The first `limit` clients that watch `key` on this node, and their total number.
    pub async fn watchers(&self, key: &[u8], limit: usize) -> (Vec<Watcher>, usize) {
        self.service.0.hub.registry().of(key, limit).await
    }

    /// The verified user; `None` while authentication is disabled.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match &self.caller {
            Caller::Anybody => None,
            Caller::User(rights) => Some(&rights.user),
        }
    }

    /// Whether the same caller may have `access`, too. A no is not recorded as a refusal.
    #[must_use]
    pub fn may(&self, access: Access<'_>) -> bool {
        self.service.0.pipeline.authorizer.reauthorize(&self.caller, access).is_some()
    }

    /// How old this node's store may be.
    ///
    /// # Errors
    /// [`Denied::CutOff`] if it is too old to trust its permissions.
    pub fn freshness(&self) -> Result<Freshness, Denied> {
        self.service.0.pipeline.authorizer.check_freshness()?;
        Ok(Freshness::Stale(self.log().staleness_across_sites()))
    }

    /// Records a login and returns its token, which is never renewed; `None` while authentication
    /// is disabled. Unlike [`Service::log_in`], this needs no quorum.
    #[must_use]
    pub fn login_token(&self, context: &RequestContext) -> Option<Bytes> {
        let pipeline = &self.service.0.pipeline;
        let ttl = pipeline.authorizer.policy.get().map_or(LOGIN_MAX, |it| it.ttl.min(LOGIN_MAX));
        let token = pipeline.authorizer.token_of(&self.caller, ttl)?;
        pipeline.record_allowed("log_in", context, None);
        Some(token)
    }

    /// A short-lived token with which this node calls other members as the same user; `None` while
    /// authentication is disabled.
    #[must_use]
    pub fn delegation_token(&self) -> Option<Bytes> {
        self.service.0.pipeline.authorizer.token_of(&self.caller, DELEGATION)
    }
}
