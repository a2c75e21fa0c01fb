//! Sends heartbeats to every other node.
//!
//! A heartbeat is a call: its answer reports the peer's state and bounds how stale this node's
//! store may be. A node whose storage failed for good sends none, because it can neither vote nor
//! lead, and the others detect missing heartbeats fastest. Heartbeats also report that the disk is
//! nearly full and how many voters the node does not hear.

use std::{sync::Arc, time::Duration};

use mainstay_failure_detector::Level;
use mainstay_storage::Storage;
use mainstay_world::{self as world, Instant, whole_ms};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use crate::{
    apply::RaftHandle,
    leader::Leadership,
    leadership::{election_history::Elections, failure_detection::Detector},
    log::disk_space::DiskSpace,
    peer::{
        message::{Answer, Beat, Call, Election, Shortage, Troubles},
        peers::Peers,
    },
    quorum::has_quorum,
    versions::TROUBLES_SINCE,
};

/// The time limit for the answer to a heartbeat.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);

/// For how long after an election its winner reports the cause.
const TELLING: Duration = Duration::from_secs(2);

/// The task's dependencies.
pub(crate) struct Heartbeats {
    pub(crate) peers: Peers,
    pub(crate) raft: RaftHandle,
    pub(crate) storage: Storage,
    pub(crate) disk_space: DiskSpace,
    pub(crate) detector: Detector,
    pub(crate) elections: Elections,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) period: Duration,
}

impl Heartbeats {
    /// Sends heartbeats for as long as the node can vote.
    pub(crate) async fn run(self) {
        let failure = self.storage.failure();
        let mut sequence = 0;
        let mut won: Option<(u64, Instant)> = None;
        let mut next = Instant::now();
        while failure.borrow().is_none() {
            let leadership = *self.leadership.borrow();
            // Reported by the winner even if it has lost leadership since: no other node knows the
            // cause.
            let newest = self.elections.newest_won();
            let telling = newest.filter(|newest| {
                let since = match won {
                    Some((term, since)) if term == newest.term => since,
                    _ => Instant::now(),
                };
                won = Some((newest.term, since));
                since.elapsed() < TELLING
            });
            sequence += 1;
            let troubles = Troubles {
                shortage: self.shortage(leadership),
                unheard: self.peers.unheard_voters(),
            };
            self.beat(self.make(sequence, leadership, telling), troubles);
            // Keeps the period on average, without catching up after a pause.
            next = (next + self.period).max(Instant::now());
            world::sleep_until(next).await;
        }
    }

    fn make(&self, sequence: u64, leadership: Leadership, election: Option<Election>) -> Beat {
        let metrics = self.raft.data_metrics();
        let last = metrics
            .borrow_watched()
            .last_log
            .as_ref()
            .map_or((0, 0), |last| (last.leader_id.term, last.index));
        Beat {
            incarnation: self.detector.incarnation(),
            sequence,
            period_ms: whole_ms(self.period),
            oldest_sync_ms: self.storage.progress().oldest_unfinished.map_or(0, whole_ms),
            lag_ms: whole_ms(self.detector.own_health().scheduling_lag),
            term: leadership.term,
            leads: leadership.leads,
            last,
            election,
        }
    }

    /// Checks the space on this node's disk, and on those of the others as they report it.
    fn shortage(&self, leadership: Leadership) -> Shortage {
        let Self { peers: Peers { node_id, membership, .. }, disk_space, detector, .. } = self;
        let own_is_short = disk_space.is_short();
        let is_short = |id| {
            if id == *node_id {
                own_is_short
            } else {
                detector.said(id).is_some_and(|said| said.troubles.shortage.of_disk)
            }
        };
        let answers = |id| id == *node_id || detector.level(id) == Some(Level::Alive);
        let membership = Arc::clone(&membership.borrow());
        let voters = membership.get_joint_config();
        // Without a shortage of disk space, a missing quorum has another cause.
        let has_room = !membership.voter_ids().any(is_short)
            || has_quorum(voters, |id| !is_short(id) && answers(id));
        disk_space.look(leadership.leads, has_room)
    }

    fn beat(&self, beat: Beat, troubles: Troubles) {
        let links = self.peers.links.all();
        self.detector.count_sent(links.len());
        for link in links {
            let mut beat = beat.clone();
            let knows = self.peers.links.announced().speaks(link.node_id, TROUBLES_SINCE);
            if let Some(election) = &mut beat.election {
                election.cause = election.cause.told_to(knows);
            }
            let call = if troubles == Troubles::default() || !knows {
                Call::Heartbeat(beat)
            } else {
                Call::TroubledHeartbeat(beat, troubles)
            };
            world::spawn(async move {
                let asked_at = Instant::now();
                let answer = link.control.call(&call, ANSWER_DEADLINE).await;
                if let Ok(Answer::Pong(pong)) = answer {
                    link.record(asked_at, pong);
                }
            });
        }
    }
}
