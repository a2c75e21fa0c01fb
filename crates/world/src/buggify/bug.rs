//! The bugs that a simulation can plant, and the hook that stands beside the rule that each breaks.

/// Runs a statement only if the [`Bug`] is planted, which it never is in production.
///
/// The hook stands by itself, after the rule that it overrides or before the step that it skips.
/// Without it, the code around it is complete.
///
/// ```
/// # use mainstay_world::{Buggify, planted};
/// # let (buggify, other_is_repairing) = (Buggify::none(), true);
/// let mut may_repair = !other_is_repairing;
/// planted!(buggify, TwoRepairsAtOnce, may_repair = true);
/// assert!(!may_repair);
/// ```
#[macro_export]
macro_rules! planted {
    ($buggify:expr, $bug:ident, $misbehaviour:expr $(,)?) => {
        if $buggify.is_planted($crate::Bug::$bug) {
            $misbehaviour;
        }
    };
}

named! {
    /// A bug that can be planted; `chaos list` says what each does, and which rule detects it.
    Bug {
        AckBeforeArchive "ack-before-archive",
        AckBeforeSync "ack-before-sync",
        AdoptFork "adopt-fork",
        AlarmOutlastsRepair "alarm-outlasts-repair",
        AlwaysForce "always-force",
        AnswerBeforeChange "answer-before-change",
        AnyRevocationCounts "any-revocation-counts",
        ApplyAgainAfterStart "apply-again-after-start",
        ApplyInOneSlice "apply-in-one-slice",
        ApplyOutOfOrder "apply-out-of-order",
        ArchiveDeleteNeededBase "archive-delete-needed-base",
        ArchiveExistsIsSuccess "archive-exists-is-success",
        ArchiveUncommitted "archive-uncommitted",
        AuditOnce "audit-once",
        BatchForgetsOrigin "batch-forgets-origin",
        BreakerStaysOpen "breaker-stays-open",
        CampaignInHaste "campaign-in-haste",
        ChangeWithoutJoint "change-without-joint",
        ClaimTwice "claim-twice",
        ClosedSiteTicks "closed-site-ticks",
        CompareUnequalSequences "compare-unequal-sequences",
        CopyCountsAsWitness "copy-counts-as-witness",
        CountSilenceAnew "count-silence-anew",
        CountVoteTwice "count-vote-twice",
        DropDeleteAtCompaction "drop-delete-at-compaction",
        DropWatchEvent "drop-watch-event",
        FailoverNotResumed "failover-not-resumed",
        FailoverWithoutEnd "failover-without-end",
        FailoverWithoutJump "failover-without-jump",
        ForgetHigherEpoch "forget-higher-epoch",
        ForgetLogEnd "forget-log-end",
        ForgetRemoved "forget-removed",
        ForgetVote "forget-vote",
        ForgiveCompactedRead "forgive-compacted-read",
        ForwardingFails "forwarding-fails",
        FoundWithoutAsking "found-without-asking",
        FreeRetries "free-retries",
        GrantOnSpentLease "grant-on-spent-lease",
        GrantWithoutKey "grant-without-key",
        HealthIgnoresDamage "health-ignores-damage",
        HealthIgnoresLog "health-ignores-log",
        IgnoreOtherSite "ignore-other-site",
        IgnorePacketLoss "ignore-packet-loss",
        IndexBeforeFirstEntry "index-before-first-entry",
        JoinIgnoresIdempotencyKey "join-ignores-idempotency-key",
        KeepLogForSlowMember "keep-log-for-slow-member",
        KeepPermit "keep-permit",
        KeepTitle "keep-title",
        LagUnbounded "lag-unbounded",
        LeaseOnLocalClock "lease-on-local-clock",
        LeaseStaysEnded "lease-stays-ended",
        LeaveHalfDone "leave-half-done",
        LeaveWithoutOwnership "leave-without-ownership",
        LockBeforeArchive "lock-before-archive",
        LoneClustersCoexist "lone-clusters-coexist",
        LongUnknownLease "long-unknown-lease",
        LoseSlowWatch "lose-slow-watch",
        OneLane "one-lane",
        OneSnapshotOnly "one-snapshot-only",
        PermitFromAnswer "permit-from-answer",
        PermitWithoutQuorum "permit-without-quorum",
        ProgressAhead "progress-ahead",
        PromoteUnready "promote-unready",
        RaiseFormatEarly "raise-format-early",
        ReadWithoutIndex "read-without-index",
        RecoverIgnoresArchive "recover-ignores-archive",
        RememberSilence "remember-silence",
        RenewRevoked "renew-revoked",
        RepeatWatchEvent "repeat-watch-event",
        RestoreAssumesEnd "restore-assumes-end",
        RestoreWithoutJump "restore-without-jump",
        ReuseWipedId "reuse-wiped-id",
        SecondPrimary "second-primary",
        SkipAfterStart "skip-after-start",
        SkipAuthRevision "skip-auth-revision",
        SkipDirSync "skip-dir-sync",
        SnapshotFromDamagedLeader "snapshot-from-damaged-leader",
        StalePermissions "stale-permissions",
        StallNeverEnds "stall-never-ends",
        StoreChangeUnreported "store-change-unreported",
        SuccessorWithoutClaim "successor-without-claim",
        TakeoverUnproven "takeover-unproven",
        ToleranceIgnoresLog "tolerance-ignores-log",
        TransferUnchecked "transfer-unchecked",
        TrustConflict "trust-conflict",
        TrustListing "trust-listing",
        TrustRecoveredTail "trust-recovered-tail",
        TwoRepairsAtOnce "two-repairs-at-once",
        VoteAfterTruncation "vote-after-truncation",
        WaitForDeposedLeader "wait-for-deposed-leader",
        WaitForHangingCall "wait-for-hanging-call",
        WatchIgnoresStart "watch-ignores-start",
    }
}
