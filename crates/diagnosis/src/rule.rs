//! What a row of the [table](crate::table) says about a kind of fact.

use std::time::Duration;

use crate::{
    named_enum::named_enum,
    state::{Severity, State},
};

/// How long a fact or a condition must hold before its alert fires, unless its rule says otherwise.
/// So an election or a flapping link wakes nobody.
pub(crate) const HOLD: Duration = Duration::from_secs(5);

/// What follows from a kind of fact, for every view of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rule {
    /// The check of the probes that it fails.
    pub(crate) check: Option<Check>,
    pub(crate) blocks: Blocks,
    pub(crate) alert: AlertRule,
    pub(crate) shown: Shown,
}

/// What a node cannot do while a fact holds. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blocks {
    Nothing,
    /// Writes are refused, at least those that add data.
    Writes,
    /// The node should get no traffic.
    Readiness,
    /// The node serves no request.
    Everything,
}

named_enum! {
    /// A check of `/health` and `/readyz`.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(crate) enum Check {
        Member = "member",
        Leader = "leader",
        Storage = "storage",
        Disk = "disk",
        Quota = "quota",
        Operator = "operator",
        Tasks = "tasks",
        Archive = "archive",
        Site = "site",
        Running = "running",
        Memory = "memory",
        /// Only on request, for etcd's probes; here, learners serve every call.
        NonLearner = "non_learner",
        /// Only on request, for load balancers in front of two sites.
        Primary = "primary",
    }
}

/// The alert of a fact.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AlertRule {
    None,
    /// The alert `read_only`, with the fact's code as its subject.
    ReadOnly,
    /// An alert with the fact's subject.
    Named {
        name: &'static str,
        hold: Duration,
    },
}

/// How a fact appears in the diagnosis.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shown {
    /// As a condition of its own.
    As(OwnCondition),
    /// Through a condition in one of these states, which finds the cause from all nodes together.
    Through(&'static [State]),
    /// As a remark below a diagnosis that finds nothing else.
    Remark,
    /// As a remark below any diagnosis, because it may explain it.
    Cause,
}

/// The condition that a fact is by itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnCondition {
    pub(crate) severity: Severity,
    /// It follows the name of the node.
    pub(crate) headline: &'static str,
    pub(crate) advice: &'static str,
    /// A path below `docs/`.
    pub(crate) page: &'static str,
}

impl Rule {
    pub(crate) const fn own(condition: OwnCondition) -> Self {
        Self::new(Shown::As(condition))
    }

    pub(crate) const fn through(states: &'static [State]) -> Self {
        Self::new(Shown::Through(states))
    }

    pub(crate) const fn remark() -> Self {
        Self::new(Shown::Remark)
    }

    pub(crate) const fn cause() -> Self {
        Self::new(Shown::Cause)
    }

    const fn new(shown: Shown) -> Self {
        Self { check: None, blocks: Blocks::Nothing, alert: AlertRule::None, shown }
    }

    pub(crate) const fn fails(self, check: Check, blocks: Blocks) -> Self {
        Self { check: Some(check), blocks, ..self }
    }

    pub(crate) const fn alerts(self, name: &'static str, hold: Duration) -> Self {
        Self { alert: AlertRule::Named { name, hold }, ..self }
    }

    pub(crate) const fn alerts_read_only(self) -> Self {
        Self { alert: AlertRule::ReadOnly, ..self }
    }
}
