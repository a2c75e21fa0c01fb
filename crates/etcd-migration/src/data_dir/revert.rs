//! The way back: makes the directory of a stopped node one of etcd again. No data is deleted.
//!
//! The file `etcd-revert` records the decision. While it exists no node starts, and the guard keeps
//! etcd out until the last file has moved. The steps that remain follow from what is where, so a
//! second run completes an interrupted one.
//!
//! What is replaced moves into a directory `before-revert-TIME` beside it, because `member` and the
//! log may be on file systems of their own.

mod snapshot;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{self, Path, PathBuf},
};

use serde::{Deserialize, Serialize};

pub use self::snapshot::write_snapshot;
use crate::data_dir::{
    fence::{self, FENCE, GUARD, KEPT},
    files::LOG,
    layout::{self, NODE_DIR},
    steps::{self, Step, exists, is_file},
};

const PLAN: &str = "etcd-revert";

/// The format of the plan that this program reads and writes.
const FORMAT: u32 = 1;

/// The name of the node's directory while its files move out.
const LEAVING: &str = "member/mainstay.leaving";

/// Why a directory does not go back to etcd.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RevertError {
    /// There is no data from before the conversion.
    #[error(
        "{} has no data of etcd to go back to, and nothing was changed; keep the node's writes \
         instead, or add this member to etcd anew with an empty directory",
        directory.display()
    )]
    NoEtcdData {
        /// The data directory.
        directory: PathBuf,
    },
    /// An etcd runs there.
    #[error("{} is in use by a running etcd, and nothing was changed", directory.display())]
    EtcdRuns {
        /// The data directory.
        directory: PathBuf,
    },
    /// etcd's log is not where it is expected.
    #[error(
        "{} has no log of etcd, and nothing was changed; give etcd's --wal-dir",
        path.display()
    )]
    NoLog {
        /// The directory of the log.
        path: PathBuf,
    },
    /// etcd has a database beside the one that the fence kept.
    #[error(transparent)]
    Fence(#[from] fence::FenceError),
    /// An interrupted run has decided otherwise.
    #[error(
        "an interrupted run has begun to {} the later writes; repeat it with the same choice",
        if *keeps_writes { "keep" } else { "discard" }
    )]
    OtherChoice {
        /// Its choice.
        keeps_writes: bool,
    },
    /// A file cannot be examined, moved or written.
    #[error(
        "the way back of {} is unfinished; nothing is lost, and the same command continues it",
        directory.display()
    )]
    Files {
        /// The data directory.
        directory: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
}

/// The content of `etcd-revert`, in JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Plan {
    format: u32,
    keeps_writes: bool,
    /// The name of the directories for what is replaced.
    aside: String,
    wal_dir: Option<PathBuf>,
}

/// The way back of one directory. The caller holds the lock of the directory.
#[derive(Debug)]
pub struct Revert {
    data_dir: PathBuf,
    plan: Plan,
    is_resumed: bool,
}

/// Whether a way back was begun in `data_dir` and not completed.
pub(super) fn is_interrupted(data_dir: &Path) -> io::Result<bool> {
    exists(&data_dir.join(PLAN))
}

impl Revert {
    /// Examines `data_dir`, and changes nothing. `wal_dir` replaces the one with which the node ran.
    ///
    /// # Errors
    /// [`RevertError`].
    pub fn of(
        data_dir: &Path,
        wal_dir: Option<&Path>,
        keeps_writes: bool,
    ) -> Result<Self, RevertError> {
        let failed = in_directory(data_dir);
        let earlier = load_plan(data_dir).map_err(&failed)?;
        let is_resumed = earlier.is_some();
        let plan = match earlier {
            Some(plan) if plan.keeps_writes == keeps_writes => plan,
            Some(plan) => return Err(RevertError::OtherChoice { keeps_writes: plan.keeps_writes }),
            None => {
                let wal_dir = match wal_dir {
                    Some(given) => path::absolute(given).map(Some),
                    None => fence::recorded_wal_dir(data_dir),
                };
                let aside = format!("before-revert-{}", mainstay_world::wall_clock_ms());
                Plan { format: FORMAT, keeps_writes, aside, wal_dir: wal_dir.map_err(&failed)? }
            }
        };
        let revert = Self { data_dir: data_dir.to_path_buf(), plan, is_resumed };
        if !is_resumed {
            revert.check()?;
        }
        Ok(revert)
    }

    /// Whether an earlier run has prepared everything, and was interrupted afterwards.
    #[must_use]
    pub const fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Where the node's files go.
    #[must_use]
    pub fn aside(&self) -> PathBuf {
        self.data_dir.join(&self.plan.aside)
    }

    /// Where [`Self::complete`] expects a data directory of etcd with the later writes.
    #[must_use]
    pub fn restored(&self) -> PathBuf {
        self.member_aside().join("restored")
    }

    /// Creates the directories around [`Self::aside`] and [`Self::restored`].
    ///
    /// # Errors
    /// [`RevertError::Files`].
    pub fn prepare(&self) -> Result<(), RevertError> {
        let directories = [self.aside(), self.data_dir.join("member"), self.member_aside()];
        steps::run(&directories.map(Step::MakeDirectory)).map_err(in_directory(&self.data_dir))
    }

    /// Removes what [`Self::prepare`] has created, with its content, after a restore has failed.
    pub fn abandon(&self) {
        if !self.is_resumed {
            for directory in [self.aside(), self.member_aside()] {
                // What remains only takes space.
                let _left = fs::remove_dir_all(directory);
            }
        }
    }

    /// Sets the node's files aside, and gives etcd its data.
    ///
    /// # Errors
    /// [`RevertError::Files`].
    pub fn complete(&self) -> Result<(), RevertError> {
        let complete = || {
            if self.plan.keeps_writes && !self.is_resumed {
                self.adopt_restored()?;
            }
            steps::run(&self.steps()?)
        };
        complete().map_err(in_directory(&self.data_dir))
    }

    fn check(&self) -> Result<(), RevertError> {
        let (data_dir, log) = (&self.data_dir, self.log_dir());
        let failed = in_directory(data_dir);
        let is_kept = fence::keeps_database(data_dir).map_err(&failed)?;
        let database = data_dir.join(FENCE).join("db");
        let is_in_place = exists(&database).map_err(&failed)?;
        if is_in_place {
            let locked = File::open(&database).map_err(&failed)?.try_lock_shared();
            if matches!(locked, Err(TryLockError::WouldBlock)) {
                return Err(RevertError::EtcdRuns { directory: data_dir.clone() });
            }
        }
        let has_database = is_kept || is_in_place;
        if !has_database && !self.plan.keeps_writes {
            return Err(RevertError::NoEtcdData { directory: data_dir.clone() });
        }
        if has_database {
            fence::check(data_dir)?;
            // The old log would meet the new database, or etcd would found a cluster without one.
            if !fence::has_log(&log).map_err(&failed)? {
                return Err(RevertError::NoLog { path: log });
            }
        }
        Ok(())
    }

    /// Makes the restored files durable, and gives them to etcd's user.
    fn adopt_restored(&self) -> io::Result<()> {
        let adopt = |path: &Path| steps::inherit_owner(path).and_then(|()| steps::sync(path));
        let restored = self.restored();
        steps::sync(&restored.join(FENCE).join("db"))?;
        if !fence::has_log(&restored.join(LOG))? {
            return Err(io::Error::other("the restored directory has no log"));
        }
        adopt(&restored).and_then(|()| adopt(&restored.join("member")))?;
        for directory in [restored.join(FENCE), restored.join(LOG)] {
            adopt(&directory)?;
            steps::names(&directory)?.iter().try_for_each(|name| adopt(&directory.join(name)))?;
        }
        steps::sync(&self.member_aside())
    }

    /// The steps that remain.
    fn steps(&self) -> io::Result<Vec<Step>> {
        let data_dir = &self.data_dir;
        let plan = Step::Write(data_dir.join(PLAN), serde_json::to_vec(&self.plan)?);
        let mut steps = vec![fence::guard_step(data_dir), plan];
        steps.extend(self.steps_to_set_node_aside()?);
        if self.plan.keeps_writes {
            steps.extend(self.steps_to_install()?);
        } else {
            steps.extend(fence::steps_to_lift(data_dir)?);
        }
        steps.extend([
            // An earlier run may have ended before it synced its last rename.
            Step::Sync(data_dir.join("member")),
            Step::Remove(data_dir.join(GUARD)),
            Step::Remove(data_dir.join(PLAN)),
        ]);
        Ok(steps)
    }

    /// Moves the node's files out, from `member` or from beside it.
    fn steps_to_set_node_aside(&self) -> io::Result<Vec<Step>> {
        let (data_dir, aside) = (&self.data_dir, self.aside());
        let (node_dir, leaving) = (data_dir.join(NODE_DIR), data_dir.join(LEAVING));
        let inner = [steps::names(&node_dir)?, steps::names(&leaving)?].concat();
        let mut steps = Vec::new();
        // One rename takes the whole node away, so that no copy of `member` has a part of it.
        if exists(&node_dir)? {
            steps.push(Step::Rename(node_dir, leaving.clone()));
        }
        if !steps.is_empty() || exists(&leaving)? {
            steps.extend(moves(&leaving, &inner, &aside));
            steps.push(Step::RemoveDirectory(leaving));
        }
        // Both places can have a history, from a start that only waited for other members.
        let (mut outer, taken) = (layout::own_names(data_dir)?, steps::names(&aside)?);
        outer.retain(|name| !inner.contains(name) && !taken.contains(name));
        steps.extend(moves(data_dir, &outer, &aside));
        Ok(steps)
    }

    /// Replaces etcd's log by the restored one, and then its database.
    fn steps_to_install(&self) -> io::Result<Vec<Step>> {
        let (restored, log) = (self.restored(), self.log_dir());
        let (new_log, new_snap) = (restored.join(LOG), restored.join(FENCE));
        if !exists(&new_snap)? {
            return Ok(Vec::new());
        }
        let mut steps = vec![Step::MakeDirectory(log.clone())];
        // Old and new files can have one name, so this directory gets its own when it is complete.
        let old_log = log.join(&self.plan.aside);
        if !exists(&old_log)? {
            let (mut old, unfinished) = (steps::names(&log)?, old_log.with_extension("moving"));
            old.retain(|name| name.ends_with(".wal") || name.ends_with(".tmp"));
            steps.push(Step::MakeDirectory(unfinished.clone()));
            steps.extend(moves(&log, &old, &unfinished));
            steps.push(Step::Rename(unfinished, old_log));
        }
        let new = steps::names(&new_log)?.into_iter().filter(|name| name.ends_with(".wal"));
        steps.extend(new.map(|name| Step::Copy(new_log.join(&name), log.join(name))));
        let (snap, kept) = (self.data_dir.join(FENCE), self.data_dir.join(KEPT));
        if is_file(&snap)? {
            steps.push(Step::Remove(snap.clone()));
        }
        if fence::has_own_snap(&self.data_dir)? {
            steps.push(Step::Rename(snap.clone(), self.member_aside().join("snap")));
        } else if exists(&kept)? {
            steps.extend(fence::step_to_rename_back(&self.data_dir)?);
            steps.push(Step::Rename(kept, self.member_aside().join("snap")));
        }
        steps.push(Step::Rename(new_snap, snap));
        Ok(steps)
    }

    fn member_aside(&self) -> PathBuf {
        self.data_dir.join("member").join(&self.plan.aside)
    }

    fn log_dir(&self) -> PathBuf {
        self.plan.wal_dir.clone().unwrap_or_else(|| self.data_dir.join(LOG))
    }
}

/// The steps that move the files `names` from one directory to another.
fn moves(from: &Path, names: &[String], to: &Path) -> Vec<Step> {
    let directory = (!names.is_empty()).then(|| Step::MakeDirectory(to.to_path_buf()));
    let moves = names.iter().map(|name| Step::Move(from.join(name), to.join(name)));
    directory.into_iter().chain(moves).collect()
}

fn load_plan(data_dir: &Path) -> io::Result<Option<Plan>> {
    if !is_interrupted(data_dir)? {
        return Ok(None);
    }
    let plan: Plan = serde_json::from_slice(&steps::read_small(&data_dir.join(PLAN))?)?;
    if plan.format != FORMAT {
        return Err(io::Error::other("`etcd-revert` is of a newer version"));
    }
    Ok(Some(plan))
}

fn in_directory(data_dir: &Path) -> impl Fn(io::Error) -> RevertError {
    move |source| RevertError::Files { directory: data_dir.to_path_buf(), source }
}
