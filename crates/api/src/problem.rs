//! Errors as RFC 9457 problem documents.

use serde::{Deserialize, Deserializer, Serialize, de::IntoDeserializer};

use crate::string_enum::string_enum;

/// Whether a failed request took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TookEffect {
    /// It took effect.
    Yes,
    /// It did not take effect and never will.
    No,
    /// It may have taken effect, or may still do so.
    Unknown,
}

/// An RFC 9457 problem document, with which a node refused a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Problem"))]
#[serde(tag = "type", rename = "about:blank")]
#[error("{}", if .detail.is_empty() { .title } else { .detail })]
pub struct Problem {
    /// The kind of problem, for display.
    #[serde(default)]
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The details of this occurrence, for display.
    #[serde(default)]
    pub detail: String,
    /// The machine-readable error code; see `docs/programs/http.md`.
    pub code: String,
    /// Whether the request took effect; unknown if the node did not say.
    #[serde(default = "unknown", deserialize_with = "known_or_unknown")]
    pub took_effect: TookEffect,
    /// When a retry may succeed, in milliseconds from now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// Why writes are refused, with code `read_only`; the limit that was reached, with `overloaded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The lowest readable revision as a decimal string; with code `compacted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compact_revision: Option<String>,
}

const fn unknown() -> TookEffect {
    TookEffect::Unknown
}

/// Reads words that only newer nodes use as unknown.
fn known_or_unknown<'de, D: Deserializer<'de>>(from: D) -> Result<TookEffect, D::Error> {
    let word = String::deserialize(from)?;
    let known: Result<TookEffect, serde::de::value::Error> =
        TookEffect::deserialize(word.as_str().into_deserializer());
    Ok(known.unwrap_or(TookEffect::Unknown))
}

string_enum! {
    /// The kind of a [`Problem`]. `docs/programs/http.md` lists the common ones.
    #[fields(Problem::code)]
    pub enum ErrorCode {
        AcquisitionEnded = "acquisition_ended",
        AddressTaken = "address_taken",
        AlreadyClaimed = "already_claimed",
        AlreadyLeads = "already_leads",
        AmbiguousMember = "ambiguous_member",
        AnswerTooLarge = "answer_too_large",
        Archive = "archive",
        AuthDisabled = "auth_disabled",
        BadHeader = "bad_header",
        BadImport = "bad_import",
        BadParameter = "bad_parameter",
        BadRequest = "bad_request",
        BadSetting = "bad_setting",
        BreakerNotFound = "breaker_not_found",
        BreaksQuorum = "breaks_quorum",
        Busy = "busy",
        Compacted = "compacted",
        CompareFailed = "compare_failed",
        CutOff = "cut_off",
        DuplicateKey = "duplicate_key",
        Exists = "exists",
        ForeignHost = "foreign_host",
        ForeignOrigin = "foreign_origin",
        Format = "format",
        FormatTooOld = "format_too_old",
        FutureRevision = "future_revision",
        Held = "held",
        IdTaken = "id_taken",
        IdempotencyFull = "idempotency_full",
        ImportOutOfPlace = "import_out_of_place",
        ImportRunning = "import_running",
        Internal = "internal",
        InvalidToken = "invalid_token",
        JobFailed = "job_failed",
        JobNotFound = "job_not_found",
        KeyEmpty = "key_empty",
        KeyReused = "key_reused",
        KeyTooLarge = "key_too_large",
        Lagging = "lagging",
        LastVoter = "last_voter",
        LearnerLags = "learner_lags",
        LeaseExists = "lease_exists",
        LeaseNotFound = "lease_not_found",
        LeaseTtlTooLarge = "lease_ttl_too_large",
        LimitDiffers = "limit_differs",
        LockBlocked = "lock_blocked",
        LockLost = "lock_lost",
        LockNotHeld = "lock_not_held",
        LowersFailuresTolerated = "lowers_failures_tolerated",
        MalformedJson = "malformed_json",
        MemberUnreachable = "member_unreachable",
        MethodNotAllowed = "method_not_allowed",
        NameTaken = "name_taken",
        NoArchive = "no_archive",
        NoCandidate = "no_candidate",
        NoImport = "no_import",
        NoLeader = "no_leader",
        NoQuorum = "no_quorum",
        NoReservation = "no_reservation",
        NoUser = "no_user",
        NotAVoter = "not_a_voter",
        NotEmpty = "not_empty",
        NotFound = "not_found",
        NotGranted = "not_granted",
        NotHandedOver = "not_handed_over",
        NotHealthy = "not_healthy",
        NotPermitted = "not_permitted",
        NotReady = "not_ready",
        OtherCluster = "other_cluster",
        OtherNode = "other_node",
        OutcomeUnknown = "outcome_unknown",
        Overloaded = "overloaded",
        PasswordTooLong = "password_too_long",
        PermissionDenied = "permission_denied",
        PermissionsChanged = "permissions_changed",
        Protocol = "protocol",
        ReadOnly = "read_only",
        Removed = "removed",
        RoleExists = "role_exists",
        RoleNotFound = "role_not_found",
        RootNeeded = "root_needed",
        SessionEnded = "session_ended",
        SessionNumber = "session_number",
        ShuttingDown = "shutting_down",
        Silent = "silent",
        SiteOrderRefused = "site_order_refused",
        SnapshotFailed = "snapshot_failed",
        Timeout = "timeout",
        TooDeep = "too_deep",
        TooLarge = "too_large",
        TooMany = "too_many",
        TooManyMembers = "too_many_members",
        TooManyOperations = "too_many_operations",
        UnknownMember = "unknown_member",
        UnknownRoute = "unknown_route",
        Unreachable = "unreachable",
        UserExists = "user_exists",
        UserNotFound = "user_not_found",
        ValueUnreadable = "value_unreadable",
        WrongPassword = "wrong_password",
    }
}

/// The reason why writes are refused.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadOnly {
    /// There is no quorum. The client has already retried.
    NoQuorum,
    /// The store has reached its quota; deletes, compaction and leases still work.
    Quota,
    /// The disk of the leader or of the answering node is nearly full.
    DiskReserve,
    /// The storage of the node failed. The client has already tried the other nodes.
    StorageFailed,
    /// An operator switched the cluster to read-only.
    Operator,
    /// An import is running.
    Import,
    /// The site has no permit to accept writes.
    DisasterRecovery,
    /// The stores of the voters differ, and no majority agrees.
    Disputed,
    /// The data format in force is too old for the node. The client has already retried.
    OldFormat,
    /// A reason that this version does not know.
    Other(String),
}

impl ReadOnly {
    /// Parses [`Problem::reason`].
    #[must_use]
    pub fn of(word: &str) -> Self {
        match word {
            "no_quorum" => Self::NoQuorum,
            "quota" => Self::Quota,
            "disk_reserve" => Self::DiskReserve,
            "storage_failed" => Self::StorageFailed,
            "operator" => Self::Operator,
            "import" => Self::Import,
            "disaster_recovery" => Self::DisasterRecovery,
            "disputed" => Self::Disputed,
            "old_format" => Self::OldFormat,
            other => Self::Other(other.to_owned()),
        }
    }
}

impl Problem {
    /// The reason, if the problem is a refused write in read-only mode.
    #[must_use]
    pub fn read_only(&self) -> Option<ReadOnly> {
        let is_it = self.status == 503 && self.code() == ErrorCode::ReadOnly;
        is_it.then(|| ReadOnly::of(self.reason.as_deref().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_read_and_written_as_documented() {
        let text = r#"{"type":"about:blank","title":"The key already exists","status":409,"detail":"the key exists since revision 7; nothing was written","code":"exists","took_effect":"no","retry_after_ms":1000}"#;
        let problem: Problem = serde_json::from_str(text).expect("reads");
        assert_eq!((&problem.code[..], problem.took_effect), ("exists", TookEffect::No));
        assert_eq!(problem.to_string(), "the key exists since revision 7; nothing was written");
        assert_eq!(serde_json::to_string(&problem).expect("writes"), text);
    }

    #[test]
    fn a_missing_or_new_word_about_the_effect_means_unknown() {
        for text in [
            r#"{"status":503,"code":"new"}"#,
            r#"{"status":503,"code":"new","took_effect":"partly"}"#,
        ] {
            let problem: Problem = serde_json::from_str(text).expect("reads");
            assert_eq!(problem.took_effect, TookEffect::Unknown);
        }
    }

    #[test]
    fn every_word_of_the_api_is_a_reason_and_a_new_one_is_kept() {
        for word in ["no_quorum", "quota", "disk_reserve", "storage_failed", "operator", "import"] {
            assert!(!matches!(ReadOnly::of(word), ReadOnly::Other(_)), "{word}");
        }
        assert_eq!(ReadOnly::of("disaster_recovery"), ReadOnly::DisasterRecovery);
        assert_eq!(ReadOnly::of("new"), ReadOnly::Other("new".to_owned()));
    }
}
