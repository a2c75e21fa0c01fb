//! The rules that the checkers of this crate and of the simulator enforce, and their violations.
//!
//! The comment of each rule is the sentence that reports show. The checker of a rule documents its time
//! limits and exceptions.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::{Operation, ReceivedWatchMessage, SecondsDisplay};

/// A violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Violation {
    /// The time of its detection, in microseconds since the start of the run.
    pub at_us: u64,
    /// The violated rule.
    pub rule: Rule,
    /// The node, if the violation concerns a single one.
    pub node: Option<u32>,
    /// The facts, with the values that contradict each other.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.rule.as_str())?;
        if let Some(node) = self.node {
            write!(formatter, " on node {node}")?;
        }
        write!(formatter, " at {}: {}", SecondsDisplay(self.at_us), self.what)
    }
}

impl Operation {
    /// A violation that the outcome of this call reveals.
    pub(crate) const fn violation(&self, rule: Rule, what: String) -> Violation {
        Violation { at_us: self.settled_us(), rule, node: Some(self.node), what }
    }
}

impl ReceivedWatchMessage {
    /// A violation that this message reveals.
    pub(crate) const fn violation(&self, rule: Rule, what: String) -> Violation {
        Violation { at_us: self.at_us, rule, node: Some(self.node), what }
    }
}

macro_rules! rules {
    ($($(#[doc = $doc:literal])+ $rule:ident => $name:literal,)+) => {
        /// The rules. Their names are stable, because reports and regression tests contain them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Rule {
            $($(#[doc = $doc])+ $rule,)+
        }

        impl Rule {
            /// All rules.
            pub const ALL: &'static [Self] = &[$(Self::$rule),+];

            /// The rule's name.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$rule => $name,)+
                }
            }

            /// The rule in one sentence.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self {
                    $(Self::$rule => concat!($($doc),+).trim_ascii(),)+
                }
            }
        }
    };
}

rules! {
    /// The entry that is committed at a log index never changes.
    OneEntryPerIndex => "one-entry-per-index",
    /// Each term has at most one leader.
    OneLeaderPerTerm => "one-leader-per-term",
    /// A write is acknowledged only when the disks of a majority hold its entry.
    DurableOnMajority => "durable-on-majority",
    /// What a node reported as durable survives a power loss.
    PromiseKept => "promise-kept",
    /// Every leader has all entries that were committed in earlier terms.
    LeaderCompleteness => "leader-completeness",
    /// A node proposes nothing in a term lower than the highest that it has seen.
    NoProposalBelowTerm => "no-proposal-below-term",
    /// If two logs have an entry with the same index and term, they are identical up to it.
    LogMatching => "log-matching",
    /// The term, the commit index and the applied index of a node never decrease.
    Monotone => "monotone",
    /// A node votes for at most one candidate in a term.
    OneVotePerTerm => "one-vote-per-term",
    /// Replicas at the same sequence have the same state.
    SameState => "same-state",
    /// A sound node reports no damage, and voters with the same state report no dispute.
    FalseDamage => "false-damage",
    /// A wrong store stops serving within two seconds; without a majority that agrees, writes stop.
    DamageContained => "damage-contained",
    /// Only a node that was damaged is repaired.
    RepairNeeded => "repair-needed",
    /// No two voters are away for a repair at the same time.
    OneRepairAtATime => "one-repair-at-a-time",
    /// A repair leaves a sound node, keeps the damaged files, and frees the store that it replaces.
    RepairEnds => "repair-ends",
    /// Every node applies the committed entries in order, each exactly once.
    ApplyOrder => "apply-order",
    /// The purged, snapshot, applied, committed and last log indexes are in ascending order.
    PositionOrder => "position-order",
    /// A leader is a voter, and a majority of the voters in its configuration elected it.
    ElectedByMajority => "elected-by-majority",
    /// Voters change only through a joint configuration.
    JointChange => "joint-change",
    /// A change of members begins only after the previous one is committed.
    OneChangeAtATime => "one-change-at-a-time",
    /// A learner becomes a voter only after it has caught up with the log.
    VoterKeepsUp => "voter-keeps-up",
    /// If the leader fails during a change of members, the change is completed or undone in time.
    ChangeEnds => "change-ends",
    /// An acknowledged change of members takes effect, and a refused one does not.
    ChangeTruth => "change-truth",
    /// A node id that was removed, or whose disk was lost, is never admitted again.
    IdentityReused => "identity-reused",
    /// The calls on each key are linearizable: a read sees every write that ended before it began.
    Linearizable => "linearizable",
    /// The search for a linearization of each key comes to a result, so that no key stays unchecked.
    SearchEnds => "search-ends",
    /// No response has a lower revision than an earlier one, and each revision has one value.
    Revisions => "revisions",
    /// A request that was refused has no effect.
    RefusedHadNoEffect => "refused-had-no-effect",
    /// A write that is retried with the same idempotency key or number is applied once.
    ExactlyOnce => "exactly-once",
    /// A watch receives changes in order, without duplicates.
    WatchOrder => "watch-order",
    /// A watch receives every change in its range.
    WatchComplete => "watch-complete",
    /// A watch receives only changes that were written.
    WatchTruth => "watch-truth",
    /// Responses of an etcd watch stream are in order, and the revision in headers never decreases.
    WatchStream => "watch-stream",
    /// The previous value in an event is the one that the write replaced.
    WatchPrevious => "watch-previous",
    /// Reads of compacted revisions are refused, and no others.
    Compaction => "compaction",
    /// Errors of the etcd API have the status codes that clients of etcd act on.
    EtcdStatus => "etcd-status",
    /// A lease does not expire before its time to live has passed.
    LeaseTooShort => "lease-too-short",
    /// A lease expires soon after its time to live has passed.
    LeaseTooLong => "lease-too-long",
    /// A lease that expired or was revoked is never renewed.
    LeaseRevived => "lease-revived",
    /// A lock has at most one holder, and a semaphore at most as many as its limit.
    TwoHolders => "two-holders",
    /// A client that is given a lock held it at some moment of its call.
    GrantTruth => "grant-truth",
    /// A later holder of a lock has a higher token.
    /// So a restored or recovered cluster, and a site that takes over, begin above every revision that
    /// a client has seen.
    TokensGrow => "tokens-grow",
    /// A write that a lock guards never lands after one of a later holder.
    GuardedWrite => "guarded-write",
    /// A holder holds for as long as it was told, unless somebody takes the lock away.
    HoldsAsTold => "holds-as-told",
    /// All requests for a lock with one idempotency key get at most one acquisition.
    OneAcquisition => "one-acquisition",
    /// No lock stays with a caller who cannot know of it.
    AbandonedLock => "abandoned-lock",
    /// A free lock is taken by a waiter in time, also while a node is cut off.
    FreeLockTaken => "free-lock-taken",
    /// The data of a stale read is not older than the staleness that it reports.
    Staleness => "staleness",
    /// Every acknowledged write can be read after all faults have ended, or an alarm names it.
    LostWrite => "lost-write",
    /// The cluster accepts writes again soon after the last fault has ended.
    Liveness => "liveness",
    /// A node never panics.
    NodePanicked => "node-panicked",
    /// A write is acknowledged within the required time after a fault.
    RecoveryTime => "recovery-time",
    /// After a single fault, every healthy node accepts writes again within the required time.
    HealthyNodeServes => "healthy-node-serves",
    /// A lease that is renewed through a healthy node survives any single fault.
    LeaseKept => "lease-kept",
    /// A lease is renewed however many other requests wait or are refused.
    UrgentPasses => "urgent-passes",
    /// An overloaded node serves 90 % of its capacity, and all calls that are within it.
    Goodput => "goodput",
    /// A node sheds scans and then writes before its memory is full, and serves both once it is
    /// free.
    MemoryBounded => "memory-bounded",
    /// A client retries no more often than its budget allows.
    RetriesBounded => "retries-bounded",
    /// A client only probes a node after three failures, and uses it within 1.1 s of its return.
    CascadeEnds => "cascade-ends",
    /// A start repairs damaged files that have a sound copy, and changes no others.
    DamagedStart => "damaged-start",
    /// A temporary disk error ends neither the node nor its storage.
    PassingErrorPasses => "passing-error-passes",
    /// The size of a leader's log is limited, however far behind a follower is.
    LogBounded => "log-bounded",
    /// Leadership changes only for a reason, such as a fault of the leader or its connections.
    NeedlessElection => "needless-election",
    /// While a majority is connected, a write and a hand-over succeed within a bound that follows
    /// from the speed of links and disks.
    TimelyService => "timely-service",
    /// A leader that cannot write hands over leadership, and reports the reason.
    TitleKept => "title-kept",
    /// A slow voter is named and a full quota foreseen in time, and no sound voter is named.
    WarningTruth => "warning-truth",
    /// Leadership returns to the preferred zone, but not too often and not against an operator.
    ZonePreferred => "zone-preferred",
    /// A change of members without `force` never lowers the number of tolerated failures.
    ToleranceKept => "tolerance-kept",
    /// The replicated format is the newest one that all members support.
    FormatInForce => "format-in-force",
    /// No request is carried out under a permission that was revoked before it began.
    RevokedHolds => "revoked-holds",
    /// A change of users or roles affects only the requests of a user from whom it takes a right.
    OthersUnaffected => "others-unaffected",
    /// A change of a setting that was acknowledged is in force until that setting is changed again.
    SettingKept => "setting-kept",
    /// A transfer of leadership reports its true outcome, and a refused one changes nothing.
    TransferTruth => "transfer-truth",
    /// A site serves no write or linearizable read that was sent after the other site opened.
    OneSiteAnswers => "one-site-answers",
    /// A site opens at the END of the chain that it followed, and nothing behind that END counts.
    NothingBehindEnd => "nothing-behind-end",
    /// A failover loses only what the standby said it would, and nothing older than the bound.
    LossBounded => "loss-bounded",
    /// No lease expires at a site that cannot prove that it is the primary.
    ClosedSiteRests => "closed-site-rests",
    /// After all faults have ended, there is one primary and one standby that has its writes.
    SitesConverge => "sites-converge",
    /// If a command can end an outage of both sites without a loss, the headline's advice ends it.
    AdviceEndsOutage => "advice-ends-outage",
    /// The status never advises to recover a site while the other one takes writes.
    AdviceKeepsWrites => "advice-keeps-writes",
    /// Every point of the archive can be restored, with the state that the cluster had there.
    ArchiveTruth => "archive-truth",
    /// After an outage, the archive has every acknowledged write within the bound.
    ArchiveComplete => "archive-complete",
    /// An archived write disappears only after a step that has accepted its loss, and is listed then.
    ArchivedWritesKept => "archived-writes-kept",
    /// However many machines restore or recover a cluster, at most one cluster takes writes in its place.
    OneSuccessor => "one-successor",
    /// What a status, the history or a restore calls restorable, complete or free of loss is so.
    StatusTruth => "status-truth",
    /// The requests of an idle cluster to its object store cost less than the documented price.
    RequestsBounded => "requests-bounded",
    /// Without the probe, a cluster that gets no requests writes nothing to its disks.
    IdleWritesNothing => "idle-writes-nothing",
    /// An idle cluster sends little more than its heartbeats, and Raft's leave with the detector's.
    IdleSendsLittle => "idle-sends-little",
    /// A node calls itself healthy only while it takes writes and knows of no damage.
    HealthIsTrue => "health-is-true",
    /// A member that stays down is named by the diagnosis of every other member.
    FaultIsNamed => "fault-is-named",
    /// When the clients of a node have failed for five seconds, no verdict says that it is healthy.
    FailureIsReported => "failure-is-reported",
    /// A voter that has been down or without the log for five seconds does not count as tolerance.
    ToleranceIsTrue => "tolerance-is-true",
    /// While all clients are served and no fault is in force, nothing advises a repair or alerts.
    NoFalseAlarm => "no-false-alarm",
    /// The status at any node names the site that takes writes, and is critical if none does.
    WritesAreLocated => "writes-are-located",
    /// Every value that the scenario bounds is measured, and is within its bound.
    Expectation => "expectation",
    /// Every step of the scenario has an effect.
    StepEffect => "step-effect",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_reads_as_a_sentence() {
        let violation = Violation {
            at_us: 12_000_034,
            rule: Rule::OneLeaderPerTerm,
            node: Some(2),
            what: "node 1 proposed in term 7 before".to_owned(),
        };
        assert_eq!(
            violation.to_string(),
            "one-leader-per-term on node 2 at 12.000 s: node 1 proposed in term 7 before"
        );
    }

    #[test]
    fn every_rule_has_a_unique_name_and_a_sentence() {
        let names: std::collections::BTreeSet<_> =
            Rule::ALL.iter().map(|rule| rule.as_str()).collect();
        assert_eq!(names.len(), Rule::ALL.len());
        assert!(Rule::ALL.iter().all(|rule| rule.sentence().ends_with('.')));
    }
}
