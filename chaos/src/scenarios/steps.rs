//! Applies the actions of a scenario's player to the simulated cluster.

use std::collections::BTreeMap;

use mainstay_scenario::{Action, ClusterView, Fault, Injection, Player, ScenarioFile};

use crate::{checkers::Rule, cluster::FaultId, driver::ScenarioDriver};

/// The steps of one run.
pub(super) struct Steps<'a> {
    player: Player<'a>,
    began_us: u64,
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
    /// The time of the steps begins now.
    pub(super) fn begin(file: &'a ScenarioFile, driver: &mut ScenarioDriver) -> Self {
        let player = Player::new(file, driver.rng().next_u64());
        let began_us = driver.now_us();
        driver.record().lock().steps_began_us = Some(began_us);
        Self { player, began_us, needs_effects: true, active: BTreeMap::new() }
    }

    /// Applies what is due. Returns whether more is to come.
    pub(super) fn play_due(&mut self, driver: &mut ScenarioDriver) -> bool {
        let began_us = self.began_us;
        while let Some(action) = self.player.poll(&View { driver, began_us }) {
            let without_effect = match action {
                Action::Begin(step) => {
                    self.inject(driver, &step).and_then(|why| step.without_effect(why))
                }
                Action::End(step) => {
                    self.end(driver, &step).and_then(|why| step.without_effect(why))
                }
                Action::NoEffect(what) => Some(what),
                Action::NoWrites(what) => {
                    driver.require(false, Rule::Liveness, || what);
                    None
                }
            };
            if let Some(what) = without_effect.filter(|_what| self.needs_effects) {
                driver.require(false, Rule::StepEffect, || what);
            }
        }
        !driver.is_over() && !self.player.is_over(View { driver, began_us }.now_ms())
    }

    /// Returns why the fault has no effect, if that is so.
    fn inject(&mut self, driver: &mut ScenarioDriver, step: &Injection) -> Option<&'static str> {
        let failed_before = failed_calls(driver, &step.nodes);
        let id = driver.inject_by(step.fault, &step.nodes, step.by.clone());
        self.active.insert(step.id, (id, failed_before));
        // A running node reads hardly anything.
        if step.fault == Fault::FailedRead {
            let kill = driver.inject(Fault::Kill, &step.nodes);
            driver.end(kill);
        }
        id.is_empty().then_some(match step.fault {
            Fault::LostDisk | Fault::BitFlip => "no majority of sound disks would be left",
            Fault::Bridge => "it needs one node of three or more",
            _ => "there is no other node",
        })
    }

    /// Returns why the fault has had no effect, if that is so.
    fn end(&mut self, driver: &mut ScenarioDriver, step: &Injection) -> Option<&'static str> {
        let (id, failed_before) = self.active.remove(&step.id)?;
        // A node whose storage has failed is started again, as by a supervisor.
        let kill = step.fault.fails_a_call().then(|| driver.inject(Fault::Kill, &step.nodes));
        driver.end(id);
        if step.fault == Fault::DiskFull {
            // So is a node that could not start on the full disk.
            step.nodes.iter().for_each(|node| driver.restart_if_exited(*node));
        }
        driver.end(kill?);
        (failed_calls(driver, &step.nodes) == failed_before)
            .then_some("the disk got no such call; make it last longer")
    }
}

fn failed_calls(driver: &ScenarioDriver, nodes: &[u32]) -> u64 {
    let counters = nodes.iter().map(|node| driver.disk_counters(*node));
    counters.map(|counters| counters.failed_calls + counters.failed_syncs).sum()
}
