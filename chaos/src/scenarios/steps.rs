//! Applies the actions of a scenario's player to the simulated cluster.

use std::collections::BTreeMap;

use mainstay_tools::scenario::{
    Action, Case, ClusterView, Fault, Injection, MissedStep, Player, ScenarioFile, Variation,
    WorstMoment,
};
use mainstay_world::Instant;

use crate::{checkers::Rule, cluster::FaultId, driver::ScenarioDriver, record::PlayedStep};

/// The longest wait for a worst moment: more than the time between two segments or two renewals.
const MOMENT_WAIT_MS_MAX: u64 = 5_000;

/// The steps of one run.
pub(super) struct Steps<'a> {
    file: &'a ScenarioFile,
    player: Player<'a>,
    began_us: u64,
    /// The moment that the next fault waits for.
    worst_moment: Option<WorstMoment>,
    /// Whether a step without an effect fails the run.
    pub(super) needs_effects: bool,
    /// By the id of their injection, each with the number of calls to its disks that had failed.
    active: BTreeMap<u64, (FaultId, u64)>,
}

struct View<'a> {
    driver: &'a ScenarioDriver,
    began_us: u64,
}

impl ClusterView for View<'_> {
    fn now_ms(&self) -> u64 {
        (self.driver.now_us() - self.began_us) / 1_000
    }

    fn primary(&self) -> u32 {
        self.driver.primary()
    }

    fn leader(&self) -> Option<u32> {
        self.driver.leader()
    }

    fn is_up(&self, node: u32) -> bool {
        self.driver.is_up(node)
    }

    fn acknowledged(&self) -> u64 {
        self.driver.acknowledged()
    }
}

impl<'a> Steps<'a> {
    /// The time of the steps begins now, and they make all their choices at random.
    pub(super) fn begin(file: &'a ScenarioFile, driver: &mut ScenarioDriver) -> Self {
        Self::begin_case(file, None, driver)
    }

    /// Waits for the moment that the seed has chosen, at which the time of the steps begins.
    pub(super) fn begin_varied(
        file: &'a ScenarioFile,
        variation: &Variation,
        driver: &mut ScenarioDriver,
    ) -> Self {
        driver.run_ms(variation.start_delay_ms);
        driver.record().lock().start_delay_ms = variation.start_delay_ms;
        Self {
            worst_moment: variation.worst_moment,
            ..Self::begin_case(file, variation.case, driver)
        }
    }

    fn begin_case(file: &'a ScenarioFile, case: Option<Case>, driver: &mut ScenarioDriver) -> Self {
        let player = Player::new(file, driver.rng().next_u64(), case);
        let began_us = driver.now_us();
        driver.record().lock().steps_began_us = Some(began_us);
        Self {
            file,
            player,
            began_us,
            worst_moment: None,
            needs_effects: true,
            active: BTreeMap::new(),
        }
    }

    /// Applies what is due. Returns whether more is to come.
    pub(super) fn play_due(&mut self, driver: &mut ScenarioDriver) -> bool {
        while let Some(action) = self.player.poll(&View { driver, began_us: self.began_us }) {
            let missed = match action {
                Action::Begin(step) => {
                    if let Some(moment) = self.worst_moment.take() {
                        self.wait_for(moment, driver);
                    }
                    self.inject(driver, &step).and_then(|why| step.missed(why))
                }
                Action::End(step) => self.end(driver, &step).and_then(|why| step.missed(why)),
                Action::NoEffect(missed) => Some(missed),
                Action::NoWrites(what) => {
                    driver.require(false, Rule::Liveness, || what);
                    None
                }
            };
            missed.iter().for_each(|missed| self.note_missed(driver, missed));
        }
        !driver.is_over() && !self.player.is_over(View { driver, began_us: self.began_us }.now_ms())
    }

    /// Waits for the moment. All steps move by that time.
    fn wait_for(&mut self, moment: WorstMoment, driver: &mut ScenarioDriver) {
        let (from_us, first_permit) = (driver.now_us(), permit_end(driver));
        // If it never comes, any moment is as good as another.
        let _timeout = driver.wait("worst moment", MOMENT_WAIT_MS_MAX, |driver| match moment {
            WorstMoment::BeforeUpload => {
                let now_ms = driver.now_us() / 1_000;
                (now_ms..=now_ms + 1).contains(&driver.bucket().segment_due_ms())
            }
            WorstMoment::AfterRenewal => permit_end(driver) != first_permit,
        });
        let waited_us = driver.now_us() - from_us;
        self.began_us += waited_us;
        let mut record = driver.record().lock();
        record.steps_began_us = Some(self.began_us);
        record.start_delay_ms += waited_us / 1_000;
    }

    fn note_missed(&self, driver: &ScenarioDriver, missed: &MissedStep) {
        change_played(driver, missed.id, |step| step.had_effect = false);
        let is_allowed = !self.needs_effects || !self.file.needs_effect(missed.step);
        driver.require(is_allowed, Rule::StepEffect, || missed.to_string());
    }

    /// Returns why the fault has no effect, if that is so.
    fn inject(&mut self, driver: &mut ScenarioDriver, step: &Injection) -> Option<&'static str> {
        let failed_before = failed_calls(driver, &step.nodes);
        let id = driver.inject_by(step.fault, &step.nodes, step.by.clone());
        self.active.insert(step.id, (id, failed_before));
        let (injection, began_us, had_effect) = (step.clone(), driver.now_us(), !id.is_empty());
        driver.record().lock().played.push(PlayedStep {
            injection,
            began_us,
            ended_us: None,
            had_effect,
        });
        // A running node reads hardly anything.
        if step.fault == Fault::FailedRead {
            let kill = driver.inject(Fault::Kill, &step.nodes);
            driver.end(kill);
        }
        id.is_empty().then_some(match step.fault {
            Fault::LostDisk | Fault::BitFlip => "no majority of intact disks would be left",
            Fault::Bridge => "it needs one node of three or more",
            _ => "there is no other node",
        })
    }

    /// Returns why the fault has had no effect, if that is so.
    fn end(&mut self, driver: &mut ScenarioDriver, step: &Injection) -> Option<&'static str> {
        let (id, failed_before) = self.active.remove(&step.id)?;
        change_played(driver, step.id, |played| played.ended_us = Some(driver.now_us()));
        // A node whose storage has failed is started again, as by a supervisor.
        let kill = step.fault.fails_a_call().then(|| driver.inject(Fault::Kill, &step.nodes));
        driver.end(id);
        if step.fault == Fault::DiskFull {
            // So is a node that could not start on the full disk.
            step.nodes.iter().for_each(|node| driver.restart_if_out_of_space(*node));
        }
        driver.end(kill?);
        (failed_calls(driver, &step.nodes) == failed_before)
            .then_some("the disk got no such call; make it last longer")
    }
}

/// Until when the primary's leader counts on the permit.
fn permit_end(driver: &ScenarioDriver) -> Option<Instant> {
    let leader = driver.consensus(driver.leader()?)?;
    leader.replica.gate().facts(leader.replica.site().chain.epoch).permit_until
}

fn change_played(driver: &ScenarioDriver, id: u64, change: impl FnOnce(&mut PlayedStep)) {
    if let Some(step) =
        driver.record().lock().played.iter_mut().rfind(|step| step.injection.id == id)
    {
        change(step);
    }
}

fn failed_calls(driver: &ScenarioDriver, nodes: &[u32]) -> u64 {
    let counters = nodes.iter().map(|node| driver.disk_counters(*node));
    counters.map(|counters| counters.failed_calls + counters.failed_syncs).sum()
}
