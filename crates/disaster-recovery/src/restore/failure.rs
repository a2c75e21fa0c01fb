//! Why a point cannot be restored, and which points can.

use std::fmt;

use mainstay_kv::{EnvelopeError, RestoreError};
use mainstay_replica::versions::UnsupportedFormat;
use mainstay_storage::LogPosition;

use crate::{
    archive::{ArchiveError, object_names::BaseSnapshotName, point::RestorePoint},
    restore::target::{RestoreTarget, time_text},
};

/// Why a point cannot be restored, with the nearest points that can.
#[derive(Debug, derive_more::Display)]
#[display("{failure}; {nearest}")]
pub struct RestoreFailure {
    /// The cause.
    pub failure: Box<RestoreFailureCause>,
    /// What can be restored.
    pub nearest: Box<NearestRestorePoints>,
}

impl std::error::Error for RestoreFailure {
    /// The message has the cause itself, so only what lies behind that follows.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.failure.source()
    }
}

/// The nearest points that can be restored, as far as is known without trying.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NearestRestorePoints {
    /// The last one before the target.
    pub before: Option<RestorePoint>,
    /// The first one after it.
    pub after: Option<RestorePoint>,
}

/// The cause of a failed restore.
#[derive(Debug, thiserror::Error)]
pub enum RestoreFailureCause {
    /// The archive holds nothing that a restore could begin with.
    #[error("the archive at {location} has no base yet")]
    Empty {
        /// Where it is.
        location: String,
    },
    /// The point lies before everything that is kept.
    #[error("{wanted} lies before everything that the archive keeps")]
    NothingBefore {
        /// The point.
        wanted: RestoreTarget,
    },
    /// The point lies after everything that was archived.
    #[error("{wanted} lies after everything that was archived")]
    NothingThatFar {
        /// The point.
        wanted: RestoreTarget,
    },
    /// The wall times of the entries do not tell which of them were written before the point.
    #[error(
        "the archive cannot tell the state at {wanted}: a clock was wrong or was set, or the \
         cluster did not run for weeks; choose the point with --revision"
    )]
    UnknownTime {
        /// The point.
        wanted: RestoreTarget,
    },
    /// The point lies between the newest segment and a later base.
    #[error(
        "{wanted} lies after the newest segment of the archive and before a later base: the \
         entries between are not archived yet, or were lost in an outage"
    )]
    NotArchived {
        /// The point.
        wanted: RestoreTarget,
    },
    /// The revision lies between two chains.
    #[error(
        "{wanted} lies between the last revision before a change of roles and the first one after \
         it; if a client has seen it, that write is not in the archive: see mainstay backup \
         lost-writes"
    )]
    Skipped {
        /// The point.
        wanted: RestoreTarget,
    },
    /// The point lies in a later chain, and no state before it is archived.
    #[error(
        "{wanted} lies after a change of roles, and the new primary has archived no state up to \
         that point"
    )]
    NoBaseAfterEnd {
        /// The point.
        wanted: RestoreTarget,
    },
    /// The segments around the newest base are gone, so it is not known what followed it.
    #[error("the newest segments of the archive are gone, so it cannot show where it ended")]
    EndUnknown,
    /// The archive cannot be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A base cannot be read.
    #[error(transparent)]
    Base(ArchiveError),
    /// A segment is refused, and so is a later base, perhaps for the lack of another key.
    #[error("a segment cannot be read, nor can a later base ({base})")]
    NeitherBaseNorSegment {
        /// Why the base cannot be read.
        base: String,
        /// Why the segment cannot be read.
        #[source]
        source: ArchiveError,
    },
    /// A base does not contain a store.
    #[error("the base {base} of the archive cannot be used: {source}")]
    BaseContent {
        /// The base.
        base: BaseSnapshotName,
        /// What is wrong with it.
        #[source]
        source: RestoreError,
    },
    /// The store in a base does not match the point that the base declares.
    #[error("the base {base} of the archive has another state hash than it says")]
    OtherBase {
        /// The base.
        base: BaseSnapshotName,
    },
    /// Entries are missing.
    #[error("the archive lacks the entries between {last} and segment {segment}")]
    Gap {
        /// The first segment after the gap.
        segment: u64,
        /// The last entry before it.
        last: LogPosition,
    },
    /// A segment is missing.
    #[error("segment {segment} of the archive is missing")]
    MissingSegment {
        /// Its number.
        segment: u64,
    },
    /// A segment does not refer to the one before it.
    #[error("segment {segment} of the archive does not follow the one before it")]
    OtherChain {
        /// Its number.
        segment: u64,
    },
    /// An entry cannot be read.
    #[error("an entry of segment {segment} of the archive cannot be read: {source}")]
    Entry {
        /// The segment.
        segment: u64,
        /// What is wrong with it.
        #[source]
        source: EnvelopeError,
    },
    /// The entries follow rules that this program does not know.
    #[error(transparent)]
    Rules(UnsupportedFormat),
    /// The restored state is not the one that the cluster had.
    #[error("the state after segment {segment} of the archive has another hash than the cluster's")]
    Diverged {
        /// The segment.
        segment: u64,
    },
    /// The temporary files of cold values cannot be written or read.
    #[error("this machine's disk has failed, not the archive: {0}")]
    Values(std::io::Error),
}

impl From<ArchiveError> for RestoreFailure {
    fn from(error: ArchiveError) -> Self {
        RestoreFailureCause::from(error).into()
    }
}

impl From<RestoreFailureCause> for RestoreFailure {
    fn from(failure: RestoreFailureCause) -> Self {
        Self { failure: Box::new(failure), nearest: Box::default() }
    }
}

impl RestoreFailureCause {
    /// Whether the object store or the local disk has failed, which says nothing about any object.
    pub(super) fn is_outage(&self) -> bool {
        match self {
            Self::Archive(error) | Self::Base(error) => error.is_outage(),
            other => matches!(other, Self::Values(_)),
        }
    }

    /// Whether entries were applied that do not belong to the cluster's state.
    pub(super) const fn corrupts_store(&self) -> bool {
        matches!(self, Self::Diverged { .. } | Self::Rules(_) | Self::Values(_))
    }
}

impl fmt::Display for NearestRestorePoints {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |point: &RestorePoint| {
            let revision = point.state.map_or_else(
                || format!("entry {}", point.position.index),
                |state| format!("revision {}", state.revision),
            );
            format!("{revision} of {}", time_text(point.wall_ms))
        };
        match (&self.before, &self.after) {
            (None, None) => formatter.write_str("no point is known that can be restored now"),
            (Some(point), None) | (None, Some(point)) => {
                write!(formatter, "the nearest point that can be restored is {}", text(point))
            }
            (Some(before), Some(after)) => write!(
                formatter,
                "the nearest points that can be restored are {} and {}",
                text(before),
                text(after)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::point::StoreFingerprint;

    #[test]
    fn a_failure_is_one_sentence_with_the_nearest_points() {
        let point = |revision, wall_ms| RestorePoint {
            position: LogPosition { index: 9, term: 1 },
            sequence: 8,
            wall_ms,
            state: Some(StoreFingerprint { revision, hash: 0 }),
        };
        let failure = RestoreFailure {
            failure: Box::new(RestoreFailureCause::MissingSegment { segment: 7 }),
            nearest: Box::new(NearestRestorePoints {
                before: Some(point(5, 1_766_163_791_250)),
                after: Some(point(9, 1_766_163_801_000)),
            }),
        };
        assert_eq!(
            failure.to_string(),
            "segment 7 of the archive is missing; the nearest points that can be restored are \
             revision 5 of 2025-12-19T17:03:11.250Z and revision 9 of 2025-12-19T17:03:21.000Z"
        );
    }
}
