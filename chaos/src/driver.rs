//! The interface for scenarios: the cluster, its clients, and functions that wait for a condition.
//!
//! A scenario is a sequence of steps such as: find the leader, cut it off, wait, heal. Every wait
//! has a limit in simulated time. If the condition is not met by then, the scenario fails with
//! [`Stuck`], which counts as a violation of liveness and ends the run.

pub(crate) mod archive_check;

use std::ops::{Deref, DerefMut};

use crate::{
    checkers::{Rule, Violation},
    cluster::Cluster,
    record::SharedRecord,
    timeline::{EventKind, Role},
    workload::{Errand, ErrandId, ErrandOutcome, Orders},
};

/// A leader and its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Title {
    /// The leader.
    pub leader: u32,
    /// Its term.
    pub term: u64,
}

/// A wait that exceeded its time limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no {what} within {ms} ms")]
pub struct Stuck {
    /// The condition.
    pub what: &'static str,
    /// The time limit in simulated milliseconds.
    pub ms: u64,
}

/// The time limit for a leader or a write while a majority works, in milliseconds.
const PATIENCE_MS: u64 = 30_000;

/// The interface for scenarios; see the module comment.
pub struct Story {
    cluster: Cluster,
    record: SharedRecord,
    orders: Orders,
}

impl Story {
    pub(crate) const fn new(cluster: Cluster, record: SharedRecord, orders: Orders) -> Self {
        Self { cluster, record, orders }
    }

    pub(crate) const fn record(&self) -> &SharedRecord {
        &self.record
    }

    /// Waits for a leader and a first write. Returns the leader.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn begin(&mut self) -> Result<u32, Stuck> {
        self.wait_for_writes(1)?;
        self.wait_for_leader()
    }

    /// Waits for a leader and returns it.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn wait_for_leader(&mut self) -> Result<u32, Stuck> {
        self.wait("leader", PATIENCE_MS, |story| story.leader().is_some())?;
        self.leader().ok_or(Stuck { what: "leader", ms: PATIENCE_MS })
    }

    /// Waits for `count` more acknowledged writes.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn wait_for_writes(&mut self, count: u64) -> Result<(), Stuck> {
        let wanted = self.acknowledged() + count;
        self.wait("acknowledged write", PATIENCE_MS, |story| story.acknowledged() >= wanted)
    }

    /// Waits until all intact members are in the same term and have applied the whole log.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn wait_for_agreement(&mut self) -> Result<(), Stuck> {
        self.wait("agreement of all nodes", PATIENCE_MS, |story| {
            let Some(leader) = story.leader().and_then(|leader| story.state(leader)) else {
                return false;
            };
            story.nodes().filter(|node| story.takes_part(*node)).all(|node| {
                story.state(node).is_some_and(|state| {
                    state.term == leader.term
                        && state.applied == leader.last
                        && matches!(state.role, Role::Leader | Role::Follower | Role::Learner)
                })
            })
        })
    }

    /// Waits until `done` returns true, for at most `ms` milliseconds of simulated time.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn wait(
        &mut self,
        what: &'static str,
        ms: u64,
        mut done: impl FnMut(&Self) -> bool,
    ) -> Result<(), Stuck> {
        for _step in 0..ms {
            if done(self) {
                return Ok(());
            }
            self.cluster.run_ms(1);
            if self.cluster.is_over() {
                break;
            }
        }
        if done(self) { Ok(()) } else { Err(Stuck { what, ms }) }
    }

    /// Waits until a task of the node blocks at the crash point. Returns whether it did within
    /// `ms`.
    pub fn wait_for_trap(&mut self, node: u32, ms: u64) -> bool {
        self.cluster.run_until(ms, |cluster| cluster.sprung(node).is_some())
    }

    /// The number of acknowledged writes.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.record.lock().acknowledged()
    }

    /// The highest revision in any answer.
    #[must_use]
    pub fn newest_revision(&self) -> u64 {
        self.record.lock().newest_revision()
    }

    /// A random node other than `node`.
    pub fn another(&mut self, node: u32) -> u32 {
        let others: Vec<_> = self.nodes().filter(|other| *other != node).collect();
        *self.dice().pick(&others)
    }

    /// A random node.
    pub fn any_node(&mut self) -> u32 {
        let nodes: Vec<_> = self.nodes().collect();
        *self.dice().pick(&nodes)
    }

    /// Waits for a leader and returns it with its term.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn title(&mut self) -> Result<Title, Stuck> {
        let leader = self.wait_for_leader()?;
        let term = self.state(leader).map_or(0, |state| state.term);
        Ok(Title { leader, term })
    }

    /// Demands that the leader and its term are still `title`. `why` describes the event that does
    /// not justify an election.
    pub fn demand_same_title(&self, title: Title, why: &str) {
        let now = self.leader().map(|leader| {
            let term = self.state(leader).map_or(0, |state| state.term);
            Title { leader, term }
        });
        self.demand(now == Some(title), Rule::NeedlessElection, || {
            format!("node {} led in term {}, then {why}; now {now:?}", title.leader, title.term)
        });
    }

    /// Reports a violation unless `holds`. For conditions that are specific to a scenario.
    pub fn demand(&self, holds: bool, rule: Rule, what: impl FnOnce() -> String) {
        if holds || self.cluster.is_over() {
            return;
        }
        let violation = Violation { at_us: self.now_us(), rule, node: None, what: what() };
        let mut record = self.record.lock();
        let kind = EventKind::Violation { what: violation.to_string() };
        record.happened(violation.at_us, None, kind);
        record.violations.push(violation);
    }

    /// Sends a request to the operator. From then on, a transfer or the removal of the leader
    /// counts as the reason of an election. Whether a refused request had an effect is checked by
    /// the scenario.
    pub fn send(&self, errand: Errand) -> ErrandId {
        let to = match errand {
            Errand::Transfer { through, to } => Some((through, to.unwrap_or(through))),
            // A leader that is to be removed transfers its leadership first.
            Errand::RemoveMember { through, id, .. } => self
                .place_of(id)
                .filter(|node| self.leader() == Some(*node))
                .map(|_| (through, through)),
            _ => None,
        };
        if let Some((through, to)) = to {
            let kind = EventKind::LeadershipTransferred { to };
            self.record.lock().happened(self.now_us(), Some(through), kind);
        }
        if let Errand::RemoveMember { through, id, force: true } = errand {
            let kind = EventKind::RemovalForced { id };
            self.record.lock().happened(self.now_us(), Some(through), kind);
        }
        self.orders.send(errand)
    }

    /// Waits for the outcome of a request to the operator.
    ///
    /// # Errors
    /// [`Stuck`] after the time limit.
    pub fn wait_for_errand(&mut self, errand: ErrandId) -> Result<ErrandOutcome, Stuck> {
        let stuck = Stuck { what: "end of the errand", ms: PATIENCE_MS };
        self.wait(stuck.what, stuck.ms, |story| story.orders.outcome(errand).is_some())?;
        self.orders.outcome(errand).ok_or(stuck)
    }

    pub(crate) const fn orders(&self) -> &Orders {
        &self.orders
    }
}

impl Deref for Story {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Story {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}
