//! The result of a diagnosis: conditions with their consequences and advice.

use std::{fmt, iter};

use crate::deployment::Site;

/// What is the case, the most important condition first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The condition that an operator should read first; no other is more severe.
    pub main: Condition,
    /// Conditions with other causes, the most severe first.
    pub others: Vec<Condition>,
}

/// One root cause, or the absence of any.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// Its kind.
    pub state: State,
    /// How urgent it is.
    pub severity: Severity,
    /// The cluster that it is about; `None` for the whole deployment.
    pub cluster_id: Option<u64>,
    /// The name of the member, or the endpoint, that it is about; otherwise empty.
    pub subject: String,
    /// The cause in one line, without a full stop.
    pub headline: String,
    /// The evidence, what follows from the cause and what still works, as whole sentences.
    pub consequences: Vec<String>,
    /// What to do; `None` if there is nothing to do.
    pub advice: Option<Advice>,
}

/// What to do about a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Advice {
    /// The action, as whole sentences.
    pub text: String,
    /// The command to run first.
    pub command: Option<String>,
    /// The page of the manual, such as `docs/runbook/lost-node.md`.
    pub page: Option<String>,
}

/// How urgent a condition is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Everything that was checked works.
    Ok,
    /// Something planned or passing is under way.
    Notice,
    /// Clients are served, but somebody has to act.
    Warning,
    /// Clients are refused or will be within an hour, or data is in danger.
    Critical,
}

/// The kind of a condition. Of two that are equally severe, the earlier one is reported first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum State {
    /// No node responds.
    NoResponse,
    /// The endpoints belong to clusters that are no pair of sites.
    SeveralClusters,
    /// The founders of a new cluster wait for each other.
    Founding,
    /// A cluster has no leader with a quorum.
    NoQuorum,
    /// The primary site is lost, and the standby has not taken over.
    PrimaryLost,
    /// Another cluster holds the name of a site.
    Fenced,
    /// A cluster has lost entries that it had committed.
    Forked,
    /// The stores of the voters differ, and no majority agrees.
    Disputed,
    /// A member has stopped trying to repair its damage.
    RepairGivenUp,
    /// A member has found damage in its memory or its files.
    Damaged,
    /// A member repairs its damage, or waits to.
    Repairing,
    /// The store is at its quota, or disks are full.
    Full,
    /// The storage of a member failed.
    StorageFailed,
    /// The sites are changing roles.
    ChangingRoles,
    /// The standby has taken over from a lost primary.
    FailedOver,
    /// A site cannot use the witness.
    WitnessAway,
    /// The archive cannot be used.
    ArchiveAway,
    /// No standby follows the primary.
    StandbyLost,
    /// A site raises an alarm that no other condition explains.
    SiteAlarm,
    /// A member is down.
    MemberDown,
    /// A member runs, but has no contact with the leader.
    MemberCutOff,
    /// A new node is replacing a member.
    Replacing,
    /// At the present trend, the store reaches its quota.
    QuotaRunsOut,
    /// At the present trend, the disk of a member fills up.
    DiskRunsOut,
    /// At the present trend, a member reaches its limit of memory.
    MemoryRunsOut,
    /// The disk of a voter is much slower than its peers' and than it was.
    SlowDisk,
    /// The links of a voter are much slower than its peers' and than they were.
    SlowLinks,
    /// A node responds, but is in no cluster.
    Outsider,
    /// A client address does not respond.
    Unreachable,
    /// A measurement is beyond its threshold.
    CheckFailed,
    /// An operator or an import has made the cluster read-only.
    ReadOnly,
    /// A member is reserved, or has no vote yet.
    Joining,
    /// No voter is in the preferred zone, or the nodes prefer different ones.
    PreferredZone,
    /// The nodes that were asked are a sound standby.
    Standby,
    /// Nothing is wrong.
    Healthy,
}

impl Diagnosis {
    /// All conditions, the main one first.
    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        iter::once(&self.main).chain(&self.others)
    }
}

impl Condition {
    pub(crate) fn new(state: State, severity: Severity, headline: impl Into<String>) -> Self {
        Self {
            state,
            severity,
            cluster_id: None,
            subject: String::new(),
            headline: headline.into(),
            consequences: Vec::new(),
            advice: None,
        }
    }

    pub(crate) fn about(self, subject: &str) -> Self {
        Self { subject: subject.to_owned(), ..self }
    }

    pub(crate) fn at(self, site: &Site) -> Self {
        Self { cluster_id: Some(site.cluster_id), ..self }
    }

    pub(crate) fn with(self, consequence: impl Into<String>) -> Self {
        self.with_all([consequence.into()])
    }

    pub(crate) fn with_all(mut self, consequences: impl IntoIterator<Item = String>) -> Self {
        self.consequences.extend(consequences);
        self
    }

    /// Sets the advice; `command` and `page`, a path below `docs/`, may be empty.
    pub(crate) fn advise(self, text: impl Into<String>, command: &str, page: &str) -> Self {
        let command = (!command.is_empty()).then(|| command.to_owned());
        let page = (!page.is_empty()).then(|| format!("docs/{page}"));
        Self { advice: Some(Advice { text: text.into(), command, page }), ..self }
    }

    /// The headline and the consequences in one line.
    #[must_use]
    pub fn description(&self) -> String {
        let consequences = self.consequences.iter().map(|sentence| format!(" {sentence}"));
        format!("{}.{}", self.headline, consequences.collect::<String>())
    }
}

/// The description and the advice in one line.
impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.description())?;
        self.advice.iter().try_for_each(|advice| write!(formatter, " {advice}"))
    }
}

/// The action, the command and the page in one line.
impl fmt::Display for Advice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)?;
        self.command.iter().try_for_each(|command| write!(formatter, " Run `{command}`."))?;
        self.page.iter().try_for_each(|page| write!(formatter, " See {page}"))
    }
}

impl Severity {
    /// The severity in one word.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl State {
    /// The name of the state in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoResponse => "no_response",
            Self::SeveralClusters => "several_clusters",
            Self::Founding => "founding",
            Self::NoQuorum => "no_quorum",
            Self::PrimaryLost => "primary_lost",
            Self::Fenced => "fenced",
            Self::Forked => "forked",
            Self::Disputed => "disputed",
            Self::Damaged => "damaged",
            Self::Repairing => "repairing",
            Self::RepairGivenUp => "repair_given_up",
            Self::Full => "full",
            Self::StorageFailed => "storage_failed",
            Self::ChangingRoles => "changing_roles",
            Self::FailedOver => "failed_over",
            Self::WitnessAway => "witness_away",
            Self::ArchiveAway => "archive_away",
            Self::StandbyLost => "standby_lost",
            Self::SiteAlarm => "site_alarm",
            Self::MemberDown => "member_down",
            Self::MemberCutOff => "member_cut_off",
            Self::Replacing => "replacing",
            Self::QuotaRunsOut => "quota_runs_out",
            Self::DiskRunsOut => "disk_runs_out",
            Self::MemoryRunsOut => "memory_runs_out",
            Self::SlowDisk => "slow_disk",
            Self::SlowLinks => "slow_links",
            Self::Outsider => "outsider",
            Self::Unreachable => "unreachable",
            Self::CheckFailed => "check_failed",
            Self::ReadOnly => "read_only",
            Self::Joining => "joining",
            Self::PreferredZone => "preferred_zone",
            Self::Standby => "standby",
            Self::Healthy => "healthy",
        }
    }
}
