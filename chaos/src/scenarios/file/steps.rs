//! Applies the actions of a scenario's player to the simulated cluster.

use std::collections::BTreeMap;

use mainstay_scenario::{Action, ClusterView, Fault, Injection, Player};

use crate::{
    checkers::Rule, cluster::FaultId, driver::ScenarioDriver, simulated::disk::DiskFaults,
    timeline::FaultKind,
};

/// The steps of one run.
pub(super) struct Steps<'a> {
    player: Player<'a>,
    began_us: u64,
    /// By the id of their injection.
    active: BTreeMap<u64, ActiveFault>,
}

struct ActiveFault {
    /// The nodes on which it has had an effect.
    nodes: Vec<u32>,
    ids: Vec<FaultId>,
    /// How many calls to their disks had failed before.
    failed_calls: u64,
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
    pub(super) fn begin(player: Player<'a>, driver: &ScenarioDriver) -> Self {
        let began_us = driver.now_us();
        driver.record().lock().steps_began_us = Some(began_us);
        Self { player, began_us, active: BTreeMap::new() }
    }

    /// Applies what is due. Returns whether more is to come.
    pub(super) fn play_due(&mut self, driver: &mut ScenarioDriver) -> bool {
        let began_us = self.began_us;
        while let Some(action) = self.player.poll(&View { driver, began_us }) {
            match action {
                Action::Begin(injection) => match inject(driver, &injection) {
                    Ok(fault) => drop(self.active.insert(injection.id, fault)),
                    Err(why) => had_no_effect(driver, &injection, why),
                },
                Action::End(injection) => {
                    let fault = self.active.remove(&injection.id);
                    fault.into_iter().for_each(|fault| end(driver, &injection, fault));
                }
                Action::NoEffect(what) => driver.require(false, Rule::StepEffect, || what),
                Action::NoWrites(what) => driver.require(false, Rule::Liveness, || what),
            }
        }
        !driver.is_over() && !self.player.is_over(View { driver, began_us }.now_ms())
    }
}

fn had_no_effect(driver: &ScenarioDriver, injection: &Injection, why: &str) {
    if let Some(what) = injection.without_effect(why) {
        driver.require(false, Rule::StepEffect, || what);
    }
}

/// The error says why the fault has no effect.
fn inject(driver: &mut ScenarioDriver, injection: &Injection) -> Result<ActiveFault, &'static str> {
    let (fault, mut nodes, mut ids) = (injection.fault, injection.nodes.clone(), Vec::new());
    let (failed_calls, all) = (failed_calls(driver, &nodes), driver.nodes().count());
    let mut why = "none of its nodes runs";
    match fault {
        Fault::Kill | Fault::Pause => {
            nodes.retain(|node| driver.is_up(*node));
            for node in &nodes {
                match fault {
                    Fault::Kill => driver.kill_process(*node),
                    _ => ids.push(driver.pause(*node)),
                }
            }
        }
        Fault::PowerLoss if nodes.len() == all && all > 1 => driver.cut_all_power(),
        Fault::PowerLoss => nodes.iter().for_each(|node| driver.cut_power(*node)),
        Fault::LostDisk | Fault::BitFlip => {
            why = "no majority of sound disks would be left";
            nodes.retain(|node| match fault {
                Fault::LostDisk => driver.destroy_disk(*node),
                _ => driver.flip_bit(*node),
            });
        }
        Fault::ClockJump => {
            nodes.iter().for_each(|it| driver.jump_clock(*it, *injection.by.start()))
        }
        Fault::ClockRate => {
            let per_mille = 1_000_u64.saturating_add_signed(*injection.by.start());
            ids.extend(nodes.iter().map(|node| driver.set_clock_rate(*node, per_mille)));
        }
        Fault::ClientPartition => ids.push(driver.hold_clients(&nodes)),
        Fault::ClientDelay => ids.push(driver.delay_clients(&nodes, injection.by_ms())),
        Fault::StoreOutage => ids.push(driver.cut_off_store(&nodes)),
        Fault::SlowDisk
        | Fault::DiskStall
        | Fault::DiskFull
        | Fault::FailedSync
        | Fault::FailedWrite
        | Fault::FailedRead => {
            ids.extend(nodes.iter().map(|node| at_disk(driver, injection, *node)))
        }
        Fault::Bridge if nodes.len() > 1 || all < 3 => {
            return Err("it needs one node of three or more");
        }
        Fault::Bridge => ids.push(driver.partition_with_bridge(nodes[0])),
        Fault::Partition
        | Fault::DropIncoming
        | Fault::DropOutgoing
        | Fault::Hold
        | Fault::Delay
        | Fault::PacketLoss => {
            if all == 1 {
                return Err("there is no other node");
            }
            // If it is on all nodes, each is apart from the others.
            let groups = nodes.chunks(if nodes.len() == all { 1 } else { all });
            ids.extend(groups.map(|group| at_links(driver, injection, group)));
        }
    }
    if nodes.is_empty() { Err(why) } else { Ok(ActiveFault { nodes, ids, failed_calls }) }
}

fn at_links(driver: &mut ScenarioDriver, injection: &Injection, group: &[u32]) -> FaultId {
    let (least, most) = injection.by_ms().into_inner();
    match injection.fault {
        Fault::DropIncoming => driver.drop_incoming(group),
        Fault::DropOutgoing => driver.drop_outgoing(group),
        Fault::Hold => driver.hold(group),
        Fault::Delay if least == most => driver.slow_links(group, most),
        Fault::Delay => driver.varying_links(group, least..=most),
        Fault::PacketLoss => driver.lossy_links(group, u32::try_from(most).unwrap_or(1_000)),
        _ => driver.partition(group),
    }
}

fn at_disk(driver: &mut ScenarioDriver, injection: &Injection, node: u32) -> FaultId {
    let ms = injection.by_ms();
    let mut inject = |kind, detail: &str, change: &dyn Fn(&mut DiskFaults)| {
        driver.inject_disk_fault(node, kind, detail, change)
    };
    let id = match injection.fault {
        Fault::SlowDisk => {
            let detail = format!("{} to {} ms", ms.start(), ms.end());
            inject(FaultKind::SlowDisk, &detail, &|disk| disk.sync_ms = ms.clone())
        }
        Fault::DiskStall => inject(FaultKind::DiskStall, "", &|disk| disk.stalled = true),
        Fault::DiskFull => inject(FaultKind::DiskFull, "", &|disk| disk.capacity_bytes = 0),
        Fault::FailedSync => {
            inject(FaultKind::FailedSync, "the next sync", &|it| it.failing_syncs = 1)
        }
        Fault::FailedWrite => {
            inject(FaultKind::IoError, "the next write", &|it| it.failing_writes = 1)
        }
        _ => inject(FaultKind::IoError, "the next read", &|disk| disk.failing_reads = 1),
    };
    // A running node reads hardly anything.
    if injection.fault == Fault::FailedRead && driver.is_up(node) {
        driver.kill_process(node);
        driver.restart(node);
    }
    id
}

fn end(driver: &mut ScenarioDriver, injection: &Injection, fault: ActiveFault) {
    let ActiveFault { mut nodes, ids, failed_calls: before } = fault;
    match injection.fault {
        Fault::Kill | Fault::PowerLoss | Fault::LostDisk => {}
        // A node whose storage has failed is started again, as by a supervisor.
        Fault::FailedSync | Fault::FailedWrite | Fault::FailedRead => {
            if failed_calls(driver, &injection.nodes) == before {
                had_no_effect(driver, injection, "the disk got no such call; make it last longer");
            }
            nodes.retain(|node| driver.is_up(*node));
            nodes.iter().for_each(|node| driver.kill_process(*node));
        }
        _ => nodes.clear(),
    }
    ids.into_iter().for_each(|id| driver.end(id));
    nodes.into_iter().for_each(|node| driver.restart(node));
}

fn failed_calls(driver: &ScenarioDriver, nodes: &[u32]) -> u64 {
    let counters = nodes.iter().map(|node| driver.disk_counters(*node));
    counters.map(|counters| counters.failed_calls + counters.failed_syncs).sum()
}
