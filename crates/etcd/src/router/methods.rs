//! The handler of every gRPC method.

use crate::{
    grpc::{GrpcHandler, decode, encoded, frames::framed, large_response::UnaryResponse},
    services::{
        auth, cluster, election, health,
        kv::{self, range_stream},
        lease, lock, maintenance, watch,
    },
};

/// Adapts an `async fn(api, &context, Request) -> Result<Response, Status>`.
macro_rules! unary {
    ($function:path) => {
        GrpcHandler::Unary(|api, context, message| {
            Box::pin(async move {
                framed(&$function(api, &context, decode(message)?).await?).map(UnaryResponse::Whole)
            })
        })
    };
}

/// Adapts an `async fn(api, &context, Request) -> Result<UnaryResponse, Status>`.
macro_rules! unary_of_any_size {
    ($function:path) => {
        GrpcHandler::Unary(|api, context, message| {
            Box::pin(async move { $function(api, &context, decode(message)?).await })
        })
    };
}

/// Adapts an `async fn(api, context, Request) -> Result<ResponseStream<Response>, Status>`.
macro_rules! server_stream {
    ($function:path) => {
        GrpcHandler::ServerStream(|api, context, message| {
            Box::pin(async move { $function(api, context, decode(message)?).await.map(encoded) })
        })
    };
}

/// The handler of the method at `path`.
pub(crate) fn handler(path: &str) -> Option<GrpcHandler> {
    Some(match path {
        "/etcdserverpb.KV/Range" => unary_of_any_size!(kv::range),
        "/etcdserverpb.KV/Put" => unary!(kv::put),
        "/etcdserverpb.KV/DeleteRange" => unary_of_any_size!(kv::delete_range),
        "/etcdserverpb.KV/Txn" => unary_of_any_size!(kv::txn),
        "/etcdserverpb.KV/RangeStream" => server_stream!(range_stream::stream),
        "/etcdserverpb.KV/Compact" => unary!(kv::compact),
        "/etcdserverpb.Watch/Watch" => GrpcHandler::BothStreams(watch::watch),
        "/etcdserverpb.Lease/LeaseGrant" => unary!(lease::grant),
        "/etcdserverpb.Lease/LeaseRevoke" => unary!(lease::revoke),
        "/etcdserverpb.Lease/LeaseKeepAlive" => GrpcHandler::BothStreams(lease::keep_alive),
        "/etcdserverpb.Lease/LeaseTimeToLive" => unary!(lease::time_to_live),
        "/etcdserverpb.Lease/LeaseLeases" => unary!(lease::leases),
        "/etcdserverpb.Cluster/MemberList" => unary!(cluster::member_list),
        "/etcdserverpb.Cluster/MemberAdd" => unary!(cluster::member_add),
        "/etcdserverpb.Cluster/MemberRemove" => unary!(cluster::member_remove),
        "/etcdserverpb.Cluster/MemberUpdate" => unary!(cluster::member_update),
        "/etcdserverpb.Cluster/MemberPromote" => unary!(cluster::member_promote),
        "/etcdserverpb.Maintenance/Status" => unary!(maintenance::status),
        "/etcdserverpb.Maintenance/Alarm" => unary!(maintenance::alarm),
        "/etcdserverpb.Maintenance/Defragment" => unary!(maintenance::defragment),
        "/etcdserverpb.Maintenance/Hash" => unary!(maintenance::hash),
        "/etcdserverpb.Maintenance/HashKV" => unary!(maintenance::hash_kv),
        "/etcdserverpb.Maintenance/Snapshot" => server_stream!(maintenance::snapshot::stream),
        "/etcdserverpb.Maintenance/MoveLeader" => unary!(maintenance::move_leader),
        "/etcdserverpb.Maintenance/Downgrade" => unary!(maintenance::downgrade),
        "/etcdserverpb.Auth/AuthEnable" => unary!(auth::enable),
        "/etcdserverpb.Auth/AuthDisable" => unary!(auth::disable),
        "/etcdserverpb.Auth/AuthStatus" => unary!(auth::status),
        "/etcdserverpb.Auth/Authenticate" => unary!(auth::authenticate),
        "/etcdserverpb.Auth/UserAdd" => unary!(auth::user_add),
        "/etcdserverpb.Auth/UserGet" => unary!(auth::user_get),
        "/etcdserverpb.Auth/UserList" => unary!(auth::user_list),
        "/etcdserverpb.Auth/UserDelete" => unary!(auth::user_delete),
        "/etcdserverpb.Auth/UserChangePassword" => unary!(auth::user_change_password),
        "/etcdserverpb.Auth/UserGrantRole" => unary!(auth::user_grant_role),
        "/etcdserverpb.Auth/UserRevokeRole" => unary!(auth::user_revoke_role),
        "/etcdserverpb.Auth/RoleAdd" => unary!(auth::role_add),
        "/etcdserverpb.Auth/RoleGet" => unary!(auth::role_get),
        "/etcdserverpb.Auth/RoleList" => unary!(auth::role_list),
        "/etcdserverpb.Auth/RoleDelete" => unary!(auth::role_delete),
        "/etcdserverpb.Auth/RoleGrantPermission" => unary!(auth::role_grant_permission),
        "/etcdserverpb.Auth/RoleRevokePermission" => unary!(auth::role_revoke_permission),
        "/v3lockpb.Lock/Lock" => unary!(lock::lock),
        "/v3lockpb.Lock/Unlock" => unary!(lock::unlock),
        "/v3electionpb.Election/Campaign" => unary!(election::campaign),
        "/v3electionpb.Election/Proclaim" => unary!(election::proclaim),
        "/v3electionpb.Election/Leader" => unary!(election::leader),
        "/v3electionpb.Election/Observe" => server_stream!(election::observe),
        "/v3electionpb.Election/Resign" => unary!(election::resign),
        "/grpc.health.v1.Health/Check" => unary!(health::check),
        "/grpc.health.v1.Health/List" => unary!(health::list),
        "/grpc.health.v1.Health/Watch" => server_stream!(health::watch),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use mainstay_etcd_protocol::schema::METHODS;

    use super::*;

    #[test]
    fn every_method_of_the_protocol_has_a_handler_of_its_kind() {
        for method in METHODS.iter() {
            let streams = handler(method.path).map(|handler| match handler {
                GrpcHandler::Unary(_) => (false, false),
                GrpcHandler::ServerStream(_) => (false, true),
                GrpcHandler::BothStreams(_) => (true, true),
            });
            let wanted = (method.client_streams, method.server_streams);
            assert_eq!(streams, Some(wanted), "{}", method.path);
        }
    }
}
