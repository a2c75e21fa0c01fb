//! Ends the streams of clients that require a leader (`hasleader`) when this node has lost it.
//!
//! The client then continues on another node, instead of waiting at one that is cut off. An election
//! does not end a stream.

use std::{sync::Arc, time::Duration};

use mainstay_world::Instant;

use crate::{
    error,
    grpc::shutdown::{ResponseStream, until},
    state::ApiState,
};

/// The interval of checks for a leader, and the number of failed ones in a row that end a stream.
const LEADER_CHECK: Duration = Duration::from_millis(300);
const LEADERLESS_CHECKS_MAX: u32 = 3;

/// How long a check waits for an election that is under way.
const ELECTION_MAX: Duration = Duration::from_secs(30);

/// Ends `responses` with the error "no leader" once there is none, if the client `requires_leader`.
pub(crate) fn until_leaderless<T: 'static>(
    responses: ResponseStream<T>,
    api: &Arc<ApiState>,
    requires_leader: bool,
) -> ResponseStream<T> {
    if !requires_leader {
        return responses;
    }
    let api = Arc::clone(api);
    until(responses, async move {
        let mut leaderless = 0;
        while leaderless < LEADERLESS_CHECKS_MAX {
            mainstay_world::sleep(LEADER_CHECK).await;
            let has_leader = api.require_leader(Instant::now() + ELECTION_MAX).await.is_ok();
            leaderless = if has_leader { 0 } else { leaderless + 1 };
        }
        error::no_leader()
    })
}
