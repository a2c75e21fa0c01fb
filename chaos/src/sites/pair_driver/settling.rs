//! The end of an episode: all faults end, and the sites must become a healthy pair again.

use mainstay_client::{Client, SiteStatus};
use mainstay_consensus::LocalNode;
use mainstay_disaster_recovery::RestoreTarget;
use mainstay_kv::{ArchiveAck, Chain, SiteEventKind, SiteRole};

use super::{Allowances, TwoSiteDriver};
use crate::{
    checkers::{Coverage, Rule, durability::WriteLoss},
    driver::{
        WaitTimeout,
        archive_check::{require_true_status, restored_revision},
    },
    timeline::Role,
};

/// The time limit for one primary and one standby after all faults have ended, in milliseconds.
const SETTLING_MS: u64 = 60_000;

impl TwoSiteDriver<'_> {
    /// Ends all faults, gives all nodes their usual options, and waits for a primary with the permit
    /// and an eligible standby that has its writes.
    pub(crate) fn settle(&mut self) -> Result<(), WaitTimeout> {
        // Long enough for all nodes to renew the permit and for both sites to report.
        self.settle_for(2_000_000)
    }

    /// The same, but the sites need to keep their roles only for `calm_us` microseconds.
    pub(crate) fn settle_for(&mut self, calm_us: u64) -> Result<(), WaitTimeout> {
        if self.has_broken_a_promise() {
            // The checks at the end of the run report it, and later episodes would only repeat it.
            self.run_ms(1);
            return Err(WaitTimeout { what: "healthy pair of sites", ms: 0 });
        }
        self.restore_options();
        self.heal();
        self.fail_calls(0);
        self.set_quiet(false);
        self.bucket().end_faults();
        self.bucket().cut_off(&[]);
        self.bucket().hang_once(&[]);
        if self.allowances.has_other_rules {
            self.apply_options();
        }
        let mut since_us = self.now_us();
        let has_settled = self.wait_until(SETTLING_MS, |pair| {
            if !pair.has_roles() {
                since_us = pair.now_us();
            }
            let first = pair.primary();
            let written = pair.roles(|roles| roles.first_write(first, since_us + calm_us));
            written.is_some_and(|written| pair.revision(1 - first) >= written.revision)
        });
        if has_settled && self.wait_for_green_status() {
            self.allowances = Allowances::default();
            self.record().lock().avoids_stale_data = false;
            self.episode.take().into_iter().for_each(|episode| self.end(episode));
            return Ok(());
        }
        if !self.is_over() {
            let [one, other] = [0, 1].map(|site| {
                let role =
                    self.running(site).next().map(|node| format!("{:?}", node.replica.site().role));
                let alarms =
                    self.status(site).map_or("no status".to_owned(), |it| it.alarms.join(", "));
                format!("site {site} is {} ({alarms})", role.as_deref().unwrap_or("down"))
            });
            self.require(false, Rule::SitesConverge, || {
                format!("after {SETTLING_MS} ms {one}, and {other}")
            });
        }
        // Advances the time, so that the end of the run is reported after the violation causing it.
        self.run_ms(1);
        Err(WaitTimeout { what: "healthy pair of sites", ms: SETTLING_MS })
    }

    /// Whether two sites have answered, a failover has lost too much, or a lock has had two holders.
    fn has_broken_a_promise(&self) -> bool {
        let record = self.record().lock();
        let of_roles = record.roles.check(&mut WriteLoss::default(), &mut Coverage::default());
        let of_locks = record.roles.check_locks(&record.history);
        !(of_roles.is_empty() && of_locks.is_empty())
    }

    /// Runs `dr pair apply`, because a site that has taken over does not impose its options.
    fn apply_options(&mut self) {
        for _second in 0..SETTLING_MS / 1_000 {
            self.run_for(1_000);
            let apply = async |client: Client| client.apply_pair_options(false).await;
            if self.is_over() || self.order(self.primary(), "dr pair apply", apply) {
                break;
            }
        }
        if self.allowances.permit_ms > 0 {
            // The primary takes the permit anew when no node can count on the former one.
            self.run_for(2 * self.permit_ms_max() + 3_000);
        }
    }

    /// Waits until both sites call themselves sound and the newest point restorable, and checks
    /// that.
    fn wait_for_green_status(&mut self) -> bool {
        let primary = self.primary();
        let (waits, has_witness) = (self.sites.ack == ArchiveAck::After, self.sites.has_witness);
        let is_sound = |status: &SiteStatus| {
            status.loss_ms_max.map_or(!has_witness, |ms| ms == 0 || !waits)
                && status.alarms.is_empty()
        };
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

    /// Whether all nodes vote, all of one site are the primary, and all of the other its standby.
    fn has_roles(&self) -> bool {
        let count = |site, role| {
            let has_role = |node: &LocalNode| {
                let site = node.replica.site();
                let facts = node.replica.gate().facts(site.chain.epoch);
                let has_permit = facts.permit_until.is_some() && facts.unbounded_in.is_none();
                let needs_permit = site.is_primary() && self.sites.has_witness;
                site.role == role && site.takeover.is_none() && (has_permit || !needs_permit)
            };
            self.running(site).filter(has_role).count()
        };
        count(self.primary(), SiteRole::Primary) + count(1 - self.primary(), SiteRole::Standby)
            == 2 * self.sites.nodes_each as usize
            && self.site_nodes().into_iter().all(|node| {
                self.state(node).is_some_and(|it| matches!(it.role, Role::Leader | Role::Follower))
            })
    }

    /// The end of the episodes: no hash of the standby has differed without an injected cause, and the
    /// archive restores the newest writes across all changes of roles.
    pub(crate) fn finish(&mut self) -> Result<(), WaitTimeout> {
        self.settle()?;
        let standby = 1 - self.primary();
        let (has_lost_objects, has_wrong_store) =
            (self.has_lost_objects, self.has_wrong_standby_store);
        for site in self.running(0).chain(self.running(1)).map(|node| node.replica.site()) {
            let is_needless = |detail: &str| match detail.contains("hash") {
                true => !has_wrong_store,
                false => !has_lost_objects,
            };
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
