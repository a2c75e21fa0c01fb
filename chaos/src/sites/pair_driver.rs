//! The interface for scenarios with two sites: waits for the sites' roles and checks their rules.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use mainstay_client::SiteStatus;
use mainstay_consensus::Consensus;
use mainstay_disaster_recovery::{Archive, RestoreTarget};
use mainstay_kv::{Chain, KeyRange, RangeQuery, Site, SiteEventKind, SiteRole, Store};

use crate::{
    checkers::{
        Rule,
        recovery_time::{FaultClass, FaultRecovery},
        sites::{NOTICE_US, SitePromotion, TwoSiteRunRecord},
    },
    cluster::SitesSpec,
    driver::{
        ScenarioDriver, WaitTimeout,
        archive_check::{block_on, require_true_status, restored_revision},
    },
    simulated::bucket::BucketFaults,
    timeline::{FaultKind, Role},
};

/// The time limit for one primary and one standby after all faults have ended, in milliseconds.
const SETTLING_MS: u64 = 60_000;

/// The driver of a scenario with two sites.
pub(crate) struct TwoSiteDriver<'a> {
    driver: &'a mut ScenarioDriver,
    pub(crate) sites: SitesSpec,
}

impl<'a> TwoSiteDriver<'a> {
    pub(crate) fn of(driver: &'a mut ScenarioDriver) -> Self {
        Self { sites: driver.spec().sites.expect("the scenario has two sites"), driver }
    }

    pub(crate) fn sites_record<T>(&self, read: impl FnOnce(&mut TwoSiteRunRecord) -> T) -> T {
        read(&mut self.record().lock().sites)
    }

    /// The site that opened last.
    pub(crate) fn primary(&self) -> u32 {
        self.sites_record(|sites_record| sites_record.promotions.last().map_or(0, |last| last.site))
    }

    /// The running nodes of a site.
    pub(crate) fn running(&self, site: u32) -> impl Iterator<Item = Consensus> {
        self.sites.cluster(site).into_iter().filter_map(|node| self.consensus(node))
    }

    /// The highest revision at a site.
    pub(crate) fn revision(&self, site: u32) -> u64 {
        self.running(site).map(|node| node.read(Store::revision)).max().unwrap_or(0)
    }

    /// Lets `ms` milliseconds pass.
    pub(crate) fn run_for(&mut self, ms: u64) {
        self.wait_until(ms, |_pair| false);
    }

    /// Waits until `done` returns true, for at most `ms` milliseconds; returns whether it did.
    pub(crate) fn wait_until(&mut self, ms: u64, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end_us = self.now_us() + ms * 1_000;
        while self.now_us() < end_us && !self.is_over() {
            self.run_ms(NOTICE_US / 1_000);
            for site in [0, 1] {
                self.running(site).for_each(|node| self.note_promotion(site, &node.site()));
            }
            if done(self) {
                return true;
            }
        }
        false
    }

    fn note_promotion(&self, site: u32, state: &Site) {
        let epoch = state.chain.epoch;
        let known = self.sites_record(|sites_record| {
            sites_record.promotions.last().map_or(0, |last| last.epoch)
        });
        let event = state.history.iter().find(|event| event.epoch == epoch);
        let Some(event) = event.filter(|_event| state.is_primary() && epoch > known) else {
            return;
        };
        self.note(format!("site {site} in epoch {epoch}: {}", event.detail));
        let (is_failover, kept_revision) = (event.kind == SiteEventKind::Failover, event.revision);
        let (is_forced, restored) = self.sites_record(|sites_record| {
            let is_forced = sites_record.forced.take_if(|forced| *forced == site).is_some();
            (is_forced, sites_record.restored_revision.take_if(|_revision| is_forced))
        });
        let promotion = SitePromotion {
            site,
            epoch,
            at_us: self.now_us(),
            is_failover,
            is_forced,
            claims_no_loss: event.rpo_ms == Some(0),
            kept_revision: restored.unwrap_or(kept_revision),
        };
        self.sites_record(|sites_record| sites_record.promotions.push(promotion));
        if restored.is_some() {
            return;
        }
        let ended = self.archive(state.earlier_chains.last().copied().unwrap_or(0));
        let end = block_on(async {
            let (last, _digest) =
                ended.segment(ended.newest_segment(0).await.ok()??).await.ok()??;
            last.end().and(last.to.state).map(|state| state.revision)
        });
        self.require(end == Some(kept_revision), Rule::NothingBehindEnd, || {
            format!("site {site} opened at revision {kept_revision}, and END is at {end:?}")
        });
    }

    pub(crate) fn archive(&self, chain: u64) -> Archive {
        Archive::new(self.bucket().objects() as Arc<_>, chain)
    }

    /// The chain that a running site writes or follows.
    pub(crate) fn chain(&self, site: u32) -> Chain {
        let chains = self.running(site).map(|node| match node.site().chain {
            Chain { id: 0, .. } => {
                let id = node.status().cluster_id;
                Chain { id, epoch: 0, home: id }
            }
            chain => chain,
        });
        chains.max_by_key(|chain| chain.epoch).unwrap_or_default()
    }

    pub(crate) fn allow_lost_objects(&self) {
        self.sites_record(|sites_record| sites_record.has_lost_objects = true);
    }

    /// Restarts both sites with the archive of `host`, or with the usual one.
    pub(crate) fn share_the_store(&mut self, host: Option<u32>) {
        let nodes = [self.sites.cluster(0), self.sites.cluster(1)].concat();
        nodes.into_iter().for_each(|node| self.kill_process(node));
        self.bucket().undo_diversion(host);
    }

    /// The leader of a site, or any of its nodes.
    fn leader_of(&self, site: u32) -> u32 {
        let nodes = self.sites.cluster(site);
        let leads = |node: &u32| self.state(*node).is_some_and(|state| state.role == Role::Leader);
        nodes.iter().copied().find(leads).unwrap_or(nodes[0])
    }

    /// What `dr status` says at a site.
    fn status(&mut self, site: u32) -> Option<SiteStatus> {
        let leader = self.leader_of(site);
        let status = self.call(leader, async |client| client.site().await);
        self.wait_until(1_000, |_pair| status.is_ready());
        Some(status.take()?.ok()?.value)
    }

    /// Waits for at most `ms` milliseconds until the status of a site is `wanted`; returns whether
    /// it was.
    pub(crate) fn wait_for_status(
        &mut self,
        ms: u64,
        site: u32,
        wanted: impl Fn(&SiteStatus) -> bool,
    ) -> bool {
        let end_us = self.now_us() + ms * 1_000;
        while self.now_us() < end_us && !self.is_over() {
            if self.status(site).as_ref().is_some_and(&wanted) {
                return true;
            }
            self.run_for(200);
        }
        false
    }

    /// Requires that a standby which does not read the primary's store says so.
    pub(crate) fn require_ineligible(&mut self, standby: u32) {
        let status = self.status(standby);
        let is_true =
            |status: &SiteStatus| status.loss_ms_max.is_none() && !status.alarms.is_empty();
        self.require(status.as_ref().is_none_or(is_true), Rule::StatusTruth, || {
            let said = status.map(|status| (status.loss_ms_max, status.alarms));
            format!("site {standby} reads another store, and its bound and alarms are {said:?}")
        });
    }

    /// Waits until both sites call themselves sound and the newest point restorable, and checks
    /// that.
    fn wait_for_green_status(&mut self) -> bool {
        let primary = self.primary();
        let is_sound =
            |status: &SiteStatus| status.loss_ms_max.is_some() && status.alarms.is_empty();
        for _second in 0..SETTLING_MS / 1_000 {
            let leader = self.leader_of(primary);
            let backup = self.call(leader, async |client| client.backup().await);
            self.wait_until(3_000, |_pair| backup.is_ready());
            let backup = backup.take().and_then(Result::ok).map(|response| response.value);
            if let Some(backup) = backup.filter(|backup| backup.newest.is_some()) {
                require_true_status(self, &self.archive(self.chain(primary).id), &backup);
                return [primary, 1 - primary]
                    .into_iter()
                    .all(|site| self.wait_for_status(SETTLING_MS, site, is_sound));
            }
            self.run_for(1_000);
        }
        false
    }

    /// Requires a write at `site` within `ms` milliseconds after `since_us`, and records the time.
    pub(crate) fn require_write(&mut self, site: u32, since_us: u64, ms: u64, kind: FaultKind) {
        let first = |pair: &Self| {
            pair.sites_record(|sites_record| {
                sites_record.first_write(site, since_us).map(|first| first.completed_us)
            })
        };
        self.wait_until(ms, |pair| first(pair).is_some());
        let recovery = FaultRecovery {
            class: FaultClass { kind, leader: true },
            from_us: since_us,
            recovered_us: first(self),
            is_single: true,
        };
        self.sites_record(|sites_record| sites_record.recoveries.push(recovery));
        let is_in_time = recovery.took_us().is_some_and(|took_us| took_us <= ms * 1_000);
        self.require(is_in_time || self.is_over(), Rule::RecoveryTime, || {
            format!("site {site} acknowledged no write within {ms} ms after {}", kind.as_str())
        });
    }

    /// Ends all faults, waits for a primary with the permit and an eligible standby that has its
    /// writes, and checks all responses that the clients have received so far.
    pub(crate) fn settle(&mut self) -> Result<(), WaitTimeout> {
        self.heal();
        self.bucket().set(BucketFaults::default());
        self.bucket().cut_off(&[]);
        self.bucket().hang_once(&[]);
        let mut since_us = self.now_us();
        let has_settled = self.wait_until(SETTLING_MS, |pair| {
            if !pair.has_roles() {
                since_us = pair.now_us();
            }
            // Long enough for all nodes to renew the permit and for both sites to report.
            let first = pair.primary();
            let written = pair.sites_record(|sites_record| {
                sites_record.first_write(first, since_us + 2_000_000).cloned()
            });
            written.is_some_and(|written| pair.revision(1 - first) >= written.revision)
        });
        let has_settled = has_settled && self.wait_for_green_status();
        let mut broken = self.sites_record(|sites_record| sites_record.check_responses());
        let newest = self.running(self.primary()).max_by_key(|node| node.read(Store::sequence));
        if let Some(node) = newest.filter(|_node| has_settled) {
            let has = |key: &str| {
                let query = RangeQuery {
                    keys_only: true,
                    ..RangeQuery::new(KeyRange::key(key.to_owned().into()))
                };
                node.read(|store| store.range(&query)).is_ok_and(|found| !found.pairs.is_empty())
            };
            broken.extend(
                self.sites_record(|sites_record| sites_record.check_loss(self.sites.ack, has)),
            );
        } else if !self.is_over() {
            let roles =
                [0, 1].map(|site| self.running(site).map(|node| node.site().change()).next());
            let alarms = [0, 1].map(|site| self.status(site).map(|status| status.alarms));
            broken.push((
                Rule::SitesConverge,
                format!("after {SETTLING_MS} ms the sites say {alarms:?} and are {roles:?}"),
            ));
        }
        for (rule, what) in &broken {
            self.require(false, *rule, || what.clone());
        }
        // Advances the time, so that the end of the run is reported after the violation causing it.
        self.run_ms(1);
        let is_well = broken.is_empty() && has_settled;
        is_well.then_some(()).ok_or(WaitTimeout { what: "healthy pair of sites", ms: SETTLING_MS })
    }

    /// Whether all nodes of one site are the primary, and all of the other its standby.
    fn has_roles(&self) -> bool {
        let count = |site, role| {
            let has_role = |node: &Consensus| {
                let site = node.site();
                let facts = node.gate().facts(site.chain.epoch);
                let has_permit = facts.permit_until.is_some() && facts.unbounded_in.is_none();
                site.role == role && site.takeover.is_none() && (has_permit || !site.is_primary())
            };
            self.running(site).filter(has_role).count()
        };
        count(self.primary(), SiteRole::Primary) + count(1 - self.primary(), SiteRole::Standby)
            == 2 * self.sites.nodes_each as usize
    }

    /// The end of a run: no hash of the standby has ever differed, and the archive restores the
    /// newest writes across all changes of roles.
    pub(crate) fn finish(&mut self) -> Result<(), WaitTimeout> {
        self.settle()?;
        let standby = 1 - self.primary();
        let has_lost_objects = self.sites_record(|sites_record| sites_record.has_lost_objects);
        for site in self.running(0).chain(self.running(1)).map(|node| node.site()) {
            let is_needless = |detail: &str| !has_lost_objects || detail.contains("hash");
            let mut fills =
                site.history.iter().skip(1).filter(|event| event.kind == SiteEventKind::Fill);
            let again = fills.find(|event| is_needless(&event.detail));
            self.require(again.is_none(), Rule::SameState, || {
                format!("a standby was filled again: {again:?}")
            });
        }
        let Chain { id, home, .. } = self.chain(standby);
        let archive = self.archive(if has_lost_objects { id } else { home });
        let followed = self.revision(standby);
        let restored = || restored_revision(&archive, RestoreTarget::Newest);
        // The first base of the newest chain may not be uploaded yet.
        for _second in 0..SETTLING_MS / 1_000 {
            if restored().is_ok_and(|revision| revision >= followed) {
                return Ok(());
            }
            self.run_for(1_000);
        }
        self.require(false, Rule::ArchiveTruth, || {
            format!("the standby has revision {followed}, a restore gives {:?}", restored())
        });
        Ok(())
    }
}

impl Deref for TwoSiteDriver<'_> {
    type Target = ScenarioDriver;

    fn deref(&self) -> &ScenarioDriver {
        self.driver
    }
}

impl DerefMut for TwoSiteDriver<'_> {
    fn deref_mut(&mut self) -> &mut ScenarioDriver {
        self.driver
    }
}
