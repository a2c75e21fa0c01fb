//! Describes what an operator's order would do: its steps, what it can lose, and how long it takes.

use std::time::Duration;

use mainstay_kv::{Chain, Store, Successor, Takeover};
use mainstay_site_roles::{
    Change, Obstacle, Order, Phase, REPLACEMENT_EPOCHS, Read, SiteFacts, Step, checked_loss_ms,
};
use mainstay_world as world;

use crate::{
    InheritedRules, TimeLineEnd, TimeLines,
    archive::rules_record::Heir,
    sites::{RoleChangeError, Sites, decision::Decision, reconciler::OLD_PRIMARY_STOPS_WITHIN},
};

/// What an order does.
#[derive(Debug, Clone, Default)]
pub struct RoleChangePlan {
    /// Its steps, as clauses.
    pub steps: Vec<String>,
    /// Every write up to this revision is kept.
    pub kept_revision: u64,
    /// The longest time span of acknowledged writes that is lost, in milliseconds; `None` if there
    /// is no bound.
    pub loss_ms_max: Option<u64>,
    /// The safeguard that is overridden.
    pub overrides: Option<String>,
    /// The time until the new primary takes writes; in a dry run, estimated from the latency of the
    /// archive.
    pub duration: Duration,
    /// The epoch after it.
    pub epoch: u64,
}

/// What to call a site in a message: its name, or its cluster id if it has none.
pub(super) fn label(name: &str, cluster_id: u64) -> String {
    if name.is_empty() { format!("cluster {cluster_id}") } else { format!("site {name}") }
}

impl Decision<'_> {
    /// Describes for the operator what the command `order` will do: its steps, duration and
    /// possible loss. The command has been checked, and `change` is the change of phase that will
    /// begin it.
    pub(super) async fn plan(
        &mut self,
        order: Order,
        change: &Change,
    ) -> Result<RoleChangePlan, RoleChangeError> {
        let mut plan = RoleChangePlan {
            kept_revision: self.sites.replica().read(Store::revision),
            // The estimate allows for one poll by the standby, and about ten object store calls.
            duration: self.sites.with_store_calls(Duration::from_millis(300), 10),
            epoch: change.chain.epoch + 1,
            ..RoleChangePlan::default()
        };
        match change.phase {
            _ if matches!(order, Order::Cancel | Order::ForcedCancel) => {
                plan.steps = self.cancellation_steps()
            }
            Phase::Draining(to) | Phase::HandingOver(to) => self.plan_switchover(&mut plan, to),
            Phase::TakingOver(takeover) => self.plan_failover(&mut plan, takeover).await?,
            // The only other case is a new cluster that replaces the primary by force.
            _replacing => self.plan_replacement(&mut plan, change.chain).await?,
        }
        Ok(plan)
    }

    /// Fills in the `plan` of a switchover `to` the standby, which loses no write.
    fn plan_switchover(&self, plan: &mut RoleChangePlan, to: Successor) {
        let standby = label(&self.standby_name(), to.cluster_id);
        plan.steps = vec![
            "this site stops taking writes, archives the rest and ends its chain".to_owned(),
            format!("{standby} applies the rest, opens at the same revision and takes the permit"),
            "this site becomes its standby".to_owned(),
        ];
        plan.loss_ms_max = Some(0);
        // A drill is two switchovers. Each starts a new epoch, and the caller has counted one.
        if to.is_drill {
            plan.steps.push("the sites switch back in the same way".to_owned());
            plan.epoch += 1;
        }
    }

    /// Fills in the `plan` of a failover to this standby: its steps, and either the bound on the loss, or
    /// the safety check that force overrides and the writes that are given up.
    async fn plan_failover(
        &mut self,
        plan: &mut RoleChangePlan,
        takeover: Takeover,
    ) -> Result<(), Obstacle> {
        let steps = [
            if takeover == Takeover::Forced { NO_PERMIT } else { "this site takes the permit" },
            "it applies what the chain holds and ends the chain, which fences the old primary",
            "it opens with a higher revision; watches end as compacted, leases begin anew",
        ];
        plan.steps = steps.map(str::to_owned).into();
        if !self.facts.rules.has_witness {
            let seconds = OLD_PRIMARY_STOPS_WITHIN.as_secs();
            plan.steps
                .insert(2, format!("it waits {seconds} s for the old primary to notice that"));
            plan.duration += OLD_PRIMARY_STOPS_WITHIN;
        }
        // A failed safety check yields `Step::Wait`. Only a forced failover gets here with one.
        match checked_loss_ms(&self.facts) {
            Ok(bound) => plan.loss_ms_max = Some(bound),
            Err(Step::Wait(overridden)) => {
                plan.overrides = Some(overridden.cause());
                plan.steps.push(self.writes_given_up().await?);
            }
            Err(other) => unreachable!("the order was checked, and still needs {other:?}"),
        }
        Ok(())
    }

    /// Fills in the `plan`, shown to the operator, by which this new cluster replaces the primary
    /// that writes the archive `chain`. The cluster keeps its own state, such as a restored backup.
    /// Fails if it would stop encrypting the archive of that pair of sites.
    async fn plan_replacement(
        &self,
        plan: &mut RoleChangePlan,
        chain: Chain,
    ) -> Result<(), RoleChangeError> {
        self.sites.check_encryption()?;
        let rules = self.facts.rules;
        // The old primary's lease at the witness (the permit) is left to expire, unless there is no
        // reachable witness or the pair was dissolved.
        let waits_for_permit = rules.has_witness && !rules.has_left && !self.facts.is_witness_lost;
        let home = chain.home;
        let keys = self.sites.replica().read(Store::key_count);
        plan.steps = vec![
            if waits_for_permit {
                format!(
                    "this cluster closes the primary of the pair {home}, and waits for its permit to expire"
                )
            } else {
                NO_PERMIT.to_owned()
            },
            "it ends the pair's chain, whose points can still be restored".to_owned(),
            format!(
                "it opens with its own state (keys: {keys}), and the other site is filled with that"
            ),
            self.sites.rules_after_replacement(),
        ];
        plan.steps.extend(self.newer_state_of_pair(home).await);
        plan.overrides = Some("every write of the pair that this cluster lacks is lost".to_owned());
        plan.duration += self.view.permit_ttl();
        // None of the old primary's writes is guaranteed to be kept.
        plan.kept_revision = 0;
        // The epoch rises by more than one, to outrank a standby that takes over concurrently.
        plan.epoch = chain.epoch + REPLACEMENT_EPOCHS;
        Ok(())
    }

    /// The site name in the standby's report to the witness; empty if this decision has read none.
    pub(super) fn standby_name(&self) -> String {
        let report = self.facts.read.witness.known().and_then(|state| state.standby.as_ref());
        report.map(|standby| standby.site.clone()).unwrap_or_default()
    }

    /// A warning for the plan of a forced replacement: up to which revision the archive has writes of the
    /// pair `home`, which would be lost. `None` if the archive has none, or cannot be read.
    async fn newer_state_of_pair(&self, home: u64) -> Option<String> {
        let lines = TimeLines::read(&self.sites.archive(home)).await.ok()?;
        let end = TimeLineEnd::of(lines.containing(home)?)?;
        let age_s = world::wall_clock_ms().saturating_sub(end.wall_ms) / 1_000;
        Some(format!(
            "the archive has the pair's writes up to revision {}, written {age_s} s ago; to keep them \
             all, make the other site the primary, or restore this site from the archive again",
            end.revision
        ))
    }

    /// The steps in the plan of a cancellation: what this site returns to, and a warning if the change of
    /// role may have taken effect already.
    fn cancellation_steps(&self) -> Vec<String> {
        let result = match self.view.phase {
            Phase::Draining(_) | Phase::HandingOver(_) => {
                "this site gives the switchover up, and takes writes again"
            }
            Phase::Replacing => "this site gives the failover up, and is fenced again",
            _taking_over => "this site gives the failover up, and stays the standby",
        };
        let has_read_archive = self.facts.read.tail.known().is_some();
        let warning = match self.view.phase {
            // The site is still archiving its last entries, so the standby cannot have taken over
            // by this switchover.
            Phase::Draining(_) => None,
            Phase::HandingOver(_) => Some(
                "its chain may have ended: the standby then opens, and the writes that this site acknowledges until it notices are lost",
            ),
            // The archive was read, and did not show that this site has shut the old primary out.
            _failover if has_read_archive => None,
            _failover => Some(
                "whether it has closed the old primary already could not be checked; see mainstay dr status there",
            ),
        };
        [result].into_iter().chain(warning).map(str::to_owned).collect()
    }

    /// Describes which writes a forced failover gives up, by comparing this standby's revision with the
    /// end of the archive and with the primary's last report. Fails if the archive cannot be read.
    async fn writes_given_up(&mut self) -> Result<String, Obstacle> {
        let chain = self.view.chain;
        // The tail is the newest segment of the archive. `run` reads it into `self.tail`, unless
        // that has been done already, and returns `Step::Wait` if the read has failed.
        let read_tail = |facts: &SiteFacts| match facts.read.tail.require(Read::Tail(chain)) {
            Ok(_known) => Step::Idle,
            Err(read_or_wait) => read_or_wait,
        };
        if let Step::Wait(obstacle) = self.run(read_tail).await {
            return Err(obstacle);
        }
        let applied = self.sites.replica().read(Store::revision);
        let archived_revision = self.tail.as_ref().and_then(|tail| tail.to.revision());
        let lost = match archived_revision {
            Some(archived) if archived > applied => format!(
                "after revision {archived}, and those after revision {applied} that it cannot read from the archive"
            ),
            _ => format!("after revision {applied}"),
        };
        let primary_progress = match self.sites.observations().witness.primary_in(chain.epoch) {
            Some(report) => {
                let age_s = world::wall_clock_ms().saturating_sub(report.wall_ms) / 1_000;
                format!("the primary reported revision {} {age_s} s ago", report.revision)
            }
            None => "how far the primary has come is unknown".to_owned(),
        };
        Ok(format!("it gives up all writes {lost}; {primary_progress}"))
    }
}

const NO_PERMIT: &str = "this site does not wait for the permit: a primary that still runs acknowledges \
                         writes until it notices, and they are lost";

impl Sites {
    /// A step for the plan of a forced replacement, which says what rules this cluster will follow as the
    /// primary: those that the pair has recorded in the archive, or else its own options.
    fn rules_after_replacement(&self) -> String {
        let proposed = self.proposed_rules();
        // A record that an earlier release has written lacks the rules to inherit (`inherited`).
        match self.observations().recorded_rules.filter(|record| record.inherited.is_some()) {
            Some(record) => {
                let rules = InheritedRules::of(&record.inherited_by(Heir::Replacement, proposed));
                format!("it keeps the rules of the pair: {rules}")
            }
            None => format!(
                "an earlier release has not recorded the rules of the pair, so its options apply: {}; \
                 if mainstay dr pair shows stricter ones at the other site, set them again afterwards",
                InheritedRules::of(&proposed)
            ),
        }
    }

    /// Rejects the replacement of a primary by this cluster if the pair encrypts its archive and this
    /// cluster has no key in use. It inherits the pair's other rules, but cannot inherit a key.
    fn check_encryption(&self) -> Result<(), RoleChangeError> {
        let recorded = self.observations().recorded_rules;
        let encrypts = self.replica().gate().pair().rules.key_in_use().is_some();
        let pair_encrypts = recorded.is_some_and(|rules| rules.is_encrypted);
        if encrypts || !pair_encrypts {
            return Ok(());
        }
        let why = "the pair encrypts its archive, and this cluster would not; put the key in the \
                   first line of its key file, and restart it";
        Err(RoleChangeError::Refused(why.to_owned()))
    }
}
