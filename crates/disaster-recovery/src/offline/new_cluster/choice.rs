//! Takes the newer of two states: that of data directories, and that of their archive.

use std::sync::Arc;

use mainstay_world::planted;

use super::{Loss, PlanError, comparison::Comparison};
use crate::{
    ClusterName, ProgressReporter, RestoreTarget, RestoredCluster, TimeLines, ValueScratch,
    offline::quorum_loss::{OpenDirectory, QuorumRecovery},
    restore::time_line::TimeLine,
};

/// The state that was taken from the sources.
pub(super) struct Choice {
    pub(super) state: RestoredCluster,
    pub(super) directories: Vec<OpenDirectory>,
    /// For the state of directories: how their logs compare with an archive.
    pub(super) compared: Option<ComparedLine>,
    /// For the state of an archive: the sequence after which it lacks the writes of the directories.
    pub(super) lacks_after: Option<u64>,
    pub(super) losses: Vec<Loss>,
}

/// The comparison with the time line `line` of the archive at `location`.
pub(super) struct ComparedLine {
    pub(super) location: String,
    pub(super) line: u64,
    pub(super) comparison: Comparison,
}

/// What choosing a state needs.
pub(super) struct Chooser<'a> {
    pub(super) scratch: ValueScratch,
    pub(super) progress: &'a Arc<dyn ProgressReporter>,
}

impl Choice {
    pub(super) const fn of(state: RestoredCluster) -> Self {
        Self {
            state,
            directories: Vec::new(),
            compared: None,
            lacks_after: None,
            losses: Vec::new(),
        }
    }

    fn of_directories(
        directories: QuorumRecovery,
        compared: Option<(Comparison, &TimeLines, &TimeLine)>,
    ) -> Self {
        let revision = directories.survivor.store.revision();
        let losses = damage(&directories, revision).into_iter().collect();
        let (state, directories) = directories.into_state();
        let compared = compared.map(|(comparison, lines, line)| ComparedLine {
            location: lines.survey().location().to_owned(),
            line: line.id,
            comparison,
        });
        Self { state, directories, compared, lacks_after: None, losses }
    }
}

impl Chooser<'_> {
    /// The archive's state, unless the directories have all of it and more.
    pub(super) async fn for_restore(
        self,
        lines: &TimeLines,
        cluster: Option<ClusterName>,
        usual: Option<&TimeLine>,
        target: RestoreTarget,
        directories: Option<QuorumRecovery>,
    ) -> Result<Choice, PlanError> {
        let archive = lines.archive_or(cluster, usual)?;
        let (mut losses, mut lacks_after) = (Vec::new(), None);
        if let Some((directories, line)) = directories.zip(lines.containing(archive.cluster_id())) {
            let compared = Comparison::of_directory(lines, line, &directories).await?;
            let is_complete = directories.report().lost_keys.is_empty();
            if compared.state_has_more && !compared.archive_has_more && is_complete {
                return Ok(Choice::of_directories(directories, Some((compared, lines, line))));
            }
            if compared.state_has_more {
                lacks_after = Some(compared.shared_sequence);
                losses.push(Loss::DirectoryWrites {
                    directory: directories.best().path.display().to_string(),
                    revision: directories.survivor.store.revision(),
                });
            }
            losses.extend(damage_beyond(&directories, line));
        }
        let Self { scratch, progress } = self;
        let state = RestoredCluster::of_archive(lines, &archive, target, scratch, progress).await?;
        Ok(Choice { lacks_after, losses, ..Choice::of(state) })
    }

    /// The state of the directories, unless their time line has all of it and more.
    pub(super) async fn for_recovery(
        self,
        own: Option<(&TimeLines, &TimeLine)>,
        directories: QuorumRecovery,
    ) -> Result<Choice, PlanError> {
        let Some((lines, line)) = own else { return Ok(Choice::of_directories(directories, None)) };
        let mut compared = Comparison::of_directory(lines, line, &directories).await?;
        let archive = lines.survey().chain(line.newest_history().first_chain());
        planted!(archive.buggify(), RecoverIgnoresArchive, compared.archive_has_more = false);
        let is_damaged = !directories.best().damage.is_empty();
        if !compared.state_has_more && (compared.archive_has_more || is_damaged) {
            let (Self { scratch, progress }, newest) = (self, RestoreTarget::Newest);
            // If the archive cannot be restored, its writes count as given up.
            if let Ok(state) =
                RestoredCluster::of_archive(lines, &archive, newest, scratch, progress).await
            {
                let losses = damage_beyond(&directories, line).into_iter().collect();
                return Ok(Choice { losses, ..Choice::of(state) });
            }
        }
        Ok(Choice::of_directories(directories, Some((compared, lines, line))))
    }
}

/// The loss from the first damaged directory, for a new cluster that gets the revisions up to `revision`.
fn damage(directories: &QuorumRecovery, revision: u64) -> Option<Loss> {
    let report = directories.report();
    let damaged = report.directories.iter().find(|directory| !directory.damage.is_empty())?;
    let (directory, damage) = (damaged.path.display().to_string(), damaged.damage.join("; "));
    Some(Loss::Damage { directory, damage, revision })
}

/// The same, if a damaged directory had committed entries after the end of `line`.
fn damage_beyond(directories: &QuorumRecovery, line: &TimeLine) -> Option<Loss> {
    let end = line.end()?;
    let committed = directories.report().directories.into_iter().filter_map(|it| it.committed);
    let is_beyond =
        committed.map(|at| (at.term, at.index)).max()? > (end.position.term, end.position.index);
    damage(directories, end.state?.revision).filter(|_loss| is_beyond)
}
