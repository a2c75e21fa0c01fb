//! Faults while all clients use the etcd API: watches resume and request progress, the time to live
//! of ended leases is requested, and revisions are compacted.

use super::{Scenario, three_nodes};
use crate::{
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    timeline::FaultKind,
    workload::{Errand, Protocol, Workload},
};

pub(super) const STEADY: Scenario = Scenario {
    name: "etcd-steady",
    summary: "no faults; watches, leases and compactions over the etcd protocol",
    shape: three_nodes,
    workload: usual,
    story: steady,
};

pub(super) const CRASHES: Scenario = Scenario {
    name: "etcd-crashes",
    summary: "nodes lose power during writes, snapshots and compactions",
    shape: small_log,
    workload: busy,
    story: crashes,
};

pub(super) const ALONE: Scenario = Scenario {
    name: "etcd-alone",
    summary: "a cluster of one node loses power repeatedly",
    shape: one_node,
    workload: usual,
    story: alone,
};

pub(super) const PARTITIONS: Scenario = Scenario {
    name: "etcd-partitions",
    summary: "nodes are partitioned while clients reach all of them and resume their watches on other nodes",
    shape: three_nodes,
    workload: usual,
    story: partitions,
};

pub(super) const PAUSES: Scenario = Scenario {
    name: "etcd-pauses",
    summary: "the leader's process is paused until another node leads, then continues to serve its clients",
    shape: three_nodes,
    workload: eager,
    story: pauses,
};

pub(super) const TRANSFERS: Scenario = Scenario {
    name: "etcd-transfers",
    summary: "leadership is transferred and lost while clients renew leases and read",
    shape: three_nodes,
    workload: eager,
    story: transfers,
};

pub(super) const YOUNG_LEADERS: Scenario = Scenario {
    name: "etcd-young-leaders",
    summary: "leaders fail before the others know the commit index, while clients read",
    shape: three_nodes,
    workload: crowd,
    story: young_leaders,
};

pub(super) const SLOW_DISKS: Scenario = Scenario {
    name: "etcd-slow-disks",
    summary: "disks are slow, hang and fail while watches are open",
    shape: three_nodes,
    workload: usual,
    story: slow_disks,
};

pub(super) const SNAPSHOTS: Scenario = Scenario {
    name: "etcd-snapshots",
    summary: "a node is absent until it needs a snapshot, and again right after it has received one",
    shape: small_log,
    workload: busy,
    story: snapshots,
};

pub(super) const SLOW_WATCHERS: Scenario = Scenario {
    name: "etcd-slow-watchers",
    summary: "watchers stop reading for longer than a node queues changes for them",
    shape: three_nodes,
    workload: flood,
    story: slow_watchers,
};

/// The default workload over the etcd API.
fn usual(_dice: &mut Dice) -> Workload {
    Workload {
        protocol: Protocol::Etcd,
        watchers: 2,
        compactors: 1,
        past_readers: 1,
        ..Workload::default()
    }
}

fn busy(dice: &mut Dice) -> Workload {
    Workload { think_ms: 5..=30, value_len: 400, ..usual(dice) }
}

fn eager(dice: &mut Dice) -> Workload {
    Workload { think_ms: 2..=20, ..usual(dice) }
}

/// Enough workers that some client reads the most recent write at the moment when a leader is lost.
fn crowd(dice: &mut Dice) -> Workload {
    Workload { workers: 12, think_ms: 2..=8, ..usual(dice) }
}

fn flood(dice: &mut Dice) -> Workload {
    Workload {
        workers: 12,
        keys: 24,
        think_ms: 1..=2,
        value_len: 100,
        holders: 0,
        compactors: 0,
        naps_ms: 4_000..=6_000,
        ..usual(dice)
    }
}

fn small_log(_dice: &mut Dice) -> Shape {
    Shape { log_bytes_min: 8 * 1024, ..Shape::default() }
}

fn one_node(_dice: &mut Dice) -> Shape {
    Shape { nodes: 1, log_bytes_min: 16 * 1024, ..Shape::default() }
}

fn steady(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.run_ms(8_000);
    story.wait_for_writes(10)
}

fn slow_watchers(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.run_ms(10_000);
    story.wait_for_writes(10)
}

fn crashes(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..4 {
        let leader = story.begin()?;
        let node = if story.dice().percent(60) { leader } else { story.another(leader) };
        let ms = story.dice().between(200..=1_500);
        story.run_ms(ms);
        if story.dice().percent(70) {
            story.cut_power(node)
        } else {
            story.kill_process(node)
        }
        let ms = story.dice().between(50..=1_500);
        story.run_ms(ms);
        story.restart(node);
        story.wait_for_writes(10)?;
    }
    story.cut_all_power();
    story.run_ms(50);
    for node in story.nodes() {
        story.restart(node);
    }
    story.wait_for_writes(10)
}

fn alone(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..5 {
        let node = story.begin()?;
        let ms = story.dice().between(300..=1_500);
        story.run_ms(ms);
        story.cut_power(node);
        story.run_ms(100);
        story.restart(node);
        story.wait_for_writes(10)?;
    }
    Ok(())
}

fn partitions(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..4 {
        let leader = story.begin()?;
        let node = if story.dice().percent(50) { leader } else { story.another(leader) };
        let cut = story.partition(&[node]);
        let ms = story.dice().between(300..=2_500);
        story.run_ms(ms);
        story.wait_for_writes(5)?;
        story.end(cut);
        story.run_ms(800);
    }
    Ok(())
}

fn pauses(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..4 {
        let leader = story.begin()?;
        let pause = story.pause(leader);
        let ms = story.dice().between(300..=2_500);
        story.run_ms(ms);
        story.end(pause);
        story.run_ms(700);
    }
    story.wait_for_writes(10)
}

fn transfers(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..5 {
        let leader = story.begin()?;
        let to = story.another(leader);
        let through = story.any_node();
        let errand = story.send(Errand::Transfer { through, to: Some(to) });
        let _outcome = story.wait_for_errand(errand)?;
        let ms = story.dice().between(300..=1_200);
        story.run_ms(ms);
        let leader = story.wait_for_leader()?;
        // The first entry of the next leader commits slowly, while clients continue to read.
        lose_while_others_are_slow(story, leader)?;
    }
    story.wait_for_writes(10)
}

fn young_leaders(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..5 {
        let leader = story.begin()?;
        // With slow links, the leader acknowledges a write to its client some time before the
        // followers learn that the entry is committed.
        let far = story.slow_links(&[leader], 15);
        let ms = story.dice().between(300..=1_200);
        story.run_ms(ms);
        // Entries in transit are still committed and acknowledged, but the followers do not learn
        // that.
        let mute = story.mute(&[leader]);
        story.run_ms(35);
        // The next leader does not know either that they are committed until its own first entry is
        // on the slow disks. Clients that wait for a leader send it requests immediately.
        lose_while_others_are_slow(story, leader)?;
        story.end(mute);
        story.end(far);
    }
    story.wait_for_writes(10)
}

/// Cuts the power of the leader and slows down the disks of the others until writes are
/// acknowledged again.
fn lose_while_others_are_slow(story: &mut Story, leader: u32) -> Result<(), Stuck> {
    let others: Vec<_> = story.nodes().filter(|node| *node != leader).collect();
    let slow: Vec<_> = others
        .into_iter()
        .map(|node| {
            story.trouble_disk(node, FaultKind::SlowDisk, "20 to 60 ms", |disk| {
                disk.sync_ms = 20..=60;
            })
        })
        .collect();
    story.cut_power(leader);
    story.wait_for_writes(5)?;
    slow.into_iter().for_each(|fault| story.end(fault));
    story.restart(leader);
    Ok(())
}

fn slow_disks(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..3 {
        let leader = story.begin()?;
        let node = if story.dice().percent(60) { leader } else { story.another(leader) };
        let slow = story.trouble_disk(node, FaultKind::SlowDisk, "20 to 150 ms", |disk| {
            disk.sync_ms = 20..=150;
        });
        story.run_ms(1_500);
        story.end(slow);
        let node = story.wait_for_leader()?;
        let stall = story.trouble_disk(node, FaultKind::DiskStall, "", |disk| disk.stalled = true);
        story.run_ms(2_000);
        story.end(stall);
        story.wait_for_writes(10)?;
    }
    Ok(())
}

fn snapshots(story: &mut Story) -> Result<(), Stuck> {
    for _round in 0..2 {
        let leader = story.begin()?;
        let follower = story.another(leader);
        for _again in 0..2 {
            let cut = story.partition(&[follower]);
            story.run_ms(3_000);
            story.end(cut);
            let ms = story.dice().between(50..=1_000);
            story.run_ms(ms);
        }
        if story.dice().percent(50) {
            story.cut_power(follower);
            story.run_ms(100);
            story.restart(follower);
        }
        story.run_ms(1_500);
    }
    story.wait_for_writes(10)
}
