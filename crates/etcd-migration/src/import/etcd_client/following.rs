//! The calls that following a server and switching away from it need besides reading its keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt as _, future::try_join_all, stream};
use mainstay_client::ImportedLease;
use mainstay_etcd_protocol::{
    convert::is_alarm,
    etcdserverpb::{
        AlarmRequest, AlarmType, LeaseTimeToLiveRequest, RangeRequest, WatchCreateRequest,
        WatchRequest, WatchResponse, alarm_request::AlarmAction, watch_request::RequestUnion,
    },
};
use mainstay_world as world;
use tonic::{Response, Status, Streaming};

use super::{CALL_DEADLINE, EtcdClient, EtcdError, GrpcServiceClients, linearizable_probe};

/// The number of leases that are queried at once.
const LEASES_AT_ONCE: usize = 64;

/// The member id of the alarm that fences a server. No member has it, so the alarm is told apart
/// from one that etcd raised.
const ALARM_MEMBER: u64 = u64::from_be_bytes(*b"mainstay");

impl EtcdClient {
    /// Watches all keys from `revision` on. The watch has a connection of its own, because unread
    /// events would use up the flow-control window that other calls need.
    pub(in crate::import) async fn watch(
        &mut self,
        revision: u64,
    ) -> Result<Streaming<WatchResponse>, EtcdError> {
        // This finds an endpoint that has a leader, and renews the token.
        self.revision().await?;
        let endpoint = &self.endpoints[self.at];
        let failed = |why: &str| {
            EtcdError::Unavailable(format!("{} cannot be watched: {why}", endpoint.address()))
        };
        let connected = GrpcServiceClients::connect(&*self.net, endpoint, self.token.clone()).await;
        let mut clients = connected.map_err(|error| failed(&error.to_string()))?;
        let create = WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            start_revision: revision.cast_signed(),
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([request]).chain(stream::pending());
        match world::timeout(CALL_DEADLINE, clients.watch.watch(requests)).await {
            Ok(Ok(responses)) => Ok(responses.into_inner()),
            Ok(Err(status)) => Err(failed(status.message())),
            Err(_elapsed) => Err(failed("no response in time")),
        }
    }

    /// Whether `revision`, which the server has reached, cannot be read any more.
    pub(in crate::import) async fn is_compacted(
        &mut self,
        revision: u64,
    ) -> Result<bool, EtcdError> {
        let request = RangeRequest { revision: revision.cast_signed(), ..linearizable_probe() };
        match self.range(request).await {
            Err(error) if error.says("compacted") => Ok(true),
            read => read.map(|_response| false),
        }
    }

    /// The current number of keys; the server counts them in its index.
    pub(in crate::import) async fn key_count(&mut self) -> Result<u64, EtcdError> {
        let request = RangeRequest { range_end: Bytes::from_static(b"\0"), ..linearizable_probe() };
        Ok(self.range(request).await?.count.unsigned_abs())
    }

    /// The ids of all leases, without those in which a Mainstay stores its alarms.
    pub(in crate::import) async fn lease_ids(&mut self) -> Result<BTreeSet<u64>, EtcdError> {
        Ok(self.listed_leases().await?.into_iter().filter(|id| !is_alarm(*id)).collect())
    }

    /// The granted time to live of each lease; `ended_ttl_ms` for one that does not exist any more.
    pub(in crate::import) async fn granted_leases(
        &mut self,
        ids: &[u64],
        ended_ttl_ms: u64,
    ) -> Result<Vec<ImportedLease>, EtcdError> {
        let show = |mut clients: GrpcServiceClients, id: u64| async move {
            let request = LeaseTimeToLiveRequest { id: id.cast_signed(), keys: false };
            let granted = clients.lease.lease_time_to_live(request).await?.into_inner().granted_ttl;
            let seconds = u64::try_from(granted).ok().filter(|seconds| *seconds > 0);
            let ttl_ms = seconds.map_or(ended_ttl_ms, |seconds| seconds.saturating_mul(1_000));
            Ok::<_, Status>(ImportedLease { id, ttl_ms })
        };
        let mut leases = Vec::with_capacity(ids.len());
        for ids in ids.chunks(LEASES_AT_ONCE) {
            let shown = self.call("show a lease", |clients| async move {
                try_join_all(ids.iter().map(|id| show(clients.clone(), *id)))
                    .await
                    .map(Response::new)
            });
            leases.extend(shown.await?);
        }
        Ok(leases)
    }

    /// Whether the alarm of [`Self::set_fenced`] is raised.
    pub(in crate::import) async fn is_fenced(&mut self) -> Result<bool, EtcdError> {
        let listed = self.call("list its alarms", |mut clients| async move {
            clients.maintenance.alarm(AlarmRequest::default()).await
        });
        Ok(listed.await?.alarms.iter().any(|alarm| alarm.member_id == ALARM_MEMBER))
    }

    /// Raises or clears the alarm `CORRUPT`. It is replicated and stored, and unlike `NOSPACE` it
    /// also stops deletes and the expiry of leases, so the revision stands still. Reads go on.
    pub(in crate::import) async fn set_fenced(&mut self, fenced: bool) -> Result<(), EtcdError> {
        let action = if fenced { AlarmAction::Activate } else { AlarmAction::Deactivate };
        let (action, alarm) = (action.into(), AlarmType::Corrupt.into());
        let changed = self.call("change its alarms", |mut clients| async move {
            clients.maintenance.alarm(AlarmRequest { action, member_id: ALARM_MEMBER, alarm }).await
        });
        changed.await.map(drop)
    }
}
