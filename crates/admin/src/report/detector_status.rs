//! This node's view of its peers and the last elections, in the forms of the API.

use mainstay_api::{
    FailureDetector, IgnoredHeartbeats, OwnReading, PeerReading, RoundTrip, ScoreReason, Times,
};
use mainstay_consensus::{Cluster, DetectorStatus, Status};
use mainstay_failure_detector::{IgnoredCounts, Reading, Reason};
use mainstay_monitoring::{MemberNames, milliseconds};
use mainstay_peer::{
    message::{Election, ElectionCause, ElectionPhases},
    timeouts::{ROUND_TRIP_MAX, SYNC_MAX},
};

/// The failure detector, with at most `limit` elections; `None` without a cluster.
pub(crate) fn of(cluster: &Cluster, limit: usize) -> Option<FailureDetector> {
    let (detection, status) = (cluster.detection()?, cluster.status());
    let names = MemberNames::of(&status);
    Some(FailureDetector {
        node: own_reading(&detection, &status, &names),
        peers: detection.peers.iter().map(|peer| peer_reading(peer, &names)).collect(),
        elections: cluster.elections(limit).iter().map(|held| election(held, &names)).collect(),
        times: times(cluster),
    })
}

/// What this node has measured; `None` without a cluster.
pub(crate) fn times(cluster: &Cluster) -> Option<Times> {
    let measured = cluster.measured_times()?;
    let round_trips = measured.round_trips.iter();
    Some(Times {
        lease_ms: milliseconds(measured.lease),
        round_trips: round_trips
            .map(|(id, it)| RoundTrip { id: *id, ms: milliseconds(*it) })
            .collect(),
        sync_ms: measured.sync.map(milliseconds),
        round_trip_ms_max: milliseconds(ROUND_TRIP_MAX),
        sync_ms_max: milliseconds(SYNC_MAX),
    })
}

fn own_reading(detection: &DetectorStatus, status: &Status, names: &MemberNames) -> OwnReading {
    let DetectorStatus { own, own_health, stall_budget, .. } = detection;
    OwnReading {
        id: status.node_id,
        name: names.owned(status.node_id),
        leader: status.leader,
        leader_name: names.owned(status.leader),
        score: own.adaptation.score,
        reason: score_reason(own.adaptation.reason).to_string(),
        scheduling_lag_ms: milliseconds(own_health.scheduling_lag),
        oldest_sync_ms: milliseconds(own_health.oldest_sync_age),
        stall_budget_ms: milliseconds(*stall_budget),
        silent_peers: own.silent as u64,
        local_pauses: own.local_pauses,
        unknown_heartbeats: own.unknown_peers,
    }
}

fn peer_reading(peer: &Reading, names: &MemberNames) -> PeerReading {
    let IgnoredCounts { duplicate, reordered, old_incarnation, absurd } = peer.ignored;
    PeerReading {
        id: peer.peer,
        name: names.owned(peer.peer),
        level: peer.level.as_str().to_owned(),
        phi: peer.phi,
        suspect_threshold: peer.suspect_threshold,
        failed_threshold: peer.failed_threshold,
        score: peer.adaptation.score,
        reason: score_reason(peer.adaptation.reason).to_string(),
        mean_ms: milliseconds(peer.mean),
        deviation_ms: milliseconds(peer.deviation),
        acceptable_pause_ms: milliseconds(peer.acceptable_pause),
        tail_scale_ms: milliseconds(peer.tail_scale),
        period_ms: milliseconds(peer.period),
        silence_ms: milliseconds(peer.silence),
        oldest_sync_ms: milliseconds(peer.oldest_sync_age),
        scheduling_lag_ms: milliseconds(peer.scheduling_lag),
        tail_share: peer.tail_share,
        samples: peer.samples as u64,
        incarnation: peer.incarnation,
        heartbeats: peer.heartbeats,
        missed: peer.missed,
        mistakes: peer.mistakes,
        ignored: IgnoredHeartbeats { duplicate, reordered, old_incarnation, absurd },
    }
}

/// An election in the form of the API.
fn election(election: &Election, names: &MemberNames) -> mainstay_api::Election {
    let ElectionPhases { silence_ms, pre_vote_ms, vote_ms, ready_ms } = election.phases;
    let numbers = numbers(&election.cause).into_iter();
    mainstay_api::Election {
        term: election.term,
        leader: election.leader,
        leader_name: names.owned(election.leader),
        previous: election.previous,
        previous_name: names.owned(election.previous),
        at_ms: election.wall_ms,
        cause: election.cause.as_str().to_owned(),
        why: election.cause.to_string(),
        numbers: numbers.map(|(name, number)| (name.to_owned(), number)).collect(),
        phases: mainstay_api::ElectionPhases { silence_ms, pre_vote_ms, vote_ms, ready_ms },
    }
}

/// The values that belong to a cause, by name.
#[expect(clippy::cast_precision_loss, reason = "durations and counts are far below 2^53")]
fn numbers(cause: &ElectionCause) -> Vec<(&'static str, f64)> {
    match *cause {
        ElectionCause::Silence { phi, threshold } => vec![("phi", phi), ("threshold", threshold)],
        ElectionCause::Stall { oldest_sync_ms, budget_ms } => {
            vec![("oldest_sync_ms", oldest_sync_ms as f64), ("budget_ms", budget_ms as f64)]
        }
        ElectionCause::NoQuorum { quorum_age_ms } => vec![("quorum_age_ms", quorum_age_ms as f64)],
        ElectionCause::Lag { lag_ms } => vec![("lag_ms", lag_ms as f64)],
        ElectionCause::Unheard { voters } => vec![("voters", voters as f64)],
        _without_numbers => vec![],
    }
}

const fn score_reason(reason: Reason) -> ScoreReason {
    match reason {
        Reason::Well => ScoreReason::Well,
        Reason::SchedulingLag => ScoreReason::SchedulingLag,
        Reason::SyncAge => ScoreReason::SyncAge,
        Reason::Alone => ScoreReason::Alone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(election: &Election) -> serde_json::Value {
        let names = MemberNames::from_iter([(11, "n1"), (12, "n2")]);
        serde_json::json!(super::election(election, &names))
    }

    #[test]
    fn an_election_is_reported_with_names_cause_and_measurements() {
        let phases =
            ElectionPhases { silence_ms: Some(312), vote_ms: Some(6), ..Default::default() };
        let cause = ElectionCause::Silence { phi: 8.254_32, threshold: 8.0 };
        let election =
            Election { wall_ms: 1_700, term: 5, leader: 12, previous: Some(11), cause, phases };
        assert_eq!(
            told(&election),
            serde_json::json!({
                "term": "5", "leader": "12", "leader_name": "n2",
                "previous": "11", "previous_name": "n1", "at_ms": 1_700,
                "cause": "silence", "why": "the leader was silent (suspicion level phi 8.3, threshold 8.0)",
                "numbers": {"phi": 8.254_32, "threshold": 8.0},
                "phases": {"silence_ms": 312, "pre_vote_ms": null, "vote_ms": 6, "ready_ms": null},
            })
        );
    }

    #[test]
    fn a_node_that_has_left_keeps_its_id_and_loses_its_name() {
        let election = Election {
            wall_ms: 0,
            term: 1,
            leader: 99,
            previous: None,
            cause: ElectionCause::NoLeader,
            phases: ElectionPhases::default(),
        };
        let told = told(&election);
        assert_eq!((&told["leader"], &told["leader_name"]), (&"99".into(), &().into()));
        assert_eq!((&told["previous"], &told["previous_name"]), (&().into(), &().into()));
        assert_eq!(told["numbers"], serde_json::json!({}));
    }
}
