//! Tests whether a link loses large messages while small ones pass, as it does with a wrong MTU.
//!
//! Such a link only shows as a connection that falls silent, and the next connection works until it
//! carries a large message. So a test sends one each way, on a connection of its own, and is repeated
//! until one passes. No test runs unless a connection has fallen silent.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{self as world, Instant};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{
    connection::dialer::Dialer,
    link::channel::{RpcChannel, RpcFailure},
    message::{PeerRequest, PeerResponse},
};

/// More than the largest packet, which is a jumbo frame of 9,000 bytes.
const PADDING: [u8; 9 * 1024] = [0; 9 * 1024];

/// The pause between two tests of a link that has failed one.
const PAUSE: Duration = Duration::from_millis(250);

/// A link that has failed its last test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LargeMessageLoss {
    /// When the first test in a row began that it failed.
    pub since: Instant,
    /// How many of the peer's own links are failing, or in doubt because their test has not ended.
    pub failing_links_of_peer: u64,
}

/// The tests of one link.
pub struct LargeMessageTest {
    dialer: Dialer,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_running: bool,
    loss: Option<LargeMessageLoss>,
    /// When the test began that ended the last loss.
    recovered_at: watch::Sender<Option<Instant>>,
}

impl LargeMessageTest {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self { dialer, state: Arc::default() }
    }

    /// `None` unless the last test has failed.
    pub fn loss(&self) -> Option<LargeMessageLoss> {
        self.state.lock().loss
    }

    /// Follows the time at which the link was last seen to carry large messages again after losing
    /// them. A connection that has been silent since before that time has probably lost one.
    pub fn recoveries(&self) -> watch::Receiver<Option<Instant>> {
        self.state.lock().recovered_at.subscribe()
    }

    /// Whether a test is under way, or has to be repeated because it has failed.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.state.lock().is_running
    }

    /// Starts the tests, unless they are running. `control` is the link's channel for small calls.
    pub(crate) fn start(&self, control: RpcChannel) {
        if std::mem::replace(&mut self.state.lock().is_running, true) {
            return;
        }
        let (dialer, state) = (self.dialer.clone(), Arc::downgrade(&self.state));
        world::spawn_critical_job("link-test", async move {
            loop {
                let began = Instant::now();
                let outcome = test(&dialer, &control).await;
                // The link is gone if its member has moved or was removed.
                let Some(state) = state.upgrade() else { return };
                if !state.lock().record(&dialer, began, outcome) {
                    return;
                }
                world::sleep(PAUSE).await;
            }
        });
    }
}

impl State {
    /// Records the outcome of a test; returns whether another one has to follow.
    fn record(&mut self, dialer: &Dialer, began: Instant, outcome: Outcome) -> bool {
        let (peer, address, earlier) = (dialer.expected, &dialer.address, self.loss);
        self.loss = match outcome {
            Outcome::Passed => None,
            Outcome::Inconclusive => earlier,
            Outcome::Lost { failing_links_of_peer } => {
                let since = earlier.map_or(began, |earlier| earlier.since);
                Some(LargeMessageLoss { since, failing_links_of_peer })
            }
        };
        match (earlier, self.loss) {
            (None, Some(_)) => warn!(
                peer,
                address,
                "the link to a member loses large messages while small ones arrive; check its MTU"
            ),
            (Some(_), None) => {
                info!(peer, address, "the link to a member no longer loses large messages");
                self.recovered_at.send_replace(Some(began));
            }
            _unchanged => {}
        }
        self.is_running = self.loss.is_some();
        self.is_running
    }
}

/// The result of one test.
#[derive(Debug, Clone, Copy)]
enum Outcome {
    Passed,
    /// The large message was lost, while small calls got their responses during the test and after it.
    Lost {
        failing_links_of_peer: u64,
    },
    /// Small calls failed as well, so the peer may be down, or the link cut or congested.
    Inconclusive,
}

async fn test(dialer: &Dialer, control: &RpcChannel) -> Outcome {
    let silence = dialer.times.timeouts().silence();
    let small_call =
        async || match control.call_within(&PeerRequest::Echo(Bytes::new()), silence).await {
            Ok(PeerResponse::Echo { failing_links, .. }) => Some(failing_links),
            _no_response => None,
        };
    let large_call = async {
        let channel = RpcChannel::for_first_contact(dialer.clone());
        match channel.call(&PeerRequest::Echo(Bytes::from_static(&PADDING))).await {
            Ok(_echo) => Err(Outcome::Passed),
            Err(RpcFailure::Lost) => Ok(()),
            Err(_not_sent) => Err(Outcome::Inconclusive),
        }
    };
    let meanwhile = async {
        world::sleep(2 * silence).await;
        Ok(small_call().await.is_some())
    };
    match tokio::try_join!(biased; large_call, meanwhile) {
        Ok(((), true)) if let Some(failing_links_of_peer) = small_call().await => {
            Outcome::Lost { failing_links_of_peer }
        }
        Ok(_small_call_failed) => Outcome::Inconclusive,
        Err(outcome) => outcome,
    }
}
