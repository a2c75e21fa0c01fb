//! How an operator's order can fail.

use mainstay_site_roles::Obstacle;

/// An order that has not led to the state that it asked for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoleChangeError {
    /// Nothing was changed, for this reason.
    #[error("{0}")]
    Refused(String),
    /// It was begun and given up, for this reason; the roles are as before.
    #[error("the change was given up, and {0}")]
    Undone(String),
    /// It was stored, or may have been, and has not ended as asked; this says how things stand.
    #[error("{0}")]
    Unfinished(String),
}

impl From<Obstacle> for RoleChangeError {
    /// An obstacle rejects the order, with the obstacle's message and advice.
    fn from(obstacle: Obstacle) -> Self {
        Self::Refused(obstacle.to_string())
    }
}

impl RoleChangeError {
    /// Rejects an order because this site cannot commit anything.
    pub(super) fn no_quorum() -> Self {
        Self::Refused("this site has no leader with a quorum; see mainstay status".to_owned())
    }
}
