//! A call to the leader that ends soon after that node is deposed.
//!
//! A leader that is cut off answers nothing while its connection stays open, so its callers would
//! wait until the deadline although another node has long been leading. The call does not end at
//! once, because a leader that handed over gracefully still reports the outcome.

use std::{future::Future, pin::pin, time::Duration};

use mainstay_world as world;
use tokio::sync::watch;

use crate::{
    leader::{Leadership, deposed},
    peer::{channel::CallError, message::Answer},
};

/// A leader that was called.
pub(crate) struct Called {
    /// The node.
    pub(crate) node: u64,
    /// The known leadership when the node was chosen.
    pub(crate) seen: Leadership,
    /// Reports that the node was deposed.
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl Called {
    /// Awaits the answer to `call`. Once the node is deposed, `when_deposed` runs, and the answer
    /// is awaited for at most `last_word`; without one the outcome is unknown, as after a lost
    /// connection.
    pub(crate) async fn answer(
        self,
        call: impl Future<Output = Result<Answer, CallError>>,
        last_word: Duration,
        when_deposed: impl FnOnce(),
    ) -> Result<Answer, CallError> {
        let mut call = pin!(call);
        tokio::select! {
            biased;
            answer = &mut call => return answer,
            () = deposed(self.leadership, self.node, self.seen) => when_deposed(),
        }
        world::timeout(last_word, call).await.unwrap_or(Err(CallError::Lost))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LAST_WORD: Duration = Duration::from_millis(300);

    fn led_by(leader: u64, term: u64) -> Leadership {
        Leadership { term, leader: Some(leader), ..Leadership::UNKNOWN }
    }

    fn called(leadership: &watch::Sender<Leadership>) -> Called {
        let seen = *leadership.borrow();
        Called { node: 1, seen, leadership: leadership.subscribe() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_to_a_silent_leader_ends_soon_after_another_node_leads() {
        let leadership = watch::Sender::new(led_by(1, 4));
        let began = world::Instant::now();
        let called = called(&leadership);
        let mut noticed = None;
        let election = async {
            world::sleep(Duration::from_secs(1)).await;
            leadership.send_replace(led_by(2, 5));
        };
        let answer = called.answer(pending(), LAST_WORD, || noticed = Some(began.elapsed()));
        let (answer, ()) = tokio::join!(answer, election);
        assert_eq!(answer.expect_err("nobody answered"), CallError::Lost);
        assert_eq!(noticed, Some(Duration::from_secs(1)), "its place is free at once");
        assert_eq!(began.elapsed(), Duration::from_secs(1) + LAST_WORD);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_handed_over_still_reports_the_outcome_of_a_call() {
        let leadership = watch::Sender::new(led_by(1, 4));
        let called = called(&leadership);
        leadership.send_replace(led_by(2, 5));
        let late = async {
            world::sleep(LAST_WORD / 2).await;
            Ok(Answer::ReadIndex(Some(7)))
        };
        let answer = called.answer(late, LAST_WORD, || ()).await;
        assert!(matches!(answer, Ok(Answer::ReadIndex(Some(7)))), "{answer:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_to_a_leader_that_stays_is_awaited() {
        let leadership = watch::Sender::new(led_by(1, 4));
        let called = called(&leadership);
        let answer = ready(Err(CallError::Timeout));
        let answer = called.answer(answer, LAST_WORD, || panic!("it was not deposed")).await;
        assert_eq!(answer.expect_err("late"), CallError::Timeout);
    }
}
