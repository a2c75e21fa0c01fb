//! A client that reads from a server of the etcd v3 API: the keys of one revision page by page, the
//! leases, and a snapshot.
//!
//! Calls that fail for a temporary reason are retried a few times, each time at the next endpoint.
//! All pages are read at the same revision, so the result is consistent even if the store is
//! written in the meantime. If that revision is compacted while it is read, the caller has to start
//! again.

mod auth_state;
mod following;
mod scan_width;

use std::{collections::BTreeSet, fs::File, io::Write as _, sync::Arc, time::Duration};

use bytes::Bytes;
use http::HeaderValue;
use mainstay_client::{Endpoint, ImportedLease, KeyValue};
use mainstay_etcd_protocol::{
    channel::Channel,
    etcdserverpb::{
        AuthRoleListRequest, AuthUserListRequest, AuthenticateRequest, LeaseLeasesRequest,
        LeaseTimeToLiveRequest, MemberListRequest, RangeRequest, RangeResponse, SnapshotRequest,
        StatusRequest, auth_client::AuthClient, cluster_client::ClusterClient, kv_client::KvClient,
        lease_client::LeaseClient, maintenance_client::MaintenanceClient,
        watch_client::WatchClient,
    },
    mvccpb,
};
use mainstay_world::{self as world, Net};
use tonic::{Code, Response, Status};

use self::scan_width::ScanWidth;
use super::{EtcdError, ImportError};

pub(super) use self::auth_state::{AuthState, AuthVersion};

/// The timeout for a call.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// The number of attempts for a call.
const ATTEMPTS_MAX: u32 = 10;

/// The pause before the second attempt; the pause before the n-th retry is n times as long.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The limits for the number of keys in a page. The first page has the minimum.
const PAGE_KEYS_MIN: i64 = 16;
const PAGE_KEYS_MAX: i64 = 2_048;

/// The target size of a page.
const PAGE_BYTES: usize = 1024 * 1024;

/// The size limit for a response, much larger than a page, because the next keys may be much larger
/// than those that the page size was estimated from.
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The status of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdStatus {
    /// The id of its cluster.
    pub cluster_id: u64,
    /// The version of etcd.
    pub version: String,
    /// The number of members.
    pub members: usize,
    /// The errors that the server reports, such as alarms.
    pub errors: Vec<String>,
    /// Whether it has any user or role.
    pub has_users: bool,
}

/// The progress of reading all keys of a revision.
struct Scan {
    /// The first key that is not read yet; `None` at the end.
    start: Option<Bytes>,
    limit: i64,
    width: ScanWidth,
    seen: u64,
    /// The number of keys, which the first page tells.
    all: u64,
}

/// An etcd cluster, reached through its endpoints.
pub(super) struct EtcdClient {
    net: Arc<dyn Net>,
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint in use.
    at: usize,
    clients: GrpcServiceClients,
    login: Option<AuthenticateRequest>,
    token: Option<HeaderValue>,
}

#[derive(Debug, Clone)]
pub(super) struct GrpcServiceClients {
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    cluster: ClusterClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
    watch: WatchClient<Channel>,
    pub(super) auth: AuthClient<Channel>,
}

impl EtcdClient {
    /// Connects to the first endpoint that can be reached.
    pub(super) async fn connect(
        net: Arc<dyn Net>,
        endpoints: Vec<Endpoint>,
    ) -> Result<Self, EtcdError> {
        let mut failures = Vec::new();
        for (at, endpoint) in endpoints.iter().enumerate() {
            match GrpcServiceClients::connect(net.as_ref(), endpoint, None).await {
                Ok(clients) => {
                    return Ok(Self { net, at, clients, endpoints, login: None, token: None });
                }
                Err(error) => failures.push(format!("{}: {error}", endpoint.address())),
            }
        }
        let failures = failures.join("; ");
        Err(EtcdError::Unavailable(format!("no endpoint can be reached: {failures}")))
    }

    /// Logs in, now and whenever the token expires. A server without authentication needs no login.
    pub(super) async fn log_in(&mut self, name: String, password: String) -> Result<(), EtcdError> {
        self.login = Some(AuthenticateRequest { name, password });
        match self.renew_token().await {
            Err(error) if error.says("authentication is not enabled") => Ok(()),
            renewed => renewed,
        }
    }

    async fn renew_token(&mut self) -> Result<(), EtcdError> {
        // etcd refuses even a login that carries an old token.
        if self.token.take().is_some() {
            self.switch_endpoint().await;
        }
        let login = &self.login.clone().unwrap_or_default();
        let call = |mut clients: GrpcServiceClients| async move {
            clients.auth.authenticate(login.clone()).await
        };
        self.token = HeaderValue::try_from(self.retry("log the user in", call).await?.token).ok();
        self.token.iter_mut().for_each(|token| token.set_sensitive(true));
        self.switch_endpoint().await;
        Ok(())
    }

    /// Writes a snapshot to `file` that has every change before the call.
    pub(super) async fn snapshot(&mut self, file: &mut File) -> Result<(), ImportError> {
        let mut chunks = self
            .call("send a snapshot", |mut clients: GrpcServiceClients| async move {
                clients.kv.range(linearizable_probe()).await?;
                clients.maintenance.snapshot(SnapshotRequest {}).await
            })
            .await?;
        let broken = |why: &str| EtcdError::Unavailable(format!("its snapshot broke off: {why}"));
        loop {
            let next = world::timeout(CALL_DEADLINE, chunks.message()).await;
            let next = next.map_err(|_elapsed| broken("no response in time"))?;
            let Some(chunk) = next.map_err(|status| broken(status.message()))? else {
                return Ok(());
            };
            file.write_all(&chunk.blob)
                .map_err(ImportError::during("keep a snapshot of etcd; see --spool-dir"))?;
        }
    }

    /// Queries the status of the server.
    pub(super) async fn status(&mut self) -> Result<EtcdStatus, EtcdError> {
        let status = self
            .call("show its status", |mut clients: GrpcServiceClients| async move {
                clients.maintenance.status(StatusRequest {}).await
            })
            .await?;
        let members = self
            .call("list its members", |mut clients: GrpcServiceClients| async move {
                clients.cluster.member_list(MemberListRequest::default()).await
            })
            .await?;
        let (users, roles) = (self.user_names().await?, self.role_names().await?);
        Ok(EtcdStatus {
            cluster_id: status.header.unwrap_or_default().cluster_id,
            version: status.version,
            members: members.members.len(),
            errors: status.errors,
            has_users: !users.is_empty() || !roles.is_empty(),
        })
    }

    /// Whether the server lets a client read that has no user, and connects through `net`.
    pub(super) async fn serves_anybody(&mut self, net: Arc<dyn Net>) -> Result<bool, EtcdError> {
        let read = async { Self::connect(net, self.endpoints.clone()).await?.revision().await };
        let is_served = read.await.is_ok();
        // An outage is no refusal.
        self.revision().await?;
        Ok(is_served)
    }

    /// The current revision.
    pub(super) async fn revision(&mut self) -> Result<u64, EtcdError> {
        let header = self.range(linearizable_probe()).await?.header.unwrap_or_default();
        Ok(header.revision.unsigned_abs())
    }

    /// Passes every key of `revision` to `take`, in key order, with the total number of keys.
    pub(super) async fn walk(
        &mut self,
        revision: u64,
        mut take: impl FnMut(KeyValue, u64) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let mut scan = Scan::new();
        while let Some(mut request) = scan.request() {
            request.revision = i64::try_from(revision).unwrap_or(i64::MAX);
            let page = match self.range(request.clone()).await {
                Err(EtcdError::Refused { code: Code::OutOfRange, message, .. })
                    if message.contains("compacted") =>
                {
                    return Err(EtcdError::Compacted { revision }.into());
                }
                Err(EtcdError::Refused { code: Code::OutOfRange, message, .. })
                    if message.contains("too large") && scan.limit > 1 =>
                {
                    scan.limit = (scan.limit / 8).max(1);
                    continue;
                }
                page => page?,
            };
            scan.advance(request, &page);
            for pair in page.kvs {
                take(pair_of(pair), scan.all)?;
            }
        }
        Ok(())
    }

    /// All leases that have not expired. `attached` are the leases that the keys refer to.
    ///
    /// A member lists the leases that it has applied, which may lag behind the leader. Therefore it
    /// first serves a linearizable read, by which time it has applied all grants before. Whether a
    /// lease is still alive is queried for each lease, because etcd forwards that request to its
    /// leader. Leases of keys are queried even if they are not in the list, because treating a live
    /// lease as expired would delete its keys.
    pub(super) async fn leases(
        &mut self,
        attached: &BTreeSet<u64>,
    ) -> Result<Vec<ImportedLease>, EtcdError> {
        let ids = &self.listed_leases().await? | attached;
        let mut leases = Vec::new();
        for id in ids {
            let request = LeaseTimeToLiveRequest { id: id.cast_signed(), keys: false };
            let shown = self
                .call("show a lease", |mut clients: GrpcServiceClients| async move {
                    clients.lease.lease_time_to_live(request).await
                })
                .await?;
            // The lease may have expired since it was listed.
            if shown.ttl >= 0 && shown.granted_ttl > 0 {
                let ttl_ms = shown.granted_ttl.unsigned_abs().saturating_mul(1_000);
                leases.push(ImportedLease { id, ttl_ms });
            }
        }
        Ok(leases)
    }

    /// The ids of the leases that the server lists after a linearizable read.
    async fn listed_leases(&mut self) -> Result<BTreeSet<u64>, EtcdError> {
        let listed = self.call("list its leases", |mut clients| async move {
            clients.kv.range(linearizable_probe()).await?;
            clients.lease.lease_leases(LeaseLeasesRequest {}).await
        });
        Ok(listed.await?.leases.iter().map(|lease| lease.id.cast_unsigned()).collect())
    }

    async fn user_names(&mut self) -> Result<Vec<String>, EtcdError> {
        let listed = self.call("list its users", |mut clients| async move {
            clients.auth.user_list(AuthUserListRequest {}).await
        });
        Ok(listed.await?.users)
    }

    async fn role_names(&mut self) -> Result<Vec<String>, EtcdError> {
        let listed = self.call("list its roles", |mut clients| async move {
            clients.auth.role_list(AuthRoleListRequest {}).await
        });
        Ok(listed.await?.roles)
    }

    async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, EtcdError> {
        self.call("be read", |mut clients: GrpcServiceClients| {
            let request = request.clone();
            async move { clients.kv.range(request).await }
        })
        .await
    }

    /// Makes a call; `what` is a verb phrase for errors.
    pub(super) async fn call<R, F: Future<Output = Result<Response<R>, Status>>>(
        &mut self,
        what: &'static str,
        call: impl Fn(GrpcServiceClients) -> F,
    ) -> Result<R, EtcdError> {
        match self.retry(what, &call).await {
            Err(error) if self.login.is_some() && error.needs_login() => {
                self.renew_token().await?;
                self.retry(what, &call).await
            }
            response => response,
        }
    }

    async fn retry<R, F: Future<Output = Result<Response<R>, Status>>>(
        &mut self,
        what: &'static str,
        call: impl Fn(GrpcServiceClients) -> F,
    ) -> Result<R, EtcdError> {
        let mut last = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                world::sleep(RETRY_PAUSE * attempt).await;
                self.switch_endpoint().await;
            }
            let response = world::timeout(CALL_DEADLINE, call(self.clients.clone())).await;
            let status = match response {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::deadline_exceeded("no response in time"),
            };
            let address = self.endpoints[self.at].address().to_owned();
            let (code, message) = (status.code(), status.message().to_owned());
            let may_pass =
                [Code::Unavailable, Code::Unknown, Code::Cancelled, Code::DeadlineExceeded];
            if !may_pass.contains(&code) {
                return Err(EtcdError::Refused { address, what, code, message });
            }
            last = format!("{address} does not {what}: {message}");
        }
        Err(EtcdError::Unavailable(format!("{last}; given up after {ATTEMPTS_MAX} attempts")))
    }

    /// Changes to the next endpoint that can be reached; stays if there is none.
    pub(super) async fn switch_endpoint(&mut self) {
        for step in 1..=self.endpoints.len() {
            let at = (self.at + step) % self.endpoints.len();
            let (endpoint, token) = (&self.endpoints[at], self.token.clone());
            if let Ok(clients) = GrpcServiceClients::connect(&*self.net, endpoint, token).await {
                (self.at, self.clients) = (at, clients);
                return;
            }
        }
    }
}

impl Scan {
    fn new() -> Self {
        let (start, width) = (Some(Bytes::from_static(b"\0")), ScanWidth::default());
        Self { start, limit: PAGE_KEYS_MIN, width, seen: 0, all: 0 }
    }

    /// The request for the next page, without its revision; `None` at the end.
    fn request(&self) -> Option<RangeRequest> {
        let key = self.start.clone()?;
        let range_end = self.width.end(&key, self.all.saturating_sub(self.seen));
        let range_end = range_end.unwrap_or(Bytes::from_static(b"\0"));
        Some(RangeRequest { key, range_end, limit: self.limit, ..RangeRequest::default() })
    }

    /// Moves past `page`, the response to `request`.
    fn advance(&mut self, request: RangeRequest, page: &RangeResponse) {
        let is_unbounded = request.range_end == b"\0"[..];
        if is_unbounded {
            self.all = self.seen + page.count.unsigned_abs();
        }
        self.seen += page.kvs.len() as u64;
        self.start = match (&page.kvs[..], page.more) {
            ([first, .., last], true) => Some(self.after_full_page(&first.key, &last.key)),
            ([only], true) => Some(self.after_full_page(&request.key, &only.key)),
            _ => {
                if page.count * 2 < self.limit {
                    self.width.grow();
                }
                (!is_unbounded).then_some(request.range_end)
            }
        };
        if !page.kvs.is_empty() {
            self.limit = next_limit(self.limit, page);
        }
    }

    fn after_full_page(&mut self, first: &[u8], last: &[u8]) -> Bytes {
        self.width.fit(first, last);
        [last, &[0]].concat().into()
    }
}

impl GrpcServiceClients {
    async fn connect(
        net: &dyn Net,
        endpoint: &Endpoint,
        token: Option<HeaderValue>,
    ) -> std::io::Result<Self> {
        let channel = Channel::open(endpoint.connect(net), token).await?;
        let origin: http::Uri = endpoint.to_string().parse().map_err(std::io::Error::other)?;
        Ok(Self {
            kv: KvClient::with_origin(channel.clone(), origin.clone())
                .max_decoding_message_size(RESPONSE_BYTES_MAX),
            lease: LeaseClient::with_origin(channel.clone(), origin.clone())
                .max_decoding_message_size(RESPONSE_BYTES_MAX),
            cluster: ClusterClient::with_origin(channel.clone(), origin.clone()),
            maintenance: MaintenanceClient::with_origin(channel.clone(), origin.clone()),
            watch: WatchClient::with_origin(channel.clone(), origin.clone())
                .max_decoding_message_size(RESPONSE_BYTES_MAX),
            auth: AuthClient::with_origin(channel, origin),
        })
    }
}

/// The pair of the store for one of etcd's API.
pub(super) fn pair_of(pair: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: pair.key,
        value: pair.value,
        create_revision: pair.create_revision.unsigned_abs(),
        mod_revision: pair.mod_revision.unsigned_abs(),
        version: pair.version.unsigned_abs(),
        lease: pair.lease.cast_unsigned(),
    }
}

/// A linearizable read of a key that does not exist.
fn linearizable_probe() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"\0"), count_only: true, ..RangeRequest::default() }
}

/// The limit for the next page, so that it has about [`PAGE_BYTES`]; at most twice the last limit.
fn next_limit(limit: i64, page: &RangeResponse) -> i64 {
    let bytes: usize = page.kvs.iter().map(|pair| pair.key.len() + pair.value.len() + 32).sum();
    let keys = page.kvs.len().max(1);
    let wanted = i64::try_from(PAGE_BYTES * keys / bytes.max(1)).unwrap_or(PAGE_KEYS_MAX);
    wanted.min(limit * 2).clamp(1, PAGE_KEYS_MAX)
}

#[cfg(test)]
mod tests;
