//! Tests every threshold from both sides.

use std::{collections::BTreeMap, time::Duration};

use super::*;
use crate::{
    Cluster, DiskReport, ElectionPhases, HeldUpFormat, Member, NodeReport, NodeState, PeerReport,
    Span, StoreReport,
    doctor::{ClockOffset, EndpointProbe, Verdict},
};

fn status(id: u64) -> NodeObservation {
    let member = |id: u64| Member {
        id,
        name: format!("n{id}"),
        role: "follower".to_owned(),
        voter: true,
        peer_address: String::new(),
        client_urls: vec![format!("http://n{id}:2379")],
        zone: String::new(),
        healthy: true,
    };
    let peer = |id: u64| PeerReport {
        id,
        name: Some(format!("n{id}")),
        healthy: true,
        round_trip_ms: 0.5,
        failures: 0,
        protocol: Some(1),
        formats: Some(Span { oldest: 1, newest: 1 }),
    };
    NodeObservation {
        cluster: Cluster {
            cluster_id: 7,
            epoch: 1,
            term: 2,
            leader: Some(1),
            revision: 100,
            failures_tolerated: 1,
            settings: BTreeMap::from([("heartbeat_ms".to_owned(), 50.into())]),
            members: vec![member(1), member(2), member(3)],
            node: NodeState {
                id,
                committed_index: 100,
                applied_index: 100,
                ..NodeState::default()
            },
        },
        node: NodeReport {
            id,
            name: Some(format!("n{id}")),
            version: "1.0.0".to_owned(),
            protocols: Some(Span { oldest: 1, newest: 1 }),
            formats: Some(FormatReport { oldest: 1, newest: 1, in_force: 1, held_up: None }),
            wall_clock_ms: 0,
            disk: DiskReport {
                syncs: 10,
                sync_p99_ms: Some(1.0),
                oldest_sync_ms: 0.0,
                log_bytes: 1,
                free_bytes: Some(1 << 40),
                reserve_in_use: false,
            },
            store: StoreReport { bytes: 1, quota_bytes: 100, keys: 1, warning: false, full: false },
            peers: (1..=3).filter(|peer| *peer != id).map(peer).collect(),
            certificates: Vec::new(),
        },
        clock: ClockOffset { offset_ms: 0, uncertainty_ms: 1 },
        detector: None,
        backup: None,
    }
}

fn examined(change: impl FnOnce(&mut [NodeObservation])) -> ClusterProbe {
    let mut status: Vec<NodeObservation> = (1..=3).map(status).collect();
    change(&mut status);
    let asked = status.into_iter().map(|status| EndpointProbe {
        endpoint: format!("http://n{}:2379", status.node.id),
        observation: Ok(status),
    });
    ClusterProbe { probes: asked.collect(), now_ms: 1_000_000_000 }
}

fn judge(examined: &ClusterProbe) -> Vec<Finding> {
    examined.findings()
}

/// The worst verdict of a check.
fn verdict(findings: &[Finding], check: &str) -> Verdict {
    let of_check = findings.iter().filter(|finding| finding.check == check);
    of_check.map(|finding| finding.verdict).max().unwrap_or_else(|| panic!("{check} is missing"))
}

#[track_caller]
fn assert_verdict(check: &str, expected: Verdict, change: impl FnOnce(&mut [NodeObservation])) {
    let findings = judge(&examined(change));
    assert_eq!(verdict(&findings, check), expected, "{findings:#?}");
    for finding in &findings {
        let is_ok = finding.verdict == Verdict::Ok;
        assert_eq!(is_ok, finding.remedy.is_empty(), "what is wrong has a remedy: {finding:?}");
        assert!(is_ok || finding.check == check, "only {check} is wrong: {finding:?}");
    }
}

#[test]
fn a_healthy_cluster_passes_every_check() {
    let findings = judge(&examined(|_told| {}));
    assert!(findings.iter().all(|finding| finding.verdict == Verdict::Ok), "{findings:#?}");
    for check in ["reach", "cluster", "quorum", "version", "format", "clock", "elections"] {
        verdict(&findings, check);
    }
    for check in ["serving", "sync", "disk", "quota", "processor", "link", "lag"] {
        verdict(&findings, check);
    }
}

#[test]
fn slow_syncs_beside_busy_processors_do_not_blame_the_disk() {
    let probe = examined(|status| {
        status[1].node.disk.sync_p99_ms = Some(1_300.0);
        let node = mainstay_api::OwnReading {
            id: 2,
            name: None,
            leader: None,
            leader_name: None,
            score: 0,
            reason: "scheduling_lag".to_owned(),
            scheduling_lag_ms: 50.0,
            oldest_sync_ms: 0.0,
            stall_budget_ms: 500.0,
            silent_peers: 0,
            local_pauses: 0,
            unknown_heartbeats: 0,
        };
        let (peers, elections) = Default::default();
        status[1].detector = Some(mainstay_api::FailureDetector { node, peers, elections });
    });
    assert_eq!(verdict(&judge(&probe), "sync"), Verdict::Warn);
}

#[test]
fn numbers_are_judged_by_their_thresholds() {
    use Verdict::{Fail, Ok, Warn};
    for (p99_ms, expected) in [(9.9, Ok), (10.0, Warn), (999.9, Warn), (1_000.0, Fail)] {
        assert_verdict("sync", expected, |status| status[1].node.disk.sync_p99_ms = Some(p99_ms));
    }
    assert_verdict("sync", Fail, |status| status[1].node.disk.oldest_sync_ms = 1_000.0);
    for (offset_ms, expected) in [(502, Ok), (503, Warn), (30_001, Warn), (30_002, Fail)] {
        assert_verdict("clock", if offset_ms == 502 { Warn } else { expected }, |status| {
            status[2].clock.offset_ms = offset_ms;
        });
    }
    assert_verdict("clock", Ok, |status| status[2].clock.offset_ms = 501);
    for (round_trip_ms, expected) in [(499.9, Ok), (500.0, Warn)] {
        assert_verdict("link", expected, |status| {
            status[0].node.peers[0].round_trip_ms = round_trip_ms;
        });
    }
    for (behind, expected) in [(9_999, Ok), (10_000, Warn)] {
        assert_verdict("lag", expected, |status| {
            status[0].cluster.node.committed_index = 100 + behind
        });
    }
    for (free_bytes, expected) in [(1 << 30, Ok), ((1 << 30) - 1, Warn)] {
        assert_verdict("disk", expected, |status| {
            status[0].node.disk.free_bytes = Some(free_bytes)
        });
    }
}

#[test]
fn problems_that_nodes_report_become_findings() {
    use Verdict::{Fail, Warn};
    assert_verdict("disk", Fail, |status| status[0].node.disk.reserve_in_use = true);
    assert_verdict("disk", Warn, |status| status[0].node.disk.free_bytes = None);
    assert_verdict("quota", Warn, |status| status[0].node.store.warning = true);
    assert_verdict("quota", Fail, |status| status[0].node.store.full = true);
    assert_verdict("version", Warn, |status| "1.1.0".clone_into(&mut status[0].node.version));
    assert_verdict("link", Fail, |status| status[0].node.peers[0].healthy = false);
    assert_verdict("serving", Fail, |status| {
        status[0].cluster.node.trouble = Some("its directory is new".to_owned());
    });
    assert_verdict("serving", Fail, |status| {
        status[0].cluster.node.read_only = Some("disk_reserve".to_owned());
    });
    assert_verdict("serving", Warn, |status| {
        status[0].cluster.node.read_only = Some("operator".to_owned());
    });
    assert_verdict("cluster", Fail, |status| status[0].cluster.cluster_id += 1);
    assert_verdict("quorum", Warn, |status| {
        status.iter_mut().for_each(|status| status.cluster.failures_tolerated = 0);
    });
    let findings = judge(&examined(|all| all.iter_mut().for_each(|it| it.cluster.leader = None)));
    let wrong = findings.iter().filter(|finding| finding.verdict != Verdict::Ok);
    let wrong: Vec<_> = wrong.map(|finding| (finding.check, finding.verdict)).collect();
    assert_eq!(wrong, [("quorum", Fail), ("serving", Fail), ("serving", Fail), ("serving", Fail)]);
}

#[test]
fn an_unsupported_format_is_reported_with_the_node_that_lacks_it() {
    use Verdict::{Fail, Ok, Warn};
    let knows = |status: &mut NodeObservation, oldest, newest, in_force| {
        status.node.formats = Some(FormatReport { oldest, newest, in_force, held_up: None });
    };
    let all = |status: &mut [NodeObservation], oldest, newest, in_force| {
        status.iter_mut().for_each(|status| knows(status, oldest, newest, in_force));
    };
    assert_verdict("format", Ok, |status| all(status, 1, 2, 2));
    // A node whose version does not report its formats yet.
    assert_verdict("format", Ok, |status| status[2].node.formats = None);
    assert_verdict("format", Warn, |status| knows(&mut status[0], 1, 2, 1));
    assert_verdict("format", Fail, |status| {
        all(status, 1, 2, 2);
        knows(&mut status[1], 1, 1, 1);
    });
    let held = examined(|status| {
        knows(&mut status[0], 1, 2, 1);
        let by = vec!["n3".to_owned()];
        let held_up = Some(HeldUpFormat { newest: 2, for_ms: 7_200_000.0, by });
        status[0].node.formats.as_mut().expect("is there").held_up = held_up;
    });
    let findings = judge(&held);
    assert_eq!(verdict(&findings, "format"), Warn);
    let found = &findings.iter().find(|finding| finding.check == "format").expect("some").found;
    assert!(found.contains("n3 holds format 2 up, for 120 min"), "{found}");
}

#[test]
fn a_silent_endpoint_fails_and_a_member_that_was_not_asked_warns() {
    let mut silent = examined(|_told| {});
    silent.probes[1].observation = Err("connection refused".to_owned());
    let findings = judge(&silent);
    assert_eq!(verdict(&findings, "reach"), Verdict::Fail);
    let mut unknown = examined(|status| {
        status[0].cluster.members[2].client_urls = vec!["http://elsewhere:1".to_owned()];
    });
    unknown.probes.pop();
    assert_eq!(verdict(&judge(&unknown), "reach"), Verdict::Warn);
    let nobody = ClusterProbe {
        probes: vec![EndpointProbe {
            endpoint: "http://a".to_owned(),
            observation: Err("no".to_owned()),
        }],
        now_ms: 0,
    };
    assert_eq!(judge(&nobody).len(), 1);
}

#[test]
fn a_dead_node_makes_one_finding_under_its_name_and_one_of_the_quorum() {
    let mut probe = examined(|status| {
        for status in &mut status[..2] {
            status.cluster.failures_tolerated = 0;
            (status.cluster.members[2].healthy, status.node.peers[1].healthy) = (false, false);
        }
    });
    probe.probes[2].observation = Err("connection refused".to_owned());
    let mut findings = judge(&probe);
    findings.retain(|finding| finding.verdict != Verdict::Ok);
    let found: Vec<_> = findings.iter().map(|it| (it.verdict, it.check, &*it.subject)).collect();
    assert_eq!(found, [(Verdict::Fail, "reach", "n3"), (Verdict::Warn, "quorum", "-")]);
}

#[test]
fn the_first_election_of_a_cluster_is_no_change_of_leader() {
    let election = |previous, cause: &str| Election {
        term: 1,
        leader: 1,
        leader_name: None,
        previous,
        previous_name: None,
        at_ms: 0,
        cause: cause.to_owned(),
        why: String::new(),
        numbers: BTreeMap::new(),
        phases: ElectionPhases::default(),
    };
    assert!(!is_unplanned(&election(None, "no_leader")));
    assert!(!is_unplanned(&election(Some(2), "operator")));
    assert!(is_unplanned(&election(Some(2), "silence")));
}

#[test]
fn an_offset_is_measured_from_the_middle_of_the_round_trip() {
    let mut report = status(1).node;
    report.wall_clock_ms = 10_600;
    let clock = ClockOffset::of(&report, 10_000, Duration::from_millis(200));
    assert_eq!(clock, ClockOffset { offset_ms: 500, uncertainty_ms: 101 });
}
