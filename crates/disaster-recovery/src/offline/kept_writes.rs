//! Lists the writes that a cluster has lost, from the data directory of a node that still has them.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_kv::Envelope;
use mainstay_repair::recorded_loss;
use mainstay_storage::{
    NODE_RECORD_FILE, OfflineReader, ReadError, entry_names::BEFORE_FORCED_PREFIX,
};
use mainstay_world::with_causes;

use crate::{
    ArchiveError, EncryptionKeys, OwnArchive, ProgressReporter, TimeLines,
    archive::{lineage::ChainEnding, write_text::line},
    offline::{
        new_cluster::comparison::{Comparison, StatePlace, cluster_ids},
        quorum_loss::{QuorumRecovery, RecoveryError, open_directory},
        read_only,
    },
};

/// The lost writes in the data directory of a stopped node, which is not changed.
#[derive(Debug)]
pub struct KeptWrites {
    /// Whether the first lost writes may have been purged from its log.
    pub is_incomplete: bool,
    reader: OfflineReader,
    next_index: u64,
}

/// Why the writes cannot be listed.
#[derive(Debug, thiserror::Error)]
pub enum KeptWritesError {
    /// The directory, or its file `repairs`, cannot be read.
    #[error("the directory cannot be read")]
    Directory(#[from] io::Error),
    /// Log, vote or snapshot cannot be used.
    #[error(transparent)]
    Files(#[from] RecoveryError),
    /// An entry cannot be read.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The archive, which shows what was kept, cannot be read.
    #[error("the archive at {location} cannot be read: {why}")]
    Archive {
        /// Where it is.
        location: String,
        /// The reason.
        why: String,
    },
}

impl KeptWrites {
    /// Opens the directory; `None` if nothing shows that any of its writes were given up. The evidence is
    /// one of these:
    /// - a loss that its node has reported
    /// - the new cluster that has replaced these files, if `path` is a directory `before-forced-N`
    /// - the archive at `url`, or the node's own, if another cluster or site has taken over there
    ///
    /// # Errors
    /// [`KeptWritesError`].
    pub async fn open(
        path: &Path,
        url: Option<&str>,
        keys: &EncryptionKeys,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Option<Self>, KeptWritesError> {
        let reader = open_directory(path, progress).await?;
        let purged = reader.purged().map_or(0, |purged| purged.index);
        let last_kept = match recorded_loss(&read_only(path, progress)?).await? {
            Some(lost) => lost.shared_index.unwrap_or(0),
            None => {
                let directory = read_state(path, progress).await?;
                let kept = kept_sequence(&directory, url, keys, progress).await?;
                match kept.filter(|kept| *kept < directory.survivor.store.sequence()) {
                    Some(kept) => index_of(&directory, kept).await?,
                    None => return Ok(None),
                }
            }
        };
        let next_index = last_kept.max(purged).saturating_add(1);
        Ok(Some(Self { is_incomplete: last_kept < purged, reader, next_index }))
    }

    /// The next writes, oldest first and one line each; `None` at the end. The log has requests and
    /// no outcomes, so they include writes that were refused or never acknowledged.
    ///
    /// # Errors
    /// [`KeptWritesError::Log`].
    pub async fn next_lines(&mut self) -> Result<Option<Vec<String>>, KeptWritesError> {
        let entries = self.reader.entries(self.next_index).await?;
        let Some(last) = entries.last() else { return Ok(None) };
        self.next_index = last.index + 1;
        let envelopes = entries.iter().filter_map(|it| Envelope::from_bytes(&it.payload).ok());
        Ok(Some(envelopes.filter_map(|envelope| line(&envelope)).collect()))
    }
}

/// The state of a directory, which a running node may be using.
async fn read_state(
    path: &Path,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<QuorumRecovery, RecoveryError> {
    let reader = open_directory(path, progress).await?;
    QuorumRecovery::of_reader(path.to_path_buf(), reader, progress).await
}

/// The sequence up to which the writes of `directory` were kept; `None` if no other cluster is known to
/// have taken its place.
async fn kept_sequence(
    directory: &QuorumRecovery,
    url: Option<&str>,
    keys: &EncryptionKeys,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<Option<u64>, KeptWritesError> {
    let by_successor = match replacing_directory(&directory.best().path) {
        Some(path) => read_state(&path, progress).await?.survivor.store.origin().copied(),
        None => None,
    };
    if let Some(kept) = by_successor.and_then(|origin| origin.kept_of_directory) {
        return Ok(Some(kept));
    }
    let by_successor = by_successor.map(|origin| origin.kept_sequence);
    let by_archive = match OwnArchive::read(url, directory.original_archive().as_ref(), keys).await
    {
        OwnArchive::Read(lines) => kept_in_archive(&lines, directory).await.map_err(|error| {
            let location = lines.survey().location().to_owned();
            KeptWritesError::Archive { location, why: with_causes(&error) }
        })?,
        OwnArchive::Unknown { location, why } if by_successor.is_none() => {
            return Err(KeptWritesError::Archive { location, why });
        }
        OwnArchive::Unknown { .. } | OwnArchive::None => None,
    };
    Ok(by_successor.into_iter().chain(by_archive).min())
}

/// If `path` is a directory `before-forced-N`: the directory with the files that took its files' place.
fn replacing_directory(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    let number: u32 =
        path.file_name()?.to_str()?.strip_prefix(BEFORE_FORCED_PREFIX)?.parse().ok()?;
    let next = path.with_file_name(format!("{BEFORE_FORCED_PREFIX}{}", number.checked_add(1)?));
    [next, path.parent()?.to_path_buf()].into_iter().find(|it| it.join(NODE_RECORD_FILE).exists())
}

async fn kept_in_archive(
    lines: &TimeLines,
    directory: &QuorumRecovery,
) -> Result<Option<u64>, ArchiveError> {
    let store = &directory.survivor.store;
    let cluster_id = directory.best().reading.directory().cluster_id;
    let Some(line) = lines.of_clusters(&cluster_ids(store, cluster_id)) else { return Ok(None) };
    let own = StatePlace::of(store, cluster_id).chain;
    // Without the end of the directory's chain, writes that were kept would be listed as lost.
    if let ChainEnding::Unknown(error) = lines.survey().chain(own).ending().await? {
        return Err(error);
    }
    let compared = Comparison::of_directory(lines, line, directory).await?;
    if line.last_chain.is_some_and(|last| last.id == own) && !compared.archive_has_more {
        return Ok(None);
    }
    let listed = line.histories.iter().flat_map(|history| &history.chains).map(|chain| chain.id);
    let mut chains: Vec<u64> = listed.chain(line.last_chain.map(|last| last.id)).collect();
    chains.dedup();
    let by_restore = chains.iter().zip(lines.kept_sequences(&chains)).find(|(id, _)| **id == own);
    // A recovery from this directory has kept writes that the archive lacks.
    let kept = by_restore.and_then(|(_id, kept)| kept).unwrap_or(compared.shared_sequence);
    Ok(Some(if compared.has_forked { kept.min(compared.shared_sequence) } else { kept }))
}

/// The index of the last entry up to `sequence`; lower than the log's first one if that was purged.
async fn index_of(directory: &QuorumRecovery, sequence: u64) -> Result<u64, ReadError> {
    let (reader, points) = (&directory.best().reading, &directory.survivor.points);
    if let Some(point) = points.iter().rfind(|point| point.sequence <= sequence) {
        return Ok(point.index);
    }
    // The point lies before the snapshot, and each command since has added one to the sequence.
    let Some(snapshot) = points.first() else { return Ok(0) };
    let mut next = reader.purged().map_or(0, |purged| purged.index + 1);
    let mut commands = Vec::new();
    while next <= snapshot.index {
        let entries = reader.entries(next).await?;
        let Some(last) = entries.last() else { break };
        next = last.index + 1;
        let earlier = entries.iter().filter(|entry| entry.index <= snapshot.index);
        let earlier = earlier.filter(|entry| Envelope::from_bytes(&entry.payload).is_ok());
        commands.extend(earlier.map(|entry| entry.index));
    }
    let later = usize::try_from(snapshot.sequence - sequence).unwrap_or(usize::MAX);
    let first_lost = commands.len().checked_sub(later).and_then(|position| commands.get(position));
    Ok(first_lost.map_or(0, |index| index.saturating_sub(1)))
}
