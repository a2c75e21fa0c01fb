//! Scenarios with a primary site, a standby site, a witness and an object store, and with a single
//! cluster that spans three locations.

mod episodes;

use std::ops::RangeInclusive;

use mainstay_disaster_recovery::PERMIT_TTL_DEFAULT;
use mainstay_kv::ArchiveAck;
use mainstay_replica::versions::Versions;
use mainstay_world::{Rng, whole_ms};

use self::episodes::{
    ABANDON_A_SWITCHOVER, ALLOW_A_LOSS, CLONE, DIVERGE_AT_THE_STANDBY, END_AN_OUTAGE_BY_HAND,
    FAILOVERS, LOSE_A_MAJORITY, LOSE_THE_PRIMARYS_STORE, LOSE_THE_QUORUM, LOSE_THE_SITE,
    MISTAKES_OF_ANY_SITE, OTHERS, RESTORE_AGAIN_AND_AGAIN, WITHOUT_WITNESS, draw_episodes,
    run_episodes,
};
use super::{Scenario, archive_damage::require_price, default_workload};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, SitesSpec, SlowestTimes, WITNESS, releases},
    driver::{ScenarioDriver, WaitTimeout},
    history::Call,
    simulated::bucket::{BucketFaults, BucketQuirks},
    sites::{failure_episodes, pair_driver::TwoSiteDriver},
    workload::{Api, Workload},
};

pub(super) const SWARM: Scenario = Scenario {
    name: "sites-swarm",
    summary: "two sites whose features, faults and operator's actions are determined by the seed",
    spec: |rng| drawn_spec(1, rng),
    workload,
    script: |driver| with_pair(driver, draw_episodes),
};

pub(super) const SWARM_AT_THREE_NODES: Scenario = Scenario {
    name: "sites-swarm-at-three-nodes",
    summary: "a shorter `sites-swarm` with sites of three nodes, which differ and are replaced",
    spec: |rng| drawn_spec(3, rng),
    workload: workload_without_users,
    ..SWARM
};

pub(super) const WITHOUT_A_WITNESS: Scenario = Scenario {
    name: "sites-without-witness",
    summary: "two sites whose roles only an operator changes, by force, while calls to the store fail",
    spec: |rng| {
        let spec = with_long_steps(spec(1, any_ack(rng)));
        ClusterSpec { sites: spec.sites.map(|it| SitesSpec { has_witness: false, ..it }), ..spec }
    },
    workload,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, WITHOUT_WITNESS, 2)),
};

pub(super) const SITES: Scenario = Scenario {
    name: "sites",
    summary: "two sites of three nodes: lost quorums, witnesses and stores, cuts, switchovers",
    spec: |rng| with_long_steps(spec(3, any_ack(rng))),
    workload,
    script: |driver| {
        with_pair(driver, |pair| {
            run_episodes(pair, LOSE_THE_QUORUM, 1)?;
            run_episodes(pair, &[FAILOVERS, OTHERS].concat(), 3)
        })
    },
};

pub(super) const LOST_SITE: Scenario = Scenario {
    name: "lost-site",
    summary: "the primary site is lost with its node of the witness, and comes back as the standby",
    spec: |_rng| spec(3, ArchiveAck::Before),
    workload,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, LOSE_THE_SITE, 1)),
};

pub(super) const DISTANT_STANDBY: Scenario = Scenario {
    name: "distant-standby",
    summary: "a standby that is 500 ms from the witness follows a change of the rules, and replaces a primary that has lost the store",
    spec: |_rng| {
        let slowest = SlowestTimes { round_trip_ms: 500, sync_ms: 0 };
        ClusterSpec { slowest, ..with_long_steps(spec(1, ArchiveAck::After)) }
    },
    workload,
    script: |driver| {
        with_pair(driver, |pair| {
            let [primary, standby, witness] = [0, 1, WITNESS].map(|it| pair.sites.location(it));
            pair.set_distance(&standby, &[primary, witness].concat(), 250);
            run_episodes(pair, ALLOW_A_LOSS, 1)?;
            run_episodes(pair, LOSE_THE_PRIMARYS_STORE, 1)
        })
    },
};

pub(super) const DIVERGED_STANDBY: Scenario = Scenario {
    name: "diverged-standby",
    summary: "a node of the standby applies an entry wrongly, and the primary is lost soon afterwards",
    spec: |rng| with_short_permit(with_long_steps(spec(3, any_ack(rng)))),
    workload: workload_without_users,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, DIVERGE_AT_THE_STANDBY, 1)),
};

pub(super) const ABANDONED_SWITCHOVERS: Scenario = Scenario {
    name: "abandoned-switchovers",
    summary: "the store is lost at any moment of a switchover, which may be cancelled or interrupted",
    spec: |rng| with_long_steps(spec(*rng.pick(&[1, 1, 3]), any_ack(rng))),
    workload,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, &[ABANDON_A_SWITCHOVER[0]; 3], 3)),
};

pub(super) const ADVISED_OPERATOR: Scenario = Scenario {
    name: "advised-operator",
    summary: "outages without automatic failover, in which an operator follows the advice of the status",
    spec: |rng| {
        let ack = *rng.pick(&[
            ArchiveAck::Before,
            ArchiveAck::Bounded,
            ArchiveAck::After,
            ArchiveAck::After,
        ]);
        with_short_permit(with_long_steps(spec(*rng.pick(&[1, 1, 1, 3]), ack)))
    },
    workload,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, &[END_AN_OUTAGE_BY_HAND; 3], 3)),
};

pub(super) const LOST_MAJORITY: Scenario = Scenario {
    name: "lost-majority",
    summary: "one site loses most of its disks, and an operator follows the advice of the survivor",
    spec: |rng| with_short_permit(with_long_steps(spec(3, any_ack(rng)))),
    workload: workload_without_users,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, &[LOSE_A_MAJORITY], 1)),
};

pub(super) const REPEATED_RESTORES: Scenario = Scenario {
    name: "repeated-restores",
    summary: "a site is restored and recovered again and again, from data of any age; tokens must only grow",
    spec: |rng| with_short_permit(with_long_steps(spec(1, any_ack(rng)))),
    workload: workload_without_users,
    script: |driver| with_pair(driver, |pair| run_episodes(pair, &[RESTORE_AGAIN_AND_AGAIN], 1)),
};

pub(super) const SLOW_STORE: Scenario = Scenario {
    name: "slow-store",
    summary: "each call to the store takes a second; the history must state the pause of a switchover",
    spec: |_rng| with_long_steps(spec(1, ArchiveAck::Before)),
    workload,
    script: |driver| with_pair(driver, failure_episodes::switch_over_with_a_slow_store),
};

pub(super) const MANY_FAILOVERS: Scenario = Scenario {
    name: "failovers",
    summary: "sites of one node, which simulate faster, replace each other again and again",
    spec: |rng| with_long_steps(spec(1, any_ack(rng))),
    workload,
    script: |driver| {
        with_pair(driver, |pair| {
            pair.begin("lose-a-young-site");
            failure_episodes::lose_a_young_site(pair);
            run_episodes(pair, FAILOVERS, 5)?;
            run_episodes(pair, OTHERS, 2)?;
            run_episodes(pair, FAILOVERS, 5)
        })
    },
};

pub(super) const MISTAKES: Scenario = Scenario {
    name: "mistakes",
    summary: "`failovers` mixed with restores, rebuilt sites, disks put back, clones and other stores",
    spec: |rng| {
        let spec = with_spares(with_long_steps(spec(1, any_ack(rng))));
        if rng.percent(75) { with_short_permit(spec) } else { spec }
    },
    workload,
    script: |driver| {
        let quirks = BucketQuirks::any(driver.rng());
        driver.bucket().set_quirks(quirks);
        let all = [FAILOVERS, FAILOVERS, OTHERS, MISTAKES_OF_ANY_SITE, CLONE];
        with_pair(driver, |pair| run_episodes(pair, &all.concat(), 12))
    },
};

pub(super) const MISTAKES_AT_THREE_NODES: Scenario = Scenario {
    name: "mistakes-at-three-nodes",
    summary: "one of those mistakes at sites of three nodes, after a failover",
    spec: |rng| with_long_steps(spec(3, any_ack(rng))),
    workload: workload_without_users,
    script: |driver| {
        with_pair(driver, |pair| {
            run_episodes(pair, FAILOVERS, 1)?;
            run_episodes(pair, MISTAKES_OF_ANY_SITE, 1)
        })
    },
};

pub(super) const SHORT_PERMIT: Scenario = Scenario {
    name: "short-permit",
    summary: "a permit of 3 s outlasts round trips of 50 ms with jitter; then the primary is lost",
    spec: |rng| ClusterSpec { link_curve: 1.0, ..with_short_permit(spec(3, any_ack(rng))) },
    workload,
    script: |driver| {
        with_pair(driver, |pair| {
            keep_the_roles(pair, 10_000)?;
            run_episodes(pair, LOSE_THE_SITE, 1)
        })
    },
};

/// Twenty runs correspond to a day.
pub(super) const SHORT_PERMIT_FOR_AN_HOUR: Scenario = Scenario {
    name: "short-permit-for-an-hour",
    summary: "72 minutes of `short-permit` without a fault, with sites of one node",
    spec: |rng| ClusterSpec { link_curve: 1.0, ..with_short_permit(spec(1, any_ack(rng))) },
    workload,
    script: |driver| with_pair(driver, |pair| keep_the_roles(pair, 72 * 60_000)),
};

pub(super) const IDLE: Scenario = Scenario {
    name: "sites-idle",
    summary: "an idle pair of sites; the timeline has the price of its requests",
    spec: |rng| with_long_steps(spec(3, any_ack(rng))),
    workload,
    script: |driver| {
        TwoSiteDriver::of(driver).settle()?;
        // The rule of liveness needs calls from after the start of the sites.
        driver.wait_for_writes(30)?;
        driver.control().stop();
        // Until the last locks have expired and all nodes have noticed.
        driver.run_ms(100_000);
        require_price(driver, 3.0);
        // The witness's cluster still gets writes, and its stores must not be compared during one.
        driver.wait_for_agreement()
    },
};

pub(super) const ARCHIVE_ACK: Scenario = Scenario {
    name: "archive-ack",
    summary: "writes wait for stores that take 5, 20 and 50 ms; the timeline has their latency",
    spec: |_rng| spec(3, ArchiveAck::After),
    workload,
    script: |driver| with_pair(driver, wait_for_stores),
};

pub(super) const STRETCHED: Scenario = Scenario {
    name: "stretched",
    summary: "five voters in three places, 5, 20 and 50 ms apart; each place is lost in turn",
    spec: |_rng| ClusterSpec { nodes: 5, ..ClusterSpec::default() },
    workload: default_workload,
    script: stretch,
};

const LATENCIES_MS: [u64; 3] = [5, 20, 50];

/// Sites that wait for seconds, where milliseconds do not matter, are simulated in steps of this
/// length.
const LONG_STEP_MS: u64 = 5;

fn spec(nodes_each: u32, ack: ArchiveAck) -> ClusterSpec {
    let sites = SitesSpec {
        nodes_each,
        ack,
        permit_ms: whole_ms(PERMIT_TTL_DEFAULT),
        has_witness: true,
        witness: WITNESS,
        is_encrypted: false,
        keys_added: 0,
    };
    ClusterSpec {
        nodes: 3 * nodes_each,
        sites: Some(sites),
        log_bytes_min: 32 * 1024,
        clock_error_per_mille: 50,
        ..ClusterSpec::default()
    }
}

fn with_short_permit(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { sites: spec.sites.map(|sites| SitesSpec { permit_ms: 3_000, ..sites }), ..spec }
}

/// No message arrives in the step in which it was sent, where it could arrive before that.
fn with_long_steps(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { step_ms: LONG_STEP_MS, link_ms_min: 1, ..spec }
}

/// Hosts for a second witness and, beside sites of one node, for a clone.
fn with_spares(spec: ClusterSpec) -> ClusterSpec {
    ClusterSpec { spares: (spec.nodes / 3).max(2), ..spec }
}

fn drawn_spec(nodes_each: u32, rng: &mut Rng) -> ClusterSpec {
    let ack = *rng.pick(&[
        ArchiveAck::Before,
        ArchiveAck::Before,
        ArchiveAck::Bounded,
        ArchiveAck::After,
        ArchiveAck::After,
    ]);
    let mut spec = with_spares(with_long_steps(spec(nodes_each, ack)));
    spec.sites = spec.sites.map(|sites| SitesSpec { is_encrypted: rng.percent(40), ..sites });
    (spec.has_cold_values, spec.may_draw_speeds) = (rng.percent(15), true);
    spec.versions = if rng.percent(15) { releases::older() } else { Versions::default() };
    if rng.percent(95) { with_short_permit(spec) } else { spec }
}

/// All kinds of clients, with few requests each, because a failover takes seconds. Clients of the etcd
/// API do not log in, so a run has either those or users.
fn workload(rng: &mut Rng) -> Workload {
    let has_auth = rng.percent(10);
    all_clients(rng, has_auth)
}

/// For scenarios in which nodes join, which would read their password from a real file.
fn workload_without_users(rng: &mut Rng) -> Workload {
    all_clients(rng, false)
}

fn all_clients(rng: &mut Rng, has_auth: bool) -> Workload {
    Workload {
        writers: 2,
        keys: rng.between(3..=8),
        pause_ms: 150..=900,
        stale_percent: 15,
        value_bytes: *rng.pick(&[8, 100]),
        watchers: 1 + u32::from(rng.percent(20)),
        leases: u32::from(rng.percent(50)),
        local_pause_ms: 400..=900,
        local_retry_ms: 400..=900,
        locks: 2,
        lock_ttl_ms: *rng.pick(&[8_000, 20_000]),
        api: if has_auth { Api::Native } else { Api::Both },
        compactors: u32::from(!has_auth && rng.percent(30)),
        history_readers: u32::from(!has_auth && rng.percent(30)),
        history_pause_ms: 500..=1_500,
        has_auth,
        revoker_pause_ms: 2_500,
        ..Workload::default()
    }
}

/// Runs the steps of a scenario with two sites, and the checks of the pair that follow them.
fn with_pair(
    driver: &mut ScenarioDriver,
    steps: impl FnOnce(&mut TwoSiteDriver<'_>) -> Result<(), WaitTimeout>,
) -> Result<(), WaitTimeout> {
    let mut pair = TwoSiteDriver::of(driver);
    steps(&mut pair)?;
    pair.finish()
}

/// Puts 50 ms, more or less by 30 %, between the locations and to the store, and requires that the
/// roles stay for `ms` milliseconds.
fn keep_the_roles(pair: &mut TwoSiteDriver<'_>, ms: u64) -> Result<(), WaitTimeout> {
    pair.settle()?;
    let [one, other, witness] = [0, 1, WITNESS].map(|number| pair.sites.location(number));
    let set_distances = |pair: &mut TwoSiteDriver<'_>, ms: RangeInclusive<u64>| {
        pair.set_varying_distance(&one, &other, ms.clone());
        pair.set_varying_distance(&[&one[..], &other].concat(), &witness, ms);
        pair.record_speed_change("between the locations");
    };
    set_distances(pair, 17..=31);
    pair.bucket().set(BucketFaults {
        latency_ms_min: 35,
        latency_ms_max: 65,
        ..BucketFaults::default()
    });
    pair.run_for(ms);
    let changes = pair.running(1).map(|node| node.replica.site().history.len()).max();
    pair.require(pair.primary() == 0 && changes == Some(1), Rule::NeedlessElection, || {
        "the standby began a failover without a fault".to_owned()
    });
    set_distances(pair, 0..=0);
    Ok(())
}

fn any_ack(rng: &mut Rng) -> ArchiveAck {
    *rng.pick(&[ArchiveAck::Before, ArchiveAck::Before, ArchiveAck::Bounded, ArchiveAck::After])
}

fn wait_for_stores(pair: &mut TwoSiteDriver<'_>) -> Result<(), WaitTimeout> {
    pair.settle()?;
    for ms in LATENCIES_MS {
        pair.bucket().set(BucketFaults { latency_ms_min: ms, ..BucketFaults::default() });
        let before = pair.roles(|roles| roles.responses.len());
        pair.run_for(12_000);
        let took = pair.roles(|roles| {
            let writes = roles.responses[before..].iter().filter(|response| response.is_write);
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
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            driver.set_distance(LOCATIONS[one], LOCATIONS[other], ms.div_ceil(2));
        }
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
