//! Who uses what: the space below each prefix, the load of each client, and the latest changes of
//! keys.
//!
//! Space is not counted for each write. It is added up when somebody asks, by a walk over the
//! versions in key order, so memory does not depend on the number of prefixes.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::{KeyRange, RangeEnd, SpaceParts, Store, WalkedVersion};

use crate::{
    accounts::{
        Resource,
        activity::{ClientLoad, per_second},
    },
    auth::authorizer::Caller,
    context::RequestContext,
    error::ServiceError,
    operations::authorized::Authorized,
    pipeline::Pipeline,
};

/// The versions in one slice of a walk: about a millisecond.
const SLICE_VERSIONS: usize = 16_384;

/// Besides the largest prefixes, so many of those with the most writes are listed.
const BUSIEST_MAX: usize = 5;

/// The space that one key takes, or all keys with one prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrefixSpace {
    /// The prefix, which ends with a slash, or the key.
    pub prefix: Bytes,
    /// The keys that exist.
    pub keys: u64,
    /// The logical bytes of their present versions.
    pub live_bytes: u64,
    /// Those of older versions and deletions, which a compaction frees.
    pub history_bytes: u64,
    /// The versions that were written in [`SpaceReport::window`].
    pub recent_writes: u64,
    /// The newest revision.
    pub last_revision: u64,
}

/// The space one level below a prefix.
#[derive(Debug, Clone, Default)]
pub struct SpaceReport {
    /// The largest and the busiest prefixes, by size.
    pub prefixes: Vec<PrefixSpace>,
    /// The sum of all others, and their number.
    pub others: (PrefixSpace, u64),
    /// The time that [`PrefixSpace::recent_writes`] covers.
    pub window: Duration,
    /// The whole store when the walk began.
    pub parts: SpaceParts,
}

/// What one revision has changed in a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeSummary {
    /// The revision.
    pub revision: u64,
    /// The first key that it has changed.
    pub key: Bytes,
    /// The keys that it has written.
    pub written: u64,
    /// The keys that it has deleted.
    pub deleted: u64,
}

impl PrefixSpace {
    /// Its writes per second, if they were counted for `window`.
    #[must_use]
    pub fn writes_per_second(&self, window: Duration) -> u64 {
        per_second(self.recent_writes, window)
    }

    /// Its logical bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }

    fn add(&mut self, other: &Self) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
        self.recent_writes += other.recent_writes;
        self.last_revision = self.last_revision.max(other.last_revision);
    }
}

/// Adds up versions that come in key order.
struct SpaceSum {
    /// The length of the prefix whose next level is listed.
    depth: usize,
    limit: usize,
    /// Later revisions are recent.
    recent_after: u64,
    name: Vec<u8>,
    current: PrefixSpace,
    /// A prefix with no more bytes and no more recent writes than these is not listed.
    listed_above: (u64, u64),
    report: SpaceReport,
}

impl SpaceSum {
    fn new(depth: usize, limit: usize, recent_after: u64, report: SpaceReport) -> Self {
        let (name, current) = Default::default();
        Self { depth, limit, recent_after, name, current, listed_above: (0, 0), report }
    }

    fn finish(mut self) -> SpaceReport {
        self.finish_prefix();
        self.keep_largest();
        self.report
    }

    fn add(&mut self, version: WalkedVersion<'_>) {
        let name = next_level(version.key, self.depth);
        if name != self.name {
            self.finish_prefix();
            name.clone_into(&mut self.name);
        }
        let current = &mut self.current;
        current.keys += u64::from(version.is_present);
        *(if version.is_present { &mut current.live_bytes } else { &mut current.history_bytes }) +=
            version.bytes;
        current.recent_writes += u64::from(version.revision > self.recent_after);
        current.last_revision = current.last_revision.max(version.revision);
    }

    fn finish_prefix(&mut self) {
        let space = std::mem::take(&mut self.current);
        if space.bytes() > self.listed_above.0 || space.recent_writes > self.listed_above.1 {
            self.report
                .prefixes
                .push(PrefixSpace { prefix: Bytes::copy_from_slice(&self.name), ..space });
        } else if space.bytes() > 0 {
            self.report.others.0.add(&space);
            self.report.others.1 += 1;
        }
        if self.report.prefixes.len() > 2 * (self.limit + BUSIEST_MAX) {
            self.keep_largest();
        }
    }

    fn keep_largest(&mut self) {
        let SpaceReport { prefixes, others, .. } = &mut self.report;
        prefixes.sort_by_key(|space| Reverse(space.bytes()));
        if prefixes.len() <= self.limit {
            return;
        }
        let mut rest = prefixes.split_off(self.limit);
        self.listed_above.0 = prefixes.last().map_or(u64::MAX, PrefixSpace::bytes);
        rest.sort_by_key(|space| Reverse(space.recent_writes));
        for (rank, space) in rest.into_iter().enumerate() {
            if rank < BUSIEST_MAX && space.recent_writes > 0 {
                prefixes.push(space);
            } else {
                self.listed_above.1 = self.listed_above.1.max(space.recent_writes);
                others.0.add(&space);
                others.1 += 1;
            }
        }
    }
}

/// `key` up to its first slash after `depth` bytes. Slashes that follow those bytes directly do not
/// end a level, so the first level of `/registry/pods` is `/registry/`.
fn next_level(key: &[u8], depth: usize) -> &[u8] {
    let rest = key.iter().enumerate().skip(depth).skip_while(|(_at, byte)| **byte == b'/');
    let mut slashes = rest.filter(|(_at, byte)| **byte == b'/');
    slashes.next().map_or(key, |(at, _slash)| &key[..=at])
}

/// The keys that two ranges have in common, none of which is a single key.
fn intersection(one: &KeyRange, other: &KeyRange) -> KeyRange {
    let end = match (&one.end, &other.end) {
        (RangeEnd::Before(one), RangeEnd::Before(other)) => {
            RangeEnd::Before(one.min(other).clone())
        }
        (RangeEnd::Before(_), _) => one.end.clone(),
        _ => other.end.clone(),
    };
    KeyRange { start: (&one.start).max(&other.start).clone(), end }
}

impl Authorized<'_> {
    /// Whether the caller has the role `root`, or authentication is disabled.
    #[must_use]
    pub fn is_root(&self) -> bool {
        match &self.caller {
            Caller::Anybody => true,
            Caller::User(rights) => rights.grants.is_root(),
        }
    }

    /// The space one level below `prefix` on this node, of the keys that the caller may read. At
    /// most about `limit` prefixes are listed.
    ///
    /// # Errors
    /// The deadline has passed, or this node's store cannot be read.
    pub async fn space(
        &self,
        context: &RequestContext,
        prefix: &Bytes,
        limit: usize,
    ) -> Result<SpaceReport, ServiceError> {
        let (recent_after, window) = self.service.0.pipeline.accounts.window();
        let wanted = KeyRange::prefix(prefix.clone());
        let ranges = match &self.caller {
            Caller::Anybody => vec![wanted],
            Caller::User(rights) => {
                rights.grants.readable().iter().map(|it| intersection(it, &wanted)).collect()
            }
        };
        let report =
            SpaceReport { window, parts: self.store(Store::space_parts), ..SpaceReport::default() };
        let mut sum = SpaceSum::new(prefix.len(), limit, recent_after, report);
        self.walk(context, ranges, |version| sum.add(version)).await?;
        Ok(sum.finish())
    }

    /// The newest `limit` revisions that have changed keys of `range` and are not compacted, newest
    /// first. The handler has checked that the caller may read the range.
    ///
    /// # Errors
    /// As [`Self::space`].
    pub async fn latest_changes(
        &self,
        context: &RequestContext,
        range: KeyRange,
        limit: usize,
    ) -> Result<Vec<ChangeSummary>, ServiceError> {
        let mut changes = BTreeMap::<u64, ChangeSummary>::new();
        self.walk(context, vec![range], |WalkedVersion { key, revision, is_deletion, .. }| {
            if changes.len() >= limit
                && changes.keys().next().is_none_or(|oldest| revision < *oldest)
            {
                return;
            }
            let first = || ChangeSummary {
                revision,
                key: Bytes::copy_from_slice(key),
                ..Default::default()
            };
            let change = changes.entry(revision).or_insert_with(first);
            *(if is_deletion { &mut change.deleted } else { &mut change.written }) += 1;
            if changes.len() > limit {
                changes.pop_first();
            }
        })
        .await?;
        Ok(changes.into_values().rev().collect())
    }

    /// The load of this node's `limit` busiest clients. A caller other than root gets only its own.
    #[must_use]
    pub fn client_loads(&self, limit: usize) -> Vec<ClientLoad> {
        self.service.0.pipeline.accounts.loads(self.user().filter(|_user| !self.is_root()), limit)
    }

    /// The client that has used up its share of something on this node, and what that is. An
    /// operator's limit does not count.
    #[must_use]
    pub fn client_at_share(&self) -> Option<(Arc<str>, &'static str)> {
        let Pipeline { accounts, in_flight, .. } = &*self.service.0.pipeline;
        let of_node = accounts
            .largest_holder(Resource::WatchBytes)
            .filter(|account| in_flight.has_watch_share(account))
            .map(|it| (it, "memory for watches"));
        let of_node = of_node.or_else(|| {
            let account = accounts.largest_holder(Resource::UnsentBytes)?;
            in_flight
                .check_unsent(&account, usize::MAX)
                .is_err()
                .then_some((account, "memory for responses that are not received"))
        });
        let of_node =
            of_node.or_else(|| Some((accounts.at_share_of_connections()?, "connections")));
        let of_node = of_node.map(|(account, what)| (Arc::clone(&account.name), what));
        of_node.or_else(|| {
            self.store(|store| {
                let leases_max = store.leases_max().min(in_flight.leases_max());
                store.user_at_share(leases_max).map(|(user, what)| (user.into(), what))
            })
        })
    }

    async fn walk(
        &self,
        context: &RequestContext,
        ranges: Vec<KeyRange>,
        mut visit: impl FnMut(WalkedVersion<'_>),
    ) -> Result<(), ServiceError> {
        let pipeline = &self.service.0.pipeline;
        let account = pipeline.accounts.of(context, &self.caller);
        self.replica().check_local_read()?;
        let walks: Vec<_> =
            self.store(|store| ranges.into_iter().map(|it| store.walk_versions(it)).collect());
        for mut walk in walks {
            // The first slice is short, because it has waited for no turn.
            let mut steps = SLICE_VERSIONS / 64;
            while self.store(|store| store.walk_on(&mut walk, steps, &mut visit)) {
                pipeline.in_flight.take_turn_before(context.deadline, &account, 0).await?;
                steps = SLICE_VERSIONS;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_ends_at_the_next_slash() {
        for (key, depth, level) in [
            ("a/b/c", 0, "a/"),
            ("a/b/c", 2, "a/b/"),
            ("a/b/c", 4, "a/b/c"),
            ("/registry/pods/x", 0, "/registry/"),
            ("a/b/c", 1, "a/b/"),
        ] {
            assert_eq!(next_level(key.as_bytes(), depth), level.as_bytes());
        }
    }

    #[test]
    fn of_a_hundred_thousand_prefixes_the_largest_and_the_busiest_are_kept_and_nothing_is_lost() {
        let mut sum = SpaceSum::new(0, 3, 5, SpaceReport::default());
        let bytes_of = |number: u64| 1 + number * 7_919 % 100_000;
        for number in 0..100_000 {
            let (key, revision) = (format!("{number:06}/key"), if number == 0 { 6 } else { 5 });
            sum.add(WalkedVersion {
                key: key.as_bytes(),
                revision,
                bytes: bytes_of(number),
                is_deletion: false,
                is_present: true,
            });
            assert!(sum.report.prefixes.len() <= 2 * (3 + BUSIEST_MAX));
        }
        let SpaceReport { prefixes, others: (others, count), .. } = sum.finish();
        let listed: Vec<_> = prefixes.iter().map(PrefixSpace::bytes).collect();
        assert_eq!((&listed[..], count), (&[100_000, 99_999, 99_998, 1][..], 99_996));
        assert_eq!(
            listed.iter().sum::<u64>() + others.bytes(),
            (0..100_000).map(bytes_of).sum::<u64>()
        );
    }
}
