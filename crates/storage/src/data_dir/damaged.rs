//! A directory that cannot be opened because of damage: what is left of it, and its repair.
//!
//! Deciding what the repaired log must contain takes other nodes, and is left to the caller. A power
//! loss between any two steps of [`DamagedDirectory::repair`] leaves either the damage, which the
//! next start finds again, or the repaired log:
//!
//! 1. write the vote to a new file
//! 2. copy the damaged segments; a rename would make the log look shorter instead of damaged
//! 3. write the repaired log, which replaces all segments at once, and remove those
//! 4. set damaged snapshots and a damaged vote file aside

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    iter::repeat_n,
    sync::Arc,
};

use bytes::Bytes;
use mainstay_world::{Buggify, Disk, retry, sleep};
use parking_lot::Mutex;

use crate::{
    data_dir::{
        evidence::{keep_copy, original_name, set_aside},
        inventory::{FileInventory, list_files},
    },
    disk::{
        SECTOR_LEN,
        lenient_read::{READ_ATTEMPTS, READ_PAUSE, read_leniently},
        retrying_disk::RetryingDisk,
    },
    entry::{LogEntry, LogPosition},
    error::{
        corruption::DamagedRange,
        open::{FileAction, OpenError},
    },
    identity::Identity,
    options::StorageOptions,
    snapshot::{
        SnapshotFile, SnapshotInfo, SnapshotState, SnapshotStore, read_snapshot,
        reader::{SnapshotReadError, SnapshotReader},
        snapshot_number,
        writer::SnapshotTarget,
    },
    values::ValueFiles,
    vote::{FILE_LEN, Vote, VoteFile, VoteRecord, read_damaged_vote_file, vote_name},
    wal::{
        known_terms::{KnownTerms, TermSpan},
        recovery::{
            ReadLimits, read_log,
            replace_log::{RepairedLog, replace_log},
            rewrite_tail::TailRewriteTarget,
            survey::{LogSurvey, survey_log},
        },
        segment::{segment_id, segment_name},
    },
};

/// The most places of damage that a description lists.
const LISTED_MAX: usize = 8;

/// What a survey is told.
#[derive(Debug, Clone)]
pub struct SurveyOptions {
    /// The owner of the files.
    pub identity: Identity,
    /// The options with which the directory is opened.
    pub storage: StorageOptions,
    /// The simulator's hook.
    pub buggify: Buggify,
    /// The name of a snapshot that counts as damaged even if its checksums are right.
    pub unusable_snapshot: Option<String>,
    /// Whether to go on without a vote, as if the node had cast none. Only a sole member may.
    pub ignores_lost_vote: bool,
    /// Selects the entries for [`DamagedDirectory::notable_entries`].
    pub is_notable: fn(&LogEntry) -> bool,
}

/// What follows from a value file that is missing or too short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LostValues {
    /// The snapshot that refers to it is of no use: a peer has a whole one.
    DamageTheSnapshot,
    /// Its values fail when they are read: there may be no other snapshot.
    AreLeftToTheCaller,
}

/// What is left of a damaged directory. Nothing else may use the directory while it exists.
pub struct DamagedDirectory {
    disk: Arc<dyn Disk>,
    options: SurveyOptions,
    inventory: FileInventory,
    /// Its `synced_frame` includes what the snapshots prove.
    vote: VoteRecord,
    snapshots: Arc<SnapshotStore>,
    /// For new files only.
    value_files: ValueFiles,
    log: LogSurvey,
    /// The index of the first entry, if a start accepts the log itself.
    intact_from: Option<u64>,
    /// The damage of vote and snapshots.
    damaged_files: Vec<DamagedRange>,
    /// Those of `damaged_files` that are sound snapshots, with the value file that each has lost.
    lost_value_files: BTreeMap<String, String>,
    snapshot_metas: Vec<Bytes>,
}

impl DamagedDirectory {
    /// The disk that it is on.
    #[must_use]
    pub const fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Reads all files, and removes unfinished ones.
    ///
    /// # Errors
    /// [`OpenError`]: the vote is lost, a file is not this node's, or the disk fails.
    pub async fn survey(disk: Arc<dyn Disk>, options: SurveyOptions) -> Result<Self, OpenError> {
        let disk = RetryingDisk::over(disk);
        let names = list_files(&disk).await?;
        let directory =
            Self::read_files(disk, names, options, LostValues::DamageTheSnapshot).await?;
        for name in &directory.inventory.leftovers {
            // If this fails, the write that needs the name or the space reports it.
            let _ = directory.disk.remove(name).await;
        }
        Ok(directory)
    }

    /// Reads the files with these `names`, and changes nothing.
    pub(super) async fn read_files(
        disk: Arc<dyn Disk>,
        names: Vec<String>,
        options: SurveyOptions,
        lost_values: LostValues,
    ) -> Result<Self, OpenError> {
        let identity = options.identity;
        let inventory = FileInventory::of(names.clone());
        let (mut vote, vote_damage) = match survey_vote(&disk, &identity, &inventory).await {
            Err(lost) if lost.is_damage() && options.ignores_lost_vote => {
                let file = vote_name(inventory.votes.last().copied().unwrap_or(0));
                let bytes = inventory.votes.last().map(|_number| 0..FILE_LEN as u64);
                (VoteRecord::NONE, Some(DamagedRange { file, bytes, after: None }))
            }
            surveyed => surveyed?,
        };
        let mut damaged_files = Vec::from_iter(vote_damage);
        let mut newest = None::<Arc<SnapshotFile>>;
        let mut lost_value_files = BTreeMap::new();
        let mut snapshot_metas = Vec::new();
        for name in &names {
            let number = snapshot_number(original_name(name).unwrap_or(name));
            let Some(number) = number else { continue };
            let read = retried(|| read_snapshot(&disk, &identity, name, number)).await;
            snapshot_metas.extend(read.iter().map(|(file, _end)| file.info.meta.clone()));
            if original_name(name).is_some() {
                continue;
            }
            let offset = match read {
                Ok((mut file, end)) => {
                    vote.synced_frame = vote.synced_frame.max(end.synced_frame);
                    let lost = lost_value_file(&disk, identity, &mut file, lost_values).await?;
                    let file = Arc::new(file);
                    match retried(|| verify(&disk, &identity, &file)).await {
                        Ok(())
                            if lost.is_some()
                                || options.unusable_snapshot.as_ref() == Some(name) =>
                        {
                            lost_value_files.extend(lost.map(|values| (name.clone(), values)));
                            0
                        }
                        Ok(()) => {
                            let is_newer = |old: &Arc<SnapshotFile>| old.is_newer_than(&file);
                            newest = newest.filter(is_newer).or(Some(file));
                            continue;
                        }
                        Err(error) => damaged_offset(error)?,
                    }
                }
                Err(error) => damaged_offset(error)?,
            };
            let bytes = Some(offset..file_len(&disk, name).await?);
            damaged_files.push(DamagedRange { file: name.clone(), bytes, after: None });
        }
        let ids = &inventory.segments;
        let proven = vote.synced_frame;
        let covered = newest.as_ref().and_then(|file| Some(file.info.last?.index));
        let log = survey_log(&disk, &identity, ids, proven, covered, options.is_notable).await?;
        let intact_from = intact_from(&disk, &identity, ids, proven).await;
        let next_number = inventory.snapshots.iter().map(|(number, _name)| number + 1).max();
        let next_number = next_number.unwrap_or(1);
        let snapshots = Arc::new(SnapshotStore {
            disk: Arc::clone(&disk),
            identity,
            buggify: options.buggify.clone(),
            sync_bytes: options.storage.snapshot_sync_bytes,
            on_finished: Arc::default(),
            state: Mutex::new(SnapshotState { current: newest, next_number, unfinished_bytes: 0 }),
        });
        let value_files = ValueFiles::new(Arc::clone(&disk), identity, inventory.next_value_file());
        Ok(Self {
            value_files,
            disk,
            options,
            inventory,
            vote,
            snapshots,
            log,
            intact_from,
            damaged_files,
            lost_value_files,
            snapshot_metas,
        })
    }

    /// The damaged parts of files. A missing snapshot is not among them: its name is not known.
    #[must_use]
    pub fn damage(&self) -> Vec<DamagedRange> {
        // What a start accepts, such as a torn write, is no damage.
        let counts = |range: &&DamagedRange| self.intact_from.is_none() || range.bytes.is_none();
        self.damaged_files.iter().chain(self.log.damage.iter().filter(counts)).cloned().collect()
    }

    /// What is wrong, as clauses for people; none if the directory [is sound](Self::is_sound).
    #[must_use]
    pub fn describe_damage(&self) -> Vec<String> {
        let damage = self.damage();
        let describe = |range: &DamagedRange| match self.lost_value_files.get(&range.file) {
            Some(values) => format!("{values} is damaged or missing, and {} needs it", range.file),
            None if range.file == vote_name(0) => "the vote file is missing".to_owned(),
            None => range.to_string(),
        };
        let mut clauses: Vec<_> = damage.iter().take(LISTED_MAX).map(describe).collect();
        if damage.len() > LISTED_MAX {
            clauses.push(format!("{} more places are damaged", damage.len() - LISTED_MAX));
        }
        let covered = self.covered().map(|covered| covered.index);
        if let Some(purged) = self.purged().filter(|purged| Some(*purged) > covered) {
            clauses.push(format!("no sound snapshot covers the log up to index {purged}"));
        }
        if clauses.is_empty() && !self.is_sound() {
            clauses.push("a file of the log is missing".to_owned());
        }
        clauses
    }

    /// Whether nothing needs a repair, as after a read error that has passed.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.damaged_files.is_empty() && self.is_log_usable()
    }

    /// Whether the log can stay as it is: it has no damage, and a sound snapshot covers all before.
    #[must_use]
    pub fn is_log_usable(&self) -> bool {
        let next = self.covered().map_or(0, |covered| covered.index.saturating_add(1));
        self.intact_from.is_some_and(|first| first <= next)
    }

    /// The vote; `None` if the node has never voted.
    #[must_use]
    pub const fn vote(&self) -> Option<Vote> {
        self.vote.vote
    }

    /// The end of the log according to its sound frames.
    #[must_use]
    pub const fn last(&self) -> Option<LogPosition> {
        self.log.last
    }

    pub(super) const fn committed(&self) -> Option<LogPosition> {
        self.log.committed
    }

    /// Whether the log ended at [`Self::last`], apart from a torn write.
    #[must_use]
    pub const fn is_end_known(&self) -> bool {
        self.log.is_end_known
    }

    /// Whether later segments may be missing together with the vote file, which records the end of the
    /// log. They are not if the spare that follows the last used segment is there.
    #[must_use]
    pub fn may_lack_later_segments(&self) -> bool {
        let FileInventory { votes, segments, leftovers, .. } = &self.inventory;
        let spare = self.log.segment.saturating_add(1);
        votes.is_empty()
            && !segments.contains(&spare)
            && !leftovers.iter().any(|name| name.starts_with(&segment_name(spare)))
    }

    /// Whether what looks like a torn write follows the last sound frame.
    #[must_use]
    pub const fn has_torn_tail(&self) -> bool {
        self.log.is_torn
    }

    /// The highest index that is known to have been purged.
    #[must_use]
    pub fn purged(&self) -> Option<u64> {
        self.log.purged.max(self.intact_from.and_then(|first| first.checked_sub(1)))
    }

    /// What the sound frames and the snapshot say about the terms of entries.
    #[must_use]
    pub fn known_terms(&self) -> KnownTerms {
        let mut terms = self.log.terms.clone();
        if let Some(covered) = self.covered() {
            terms.note_committed(covered);
        }
        terms
    }

    /// The sound entries that [`SurveyOptions::is_notable`] selects, oldest first.
    #[must_use]
    pub fn notable_entries(&self) -> &[LogEntry] {
        &self.log.notable
    }

    /// The metadata of all snapshots that still have it, also of those that were set aside.
    #[must_use]
    pub fn snapshot_metas(&self) -> &[Bytes] {
        &self.snapshot_metas
    }

    /// The first of the `wanted` entries that a sound frame has, and some that follow it.
    #[must_use]
    pub fn first_sound(&self, wanted: TermSpan) -> Option<TermSpan> {
        self.log.entries.first_of(wanted)
    }

    /// Reads the entries that [`Self::first_sound`] names: about a MiB and one batch at most.
    ///
    /// # Errors
    /// The error of the disk, or damage that is newer than the survey.
    pub async fn read(&self, wanted: TermSpan) -> io::Result<Vec<LogEntry>> {
        self.log.entries.read(&self.disk, wanted).await
    }

    /// The newest sound snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Option<SnapshotInfo> {
        self.snapshots.state().current.as_ref().map(|snapshot| snapshot.info.clone())
    }

    /// The last entry that it covers.
    #[must_use]
    pub fn covered(&self) -> Option<LogPosition> {
        self.snapshot()?.last
    }

    /// The entries after the snapshot, up to the first of which no sound frame has a copy.
    ///
    /// They are those of the newest log that can be traced back to the snapshot. That is the last
    /// one, unless damage hides a change of term; then it is the log as it stood before that damage.
    pub(super) fn intact_prefix(&self) -> Vec<TermSpan> {
        let terms = self.known_terms();
        let covered = self.covered();
        let follows_snapshot = |end: &LogPosition| match covered {
            Some(covered) => terms.term_at(*end, covered.index) == Some(covered.term),
            None => terms.term_at(*end, 0).is_some(),
        };
        let earlier_ends = self.log.damage.iter().rev().filter_map(|range| range.after);
        let Some(end) = self.last().into_iter().chain(earlier_ends).find(follows_snapshot) else {
            return Vec::new();
        };
        let mut next = covered.map_or(0, |covered| covered.index + 1);
        let mut prefix = Vec::new();
        for span in terms.trace(end) {
            while next <= span.last {
                let sound = self.first_sound(TermSpan { first: next, ..span });
                let Some(sound) = sound.filter(|sound| sound.first == next) else { return prefix };
                next = sound.last + 1;
                prefix.push(sound);
            }
        }
        prefix
    }

    pub(super) fn snapshot_file(&self) -> Option<Arc<SnapshotFile>> {
        self.snapshots.state().current.clone()
    }

    /// Opens it for reading.
    ///
    /// # Errors
    /// [`SnapshotReadError`].
    pub async fn snapshot_reader(&self) -> Result<Option<SnapshotReader>, SnapshotReadError> {
        let Some(snapshot) = self.snapshot_file() else { return Ok(None) };
        let disk = Arc::clone(&self.disk);
        SnapshotReader::open(disk, &self.options.identity, snapshot).await.map(Some)
    }

    /// The directory, for a snapshot from elsewhere.
    #[must_use]
    pub fn snapshot_target(&self) -> SnapshotTarget {
        SnapshotTarget {
            snapshots: Arc::clone(&self.snapshots),
            synced_frame: self.vote.synced_frame,
            value_files: self.value_files.clone(),
            value_options: self.options.storage.values,
        }
    }

    /// Makes the directory one that can be opened, with `log`, or with the log that it has if that
    /// [is usable](Self::is_log_usable). Returns the names under which damaged files are kept.
    ///
    /// # Errors
    /// [`OpenError`] with the error of the disk. Nothing is lost; survey the directory again.
    pub async fn repair(&self, log: Option<&RepairedLog>) -> Result<Vec<String>, OpenError> {
        let SurveyOptions { identity, storage, buggify, .. } = &self.options;
        let disk = &self.disk;
        let mut kept = Vec::new();
        let last = log.map_or(self.last(), RepairedLog::last);
        self.save_vote(last.into_iter().chain(self.covered()).map(|at| at.term).max()).await?;
        if let Some(log) = log {
            let damaged = self.damage().into_iter().filter(|range| range.bytes.is_some());
            let damaged: BTreeSet<_> = damaged.map(|range| range.file).collect();
            for name in damaged.iter().filter(|name| segment_id(name).is_some()) {
                let copied = keep_copy(disk, name).await;
                kept.push(
                    copied.map_err(|source| OpenError::file(FileAction::Copy, name, source))?,
                );
            }
            let id = self.inventory.next_segment;
            let target = TailRewriteTarget { disk, identity, options: storage, buggify, id };
            let sequence = self.log.sequence.max(self.vote.synced_frame);
            replace_log(&target, &self.log.entries, log, self.log.committed, sequence)
                .await
                .map_err(|source| OpenError::file(FileAction::Write, &segment_name(id), source))?;
            for name in self.inventory.segments.iter().map(|id| segment_name(*id)) {
                let removed = disk.remove(&name).await;
                removed.map_err(|source| OpenError::file(FileAction::Remove, &name, source))?;
            }
        }
        kept.extend(self.rename_damaged_files().await?);
        Ok(kept)
    }

    /// Sets damaged snapshots aside before another is stored, for which a start would remove them.
    /// Returns the names under which files are kept. Call it before [`Self::repair`], if at all.
    ///
    /// # Errors
    /// As [`Self::repair`].
    pub async fn set_snapshots_aside(&self) -> Result<Vec<String>, OpenError> {
        if self.damaged_files.is_empty() {
            return Ok(Vec::new());
        }
        // The vote keeps what they prove about the log.
        self.save_vote(None).await?;
        self.rename_damaged_files().await
    }

    /// Ends the node's part in the term of its vote, so that it can follow any leader again.
    ///
    /// # Errors
    /// As [`Self::repair`].
    pub async fn leave_term(&self) -> Result<(), OpenError> {
        self.save_vote(self.vote().map(|vote| vote.term.saturating_add(1))).await
    }

    async fn rename_damaged_files(&self) -> Result<Vec<String>, OpenError> {
        let mut kept = Vec::new();
        for DamagedRange { file, .. } in &self.damaged_files {
            match set_aside(&self.disk, file).await {
                Ok(name) => kept.push(name),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(source) => return Err(OpenError::file(FileAction::Rename, file, source)),
            }
        }
        Ok(kept)
    }

    /// Writes the vote to a new file, moved on to `term` if that is later.
    async fn save_vote(&self, term: Option<u64>) -> Result<(), OpenError> {
        let disk = &self.disk;
        let identity = &self.options.identity;
        let needed = term.and_then(|term| Vote::needed_for(term, identity.node_id, self.vote()));
        let vote = needed.or(self.vote());
        let record = VoteRecord { number: self.vote.number + 1, vote, ..self.vote };
        let number = self.inventory.votes.last().map_or(1, |newest| newest + 1);
        let saved = async {
            VoteFile::create(disk, identity, number, &record).await?.close();
            disk.sync_directory().await
        };
        saved.await.map_err(|source| OpenError::file(FileAction::Write, &vote_name(number), source))
    }
}

/// The vote in the newest vote file, and the damage that keeps a start from reading it.
async fn survey_vote(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    inventory: &FileInventory,
) -> Result<(VoteRecord, Option<DamagedRange>), OpenError> {
    let newest = inventory.votes.last();
    let name = vote_name(*newest.ok_or(OpenError::Missing { missing: "vote", present: "data" })?);
    let len = file_len(disk, &name).await?.min(FILE_LEN as u64);
    let failed = |source| OpenError::file(FileAction::Read, &name, source);
    let file = disk.open(&name).await.map_err(failed)?;
    let mut unreadable = BTreeSet::new();
    let bytes = read_leniently(disk, file, 0..len, &mut unreadable).await;
    drop(disk.close(file));
    let read = read_damaged_vote_file(&bytes.map_err(failed)?, identity);
    let (vote, is_header_sound) = read.map_err(|fault| OpenError::vote(&name, fault))?;
    let offset = if is_header_sound { unreadable.first().copied() } else { Some(0) };
    let bytes = offset.map(|offset| offset..offset + SECTOR_LEN as u64);
    Ok((vote, bytes.is_some().then_some(DamagedRange { file: name, bytes, after: None })))
}

/// The index of the first entry, if a start accepts the log itself.
async fn intact_from(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    ids: &[u64],
    proven: u64,
) -> Option<u64> {
    if ids.is_empty() {
        return None;
    }
    let limits = ReadLimits { cache_bytes: 0, copy_bytes_max: 0 };
    let log = retried(|| read_log(disk, identity, ids, proven, limits)).await.ok()?;
    Some(log.terms.purged().map_or(0, |purged| purged.index.saturating_add(1)))
}

/// Opens the value files of a snapshot, which is of no use if one of them is damaged or missing.
/// Returns the name of that one.
async fn lost_value_file(
    disk: &Arc<dyn Disk>,
    identity: Identity,
    snapshot: &mut SnapshotFile,
    lost_values: LostValues,
) -> Result<Option<String>, OpenError> {
    let files = ValueFiles::read_only(Arc::clone(disk), identity);
    if lost_values == LostValues::AreLeftToTheCaller {
        snapshot.assume_value_files(&files);
        return Ok(None);
    }
    let mut attempts = 1;
    loop {
        match snapshot.open_value_files(&files).await {
            Ok(()) => return Ok(None),
            Err(OpenError::File { .. }) if attempts < READ_ATTEMPTS => sleep(READ_PAUSE).await,
            Err(error) if error.is_damage() => {
                return Ok(Some(match error {
                    OpenError::File { file, .. }
                    | OpenError::Foreign { file, .. }
                    | OpenError::Damaged { file, .. } => file,
                    _ => "a value file".to_owned(),
                }));
            }
            Err(error) => return Err(error),
        }
        attempts += 1;
    }
}

/// Reads a snapshot to its end.
async fn verify(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    file: &Arc<SnapshotFile>,
) -> Result<(), OpenError> {
    let read = async {
        let mut reader = SnapshotReader::open(Arc::clone(disk), identity, Arc::clone(file)).await?;
        while reader.next().await?.is_some() {}
        Ok(())
    };
    read.await.map_err(|error| match error {
        SnapshotReadError::Read { file, source, .. } => {
            OpenError::file(FileAction::Read, &file, source)
        }
        SnapshotReadError::Foreign { file, source } => OpenError::Foreign { file, source },
        SnapshotReadError::Damaged { file, offset, source } => {
            OpenError::Damaged { file, offset, source }
        }
    })
}

/// Repeats `read` a few times while calls to the disk fail.
async fn retried<T, F>(read: impl Fn() -> F) -> Result<T, OpenError>
where
    F: Future<Output = Result<T, OpenError>>,
{
    let pauses = repeat_n(READ_PAUSE, READ_ATTEMPTS - 1);
    retry(pauses, |error| matches!(error, OpenError::File { .. }), read).await
}

/// Where the damage begins that `error` reports; the error itself if it reports none.
fn damaged_offset(error: OpenError) -> Result<u64, OpenError> {
    match error {
        OpenError::Damaged { offset, .. } => Ok(offset),
        error if error.is_damage() => Ok(0),
        error => Err(error),
    }
}

async fn file_len(disk: &Arc<dyn Disk>, name: &str) -> Result<u64, OpenError> {
    let failed = |source| OpenError::file(FileAction::Measure, name, source);
    let file = disk.open(name).await.map_err(failed)?;
    let len = disk.length(file).await;
    drop(disk.close(file));
    len.map_err(failed)
}
