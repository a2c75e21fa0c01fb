//! Periodic maintenance of the archive: the leader writes bases and deletes expired objects, and
//! every node determines which points can be restored.

use mainstay_storage::Identity;
use mainstay_world::{self as world, Buggify};

use crate::{
    Archive, ArchiveError,
    base::Base,
    base_writer::{BaseError, BaseWriter},
    cleaner::{clean_up, clean_up_ended},
    names::BaseName,
    point::Point,
    retention::RetentionRule,
    sabotage,
    tail::Tail,
};

/// The age at which a base is followed by another one, if anything was written.
const BASE_AGE_MS: u64 = 24 * 60 * 60 * 1000;

/// The number of commands after which a base is followed by another one: a restore applies them in
/// less than a minute.
const BASE_COMMANDS: u64 = 20_000_000;

/// One round of housekeeping.
pub(crate) struct Housekeeping {
    pub(crate) archive: Archive,
    pub(crate) written_by: Identity,
    /// Whether this node changes the archive.
    pub(crate) may_write: bool,
    pub(crate) tail: Tail,
    /// The chains before this one.
    pub(crate) earlier_chains: Vec<u64>,
    pub(crate) bases: BaseWriter,
    pub(crate) rule: RetentionRule,
    pub(crate) buggify: Buggify,
}

/// The bases of an archive after a round.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bases {
    /// Every point from here on can be restored.
    pub(crate) oldest: Option<Point>,
    pub(crate) newest: Option<Point>,
}

impl Housekeeping {
    /// One round. It fails if the archive cannot be used; the next round does the rest.
    pub(crate) async fn run(self) -> Result<Bases, BaseError> {
        if self.may_write {
            self.write_and_delete().await?;
        }
        Ok(self.look().await?)
    }

    /// Writes a base if one is due, then deletes expired objects.
    async fn write_and_delete(&self) -> Result<(), BaseError> {
        let names = self.archive.bases().await?;
        let is_due = match names.last() {
            Some(newest) => self.is_due_after(&self.archive.base(newest).await?),
            None => true,
        };
        if is_due {
            let tail = Some(self.tail.clone());
            self.bases.write(self.archive.clone(), self.written_by, tail).await?;
        }
        // A wrong clock must not delete anything: the archive's own time counts, too.
        let now_ms = world::wall_clock_ms().min(self.tail.to.wall_ms);
        sabotage::delete_needed_base(&self.buggify, &self.archive, &names).await?;
        clean_up(&self.archive, self.rule, now_ms, self.tail.number).await?;
        let mut later = names;
        for id in self.earlier_chains.iter().rev() {
            clean_up_ended(&self.archive.sibling(*id), self.rule, now_ms, &mut later).await?;
        }
        Ok(())
    }

    fn is_due_after(&self, base: &Base) -> bool {
        let to = &self.tail.to;
        let commands = to.sequence.saturating_sub(base.at.sequence);
        let is_old = to.wall_ms.abs_diff(base.at.wall_ms) >= BASE_AGE_MS;
        base.next_segment < self.tail.unbroken_since
            || is_old && commands > 0
            || commands > BASE_COMMANDS
    }

    /// Finds the newest base, and the first one that is followed by all segments up to the newest.
    async fn look(&self) -> Result<Bases, ArchiveError> {
        let names = self.archive.bases().await?;
        let first = self.archive.segments_after(self.tail.unbroken_since - 1).await?;
        let first = match first.first() {
            Some(first) => self.archive.segment(*first).await?,
            None => None,
        };
        let is_followed = |name: &&BaseName| {
            let first = first.as_ref().map(|(first, _digest)| first.from.position.index);
            first.is_some_and(|first| name.index >= first)
        };
        Ok(Bases {
            oldest: self.point(names.iter().find(is_followed)).await?,
            newest: self.point(names.last()).await?,
        })
    }

    async fn point(&self, base: Option<&BaseName>) -> Result<Option<Point>, ArchiveError> {
        match base {
            Some(name) => Ok(Some(self.archive.base(name).await?.at)),
            None => Ok(None),
        }
    }
}
