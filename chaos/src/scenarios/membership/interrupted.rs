//! The leader is lost during a joint configuration. The next leader completes the change, or it
//! never took effect.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{
    has_vote, is_joint, other_running_node, require_change_to_end, send_and_check, settle,
    wait_for_vote,
};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{Scenario, default_workload},
    workload::AdminOp,
};

pub(in crate::scenarios) const CHANGE_INTERRUPTED: Scenario = Scenario {
    name: "change-interrupted",
    summary: "the leader fails during a joint configuration",
    spec,
    workload: default_workload,
    script,
};

/// The time limit for the change to start. The leader promotes a learner after ten seconds.
const BEGINS_WITHIN_MS: u64 = 30_000;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { spares: 2, ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for round in 0..5 {
        driver.begin()?;
        let joins = match round {
            // The numbers of voters are: three, four, three, the same three with a new disk, four.
            0 | 4 => driver.spares().first().copied(),
            1 => {
                remove_one(driver);
                None
            }
            _ => {
                let victim = driver.random_node();
                driver.destroy_disk(victim).then_some(victim)
            }
        };
        if let Some(node) = joins {
            let through = other_running_node(driver, node);
            driver.start_to_join(node, through);
        }
        driver.run_until(BEGINS_WITHIN_MS, |cluster| {
            let configurations = cluster.configurations();
            configurations.iter().any(|configuration| configuration.voters.len() > 1)
        });
        let ms = driver.rng().below(4);
        driver.run_ms(ms);
        if let Some(leader) = driver.leader() {
            let half = if is_joint(driver) { "half done" } else { "over" };
            driver.note(format!("the change is {half}"));
            lose(driver, leader)?;
        }
        require_change_to_end(driver);
        if let Some(node) = joins {
            wait_for_vote(driver, node)?;
        }
        driver.wait_for_writes(5)?;
    }
    settle(driver)
}

/// Requests the removal of a voter that does not reduce the number of failures tolerated, without
/// waiting for the response.
fn remove_one(driver: &mut ScenarioDriver) {
    let leader = driver.leader();
    let others: Vec<_> =
        driver.nodes().filter(|node| Some(*node) != leader && has_vote(driver, *node)).collect();
    let victim = (others.len() == 3).then(|| *driver.rng().pick(&others));
    if let Some(id) = victim.and_then(|node| driver.identity(node)) {
        let through = leader.unwrap_or(others[0]);
        let _nobody_waits = driver.send(AdminOp::RemoveMember { through, id, force: false });
    }
}

/// Makes the leader unavailable for a while by a random fault.
fn lose(driver: &mut ScenarioDriver, leader: u32) -> Result<(), WaitTimeout> {
    let fault = match driver.rng().below(4) {
        0 => {
            driver.cut_power(leader);
            None
        }
        1 => {
            driver.kill_process(leader);
            None
        }
        2 => Some(driver.inject(Fault::Partition, &[leader])),
        _ => Some(driver.inject(Fault::DiskStall, &[leader])),
    };
    let ms = driver.rng().between(500..=5_000);
    driver.run_ms(ms);
    if let Some(fault) = fault {
        driver.end(fault);
    }
    driver.restart(leader);
    super::restart_ended_nodes(driver);
    if driver.rng().percent(50) {
        // An operator repeats the request, whatever its outcome was.
        let learner = driver.nodes().find(|node| !has_vote(driver, *node));
        if let Some(id) = learner.and_then(|node| driver.identity(node)) {
            let through = driver.random_node();
            send_and_check(driver, AdminOp::PromoteMember { through, id })?;
        }
    }
    Ok(())
}
