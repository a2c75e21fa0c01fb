//! Describes what an operator's order would do: its steps, what it can lose, and how long it takes.

use std::time::Duration;

use mainstay_kv::{Store, Takeover};
use mainstay_roles::{
    Change, Obstacle, Order, Phase, REPLACEMENT_EPOCHS, Read, Step, checked_loss_ms,
};
use mainstay_world as world;

use crate::{
    InheritedRules,
    archive::rules_record::Heir,
    sites::{RoleChangeError, Sites, decision::Decision, inheritance, succession::label},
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

impl Decision<'_> {
    /// Describes the `change` by which `order` is stored.
    pub(super) async fn plan(
        &mut self,
        order: Order,
        change: &Change,
    ) -> Result<RoleChangePlan, RoleChangeError> {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let mut plan = RoleChangePlan {
            kept_revision: self.sites.consensus().read(Store::revision),
            // A change of roles makes about ten calls, and waits for one poll of the standby.
            duration: self.sites.with_store_calls(Duration::from_millis(300), 10),
            epoch: change.chain.epoch + 1,
            ..RoleChangePlan::default()
        };
        match change.phase {
            _ if matches!(order, Order::Cancel | Order::ForcedCancel) => {
                plan.steps = self.cancellation()
            }
            Phase::Draining(to) | Phase::HandingOver(to) => {
                let standby = label(&self.standby_name(), to.cluster_id);
                plan.steps = texts(&[
                    "this site stops taking writes, archives the rest and ends its chain",
                    &format!(
                        "{standby} applies the rest, opens at the same revision and takes the permit"
                    ),
                    "this site becomes its standby",
                ]);
                plan.steps.extend(
                    to.is_drill.then(|| "the sites switch back in the same way".to_owned()),
                );
                (plan.loss_ms_max, plan.epoch) = (Some(0), plan.epoch + u64::from(to.is_drill));
            }
            Phase::TakingOver(takeover) => {
                plan.steps = texts(&[
                    if takeover == Takeover::Forced {
                        NO_PERMIT
                    } else {
                        "this site takes the permit"
                    },
                    "it applies what the chain holds and ends the chain, which fences the old primary",
                    "it opens with a higher revision; watches end as compacted, leases begin anew",
                ]);
                match checked_loss_ms(&self.facts) {
                    Ok(bound) => plan.loss_ms_max = Some(bound),
                    Err(Step::Wait(overridden)) => {
                        plan.overrides = Some(overridden.cause());
                        plan.steps.push(self.writes_given_up().await?);
                    }
                    Err(other) => unreachable!("the order was checked, and still needs {other:?}"),
                }
            }
            _replacing => {
                self.sites.check_encryption()?;
                let rules = self.facts.rules;
                let waits = rules.has_witness && !rules.has_left && !self.facts.is_witness_lost;
                let (home, keys) =
                    (change.chain.home, self.sites.consensus().read(Store::key_count));
                let closes = format!(
                    "this cluster closes the primary of the pair {home}, and waits for its permit to expire"
                );
                plan.steps = texts(&[
                    if waits { &closes } else { NO_PERMIT },
                    "it ends the pair's chain, whose points can still be restored",
                    &format!(
                        "it opens with its own state (keys: {keys}), and the other site is filled with that"
                    ),
                ]);
                plan.steps.push(self.sites.rules_after_replacement());
                plan.steps.extend(self.newer_state_of_pair(home).await);
                plan.overrides =
                    Some("every write of the pair that this cluster lacks is lost".to_owned());
                plan.duration += self.view.permit_ttl();
                (plan.kept_revision, plan.epoch) = (0, change.chain.epoch + REPLACEMENT_EPOCHS);
            }
        }
        Ok(plan)
    }

    /// The name under which the standby has reported to the witness.
    pub(super) fn standby_name(&self) -> String {
        let report = self.facts.read.witness.known().and_then(|state| state.standby.as_ref());
        report.map(|standby| standby.site.clone()).unwrap_or_default()
    }

    /// How far the pair has come that this cluster would replace, if the archive tells it.
    async fn newer_state_of_pair(&self, home: u64) -> Option<String> {
        let end = inheritance::findings(&self.sites.archive(home), home).await.ok()?.own?;
        let age_s = world::wall_clock_ms().saturating_sub(end.wall_ms) / 1_000;
        Some(format!(
            "the archive has the pair's writes up to revision {}, written {age_s} s ago; to keep them \
             all, make the other site the primary, or restore this site from the archive again",
            end.revision
        ))
    }

    fn cancellation(&self) -> Vec<String> {
        let (back, doubt) = match self.view.phase {
            Phase::Draining(_) => ("this site gives the switchover up, and takes writes again", None),
            Phase::HandingOver(_) => (
                "this site gives the switchover up, and takes writes again",
                Some("its chain may have ended: the standby then opens, and the writes that this site acknowledges until it notices are lost"),
            ),
            phase => (
                if phase == Phase::Replacing {
                    "this site gives the failover up, and is fenced again"
                } else {
                    "this site gives the failover up, and stays the standby"
                },
                self.facts.read.tail.known().is_none().then_some(
                    "whether it has closed the old primary already could not be checked; see mainstay dr status there",
                ),
            ),
        };
        [back].into_iter().chain(doubt).map(str::to_owned).collect()
    }

    /// Which writes a forced failover gives up, as far as archive and witness know of them.
    async fn writes_given_up(&mut self) -> Result<String, Obstacle> {
        let chain = self.view.chain;
        let read = self
            .run(|facts| facts.read.tail.require(Read::Tail(chain)).err().unwrap_or(Step::Idle));
        if let Step::Wait(obstacle) = read.await {
            return Err(obstacle);
        }
        let own = self.sites.consensus().read(Store::revision);
        let lost = match self.tail.as_ref().and_then(|tail| tail.to.state).map(|it| it.revision) {
            Some(archived) if archived > own => format!(
                "after revision {archived}, and those after revision {own} that it cannot read from the archive"
            ),
            _ => format!("after revision {own}"),
        };
        let last = self.sites.observations().witness.primary.filter(|it| it.epoch == chain.epoch);
        let reached = last.map_or("how far the primary has come is unknown".to_owned(), |last| {
            let age_s = world::wall_clock_ms().saturating_sub(last.wall_ms) / 1_000;
            format!("the primary reported revision {} {age_s} s ago", last.revision)
        });
        Ok(format!("it gives up all writes {lost}; {reached}"))
    }
}

const NO_PERMIT: &str = "this site does not wait for the permit: a primary that still runs acknowledges \
                         writes until it notices, and they are lost";

impl Sites {
    /// Which rules are in force when this cluster has replaced the primary, as a clause.
    fn rules_after_replacement(&self) -> String {
        let (recorded, proposed) = (self.observations().recorded_rules, self.proposed_rules());
        match recorded.filter(|record| record.inherited.is_some()) {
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

    /// Refuses a replacement that would archive in the clear what the pair encrypts: a cluster cannot
    /// inherit a key.
    fn check_encryption(&self) -> Result<(), RoleChangeError> {
        let recorded = self.observations().recorded_rules;
        let encrypts = self.consensus().gate().pair().rules.key_in_use().is_some();
        if encrypts || !recorded.is_some_and(|rules| rules.is_encrypted) {
            return Ok(());
        }
        let why = "the pair encrypts its archive, and this cluster would not; put the key in the \
                   first line of its key file, and restart it";
        Err(RoleChangeError::Refused(why.to_owned()))
    }
}
