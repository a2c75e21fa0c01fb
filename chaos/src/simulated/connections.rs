//! The faults that turmoil does not have: those that depend on the connection or on the size of a
//! message. `network` applies them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::Context,
    time::Duration,
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// The size of a packet, and so the least that a link with a limited bandwidth delivers at a time.
const PACKET_BYTES: u64 = 1_500;

/// For how long one connection may use a link before the next one gets its turn.
const TURN_MS: u64 = 4;

/// One direction between two hosts, as (sender, receiver).
pub(crate) type Direction = (u32, u32);

/// What the active faults do to one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ConnectionFaults {
    /// The bandwidth that all connections share.
    pub(crate) kilobits_per_second: Option<u64>,
    /// A longer message is lost, and so is everything behind it on its connection.
    pub(crate) message_bytes_max: Option<u64>,
    /// What opening a connection from the sender takes in addition.
    pub(crate) connect_ms: u64,
    /// Whether the sender's attempts to connect hang.
    pub(crate) is_undialable: bool,
    /// Whether the sender's attempts to connect are refused.
    pub(crate) is_refused: bool,
}

/// The open connections between the hosts of a run, and their faults. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connections(Arc<Mutex<BTreeMap<Direction, DirectionState>>>);

#[derive(Debug, Default)]
struct DirectionState {
    faults: ConnectionFaults,
    /// Whether the receiver's machine runs, but not its process.
    is_port_closed: bool,
    /// The longest time from the sender to the receiver and back; `None` while the link holds messages.
    round_trip: Option<Duration>,
    /// The simulated time at which all bytes that have their turn will have arrived.
    busy_until: Duration,
    /// The connections that the sender has opened.
    dialled: Vec<Weak<Dialled>>,
}

/// What has happened to a connection. Only the end that has dialled knows it, and applies it to both
/// directions.
#[derive(Debug, Default)]
pub(crate) struct Dialled {
    is_stuck: AtomicBool,
    is_reset: AtomicBool,
    reader: AtomicWaker,
}

impl Dialled {
    /// Whether it has stopped delivering, for good.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    pub(crate) fn is_reset(&self) -> bool {
        self.is_reset.load(Ordering::Relaxed)
    }

    /// Has the reading task woken when the connection is reset.
    pub(crate) fn wake_on_reset(&self, context: &Context<'_>) {
        self.reader.register(context.waker());
    }

    fn stop(&self) {
        self.is_stuck.store(true, Ordering::Relaxed);
    }
}

impl Connections {
    pub(crate) fn faults(&self, direction: Direction) -> ConnectionFaults {
        self.0.lock().get(&direction).map(|state| state.faults).unwrap_or_default()
    }

    /// Sets the faults. A receiver that becomes undialable also loses the sender's open connections.
    pub(crate) fn set_faults(&self, direction: Direction, faults: ConnectionFaults) {
        self.0.lock().entry(direction).or_default().faults = faults;
        if faults.is_undialable {
            self.open(direction).iter().for_each(|connection| connection.stop());
        }
    }

    /// Sets whether the receiver's machine refuses connections, because no process listens.
    pub(crate) fn set_port_closed(&self, direction: Direction, is_closed: bool) {
        self.0.lock().entry(direction).or_default().is_port_closed = is_closed;
    }

    pub(crate) fn set_round_trip(&self, direction: Direction, round_trip: Option<Duration>) {
        self.0.lock().entry(direction).or_default().round_trip = round_trip;
    }

    /// The time after which the sender's attempt to connect is refused, if it is.
    pub(crate) fn refusal(&self, direction: Direction) -> Option<Duration> {
        let all = self.0.lock();
        let state = all.get(&direction)?;
        let is_refused =
            state.faults.is_refused || state.is_port_closed && !state.faults.is_undialable;
        state.round_trip.filter(|_round_trip| is_refused)
    }

    /// Registers a connection that the sender has just opened.
    pub(crate) fn opened(&self, direction: Direction) -> Arc<Dialled> {
        let (connection, mut all) = (Arc::default(), self.0.lock());
        let dialled = &mut all.entry(direction).or_default().dialled;
        dialled.retain(|connection| connection.strong_count() > 0);
        dialled.push(Arc::downgrade(&connection));
        connection
    }

    /// Stops one of the connections between two hosts. `choose` gets their number.
    pub(crate) fn stop_one(&self, (one, other): Direction, choose: impl FnOnce(usize) -> usize) {
        let open = [self.open((one, other)), self.open((other, one))].concat();
        if !open.is_empty() {
            open[choose(open.len())].stop();
        }
    }

    /// Resets the connections that the sender has opened.
    pub(crate) fn reset(&self, direction: Direction) {
        for connection in self.open(direction) {
            connection.is_reset.store(true, Ordering::Relaxed);
            connection.reader.wake();
        }
    }

    /// The most bytes that a connection gets in one turn; `None` if the bandwidth has no limit.
    pub(crate) fn turn_bytes(&self, direction: Direction) -> Option<usize> {
        let bytes = self.faults(direction).kilobits_per_second? * TURN_MS / 8;
        usize::try_from(bytes.clamp(PACKET_BYTES, 64 * 1024)).ok()
    }

    /// Queues `bytes` behind those of the other connections, and returns the time until they arrive.
    pub(crate) fn take_turn(&self, direction: Direction, bytes: usize, now: Duration) -> Duration {
        let mut all = self.0.lock();
        let state = all.entry(direction).or_default();
        let Some(kilobits_per_second) = state.faults.kilobits_per_second else {
            return Duration::ZERO;
        };
        // Timers fire up to a step late, which must not lower the bandwidth.
        let start = state.busy_until.max(now.saturating_sub(Duration::from_millis(1)));
        state.busy_until =
            start + Duration::from_micros(8_000 * bytes as u64 / kilobits_per_second);
        state.busy_until.saturating_sub(now)
    }

    fn open(&self, direction: Direction) -> Vec<Arc<Dialled>> {
        let all = self.0.lock();
        let dialled = all.get(&direction).into_iter().flat_map(|state| &state.dialled);
        dialled.filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_of_a_direction_share_its_bandwidth() {
        let (connections, now) = (Connections::default(), Duration::ZERO);
        let faults = ConnectionFaults { kilobits_per_second: Some(800), ..Default::default() };
        connections.set_faults((0, 1), faults);
        let waits = [(0, 1), (0, 1), (1, 0)].map(|way| connections.take_turn(way, 1_000, now));
        assert_eq!(waits, [10, 20, 0].map(Duration::from_millis));
    }

    #[test]
    fn an_undialable_host_keeps_the_connections_that_it_has_opened() {
        let connections = Connections::default();
        let (incoming, outgoing) = (connections.opened((0, 1)), connections.opened((1, 0)));
        let faults = ConnectionFaults { is_undialable: true, ..Default::default() };
        connections.set_faults((0, 1), faults);
        assert_eq!((incoming.is_stuck(), outgoing.is_stuck()), (true, false));
    }
}
