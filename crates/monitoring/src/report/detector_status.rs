//! This node's view of its peers and the last elections, in the forms of the API.

use mainstay_api::{
    FailureDetector, IgnoredHeartbeats, OwnReading, PeerReading, RoundTrip, ScoreReason, Times,
};
use mainstay_consensus::{Cluster, DetectorStatus, Status};
use mainstay_failure_detector::{IgnoredCounts, Reading, Reason};
use mainstay_peer::{
    message::{Election, ElectionCause, ElectionPhases},
    timeouts::{ROUND_TRIP_MAX, SYNC_MAX},
};

use crate::{MemberNames, milliseconds};

/// The body of `GET /v1/failure-detector`, with at most `limit` elections; `None` without a cluster.
pub fn of(cluster: &Cluster, limit: usize) -> Option<FailureDetector> {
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
pub fn times(cluster: &Cluster) -> Option<Times> {
    let (measured, mut times) = (cluster.measured_times()?, Times::default());
    let round_trips = measured.round_trips.iter();
    times.round_trips =
        round_trips.map(|(id, it)| RoundTrip::new(*id, milliseconds(*it))).collect();
    (times.lease_ms, times.sync_ms) =
        (milliseconds(measured.lease), measured.sync.map(milliseconds));
    (times.round_trip_ms_max, times.sync_ms_max) =
        (milliseconds(ROUND_TRIP_MAX), milliseconds(SYNC_MAX));
    Some(times)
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
pub fn election(election: &Election, names: &MemberNames) -> mainstay_api::Election {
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
