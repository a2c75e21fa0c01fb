//! Scenarios with a primary site, a standby site, a witness and an object store, and with a single
//! cluster that spans three locations.

use mainstay_consensus::ArchiveAck;
use mainstay_disaster_recovery::PERMIT_TTL_DEFAULT;
use mainstay_node::Profile;
use mainstay_world::whole_ms;

use super::{Scenario, archive_damage::demand_price, usual};
use crate::{
    checkers::Rule,
    cluster::{Shape, SitesShape, WITNESS},
    driver::{Story, Stuck},
    history::Call,
    rng::Dice,
    simulated::bucket::{BucketHardship, Quirks},
    sites::{failure_episodes, failure_episodes::Episode, operator_mistakes, pair_driver::Pair},
};

pub(super) const SITES: Scenario = Scenario {
    name: "sites",
    summary: "two sites of three nodes: lost quorums, witnesses and stores, cuts, switchovers",
    shape: |dice| shape(3, any_ack(dice)),
    workload: usual,
    story: |story| {
        play(story, &[failure_episodes::lose_the_quorum], 1)?;
        play(story, &[FAILOVERS, OTHERS].concat(), 3)
    },
};

pub(super) const LOST_SITE: Scenario = Scenario {
    name: "lost-site",
    summary: "the primary site is lost with its node of the witness, and comes back as the standby",
    shape: |_dice| shape(3, ArchiveAck::Before),
    workload: usual,
    story: |story| play(story, &[failure_episodes::lose_the_site], 1),
};

pub(super) const MANY_FAILOVERS: Scenario = Scenario {
    name: "failovers",
    summary: "sites of one node, which simulate faster, replace each other again and again",
    shape: |dice| shape(1, any_ack(dice)),
    workload: usual,
    story: |story| {
        failure_episodes::lose_a_young_site(&mut Pair::of(story));
        play(story, FAILOVERS, 5)?;
        play(story, OTHERS, 2)?;
        play(story, FAILOVERS, 5)
    },
};

pub(super) const MISTAKES: Scenario = Scenario {
    name: "mistakes",
    summary: "`failovers` mixed with restores, rebuilt sites, disks put back, clones and other stores",
    shape: |dice| {
        let has_short_permit = dice.percent(75);
        let shape =
            if has_short_permit { with_short_permit(1, dice) } else { shape(1, any_ack(dice)) };
        Shape { spares: 1, ..shape }
    },
    workload: usual,
    story: |story| {
        let quirks = Quirks::any(story.dice());
        story.bucket().set_quirks(quirks);
        let all = [
            FAILOVERS,
            FAILOVERS,
            OTHERS,
            MISTAKES_OF_ANY_SITE,
            &[operator_mistakes::clone_the_primary],
        ];
        play(story, &all.concat(), 12)
    },
};

pub(super) const MISTAKES_AT_THREE_NODES: Scenario = Scenario {
    name: "mistakes-at-three-nodes",
    summary: "one of those mistakes at sites of three nodes, after a failover",
    shape: |dice| shape(3, any_ack(dice)),
    workload: usual,
    story: |story| {
        play(story, FAILOVERS, 1)?;
        play(story, MISTAKES_OF_ANY_SITE, 1)
    },
};

pub(super) const SHORT_PERMIT: Scenario = Scenario {
    name: "short-permit",
    summary: "a permit of 3 s outlasts round trips of 50 ms with jitter; then the primary is lost",
    shape: |dice| with_short_permit(3, dice),
    workload: usual,
    story: |story| {
        keep_the_roles(story, 10_000)?;
        play(story, &[failure_episodes::lose_the_site], 1)
    },
};

/// Twenty runs correspond to a day.
pub(super) const SHORT_PERMIT_FOR_AN_HOUR: Scenario = Scenario {
    name: "short-permit-for-an-hour",
    summary: "72 minutes of `short-permit` without a fault, with sites of one node",
    shape: |dice| with_short_permit(1, dice),
    workload: usual,
    story: |story| keep_the_roles(story, 72 * 60_000),
};

pub(super) const IDLE: Scenario = Scenario {
    name: "sites-idle",
    summary: "an idle pair of sites; the timeline has the price of its requests",
    shape: |dice| shape(3, any_ack(dice)),
    workload: usual,
    story: |story| {
        Pair::of(story).settle()?;
        story.orders().stop();
        // Until the last locks have expired and all nodes have noticed.
        story.run_ms(100_000);
        demand_price(story, 3.0);
        Ok(())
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
    failure_episodes::lose_the_site,
    failure_episodes::isolate_the_site,
    failure_episodes::pause_the_site,
    failure_episodes::race_for_the_chain,
    failure_episodes::interrupt_a_failover,
];

const OTHERS: &[Episode] = &[
    failure_episodes::lose_the_witness,
    failure_episodes::lose_the_store,
    failure_episodes::cut_at_random,
    failure_episodes::switch_over,
    failure_episodes::interrupt_a_switchover,
];

const MISTAKES_OF_ANY_SITE: &[Episode] = &[
    operator_mistakes::restore_beside_the_standby,
    operator_mistakes::rebuild_the_site,
    operator_mistakes::roll_back_the_primary,
    operator_mistakes::roll_back_a_part,
    operator_mistakes::roll_back_a_change_of_roles,
    operator_mistakes::move_the_primary,
    operator_mistakes::divert_the_standby,
    operator_mistakes::empty_the_store,
    operator_mistakes::force_a_moved_primary_out,
    operator_mistakes::cut_the_primary_from_the_store,
    operator_mistakes::strand_a_failover,
    operator_mistakes::hang_a_call,
    operator_mistakes::set_clocks_wrong,
];

const LATENCIES_MS: [u64; 3] = [5, 20, 50];

fn shape(nodes_each: u32, ack: ArchiveAck) -> Shape {
    let sites = Some(SitesShape { nodes_each, ack, permit_ms: whole_ms(PERMIT_TTL_DEFAULT) });
    Shape { nodes: 3 * nodes_each, sites, log_bytes_min: 32 * 1024, ..Shape::default() }
}

fn with_short_permit(nodes_each: u32, dice: &mut Dice) -> Shape {
    let shape = shape(nodes_each, any_ack(dice));
    Shape {
        sites: shape.sites.map(|sites| SitesShape { permit_ms: 3_000, ..sites }),
        link_curve: 1.0,
        ..shape
    }
}

/// Puts 50 ms, more or less by 30 %, between the locations and to the store, and demands that the
/// roles stay for `ms` milliseconds.
fn keep_the_roles(story: &mut Story, ms: u64) -> Result<(), Stuck> {
    let mut pair = Pair::of(story);
    pair.settle()?;
    for place in [0, 1, WITNESS].map(|number| pair.sites.place(number)) {
        let _until_healed = pair.distant_links(&place, 17..=33);
    }
    pair.bucket().set(BucketHardship { least_ms: 35, slow_ms: 65, ..BucketHardship::default() });
    pair.pass(ms);
    let changes = pair.running(1).map(|node| node.site().history.len()).max();
    pair.demand(pair.primary() == 0 && changes == Some(1), Rule::NeedlessElection, || {
        "the standby began a failover without a fault".to_owned()
    });
    Ok(())
}

fn any_ack(dice: &mut Dice) -> ArchiveAck {
    *dice.pick(&[ArchiveAck::Before, ArchiveAck::Before, ArchiveAck::Bounded, ArchiveAck::After])
}

/// Runs `count` of the episodes, in random order.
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
