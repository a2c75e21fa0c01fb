//! The bugs that can be planted in the node, to show that the checkers detect them.
//!
//! Each is a `planted!` hook beside the rule that it breaks; none is active in
//! production. Only `errors-last` is implemented in the simulated disk.

pub mod etcd_record;

use crate::checkers::Rule;

/// A bug that can be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlantedBug {
    /// Its name.
    pub name: &'static str,
    /// The incorrect behaviour, in one line.
    pub summary: &'static str,
    /// The scenario that triggers it most reliably.
    pub scenario: &'static str,
    /// The rules that detect it. Violations of other rules do not count as a detection.
    pub rules: &'static [Rule],
}

/// The disk reports temporary errors as permanent ones, so that the node cannot distinguish them.
pub(crate) const ERRORS_LAST: &str = "errors-last";

/// All bugs.
pub const PLANTED_BUGS: &[PlantedBug] = &[
    PlantedBug {
        name: "ack-before-sync",
        summary: "the log reports entries as durable before they are",
        scenario: "power-loss-of-all",
        rules: &[Rule::PromiseKept, Rule::DurableOnMajority],
    },
    PlantedBug {
        name: "skip-dir-sync",
        summary: "the directory is not synced after files are created or renamed",
        scenario: "power-loss-of-all",
        rules: &[Rule::PromiseKept, Rule::LostWrite],
    },
    PlantedBug {
        name: "forget-log-end",
        summary: "the end of the log is not recorded, so a log that has lost it passes as complete",
        scenario: "damaged-holder",
        rules: &[Rule::PromiseKept],
    },
    PlantedBug {
        name: "vote-after-truncation",
        summary: "a start cuts a damaged log off before the damage, and the node votes",
        scenario: "damaged-logs",
        rules: &[Rule::PromiseKept, Rule::LeaderCompleteness, Rule::LostWrite],
    },
    PlantedBug {
        name: "count-vote-twice",
        summary: "a candidate counts its own vote once for each peer that it asks",
        scenario: "isolate-the-leader",
        rules: &[Rule::OneLeaderPerTerm, Rule::LeaderCompleteness, Rule::ElectedByMajority],
    },
    PlantedBug {
        name: "read-without-index",
        summary: "a leader answers reads without confirming that it still leads",
        scenario: "isolate-the-leader",
        rules: &[Rule::Linearizable, Rule::Revisions],
    },
    PlantedBug {
        name: "lease-on-local-clock",
        summary: "a new leader continues with its own wall clock instead of the replicated one",
        scenario: "skewed-clocks",
        rules: &[Rule::LeaseTooShort, Rule::TwoHolders],
    },
    PlantedBug {
        name: "permit-from-answer",
        summary: "a node counts the permit from the answer to its renewal",
        scenario: "failovers",
        rules: &[Rule::OneSiteAnswers],
    },
    PlantedBug {
        name: "permit-without-quorum",
        summary: "a node renews the permit although its site has no quorum",
        scenario: "sites",
        rules: &[Rule::RecoveryTime],
    },
    PlantedBug {
        name: "failover-without-end",
        summary: "a standby opens without ending the chain",
        scenario: "failovers",
        rules: &[Rule::NothingBehindEnd],
    },
    PlantedBug {
        name: "failover-without-jump",
        summary: "a standby that takes over goes on with the next revision",
        scenario: "failovers",
        rules: &[Rule::Revisions, Rule::TokensGrow],
    },
    PlantedBug {
        name: "failover-not-resumed",
        summary: "a failover that is interrupted after its END stays unfinished",
        scenario: "failovers",
        rules: &[Rule::SitesConverge],
    },
    PlantedBug {
        name: "ack-before-archive",
        summary: "a write that is to wait for the archive is acknowledged at once",
        scenario: "failovers",
        rules: &[Rule::LostWrite, Rule::StatusTruth],
    },
    PlantedBug {
        name: "lag-unbounded",
        summary: "a primary acknowledges writes however far its archive lags",
        scenario: "failovers",
        rules: &[Rule::LossBounded],
    },
    PlantedBug {
        name: "lock-before-archive",
        summary: "a lock is granted before the archive has it",
        scenario: "sites-swarm",
        rules: &[Rule::TwoHolders],
    },
    PlantedBug {
        name: "grant-without-key",
        summary: "a waiter whose key is gone is told that it holds the lock",
        scenario: "waiters-at-slow-nodes",
        rules: &[Rule::GrantTruth],
    },
    PlantedBug {
        name: "leave-without-ownership",
        summary: "an abandoned call deletes its key, although a repetition has got the lock",
        scenario: "waiters-at-slow-nodes",
        rules: &[Rule::TwoHolders],
    },
    PlantedBug {
        name: "grant-on-spent-lease",
        summary: "a repetition takes the lease of its first attempt for a fresh one",
        scenario: "interrupted-waiters",
        rules: &[Rule::HoldsAsTold],
    },
    PlantedBug {
        name: "join-ignores-idempotency-key",
        summary: "every copy of a request for a lock joins the queue",
        scenario: "interrupted-waiters",
        rules: &[Rule::OneAcquisition],
    },
    PlantedBug {
        name: "long-unknown-lease",
        summary: "a waiter that cannot know its lease has its whole time to live from the start",
        scenario: "interrupted-waiters",
        rules: &[Rule::AbandonedLock],
    },
    PlantedBug {
        name: "closed-site-ticks",
        summary: "leases expire at a site whose gate is closed",
        scenario: "failovers",
        rules: &[Rule::ClosedSiteRests],
    },
    PlantedBug {
        name: "skip-auth-revision",
        summary: "a write is applied whatever happened to the permissions since it was checked",
        scenario: "revoked-permissions",
        rules: &[Rule::RevokedHolds],
    },
    PlantedBug {
        name: "any-revocation-counts",
        summary: "a write is refused and checked again when any other user has lost a right",
        scenario: "revoked-permissions",
        rules: &[Rule::OthersUnaffected],
    },
    PlantedBug {
        name: "stale-permissions",
        summary: "a node goes on with the permissions that it has seen first",
        scenario: "revoked-permissions",
        rules: &[Rule::RevokedHolds],
    },
    PlantedBug {
        name: "forget-vote",
        summary: "a vote is promised but not written",
        scenario: "restart-storm",
        rules: &[Rule::PromiseKept, Rule::OneVotePerTerm],
    },
    PlantedBug {
        name: "apply-out-of-order",
        summary: "two entries of a batch are swapped before they are applied",
        scenario: "steady",
        rules: &[Rule::ApplyOrder],
    },
    PlantedBug {
        name: "drop-watch-event",
        summary: "watches miss some changes",
        scenario: "steady",
        rules: &[Rule::WatchComplete],
    },
    PlantedBug {
        name: "trust-recovered-tail",
        summary: "a start treats the end of the log as durable because it can be read",
        scenario: "failed-sync-then-power-loss",
        rules: &[Rule::PromiseKept, Rule::LostWrite],
    },
    PlantedBug {
        name: "reuse-wiped-id",
        summary: "a node whose directory was lost takes part under its old id",
        scenario: "lost-disk",
        rules: &[Rule::IdentityReused],
    },
    PlantedBug {
        name: "campaign-in-haste",
        summary: "a follower campaigns without failure detector, leader lease or pre-vote",
        scenario: "jitter",
        rules: &[Rule::NeedlessElection],
    },
    PlantedBug {
        name: "lease-stays-ended",
        summary: "a follower that once took its leader for crashed grants every later pre-vote",
        scenario: "rejecting-firewall",
        rules: &[Rule::NeedlessElection],
    },
    PlantedBug {
        name: "ignore-packet-loss",
        summary: "a leader judges links by their present state, and gives way when one is silent by chance",
        scenario: "lossy-follower",
        rules: &[Rule::NeedlessElection],
    },
    PlantedBug {
        name: "keep-title",
        summary: "a leader that cannot write does not hand over",
        scenario: "stalled-leader",
        rules: &[Rule::TitleKept],
    },
    PlantedBug {
        name: "wait-for-deposed-leader",
        summary: "a follower that waits for a deposed leader sends nothing to the next one",
        scenario: "silent-leader",
        rules: &[Rule::HealthyNodeServes],
    },
    PlantedBug {
        name: ERRORS_LAST,
        summary: "a temporary disk error ends the storage of a node",
        scenario: "passing-errors",
        rules: &[Rule::PassingErrorPasses],
    },
    PlantedBug {
        name: "keep-log-for-slow-member",
        summary: "the log is kept for a follower that responds, however far behind it is",
        scenario: "falling-behind",
        rules: &[Rule::LogBounded],
    },
    PlantedBug {
        name: "apply-in-one-slice",
        summary: "a command that deletes many keys blocks all other tasks while it is applied",
        scenario: "large-work",
        rules: &[Rule::NeedlessElection],
    },
    PlantedBug {
        name: "transfer-unchecked",
        summary: "leadership is handed over without checking whether the target can take it",
        scenario: "leadership-transfers",
        rules: &[Rule::TransferTruth, Rule::NeedlessElection],
    },
    PlantedBug {
        name: "raise-format-early",
        summary: "a newer format takes effect before all members support it",
        scenario: "rolling-upgrade",
        rules: &[Rule::FormatInForce],
    },
    PlantedBug {
        name: "promote-unready",
        summary: "a learner becomes a voter without having caught up",
        scenario: "join-under-load",
        rules: &[Rule::VoterKeepsUp],
    },
    PlantedBug {
        name: "change-without-joint",
        summary: "voters are replaced in one step, without a joint configuration",
        scenario: "members-come-and-go",
        rules: &[Rule::JointChange],
    },
    PlantedBug {
        name: "claim-twice",
        summary: "a reserved id is given to a second data directory",
        scenario: "reserved-members",
        rules: &[Rule::IdentityReused],
    },
    PlantedBug {
        name: "always-force",
        summary: "members are changed even if fewer failures are tolerated then",
        scenario: "members-come-and-go",
        rules: &[Rule::ToleranceKept],
    },
    PlantedBug {
        name: "answer-before-change",
        summary: "a change of members is acknowledged as soon as it is proposed",
        scenario: "members-come-and-go",
        rules: &[Rule::ChangeTruth],
    },
    PlantedBug {
        name: "leave-half-done",
        summary: "a change of voters whose leader failed is never completed",
        scenario: "change-interrupted",
        rules: &[Rule::ChangeEnds],
    },
    PlantedBug {
        name: "count-silence-anew",
        summary: "a new leader forgets how long the previous one has not heard a voter",
        scenario: "restless-leaders",
        rules: &[Rule::Liveness],
    },
    PlantedBug {
        name: "remember-silence",
        summary: "a voter that did not answer once counts as silent for ever",
        scenario: "restless-leaders",
        rules: &[Rule::ToleranceKept],
    },
    PlantedBug {
        name: "forget-removed",
        summary: "the ids of removed nodes are forgotten",
        scenario: "members-come-and-go",
        rules: &[Rule::IdentityReused],
    },
    PlantedBug {
        name: "apply-again-after-start",
        summary: "the first command after a start from a snapshot is applied twice",
        scenario: "etcd-crashes",
        rules: &[Rule::SameState, Rule::ApplyOrder],
    },
    PlantedBug {
        name: "skip-after-start",
        summary: "the first command after a start from a snapshot is not applied",
        scenario: "etcd-alone",
        rules: &[Rule::LostWrite, Rule::Revisions, Rule::ApplyOrder],
    },
    PlantedBug {
        name: "one-snapshot-only",
        summary: "a node panics when it receives a second snapshot before it has applied an entry",
        scenario: "etcd-snapshots",
        rules: &[Rule::NodePanicked],
    },
    PlantedBug {
        name: "forgive-compacted-read",
        summary: "only the leader refuses a transaction that reads a compacted revision",
        scenario: "etcd-steady",
        rules: &[Rule::SameState, Rule::RefusedHadNoEffect],
    },
    PlantedBug {
        name: "progress-ahead",
        summary: "a progress notification is sent before all earlier events",
        scenario: "etcd-steady",
        rules: &[Rule::WatchOrder, Rule::WatchComplete, Rule::WatchStream],
    },
    PlantedBug {
        name: "watch-ignores-start",
        summary: "a watch receives changes from before its start revision",
        scenario: "etcd-partitions",
        rules: &[Rule::WatchOrder, Rule::WatchStream],
    },
    PlantedBug {
        name: "repeat-watch-event",
        summary: "a watch that reads old changes receives a revision twice",
        scenario: "etcd-steady",
        rules: &[Rule::WatchOrder],
    },
    PlantedBug {
        name: "lose-slow-watch",
        summary: "a watch that was too slow continues after a revision that it did not receive",
        scenario: "etcd-slow-watchers",
        rules: &[Rule::WatchComplete],
    },
    PlantedBug {
        name: "drop-delete-at-compaction",
        summary: "a watch misses a deletion at the compaction revision",
        scenario: "etcd-steady",
        rules: &[Rule::WatchComplete],
    },
    PlantedBug {
        name: "index-before-first-entry",
        summary: "a new leader answers reads before the first entry of its term is committed",
        scenario: "etcd-young-leaders",
        rules: &[Rule::Linearizable, Rule::Revisions],
    },
    PlantedBug {
        name: "renew-revoked",
        summary: "the renewal of a lease that does not exist is reported as successful",
        scenario: "etcd-steady",
        rules: &[Rule::LeaseRevived],
    },
    PlantedBug {
        name: "one-lane",
        summary: "renewals of leases wait in the same queues as other writes",
        scenario: "protective-stack-under-load",
        rules: &[Rule::UrgentPasses],
    },
    PlantedBug {
        name: "batch-forgets-origin",
        summary: "a node ignores sessions and idempotency keys in a batch, and applies a retry again",
        scenario: "isolate-the-leader",
        rules: &[Rule::ExactlyOnce],
    },
    PlantedBug {
        name: "free-retries",
        summary: "a client retries when its budget is exhausted",
        scenario: "failing-dependencies",
        rules: &[Rule::RetriesBounded],
    },
    PlantedBug {
        name: "breaker-stays-open",
        summary: "the circuit breaker of an endpoint never lets a probe through",
        scenario: "failing-dependencies",
        rules: &[Rule::CascadeEnds],
    },
    PlantedBug {
        name: "archive-exists-is-success",
        summary: "a segment whose number is taken in the archive counts as written",
        scenario: "archive",
        rules: &[Rule::ArchiveTruth, Rule::ArchiveComplete],
    },
    PlantedBug {
        name: "archive-uncommitted",
        summary: "entries are archived before they are committed",
        scenario: "archive",
        rules: &[Rule::ArchiveTruth, Rule::ArchiveComplete],
    },
    PlantedBug {
        name: "archive-delete-needed-base",
        summary: "the base is deleted from which the oldest wanted points are restored",
        scenario: "archive",
        rules: &[Rule::ArchiveTruth],
    },
    PlantedBug {
        name: "restore-without-jump",
        summary: "a restored cluster uses the revisions after its restored point again",
        scenario: "archive",
        rules: &[Rule::Revisions],
    },
    PlantedBug {
        name: "copy-counts-as-witness",
        summary: "a member that has loaded a wrong snapshot helps its sender outvote the right member",
        scenario: "copied-wrong-state",
        rules: &[Rule::DamageContained],
    },
    PlantedBug {
        name: "found-without-asking",
        summary: "nodes that have lost their disks found an empty cluster beside their archive",
        scenario: "operator-mistakes",
        rules: &[Rule::TokensGrow],
    },
    PlantedBug {
        name: "recover-ignores-archive",
        summary: "a recovery drops the later writes in the archive without saying so",
        scenario: "operator-mistakes",
        rules: &[Rule::ArchivedWritesKept],
    },
    PlantedBug {
        name: "successor-without-claim",
        summary: "a restored cluster takes writes without ending the archive chain of the old one",
        scenario: "operator-mistakes",
        rules: &[Rule::ArchivedWritesKept, Rule::OneSuccessor],
    },
    PlantedBug {
        name: "lone-clusters-coexist",
        summary: "recovered nodes that find each other all keep taking writes",
        scenario: "recovered-everywhere",
        rules: &[Rule::OneSuccessor],
    },
    PlantedBug {
        name: "second-primary",
        summary: "a new cluster does not look whether its site's name is taken",
        scenario: "mistakes",
        rules: &[Rule::OneSiteAnswers],
    },
    PlantedBug {
        name: "takeover-unproven",
        summary: "a standby takes over without the proofs that both sites use one store",
        scenario: "mistakes",
        rules: &[Rule::OneSiteAnswers, Rule::NothingBehindEnd, Rule::LostWrite],
    },
    PlantedBug {
        name: "store-change-unreported",
        summary: "a leader uses another store without telling the witness",
        scenario: "mistakes",
        rules: &[Rule::OneSiteAnswers, Rule::LostWrite],
    },
    PlantedBug {
        name: "forget-higher-epoch",
        summary: "a primary that has seen its successor at the witness does not close",
        scenario: "mistakes",
        rules: &[Rule::OneSiteAnswers],
    },
    PlantedBug {
        name: "adopt-fork",
        summary: "a cluster whose disks were put back takes the chain for its own",
        scenario: "mistakes",
        rules: &[Rule::Revisions, Rule::LostWrite],
    },
    PlantedBug {
        name: "keep-permit",
        summary: "a site keeps the permit although only the other one can use the store",
        scenario: "mistakes",
        rules: &[Rule::RecoveryTime],
    },
    PlantedBug {
        name: "wait-for-hanging-call",
        summary: "a call to the store is not made again before its deadline",
        scenario: "mistakes",
        rules: &[Rule::RecoveryTime],
    },
    PlantedBug {
        name: "trust-listing",
        summary: "the last listed segment counts as the end of the chain",
        scenario: "archive-damage",
        rules: &[Rule::StatusTruth],
    },
    PlantedBug {
        name: "trust-conflict",
        summary: "an object counts as written when the store reports a conflict",
        scenario: "archive-damage",
        rules: &[Rule::StatusTruth, Rule::ArchiveComplete],
    },
    PlantedBug {
        name: "restore-assumes-end",
        summary: "a base without segments counts as the newest point",
        scenario: "archive-damage",
        rules: &[Rule::StatusTruth],
    },
    PlantedBug {
        name: "audit-once",
        summary: "objects that were in the archive once count as being there",
        scenario: "archive-damage",
        rules: &[Rule::ArchiveComplete],
    },
    PlantedBug {
        name: "health-ignores-damage",
        summary: "a node leaves the damage that it has found out of its facts",
        scenario: "repair-observed",
        rules: &[Rule::HealthIsTrue],
    },
    PlantedBug {
        name: "health-ignores-log",
        summary: "a node judges its health by heartbeats alone",
        scenario: "wrong-mtu-everywhere",
        rules: &[Rule::FailureIsReported],
    },
    PlantedBug {
        name: "tolerance-ignores-log",
        summary: "a voter that responds counts towards the failures tolerated, even without the log",
        scenario: "wrong-mtu",
        rules: &[Rule::ToleranceIsTrue],
    },
    PlantedBug {
        name: "stall-never-ends",
        summary: "a leader goes on reporting a replication failure that has ended",
        scenario: "wrong-mtu",
        rules: &[Rule::NoFalseAlarm],
    },
    PlantedBug {
        name: "forwarding-fails",
        summary: "a follower applies entries and calls itself healthy, but passes no write on",
        scenario: "steady",
        rules: &[Rule::FailureIsReported],
    },
    PlantedBug {
        name: "alarm-outlasts-repair",
        summary: "a node goes on reporting a repair that has ended",
        scenario: "calm-after-repair",
        rules: &[Rule::NoFalseAlarm],
    },
    PlantedBug {
        name: "ignore-other-site",
        summary: "a node does not report the other site, so the status judges its own site alone",
        scenario: "lost-majority",
        rules: &[Rule::WritesAreLocated],
    },
    PlantedBug {
        name: "two-repairs-at-once",
        summary: "a grant is given although another member is being repaired",
        scenario: "repairs-in-turn",
        rules: &[Rule::OneRepairAtATime],
    },
    PlantedBug {
        name: "compare-unequal-sequences",
        summary: "hashes are compared although the members are at different sequences",
        scenario: "steady",
        rules: &[Rule::FalseDamage],
    },
    PlantedBug {
        name: "snapshot-from-damaged-leader",
        summary: "a leader writes and sends a snapshot of a state that no other voter confirms",
        scenario: "disputed-leader",
        rules: &[Rule::SameState],
    },
];

/// The bug with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static PlantedBug> {
    PLANTED_BUGS.iter().find(|plant| plant.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mainstay_world::Bug;

    use super::*;

    #[test]
    fn the_listed_bugs_are_those_that_have_hooks() {
        let listed: BTreeSet<_> = PLANTED_BUGS.iter().map(|bug| bug.name).collect();
        assert_eq!(listed, Bug::ALL.iter().map(|bug| bug.name()).chain([ERRORS_LAST]).collect());
    }
}
