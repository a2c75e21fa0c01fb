//! The interface for scenarios with two sites: waits for the sites' roles and checks their rules.

mod settling;

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use bytes::Bytes;
use mainstay_client::{CallError, Client, SiteCommand, SiteRequest, SiteStatus, TookEffect};
use mainstay_consensus::LocalNode;
use mainstay_disaster_recovery::{Archive, EncryptedStore};
use mainstay_kv::{ArchiveAck, Chain, Site, SiteEventKind, Store};
use mainstay_node::Config;
use mainstay_tools::canary::calls;

use crate::{
    checkers::{
        Rule,
        recovery_time::{FaultClass, FaultRecovery},
        sites::{NOTICE_US, PromotionKind, RoleRecord, SitePromotion},
    },
    cluster::{FaultId, PendingCall, SitesSpec, WITNESS, archive_keys},
    driver::{ScenarioDriver, offline_commands::block_on},
    history::{Call, WriteIdentity},
    timeline::{EventKind, FaultKind},
};

/// The number in the history of the operator, who writes now and then.
const OPERATOR: u32 = 1_000;

/// Longer than a client waits for the end of an order, in milliseconds.
const ORDER_MS: u64 = 65_000;

/// The time after which an ordered failover has ended in any case, in milliseconds.
const DEADLINE_MS: u64 = 30_000;

/// An order whose response may not have arrived yet.
pub(crate) type PendingOrder = PendingCall<Result<(), CallError>>;

/// The driver of a scenario with two sites.
pub(crate) struct TwoSiteDriver<'a> {
    driver: &'a mut ScenarioDriver,
    pub(crate) sites: SitesSpec,
    /// The running episode.
    episode: Option<FaultId>,
    /// What the operator has allowed in it.
    pub(crate) allowances: Allowances,
    /// Whether the archive has ever lost objects or had a gap, so that a standby needed a base again.
    has_lost_objects: bool,
    /// Whether a fault has made a store of the standby wrong, so that its hash may have differed.
    has_wrong_standby_store: bool,
}

/// What the operator has done that weakens a promise, until the pair has settled again.
#[derive(Debug, Default)]
pub(crate) struct Allowances {
    /// The site at which an order to force a failover is running.
    forced_at: Option<u32>,
    /// The revision that this site was restored to, if it replaces the pair with that state.
    pub(crate) restored_revision: Option<u64>,
    /// Whether objects were deleted, or a site was given another store.
    is_store_changed: bool,
    /// Whether all nodes of the primary were told to acknowledge writes before they are archived.
    pub(crate) acknowledges_early: bool,
    /// Whether the stored rules may differ from the usual options.
    pub(crate) has_other_rules: bool,
    /// The longest time to live of the permit that a node was given, in milliseconds.
    pub(crate) permit_ms: u64,
}

impl<'a> TwoSiteDriver<'a> {
    pub(crate) fn of(driver: &'a mut ScenarioDriver) -> Self {
        let (sites, allowances) = (driver.sites(), Allowances::default());
        Self {
            driver,
            sites,
            episode: None,
            allowances,
            has_lost_objects: false,
            has_wrong_standby_store: false,
        }
    }

    pub(crate) fn roles<T>(&self, read: impl FnOnce(&mut RoleRecord) -> T) -> T {
        read(&mut self.record().lock().roles)
    }

    /// Begins an episode, which lasts until the pair has settled.
    pub(crate) fn begin(&mut self, name: &'static str) {
        self.roles(|roles| roles.episodes.add(name, 1));
        self.episode = Some(self.record_lasting_fault(FaultKind::Episode, &[], name));
    }

    /// Changes the witness or the keys that the sites are meant to have.
    pub(crate) fn change_sites(&mut self, sites: SitesSpec) {
        self.sites = sites;
        self.set_sites(sites);
    }

    /// Draws the distances between the three locations, and the speeds of all disks.
    pub(crate) fn draw_speeds(&mut self) {
        let locations = [0, 1, WITNESS].map(|number| self.sites.location(number));
        self.driver.draw_speeds(&locations);
    }

    /// The nodes of both sites.
    pub(crate) fn site_nodes(&self) -> Vec<u32> {
        [self.sites.cluster(0), self.sites.cluster(1)].concat()
    }

    /// Lets a node of either site apply its next entry wrongly. The fault is over when the pair heals.
    pub(crate) fn make_store_wrong(&mut self, node: u32) {
        self.has_wrong_standby_store |= !self.sites.cluster(self.primary()).contains(&node);
        let _until_healed = self.apply_wrongly(node);
    }

    /// The running nodes of a site.
    pub(crate) fn running(&self, site: u32) -> impl Iterator<Item = LocalNode> {
        self.sites.cluster(site).into_iter().filter_map(|node| self.consensus(node))
    }

    /// The highest revision at a site.
    pub(crate) fn revision(&self, site: u32) -> u64 {
        self.running(site).map(|node| node.replica.read(Store::revision)).max().unwrap_or(0)
    }

    /// Lets `ms` milliseconds pass.
    pub(crate) fn run_for(&mut self, ms: u64) {
        self.run_until_us(self.now_us() + ms * 1_000, |_pair| false);
    }

    /// Waits until `done` returns true, for at most `ms` milliseconds and what slow links and disks
    /// add to a failover; returns whether it did.
    pub(crate) fn wait_until(&mut self, ms: u64, done: impl FnMut(&Self) -> bool) -> bool {
        self.run_until_us(self.now_us() + self.allowed_ms(ms) * 1_000, done)
    }

    /// The time for a step that may take `ms` milliseconds with fast links and disks.
    pub(crate) fn allowed_ms(&self, ms: u64) -> u64 {
        ms + 2 * self.spec().slowest.failover_ms()
    }

    fn run_until_us(&mut self, end_us: u64, mut done: impl FnMut(&Self) -> bool) -> bool {
        while self.now_us() < end_us && !self.is_over() {
            self.run_ms(NOTICE_US / 1_000);
            for site in [0, 1] {
                self.running(site).for_each(|node| self.note_promotion(site, &node.replica.site()));
            }
            if done(self) {
                return true;
            }
        }
        false
    }

    /// Waits for so long that a standby which may take over has done so.
    pub(crate) fn outlast_the_permit(&mut self) {
        self.run_for(self.permit_ms_max() + 3_000);
    }

    /// The longest time to live that the permit may have now, in milliseconds.
    pub(crate) fn permit_ms_max(&self) -> u64 {
        self.sites.permit_ms.max(self.allowances.permit_ms)
    }

    fn note_promotion(&self, site: u32, state: &Site) {
        let epoch = state.chain.epoch;
        let known = self.roles(|roles| roles.promotions.last().map_or(0, |last| last.epoch));
        let Some(opened_at) = state.opened_at.filter(|_at| state.is_primary() && epoch > known)
        else {
            return;
        };
        let Some(event) = state.history.iter().find(|event| event.epoch == epoch) else { return };
        self.note(format!("site {site} in epoch {epoch}: {}", event.detail));
        let is_forced = self.allowances.forced_at == Some(site);
        let restored = self.allowances.restored_revision.filter(|_revision| is_forced);
        let waited = self.sites.ack == ArchiveAck::After && !self.allowances.acknowledges_early;
        let kind = match event.kind {
            SiteEventKind::Failover if is_forced => PromotionKind::ForcedFailover {
                overlap_us: 1_000 * self.permit_ms_max(),
                is_beyond_status: restored.is_some() || self.allowances.is_store_changed,
            },
            SiteEventKind::Failover if waited => PromotionKind::LosslessFailover,
            SiteEventKind::Failover => PromotionKind::BoundedFailover,
            _planned => PromotionKind::Switchover,
        };
        let promotion = SitePromotion {
            site,
            epoch,
            at_us: self.now_us(),
            kind,
            claims_no_loss: event.rpo_ms == Some(0),
            kept_revision: restored.unwrap_or(event.revision),
            first_revision: opened_at.revision,
        };
        self.roles(|roles| roles.promotions.push(promotion));
        if restored.is_none() {
            self.require_end_at(site, state, event.revision);
        }
    }

    fn require_end_at(&self, site: u32, state: &Site, kept_revision: u64) {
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

    /// A chain in the usual store, as an operator with all keys reads it.
    pub(crate) fn archive(&self, chain: u64) -> Archive {
        let keys = archive_keys(self.sites).map(|file| file.keys).unwrap_or_default();
        Archive::new(EncryptedStore::around(self.bucket().objects() as Arc<_>, keys), chain)
    }

    /// The chain that a running site writes or follows.
    pub(crate) fn chain(&self, site: u32) -> Chain {
        let chains = self.running(site).map(|node| match node.replica.site().chain {
            Chain { id: 0, .. } => {
                let id = node.local_identity().cluster_id;
                Chain { id, epoch: 0, home: id }
            }
            chain => chain,
        });
        chains.max_by_key(|chain| chain.epoch).unwrap_or_default()
    }

    /// Notes that objects are deleted, or that a site is given another store.
    pub(crate) const fn allow_lost_objects(&mut self) {
        self.allowances.is_store_changed = true;
        self.allow_a_gap();
    }

    /// Notes that the chain may get a gap, after which the standby needs a base.
    pub(crate) const fn allow_a_gap(&mut self) {
        self.has_lost_objects = true;
    }

    /// Ends watches and stale reads until the pair has settled. A node that is rebuilt, restored or
    /// put back shows states that the primary never had, and staleness is measured by wall clocks.
    pub(crate) fn avoid_stale_data(&mut self) {
        self.record().lock().avoids_stale_data = true;
        // Until the calls that were sent before have ended.
        self.run_for(3_000);
    }

    /// Makes all clients wait before their next call, or lets them go on.
    pub(crate) fn set_quiet(&self, is_quiet: bool) {
        self.record().lock().is_quiet = is_quiet;
    }

    /// Restarts both sites with the archive of `host`, or with the usual one.
    pub(crate) fn share_the_store(&mut self, host: Option<u32>) {
        self.site_nodes().into_iter().for_each(|node| self.kill_process(node));
        self.bucket().undo_diversion(host);
    }

    /// Kills these nodes, and starts them again at once.
    pub(crate) fn restart_all(&mut self, nodes: &[u32]) {
        nodes.iter().for_each(|node| self.kill_process(*node));
        nodes.iter().for_each(|node| self.restart(*node));
    }

    /// Restarts these nodes with other options, which they have until the pair settles.
    pub(crate) fn restart_with(&mut self, nodes: &[u32], change: impl Fn(&mut Config)) {
        self.allowances.has_other_rules = true;
        nodes.iter().for_each(|node| self.alter_options(*node, &change));
        self.restart_all(nodes);
    }

    /// Writes a value of `len` bytes through `host`, which is `node` or its clone, and records the
    /// call like those of the clients.
    pub(crate) fn write_through(&mut self, host: u32, node: u32, len: usize) {
        let call = Call::Put {
            key: Bytes::from_static(b"operator"),
            value: Bytes::from(format!("{:0len$}", self.now_us())),
            lease: 0,
            origin: WriteIdentity::Unnumbered,
        };
        let id = self.record().lock().invoked(self.now_us(), OPERATOR, node, call.clone());
        let put = self.call(host, async move |client| calls::execute(&client, b"", &call).await);
        self.wait_until(1_000, |_pair| put.is_ready());
        let Some(executed) = put.take() else { return };
        let (now_us, mut record) = (self.now_us(), self.record().lock());
        if host == node {
            record.returned(now_us, id, None, executed.outcome);
        } else {
            record.returned_from_clone(now_us, id, executed.outcome);
        }
    }

    /// Gives an order to the leader of a site, and returns whether it was carried out.
    pub(crate) fn order<T, F: Future<Output = Result<T, CallError>> + Send + 'static>(
        &mut self,
        site: u32,
        name: &str,
        order: impl FnOnce(Client) -> F + Send + 'static,
    ) -> bool {
        let leader = self.leader_of(site);
        let order = self.call(leader, async move |client| order(client).await.map(drop));
        self.await_order(name, order).is_some_and(|outcome| outcome.is_ok())
    }

    fn await_order(&mut self, name: &str, order: PendingOrder) -> Option<Result<(), CallError>> {
        self.wait_until(ORDER_MS, |_pair| order.is_ready());
        let outcome = order.take()?;
        let text = outcome.as_ref().map_or_else(ToString::to_string, |()| "done".to_owned());
        self.note(format!("{name}: {text}"));
        Some(outcome)
    }

    /// Runs `dr failover --force` at a site until the order has ended.
    pub(crate) fn force_failover(&mut self, site: u32) {
        let order = self.begin_forced_failover(site);
        self.end_forced_failover(order);
    }

    /// Starts `dr failover --force` at a site. A failover counts as forced only until
    /// [`Self::end_forced_failover`] returns.
    pub(crate) fn begin_forced_failover(&mut self, site: u32) -> PendingOrder {
        let (node, request) = (self.leader_of(site), SiteRequest { dry_run: false, force: true });
        self.allowances.forced_at = Some(site);
        self.record().lock().record_event(self.now_us(), Some(node), EventKind::FailoverForced);
        self.call(node, async move |client| {
            client.order_site(SiteCommand::Failover, request).await.map(drop)
        })
    }

    /// Waits for the end of the command and, if that leaves the outcome open, for the deadline.
    pub(crate) fn end_forced_failover(&mut self, order: PendingOrder) {
        let outcome = self.await_order("forced failover", order);
        if outcome.is_none_or(|it| it.is_err_and(|error| error.took_effect != TookEffect::No)) {
            self.wait_until(DEADLINE_MS, |pair| pair.allowances.forced_at == Some(pair.primary()));
        }
        self.allowances.forced_at = None;
    }

    /// The leader of a site, or any of its nodes.
    pub(crate) fn leader_of(&self, site: u32) -> u32 {
        self.leader_in(site).unwrap_or_else(|| self.sites.cluster(site)[0])
    }

    /// What `dr status` says at a site.
    pub(crate) fn status(&mut self, site: u32) -> Option<SiteStatus> {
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
        let end_us = self.now_us() + self.allowed_ms(ms) * 1_000;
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

    /// Requires a write at `site` within `ms` milliseconds after `since_us`, and records the time.
    pub(crate) fn require_write(&mut self, site: u32, since_us: u64, ms: u64, kind: FaultKind) {
        let ms = self.allowed_ms(ms);
        let first = |pair: &Self| {
            pair.roles(|roles| roles.first_write(site, since_us)).map(|first| first.completed_us)
        };
        let end_us = self.now_us() + ms * 1_000;
        while first(self).is_none() && self.now_us() < end_us && !self.is_over() {
            // The clients write too seldom to measure the time.
            if self.primary() == site {
                let leader = self.leader_of(site);
                self.write_through(leader, leader, 8);
            }
            self.run_until_us(self.now_us() + 100_000, |pair| first(pair).is_some());
        }
        let recovery = FaultRecovery {
            class: FaultClass { kind, leader: true },
            from_us: since_us,
            recovered_us: first(self),
            is_single: true,
        };
        self.roles(|roles| roles.recoveries.push(recovery));
        let is_in_time = recovery.took_us().is_some_and(|took_us| took_us <= ms * 1_000);
        self.require(is_in_time || self.is_over(), Rule::RecoveryTime, || {
            format!("site {site} acknowledged no write within {ms} ms after {}", kind.as_str())
        });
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
