//! A disk is lost with its content, and the node returns with a new node id.

use super::{Scenario, default_workload, three_nodes};
use crate::driver::{ScenarioDriver, WaitTimeout};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "lost-disk",
    summary: "a node returns with an empty directory while another one is cut off",
    spec: three_nodes,
    workload: default_workload,
    script,
};

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    // One follower is behind; the other one loses the acknowledged writes with its disk.
    let behind = driver.other_node(leader);
    let cut = driver.partition(&[behind]);
    driver.wait_for_writes(10)?;
    let victims: Vec<_> = driver.nodes().filter(|node| ![leader, behind].contains(node)).collect();
    for victim in victims {
        driver.destroy_disk(victim);
        driver.run_ms(100);
        driver.restart(victim);
    }
    // Only the leader has these writes now. The other two nodes must not elect a leader without
    // them.
    let away = driver.partition(&[leader]);
    driver.end(cut);
    driver.run_ms(4_000);
    driver.end(away);
    driver.wait_for_writes(5)
}
