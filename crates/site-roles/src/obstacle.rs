//! Why a site waits or refuses an order, and what an operator can do about it.

use crate::{ChainEnd, ChainEndKind};

/// A reason not to go on. What follows the first semicolon of its text is the advice.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Obstacle {
    /// A call to the witness has failed.
    #[error("{0}; bring it back, or if the primary is lost, run mainstay dr failover --force")]
    Witness(String),
    /// A call to the witness has failed, and the witness does not count as lost yet.
    #[error("{0}; repeat this in a few seconds, when it counts as lost")]
    WitnessSilent(String),
    /// A call to the archive has failed.
    #[error("{0}; the sites cannot change roles without it")]
    Archive(String),
    /// The rules name no witness.
    #[error(
        "the rules name no witness, so the sites know nothing of each other; run mainstay dr pair \
         move-witness URLS at the primary, or stop that and run mainstay dr failover --force at the \
         standby"
    )]
    NoWitness,
    /// Another change of roles is running.
    #[error("a switchover or failover is under way; wait until mainstay dr status shows its end")]
    Busy,
    /// A switchover at the standby; with the primary's URL.
    #[error(
        "this site is the standby; send the command to the primary{}, or run mainstay dr failover if \
         that is lost", endpoint_hint(.0)
    )]
    IsStandby(String),
    /// A failover at the primary; with the standby's URL.
    #[error(
        "this site is the primary already; if it has just taken over, nothing is left to do. To move \
         away from it, run mainstay dr switchover, or send the command to the standby{}", endpoint_hint(.0)
    )]
    IsPrimary(String),
    /// A failback at the first primary.
    #[error(
        "this site was the first primary, and is the primary already; mainstay dr switchover moves away from it"
    )]
    IsHome,
    /// The standby has no state of the chain.
    #[error(
        "this standby is not filled yet; wait for it, or make a new cluster with mainstay restore"
    )]
    NotFilled,
    /// A cluster that was started as a standby has keys.
    #[error(
        "this cluster has data of its own, which a standby would lose; nothing was changed. Start it \
         with empty data directories, or with --archive instead of --standby-of. If it was restored \
         to replace the primary, run mainstay dr failover --force with its endpoints only"
    )]
    HasOwnData,
    /// Another cluster holds the name of this site, in this pair.
    #[error(
        "this cluster is fenced and takes no writes: another one holds its site's name in the pair \
         of sites {0}. With empty data directories, it becomes the standby when the other site has \
         taken over; without a witness or site names, that also needs --standby-of in place of \
         --archive. To make it the primary with the state that it has, run \
         mainstay dr failover --force with its endpoints only. A cluster that has nothing to do \
         with that pair needs another --site. See docs/runbook/fenced-site.md"
    )]
    Fenced(u64),
    /// A new cluster has ended this site's chain.
    #[error(
        "{}, so this cluster takes no writes any more; start its nodes with empty data directories. \
         mainstay lost-writes --data-dir lists the writes that the archive lacks", successor_clause(.0)
    )]
    HistoryEnded(ChainEnd),
    /// A restored cluster may not continue its archive, for this reason.
    #[error(
        "this restored cluster is fenced and takes no writes, because {0}; if another cluster takes \
         writes in its place, let this node join that one with an empty data directory, and otherwise \
         stop it and run mainstay restore --config again. A copy for a test needs another archive, or \
         none. See docs/runbook/restored-cluster.md#restored-on-several-machines"
    )]
    Outdated(String),
    /// A restored cluster has no site name, and the cluster that it was restored from has one.
    #[error(
        "this restored cluster is fenced and takes no writes, because it has no site name and the old \
         cluster has one; to take the old cluster's place, start it with that cluster's --site. To run \
         it beside that cluster, give it another name"
    )]
    Unnamed,
    /// It could not be checked whether another cluster holds the name of this site.
    #[error("a new cluster takes no writes until it knows that no other one holds its place: {0}")]
    Unchecked(String),
    /// The permit has not expired; with the primary's URL.
    #[error(
        "the primary holds the permit, so it was alive seconds ago; run mainstay dr switchover \
         there{}, or repeat this when the permit has expired", endpoint_hint(.0)
    )]
    PrimaryAlive(String),
    /// A third cluster is taking over.
    #[error("cluster {0} has taken the permit; see mainstay dr status there")]
    OtherHolder(u64),
    /// A third cluster has closed the primary for good.
    #[error(
        "cluster {by} has replaced the primary; start it again, or if it is gone for good, delete the \
         keys below mainstay/sites/{home}/ at the witness and force the failover then"
    )]
    Replaced {
        /// That cluster.
        by: u64,
        /// The pair.
        home: u64,
    },
    /// The chain has gone on without this site.
    #[error(
        "another site has taken over; if this one does not follow it, start it anew with empty data \
         directories"
    )]
    OtherSuccessor,
    /// The chain of the cluster that has taken over is not in this site's store.
    #[error(
        "cluster {0} has replaced the primary, and has no base in the archive of this site yet; if it \
         uses another archive, give this site that one, and it becomes the standby"
    )]
    OtherArchive(u64),
    /// The primary went on without its archive, up to this revision.
    #[error(
        "the primary acknowledged writes while it could not archive them, up to revision {0} at \
         least; bring it back, or give them up with mainstay dr failover --force"
    )]
    Ineligible(u64),
    /// The primary has not looked for the standby's proof; with its revision.
    #[error(
        "the primary has not checked this standby since the pair was set up or the witness or the \
         archive was changed, so the standby may lack writes up to revision {0}; bring the primary \
         back, or give those writes up with mainstay dr failover --force"
    )]
    NotYetProven(u64),
    /// One of the two proofs has failed; with the primary's revision.
    #[error(
        "the sites have not shown that they use the same archive, so the standby may lack writes up \
         to revision {0}; give both the same one, or if the primary is lost, give those writes up \
         with mainstay dr failover --force"
    )]
    Unproven(u64),
    /// The standby's store lacks this segment, which the primary has reported.
    #[error(
        "the primary has archived segment {0}, which this site cannot reach, so it will not take \
         over; both sites need the same archive. If objects were lost, run mainstay backup now at \
         the primary"
    )]
    SegmentUnreachable(u64),
    /// Entries of the chain are missing or damaged.
    #[error("{0}; if objects were lost, run mainstay backup now at the primary")]
    BrokenChain(String),
    /// The witness is new, was moved or was put back, and the primary has not reported there since.
    #[error(
        "the witness has no current report of the primary, so what would be lost is unknown; bring \
         the primary back, or if it is lost, run mainstay dr failover --force"
    )]
    Unreported,
    /// An operator has dissolved the pair.
    #[error("the primary has left the pair; if it is lost, run mainstay dr failover --force")]
    Left,
    /// An operator has paused automatic failover.
    #[error("automatic failover is paused; run mainstay dr resume, or mainstay dr failover")]
    Paused,
    /// No standby keeps up.
    #[error(
        "no standby has reported the primary's revision in time; mainstay dr status at both sites says \
         why, or repeat this when it shows one without lag"
    )]
    StandbyLags,
    /// A deposed site knows no END of its chain.
    #[error(
        "this site has closed for good; it follows its successor when it finds that one's chain"
    )]
    Deposed,
    /// A change has stalled, or is past its deadline.
    #[error("it did not finish in time")]
    Overdue,
    /// An operator has taken the order back.
    #[error("an operator cancelled it")]
    Cancelled,
    /// There is nothing to cancel.
    #[error("no operator's order is under way at this site; see mainstay dr history")]
    NoOrder,
    /// It is too late to cancel.
    #[error("the old primary is closed for good already, so the change goes on")]
    Final,
    /// The END of a switchover may exist.
    #[error(
        "this site may have ended its chain, so the standby may open at any moment; see mainstay dr \
         status. If neither site takes writes after 10 s, bring the archive back, or stop the standby \
         and run mainstay dr cancel --force"
    )]
    EndInDoubt,
}

impl Obstacle {
    /// The message of this obstacle without the advice, which follows the first semicolon.
    #[must_use]
    pub fn cause(&self) -> String {
        self.to_string().split(';').next().unwrap_or_default().to_owned()
    }
}

/// The option that sends a command to `endpoint`, as a hint in a message; empty if that is unknown.
fn endpoint_hint(endpoint: &str) -> String {
    if endpoint.is_empty() { String::new() } else { format!(" (--endpoints {endpoint})") }
}

/// Fails if no site may follow `end`, because the history has ended with it.
pub(crate) fn check_history_goes_on(end: &ChainEnd) -> Result<(), Obstacle> {
    match end.kind {
        ChainEndKind::NewCluster(_) => Err(Obstacle::HistoryEnded(*end)),
        ChainEndKind::Failover | ChainEndKind::Switchover | ChainEndKind::Drill => Ok(()),
    }
}

/// Who has ended a history with `end`, as a clause.
fn successor_clause(end: &ChainEnd) -> String {
    match end.successor {
        0 => "an operator has started a new cluster in its place".to_owned(),
        successor => format!("the restored cluster {successor} has taken its place"),
    }
}
