//! Records which members have confirmed this leader, and by the response to which message.
//!
//! A linearizable read needs a quorum that still followed this leader after the read began
//! (Ongaro's thesis, section 6.4, step 3). openraft counts acknowledgements by log position: if
//! nothing was written meanwhile, the late response to an old append also counts for a recent one,
//! so a leader that was paused may take an old response for a fresh one. Here every message gets a
//! number before it is sent, and its response counts for that number alone.
//!
//! It does not know the log and does not decide who leads.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

use crate::membership::quorum::has_quorum;

/// The confirmations of this leader in its present term.
#[derive(Debug, Default)]
pub struct ReadAcks(watch::Sender<ReadAckState>);

#[derive(Debug, Default)]
struct ReadAckState {
    /// The number drawn last.
    last: u64,
    /// The term of the responses.
    term: u64,
    /// By member, the highest number that it acknowledged. Invariant: none is above `last`, since
    /// it would confirm reads that have not begun.
    acknowledged: BTreeMap<u64, u64>,
}

impl ReadAcks {
    /// A number above all that were drawn before.
    pub fn next_number(&self) -> u64 {
        let mut drawn = 0;
        // No reader waits for a number to be drawn.
        self.0.send_if_modified(|state| {
            state.last += 1;
            drawn = state.last;
            false
        });
        drawn
    }

    /// Notes that `member` responded as a follower of this leader in `term` to what was sent under
    /// `number`.
    pub fn acknowledged(&self, member: u64, term: u64, number: u64) {
        self.0.send_if_modified(|state| state.note(member, term, number));
    }

    /// Returns when a quorum of each of `voters`, this leader included, has responded in `term` to
    /// a message sent after `number` was drawn. That may never happen: the caller sets a deadline.
    pub async fn quorum_since(&self, number: u64, term: u64, own: u64, voters: &[BTreeSet<u64>]) {
        let mut state = self.0.subscribe();
        let proved = |state: &ReadAckState| state.prove(number, term, own, voters);
        // The wait fails only if the sender is dropped, and `self` owns the sender.
        let _proof = state.wait_for(proved).await;
    }
}

impl ReadAckState {
    /// Records a response; returns whether it changed the state.
    fn note(&mut self, member: u64, term: u64, number: u64) -> bool {
        assert!(number <= self.last, "message {number} is acknowledged before it was sent");
        if term < self.term {
            return false;
        }
        if term > self.term {
            self.term = term;
            self.acknowledged.clear();
        }
        let highest = self.acknowledged.entry(member).or_default();
        let is_new = number > *highest;
        *highest = number.max(*highest);
        is_new
    }

    fn prove(&self, number: u64, term: u64, own: u64, voters: &[BTreeSet<u64>]) -> bool {
        has_quorum(voters, |member| {
            member == own
                || (self.term == term
                    && self.acknowledged.get(&member).is_some_and(|at| *at > number))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering},
        },
        task::{Context, Wake, Waker},
    };

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    fn sets(sets: &[&[u64]]) -> Vec<BTreeSet<u64>> {
        sets.iter().map(|set| set.iter().copied().collect()).collect()
    }

    fn proved(acks: &ReadAcks, number: u64, term: u64, voters: &[&[u64]]) -> bool {
        acks.0.borrow().prove(number, term, 1, &sets(voters))
    }

    #[test]
    fn a_response_to_an_earlier_message_confirms_nothing() {
        let acks = ReadAcks::default();
        let early = acks.next_number();
        let round = acks.next_number();
        let late = acks.next_number();
        acks.acknowledged(2, 7, early);
        assert!(!proved(&acks, round, 7, &[&[1, 2, 3]]));
        acks.acknowledged(2, 7, late);
        assert!(proved(&acks, round, 7, &[&[1, 2, 3]]));
        assert!(!proved(&acks, round, 7, &[&[1, 2, 3, 4, 5]]));
        // A late response to an older message does not undo a newer confirmation.
        acks.acknowledged(2, 7, early);
        assert!(proved(&acks, round, 7, &[&[1, 2, 3]]));
    }

    #[test]
    fn responses_of_another_term_confirm_nothing() {
        let acks = ReadAcks::default();
        let round = acks.next_number();
        acks.acknowledged(2, 8, acks.next_number());
        assert!(!proved(&acks, round, 7, &[&[1, 2, 3]]));
        acks.acknowledged(3, 7, acks.next_number());
        assert!(!proved(&acks, round, 7, &[&[1, 2, 3]]));
        assert!(proved(&acks, round, 8, &[&[1, 2, 3]]));
    }

    #[test]
    fn a_joint_configuration_needs_both_quorums_and_a_single_voter_none() {
        let acks = ReadAcks::default();
        let round = acks.next_number();
        acks.acknowledged(2, 1, acks.next_number());
        assert!(!proved(&acks, round, 1, &[&[1, 2, 3], &[3, 4, 5]]));
        acks.acknowledged(3, 1, acks.next_number());
        acks.acknowledged(4, 1, acks.next_number());
        assert!(proved(&acks, round, 1, &[&[1, 2, 3], &[3, 4, 5]]));
        assert!(proved(&acks, acks.next_number(), 1, &[&[1]]));
    }

    #[test]
    fn the_response_that_completes_a_quorum_wakes_the_waiting_reader() {
        let acks = ReadAcks::default();
        let round = acks.next_number();
        let voters = sets(&[&[1, 2, 3]]);
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        let mut waiting = pin!(acks.quorum_since(round, 3, 1, &voters));
        assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        acks.acknowledged(3, 3, acks.next_number());
        assert!(woken.0.load(Ordering::Relaxed));
        assert!(waiting.poll(&mut Context::from_waker(&waker)).is_ready());
    }
}
