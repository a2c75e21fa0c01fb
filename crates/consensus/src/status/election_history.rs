//! Records past elections: who leads, since when, why, and how long each phase took.
//!
//! The winner knows most and reports the election with its heartbeats; until then a node records
//! what it has seen itself. Records are kept in the node's local history and so survive a restart.
//! No decision depends on them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use mainstay_peer::message::{Election, ElectionCause};
use mainstay_world::{EventLog, History};
use parking_lot::Mutex;

/// The stored elections.
const ELECTIONS: EventLog<Election> = EventLog {
    kind: "elections",
    keep: 1_000,
    encode: |event| mainstay_codec::encode(event).ok(),
    decode: |bytes| mainstay_codec::decode(bytes, RECORD_BYTES_MAX).ok(),
};

/// The maximum size of a record in bytes.
const RECORD_BYTES_MAX: usize = 1_000;

/// The number of elections for which a report of the winner is awaited at the same time.
const PENDING_MAX: usize = 8;

/// The campaigns that the winner of a hand-over may need, for example if votes are slow to sync.
const HAND_OVER_TERMS_MAX: u64 = 4;

/// The elections that this node knows of.
#[derive(Clone)]
pub(crate) struct ElectionHistory {
    history: Arc<dyn History>,
    state: Arc<Mutex<ElectionHistoryState>>,
}

#[derive(Default)]
struct ElectionHistoryState {
    /// Elections that are not in the history yet, oldest first, because their winners may still
    /// report.
    pending: VecDeque<PendingElection>,
    /// The newest term in the history.
    stored_term: u64,
    /// The newest election that this node won since its start.
    won: Option<Election>,
    /// Why the leader of a term hands over, until a later leader is known.
    announced: Option<(u64, ElectionCause)>,
    counts: BTreeMap<&'static str, u64>,
}

/// An election that the winner may still report.
struct PendingElection {
    election: Election,
    from_winner: bool,
}

impl PendingElection {
    /// Whether the winner has reported all phases.
    const fn is_final(&self) -> bool {
        self.from_winner && self.election.phases.ready_ms.is_some()
    }
}

impl ElectionHistory {
    /// Opens the elections that are stored in `history`. Later ones are appended to it.
    pub(crate) fn new(history: Arc<dyn History>) -> Self {
        let elections = Self { history, state: Arc::default() };
        let newest = elections.newest(1).pop();
        elections.state.lock().stored_term = newest.map_or(0, |newest| newest.term);
        elections
    }

    /// Up to `limit` elections, newest first: those still in memory, then those from the stored
    /// history.
    pub(crate) fn newest(&self, limit: usize) -> Vec<Election> {
        let mut elections: Vec<Election> =
            self.state.lock().pending.iter().rev().map(|known| known.election.clone()).collect();
        elections.extend(ELECTIONS.newest(self.history.as_ref(), limit));
        elections.truncate(limit);
        elections
    }

    /// The newest election that this node won since its start.
    pub(crate) fn newest_won(&self) -> Option<Election> {
        self.state.lock().won.clone()
    }

    /// Records an election as this node has observed it. A later report of its winner replaces the
    /// record.
    pub(crate) fn seen(&self, election: Election) {
        self.note(election, false);
    }

    /// Records an election as reported by its winner.
    pub(crate) fn reported(&self, election: Election) {
        self.note(election, true);
    }

    /// Records an election that this node has won, so that its heartbeats can report it.
    pub(crate) fn won(&self, election: Election) {
        self.state.lock().won = Some(election.clone());
        self.reported(election);
    }

    /// Records an election for the operator's election history. `from_winner` says whether this is
    /// the winner's own report, which is more detailed than what another node observes. A new
    /// record replaces one of the same term, but an observation never replaces the winner's report.
    ///
    /// Records wait in memory, in term order. The oldest moves to the stored history when its
    /// winner has reported all phases, or when more than [`PENDING_MAX`] are waiting.
    fn note(&self, election: Election, from_winner: bool) {
        let mut state = self.state.lock();
        let term = election.term;
        // Forgets a leadership transfer that was announced in an earlier term: it is over now.
        state.announced.take_if(|(announced_in, _cause)| *announced_in < term);
        // The stored history is append-only and in term order, so this record comes too late.
        if term <= state.stored_term {
            return;
        }
        let new = PendingElection { election, from_winner };
        let position = state.pending.partition_point(|known| known.election.term < term);
        match state.pending.get_mut(position).filter(|known| known.election.term == term) {
            Some(known) if known.from_winner && !from_winner => {}
            Some(known) => *known = new,
            None => state.pending.insert(position, new),
        }
        // Only the oldest record can be stored. A complete newer one waits behind it, because the
        // winners of two elections in quick succession may report in either order.
        while state.pending.len() > PENDING_MAX
            || state.pending.front().is_some_and(PendingElection::is_final)
        {
            self.store_oldest(&mut state);
        }
    }

    /// Writes all elections to the history, complete or not.
    pub(crate) fn flush(&self) {
        let mut state = self.state.lock();
        while !state.pending.is_empty() {
            self.store_oldest(&mut state);
        }
    }

    /// Writes the elections to the history, up to the newest one that its winner has reported.
    /// Called before the node exits; later elections will be observed again after the next start.
    pub(crate) fn flush_reported(&self) {
        let mut state = self.state.lock();
        while state.pending.iter().any(|known| known.from_winner) {
            self.store_oldest(&mut state);
        }
    }

    /// Records the cause that the leader of `term` gave when it announced a leadership transfer.
    pub(crate) fn announce(&self, term: u64, cause: ElectionCause) {
        self.state.lock().announced = Some((term, cause));
    }

    /// The cause of the announced leadership transfer that led to the election in `term`, if there
    /// was one. It counts for a few terms, because the target may need several campaigns.
    pub(crate) fn announced_cause(&self, term: u64) -> Option<ElectionCause> {
        let (announced_in, cause) = self.state.lock().announced?;
        let terms_since = term.saturating_sub(announced_in);
        (1..=HAND_OVER_TERMS_MAX).contains(&terms_since).then_some(cause)
    }

    /// Elections since the start, by cause.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.state.lock().counts.clone()
    }

    /// Moves the oldest election from memory to the stored history, and counts its cause.
    fn store_oldest(&self, state: &mut ElectionHistoryState) {
        let Some(PendingElection { election, .. }) = state.pending.pop_front() else { return };
        assert!(election.term > state.stored_term, "each term is stored once, in order");
        state.stored_term = election.term;
        *state.counts.entry(election.cause.as_str()).or_default() += 1;
        ELECTIONS.append(self.history.as_ref(), &election);
    }
}

#[cfg(test)]
mod tests {
    use mainstay_peer::message::ElectionPhases;
    use mainstay_world::MemoryHistory;

    use super::*;

    fn election(term: u64, cause: ElectionCause, ready_ms: Option<u64>) -> Election {
        let phases = ElectionPhases { ready_ms, ..ElectionPhases::default() };
        Election { wall_ms: 7, term, leader: 1, previous: None, cause, phases }
    }

    fn causes(elections: &ElectionHistory) -> Vec<(u64, &'static str)> {
        elections.newest(9).iter().map(|known| (known.term, known.cause.as_str())).collect()
    }

    #[test]
    fn the_winners_report_replaces_what_the_node_observed() {
        let elections = ElectionHistory::new(Arc::new(MemoryHistory::default()));
        elections.seen(election(2, ElectionCause::Untold, None));
        assert_eq!(causes(&elections), [(2, "untold")]);
        elections.reported(election(2, ElectionCause::Operator, None));
        elections.seen(election(2, ElectionCause::Untold, None));
        assert_eq!(causes(&elections), [(2, "operator")]);
        elections.reported(election(2, ElectionCause::Operator, Some(3)));
        let newest = elections.newest(1).pop().expect("it is known");
        assert_eq!(newest.phases.ready_ms, Some(3));
    }

    #[test]
    fn two_elections_in_quick_succession_are_both_recorded_in_order() {
        let elections = ElectionHistory::new(Arc::new(MemoryHistory::default()));
        elections.seen(election(2, ElectionCause::Untold, None));
        elections.seen(election(3, ElectionCause::Untold, None));
        elections.reported(election(3, ElectionCause::Operator, Some(3)));
        assert_eq!(causes(&elections), [(3, "operator"), (2, "untold")]);
        elections.reported(election(2, ElectionCause::Shutdown, None));
        assert_eq!(causes(&elections), [(3, "operator"), (2, "shutdown")]);
        elections.flush();
        assert_eq!(causes(&elections), [(3, "operator"), (2, "shutdown")]);
        elections.reported(election(2, ElectionCause::Operator, Some(1)));
        assert_eq!(causes(&elections), [(3, "operator"), (2, "shutdown")]);
    }

    #[test]
    fn a_winners_report_survives_an_orderly_shutdown() {
        let history = Arc::new(MemoryHistory::default());
        let elections = ElectionHistory::new(history.clone());
        elections.seen(election(2, ElectionCause::Untold, None));
        elections.won(election(3, ElectionCause::LeaseExpired, Some(3)));
        elections.seen(election(4, ElectionCause::Untold, None));
        elections.flush_reported();
        let again = ElectionHistory::new(history);
        assert_eq!(causes(&again), [(3, "lease_expired"), (2, "untold")]);
    }

    #[test]
    fn the_number_of_elections_that_await_a_report_is_limited() {
        let elections = ElectionHistory::new(Arc::new(MemoryHistory::default()));
        for term in 1..=20 {
            elections.seen(election(term, ElectionCause::Untold, None));
        }
        assert_eq!(elections.counts()["untold"], 20 - PENDING_MAX as u64);
        assert_eq!(elections.newest(30).len(), 20);
    }

    #[test]
    fn a_node_remembers_the_election_that_it_won_after_losing_leadership() {
        let elections = ElectionHistory::new(Arc::new(MemoryHistory::default()));
        elections.won(election(2, ElectionCause::NoLeader, Some(1)));
        elections.seen(election(3, ElectionCause::Untold, None));
        assert_eq!(elections.newest_won().map(|won| won.term), Some(2));
    }

    #[test]
    fn each_term_is_kept_once_and_survives_in_the_history() {
        let history = Arc::new(MemoryHistory::default());
        let elections = ElectionHistory::new(history.clone());
        elections.reported(election(1, ElectionCause::NoLeader, Some(1)));
        elections.reported(election(1, ElectionCause::NoLeader, Some(1)));
        elections.seen(election(2, ElectionCause::Untold, None));
        elections.seen(election(1, ElectionCause::Untold, None));
        elections.flush();
        elections.flush();
        assert_eq!(causes(&elections), [(2, "untold"), (1, "no_leader")]);
        let again = ElectionHistory::new(history);
        again.seen(election(2, ElectionCause::Untold, None));
        again.flush();
        assert_eq!(causes(&again), [(2, "untold"), (1, "no_leader")]);
    }

    #[test]
    fn an_announced_cause_counts_for_the_next_leader_only() {
        let elections = ElectionHistory::new(Arc::new(MemoryHistory::default()));
        elections.announce(4, ElectionCause::Shutdown);
        assert_eq!(elections.announced_cause(5), Some(ElectionCause::Shutdown));
        assert_eq!(elections.announced_cause(6), Some(ElectionCause::Shutdown), "second campaign");
        assert_eq!(elections.announced_cause(9), None);
        elections.seen(election(5, ElectionCause::Untold, None));
        assert_eq!(elections.announced_cause(6), None);
    }

    #[test]
    fn every_cause_has_a_name_in_the_list_of_names() {
        let causes = [
            ElectionCause::NoLeader,
            ElectionCause::Silence { phi: 8.25, threshold: 8.0 },
            ElectionCause::LeaseExpired,
            ElectionCause::Stall { oldest_sync_ms: 400, budget_ms: 300 },
            ElectionCause::StorageFailed,
            ElectionCause::Lag { lag_ms: 500 },
            ElectionCause::NoQuorum { quorum_age_ms: 700 },
            ElectionCause::Operator,
            ElectionCause::Shutdown,
            ElectionCause::Untold,
            ElectionCause::DiskFull,
            ElectionCause::Unheard { voters: 1 },
            ElectionCause::SlowDisk,
            ElectionCause::SlowLinks,
            ElectionCause::PreferredZone,
            ElectionCause::Damaged,
            ElectionCause::Options,
            ElectionCause::Crash,
        ];
        assert_eq!(causes.map(|cause| cause.as_str()), ElectionCause::WORDS);
        assert_eq!(
            causes[1].to_string(),
            "the leader was silent (suspicion level phi 8.2, threshold 8.0)"
        );
    }
}
