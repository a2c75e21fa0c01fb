//! The identity in file headers, and the refusal of files that belong to others.
//!
//! Every file begins with a [`FileHeader`]. Reading a file checks that the header is valid and of
//! the expected kind, and that it names this node, this cluster and this epoch. A file written
//! before the directory joined a cluster has cluster id 0 and is accepted.

use bytes::Bytes;
use mainstay_codec::{CIPHER_CLEAR, FileHeader, FileHeaderError, FileKind};

/// The owner of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster; 0 before the directory joined one.
    pub cluster_id: u64,
    /// The node that the directory permanently belongs to.
    pub node_id: u64,
    /// The epoch of the cluster.
    pub epoch: u64,
}

/// The remedy for damaged and missing files.
pub(crate) const DAMAGE_REMEDY: &str = "see docs/runbook/damaged-data.md";

/// The remedy for a file whose header cannot be used.
pub(crate) const fn remedy_for_header(error: &FileHeaderError) -> &'static str {
    match error {
        FileHeaderError::NewerFormat { .. } | FileHeaderError::Cipher(_) => {
            "start the program that wrote it, or a newer one"
        }
        FileHeaderError::Short { .. }
        | FileHeaderError::ForeignMagic
        | FileHeaderError::Checksum { .. }
        | FileHeaderError::Kind { .. } => DAMAGE_REMEDY,
    }
}

impl ForeignFileError {
    /// Whether the header is not one that any node wrote for this file.
    pub(crate) const fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Header(
                FileHeaderError::Short { .. }
                    | FileHeaderError::ForeignMagic
                    | FileHeaderError::Checksum { .. }
                    | FileHeaderError::Kind { .. }
            )
        )
    }

    /// The remedy.
    pub(crate) const fn remedy(&self) -> &'static str {
        match self {
            Self::Header(error) => remedy_for_header(error),
            Self::Node { .. } | Self::Cluster { .. } | Self::Epoch { .. } => {
                "start the node with its own data directory"
            }
        }
    }
}

/// Why this node must not read a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForeignFileError {
    /// The header is invalid, or has another kind or an unsupported format.
    #[error("its header cannot be used")]
    Header(#[source] FileHeaderError),
    /// A file of another node.
    #[error(
        "it belongs to node {found}, this is node {expected}: \
         the data directory of another node, or a file copied from one"
    )]
    Node {
        /// The node in the header.
        found: u64,
        /// This node.
        expected: u64,
    },
    /// A file of another cluster.
    #[error(
        "it belongs to cluster {found}, this node is in cluster {expected}: \
         a file copied from another cluster"
    )]
    Cluster {
        /// The cluster in the header.
        found: u64,
        /// The cluster of this node.
        expected: u64,
    },
    /// A file of another epoch.
    #[error(
        "it belongs to epoch {found} of the cluster, this node is in epoch {expected}: \
         a file from before or after a disaster recovery"
    )]
    Epoch {
        /// The epoch in the header.
        found: u64,
        /// The epoch of this node.
        expected: u64,
    },
}

impl Identity {
    /// The owner that a file header names.
    #[must_use]
    pub const fn of(header: &FileHeader) -> Self {
        Self { cluster_id: header.cluster_id, node_id: header.node_id, epoch: header.epoch }
    }

    /// The header of a new file.
    #[must_use]
    pub const fn header(&self, kind: FileKind, format: u16) -> FileHeader {
        FileHeader {
            kind,
            format,
            cipher: CIPHER_CLEAR,
            cluster_id: self.cluster_id,
            node_id: self.node_id,
            epoch: self.epoch,
            key_id: 0,
        }
    }

    /// Decodes the file header at the start of `bytes` and refuses a file that belongs to others.
    pub(crate) fn check(
        &self,
        bytes: &Bytes,
        kind: FileKind,
        newest_format: u16,
    ) -> Result<(), ForeignFileError> {
        let header =
            FileHeader::from_bytes(bytes, kind, newest_format).map_err(ForeignFileError::Header)?;
        if header.node_id != self.node_id {
            return Err(ForeignFileError::Node { found: header.node_id, expected: self.node_id });
        }
        if header.cluster_id == 0 {
            return Ok(());
        }
        if header.cluster_id != self.cluster_id {
            return Err(ForeignFileError::Cluster {
                found: header.cluster_id,
                expected: self.cluster_id,
            });
        }
        if header.epoch != self.epoch {
            return Err(ForeignFileError::Epoch { found: header.epoch, expected: self.epoch });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: Identity = Identity { cluster_id: 7, node_id: 3, epoch: 2 };

    fn check(header: Identity) -> Result<(), ForeignFileError> {
        let bytes = header.header(FileKind::Vote, 1).to_bytes();
        OURS.check(&Bytes::copy_from_slice(&bytes), FileKind::Vote, 1)
    }

    #[test]
    fn a_file_of_another_node_cluster_or_epoch_is_refused_by_name() {
        assert_eq!(check(OURS), Ok(()));
        assert_eq!(
            check(Identity { node_id: 4, ..OURS }),
            Err(ForeignFileError::Node { found: 4, expected: 3 })
        );
        assert_eq!(
            check(Identity { cluster_id: 8, ..OURS }),
            Err(ForeignFileError::Cluster { found: 8, expected: 7 })
        );
        assert_eq!(
            check(Identity { epoch: 1, ..OURS }),
            Err(ForeignFileError::Epoch { found: 1, expected: 2 })
        );
    }

    #[test]
    fn a_file_written_before_the_cluster_was_created_is_accepted() {
        assert_eq!(check(Identity { cluster_id: 0, epoch: 0, ..OURS }), Ok(()));
    }
}
