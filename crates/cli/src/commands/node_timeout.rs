//! How long a command that asks several nodes waits for each of them.
//!
//! Such a command must not wait its whole timeout for a node that is dead, nor take a node that is far
//! away for dead. So it asks with a short timeout first. If a node has missed that, and what was
//! measured shows that the network is slow, it asks once more with a longer one.

use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use mainstay_client::{CallError, Client, ClientOptions};
use mainstay_world::Instant;

/// The timeout for one node on a fast network.
pub(crate) const NODE_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The options for a call to one node, where a call on a new connection is expected to take
/// `expected`. No timeout exceeds that of the command.
pub(crate) fn options(of: &ClientOptions, floor: Duration, expected: Duration) -> ClientOptions {
    let enough = expected.saturating_mul(2);
    let timeout = floor.max(enough).min(of.timeout);
    ClientOptions {
        timeout,
        attempt_timeout: of.attempt_timeout.max(timeout),
        connect_timeout: of.connect_timeout.max(enough),
        ..of.clone()
    }
}

/// Whether a node that has missed `floor` gets noticeably longer if a call takes `expected`.
pub(crate) fn is_worth_retrying(floor: Duration, expected: Duration) -> bool {
    expected > floor / 2
}

/// How long the fastest endpoint takes to respond on a new connection; `None` if none responds.
pub(crate) async fn fastest_response(client: &Client) -> Option<Duration> {
    let began = Instant::now();
    let nodes = each_endpoint(client, client.options().timeout, NODE_TIMEOUT_MIN / 2);
    let calls = nodes.map(|node| Box::pin(async move { node.live().await }));
    select_ok(calls).await.ok().map(|_first| began.elapsed())
}

/// Makes `call` at all endpoints at once. Returns the responses, each with a client of its node.
pub(crate) async fn ask_each_endpoint<T>(
    client: &Client,
    call: impl AsyncFn(&Client) -> Result<T, CallError>,
) -> Vec<(Client, T)> {
    let ask_all = async |expected| {
        let began = Instant::now();
        let ask = async |node: Client| {
            let response = call(&node).await.ok()?;
            Some(((node, response), began.elapsed()))
        };
        let responses = join_all(each_endpoint(client, NODE_TIMEOUT_MIN, expected).map(ask)).await;
        responses.into_iter().flatten().unzip::<_, _, Vec<_>, Vec<_>>()
    };
    let (responses, times) = ask_all(Duration::ZERO).await;
    if responses.len() == client.options().endpoints.len() {
        return responses;
    }
    let expected = match times.into_iter().max() {
        Some(slowest) => slowest,
        None => fastest_response(client).await.unwrap_or_default(),
    };
    // These clients connect only once, so that timeout is the first to be missed.
    if is_worth_retrying(2 * client.options().connect_timeout, expected) {
        return ask_all(expected).await.0;
    }
    responses
}

/// A client for each endpoint, which gives up as soon as it cannot connect.
fn each_endpoint(
    client: &Client,
    floor: Duration,
    expected: Duration,
) -> impl Iterator<Item = Client> {
    client.options().endpoints.iter().map(move |endpoint| {
        client.with_options(ClientOptions {
            endpoints: vec![endpoint.clone()],
            discover: false,
            unreachable_patience: Duration::ZERO,
            ..options(client.options(), floor, expected)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_stay_on_a_fast_network_and_grow_on_a_slow_one_up_to_that_of_the_command() {
        let of_command = ClientOptions::new(Vec::new());
        let timeouts_ms = |expected_ms| {
            let it = options(&of_command, NODE_TIMEOUT_MIN, Duration::from_millis(expected_ms));
            [it.timeout, it.attempt_timeout, it.connect_timeout].map(|time| time.as_millis())
        };
        assert_eq!(timeouts_ms(20), [2_000, 2_000, 500]);
        assert_eq!(timeouts_ms(1_600), [3_200; 3]);
        assert_eq!(timeouts_ms(4_000)[0], 5_000);
    }
}
