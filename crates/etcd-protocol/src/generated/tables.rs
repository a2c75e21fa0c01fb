//! Generated from `proto/` by `scripts/generate-protocol.sh`; not to be edited.

use crate::schema::{Field, Kind, Message, Method};

/// All methods, grouped by service.
pub static METHODS: &[Method] = &[
    Method { path: "/etcdserverpb.KV/Range", input: &ETCDSERVERPB_RANGEREQUEST, output: &ETCDSERVERPB_RANGERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.KV/RangeStream", input: &ETCDSERVERPB_RANGEREQUEST, output: &ETCDSERVERPB_RANGESTREAMRESPONSE, client_streams: false, server_streams: true },
    Method { path: "/etcdserverpb.KV/Put", input: &ETCDSERVERPB_PUTREQUEST, output: &ETCDSERVERPB_PUTRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.KV/DeleteRange", input: &ETCDSERVERPB_DELETERANGEREQUEST, output: &ETCDSERVERPB_DELETERANGERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.KV/Txn", input: &ETCDSERVERPB_TXNREQUEST, output: &ETCDSERVERPB_TXNRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.KV/Compact", input: &ETCDSERVERPB_COMPACTIONREQUEST, output: &ETCDSERVERPB_COMPACTIONRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Watch/Watch", input: &ETCDSERVERPB_WATCHREQUEST, output: &ETCDSERVERPB_WATCHRESPONSE, client_streams: true, server_streams: true },
    Method { path: "/etcdserverpb.Lease/LeaseGrant", input: &ETCDSERVERPB_LEASEGRANTREQUEST, output: &ETCDSERVERPB_LEASEGRANTRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Lease/LeaseRevoke", input: &ETCDSERVERPB_LEASEREVOKEREQUEST, output: &ETCDSERVERPB_LEASEREVOKERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Lease/LeaseKeepAlive", input: &ETCDSERVERPB_LEASEKEEPALIVEREQUEST, output: &ETCDSERVERPB_LEASEKEEPALIVERESPONSE, client_streams: true, server_streams: true },
    Method { path: "/etcdserverpb.Lease/LeaseTimeToLive", input: &ETCDSERVERPB_LEASETIMETOLIVEREQUEST, output: &ETCDSERVERPB_LEASETIMETOLIVERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Lease/LeaseLeases", input: &ETCDSERVERPB_LEASELEASESREQUEST, output: &ETCDSERVERPB_LEASELEASESRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Cluster/MemberAdd", input: &ETCDSERVERPB_MEMBERADDREQUEST, output: &ETCDSERVERPB_MEMBERADDRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Cluster/MemberRemove", input: &ETCDSERVERPB_MEMBERREMOVEREQUEST, output: &ETCDSERVERPB_MEMBERREMOVERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Cluster/MemberUpdate", input: &ETCDSERVERPB_MEMBERUPDATEREQUEST, output: &ETCDSERVERPB_MEMBERUPDATERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Cluster/MemberList", input: &ETCDSERVERPB_MEMBERLISTREQUEST, output: &ETCDSERVERPB_MEMBERLISTRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Cluster/MemberPromote", input: &ETCDSERVERPB_MEMBERPROMOTEREQUEST, output: &ETCDSERVERPB_MEMBERPROMOTERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/Alarm", input: &ETCDSERVERPB_ALARMREQUEST, output: &ETCDSERVERPB_ALARMRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/Status", input: &ETCDSERVERPB_STATUSREQUEST, output: &ETCDSERVERPB_STATUSRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/Defragment", input: &ETCDSERVERPB_DEFRAGMENTREQUEST, output: &ETCDSERVERPB_DEFRAGMENTRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/Hash", input: &ETCDSERVERPB_HASHREQUEST, output: &ETCDSERVERPB_HASHRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/HashKV", input: &ETCDSERVERPB_HASHKVREQUEST, output: &ETCDSERVERPB_HASHKVRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/Snapshot", input: &ETCDSERVERPB_SNAPSHOTREQUEST, output: &ETCDSERVERPB_SNAPSHOTRESPONSE, client_streams: false, server_streams: true },
    Method { path: "/etcdserverpb.Maintenance/MoveLeader", input: &ETCDSERVERPB_MOVELEADERREQUEST, output: &ETCDSERVERPB_MOVELEADERRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Maintenance/Downgrade", input: &ETCDSERVERPB_DOWNGRADEREQUEST, output: &ETCDSERVERPB_DOWNGRADERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/AuthEnable", input: &ETCDSERVERPB_AUTHENABLEREQUEST, output: &ETCDSERVERPB_AUTHENABLERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/AuthDisable", input: &ETCDSERVERPB_AUTHDISABLEREQUEST, output: &ETCDSERVERPB_AUTHDISABLERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/AuthStatus", input: &ETCDSERVERPB_AUTHSTATUSREQUEST, output: &ETCDSERVERPB_AUTHSTATUSRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/Authenticate", input: &ETCDSERVERPB_AUTHENTICATEREQUEST, output: &ETCDSERVERPB_AUTHENTICATERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserAdd", input: &ETCDSERVERPB_AUTHUSERADDREQUEST, output: &ETCDSERVERPB_AUTHUSERADDRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserGet", input: &ETCDSERVERPB_AUTHUSERGETREQUEST, output: &ETCDSERVERPB_AUTHUSERGETRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserList", input: &ETCDSERVERPB_AUTHUSERLISTREQUEST, output: &ETCDSERVERPB_AUTHUSERLISTRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserDelete", input: &ETCDSERVERPB_AUTHUSERDELETEREQUEST, output: &ETCDSERVERPB_AUTHUSERDELETERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserChangePassword", input: &ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST, output: &ETCDSERVERPB_AUTHUSERCHANGEPASSWORDRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserGrantRole", input: &ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST, output: &ETCDSERVERPB_AUTHUSERGRANTROLERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/UserRevokeRole", input: &ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST, output: &ETCDSERVERPB_AUTHUSERREVOKEROLERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/RoleAdd", input: &ETCDSERVERPB_AUTHROLEADDREQUEST, output: &ETCDSERVERPB_AUTHROLEADDRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/RoleGet", input: &ETCDSERVERPB_AUTHROLEGETREQUEST, output: &ETCDSERVERPB_AUTHROLEGETRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/RoleList", input: &ETCDSERVERPB_AUTHROLELISTREQUEST, output: &ETCDSERVERPB_AUTHROLELISTRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/RoleDelete", input: &ETCDSERVERPB_AUTHROLEDELETEREQUEST, output: &ETCDSERVERPB_AUTHROLEDELETERESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/RoleGrantPermission", input: &ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST, output: &ETCDSERVERPB_AUTHROLEGRANTPERMISSIONRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/etcdserverpb.Auth/RoleRevokePermission", input: &ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST, output: &ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/v3lockpb.Lock/Lock", input: &V3LOCKPB_LOCKREQUEST, output: &V3LOCKPB_LOCKRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/v3lockpb.Lock/Unlock", input: &V3LOCKPB_UNLOCKREQUEST, output: &V3LOCKPB_UNLOCKRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/v3electionpb.Election/Campaign", input: &V3ELECTIONPB_CAMPAIGNREQUEST, output: &V3ELECTIONPB_CAMPAIGNRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/v3electionpb.Election/Proclaim", input: &V3ELECTIONPB_PROCLAIMREQUEST, output: &V3ELECTIONPB_PROCLAIMRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/v3electionpb.Election/Leader", input: &V3ELECTIONPB_LEADERREQUEST, output: &V3ELECTIONPB_LEADERRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/v3electionpb.Election/Observe", input: &V3ELECTIONPB_LEADERREQUEST, output: &V3ELECTIONPB_LEADERRESPONSE, client_streams: false, server_streams: true },
    Method { path: "/v3electionpb.Election/Resign", input: &V3ELECTIONPB_RESIGNREQUEST, output: &V3ELECTIONPB_RESIGNRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/grpc.health.v1.Health/Check", input: &GRPC_HEALTH_V1_HEALTHCHECKREQUEST, output: &GRPC_HEALTH_V1_HEALTHCHECKRESPONSE, client_streams: false, server_streams: false },
    Method { path: "/grpc.health.v1.Health/Watch", input: &GRPC_HEALTH_V1_HEALTHCHECKREQUEST, output: &GRPC_HEALTH_V1_HEALTHCHECKRESPONSE, client_streams: false, server_streams: true },
    Method { path: "/grpc.health.v1.Health/List", input: &GRPC_HEALTH_V1_HEALTHLISTREQUEST, output: &GRPC_HEALTH_V1_HEALTHLISTRESPONSE, client_streams: false, server_streams: false },
];
static ETCDSERVERPB_RESPONSEHEADER: Message = Message(&[
    Field { number: 1, name: "cluster_id", json_name: "clusterId", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 2, name: "member_id", json_name: "memberId", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "raft_term", json_name: "raftTerm", kind: Kind::Uint64, repeated: false, oneof: None },
]);
static MVCCPB_KEYVALUE: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "create_revision", json_name: "createRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 5, name: "value", json_name: "value", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 6, name: "lease", json_name: "lease", kind: Kind::Int64, repeated: false, oneof: None },
]);
static MVCCPB_EVENT: Message = Message(&[
    Field { number: 1, name: "type", json_name: "type", kind: Kind::Enum(MVCCPB_EVENT_EVENTTYPE), repeated: false, oneof: None },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB_KEYVALUE), repeated: false, oneof: None },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB_KEYVALUE), repeated: false, oneof: None },
]);
static ETCDSERVERPB_RANGEREQUEST: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "limit", json_name: "limit", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "revision", json_name: "revision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 5, name: "sort_order", json_name: "sortOrder", kind: Kind::Enum(ETCDSERVERPB_RANGEREQUEST_SORTORDER), repeated: false, oneof: None },
    Field { number: 6, name: "sort_target", json_name: "sortTarget", kind: Kind::Enum(ETCDSERVERPB_RANGEREQUEST_SORTTARGET), repeated: false, oneof: None },
    Field { number: 7, name: "serializable", json_name: "serializable", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 8, name: "keys_only", json_name: "keysOnly", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 9, name: "count_only", json_name: "countOnly", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 10, name: "min_mod_revision", json_name: "minModRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 11, name: "max_mod_revision", json_name: "maxModRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 12, name: "min_create_revision", json_name: "minCreateRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 13, name: "max_create_revision", json_name: "maxCreateRevision", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_RANGERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "kvs", json_name: "kvs", kind: Kind::Message(&MVCCPB_KEYVALUE), repeated: true, oneof: None },
    Field { number: 3, name: "more", json_name: "more", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 4, name: "count", json_name: "count", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_RANGESTREAMRESPONSE: Message = Message(&[
    Field { number: 1, name: "range_response", json_name: "rangeResponse", kind: Kind::Message(&ETCDSERVERPB_RANGERESPONSE), repeated: false, oneof: None },
]);
static ETCDSERVERPB_PUTREQUEST: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "lease", json_name: "lease", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 5, name: "ignore_value", json_name: "ignoreValue", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 6, name: "ignore_lease", json_name: "ignoreLease", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_PUTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB_KEYVALUE), repeated: false, oneof: None },
]);
static ETCDSERVERPB_DELETERANGEREQUEST: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_DELETERANGERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "deleted", json_name: "deleted", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "prev_kvs", json_name: "prevKvs", kind: Kind::Message(&MVCCPB_KEYVALUE), repeated: true, oneof: None },
]);
static ETCDSERVERPB_REQUESTOP: Message = Message(&[
    Field { number: 1, name: "request_range", json_name: "requestRange", kind: Kind::Message(&ETCDSERVERPB_RANGEREQUEST), repeated: false, oneof: Some("request") },
    Field { number: 2, name: "request_put", json_name: "requestPut", kind: Kind::Message(&ETCDSERVERPB_PUTREQUEST), repeated: false, oneof: Some("request") },
    Field { number: 3, name: "request_delete_range", json_name: "requestDeleteRange", kind: Kind::Message(&ETCDSERVERPB_DELETERANGEREQUEST), repeated: false, oneof: Some("request") },
    Field { number: 4, name: "request_txn", json_name: "requestTxn", kind: Kind::Message(&ETCDSERVERPB_TXNREQUEST), repeated: false, oneof: Some("request") },
]);
static ETCDSERVERPB_RESPONSEOP: Message = Message(&[
    Field { number: 1, name: "response_range", json_name: "responseRange", kind: Kind::Message(&ETCDSERVERPB_RANGERESPONSE), repeated: false, oneof: Some("response") },
    Field { number: 2, name: "response_put", json_name: "responsePut", kind: Kind::Message(&ETCDSERVERPB_PUTRESPONSE), repeated: false, oneof: Some("response") },
    Field { number: 3, name: "response_delete_range", json_name: "responseDeleteRange", kind: Kind::Message(&ETCDSERVERPB_DELETERANGERESPONSE), repeated: false, oneof: Some("response") },
    Field { number: 4, name: "response_txn", json_name: "responseTxn", kind: Kind::Message(&ETCDSERVERPB_TXNRESPONSE), repeated: false, oneof: Some("response") },
]);
static ETCDSERVERPB_COMPARE: Message = Message(&[
    Field { number: 1, name: "result", json_name: "result", kind: Kind::Enum(ETCDSERVERPB_COMPARE_COMPARERESULT), repeated: false, oneof: None },
    Field { number: 2, name: "target", json_name: "target", kind: Kind::Enum(ETCDSERVERPB_COMPARE_COMPARETARGET), repeated: false, oneof: None },
    Field { number: 3, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Int64, repeated: false, oneof: Some("target_union") },
    Field { number: 5, name: "create_revision", json_name: "createRevision", kind: Kind::Int64, repeated: false, oneof: Some("target_union") },
    Field { number: 6, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, repeated: false, oneof: Some("target_union") },
    Field { number: 7, name: "value", json_name: "value", kind: Kind::Bytes, repeated: false, oneof: Some("target_union") },
    Field { number: 8, name: "lease", json_name: "lease", kind: Kind::Int64, repeated: false, oneof: Some("target_union") },
    Field { number: 64, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static ETCDSERVERPB_TXNREQUEST: Message = Message(&[
    Field { number: 1, name: "compare", json_name: "compare", kind: Kind::Message(&ETCDSERVERPB_COMPARE), repeated: true, oneof: None },
    Field { number: 2, name: "success", json_name: "success", kind: Kind::Message(&ETCDSERVERPB_REQUESTOP), repeated: true, oneof: None },
    Field { number: 3, name: "failure", json_name: "failure", kind: Kind::Message(&ETCDSERVERPB_REQUESTOP), repeated: true, oneof: None },
]);
static ETCDSERVERPB_TXNRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "succeeded", json_name: "succeeded", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 3, name: "responses", json_name: "responses", kind: Kind::Message(&ETCDSERVERPB_RESPONSEOP), repeated: true, oneof: None },
]);
static ETCDSERVERPB_COMPACTIONREQUEST: Message = Message(&[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 2, name: "physical", json_name: "physical", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_COMPACTIONRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_WATCHREQUEST: Message = Message(&[
    Field { number: 1, name: "create_request", json_name: "createRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHCREATEREQUEST), repeated: false, oneof: Some("request_union") },
    Field { number: 2, name: "cancel_request", json_name: "cancelRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHCANCELREQUEST), repeated: false, oneof: Some("request_union") },
    Field { number: 3, name: "progress_request", json_name: "progressRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHPROGRESSREQUEST), repeated: false, oneof: Some("request_union") },
]);
static ETCDSERVERPB_WATCHCREATEREQUEST: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "start_revision", json_name: "startRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "progress_notify", json_name: "progressNotify", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 5, name: "filters", json_name: "filters", kind: Kind::Enum(ETCDSERVERPB_WATCHCREATEREQUEST_FILTERTYPE), repeated: true, oneof: None },
    Field { number: 6, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 7, name: "watch_id", json_name: "watchId", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 8, name: "fragment", json_name: "fragment", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_WATCHCANCELREQUEST: Message = Message(&[
    Field { number: 1, name: "watch_id", json_name: "watchId", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_WATCHPROGRESSREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_WATCHRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "watch_id", json_name: "watchId", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "created", json_name: "created", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 4, name: "canceled", json_name: "canceled", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 5, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 6, name: "cancel_reason", json_name: "cancelReason", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 7, name: "fragment", json_name: "fragment", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 11, name: "events", json_name: "events", kind: Kind::Message(&MVCCPB_EVENT), repeated: true, oneof: None },
]);
static ETCDSERVERPB_LEASEGRANTREQUEST: Message = Message(&[
    Field { number: 1, name: "TTL", json_name: "TTL", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASEGRANTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "error", json_name: "error", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASEREVOKEREQUEST: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASEREVOKERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASEKEEPALIVEREQUEST: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASEKEEPALIVERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASETIMETOLIVEREQUEST: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 2, name: "keys", json_name: "keys", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASETIMETOLIVERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "grantedTTL", json_name: "grantedTTL", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 5, name: "keys", json_name: "keys", kind: Kind::Bytes, repeated: true, oneof: None },
]);
static ETCDSERVERPB_LEASELEASESREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_LEASESTATUS: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_LEASELEASESRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "leases", json_name: "leases", kind: Kind::Message(&ETCDSERVERPB_LEASESTATUS), repeated: true, oneof: None },
]);
static ETCDSERVERPB_MEMBER: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 3, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, repeated: true, oneof: None },
    Field { number: 4, name: "clientURLs", json_name: "clientURLs", kind: Kind::String, repeated: true, oneof: None },
    Field { number: 5, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MEMBERADDREQUEST: Message = Message(&[
    Field { number: 1, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, repeated: true, oneof: None },
    Field { number: 2, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MEMBERADDRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "member", json_name: "member", kind: Kind::Message(&ETCDSERVERPB_MEMBER), repeated: false, oneof: None },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), repeated: true, oneof: None },
]);
static ETCDSERVERPB_MEMBERREMOVEREQUEST: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MEMBERREMOVERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), repeated: true, oneof: None },
]);
static ETCDSERVERPB_MEMBERUPDATEREQUEST: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 2, name: "peerURLs", json_name: "peerURLs", kind: Kind::String, repeated: true, oneof: None },
]);
static ETCDSERVERPB_MEMBERUPDATERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), repeated: true, oneof: None },
]);
static ETCDSERVERPB_MEMBERLISTREQUEST: Message = Message(&[
    Field { number: 1, name: "linearizable", json_name: "linearizable", kind: Kind::Bool, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MEMBERLISTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), repeated: true, oneof: None },
]);
static ETCDSERVERPB_MEMBERPROMOTEREQUEST: Message = Message(&[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MEMBERPROMOTERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), repeated: true, oneof: None },
]);
static ETCDSERVERPB_ALARMREQUEST: Message = Message(&[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(ETCDSERVERPB_ALARMREQUEST_ALARMACTION), repeated: false, oneof: None },
    Field { number: 2, name: "memberID", json_name: "memberID", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 3, name: "alarm", json_name: "alarm", kind: Kind::Enum(ETCDSERVERPB_ALARMTYPE), repeated: false, oneof: None },
]);
static ETCDSERVERPB_ALARMMEMBER: Message = Message(&[
    Field { number: 1, name: "memberID", json_name: "memberID", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 2, name: "alarm", json_name: "alarm", kind: Kind::Enum(ETCDSERVERPB_ALARMTYPE), repeated: false, oneof: None },
]);
static ETCDSERVERPB_ALARMRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "alarms", json_name: "alarms", kind: Kind::Message(&ETCDSERVERPB_ALARMMEMBER), repeated: true, oneof: None },
]);
static ETCDSERVERPB_STATUSREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_STATUSRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 3, name: "dbSize", json_name: "dbSize", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "leader", json_name: "leader", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 5, name: "raftIndex", json_name: "raftIndex", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 6, name: "raftTerm", json_name: "raftTerm", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 7, name: "raftAppliedIndex", json_name: "raftAppliedIndex", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 8, name: "errors", json_name: "errors", kind: Kind::String, repeated: true, oneof: None },
    Field { number: 9, name: "dbSizeInUse", json_name: "dbSizeInUse", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 10, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 11, name: "storageVersion", json_name: "storageVersion", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 12, name: "dbSizeQuota", json_name: "dbSizeQuota", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 13, name: "downgradeInfo", json_name: "downgradeInfo", kind: Kind::Message(&ETCDSERVERPB_DOWNGRADEINFO), repeated: false, oneof: None },
]);
static ETCDSERVERPB_DOWNGRADEINFO: Message = Message(&[
    Field { number: 1, name: "enabled", json_name: "enabled", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 2, name: "targetVersion", json_name: "targetVersion", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_DEFRAGMENTREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_DEFRAGMENTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_HASHREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_HASHRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Uint32, repeated: false, oneof: None },
]);
static ETCDSERVERPB_HASHKVREQUEST: Message = Message(&[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_HASHKVRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Uint32, repeated: false, oneof: None },
    Field { number: 3, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "hash_revision", json_name: "hashRevision", kind: Kind::Int64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_SNAPSHOTREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_SNAPSHOTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "remaining_bytes", json_name: "remainingBytes", kind: Kind::Uint64, repeated: false, oneof: None },
    Field { number: 3, name: "blob", json_name: "blob", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MOVELEADERREQUEST: Message = Message(&[
    Field { number: 1, name: "targetID", json_name: "targetID", kind: Kind::Uint64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_MOVELEADERRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_DOWNGRADEREQUEST: Message = Message(&[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(ETCDSERVERPB_DOWNGRADEREQUEST_DOWNGRADEACTION), repeated: false, oneof: None },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_DOWNGRADERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::String, repeated: false, oneof: None },
]);
static AUTHPB_USERADDOPTIONS: Message = Message(&[
    Field { number: 1, name: "no_password", json_name: "noPassword", kind: Kind::Bool, repeated: false, oneof: None },
]);
static AUTHPB_PERMISSION: Message = Message(&[
    Field { number: 1, name: "permType", json_name: "permType", kind: Kind::Enum(AUTHPB_PERMISSION_TYPE), repeated: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHENABLEREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_AUTHENABLERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHDISABLEREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_AUTHDISABLERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHSTATUSREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_AUTHSTATUSRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "enabled", json_name: "enabled", kind: Kind::Bool, repeated: false, oneof: None },
    Field { number: 3, name: "authRevision", json_name: "authRevision", kind: Kind::Uint64, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHENTICATEREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHENTICATERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "token", json_name: "token", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERADDREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 3, name: "options", json_name: "options", kind: Kind::Message(&AUTHPB_USERADDOPTIONS), repeated: false, oneof: None },
    Field { number: 4, name: "hashedPassword", json_name: "hashedPassword", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERADDRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERGETREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERGETRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::String, repeated: true, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERLISTREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_AUTHUSERLISTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "users", json_name: "users", kind: Kind::String, repeated: true, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERDELETEREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERDELETERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 3, name: "hashedPassword", json_name: "hashedPassword", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERCHANGEPASSWORDRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST: Message = Message(&[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERGRANTROLERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHUSERREVOKEROLERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEADDREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEADDRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEGETREQUEST: Message = Message(&[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEGETRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB_PERMISSION), repeated: true, oneof: None },
]);
static ETCDSERVERPB_AUTHROLELISTREQUEST: Message = Message(&[
]);
static ETCDSERVERPB_AUTHROLELISTRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::String, repeated: true, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEDELETEREQUEST: Message = Message(&[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEDELETERESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB_PERMISSION), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEGRANTPERMISSIONRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST: Message = Message(&[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static V3LOCKPB_LOCKREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Int64, repeated: false, oneof: None },
]);
static V3LOCKPB_LOCKRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static V3LOCKPB_UNLOCKREQUEST: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static V3LOCKPB_UNLOCKRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static V3ELECTIONPB_CAMPAIGNREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 3, name: "value", json_name: "value", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static V3ELECTIONPB_CAMPAIGNRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), repeated: false, oneof: None },
]);
static V3ELECTIONPB_LEADERKEY: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, repeated: false, oneof: None },
    Field { number: 3, name: "rev", json_name: "rev", kind: Kind::Int64, repeated: false, oneof: None },
    Field { number: 4, name: "lease", json_name: "lease", kind: Kind::Int64, repeated: false, oneof: None },
]);
static V3ELECTIONPB_LEADERREQUEST: Message = Message(&[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static V3ELECTIONPB_LEADERRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB_KEYVALUE), repeated: false, oneof: None },
]);
static V3ELECTIONPB_RESIGNREQUEST: Message = Message(&[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), repeated: false, oneof: None },
]);
static V3ELECTIONPB_RESIGNRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static V3ELECTIONPB_PROCLAIMREQUEST: Message = Message(&[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), repeated: false, oneof: None },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, repeated: false, oneof: None },
]);
static V3ELECTIONPB_PROCLAIMRESPONSE: Message = Message(&[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), repeated: false, oneof: None },
]);
static GRPC_HEALTH_V1_HEALTHCHECKREQUEST: Message = Message(&[
    Field { number: 1, name: "service", json_name: "service", kind: Kind::String, repeated: false, oneof: None },
]);
static GRPC_HEALTH_V1_HEALTHCHECKRESPONSE: Message = Message(&[
    Field { number: 1, name: "status", json_name: "status", kind: Kind::Enum(GRPC_HEALTH_V1_HEALTHCHECKRESPONSE_SERVINGSTATUS), repeated: false, oneof: None },
]);
static GRPC_HEALTH_V1_HEALTHLISTREQUEST: Message = Message(&[
]);
static GRPC_HEALTH_V1_HEALTHLISTRESPONSE: Message = Message(&[
    Field { number: 1, name: "statuses", json_name: "statuses", kind: Kind::Message(&GRPC_HEALTH_V1_HEALTHLISTRESPONSE_STATUSESENTRY), repeated: true, oneof: None },
]);
static GRPC_HEALTH_V1_HEALTHLISTRESPONSE_STATUSESENTRY: Message = Message(&[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::String, repeated: false, oneof: None },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Message(&GRPC_HEALTH_V1_HEALTHCHECKRESPONSE), repeated: false, oneof: None },
]);
const MVCCPB_EVENT_EVENTTYPE: &[(&str, i32)] = &[("PUT", 0), ("DELETE", 1)];
const ETCDSERVERPB_RANGEREQUEST_SORTORDER: &[(&str, i32)] = &[("NONE", 0), ("ASCEND", 1), ("DESCEND", 2)];
const ETCDSERVERPB_RANGEREQUEST_SORTTARGET: &[(&str, i32)] = &[("KEY", 0), ("VERSION", 1), ("CREATE", 2), ("MOD", 3), ("VALUE", 4)];
const ETCDSERVERPB_COMPARE_COMPARERESULT: &[(&str, i32)] = &[("EQUAL", 0), ("GREATER", 1), ("LESS", 2), ("NOT_EQUAL", 3)];
const ETCDSERVERPB_COMPARE_COMPARETARGET: &[(&str, i32)] = &[("VERSION", 0), ("CREATE", 1), ("MOD", 2), ("VALUE", 3), ("LEASE", 4)];
const ETCDSERVERPB_WATCHCREATEREQUEST_FILTERTYPE: &[(&str, i32)] = &[("NOPUT", 0), ("NODELETE", 1)];
const ETCDSERVERPB_ALARMREQUEST_ALARMACTION: &[(&str, i32)] = &[("GET", 0), ("ACTIVATE", 1), ("DEACTIVATE", 2)];
const ETCDSERVERPB_DOWNGRADEREQUEST_DOWNGRADEACTION: &[(&str, i32)] = &[("VALIDATE", 0), ("ENABLE", 1), ("CANCEL", 2)];
const ETCDSERVERPB_ALARMTYPE: &[(&str, i32)] = &[("NONE", 0), ("NOSPACE", 1), ("CORRUPT", 2)];
const AUTHPB_PERMISSION_TYPE: &[(&str, i32)] = &[("READ", 0), ("WRITE", 1), ("READWRITE", 2)];
const GRPC_HEALTH_V1_HEALTHCHECKRESPONSE_SERVINGSTATUS: &[(&str, i32)] = &[("UNKNOWN", 0), ("SERVING", 1), ("NOT_SERVING", 2), ("SERVICE_UNKNOWN", 3)];
