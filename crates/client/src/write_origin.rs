//! The origins of writes: the numbers of a session with those still in flight, and idempotency keys.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use mainstay_kv_types::Origin;
use mainstay_world::random_bytes;
use parking_lot::Mutex;

/// How far one of the client's own sessions may be ahead of its lowest awaited number; the cluster
/// keeps 1,024 outcomes for each session.
const WINDOW: u64 = 1_000;

/// The id of a session and the state of its numbering, shared by clones.
#[derive(Debug, Clone)]
pub(crate) struct SessionSequencer {
    pub(crate) session: u64,
    numbers: Arc<Mutex<SequenceState>>,
}

impl SessionSequencer {
    pub(crate) fn new(session: u64) -> Self {
        Self { session, numbers: Arc::default() }
    }

    /// The next number.
    pub(crate) fn take(&self) -> InFlightSequenceGuard {
        let mut numbers = self.numbers.lock();
        numbers.take(self)
    }

    /// The next number, unless it is `window` or more above the lowest awaited one.
    fn take_within(&self, window: u64) -> Option<InFlightSequenceGuard> {
        let mut numbers = self.numbers.lock();
        let lowest = numbers.awaited.first().copied().unwrap_or(numbers.last + 1);
        (numbers.last + 1 - lowest < window).then(|| numbers.take(self))
    }
}

/// The sessions that a client opens by itself: one more whenever all have too many writes in
/// flight.
#[derive(Debug, Default)]
pub(crate) struct OwnSessions {
    sequencers: Mutex<Vec<SessionSequencer>>,
    /// Held while one is opened.
    pub(crate) opening: tokio::sync::Mutex<()>,
}

impl OwnSessions {
    /// The next number of the first session that has room.
    pub(crate) fn take(&self) -> Option<InFlightSequenceGuard> {
        self.sequencers.lock().iter().find_map(|sequencer| sequencer.take_within(WINDOW))
    }

    pub(crate) fn len(&self) -> usize {
        self.sequencers.lock().len()
    }

    /// Adds a new session, and returns its first number.
    pub(crate) fn add(&self, sequencer: SessionSequencer) -> InFlightSequenceGuard {
        let first = sequencer.take();
        self.sequencers.lock().push(sequencer);
        first
    }

    /// Discards the ended session of `number`, and those after it, which are used even less.
    pub(crate) fn forget(&self, number: &InFlightSequenceGuard) {
        let mut sequencers = self.sequencers.lock();
        if let Some(at) = sequencers.iter().position(|it| it.session == number.sequencer.session) {
            sequencers.truncate(at);
        }
    }
}

/// The last number issued, and the numbers in flight.
#[derive(Debug, Default)]
struct SequenceState {
    last: u64,
    awaited: BTreeSet<u64>,
}

impl SequenceState {
    fn take(&mut self, sequencer: &SessionSequencer) -> InFlightSequenceGuard {
        self.last += 1;
        self.awaited.insert(self.last);
        InFlightSequenceGuard { sequencer: sequencer.clone(), number: self.last }
    }
}

/// A number that counts as in flight until this is dropped, whatever the result of the call.
pub(crate) struct InFlightSequenceGuard {
    sequencer: SessionSequencer,
    number: u64,
}

impl InFlightSequenceGuard {
    pub(crate) fn origin(&self) -> Origin {
        let session = self.sequencer.session;
        let lowest_awaited = self.sequencer.numbers.lock().awaited.first().copied();
        let lowest_awaited = lowest_awaited.unwrap_or(self.number);
        Origin::Session { session, number: self.number, lowest_awaited }
    }
}

impl Drop for InFlightSequenceGuard {
    fn drop(&mut self) {
        self.sequencer.numbers.lock().awaited.remove(&self.number);
    }
}

/// A new idempotency key with 128 random bits. It makes a write retryable without a session, for as
/// long as the cluster keeps such keys.
#[must_use]
pub fn fresh_key() -> Origin {
    let mut random = [0; 16];
    random_bytes(&mut random);
    Origin::Key(Bytes::from(format!("{:032x}", u128::from_le_bytes(random))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequencer() -> SessionSequencer {
        SessionSequencer { session: 12, numbers: Arc::default() }
    }

    #[test]
    fn a_number_is_awaited_until_its_call_ends() {
        let sequencer = sequencer();
        let origin =
            |number, lowest_awaited| Origin::Session { session: 12, number, lowest_awaited };
        let first = sequencer.take();
        let second = sequencer.take();
        assert_eq!(first.origin(), origin(1, 1));
        assert_eq!(second.origin(), origin(2, 1));
        drop(first);
        assert_eq!(sequencer.take().origin(), origin(3, 2));
        drop(second);
        assert_eq!(sequencer.take().origin(), origin(4, 4));
    }

    #[test]
    fn numbers_stay_within_the_window_above_the_lowest_awaited_one() {
        let sequencer = sequencer();
        let first = sequencer.take_within(3).expect("nothing is awaited");
        for _ in 0..2 {
            drop(sequencer.take_within(3).expect("within the window"));
        }
        assert!(sequencer.take_within(3).is_none(), "4 is 3 above 1");
        drop(first);
        assert!(sequencer.take_within(3).is_some());
    }

    #[test]
    fn fresh_keys_differ_and_are_within_the_limit() {
        let (Origin::Key(one), Origin::Key(other)) = (fresh_key(), fresh_key()) else {
            panic!("both are keys")
        };
        assert_ne!(one, other);
        assert_eq!(one.len(), 32);
    }
}
