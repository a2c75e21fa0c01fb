//! What each node knows: the truth about itself, and about the nodes whose heartbeats it gets.

use std::time::Duration;

use mainstay_leadership::{
    Defect, Defects, ElectionCause, Facts, Following, LastEntry, Leading, LinkState, Liveness,
    Role, Times, Voter,
};

use crate::{
    Bug,
    cluster::{Cluster, NOBODY},
    faults::Trouble,
};

pub(crate) const TIMES: Times = Times {
    lease: Duration::from_millis(300),
    candidacy: Duration::from_millis(150),
    rank_delay: Duration::from_millis(50),
    leader_progress: Duration::from_millis(600),
    noticing: Duration::from_millis(400),
};

const STALL: ElectionCause = ElectionCause::Stall { oldest_sync_ms: 300, budget_ms: 300 };

impl Cluster {
    pub(crate) fn facts(&self, node: usize, bug: Option<Bug>) -> Facts {
        let leader = Some(self.nodes[node].leader).filter(|leader| *leader != NOBODY);
        let others = self.all().filter(|other| *other != node);
        Facts {
            term: self.nodes[node].term,
            leader: leader.map(|leader| leader as u64),
            is_leader_in_zone: leader.map(|leader| !self.is_outside_zone(leader)),
            role: if self.leads(node) {
                self.leading(node, bug)
            } else {
                self.following(node, leader)
            },
            own: self.voter(node, node, bug),
            others: others.map(|other| self.voter(node, other, bug)).collect(),
            times: TIMES,
        }
    }

    fn leading(&self, node: usize, bug: Option<Bug>) -> Role {
        let has = |trouble| self.faults.has(node, trouble);
        let lost_at = self.nodes[node].lost_contact_at;
        let has_no_quorum = lost_at.is_some_and(|at| self.now >= at + TIMES.leader_progress);
        let faults = [
            (has(Trouble::Damaged), ElectionCause::Damaged),
            (has(Trouble::Stalled) && bug != Some(Bug::KeepsTitle), STALL),
            (has(Trouble::Lagging), ElectionCause::Lag { lag_ms: 200 }),
            (has_no_quorum, ElectionCause::NoQuorum { quorum_age_ms: 600 }),
            (has(Trouble::Slow), ElectionCause::SlowDisk),
        ];
        let is_after_fault = self.nodes[node].has_taken_over_from_fault;
        Role::Leader(Leading {
            elected_for: if is_after_fault { STALL } else { ElectionCause::Crash },
            faults: faults
                .into_iter()
                .filter_map(|(applies, cause)| applies.then_some(cause))
                .collect(),
            voter_sets: vec![self.all().map(|voter| voter as u64).collect()],
            // The worst case: the link was not seen to lose packets before it fell silent.
            silent_lossy_links: 0,
            is_transferring: false,
        })
    }

    fn link(&self, leader: usize, node: usize, bug: Option<Bug>) -> LinkState {
        let failing_links = |node| {
            let fails = |other: &usize| {
                self.faults.connects(node, *other) && !self.faults.carries_log(node, *other)
            };
            self.all().filter(fails).count() as u64
        };
        if !self.faults.connects(leader, node) {
            LinkState::Silent
        } else if self.faults.carries_log(leader, node) || bug == Some(Bug::TrustsHeartbeats) {
            LinkState::Works
        } else {
            let (links_of_leader, links_of_voter) = (failing_links(leader), failing_links(node));
            LinkState::LosesLarge { time: TIMES.leader_progress, links_of_leader, links_of_voter }
        }
    }

    fn following(&self, node: usize, leader: Option<usize>) -> Role {
        let heard = leader.filter(|leader| self.faults.connects(node, *leader));
        Role::Follower(Following {
            is_candidate: false,
            leader: leader.map_or(Liveness::Suspected, |leader| self.liveness(node, leader)),
            // While there is contact, the next append always comes in time.
            last_append: Some(
                self.nodes[node].lost_contact_at.unwrap_or(self.now + Duration::from_secs(9)),
            ),
            denied_at: heard.filter(|leader| !self.leads(*leader)).map(|_leader| Duration::MAX),
            voted_for: None,
        })
    }

    fn liveness(&self, observer: usize, node: usize) -> Liveness {
        if self.faults.connects(observer, node) {
            Liveness::Alive
        } else if self.faults.shows_crash(observer, node) {
            Liveness::Crashed
        } else {
            Liveness::Suspected
        }
    }

    /// The voter `node`, as far as `observer` knows it.
    fn voter(&self, observer: usize, node: usize, bug: Option<Bug>) -> Voter {
        let (has, is_own) = (|trouble| self.faults.has(node, trouble), node == observer);
        let hides_disk = !is_own && bug == Some(Bug::HidesFullDisks);
        let hides_options = !is_own
            && bug == Some(Bug::IgnoresPriorities)
            && self.faults.has(observer, Trouble::Full);
        let defects = Defects::default()
            .with(Defect::Damaged, is_own && has(Trouble::Damaged))
            .with(Defect::NoReport, !self.faults.connects(observer, node))
            .with(Defect::StalledDisk, has(Trouble::Stalled))
            .with(Defect::FailingLink, !self.faults.carries_log(observer, node))
            .with(Defect::Lag, has(Trouble::Lagging))
            .with(Defect::FullDisk, has(Trouble::Full) && !hides_disk)
            .with(Defect::Options, has(Trouble::WrongOptions) && !hides_options)
            .with(Defect::UnheardVoters, self.unheard(node))
            .with(
                Defect::LossyLinks,
                if bug == Some(Bug::TrustsOneSample) { 0 } else { self.lossy(node) },
            )
            .with(Defect::Slow, has(Trouble::Slow))
            .with(Defect::OutsideZone, self.is_outside_zone(node));
        Voter {
            liveness: self.liveness(observer, node),
            last_entry: LastEntry { term: self.nodes[node].log_term, index: 0 },
            link: self.link(observer, node, bug),
            has_known_options: true,
            has_seen_crash: self.nodes[node].has_ended_lease,
            ..Voter::new(node as u64, defects)
        }
    }

    fn unheard(&self, node: usize) -> u64 {
        self.all().filter(|other| !self.faults.connects(node, *other)).count() as u64
    }

    fn lossy(&self, node: usize) -> u64 {
        let others =
            self.all().filter(|other| *other != node && self.faults.connects(node, *other));
        others
            .filter(|other| self.faults.loses_packets(node) || self.faults.loses_packets(*other))
            .count() as u64
    }

    fn is_outside_zone(&self, node: usize) -> bool {
        let is_preferred = |node| self.faults.has(node, Trouble::Preferred);
        self.all().any(is_preferred) && !is_preferred(node)
    }
}
