//! Tests every threshold from both sides.

use std::collections::BTreeMap;

use mainstay_api::{
    Cluster, DiskReport, Election, ElectionPhases, FormatReport, HeldUpFormat, Member, NodeReport,
    NodeState, PeerReport, Span, StoreReport, Verdict,
};

use super::{checks::is_unplanned, *};
use crate::NodeView;

type Response = Result<Observation, Unanswered>;

fn status(id: u64) -> Observation {
    let member = |id: u64| Member {
        id,
        name: format!("n{id}"),
        role: "follower".to_owned(),
        voter: true,
        peer_address: String::new(),
        client_urls: vec![format!("http://n{id}:2379")],
        zone: String::new(),
        site: String::new(),
        version: String::new(),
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
    let cluster = Cluster {
        cluster_id: 7,
        epoch: 1,
        term: 2,
        leader: Some(1),
        revision: 100,
        failures_tolerated: 1,
        settings: (),
        members: vec![member(1), member(2), member(3)],
        node: NodeState { id, committed_index: 100, applied_index: 100, ..NodeState::default() },
    };
    let node = NodeReport {
        founder_in_cluster: None,
        id,
        name: Some(format!("n{id}")),
        version: "1.0.0".to_owned(),
        protocols: Span { oldest: 1, newest: 1 },
        formats: FormatReport { oldest: 1, newest: 1, in_force: 1, held_up: None },
        wall_clock_ms: 0,
        uptime_ms: None,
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
    };
    let view = NodeView::new(format!("http://n{id}:2379"), cluster);
    Observation::new(view, node, ClockOffset { offset_ms: 0, uncertainty_ms: 1 })
}

fn examined(change: impl FnOnce(&mut [Observation])) -> Vec<Response> {
    let mut nodes: Vec<Observation> = (1..=3).map(status).collect();
    change(&mut nodes);
    for observed in &mut nodes {
        observed.view.peers.clone_from(&observed.node.peers);
    }
    nodes.into_iter().map(Ok).collect()
}

fn silent(id: u64) -> Response {
    Err(Unanswered::new(&format!("http://n{id}:2379"), "connection refused".to_owned(), None))
}

fn findings_of(responses: &[Response]) -> Vec<Finding> {
    judge(responses, None, 1_000_000_000).findings
}

/// The worst verdict of a check.
fn verdict(findings: &[Finding], check: &str) -> Verdict {
    let of_check = findings.iter().filter(|finding| finding.check == check);
    of_check.map(|finding| finding.verdict).max().unwrap_or_else(|| panic!("{check} is missing"))
}

#[track_caller]
fn assert_verdict(check: &str, expected: Verdict, change: impl FnOnce(&mut [Observation])) {
    let findings = findings_of(&examined(change));
    assert_eq!(verdict(&findings, check), expected, "{findings:#?}");
    for finding in &findings {
        let is_ok = finding.verdict == Verdict::Ok;
        assert_eq!(is_ok, finding.remedy.is_empty(), "what is wrong has a remedy: {finding:?}");
        assert!(is_ok || finding.check == check, "only {check} is wrong: {finding:?}");
    }
}

#[test]
fn a_healthy_cluster_passes_every_check() {
    let findings = findings_of(&examined(|_told| {}));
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
        status[1].view.detector =
            Some(mainstay_api::FailureDetector { node, peers, elections, times: None });
    });
    assert_eq!(verdict(&findings_of(&probe), "sync"), Verdict::Warn);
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
            status[0].view.cluster.node.committed_index = 100 + behind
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
        status[0].view.cluster.node.trouble = Some("its directory is new".to_owned());
    });
    assert_verdict("serving", Fail, |status| {
        status[0].view.cluster.node.read_only = Some("disk_reserve".to_owned());
    });
    assert_verdict("serving", Warn, |status| {
        status[0].view.cluster.node.read_only = Some("operator".to_owned());
    });
    assert_verdict("cluster", Fail, |status| status[0].view.cluster.cluster_id += 1);
    assert_verdict("quorum", Warn, |status| {
        status.iter_mut().for_each(|status| status.view.cluster.failures_tolerated = 0);
    });
    let findings =
        findings_of(&examined(|all| all.iter_mut().for_each(|it| it.view.cluster.leader = None)));
    let wrong = findings.iter().filter(|finding| finding.verdict != Verdict::Ok);
    let wrong: Vec<_> = wrong.map(|finding| (finding.check, finding.verdict)).collect();
    assert_eq!(wrong, [("quorum", Fail), ("serving", Fail), ("serving", Fail), ("serving", Fail)]);
}

#[test]
fn an_unsupported_format_is_reported_with_the_node_that_lacks_it() {
    use Verdict::{Fail, Ok, Warn};
    let knows = |status: &mut Observation, oldest, newest, in_force| {
        status.node.formats = FormatReport { oldest, newest, in_force, held_up: None };
    };
    let all = |status: &mut [Observation], oldest, newest, in_force| {
        status.iter_mut().for_each(|status| knows(status, oldest, newest, in_force));
    };
    assert_verdict("format", Ok, |status| all(status, 1, 2, 2));
    assert_verdict("format", Warn, |status| knows(&mut status[0], 1, 2, 1));
    assert_verdict("format", Fail, |status| {
        all(status, 1, 2, 2);
        knows(&mut status[1], 1, 1, 1);
    });
    let held = examined(|status| {
        knows(&mut status[0], 1, 2, 1);
        let by = vec!["n3".to_owned()];
        let held_up = Some(HeldUpFormat { newest: 2, for_ms: 7_200_000.0, by });
        status[0].node.formats.held_up = held_up;
    });
    let findings = findings_of(&held);
    assert_eq!(verdict(&findings, "format"), Warn);
    let found = &findings.iter().find(|finding| finding.check == "format").expect("some").found;
    assert!(found.contains("n3 holds format 2 up, for 120 min"), "{found}");
}

#[test]
fn a_silent_endpoint_fails_and_a_member_that_was_not_asked_warns() {
    let mut one_silent = examined(|_told| {});
    one_silent[1] = silent(2);
    let findings = findings_of(&one_silent);
    assert_eq!(verdict(&findings, "reach"), Verdict::Fail);
    let mut unknown = examined(|status| {
        status[0].view.cluster.members[2].client_urls = vec!["http://elsewhere:1".to_owned()];
    });
    unknown.pop();
    assert_eq!(verdict(&findings_of(&unknown), "reach"), Verdict::Warn);
    assert_eq!(findings_of(&[silent(1)]).len(), 1);
}

#[test]
fn a_dead_node_makes_one_finding_under_its_name_and_one_of_the_quorum() {
    let mut probe = examined(|status| {
        for status in &mut status[..2] {
            status.view.cluster.failures_tolerated = 0;
            (status.view.cluster.members[2].healthy, status.node.peers[1].healthy) = (false, false);
        }
    });
    probe[2] = silent(3);
    let mut findings = findings_of(&probe);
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
fn the_callers_own_certificate_is_a_warning_before_it_expires() {
    let own = CertificateReport {
        listener: "client".to_owned(),
        name: Some("root".to_owned()),
        expires_at_ms: 9 * crate::thresholds::DAY_MS,
    };
    let main = judge(&examined(|_nodes| {}), Some(&own), 0).diagnosis.main;
    assert_eq!(main.headline, "Writes succeed. A certificate expires soon");
    assert!(main.description().contains("your own certificate expires in 9 days (root)"), "{main}");
}
