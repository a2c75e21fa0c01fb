//! Errors with the status codes and texts of etcd.
//!
//! Clients recognise errors by their text, and fall back to the code for unknown texts. Errors that
//! etcd does not have get a text of our own, and the code that makes clients retry correctly.

use std::time::Duration;

use http::Response;
use mainstay_consensus::{ReadOnlyReason, RequestRejection};
use mainstay_kv::{AuthRefusal, QueryError, Refusal, limits::StoredLimit};
use mainstay_peer::message::{HandOverError, MembershipError};
use mainstay_service::{Denied, ServiceError, request_limits::BudgetExceeded};
use mainstay_world::whole_ms;
use tonic::{Code, Status, body::Body, metadata::MetadataValue};

macro_rules! errors {
    ($($(#[$comment:meta])* $name:ident = $code:ident $text:literal;)*) => {
        $($(#[$comment])* pub(crate) fn $name() -> Status {
            Status::new(Code::$code, concat!("etcdserver: ", $text))
        })*
    };
}

errors! {
    /// An empty key.
    key_empty = InvalidArgument "key is not provided";
    /// A put that keeps the value or lease of a missing key, or an operation without a kind.
    key_not_found = InvalidArgument "key not found";
    /// A put that both keeps the value and sets one.
    value_provided = InvalidArgument "value is provided";
    /// A put that both keeps the lease and sets one.
    lease_provided = InvalidArgument "lease is provided";
    /// A transaction with too many operations.
    too_many_operations = InvalidArgument "too many operations in txn request";
    /// A transaction that changes a key twice.
    duplicate_key = InvalidArgument "duplicate key given in txn request";
    /// An unknown sort order or target.
    invalid_sort_option = InvalidArgument "invalid sort option";
    /// A request over the limit.
    request_too_large = InvalidArgument "request is too large";
    /// A revision that was compacted.
    compacted = OutOfRange "mvcc: required revision has been compacted";
    /// A revision that does not exist yet.
    future_revision = OutOfRange "mvcc: required revision is a future revision";
    /// A lease with too long a time to live.
    ttl_too_large = OutOfRange "too large lease TTL";
    /// A lease that does not exist.
    lease_not_found = NotFound "requested lease not found";
    /// A lease id that is taken.
    lease_exists = FailedPrecondition "lease already exists";
    /// The store is at its quota.
    no_space = ResourceExhausted "mvcc: database space exceeded";
    /// A client has reported damaged data of a member.
    corrupt = DataLoss "corrupt cluster";
    /// A limit of this node is reached.
    too_many_requests = ResourceExhausted "too many requests";
    /// The limit on concurrent snapshots is reached.
    too_many_snapshots = ResourceExhausted
        "this node is sending as many snapshots as it may; ask another one, or later";
    /// There is no leader.
    no_leader = Unavailable "no leader";
    /// The node is stopping.
    server_stopped = Unavailable "server stopped";
    /// The deadline passed; a write may have taken effect.
    timed_out = Unavailable "request timed out";
    /// The node or the cluster is temporarily unable to serve the request.
    unhealthy = Unavailable "unhealthy cluster";
    /// The identity lacks a permission.
    permission_denied = PermissionDenied "permission denied";
    /// An unknown member.
    member_not_found = NotFound "member not found";
    /// Another node leads.
    not_leader = FailedPrecondition "not leader";
    /// A target that cannot become leader.
    bad_transferee = FailedPrecondition "bad leader transferee";
    /// Authentication is off.
    auth_not_enabled = FailedPrecondition "authentication is not enabled";
    /// There is no root user.
    root_user_missing = FailedPrecondition "root user does not exist";
    /// An unknown user.
    user_not_found = FailedPrecondition "user name not found";
    /// An unknown role.
    role_not_found = FailedPrecondition "role name not found";
    /// A user without a name.
    user_empty = InvalidArgument "user name is empty";
    /// A role without a name.
    role_empty = InvalidArgument "role name is empty";
    /// The user exists.
    user_exists = FailedPrecondition "user name already exists";
    /// The role exists.
    role_exists = FailedPrecondition "role name already exists";
    /// User root lacks its role.
    root_role_missing = FailedPrecondition "root user does not have root role";
    /// The user does not have the role.
    role_not_granted = FailedPrecondition "role is not granted to the user";
    /// The role does not have the permission.
    permission_not_granted = FailedPrecondition "permission is not granted to the role";
    /// A change that root must not make, or a permission for no keys.
    invalid_auth_management = InvalidArgument "invalid auth management";
    /// A wrong name or password.
    authentication_failed = InvalidArgument
        "authentication failed, invalid user ID or password";
    /// A token that is not valid; Go clients log in again.
    invalid_token = Unauthenticated "invalid auth token";
    /// The permissions changed meanwhile; Go clients log in again and retry.
    old_auth_revision = InvalidArgument "revision of auth store is old";
    /// A missing permission.
    permission_not_given = InvalidArgument "permission not given";
    /// The id belongs to a member.
    member_exists = FailedPrecondition "member ID already exist";
    /// The peer address belongs to a member.
    peer_urls_exist = FailedPrecondition "Peer URLs already exists";
    /// Invalid peer URLs.
    member_urls_invalid = InvalidArgument "given member URLs are invalid";
    /// The change would lose the quorum.
    not_enough_started = FailedPrecondition
        "re-configuration failed due to not enough started members";
    /// Only a learner can be promoted.
    not_a_learner = FailedPrecondition "can only promote a learner member";
    /// The learner has not caught up.
    learner_not_ready = FailedPrecondition
        "can only promote a learner member which is in sync with leader";
    /// There is no downgrade to cancel.
    no_downgrade = FailedPrecondition "no inflight downgrade job";
    /// A malformed version.
    downgrade_version_format = InvalidArgument "wrong downgrade target version format";
    /// An unsupported target of a downgrade.
    downgrade_version_invalid = InvalidArgument "invalid downgrade target version";
}

/// The client's deadline passed, with the text of Go's `context` package.
pub(crate) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// Converts the error of an operation.
pub(crate) fn from_service(error: ServiceError) -> Status {
    match error {
        ServiceError::Denied(denied) => from_denied(&denied),
        ServiceError::AuthDisabled => auth_not_enabled(),
        ServiceError::PasswordTooLong { .. } => {
            Status::invalid_argument(format!("etcdserver: {error}"))
        }
        ServiceError::Refused(refusal) | ServiceError::RefusedBefore(refusal) => {
            from_refusal(&refusal)
        }
        ServiceError::Query(error) => from_query_error(error),
        ServiceError::Overloaded { limit, retry_after, .. } => {
            explained(overloaded(limit.name(), retry_after), &error)
        }
        ServiceError::ResponseTooLarge { .. } => response_too_large(&error),
        ServiceError::RequestRejection(rejection) => from_not_taken(&rejection),
        ServiceError::OutcomeUnknown { .. } | ServiceError::ReadTimeout => timed_out(),
        // A code that clients do not retry.
        ServiceError::ResponseLost { .. } => Status::data_loss(format!("etcdserver: {error}")),
        ServiceError::ValueUnreadable(ref value) if value.lost_key.is_some() => {
            Status::data_loss(format!("etcdserver: {error}"))
        }
        ServiceError::SnapshotFailed(_) | ServiceError::ValueUnreadable(_) => {
            Status::unavailable(format!("etcdserver: {error}"))
        }
        ServiceError::HandOver(error) => from_hand_over(error),
        ServiceError::Membership(error) => from_membership(error),
    }
}

/// The error for a message that does not fit into the memory for request bodies.
pub(crate) fn from_budget(_exceeded: BudgetExceeded) -> Status {
    too_many_requests()
}

/// A limit is reached. The text has to be etcd's, so the limit and the time to retry are metadata.
fn overloaded(limit: &'static str, retry_after: Duration) -> Status {
    let after_ms = whole_ms(retry_after);
    let mut status = too_many_requests();
    let metadata = status.metadata_mut();
    metadata.insert("mainstay-limit", MetadataValue::from_static(limit));
    metadata.insert("retry-after", after_ms.div_ceil(1_000).into());
    metadata.insert("grpc-retry-pushback-ms", after_ms.into());
    status
}

/// Adds the whole reason as metadata, to a status whose text has to be etcd's.
fn explained(mut status: Status, why: &dyn std::fmt::Display) -> Status {
    let text: String =
        why.to_string().chars().map(|it| if matches!(it, ' '..='~') { it } else { '?' }).collect();
    status
        .metadata_mut()
        .insert("mainstay-detail", text.parse().expect("has only printable characters"));
    status
}

/// Converts the error of a request that was denied.
pub(crate) fn from_denied(denied: &Denied) -> Status {
    match denied {
        Denied::NoUser => user_empty(),
        Denied::InvalidToken => invalid_token(),
        Denied::WrongPassword => authentication_failed(),
        Denied::NotPermitted { .. } => permission_denied(),
        Denied::Outdated => old_auth_revision(),
        Denied::TooManyFailures { .. } | Denied::Busy => too_many_requests(),
        Denied::CutOff | Denied::UsersUnknown => unhealthy(),
    }
}

/// An error as the reason why a watch is refused for lack of permission: Go clients compare it with
/// the text of gRPC's error, and log in again if it is about the token.
pub(crate) fn as_cancel_reason(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

fn from_auth_refusal(refusal: &AuthRefusal) -> Status {
    match refusal {
        AuthRefusal::RevisionChanged => old_auth_revision(),
        AuthRefusal::RootUserMissing => root_user_missing(),
        AuthRefusal::RootRoleMissing => root_role_missing(),
        AuthRefusal::RootNeeded | AuthRefusal::RangeEmpty => invalid_auth_management(),
        AuthRefusal::UserNameEmpty => user_empty(),
        AuthRefusal::RoleNameEmpty => role_empty(),
        AuthRefusal::UserExists => user_exists(),
        AuthRefusal::UserNotFound => user_not_found(),
        AuthRefusal::RoleExists => role_exists(),
        AuthRefusal::RoleNotFound => role_not_found(),
        AuthRefusal::RoleNotGranted => role_not_granted(),
        AuthRefusal::PermissionNotGranted => permission_not_granted(),
        AuthRefusal::FormatTooOld { .. }
        | AuthRefusal::NameTooLong { .. }
        | AuthRefusal::NameReserved
        | AuthRefusal::RootIsUnlimited
        | AuthRefusal::LimitsNeedUpgrade { .. }
        | AuthRefusal::TooMany { .. } => {
            Status::failed_precondition(format!("etcdserver: {refusal}"))
        }
    }
}

fn from_refusal(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::KeyEmpty => key_empty(),
        Refusal::KeyTooLarge { .. } | Refusal::ValueTooLarge { .. } => request_too_large(),
        Refusal::KeyNotFound => key_not_found(),
        Refusal::TooManyOperations { .. } | Refusal::TooDeep { .. } => too_many_operations(),
        Refusal::DuplicateKey => duplicate_key(),
        Refusal::Query(error) => from_query_error(*error),
        Refusal::LeaseNotFound { .. } => lease_not_found(),
        Refusal::LeaseExists { .. } => lease_exists(),
        Refusal::LeaseTtlTooLarge { .. } => ttl_too_large(),
        Refusal::SpaceExceeded { .. } => no_space(),
        Refusal::TooManyLeases { .. } => too_many_requests(),
        Refusal::LimitReached(reached) => explained(
            match reached.limit {
                StoredLimit::RoleSpace(_) => no_space(),
                StoredLimit::RoleLeases(_) | StoredLimit::Share(_) => {
                    overloaded(reached.limit.name(), Duration::from_secs(1))
                }
            },
            refusal,
        ),
        Refusal::TooManyVisits { .. } => Status::invalid_argument(format!("etcdserver: {refusal}")),
        Refusal::AnswerTooLarge { .. } => response_too_large(refusal),
        Refusal::Auth(refusal) => from_auth_refusal(refusal),
        other => Status::failed_precondition(format!("etcdserver: {other}")),
    }
}

pub(crate) fn from_query_error(error: QueryError) -> Status {
    if matches!(error, QueryError::Compacted { .. }) { compacted() } else { future_revision() }
}

fn from_not_taken(rejection: &RequestRejection) -> Status {
    match rejection {
        RequestRejection::NoLeader => no_leader(),
        RequestRejection::Overloaded { retry_after } => overloaded("proposals", *retry_after),
        RequestRejection::TooLarge { .. } => request_too_large(),
        RequestRejection::ReadOnly { reason } => from_read_only(*reason),
        RequestRejection::Unencodable { .. } => Status::internal(rejection.to_string()),
        RequestRejection::NotReady | RequestRejection::NoData => unhealthy(),
        RequestRejection::ShuttingDown => server_stopped(),
        RequestRejection::Damaged(_) => Status::unavailable(format!("etcdserver: {rejection}")),
    }
}

fn from_membership(error: MembershipError) -> Status {
    match error {
        MembershipError::NoLeader => no_leader(),
        MembershipError::NotReady
        | MembershipError::NoQuorum
        | MembershipError::BreaksQuorum { .. } => unhealthy(),
        MembershipError::ShuttingDown => server_stopped(),
        MembershipError::Busy => too_many_requests(),
        MembershipError::UnknownMember { .. } | MembershipError::Removed { .. } => {
            member_not_found()
        }
        MembershipError::LastVoter { .. } => not_enough_started(),
        MembershipError::LearnerLags { .. } | MembershipError::Silent { .. } => learner_not_ready(),
        MembershipError::IdTaken { .. } => member_exists(),
        MembershipError::AddressTaken { .. } => peer_urls_exist(),
        MembershipError::OutcomeUnknown => timed_out(),
        other => Status::failed_precondition(format!("etcdserver: {other}")),
    }
}

fn from_hand_over(error: HandOverError) -> Status {
    match error {
        HandOverError::NoLeader => no_leader(),
        HandOverError::NotReady => unhealthy(),
        HandOverError::ShuttingDown => server_stopped(),
        HandOverError::UnknownMember { .. } | HandOverError::NotAVoter { .. } => bad_transferee(),
        HandOverError::OutcomeUnknown => timed_out(),
        other => Status::unavailable(format!("etcdserver: {other}")),
    }
}

/// A write in read-only mode. If the cause is temporary, the code is `Unavailable`, and clients
/// retry or use another node. If an operator has to act, it is another code, so that clients report
/// it.
fn from_read_only(reason: ReadOnlyReason) -> Status {
    match reason {
        ReadOnlyReason::NoQuorum => no_leader(),
        // Clients know the error for a full store, but none for a full disk.
        ReadOnlyReason::Quota | ReadOnlyReason::DiskReserve => no_space(),
        // An etcd exits when its disk fails, and clients use another node.
        ReadOnlyReason::StorageFailed => server_stopped(),
        ReadOnlyReason::Operator => from_refusal(&Refusal::ReadOnly),
        ReadOnlyReason::Import => from_refusal(&Refusal::Importing),
        ReadOnlyReason::DisasterRecovery | ReadOnlyReason::OldFormat => unhealthy(),
        ReadOnlyReason::Disputed => corrupt(),
    }
}

fn response_too_large(error: &dyn std::fmt::Display) -> Status {
    Status::resource_exhausted(format!("etcdserver: {error}"))
}

/// Errors of tonic about unreadable messages, with the texts of etcd's gRPC library.
pub(crate) fn from_tonic(status: Status) -> Status {
    let contains = |text| status.message().contains(text);
    match status.code() {
        Code::OutOfRange if contains("message length too large") => {
            Status::resource_exhausted("grpc: received message larger than max")
        }
        Code::ResourceExhausted if contains("while decompressing") => {
            Status::resource_exhausted("grpc: received message after decompression larger than max")
        }
        Code::Internal if contains("Error decompressing") => {
            Status::internal("grpc: failed to decompress the received message")
        }
        // The request's body failed: the client has reset the stream or lost its connection.
        Code::Unknown if std::error::Error::source(&status).is_some() => {
            Status::cancelled("context canceled")
        }
        _ => status,
    }
}

/// A response with an error.
pub(crate) fn response(status: &Status) -> Response<Body> {
    status.clone().into_http::<Body>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_goes_away_has_cancelled_its_call() {
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert_eq!(from_tonic(Status::from_error(Box::new(reset))).code(), Code::Cancelled);
        assert_eq!(from_tonic(Status::unknown("of a service")).code(), Code::Unknown);
    }

    #[test]
    fn every_read_only_reason_has_a_code_that_makes_clients_retry_correctly() {
        let converted = |error: ServiceError| {
            let status = from_service(error);
            (status.code(), status.message().to_owned())
        };
        let operator = format!("etcdserver: {}", Refusal::ReadOnly);
        for (reason, code, text) in [
            (ReadOnlyReason::NoQuorum, Code::Unavailable, "etcdserver: no leader"),
            (
                ReadOnlyReason::Quota,
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
            ),
            (
                ReadOnlyReason::DiskReserve,
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
            ),
            (ReadOnlyReason::StorageFailed, Code::Unavailable, "etcdserver: server stopped"),
            (ReadOnlyReason::Operator, Code::FailedPrecondition, &operator),
            (ReadOnlyReason::DisasterRecovery, Code::Unavailable, "etcdserver: unhealthy cluster"),
            (ReadOnlyReason::Disputed, Code::DataLoss, "etcdserver: corrupt cluster"),
        ] {
            let error = ServiceError::RequestRejection(RequestRejection::ReadOnly { reason });
            assert_eq!(converted(error), (code, text.to_owned()), "{reason:?}");
        }
        // The same reasons, as refusals of the store.
        let full = Refusal::SpaceExceeded { bytes: 2, quota_bytes: 1 };
        assert_eq!(converted(ServiceError::Refused(full)).0, Code::ResourceExhausted);
        assert_eq!(converted(Refusal::ReadOnly.into()), (Code::FailedPrecondition, operator));
    }

    #[test]
    fn temporary_errors_and_unknown_outcomes_have_the_code_unavailable() {
        for rejection in
            [RequestRejection::NoLeader, RequestRejection::NotReady, RequestRejection::ShuttingDown]
        {
            assert_eq!(from_not_taken(&rejection).code(), Code::Unavailable, "{rejection:?}");
        }
        for error in [ServiceError::ReadTimeout, ServiceError::OutcomeUnknown { why: "so" }] {
            let status = from_service(error);
            assert_eq!(status.code(), Code::Unavailable);
            assert_eq!(status.message(), "etcdserver: request timed out");
        }
    }
}
