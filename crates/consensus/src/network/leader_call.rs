//! A call to the leader that ends soon after that node is deposed.
//!
//! A leader that is cut off responds to nothing while its connection stays open, so its callers
//! would wait until the deadline although another node has long been leading. The call does not end
//! at once, because a leader that handed over gracefully still reports the outcome.

use std::{future::Future, pin::pin, time::Duration};

use mainstay_peer::{link::channel::RpcFailure, message::PeerResponse};
use mainstay_world as world;
use tokio::sync::watch;

use crate::status::known_leader::KnownLeader;

/// A leader that was called.
pub(crate) struct CalledLeader {
    /// The node.
    pub(crate) node: u64,
    /// The known leadership when the node was chosen.
    pub(crate) seen: KnownLeader,
    /// Reports that the node was deposed.
    pub(crate) leadership: watch::Receiver<KnownLeader>,
}

impl CalledLeader {
    /// Waits for the response to `call`. If the called leader is deposed meanwhile, `when_deposed`
    /// runs, and the response gets another `deposed_grace`. After that the call fails as lost,
    /// which means that its outcome is unknown.
    pub(crate) async fn response(
        self,
        call: impl Future<Output = Result<PeerResponse, RpcFailure>>,
        deposed_grace: Duration,
        when_deposed: impl FnOnce(),
    ) -> Result<PeerResponse, RpcFailure> {
        let Self { node, seen, mut leadership } = self;
        let mut call = pin!(call);
        // An error means that the node is stopping; callers learn that elsewhere.
        let deposed = async { drop(leadership.wait_for(|now| now.is_deposed(node, seen)).await) };
        tokio::select! {
            biased;
            response = &mut call => return response,
            () = deposed => when_deposed(),
        }
        world::timeout(deposed_grace, call).await.unwrap_or(Err(RpcFailure::Lost))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        assert_matches,
        future::{pending, ready},
    };

    use super::*;

    const DEPOSED_GRACE: Duration = Duration::from_millis(300);

    fn led_by(leader: u64, term: u64) -> KnownLeader {
        KnownLeader { term, leader: Some(leader), ..KnownLeader::default() }
    }

    fn called(leadership: &watch::Sender<KnownLeader>) -> CalledLeader {
        let seen = *leadership.borrow();
        CalledLeader { node: 1, seen, leadership: leadership.subscribe() }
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
        let response =
            called.response(pending(), DEPOSED_GRACE, || noticed = Some(began.elapsed()));
        let (response, ()) = tokio::join!(response, election);
        assert_eq!(response.expect_err("nobody answered"), RpcFailure::Lost);
        assert_eq!(noticed, Some(Duration::from_secs(1)), "its place is free at once");
        assert_eq!(began.elapsed(), Duration::from_secs(1) + DEPOSED_GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_handed_over_still_reports_the_outcome_of_a_call() {
        let leadership = watch::Sender::new(led_by(1, 4));
        let called = called(&leadership);
        leadership.send_replace(led_by(2, 5));
        let late = async {
            world::sleep(DEPOSED_GRACE / 2).await;
            Ok(PeerResponse::ReadIndex(Some(7)))
        };
        let response = called.response(late, DEPOSED_GRACE, || ()).await;
        assert_matches!(response, Ok(PeerResponse::ReadIndex(Some(7))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_to_a_leader_that_stays_is_awaited() {
        let leadership = watch::Sender::new(led_by(1, 4));
        let called = called(&leadership);
        let response = ready(Err(RpcFailure::Timeout));
        let response =
            called.response(response, DEPOSED_GRACE, || panic!("it was not deposed")).await;
        assert_eq!(response.expect_err("late"), RpcFailure::Timeout);
    }
}
