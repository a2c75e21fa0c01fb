//! The writes and protections that a new cluster would knowingly give up, and that need an operator's consent.

use crate::restore::target::time_text;

/// A reason to go on only with `--accept-loss`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The archive has writes that the chosen state lacks.
    #[error(
        "the archive has writes that this state lacks, up to revision {revision} of {}",
        time_text(*.wall_ms)
    )]
    ArchivedWrites {
        /// The archive's newest revision.
        revision: u64,
        /// The time of its last write, in milliseconds since 1970.
        wall_ms: u64,
    },
    /// The archive may have later writes.
    #[error("the archive at {location} may have later writes, but cannot be read: {why}")]
    UnknownArchive {
        /// Where it is.
        location: String,
        /// The reason.
        why: String,
    },
    /// A data directory has writes that the chosen state lacks.
    #[error(
        "{directory} has writes that the archive lacks, up to revision {revision}; mainstay \
         lost-writes --data-dir lists them"
    )]
    DirectoryWrites {
        /// The directory.
        directory: String,
        /// Its revision.
        revision: u64,
    },
    /// The data directory that is replaced may have later writes.
    #[error("the node's data directory may have later writes, but cannot be read: {why}")]
    UnknownDirectory {
        /// The reason.
        why: String,
    },
    /// Only the intact part of a data directory can be used.
    #[error(
        "{directory} is damaged: {damage}; the new cluster gets the revisions up to {revision}, and \
         later ones are given up"
    )]
    Damage {
        /// The directory.
        directory: String,
        /// What is wrong with it.
        damage: String,
        /// The revision of the chosen state.
        revision: u64,
    },
    /// The other site of the pair takes the writes.
    #[error(
        "the other site is the primary, so the new cluster starts fenced, and making it the primary \
         gives up that site's later writes; with empty data directories, this site becomes the standby \
         and nothing is lost (without a witness or site names, that needs the option standby_of)"
    )]
    OtherSiteIsPrimary,
    /// The old cluster required users, and the chosen state does not.
    #[error(
        "the old cluster has authentication enabled and this state does not, so the new cluster is \
         open to everybody until you run mainstay auth enable, unless its nodes have require_users"
    )]
    Authentication,
    /// Users were deleted, got another password or lost a right after the chosen state.
    #[error(
        "these users get back an account, a password or a right that was taken from them since: {}",
        users.join(", ")
    )]
    RevokedAccess {
        /// Their names.
        users: Vec<String>,
    },
}

/// The refusal to give up writes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}. Nothing was done; to go on at that price, add --accept-loss", self.reasons())]
pub struct LossNotAccepted(pub Vec<Loss>);

impl LossNotAccepted {
    /// The losses, as one sentence.
    #[must_use]
    pub fn reasons(&self) -> String {
        self.0.iter().map(Loss::to_string).collect::<Vec<_>>().join(". Also, ")
    }
}
