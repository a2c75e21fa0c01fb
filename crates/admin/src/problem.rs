//! Errors as RFC 9457 problem documents.
//!
//! This module assigns the status and code of every error; `docs/programs/http.md` lists the common ones.
//! Each document says whether the request took effect, and when a retry can succeed.

pub(crate) mod lock;

use std::time::Duration;

use http::{HeaderValue, Method, StatusCode};
use mainstay_api::{ErrorCode, TookEffect, error_advice};
use mainstay_consensus::{ReadOnlyReason, RequestRejection};
use mainstay_kv::{AuthRefusal, ImportRefusal, QueryError, Refusal};
use mainstay_peer::message::MembershipError;
use mainstay_service::{Denied, Limit, ServiceError};
use mainstay_world::whole_ms;
use serde::Serialize;
use serde_json::{Map, Value};

/// The response to a failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem(Box<ProblemDetails>);

/// The parts of a [`Problem`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProblemDetails {
    /// The document.
    pub document: mainstay_api::Problem,
    /// Further members of the document.
    pub members: Map<String, Value>,
    /// The methods that the route has, if the request had another one.
    pub allow: Option<HeaderValue>,
    /// Whether this repeats the response to an earlier request.
    pub repeated: bool,
    /// The detail before its advice was translated from commands to requests, if that was needed.
    pub untranslated: Option<String>,
}

impl Problem {
    /// An error without an effect.
    pub fn new(
        status: StatusCode,
        code: ErrorCode,
        title: &'static str,
        detail: impl Into<String>,
    ) -> Self {
        let (mut detail, mut untranslated) = (detail.into(), None);
        // Spares frequent errors, such as that for a missing key, the search for each term.
        if detail.contains("mainstay ") || detail.contains("--") {
            untranslated = Some(detail.clone());
            detail = error_advice::for_http(detail);
        }
        let document = mainstay_api::Problem {
            title: title.to_owned(),
            status: status.as_u16(),
            detail,
            code: code.as_str().to_owned(),
            took_effect: TookEffect::No,
            retry_after_ms: None,
            reason: None,
            compact_revision: None,
        };
        let mut problem = Self::from(document);
        problem.0.untranslated = untranslated;
        problem
    }

    /// A request that the present state does not allow.
    pub fn conflict(code: ErrorCode, title: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, code, title, detail)
    }

    /// A malformed request.
    pub fn bad_request(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, "The request cannot be understood", detail)
    }

    /// A query parameter with a wrong value.
    pub fn bad_parameter(name: &str, why: &str) -> Self {
        Self::bad_request(ErrorCode::BadParameter, format!("the query parameter {name:?} {why}"))
    }

    /// A header with a wrong value.
    pub fn bad_header(name: &str, why: &str) -> Self {
        Self::bad_request(ErrorCode::BadHeader, format!("the header {name} {why}"))
    }

    /// A part of a request that exceeds its limit.
    pub fn too_large(what: &str, limit: usize) -> Self {
        let detail = format!("{what} has more than the {limit} bytes allowed");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, "Too large", detail)
    }

    /// Adds the name of the setting for the exceeded limit, if the error is an exceeded limit.
    pub fn of_setting(mut self, name: &str) -> Self {
        if self.0.document.status == StatusCode::PAYLOAD_TOO_LARGE {
            self.0.document.detail.push_str(&format!("; the setting {name} changes that"));
        }
        self
    }

    /// A method that the route does not have; `allow` lists those that it has.
    pub fn method_not_allowed(method: &Method, allow: HeaderValue) -> Self {
        let why = if method.as_str().bytes().any(|byte| byte.is_ascii_lowercase()) {
            "; methods are written in capitals"
        } else {
            ""
        };
        let allowed = allow.to_str().unwrap_or_default();
        let detail = format!("this route does not take {method}, only {allowed}{why}");
        let title = "Method not allowed";
        let mut problem =
            Self::new(StatusCode::METHOD_NOT_ALLOWED, ErrorCode::MethodNotAllowed, title, detail);
        problem.0.allow = Some(allow);
        problem
    }

    /// The request needs an archive, and the node has none.
    pub fn no_archive() -> Self {
        let detail = "this node has no archive; start it with --archive URL";
        Self::conflict(ErrorCode::NoArchive, "There is no archive", detail)
    }

    /// The node is stopping.
    pub fn shutting_down() -> Self {
        Self::unavailable(ErrorCode::ShuttingDown, "this node is shutting down; ask another one")
    }

    /// An operation of unknown outcome.
    pub fn outcome_unknown(detail: impl Into<String>) -> Self {
        let title = "The outcome is unknown";
        let mut problem =
            Self::new(StatusCode::GATEWAY_TIMEOUT, ErrorCode::OutcomeUnknown, title, detail);
        problem.0.document.took_effect = TookEffect::Unknown;
        problem
    }

    /// The node cannot serve the request now, and did nothing.
    pub fn unavailable(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code, "Not available right now", detail)
            .retry_after(Duration::from_secs(1))
    }

    /// A write refused in read-only mode.
    fn read_only(reason: ReadOnlyReason, detail: impl Into<String>) -> Self {
        let after = match reason {
            // An election may restore the quorum soon.
            ReadOnlyReason::NoQuorum => Duration::from_millis(200),
            ReadOnlyReason::Quota
            | ReadOnlyReason::DiskReserve
            | ReadOnlyReason::StorageFailed
            | ReadOnlyReason::Operator
            | ReadOnlyReason::Import
            | ReadOnlyReason::Disputed
            | ReadOnlyReason::OldFormat
            | ReadOnlyReason::DisasterRecovery => Duration::from_secs(1),
        };
        let title = "Writes are refused";
        let mut problem =
            Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::ReadOnly, title, detail);
        problem.0.document.reason = Some(reason.as_str().to_owned());
        problem.retry_after(after)
    }

    /// The client asks too much.
    pub fn overloaded(detail: impl Into<String>, retry_after: Duration) -> Self {
        let title = "Too much is going on";
        Self::new(StatusCode::TOO_MANY_REQUESTS, ErrorCode::Overloaded, title, detail)
            .retry_after(retry_after)
    }

    /// Names the limit that was reached, for programs.
    fn of_limit(mut self, limit: &str) -> Self {
        self.0.document.reason = Some(limit.to_owned());
        self
    }

    /// Adds the fields of `content` to the document.
    pub fn with_members(mut self, content: &impl Serialize) -> Self {
        if let Ok(Value::Object(members)) = serde_json::to_value(content) {
            self.0.members = members;
        }
        self
    }

    /// Makes the problem of one step that of a whole request.
    pub fn of_all_steps(mut self, took_effect: TookEffect, detail: String) -> Self {
        (self.0.document.took_effect, self.0.document.detail) = (took_effect, detail);
        self
    }

    /// Marks the repeated response to an earlier request.
    pub fn repeated(mut self, repeated: bool) -> Self {
        self.0.repeated = repeated;
        self
    }

    /// Sets the time after which a retry can succeed.
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.0.document.retry_after_ms = Some(whole_ms(after));
        self
    }

    /// The error for a compacted revision; `compact_revision` is the lowest readable one.
    pub fn compacted(compact_revision: u64, title: &'static str, detail: String) -> Self {
        let mut problem = Self::new(StatusCode::GONE, ErrorCode::Compacted, title, detail);
        problem.0.document.compact_revision = Some(compact_revision.to_string());
        problem
    }

    /// Adds advice to the detail.
    pub fn with_advice(mut self, advice: &str) -> Self {
        self.0.document.detail = format!("{}; {advice}", self.0.document.detail);
        self
    }

    /// Whether a retry may succeed.
    pub fn is_temporary(&self) -> bool {
        matches!(self.0.document.status, 429 | 503 | 504)
    }

    /// The code by which programs recognise the problem.
    pub fn code(&self) -> ErrorCode {
        self.0.document.code()
    }

    /// Its detail.
    pub fn detail(&self) -> &str {
        &self.0.document.detail
    }

    /// Its detail with commands as advice, for the audit log.
    pub(crate) fn detail_for_logs(&self) -> &str {
        self.0.untranslated.as_deref().unwrap_or(self.detail())
    }

    /// Its parts, for a response.
    pub fn into_details(self) -> ProblemDetails {
        *self.0
    }
}

/// The problem with which another member has responded.
impl From<mainstay_api::Problem> for Problem {
    fn from(document: mainstay_api::Problem) -> Self {
        Self(Box::new(ProblemDetails {
            document,
            members: Map::new(),
            allow: None,
            repeated: false,
            untranslated: None,
        }))
    }
}

impl From<Denied> for Problem {
    fn from(denied: Denied) -> Self {
        let detail = denied.to_string();
        let log_in =
            |code| Self::new(StatusCode::UNAUTHORIZED, code, "Not logged in", detail.clone());
        match denied {
            Denied::NoUser => log_in(ErrorCode::NoUser),
            Denied::InvalidToken => log_in(ErrorCode::InvalidToken),
            Denied::WrongPassword => log_in(ErrorCode::WrongPassword),
            Denied::NotPermitted { .. } => Self::new(
                StatusCode::FORBIDDEN,
                ErrorCode::PermissionDenied,
                "Not permitted",
                detail,
            ),
            Denied::TooManyFailures { retry_after } => Self::overloaded(detail, retry_after),
            Denied::Busy => Self::overloaded(detail, Duration::from_millis(500)),
            Denied::Outdated => Self::unavailable(ErrorCode::PermissionsChanged, detail),
            Denied::UsersUnknown => Self::unavailable(ErrorCode::NotReady, detail),
            Denied::CutOff => Self::unavailable(ErrorCode::CutOff, detail),
        }
    }
}

impl From<MembershipError> for Problem {
    fn from(error: MembershipError) -> Self {
        let detail = error.to_string();
        let code = ErrorCode::from(error.code());
        let problem = match &error {
            MembershipError::NoLeader => {
                return Self::unavailable(code, detail).retry_after(Duration::from_millis(200));
            }
            MembershipError::NotReady | MembershipError::NoQuorum => {
                return Self::unavailable(code, detail);
            }
            MembershipError::ShuttingDown => return Self::shutting_down(),
            MembershipError::OutcomeUnknown => return Self::outcome_unknown(detail),
            MembershipError::UnknownMember { .. } => {
                Self::new(StatusCode::NOT_FOUND, code, "No such member", detail)
            }
            _refused => {
                let title = "The members stay as they are";
                Self::conflict(code, title, detail)
            }
        };
        if error.is_transient() { problem.retry_after(Duration::from_secs(1)) } else { problem }
    }
}

impl From<ServiceError> for Problem {
    fn from(error: ServiceError) -> Self {
        let detail = error.to_string();
        if let Some(reason) = error.read_only() {
            return Self::read_only(reason, detail);
        }
        match error {
            ServiceError::Denied(denied) => Self::from(denied),
            ServiceError::AuthDisabled => {
                let title = "Authentication is disabled";
                Self::conflict(ErrorCode::AuthDisabled, title, detail)
            }
            ServiceError::PasswordTooLong { .. } => {
                Self::bad_request(ErrorCode::PasswordTooLong, detail)
            }
            ServiceError::Refused(refusal) => refused(&refusal, detail),
            ServiceError::RefusedBefore(refusal) => refused(&refusal, detail).repeated(true),
            ServiceError::Query(query) => not_readable(query, detail),
            // The node is in trouble, not the client, and another node may have room.
            ServiceError::Overloaded { limit: limit @ Limit::Memory, .. } => {
                Self::unavailable(ErrorCode::Overloaded, detail).of_limit(limit.name())
            }
            ServiceError::Overloaded { limit, retry_after, .. } => {
                Self::overloaded(detail, retry_after).of_limit(limit.name())
            }
            ServiceError::ResponseTooLarge { .. } => {
                Self::bad_request(ErrorCode::AnswerTooLarge, detail)
            }
            ServiceError::RequestRejection(rejection) => rejection_problem(&rejection, detail),
            ServiceError::Membership(error) => error.into(),
            // The transfer of leadership translates its errors itself, with the members' names.
            ServiceError::OutcomeUnknown { .. }
            | ServiceError::ResponseLost { .. }
            | ServiceError::HandOver(_) => Self::outcome_unknown(detail),
            ServiceError::SnapshotFailed(_) => {
                let title = "No snapshot was taken";
                Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::SnapshotFailed, title, detail)
            }
            ServiceError::ValueUnreadable(value) => {
                let title = "A value cannot be read on this node";
                let status = match value.lost_key {
                    Some(_) => StatusCode::INTERNAL_SERVER_ERROR,
                    None => StatusCode::SERVICE_UNAVAILABLE,
                };
                Self::new(status, ErrorCode::ValueUnreadable, title, detail)
            }
            ServiceError::ReadTimeout => {
                let title = "Not answered in time";
                Self::new(StatusCode::GATEWAY_TIMEOUT, ErrorCode::Timeout, title, detail)
                    .retry_after(Duration::from_millis(100))
            }
        }
    }
}

fn refused(refusal: &Refusal, detail: String) -> Problem {
    let conflict = |code, title| Problem::conflict(code, title, detail.clone());
    let missing = |code, title| Problem::new(StatusCode::NOT_FOUND, code, title, detail.clone());
    match refusal {
        Refusal::KeyEmpty => Problem::bad_request(ErrorCode::KeyEmpty, detail),
        Refusal::KeyTooLarge { .. } => Problem::bad_request(ErrorCode::KeyTooLarge, detail),
        Refusal::ValueTooLarge { .. } => {
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, "Too large", detail)
        }
        Refusal::KeyNotFound => missing(ErrorCode::NotFound, "No such key"),
        Refusal::TooManyOperations { .. } => {
            Problem::bad_request(ErrorCode::TooManyOperations, detail)
        }
        Refusal::DuplicateKey => Problem::bad_request(ErrorCode::DuplicateKey, detail),
        Refusal::TooDeep { .. } => Problem::bad_request(ErrorCode::TooDeep, detail),
        Refusal::Query(query) => not_readable(*query, detail),
        Refusal::LeaseNotFound { .. } => missing(ErrorCode::LeaseNotFound, "No such lease"),
        Refusal::LeaseExists { .. } => conflict(ErrorCode::LeaseExists, "The lease exists"),
        Refusal::LeaseTtlTooLarge { .. } => {
            Problem::bad_request(ErrorCode::LeaseTtlTooLarge, detail)
        }
        Refusal::SpaceExceeded { .. } => Problem::read_only(ReadOnlyReason::Quota, detail),
        Refusal::ReadOnly => Problem::read_only(ReadOnlyReason::Operator, detail),
        Refusal::Importing => Problem::read_only(ReadOnlyReason::Import, detail),
        Refusal::Import(refusal) => match refusal {
            ImportRefusal::NotEmpty { .. } => {
                conflict(ErrorCode::NotEmpty, "The cluster is not empty")
            }
            ImportRefusal::OtherSource { .. } => {
                conflict(ErrorCode::ImportRunning, "Another import is going on")
            }
            ImportRefusal::NotBegun => conflict(ErrorCode::NoImport, "No import is going on"),
            ImportRefusal::OutOfPlace { .. } => {
                conflict(ErrorCode::ImportOutOfPlace, "The step does not follow the one before it")
            }
            ImportRefusal::Impossible { .. } => Problem::bad_request(ErrorCode::BadImport, detail),
        },
        Refusal::SessionEnded { .. } => conflict(ErrorCode::SessionEnded, "The session has ended"),
        Refusal::SessionNumberForgotten { .. } | Refusal::SessionWindowExceeded { .. } => {
            Problem::bad_request(ErrorCode::SessionNumber, detail)
        }
        Refusal::KeyReused => {
            let title = "Used for another request";
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::KeyReused, title, detail)
        }
        Refusal::IdempotencyKeyLength { .. } => Problem::bad_request(ErrorCode::BadHeader, detail),
        Refusal::IdempotencyTableFull { retry_after_ms } => {
            let title = "Too many idempotency keys";
            Problem::new(StatusCode::TOO_MANY_REQUESTS, ErrorCode::IdempotencyFull, title, detail)
                .retry_after(Duration::from_millis(*retry_after_ms))
        }
        Refusal::TooManySessions { .. } | Refusal::TooManyLeases { .. } => {
            Problem::overloaded(detail, Duration::from_secs(1))
        }
        Refusal::TooManyVisits { .. } => {
            Problem::bad_request(ErrorCode::TooManyOperations, detail).of_limit("visited_keys")
        }
        Refusal::LimitReached(reached) => {
            Problem::overloaded(detail, Duration::from_secs(1)).of_limit(reached.limit.name())
        }
        Refusal::AnswerTooLarge { .. } => Problem::bad_request(ErrorCode::AnswerTooLarge, detail),
        Refusal::InvalidSetting { .. } => Problem::bad_request(ErrorCode::BadSetting, detail),
        Refusal::NotPrimary | Refusal::SiteChanged | Refusal::Diverged => {
            Problem::read_only(ReadOnlyReason::DisasterRecovery, detail)
        }
        Refusal::Unsupported => Problem::bad_request(ErrorCode::BadRequest, detail),
        Refusal::Auth(refusal) => match refusal {
            AuthRefusal::RevisionChanged => {
                Problem::unavailable(ErrorCode::PermissionsChanged, detail)
            }
            AuthRefusal::FormatTooOld { .. } | AuthRefusal::LimitsNeedUpgrade { .. } => {
                conflict(ErrorCode::FormatTooOld, "Not available yet")
            }
            AuthRefusal::RootUserMissing
            | AuthRefusal::RootRoleMissing
            | AuthRefusal::RootNeeded => conflict(ErrorCode::RootNeeded, "Root is needed"),
            AuthRefusal::UserExists => conflict(ErrorCode::UserExists, "The user exists"),
            AuthRefusal::RoleExists => conflict(ErrorCode::RoleExists, "The role exists"),
            AuthRefusal::TooMany { .. } => conflict(ErrorCode::TooMany, "Too many"),
            AuthRefusal::UserNotFound => missing(ErrorCode::UserNotFound, "No such user"),
            AuthRefusal::RoleNotFound => missing(ErrorCode::RoleNotFound, "No such role"),
            AuthRefusal::RoleNotGranted | AuthRefusal::PermissionNotGranted => {
                missing(ErrorCode::NotGranted, "Not granted")
            }
            AuthRefusal::UserNameEmpty
            | AuthRefusal::RoleNameEmpty
            | AuthRefusal::NameTooLong { .. }
            | AuthRefusal::NameReserved
            | AuthRefusal::RootIsUnlimited
            | AuthRefusal::RangeEmpty => Problem::bad_request(ErrorCode::BadRequest, detail),
        },
    }
}

fn not_readable(query: QueryError, detail: String) -> Problem {
    match query {
        QueryError::Compacted { compact_revision, .. } => {
            let title = "The revision is compacted";
            Problem::compacted(compact_revision, title, detail)
        }
        QueryError::Future { .. } => Problem::bad_request(ErrorCode::FutureRevision, detail),
    }
}

fn rejection_problem(rejection: &RequestRejection, detail: String) -> Problem {
    match rejection {
        RequestRejection::NoLeader => Problem::unavailable(ErrorCode::NoLeader, detail)
            .retry_after(Duration::from_millis(200)),
        RequestRejection::NotReady | RequestRejection::NoData => {
            Problem::unavailable(ErrorCode::NotReady, detail)
        }
        // At this code, clients go to another node immediately.
        RequestRejection::Damaged(_) => {
            let mut problem = Problem::unavailable(ErrorCode::NotReady, detail);
            problem.0.document.reason = Some("damaged".to_owned());
            problem
        }
        RequestRejection::Overloaded { retry_after } => {
            Problem::overloaded(detail, *retry_after).of_limit("proposals")
        }
        RequestRejection::TooLarge { .. } => {
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, "Too large", detail)
        }
        RequestRejection::Unencodable { .. } => {
            Problem::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Internal, "A bug", detail)
        }
        RequestRejection::ReadOnly { reason } => Problem::read_only(*reason, detail),
        RequestRejection::ShuttingDown => Problem::unavailable(ErrorCode::ShuttingDown, detail),
    }
}
