//! Scenarios with a primary site, a standby site, a witness and an object store, and with a single
//! cluster that spans three locations.

use mainstay_consensus::ArchiveAck;
use mainstay_disaster_recovery::PERMIT_TTL_DEFAULT;
use mainstay_node::Profile;
use mainstay_world::{Rng, whole_ms};

use super::{Scenario, archive_damage::require_price, default_workload};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, SitesSpec, WITNESS},
    driver::{ScenarioDriver, WaitTimeout},
    history::Call,
    simulated::bucket::{BucketFaults, BucketQuirks},
    sites::{
        failure_episodes::{self, Episode},
        operator_mistakes,
        pair_driver::TwoSiteDriver,
    },
};

pub(super) const SITES: Scenario = Scenario {
    name: "sites",
    summary: "two sites of three nodes: lost quorums, witnesses and stores, cuts, switchovers",
    spec: |rng| spec(3, any_ack(rng)),
    workload: default_workload,
    script: |driver| {
        run_episodes(driver, &[failure_episodes::lose_the_quorum], 1)?;
        run_episodes(driver, &[FAILOVERS, OTHERS].concat(), 3)
    },
};

pub(super) const LOST_SITE: Scenario = Scenario {
    name: "lost-site",
    summary: "the primary site is lost with its node of the witness, and comes back as the standby",
    spec: |_rng| spec(3, ArchiveAck::Before),
    workload: default_workload,
    script: |driver| run_episodes(driver, &[failure_episodes::lose_the_site], 1),
};

pub(super) const MANY_FAILOVERS: Scenario = Scenario {
    name: "failovers",
    summary: "sites of one node, which simulate faster, replace each other again and again",
    spec: |rng| spec(1, any_ack(rng)),
    workload: default_workload,
    script: |driver| {
        failure_episodes::lose_a_young_site(&mut TwoSiteDriver::of(driver));
        run_episodes(driver, FAILOVERS, 5)?;
        run_episodes(driver, OTHERS, 2)?;
        run_episodes(driver, FAILOVERS, 5)
    },
};

pub(super) const MISTAKES: Scenario = Scenario {
    name: "mistakes",
    summary: "`failovers` mixed with restores, rebuilt sites, disks put back, clones and other stores",
    spec: |rng| {
        let has_short_permit = rng.percent(75);
        let spec = if has_short_permit { with_short_permit(1, rng) } else { spec(1, any_ack(rng)) };
        ClusterSpec { spares: 1, ..spec }
    },
    workload: default_workload,
    script: |driver| {
        let quirks = BucketQuirks::any(driver.rng());
        driver.bucket().set_quirks(quirks);
        let all = [
            FAILOVERS,
            FAILOVERS,
            OTHERS,
            MISTAKES_OF_ANY_SITE,
            &[operator_mistakes::clone_the_primary],
        ];
        run_episodes(driver, &all.concat(), 12)
    },
};

pub(super) const MISTAKES_AT_THREE_NODES: Scenario = Scenario {
    name: "mistakes-at-three-nodes",
    summary: "one of those mistakes at sites of three nodes, after a failover",
    spec: |rng| spec(3, any_ack(rng)),
    workload: default_workload,
    script: |driver| {
        run_episodes(driver, FAILOVERS, 1)?;
        run_episodes(driver, MISTAKES_OF_ANY_SITE, 1)
    },
};

pub(super) const SHORT_PERMIT: Scenario = Scenario {
    name: "short-permit",
    summary: "a permit of 3 s outlasts round trips of 50 ms with jitter; then the primary is lost",
    spec: |rng| with_short_permit(3, rng),
    workload: default_workload,
    script: |driver| {
        keep_the_roles(driver, 10_000)?;
        run_episodes(driver, &[failure_episodes::lose_the_site], 1)
    },
};

/// Twenty runs correspond to a day.
pub(super) const SHORT_PERMIT_FOR_AN_HOUR: Scenario = Scenario {
    name: "short-permit-for-an-hour",
    summary: "72 minutes of `short-permit` without a fault, with sites of one node",
    spec: |rng| with_short_permit(1, rng),
    workload: default_workload,
    script: |driver| keep_the_roles(driver, 72 * 60_000),
};

pub(super) const IDLE: Scenario = Scenario {
    name: "sites-idle",
    summary: "an idle pair of sites; the timeline has the price of its requests",
    spec: |rng| spec(3, any_ack(rng)),
    workload: default_workload,
    script: |driver| {
        TwoSiteDriver::of(driver).settle()?;
        driver.control().stop();
        // Until the last locks have expired and all nodes have noticed.
        driver.run_ms(100_000);
        require_price(driver, 3.0);
        Ok(())
    },
};

pub(super) const ARCHIVE_ACK: Scenario = Scenario {
    name: "archive-ack",
    summary: "writes wait for stores that take 5, 20 and 50 ms; the timeline has their latency",
    spec: |_rng| spec(3, ArchiveAck::After),
    workload: default_workload,
    script: wait_for_stores,
};

pub(super) const STRETCHED: Scenario = Scenario {
    name: "stretched",
    summary: "five voters in three places, 5, 20 and 50 ms apart; each place is lost in turn",
    spec: |_rng| ClusterSpec { nodes: 5, profile: Profile::Wan, ..ClusterSpec::default() },
    workload: default_workload,
    script: stretch,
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

fn spec(nodes_each: u32, ack: ArchiveAck) -> ClusterSpec {
    let sites = Some(SitesSpec { nodes_each, ack, permit_ms: whole_ms(PERMIT_TTL_DEFAULT) });
    ClusterSpec { nodes: 3 * nodes_each, sites, log_bytes_min: 32 * 1024, ..ClusterSpec::default() }
}

fn with_short_permit(nodes_each: u32, rng: &mut Rng) -> ClusterSpec {
    let spec = spec(nodes_each, any_ack(rng));
    ClusterSpec {
        sites: spec.sites.map(|sites| SitesSpec { permit_ms: 3_000, ..sites }),
        link_curve: 1.0,
        ..spec
    }
}

/// Puts 50 ms, more or less by 30 %, between the locations and to the store, and requires that the
/// roles stay for `ms` milliseconds.
fn keep_the_roles(driver: &mut ScenarioDriver, ms: u64) -> Result<(), WaitTimeout> {
    let mut pair = TwoSiteDriver::of(driver);
    pair.settle()?;
    for location in [0, 1, WITNESS].map(|number| pair.sites.location(number)) {
        let _until_healed = pair.distant_links(&location, 17..=33);
    }
    pair.bucket().set(BucketFaults {
        latency_ms_min: 35,
        latency_ms_max: 65,
        ..BucketFaults::default()
    });
    pair.run_for(ms);
    let changes = pair.running(1).map(|node| node.site().history.len()).max();
    pair.require(pair.primary() == 0 && changes == Some(1), Rule::NeedlessElection, || {
        "the standby began a failover without a fault".to_owned()
    });
    Ok(())
}

fn any_ack(rng: &mut Rng) -> ArchiveAck {
    *rng.pick(&[ArchiveAck::Before, ArchiveAck::Before, ArchiveAck::Bounded, ArchiveAck::After])
}

/// Runs `count` of the episodes, in random order.
fn run_episodes(
    driver: &mut ScenarioDriver,
    episodes: &[Episode],
    count: usize,
) -> Result<(), WaitTimeout> {
    let (mut pair, mut episodes) = (TwoSiteDriver::of(driver), episodes.to_vec());
    pair.rng().shuffle(&mut episodes);
    for episode in &episodes[..count] {
        pair.settle()?;
        let ms = pair.rng().below(1_000);
        pair.run_for(ms);
        let primary = pair.primary();
        pair.sites_record(|sites_record| sites_record.episodes += 1);
        episode(&mut pair, primary);
    }
    Ok(())
}

fn wait_for_stores(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let mut pair = TwoSiteDriver::of(driver);
    pair.settle()?;
    for ms in LATENCIES_MS {
        pair.bucket().set(BucketFaults { latency_ms_min: ms, ..BucketFaults::default() });
        let before = pair.sites_record(|sites_record| sites_record.responses.len());
        pair.run_for(12_000);
        let took = pair.sites_record(|sites_record| {
            let writes = sites_record.responses[before..]
                .iter()
                .filter(|response| response.written.is_some());
            latency(writes.map(|write| write.completed_us - write.sent_us))
        });
        pair.note(format!("latency with a store of {ms} ms: writes {took}"));
    }
    Ok(())
}

fn stretch(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    const LOCATIONS: [&[u32]; 3] = [&[0, 1], &[2, 3], &[4]];
    driver.begin()?;
    for (ms, lost) in LATENCIES_MS.into_iter().zip(LOCATIONS) {
        let distances = LOCATIONS.map(|location| driver.slow_links(location, ms.div_ceil(2)));
        let (leader, since_us) = (driver.wait_for_leader()?, driver.now_us());
        driver.run_ms(6_000);
        let near =
            LOCATIONS.into_iter().find(|location| location.contains(&leader)).unwrap_or_default();
        for (is_near, location) in [(true, "in the leader's place"), (false, "elsewhere")] {
            let took = |is_kind: fn(&Call) -> bool| {
                let record = driver.record().lock();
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
            driver.note(format!(
                "latency at a round trip of {ms} ms, {location}: writes {writes}, reads {reads}"
            ));
        }
        lost.iter().for_each(|node| driver.cut_power(*node));
        driver.wait_for_writes(20)?;
        lost.iter().for_each(|node| driver.restart(*node));
        distances.into_iter().for_each(|distance| driver.end(distance));
        driver.run_ms(3_000);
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
