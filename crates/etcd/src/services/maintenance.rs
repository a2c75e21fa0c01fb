//! The Maintenance service.
//!
//! `Defragment` frees the garbage in value files; the store frees compacted versions in memory by
//! itself. `Downgrade` is always refused.

mod key_hash;
pub(crate) mod snapshot;

use mainstay_consensus::{RequestRejection, Role};
use mainstay_etcd_protocol::{
    convert::signed,
    etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
        DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse,
        HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse, StatusRequest,
        StatusResponse, alarm_request::AlarmAction, downgrade_request::DowngradeAction,
    },
};
use mainstay_kv::{LEASE_TTL_MS_MAX, Refusal};
use mainstay_peer::message::HandOverError;
use mainstay_service::{Access, Authorized, RequestContext, ServiceError};
use tonic::Status;

use self::key_hash::key_hash;
use crate::{
    alarms::{self, NO_MEMBER, lease_of},
    error,
    state::{ApiState, leader},
};

pub(crate) async fn status(
    api: &ApiState,
    context: &RequestContext,
    _request: StatusRequest,
) -> Result<StatusResponse, Status> {
    let authorized = api.authorize(context, "status", Access::Status).await?;
    let status = authorized.cluster().status();
    let space = authorized.store(mainstay_kv::Store::space);
    // `etcdctl endpoint status` divides by the size.
    let in_use = space.bytes.max(1);
    let db_size = signed(in_use + authorized.log().value_garbage_bytes());
    let mut errors = Vec::new();
    let leader = leader(&status);
    if leader.is_none() {
        errors.push(error::no_leader().message().to_owned());
    }
    errors.extend(alarms::all(authorized.replica(), authorized.cluster()).iter().map(text));
    Ok(StatusResponse {
        header: Some(api.header()),
        version: ETCD_VERSION.to_owned(),
        db_size,
        leader: leader.unwrap_or_default(),
        raft_index: status.committed_index,
        raft_term: status.term,
        raft_applied_index: status.applied_index,
        errors,
        db_size_in_use: signed(in_use),
        is_learner: status.role == Role::Learner,
        storage_version: STORAGE_VERSION.to_owned(),
        db_size_quota: signed(space.quota_bytes),
        downgrade_info: Some(DowngradeInfo::default()),
    })
}

pub(crate) async fn alarm(
    api: &ApiState,
    context: &RequestContext,
    AlarmRequest { action, member_id, alarm }: AlarmRequest,
) -> Result<AlarmResponse, Status> {
    let action = AlarmAction::try_from(action).map_err(|_unknown| unknown("action", action))?;
    let kind = AlarmType::try_from(alarm).map_err(|_unknown| unknown("kind", alarm))?;
    let reads = action == AlarmAction::Get;
    let access = if reads { Access::Status } else { Access::Administer };
    let authorized = api.authorize(context, "alarm", access).await?;
    let alarm = AlarmMember { member_id, alarm };
    let alarms = match action {
        AlarmAction::Get => {
            api.service.catch_up(context).await.map_err(error::from_service)?;
            let wanted = |alarm: &AlarmMember| kind == AlarmType::None || alarm.alarm() == kind;
            alarms::all(authorized.replica(), authorized.cluster())
                .into_iter()
                .filter(wanted)
                .collect()
        }
        // `NONE` is not an alarm that can be raised or cleared.
        _ if kind == AlarmType::None => Vec::new(),
        AlarmAction::Activate => {
            let members = authorized.cluster().status().members;
            if member_id != NO_MEMBER && !members.contains_key(&member_id) {
                return Err(error::member_not_found());
            }
            let raised = api.service.lease_grant(context, lease_of(&alarm), LEASE_TTL_MS_MAX).await;
            api.alarm_gate.catch_up(context.deadline).await;
            match raised {
                Ok(_) | Err(ServiceError::Refused(Refusal::LeaseExists { .. })) => vec![alarm],
                Err(error) => return Err(error::from_service(error)),
            }
        }
        AlarmAction::Deactivate => {
            let cleared = api.service.lease_revoke(context, lease_of(&alarm)).await;
            api.alarm_gate.catch_up(context.deadline).await;
            match cleared {
                Ok(_) => vec![alarm],
                Err(ServiceError::Refused(Refusal::LeaseNotFound { .. })) => Vec::new(),
                Err(error) => return Err(error::from_service(error)),
            }
        }
    };
    Ok(AlarmResponse { header: Some(api.header()), alarms })
}

pub(crate) async fn defragment(
    api: &ApiState,
    context: &RequestContext,
    _request: DefragmentRequest,
) -> Result<DefragmentResponse, Status> {
    let authorized = api.authorize(context, "defragment", Access::Administer).await?;
    let reclaimed = authorized.log().reclaim_value_files().await;
    reclaimed.map_err(|error| {
        Status::internal(format!(
            "etcdserver: not all space was freed, and no data was lost: {error}"
        ))
    })?;
    // etcd sends no header here.
    Ok(DefragmentResponse { header: None })
}

pub(crate) async fn hash(
    api: &ApiState,
    context: &RequestContext,
    _request: HashRequest,
) -> Result<HashResponse, Status> {
    let authorized = api.authorize(context, "hash", Access::Administer).await?;
    check_data(&authorized)?;
    let (hash, revision) = authorized.store(|store| (store.hash(), store.revision()));
    let folded = hash
        .to_le_bytes()
        .as_chunks::<4>()
        .0
        .iter()
        .fold(0, |folded, part| folded ^ u32::from_le_bytes(*part));
    Ok(HashResponse { header: Some(api.header_at(revision)), hash: folded })
}

/// A damaged store still has a hash, by which its operator compares it; an empty one has none.
fn check_data(authorized: &Authorized<'_>) -> Result<(), Status> {
    match authorized.replica().check_local_read() {
        Err(missing @ RequestRejection::NoData) => Err(error::from_service(missing.into())),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) async fn hash_kv(
    api: &ApiState,
    context: &RequestContext,
    HashKvRequest { revision }: HashKvRequest,
) -> Result<HashKvResponse, Status> {
    let authorized = api.authorize(context, "hash_kv", Access::Administer).await?;
    check_data(&authorized)?;
    let revision = u64::try_from(revision).unwrap_or_default();
    let found = key_hash(&authorized, revision).await?;
    Ok(HashKvResponse {
        header: Some(api.header()),
        hash: found.hash,
        compact_revision: match found.compact_revision {
            // etcd's value for a store that was never compacted.
            0 => -1,
            revision => signed(revision),
        },
        hash_revision: signed(found.revision),
    })
}

pub(crate) async fn move_leader(
    api: &ApiState,
    context: &RequestContext,
    MoveLeaderRequest { target_id }: MoveLeaderRequest,
) -> Result<MoveLeaderResponse, Status> {
    let authorized = api.authorize(context, "transfer_leadership", Access::Administer).await?;
    if authorized.cluster().status().role != Role::Leader {
        return Err(error::not_leader());
    }
    match api.service.transfer_leadership(context, Some(target_id)).await {
        Ok(_) | Err(ServiceError::HandOver(HandOverError::AlreadyLeads { .. })) => {
            // etcd sends no header here.
            Ok(MoveLeaderResponse { header: None })
        }
        Err(error) => Err(error::from_service(error)),
    }
}

pub(crate) async fn downgrade(
    api: &ApiState,
    context: &RequestContext,
    DowngradeRequest { action, version }: DowngradeRequest,
) -> Result<DowngradeResponse, Status> {
    api.authorize(context, "downgrade", Access::Administer).await?;
    let numbers: Vec<&str> = version.split('.').collect();
    let is_version = (2..=3).contains(&numbers.len())
        && numbers.iter().all(|number| number.parse::<u32>().is_ok());
    Err(match DowngradeAction::try_from(action) {
        Ok(DowngradeAction::Cancel) => error::no_downgrade(),
        _ if !is_version => error::downgrade_version_format(),
        _ => error::downgrade_version_invalid(),
    })
}

fn unknown(what: &str, number: i32) -> Status {
    Status::invalid_argument(format!("etcdserver: there is no {what} {number} of an alarm"))
}

/// Formats an alarm as in etcd's status.
fn text(alarm: &AlarmMember) -> String {
    let member = match alarm.member_id {
        0 => String::new(),
        id => format!("memberID:{id} "),
    };
    format!("{member}alarm:{} ", alarm.alarm().as_str_name())
}

/// The etcd release whose API this node serves. Clients parse it as plain numbers, and enable
/// features accordingly.
pub const ETCD_VERSION: &str = "3.6.14";

/// The storage version of that release.
pub const STORAGE_VERSION: &str = "3.6.0";

/// The storage version of snapshots: the oldest one with everything that a snapshot contains. Newer
/// releases upgrade it, and older ones ignore what they do not know.
pub(crate) const SNAPSHOT_VERSION: &str = "3.5.0";
