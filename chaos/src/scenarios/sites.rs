//! Scenarios with a primary site, a standby site, a witness and an object store, and with a single
//! cluster that spans three locations.

use mainstay_consensus::ArchiveAck;
use mainstay_node::Profile;

use super::{Scenario, usual};
use crate::{
    bucket::BucketHardship,
    cluster::{Shape, SitesShape},
    dice::Dice,
    history::Call,
    sites::{
        episodes::{self, Episode},
        pair::Pair,
    },
    story::{Story, Stuck},
};

pub(super) const SITES: Scenario = Scenario {
    name: "sites",
    summary: "two sites of three nodes: lost quorums, witnesses and stores, cuts, switchovers",
    shape: |dice| shape(3, any_ack(dice)),
    workload: usual,
    story: |story| {
        play(story, &[episodes::lose_the_quorum], 1)?;
        play(story, &[FAILOVERS, OTHERS].concat(), 3)
    },
};

pub(super) const LOST_SITE: Scenario = Scenario {
    name: "lost-site",
    summary: "the primary site is lost with its node of the witness, and comes back as the standby",
    shape: |_dice| shape(3, ArchiveAck::Before),
    workload: usual,
    story: |story| play(story, &[episodes::lose_the_site], 1),
};

pub(super) const MANY_FAILOVERS: Scenario = Scenario {
    name: "failovers",
    summary: "sites of one node, which simulate faster, replace each other again and again",
    shape: |dice| shape(1, any_ack(dice)),
    workload: usual,
    story: |story| {
        episodes::lose_a_young_site(&mut Pair::of(story));
        play(story, FAILOVERS, 5)?;
        play(story, OTHERS, 2)?;
        play(story, FAILOVERS, 5)
    },
};

pub(super) const ARCHIVE_ACK: Scenario = Scenario {
    name: "archive-ack",
    summary: "writes wait for stores that take 5, 20 and 50 ms; the timeline has their latency",
    shape: |_dice| shape(3, ArchiveAck::After),
    workload: usual,
    story: wait_for_stores,
};

pub(super) const STRETCHED: Scenario = Scenario {
    name: "stretched",
    summary: "five voters in three places, 5, 20 and 50 ms apart; each place is lost in turn",
    shape: |_dice| Shape { nodes: 5, profile: Profile::Wan, ..Shape::default() },
    workload: usual,
    story: stretch,
};

const FAILOVERS: &[Episode] = &[
    episodes::lose_the_site,
    episodes::isolate_the_site,
    episodes::pause_the_site,
    episodes::race_for_the_chain,
    episodes::interrupt_a_failover,
];

const OTHERS: &[Episode] = &[
    episodes::lose_the_witness,
    episodes::lose_the_store,
    episodes::cut_at_random,
    episodes::switch_over,
    episodes::interrupt_a_switchover,
];

const LATENCIES_MS: [u64; 3] = [5, 20, 50];

fn shape(nodes_each: u32, ack: ArchiveAck) -> Shape {
    let sites = Some(SitesShape { nodes_each, ack });
    Shape { nodes: 3 * nodes_each, sites, log_bytes_min: 32 * 1024, ..Shape::default() }
}

fn any_ack(dice: &mut Dice) -> ArchiveAck {
    *dice.pick(&[ArchiveAck::Before, ArchiveAck::Before, ArchiveAck::Bounded, ArchiveAck::After])
}

/// Runs `count` distinct episodes, chosen at random.
fn play(story: &mut Story, episodes: &[Episode], count: usize) -> Result<(), Stuck> {
    let (mut pair, mut episodes) = (Pair::of(story), episodes.to_vec());
    pair.dice().shuffle(&mut episodes);
    for episode in &episodes[..count] {
        pair.settle()?;
        let ms = pair.dice().below(1_000);
        pair.pass(ms);
        let primary = pair.primary();
        pair.ledger(|ledger| ledger.episodes += 1);
        episode(&mut pair, primary);
    }
    Ok(())
}

fn wait_for_stores(story: &mut Story) -> Result<(), Stuck> {
    let mut pair = Pair::of(story);
    pair.settle()?;
    for ms in LATENCIES_MS {
        pair.bucket().set(BucketHardship { least_ms: ms, ..BucketHardship::default() });
        let before = pair.ledger(|ledger| ledger.answers.len());
        pair.pass(12_000);
        let took = pair.ledger(|ledger| {
            let writes = ledger.answers[before..].iter().filter(|answer| answer.written.is_some());
            latency(writes.map(|write| write.answered_us - write.sent_us))
        });
        pair.note(format!("latency with a store of {ms} ms: writes {took}"));
    }
    Ok(())
}

fn stretch(story: &mut Story) -> Result<(), Stuck> {
    const PLACES: [&[u32]; 3] = [&[0, 1], &[2, 3], &[4]];
    story.begin()?;
    for (ms, lost) in LATENCIES_MS.into_iter().zip(PLACES) {
        let distances = PLACES.map(|place| story.slow_links(place, ms.div_ceil(2)));
        let (leader, since_us) = (story.wait_for_leader()?, story.now_us());
        story.run_ms(6_000);
        let near = PLACES.into_iter().find(|place| place.contains(&leader)).unwrap_or_default();
        for (is_near, place) in [(true, "in the leader's place"), (false, "elsewhere")] {
            let took = |is_kind: fn(&Call) -> bool| {
                let record = story.record().lock();
                let calls = record.history.operations.iter().filter(|call| {
                    call.invoked_us > since_us
                        && near.contains(&call.node) == is_near
                        && is_kind(&call.call)
                });
                latency(calls.filter_map(|call| Some(call.returned_us? - call.invoked_us)))
            };
            let (writes, reads) = (
                took(|call| matches!(call, Call::Put { .. })),
                took(|call| matches!(call, Call::Get { .. })),
            );
            story.note(format!(
                "latency at a round trip of {ms} ms, {place}: writes {writes}, reads {reads}"
            ));
        }
        lost.iter().for_each(|node| story.cut_power(*node));
        story.wait_for_writes(20)?;
        lost.iter().for_each(|node| story.restart(*node));
        distances.into_iter().for_each(|distance| story.end(distance));
        story.run_ms(3_000);
    }
    Ok(())
}

/// Formats the median and the maximum of times given in microseconds.
fn latency(times_us: impl Iterator<Item = u64>) -> String {
    let mut times_ms: Vec<u64> = times_us.map(|us| us / 1_000).collect();
    times_ms.sort_unstable();
    let Some(longest) = times_ms.last() else { return "none".to_owned() };
    format!("{} ms (longest {longest})", times_ms[times_ms.len() / 2])
}
