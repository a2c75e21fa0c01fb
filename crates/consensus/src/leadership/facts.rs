//! Collects what [`mainstay_leadership`] decides on. Nothing here waits, or decides anything.

use std::{sync::Arc, time::Duration};

use mainstay_failure_detector::Level;
use mainstay_leadership::{
    Defect, Defects, ElectionCause, Facts, Following, Leading, LinkState, Liveness, Role, Times,
    Voter,
};
use mainstay_world::{Instant, planted};
use tokio::sync::watch;

use crate::{
    health::{
        failure_detection::{PeerHealth, PeerMonitor},
        local_health::LocalHealth,
        log_health::LogHealth,
    },
    option_exchange::KnownOptions,
    retention::disk_space::DiskSpace,
    status::{self, known_leader::KnownLeader},
    task_context::NodeContext,
};

/// A node whose timers are delayed by more than this has the defect [`Defect::Lag`].
const LAG_MAX: Duration = Duration::from_millis(100);

/// The parts of a node that know the facts; cheap to clone.
#[derive(Clone)]
pub(crate) struct FactSource {
    pub(crate) node: NodeContext,
    pub(crate) detector: PeerMonitor,
    pub(crate) disk_space: DiskSpace,
    pub(crate) local_health: LocalHealth,
    pub(crate) log_health: Arc<LogHealth>,
    pub(crate) options: KnownOptions,
    /// The zone in which this node wants the leader, or empty.
    pub(crate) preferred_zone: Arc<str>,
    /// Whether this node is stopping.
    pub(crate) leaving: watch::Receiver<bool>,
    /// The moment from which the times in the facts count.
    pub(crate) origin: Instant,
}

impl FactSource {
    /// Collects everything on which this node decides about elections and leadership transfers.
    /// `seen` is its current view of leadership. `elected_for` and `is_transferring` matter only if
    /// it leads: they say why it was elected, and whether a transfer is in progress.
    pub(crate) fn facts(
        &self,
        seen: KnownLeader,
        elected_for: ElectionCause,
        is_transferring: bool,
    ) -> Facts {
        let role = if seen.leads {
            Role::Leader(self.leading(seen, elected_for, is_transferring))
        } else if self.may_campaign(seen) {
            Role::Follower(self.following(seen))
        } else {
            Role::Observer
        };
        let timeouts = self.node.peers.timeouts();
        Facts {
            term: seen.term,
            leader: seen.leader,
            is_leader_in_zone: seen.leader.and_then(|leader| self.is_in_zone(leader)),
            role,
            own: self.own(),
            others: self.voters_except(self.node.peers.node_id, seen),
            times: Times {
                lease: timeouts.lease(),
                candidacy: timeouts.candidacy(),
                rank_delay: timeouts.rank_delay(),
                leader_progress: timeouts.leader_progress(),
                noticing: timeouts.noticing(),
            },
        }
    }

    /// Whether this node is one of several voters.
    pub(crate) fn has_other_voters(&self, seen: KnownLeader) -> bool {
        !seen.alone && self.node.peers.membership.borrow().is_voter(self.node.peers.node_id)
    }

    /// Whether this node may start an election: it is one of several voters, is not stopping, and
    /// its log has neither failed nor forked.
    fn may_campaign(&self, seen: KnownLeader) -> bool {
        let is_log_usable =
            !self.node.has_failed_storage() && !self.node.store.damage().is_forked();
        is_log_usable && self.has_other_voters(seen) && !*self.leaving.borrow()
    }

    /// The facts that only a leader has, such as its own faults and the voters that it needs for a
    /// quorum.
    fn leading(
        &self,
        seen: KnownLeader,
        elected_for: ElectionCause,
        is_transferring: bool,
    ) -> Leading {
        let peers = &self.node.peers;
        let faults = self.local_health.faults(seen.alone);
        let voter_sets = peers.membership.borrow().voter_sets().to_vec();
        // The number of unheard voters whose link was lossy before they fell silent.
        let mut silent_lossy_links = peers.silent_lossy_links();
        planted!(self.node.buggify, IgnorePacketLoss, silent_lossy_links = 0);
        Leading { elected_for, faults, voter_sets, silent_lossy_links, is_transferring }
    }

    /// The facts that only a follower or candidate has: what it last heard from the leader and,
    /// while the term has no leader, whom it has voted for.
    fn following(&self, seen: KnownLeader) -> Following {
        // Set if the leader's newest heartbeat says that it no longer leads.
        let denied_at = seen.leader.and_then(|leader| self.detector.denied_at(leader, seen.term));
        let vote = seen.leader.is_none().then(|| self.node.storage.vote()).flatten();
        // In openraft, a vote is `committed` once a quorum has granted it.
        let undecided_vote = vote.filter(|vote| !vote.committed && vote.term == seen.term);
        Following {
            is_candidate: seen.role == status::Role::Candidate,
            leader: seen.leader.map_or(Liveness::Suspected, |leader| self.liveness(leader)),
            last_append: self.detector.last_append().map(|at| at.since(self.origin)),
            denied_at: denied_at.map(|at| at.since(self.origin)),
            voted_for: undecided_vote.map(|vote| vote.node_id),
        }
    }

    /// What this node knows about each voter other than `except`.
    pub(crate) fn voters_except(&self, except: u64, seen: KnownLeader) -> Vec<Voter> {
        let membership = self.node.membership();
        membership.voter_ids().filter(|id| *id != except).map(|id| self.voter(id, seen)).collect()
    }

    /// What this node knows about the voter `id`, which may be itself.
    pub(crate) fn voter(&self, id: u64, seen: KnownLeader) -> Voter {
        if id == self.node.peers.node_id { self.own() } else { self.other(id, seen) }
    }

    /// This node as a voter: the end of its log, and the defects that speak against it as a leader.
    fn own(&self) -> Voter {
        let node = &self.node;
        let peers = &node.peers;
        let id = peers.node_id;
        let health = self.detector.own_health();
        let is_damaged = node.has_failed_storage() || node.store.damage().of_store().is_some();
        let is_stalled =
            node.is_stalled(health.oldest_sync_age, || peers.links.own_times.timeouts());
        let defects = self
            .known_defects(id)
            .with(Defect::Damaged, is_damaged)
            .with(Defect::StalledDisk, is_stalled)
            .with(Defect::Lag, health.scheduling_lag >= LAG_MAX)
            .with(Defect::FullDisk, self.disk_space.is_nearly_full())
            .with(Defect::UnheardVoters, peers.unheard_voters())
            .with(Defect::LossyLinks, peers.lossy_links())
            .with(Defect::OutsideZone, self.is_in_zone(id) == Some(false));
        Voter { last_entry: node.last_entry(), ..Voter::new(id, defects) }
    }

    /// Another voter, as its newest heartbeat describes it: the end of its log, and the defects
    /// that speak against it as a leader. A leader adds what it knows from replication.
    fn other(&self, id: u64, seen: KnownLeader) -> Voter {
        let health = self.detector.peer_health(id);
        let recent = health.filter(PeerHealth::is_recent);
        let is_stalled = recent.is_some_and(|health| {
            self.node.is_stalled(health.oldest_sync, || self.node.peers.timeouts_with(id))
        });
        let defects = self
            .known_defects(id)
            .with(Defect::NoReport, recent.is_none())
            .with(Defect::StalledDisk, is_stalled);
        let mut voter = Voter { liveness: self.liveness(id), ..Voter::new(id, defects) };
        if let Some(health) = health {
            voter.incarnation = health.incarnation;
            voter.last_entry = health.last;
            voter.has_seen_crash = health.links.has_seen_crash && health.term == seen.term;
            voter.defects = defects
                .with(Defect::FullDisk, health.faults.disk_pressure.is_nearly_full)
                .with(Defect::Lag, health.lag >= LAG_MAX)
                .with(Defect::UnheardVoters, health.faults.unheard)
                .with(Defect::LossyLinks, health.links.lossy);
        }
        if seen.leads { self.as_successor(voter, seen.term) } else { voter }
    }

    /// Adds to `voter` what only the leader of `term` knows, and needs for choosing a successor:
    /// the state of the link, how far the voter's log is behind, and whether it is in the preferred
    /// zone.
    fn as_successor(&self, voter: Voter, term: u64) -> Voter {
        let link = self.node.peers.links.find(voter.id);
        let state =
            link.as_ref().map_or(LinkState::Silent, |link| self.log_health.link_state(link, term));
        Voter {
            defects: (voter.defects)
                .with(Defect::FailingLink, state != LinkState::Works)
                .with(Defect::OutsideZone, self.would_leave_zone(voter.id)),
            last_entry: voter.last_entry.max(self.node.matched_entry(voter.id).unwrap_or_default()),
            link: state,
            behind: self.node.behind(voter.id),
            usual_sync: link.map_or(Duration::ZERO, |link| link.times().sync()),
            has_known_options: self.options.of(voter.id).is_some(),
            ..voter
        }
    }

    /// The defects of the voter `id` that all voters learn from its reports: its options do not
    /// allow it to lead, or it is much slower than its peers.
    fn known_defects(&self, id: u64) -> Defects {
        Defects::default()
            .with(Defect::Options, self.options.obstacle(id).is_some())
            .with(Defect::Slow, self.detector.placement_reports().slow_part(id).is_some())
    }

    /// Whether the peer `id` is alive, by the failure detector. Evidence of a crash overrides that.
    fn liveness(&self, id: u64) -> Liveness {
        match self.detector.level(id) {
            _ if self.node.peers.links.has_crashed(id) => Liveness::Crashed,
            Some(Level::Alive) => Liveness::Alive,
            // The peer has not been heard yet, but its first heartbeat is not overdue.
            Some(Level::Unheard) => Liveness::Expected,
            Some(Level::Suspect | Level::Failed) | None => Liveness::Suspected,
        }
    }

    /// Whether the member `id` is in the zone in which this node prefers the leader. `None` if
    /// there is no such zone, or the member is not known yet.
    fn is_in_zone(&self, id: u64) -> Option<bool> {
        if self.preferred_zone.is_empty() {
            return None;
        }
        Some(self.node.peers.membership.borrow().record(id)?.zone == *self.preferred_zone)
    }

    /// Whether leadership would end up outside the preferred zone if the voter `id` got it: the
    /// voter is in another zone, or would pass leadership on. `false` without a preferred zone.
    fn would_leave_zone(&self, id: u64) -> bool {
        self.is_in_zone(id).is_some_and(|is_in_zone| {
            !is_in_zone || !self.detector.placement_reports().would_stay(id, &self.preferred_zone)
        })
    }
}
