//! Restores every revision and every second around changes of roles, and around a gap.

use mainstay_disaster_recovery::{
    ChainEnd, ChainEndKind, Digest, RestoreTarget, SegmentContent, restore, verify,
};
use mainstay_kv::{Command, HighWaterMarks, SiteChange, SiteCommand, SiteRole};
use mainstay_site_roles::chain_id;
use mainstay_storage::{Identity, LogPosition};

use crate::{CLUSTER, Recorded, TERM, pairs, point, put, segment_name};

/// The clusters of the two sites.
const SITES: [u64; 2] = [CLUSTER, 8];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoleChange {
    Switchover,
    Failover,
    /// A failover that gives up archived writes.
    Forced,
    Replacement,
}

const CHANGES: [RoleChange; 4] =
    [RoleChange::Switchover, RoleChange::Failover, RoleChange::Forced, RoleChange::Replacement];

impl Recorded {
    fn wall_ms(&self) -> u64 {
        1_000_000 + self.time_ms
    }

    /// Three writes in five seconds, in two segments. The key of the first has a lease.
    pub(crate) async fn work(&mut self) {
        self.time_ms += 1_700;
        self.write(Command::LeaseGrant { id: self.time_ms, ttl_ms: 600_000 });
        self.write(put("leased", "", self.time_ms));
        self.cut().await;
        for key in ["a", "b"] {
            self.time_ms += 1_700;
            self.put(key, &self.time_ms.to_string());
        }
        self.cut().await;
    }

    /// Writes the records by which both clusters are known as the sites of one pair.
    pub(crate) fn record_sites(&self) {
        for site in SITES {
            let name = format!("{CLUSTER:016x}/sites/{site:016x}-{site:016x}-{:016x}-paired", 0);
            self.objects.overwrite(&name, "record".into());
        }
    }

    /// Ends the chain, and opens the next one at the other site.
    pub(crate) async fn change_roles(&mut self, change: RoleChange) {
        let mut kind = ChainEndKind::Failover;
        match change {
            RoleChange::Switchover => {
                let close =
                    SiteChange { role: SiteRole::Closed(None), ..self.store.site().change() };
                self.write(Command::Site(Box::new(SiteCommand::Change(close))));
                self.cut().await;
                kind = ChainEndKind::Switchover;
            }
            RoleChange::Forced => {
                let standby = self.restored(RestoreTarget::Newest).await.store;
                let applied = self.cut;
                self.work().await;
                (self.store, self.cut) = (standby, applied);
            }
            RoleChange::Failover | RoleChange::Replacement => {}
        }
        self.time_ms += 2_500;
        let epoch = self.written_by.epoch + 1 + u64::from(change == RoleChange::Replacement);
        let (successor, wall_ms) = (SITES[self.chains % 2], self.wall_ms());
        let end = ChainEnd { successor, successor_epoch: epoch, wall_ms, kind };
        self.add_segment(self.cut, SegmentContent::End(end)).await;

        self.chains += 1;
        self.written_by = Identity { cluster_id: chain_id(successor, epoch), node_id: 1, epoch };
        (self.segments, self.previous) = (0, Digest::default());
        // The log of the other site has indexes of its own.
        self.last = LogPosition { index: 3, term: TERM };
        let reached = self.store.high_water_marks();
        if change == RoleChange::Replacement {
            self.store = self.restored(RestoreTarget::Revision(3)).await.store;
            self.base_in(&format!("{:016x}/initial", self.written_by.cluster_id)).await;
        }
        self.open(kind, reached);
        self.last.index += 1;
        self.cut = point(&self.store, self.last);
        self.states.push((self.store.revision(), wall_ms, pairs(&self.store)));
    }

    fn open(&mut self, kind: ChainEndKind, reached: HighWaterMarks) {
        if kind == ChainEndKind::Failover {
            let (sequence, revision) = (reached.sequence + 2_500, reached.revision + 2_500);
            return self.store.begin_epoch(HighWaterMarks { sequence, revision });
        }
        let open = SiteChange { role: SiteRole::Primary, ..self.store.site().change() };
        let envelope = self.envelope(Command::Site(Box::new(SiteCommand::Change(open))));
        self.store.apply(envelope, TERM);
    }

    /// Every target from the first write on, with the revision that it stands for.
    fn targets(&self) -> Vec<(RestoreTarget, u64)> {
        let revisions = self.states[1..].iter().map(|state| state.0);
        let seconds = (self.states[1].1..self.wall_ms() + 2_000).step_by(1_000);
        let at =
            |wall_ms| self.states.iter().rfind(|state| state.1 <= wall_ms).expect("is later").0;
        let seconds = seconds.map(|wall_ms| (RestoreTarget::Time(wall_ms), at(wall_ms)));
        let newest = (RestoreTarget::Newest, self.store.revision());
        revisions
            .map(|it| (RestoreTarget::Revision(it), it))
            .chain(seconds)
            .chain([newest])
            .collect()
    }

    /// Restores `target`, and compares it with the state at `revision`.
    async fn compare(&self, target: RestoreTarget, revision: u64) -> Result<(), String> {
        let restored = restore(&self.archive, target, &|_progress| {}).await;
        let restored = restored.map_err(|failure| failure.to_string())?;
        let wanted = &self.states.iter().find(|state| state.0 == revision).expect("was seen").2;
        assert_eq!(
            (restored.store.revision(), &pairs(&restored.store)),
            (revision, wanted),
            "{target}"
        );
        assert!(restored.reached.revision >= self.store.revision(), "{target}");
        Ok(())
    }
}

#[tokio::test]
async fn every_revision_and_second_is_restored_around_any_two_changes_of_roles() {
    for changes in CHANGES.iter().flat_map(|first| CHANGES.map(|second| [*first, second])) {
        // A chain gets its first base after some writes, or none at all.
        for has_bases in [true, false] {
            let mut recorded = Recorded::begin().await;
            recorded.work().await;
            for change in changes {
                recorded.change_roles(change).await;
                recorded.work().await;
                if has_bases {
                    recorded.base().await;
                    recorded.work().await;
                }
            }
            for (target, revision) in recorded.targets() {
                let compared = recorded.compare(target, revision).await;
                assert_eq!(compared, Ok(()), "{target} of {changes:?}, bases: {has_bases}");
            }
            let verified = verify(&recorded.archive, &|_progress| {}).await.expect("is read");
            assert_eq!(verified.problems, [""; 0], "{changes:?}, bases: {has_bases}");
        }
    }
}

#[tokio::test]
async fn a_revision_that_a_failover_skipped_is_refused_with_those_around_it() {
    let mut recorded = Recorded::begin().await;
    recorded.work().await;
    recorded.change_roles(RoleChange::Failover).await;
    let first = recorded.store.revision();
    recorded.work().await;
    recorded.base().await;
    let refusal = recorded.refused(RestoreTarget::Revision(5)).await.to_string();
    for words in ["backup lost-writes", "are revision 4 of", &format!("and revision {first} of")] {
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[tokio::test]
async fn without_its_initial_base_a_replacement_is_restored_from_its_first_base_on() {
    let mut recorded = Recorded::begin().await;
    recorded.work().await;
    recorded.change_roles(RoleChange::Replacement).await;
    recorded.work().await;
    recorded.base().await;
    for name in recorded.objects.names().iter().filter(|name| name.contains("/initial/")) {
        recorded.spoil(name, Vec::clear).await;
    }
    let based = recorded.store.revision();
    assert_eq!(recorded.compare(RestoreTarget::Revision(based), based).await, Ok(()));
    let refusal = recorded.refused(RestoreTarget::Revision(based - 1)).await.to_string();
    assert!(refusal.contains("has archived no state up to that point"), "{refusal}");
}

#[tokio::test]
async fn a_point_in_a_gap_is_refused_and_all_others_are_restored() {
    // A quiet cluster may write no segment after the base that closes the gap.
    for goes_on in [false, true] {
        let mut recorded = Recorded::begin().await;
        recorded.work().await;
        let before = recorded.cut;
        for key in ["c", "d", "e"] {
            recorded.time_ms += 1_700;
            recorded.put(key, "never archived");
        }
        recorded.entries.clear();
        recorded.cut = point(&recorded.store, recorded.last);
        recorded.base().await;
        let (closed, closed_revision) = (recorded.cut, recorded.store.revision());
        if goes_on {
            recorded.work().await;
        }
        for (target, revision) in recorded.targets() {
            let is_in_gap = match target {
                RestoreTarget::Time(wall_ms) => {
                    before.wall_ms < wall_ms && wall_ms < closed.wall_ms
                }
                _other => 4 < revision && revision < closed_revision,
            };
            match recorded.compare(target, revision).await {
                Ok(()) => assert!(!is_in_gap, "nothing shows the state at {target}"),
                Err(refusal) => {
                    let names_both = refusal.contains("are revision 4 of")
                        && refusal.contains(&format!("and revision {closed_revision} of"));
                    assert!(is_in_gap && names_both, "{target}: {refusal}");
                }
            }
        }
    }
}

#[tokio::test]
async fn the_newest_point_is_refused_if_the_end_of_an_earlier_chain_is_gone() {
    let mut recorded = Recorded::begin().await;
    recorded.work().await;
    recorded.change_roles(RoleChange::Failover).await;
    recorded.work().await;
    recorded.record_sites();
    recorded.spoil(&segment_name(3), Vec::clear).await;
    let refusal = recorded.refused(RestoreTarget::Newest).await.to_string();
    assert!(refusal.contains(&segment_name(3)), "{refusal}");
    let verified = verify(&recorded.archive, &|_progress| {}).await.expect("is read");
    assert!(verified.problems.concat().contains(&segment_name(3)), "{verified:?}");
}
