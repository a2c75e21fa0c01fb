//! Reports changes of the leader, with the reason of the election.
//!
//! After a failure some nodes learn the new leader later than others, so the response with the
//! highest term counts. The loss of a leader is reported only if no new leader is elected within a
//! short time.

use std::time::Duration;

use mainstay_client::{Cluster, Election, ElectionCause};
use mainstay_world::Instant;

use crate::commands::dev::local_cluster::node_process::{NodeProcess, needs_user};

/// How often the nodes are polled.
pub(super) const POLL: Duration = Duration::from_millis(100);
/// How long a cluster may be without a leader before that is reported.
const LEADERLESS_MAX: Duration = Duration::from_secs(2);

/// How many of the last elections are searched for the reason: more than one, since further
/// elections may have followed.
const ELECTIONS: u32 = 3;

/// The state that was reported last.
#[derive(Debug)]
pub(super) struct LeaderMonitor {
    reported: Option<Leader>,
    leaderless_since: Option<Instant>,
    leaderless_was_reported: bool,
}

/// A leader and its term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) term: u64,
    pub(super) name: String,
}

impl LeaderMonitor {
    /// Starts with `reported` as the leader that was already reported, by the welcome text.
    pub(super) const fn new(reported: Option<Leader>) -> Self {
        Self { reported, leaderless_since: None, leaderless_was_reported: false }
    }

    /// Polls the running nodes. Returns the text to report, if something changed.
    pub(super) async fn poll(&mut self, nodes: &[NodeProcess]) -> Option<String> {
        let mut newest: Option<Leader> = None;
        for node in nodes.iter().filter(|node| node.is_running()) {
            let response = match node.client.cluster().await {
                Ok(response) => response,
                // Authentication was enabled, so the leader cannot be queried: report nothing.
                Err(error) if needs_user(&error) => return None,
                Err(_silent) => continue,
            };
            let leader = leader_of(&response.value);
            if leader.as_ref().map(|leader| leader.term) > newest.as_ref().map(|leader| leader.term)
            {
                newest = leader;
            }
        }
        let term = newest.as_ref().map(|leader| leader.term);
        let news = self.report_change(newest, Instant::now())?;
        let why = match term {
            Some(term) => why(nodes, term).await,
            None => None,
        };
        Some(why.map_or_else(|| news.clone(), |why| format!("{news}: {why}")))
    }

    fn report_change(&mut self, newest: Option<Leader>, now: Instant) -> Option<String> {
        let Some(leader) = newest else {
            let since = *self.leaderless_since.get_or_insert(now);
            let is_news = now.since(since) > LEADERLESS_MAX && !self.leaderless_was_reported;
            self.leaderless_was_reported |= is_news;
            return is_news.then(|| {
                "there is no leader: writes wait until more than half of the nodes run".to_owned()
            });
        };
        self.leaderless_since = None;
        let was_leaderless = std::mem::take(&mut self.leaderless_was_reported);
        let Leader { term, name } = &leader;
        let text = match &self.reported {
            Some(reported) if *reported == leader && !was_leaderless => None,
            None => Some(format!("{name} leads, in term {term}")),
            Some(reported) if reported.name == *name => {
                Some(format!("{name} leads again, in term {term}"))
            }
            Some(reported) => {
                Some(format!("{name} leads now, in term {term}; it was {}", reported.name))
            }
        };
        self.reported = Some(leader);
        text
    }
}

/// Why the leader of `term` was elected. The leader itself knows the reason first.
async fn why(nodes: &[NodeProcess], term: u64) -> Option<String> {
    for node in nodes.iter().filter(|node| node.is_running()) {
        let Ok(response) = node.client.failure_detector(ELECTIONS).await else { continue };
        let reported = |election: &&Election| {
            election.term == term && election.cause() != ElectionCause::Untold
        };
        if let Some(election) = response.value.elections.iter().find(reported) {
            return Some(election.why.clone());
        }
    }
    None
}

pub(super) fn leader_of(cluster: &Cluster) -> Option<Leader> {
    let id = cluster.leader?;
    let member = cluster.members.iter().find(|member| member.id == id)?;
    Some(Leader { term: cluster.term, name: member.name.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64, name: &str) -> Option<Leader> {
        Some(Leader { term, name: name.to_owned() })
    }

    #[test]
    fn only_changes_are_reported() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut monitor = LeaderMonitor::new(leader(1, "n1"));
        assert_eq!(monitor.report_change(leader(1, "n1"), at(0)), None);
        assert_eq!(monitor.report_change(leader(1, "n1"), at(100)), None);
        let reported = monitor.report_change(leader(2, "n2"), at(200));
        assert_eq!(reported.as_deref(), Some("n2 leads now, in term 2; it was n1"));
        let reported = monitor.report_change(leader(3, "n2"), at(300));
        assert_eq!(reported.as_deref(), Some("n2 leads again, in term 3"));
    }

    #[test]
    fn the_successor_of_a_leader_that_dies_before_the_first_poll_is_reported() {
        let mut monitor = LeaderMonitor::new(leader(1, "n1"));
        let reported = monitor.report_change(leader(2, "n3"), Instant::now());
        assert_eq!(reported.as_deref(), Some("n3 leads now, in term 2; it was n1"));
    }

    #[test]
    fn a_missing_leader_is_reported_once_and_only_after_a_delay() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut monitor = LeaderMonitor::new(None);
        assert_eq!(
            monitor.report_change(leader(1, "n1"), at(0)).as_deref(),
            Some("n1 leads, in term 1")
        );
        assert_eq!(monitor.report_change(None, at(100)), None);
        assert_eq!(monitor.report_change(None, at(2_000)), None);
        assert!(monitor.report_change(None, at(2_200)).is_some());
        assert_eq!(monitor.report_change(None, at(9_000)), None);
        let reported = monitor.report_change(leader(1, "n1"), at(9_100));
        assert_eq!(reported.as_deref(), Some("n1 leads again, in term 1"));
    }
}
