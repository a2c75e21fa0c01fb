//! Why an operator's change of roles was not completed, and what to do then.

use mainstay_world::with_causes;

use crate::sites::{WitnessError, commands::CATCH_UP_MAX, takeover_limit::ORDER_VALID_FOR};

/// A request that was not completed. All but [`RoleChangeError::Unfinished`] changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoleChangeError {
    /// This site cannot change anything.
    #[error("this site has no leader with a quorum; see mainstay status")]
    NoQuorum,
    /// Another change of roles is running.
    #[error("a switchover or failover is under way; wait until mainstay dr status shows its end")]
    Busy,
    /// A switchover at the standby.
    #[error(
        "this site is the standby; send the command to the primary{}, or run mainstay dr failover if \
         that is lost", at(.0)
    )]
    IsStandby(String),
    /// A failover at the primary.
    #[error(
        "this site is the primary; run mainstay dr switchover, or send the command to the standby{}", at(.0)
    )]
    IsPrimary(String),
    /// A failback at the first primary.
    #[error("the first primary is the primary already; mainstay dr switchover moves away from it")]
    IsHome,
    /// The standby has no state of the chain.
    #[error(
        "this standby is not filled yet; wait for it, or make a new cluster with mainstay restore"
    )]
    NotFilled,
    /// The request needs a witness.
    #[error(
        "without a witness the sites know nothing of each other; start both with --witness, or stop \
         the primary and run mainstay dr failover --force at the standby"
    )]
    NoWitness,
    /// The witness does not respond.
    #[error("{0}; bring it back, or if the primary is lost, run mainstay dr failover --force")]
    Witness(#[from] WitnessError),
    /// The witness has only just stopped responding.
    #[error("{0}; repeat this in a few seconds, when it counts as lost")]
    WitnessSilent(WitnessError),
    /// The archive does not respond.
    #[error("{0}; the sites cannot change roles without it")]
    Archive(String),
    /// The permit has not expired.
    #[error(
        "the primary holds the permit, so it was alive seconds ago; run mainstay dr switchover \
         there{}, or repeat this when the permit has expired", at(.0)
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
    /// The primary went on without its archive.
    #[error(
        "the primary acknowledged writes while it could not archive them, up to revision {0} at \
         least; bring it back, or give them up with mainstay dr failover --force"
    )]
    Ineligible(u64),
    /// One of the two proofs is missing.
    #[error(
        "the sites have not shown that they use the same archive, so the standby may lack writes up \
         to revision {0}; give both the same one, or if the primary is lost, give those writes up \
         with mainstay dr failover --force"
    )]
    Unproven(u64),
    /// The witness is new, was moved or was put back, and the primary has not reported there since.
    #[error(
        "the witness has no current report of the primary, so what would be lost is unknown; bring \
         the primary back, or if it is lost, run mainstay dr failover --force"
    )]
    Unreported,
    /// An operator has dissolved the pair.
    #[error("the primary has left the pair; if it is lost, run mainstay dr failover --force")]
    Left,
    /// There is nothing to cancel.
    #[error("no operator's failover is under way at this site; see mainstay dr history")]
    NoOrder,
    /// It is too late to cancel.
    #[error("the old primary is closed for good already, so the failover goes on")]
    Final,
    /// The cluster is no site of its pair yet.
    #[error(
        "this cluster is fenced; see mainstay dr status, or make it the primary with the state that \
         it has: mainstay dr failover --force"
    )]
    Fenced,
    /// No standby keeps up.
    #[error(
        "no standby has reported revision {0} within {seconds} s; repeat this when mainstay dr status shows \
         one without lag", seconds = CATCH_UP_MAX.as_secs()
    )]
    StandbyLags(u64),
    /// The standby began the failover and could not finish it.
    #[error("the failover was given up: {0}")]
    Abandoned(String),
    /// The request was accepted, or may have been.
    #[error(
        "the change has not ended yet and goes on by itself; see mainstay dr status at both sites. \
         mainstay dr cancel ends a failover, and so does its deadline of {} s", ORDER_VALID_FOR.as_secs()
    )]
    Unfinished,
}

pub(super) fn archive_error(error: &dyn std::error::Error) -> RoleChangeError {
    RoleChangeError::Archive(with_causes(error))
}

fn at(endpoint: &str) -> String {
    if endpoint.is_empty() { String::new() } else { format!(" (--endpoints {endpoint})") }
}
