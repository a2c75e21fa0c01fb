//! The table of rules: every kind of fact that a node states, and what follows from it.
//!
//! Health, readiness, etcd's health service, alerts, `status`, `doctor` and the console all read
//! this table. A new condition of a node is a row here, and the place in `monitoring` or `service`
//! that states the fact. If several facts fail one check, the earliest row gives its reason.

use std::time::Duration;

use mainstay_api::Fact;

use crate::{
    rule::{Blocks, Check, HOLD, OwnCondition, Rule},
    state::{Severity, State},
};

/// Longer than a change of roles.
pub(crate) const SITE_HOLD: Duration = Duration::from_secs(15);

/// Longer than a member usually takes to catch up after a restart.
const CATCH_UP_HOLD: Duration = Duration::from_secs(120);

/// The rule of every alarm of a site. One cause raises several, at both sites.
const SITE_ALARM: Rule = Rule::through(&[
    State::PrimaryLost,
    State::Fenced,
    State::Forked,
    State::FailedOver,
    State::WitnessAway,
    State::ArchiveAway,
    State::StandbyLost,
    State::SiteAlarm,
    State::WitnessDegraded,
])
.fails(Check::Site, Blocks::Nothing)
.alerts("site_alarm", SITE_HOLD);

macro_rules! table {
    ($($(#[$doc:meta])+ $kind:ident $code:literal => $rule:expr;)+) => {
        /// The kind of a [`Fact`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum FactKind {
            $($(#[$doc])+ $kind,)+
        }

        impl FactKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind,)+];

            /// Its [`Fact::code`].
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self {
                    $(Self::$kind => $code,)+
                }
            }

            pub(crate) const fn rule(self) -> Rule {
                match self {
                    $(Self::$kind => $rule,)+
                }
            }
        }
    };
}

table! {
    /// The node is not a member of any cluster.
    NotMember "not_member" => Rule::through(&[State::Founding, State::Outsider])
        .fails(Check::Member, Blocks::Everything);
    /// A node in the `bootstrap` list does not respond. The fact's `subject` is that node's name,
    /// and its `detail` is the peer address.
    FounderMissing "founder_missing" => Rule::through(&[State::Founding]);
    /// The node is a learner, so it has no vote.
    Learner "learner" => Rule::through(&[State::Joining, State::Replacing])
        .fails(Check::NonLearner, Blocks::Nothing);
    /// The node does not know of a leader that has a quorum.
    NoLeader "no_leader" => Rule::through(&[State::NoQuorum, State::MemberCutOff])
        .fails(Check::Leader, Blocks::Readiness);
    /// The leader reaches a quorum, but has committed nothing for several seconds. If the network
    /// drops only large messages, the fact's subject is `large`.
    NotCommitting "not_committing" => Rule::through(&[State::NoQuorum])
        .fails(Check::Leader, Blocks::Readiness);
    /// The node is in contact with the leader, but gets no entries from it or cannot forward
    /// requests to it.
    CutOff "cut_off" => Rule::through(&[State::MemberCutOff])
        .fails(Check::Leader, Blocks::Readiness)
        .alerts("cut_off", HOLD);
    /// The node has not caught up with the leader's log, or is several seconds behind it.
    LogBehind "log_behind" => Rule::through(&[State::MemberCutOff, State::Joining])
        .fails(Check::Leader, Blocks::Readiness)
        .alerts("log_behind", CATCH_UP_HOLD);
    /// The node rejects writes, because the cluster's data format is older than that of Mainstay
    /// 0.1.4.
    OldFormat "old_format" => Rule::own(OwnCondition {
        severity: Severity::Critical,
        headline: "refuses writes, because the data format in force is too old",
        advice: "Start all members, and the standby if there is one, with 0.1.4 or later.",
        page: "operate/members.md#restarts-and-upgrades",
    })
    .fails(Check::Leader, Blocks::Readiness)
    .alerts_read_only();
    /// The node is the leader, and cannot send its log to a running member. The fact's subject is that
    /// member's name.
    ReplicationFailing "replication_failing" => Rule::through(&[State::NoQuorum, State::MemberCutOff])
        .alerts("replication_failing", HOLD);
    /// A member responds only at its former peer address. The fact's subject is its name.
    FormerAddressInUse "former_address_in_use" => Rule::remark();
    /// The node's peer address differs from the one that its cluster has stored for it.
    PeerAddressChanged "peer_address_changed" => Rule::remark();
    /// The node is shutting down.
    Stopping "stopping" => Rule::own(OwnCondition {
        severity: Severity::Notice,
        headline: "is shutting down",
        advice: "Send requests to the other nodes.",
        page: "operate/members.md#restarts-and-upgrades",
    })
    .fails(Check::Running, Blocks::Everything);

    /// The node's store is damaged.
    StoreDamaged "store_damaged" => Rule::through(&[State::Damaged])
        .fails(Check::Storage, Blocks::Everything);
    /// The leader's store is damaged, so writes fail until another voter has taken over.
    LeaderDamaged "leader_damaged" => Rule::through(&[State::Damaged])
        .fails(Check::Leader, Blocks::Readiness);
    /// A write or sync has failed, or an entry cannot be applied.
    StorageFailed "storage_failed" => Rule::through(&[State::StorageFailed])
        .fails(Check::Storage, Blocks::Readiness)
        .alerts_read_only();
    /// The node's memory may hold the only copy of the data, because its files are damaged or gone
    /// and no other voter has its state. Do not stop it.
    OnlyCopy "only_copy" => Rule::through(&[State::StorageFailed]);
    /// The voters' stores differ, and no majority of them agrees on one state.
    Disputed "disputed" => Rule::through(&[State::Disputed])
        .fails(Check::Storage, Blocks::Writes)
        .alerts_read_only();
    /// A client of the etcd API has raised the alarm `CORRUPT`.
    CorruptAlarm "corrupt_alarm" => ETCD_ALARM.fails(Check::Storage, Blocks::Writes);
    /// One of the node's files is damaged, but the store in its memory is intact.
    FileDamaged "file_damaged" => Rule::through(&[State::Damaged])
        .fails(Check::Storage, Blocks::Nothing);
    /// A member still has writes that the cluster has lost. The fact's subject is the member's name.
    LostWrites "lost_writes" => Rule::through(&[State::LostWrites]);
    /// A member has asked to go offline for a repair, and may be offline now. The fact's subject is
    /// the member's id.
    AwayForRepair "away_for_repair" => Rule::through(&[State::Repairing]);

    /// So many voters have nearly full disks that writes are rejected.
    DiskReserve "disk_reserve" => Rule::through(&[State::Full])
        .fails(Check::Disk, Blocks::Writes)
        .alerts_read_only();
    /// The disk of this node is nearly full.
    DiskNearlyFull "disk_nearly_full" => Rule::through(&[State::Full, State::CheckFailed])
        .fails(Check::Disk, Blocks::Nothing);
    /// The store is at its quota.
    Quota "quota" => Rule::through(&[State::Full])
        .fails(Check::Quota, Blocks::Writes)
        .alerts_read_only();
    /// A client of the etcd API has raised the alarm `NOSPACE`.
    NoSpaceAlarm "nospace_alarm" => ETCD_ALARM.fails(Check::Quota, Blocks::Writes);
    /// The node has reached its memory limit.
    Memory "memory" => Rule::own(OwnCondition {
        severity: Severity::Critical,
        headline: "refuses writes for lack of memory",
        advice: "Delete what is not needed and compact, or give the node more memory.",
        page: "runbook/full-disk.md",
    })
    .fails(Check::Memory, Blocks::Writes)
    .alerts_read_only();
    /// An operator has made the cluster read-only.
    Operator "operator" => Rule::through(&[State::ReadOnly])
        .fails(Check::Operator, Blocks::Writes)
        .alerts_read_only();
    /// An import from etcd is running, so the cluster rejects writes.
    Import "import" => Rule::through(&[State::ReadOnly])
        .fails(Check::Operator, Blocks::Writes)
        .alerts_read_only();

    /// The site rejects writes, because it is not the primary or cannot prove that it is. This is
    /// normal at a standby.
    SiteClosed "site_closed" => Rule::through(&[State::Standby, State::SiteAlarm])
        .fails(Check::Primary, Blocks::Writes);
    /// The node is a standby that has not loaded the primary's data yet.
    StandbyEmpty "standby_empty" => Rule::through(&[State::ChangingRoles])
        .fails(Check::Site, Blocks::Readiness);
    /// Writing to the archive fails or is falling behind.
    ArchiveFailing "archive_failing" => Rule::through(&[State::ArchiveAway, State::Forked])
        .fails(Check::Archive, Blocks::Nothing)
        .alerts("archive_behind", HOLD);
    /// The archive has writes that the cluster no longer has.
    Forked "forked" => SITE_ALARM;
    /// The background task that makes the site a primary or a standby has just failed.
    SiteError "site_error" => SITE_ALARM;
    /// The last call to the witness has failed.
    WitnessAway "witness_away" => SITE_ALARM;
    /// The witness has a quorum, but some of its voters are down.
    WitnessDegraded "witness_degraded" => SITE_ALARM;
    /// The primary can reach neither the witness nor the archive, so it cannot prove that it is
    /// still the primary.
    RoleUnproven "role_unproven" => SITE_ALARM;
    /// The witness has not confirmed recently that this site is the primary, so each write waits
    /// until it is archived.
    NoPermit "no_permit" => SITE_ALARM;
    /// The standby can reach the archive and the primary cannot, so the primary allows the standby
    /// to take over.
    PrimaryYields "primary_yields" => SITE_ALARM;
    /// The two sites do not use the same archive.
    SeparateArchives "separate_archives" => SITE_ALARM;
    /// The primary has acknowledged writes that it could not archive, so nobody knows how much a
    /// failover would lose.
    UnarchivedWrites "unarchived_writes" => SITE_ALARM;
    /// No standby has reported to the witness recently.
    NoStandby "no_standby" => SITE_ALARM;
    /// The primary's lease at the witness has expired, so the standby is allowed to take over.
    PermitExpired "permit_expired" => SITE_ALARM;
    /// The standby is far behind a primary that is still running.
    StandbyBehind "standby_behind" => SITE_ALARM;
    /// The primary has not reported to the witness recently.
    PrimaryUnreported "primary_unreported" => SITE_ALARM;
    /// The site cannot write to the archive.
    Unarchived "unarchived" => SITE_ALARM;
    /// The archive or failover rules in effect are less safe than those in the nodes' options.
    Unprotected "unprotected" => SITE_ALARM;
    /// The primary cannot compact old revisions in the witness cluster, so they accumulate.
    WitnessGrows "witness_grows" => SITE_ALARM;

    /// A background task has failed recently. The fact's subject is its name.
    TaskFailed "task_failed" => Rule::own(OwnCondition {
        severity: Severity::Warning,
        headline: "has a background task that fails",
        advice: "Read the cause in its log.",
        page: "runbook/escalation.md",
    })
    .fails(Check::Tasks, Blocks::Nothing)
    .alerts("task_failed", HOLD);
    /// The latest restore drill has failed.
    DrillFailed "drill_failed" => Rule::own(OwnCondition {
        severity: Severity::Warning,
        headline: "could not restore the archive in a drill",
        advice: "Remove the cause, and repeat the drill.",
        page: "operate/archive.md#test-it",
    })
    .alerts("drill_failed", HOLD);
    /// The latest verification of the archive on this node has found damage.
    VerificationFailed "verification_failed" => Rule::own(OwnCondition {
        severity: Severity::Warning,
        headline: "has found damage in the archive",
        advice: "Write a new full copy with mainstay backup now. When the damaged objects are \
                 replaced or removed, repeat the verification on this node.",
        page: "operate/archive.md#test-it",
    });
    /// A certificate expires within two weeks.
    CertificateExpires "certificate_expires" => Rule::remark().alerts("certificate_expires", HOLD);
    /// An error budget is being used up quickly. The fact's subject is its name.
    BudgetBurning "budget_burning" => Rule::remark().alerts("budget_burning", HOLD);
    /// Calls to the archive, a webhook or the trace collector are suspended, because they keep failing.
    BreakerOpen "breaker_open" => Rule::remark().alerts("breaker_open", HOLD);
    /// Old versions of keys are filling the store, and nothing compacts them.
    HistoryGrows "history_grows" => Rule::remark();
    /// A client has reached its limit on connections, memory, leases or idempotency keys. Other
    /// clients are served.
    ShareUsedUp "share_used_up" => Rule::own(OwnCondition {
        severity: Severity::Warning,
        headline: "refuses a client that has used up its share",
        advice: "Find the client with mainstay top, and stop or limit it.",
        page: "runbook/flooding-client.md",
    });
    /// One client sends many requests or is often refused. Only root sees this fact.
    BusyClient "busy_client" => Rule::cause();
    /// The store is nearly full, and the fact names what takes the most space. Only root sees it.
    SpaceCause "space_cause" => Rule::cause();
}

const ETCD_ALARM: Rule = Rule::own(OwnCondition {
    severity: Severity::Critical,
    headline: "refuses writes through the etcd API, because a client has raised an alarm",
    advice: "Remove its cause, and then the alarm, with etcdctl alarm disarm.",
    page: "reference/etcd.md",
})
.alerts_read_only();

impl FactKind {
    /// The kind of `fact`; `None` if a later version has stated it.
    #[must_use]
    pub fn of(fact: &Fact) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.is(fact))
    }

    /// Whether `fact` is of this kind.
    #[must_use]
    pub fn is(self, fact: &Fact) -> bool {
        fact.code == self.code()
    }

    /// A fact of this kind.
    #[must_use]
    pub fn fact(self, detail: impl Into<String>) -> Fact {
        Fact::new(self.code(), detail)
    }

    /// Whether writes are refused while it holds.
    #[must_use]
    pub fn blocks_writes(self) -> bool {
        self.rule().blocks >= Blocks::Writes
    }

    /// The check of the probes that it fails.
    #[must_use]
    pub fn check(self) -> Option<&'static str> {
        self.rule().check.map(Check::as_str)
    }
}
