//! Detects that the store is not the one that held the chain, and continues the chain there.
//!
//! A standby ends the chain in the store that it reads, at the next number that it knows. So END
//! does not fence a leader that finds another store, or that has to skip numbers. Such a leader
//! first reports the change to the witness, which makes the standby ineligible; until then, no
//! acknowledgement relies on the chain. The [`SiteRecord`] shows that the change was reported, so a
//! restarted node does not need the witness.

use std::time::Duration;

use mainstay_world::{self as world, Instant, planted};

use crate::{
    Archive,
    archive::{
        object_names::SEGMENT_NUMBER_MAX, rules_record::RulesRecord, site_record::SiteRecord,
    },
    archiver::{
        identity,
        main_loop::{
            ArchiverLoop, ArchivingError,
            state::{BucketRegistration, ChainState},
        },
    },
};

/// How long the witness may take to learn of a change before that counts as a failure.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(5);

impl ArchiverLoop {
    pub(super) fn site_record(&self) -> SiteRecord {
        let own = identity(&self.cluster).expect("a node with a chain is in a cluster");
        self.shared.site_record(&self.site, own)
    }

    /// Takes the next steps towards a record; returns whether the chain may be written.
    pub(super) async fn register(&mut self, archive: &Archive) -> Result<bool, ArchivingError> {
        let has_witness = self.replica.gate().rules().has_witness;
        if has_witness && !self.inputs.has_queried_witness {
            return Ok(false);
        }
        let could_write = self.chain.registration.allows_writing();
        if self.chain.registration == BucketRegistration::Unchecked {
            if self.site_record().exists(archive).await? {
                self.chain.registration = BucketRegistration::Recorded;
            } else {
                self.begin_store_change();
            }
        }
        if self.chain.registration.allows_writing() && self.inputs.is_other_store {
            self.begin_store_change();
        }
        if let BucketRegistration::Reporting { change, since } = self.chain.registration {
            let mut needs_report = has_witness && self.inputs.reported_change != Some(change);
            planted!(self.shared.options.buggify, StoreChangeUnreported, needs_report = false);
            if needs_report {
                let is_late = since.elapsed() > REPORT_WAIT_MAX;
                return if is_late { Err(ArchivingError::Unreported) } else { Ok(false) };
            }
            self.chain.registration = BucketRegistration::Reported;
        }
        if self.chain.registration == BucketRegistration::Reported
            && self.chain.state.tail().is_some()
        {
            self.site_record().write(archive).await?;
            self.chain.registration = BucketRegistration::Recorded;
            self.publish(|state| state.store_change = None);
        }
        if let Some(at) = self.chain.polled_at.filter(|_at| !could_write) {
            self.record_poll(at);
        }
        Ok(true)
    }

    /// Records the rules if they have changed. The first segment of a chain has no new witness, and
    /// does not wait for this.
    pub(super) async fn record_rules(&mut self, archive: &Archive) -> Result<(), ArchivingError> {
        let Some(pair) = self.replica.gate().stored_pair() else { return Ok(()) };
        let is_due = |record: &RulesRecord| {
            self.chain.state.tail().is_some() && self.recorded_rules.as_ref() != Some(record)
        };
        if let Some(record) = Some(RulesRecord::of(&pair.rules)).filter(is_due) {
            record.write(archive, self.site_record().home, pair.version).await?;
            self.recorded_rules = Some(record);
        }
        Ok(())
    }

    /// Checks that the record is still there, if it was.
    pub(super) async fn check_record(&mut self, archive: &Archive) -> Result<(), ArchivingError> {
        if self.chain.registration == BucketRegistration::Recorded
            && !self.site_record().exists(archive).await?
        {
            self.on_record_lost();
        }
        Ok(())
    }

    pub(super) fn on_record_lost(&mut self) {
        self.begin_store_change();
        self.force_search();
    }

    fn begin_store_change(&mut self) {
        let change = world::random_u64();
        self.recorded_rules = None;
        self.chain.registration = BucketRegistration::Reporting { change, since: Instant::now() };
        if self.replica.gate().rules().has_witness {
            self.publish(|state| state.store_change = Some(change));
            self.update_gate(|facts| facts.contact_at = None);
        }
    }

    /// The chain had reached the number `used`, and cannot be continued there. The leader begins
    /// again with a base, at a number that no segment can have had.
    pub(super) fn on_tail_lost(&mut self, used: u64, why: &str) {
        self.chain.state.lose_tail();
        self.chain.number_used = self.chain.number_used.max(used);
        self.publish(|state| {
            (state.tail, state.status.newest, state.status.newest_base) = (None, None, None);
            state.set_damage(Some(why.to_owned()));
        });
        if self.is_leader && matches!(self.chain.state, ChainState::NoTail { .. }) {
            // Every segment has an entry, so no number exceeds the log index.
            let applied = self.log.raft_position().applied.unwrap_or(0);
            let bound = if applied < SEGMENT_NUMBER_MAX / 2 { applied } else { 0 };
            self.chain.state = ChainState::Restarting { number: bound.max(used) + 1, base: None };
            self.begin_store_change();
        }
    }
}
