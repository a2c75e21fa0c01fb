//! The file `etcd-conversion`: which of etcd's files a directory was converted from, and how far.
//!
//! It is JSON, and replaced as a whole.

use std::{io, path::Path, sync::Arc};

use mainstay_world::Disk;
use serde::{Deserialize, Serialize};

use crate::data_dir::{copy::Choices, error::ConversionError, fence, files::MARKER, layout};

const TEMPORARY: &str = "etcd-conversion.tmp";

/// The format that this program reads and writes.
const FORMAT: u32 = 1;

const BYTES_MAX: usize = 64 * 1024;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    format: u32,
    /// The fingerprint of etcd's database.
    pub(super) etcd_files: String,
    pub(super) stage: Stage,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The node's files are incomplete.
    Writing,
    /// They are durable; other members may have been told so.
    Written {
        /// The digest of what they contain.
        digest: String,
        /// Kept so that a restart comes to the same state.
        choices: Box<Choices>,
        /// The cluster that they belong to; `None` from a release that kept etcd's id.
        #[serde(default)]
        cluster_id: Option<u64>,
    },
    /// The node may have voted and acknowledged writes.
    Finished,
}

impl Marker {
    pub(super) const fn new(etcd_files: String, stage: Stage) -> Self {
        Self { format: FORMAT, etcd_files, stage }
    }

    /// The marker of `data_dir`, which is among the node's files on `disk`; it is durable.
    pub(super) async fn load(
        data_dir: &Path,
        disk: &Arc<dyn Disk>,
    ) -> Result<Option<Self>, ConversionError> {
        let read = async {
            let file = match disk.open(MARKER).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                opened => opened?,
            };
            let bytes = disk.read_at(file, 0, BYTES_MAX).await;
            disk.close(file).await?;
            disk.sync_directory().await?;
            bytes.map(Some)
        };
        let path = || layout::find_node_dir(data_dir).unwrap_or_default().join(MARKER);
        let Some(bytes) =
            read.await.map_err(|source| ConversionError::Read { path: path(), source })?
        else {
            return Ok(None);
        };
        let marker = serde_json::from_slice(&bytes).ok().filter(|it: &Self| it.format == FORMAT);
        marker.map(Some).ok_or_else(|| ConversionError::Marker { path: path() })
    }

    /// Writes the marker; it is durable when this returns.
    ///
    /// The others may acknowledge writes as soon as they hear of [`Stage::Written`], so from that
    /// stage on etcd cannot start here.
    pub(super) async fn save(
        &self,
        data_dir: &Path,
        disk: &Arc<dyn Disk>,
    ) -> Result<(), ConversionError> {
        let write = async {
            if matches!(self.stage, Stage::Written { .. }) {
                fence::guard(data_dir)?;
            }
            match disk.remove(TEMPORARY).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
            let file = disk.create(TEMPORARY).await?;
            disk.write_at(file, 0, serde_json::to_vec(self)?.into()).await?;
            disk.sync_data(file).await?;
            disk.close(file).await?;
            disk.rename(TEMPORARY, MARKER).await?;
            disk.sync_directory().await
        };
        write.await.map_err(ConversionError::writing(data_dir, "file etcd-conversion"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finished_marker_has_golden_bytes() {
        let golden = r#"{"format":1,"etcd_files":"0f","stage":"finished"}"#;
        let marker = Marker::new("0f".to_owned(), Stage::Finished);
        assert_eq!(serde_json::to_string(&marker).expect("encodes"), golden);
        assert!(serde_json::from_str::<Marker>(golden).expect("decodes") == marker);
    }
}
