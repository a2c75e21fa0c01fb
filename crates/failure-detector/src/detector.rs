//! The detector of one node: the levels of all its peers, and when to poll again.
//!
//! The caller provides the clock, the timer and the network. It passes in heartbeats, calls
//! [`poll`](FailureDetector::poll) until that reports no change, and polls again at the returned
//! time or earlier. A poll that is much too late means that this node itself was paused (a stopped
//! process, a frozen machine, a starved runtime) while heartbeats may have queued up unread; the
//! timeouts of all peers then restart. A clock that goes backwards has the same effect.
//!
//! The detector does not know leaders, terms or votes: it treats all peers alike.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    health::{Adaptation, LevelThresholds, OwnHealth, Thresholds},
    heartbeat::{AcceptedHeartbeat, Heartbeat, Ignored},
    level::Level,
    nanos::nanos,
    peer::PeerState,
    reading::{Change, OwnReading, Reading},
    settings::{Settings, SettingsError},
};

/// The maximum number of watched peers.
pub const PEERS_MAX: usize = 64;

/// The failure detector of one node.
///
/// `now` is the time since an origin chosen by the caller. It should not go backwards; if it does,
/// the timeouts restart.
#[derive(Debug)]
pub struct FailureDetector {
    settings: Settings,
    tick: u64,
    local_pause: u64,
    thresholds: Thresholds,
    levels: LevelThresholds,
    peers: BTreeMap<u64, PeerState>,
    own: OwnHealth,
    adaptation: Adaptation,
    latest: u64,
    ask_again_at: u64,
    silent: usize,
    local_pauses: u64,
    unknown_peers: u64,
}

impl FailureDetector {
    /// A detector without peers.
    ///
    /// # Errors
    /// [`SettingsError`] if the settings are invalid.
    pub fn new(settings: Settings, now: Duration) -> Result<Self, SettingsError> {
        let thresholds = Thresholds::new(&settings)?;
        let (now, tick) = (clock(now), nanos(settings.tick));
        Ok(Self {
            tick,
            local_pause: nanos(settings.local_pause),
            levels: thresholds.in_force(Adaptation::WELL),
            ask_again_at: now.saturating_add(tick),
            settings,
            thresholds,
            peers: BTreeMap::new(),
            own: OwnHealth::default(),
            adaptation: Adaptation::WELL,
            latest: now,
            silent: 0,
            local_pauses: 0,
            unknown_peers: 0,
        })
    }

    /// Starts watching a peer. Its first heartbeat must arrive within the join wait. Does nothing
    /// if the peer is already watched.
    ///
    /// # Errors
    /// [`WatchError`] if [`PEERS_MAX`] peers are watched already.
    pub fn watch(&mut self, peer: u64, now: Duration) -> Result<(), WatchError> {
        let now = self.observe(now);
        if self.peers.contains_key(&peer) {
            return Ok(());
        }
        if self.peers.len() >= PEERS_MAX {
            return Err(WatchError { peer });
        }
        let join_by = now.saturating_add(nanos(self.settings.join_wait));
        self.peers.insert(peer, PeerState::new(now, join_by));
        self.adapt();
        Ok(())
    }

    /// Stops watching a peer and discards its statistics; returns whether it was watched.
    ///
    /// To accept a peer whose incarnation number went backwards, forget it and watch it again.
    pub fn forget(&mut self, peer: u64) -> bool {
        let watched = self.peers.remove(&peer).is_some();
        self.adapt();
        watched
    }

    /// Processes a heartbeat that arrived at `now`.
    ///
    /// # Errors
    /// [`Ignored`] if it was counted but not used.
    pub fn heartbeat(
        &mut self,
        peer: u64,
        heartbeat: &Heartbeat,
        now: Duration,
    ) -> Result<AcceptedHeartbeat, Ignored> {
        let now = self.observe(now);
        let Some(watched) = self.peers.get_mut(&peer) else {
            self.unknown_peers += 1;
            return Err(Ignored::UnknownPeer { peer });
        };
        let heard = watched.heartbeat(heartbeat, now, &self.levels);
        if self.silent > 0 {
            self.adapt();
        }
        heard
    }

    /// Records a sign of life other than a heartbeat. It restarts the peer's timeouts but is not
    /// used for the statistics. Returns the peer's previous level; `None` if it is not watched.
    ///
    /// It has no effect on a peer that has not sent a heartbeat yet.
    pub fn contact(&mut self, peer: u64, now: Duration) -> Option<Level> {
        let now = self.observe(now);
        let was = self.peers.get_mut(&peer)?.contact(now);
        if self.silent > 0 {
            self.adapt();
        }
        Some(was)
    }

    /// Updates this node's own health, which determines the effective thresholds.
    pub fn own_health(&mut self, own: OwnHealth, now: Duration) {
        self.observe(now);
        self.own = own;
        self.adapt();
    }

    /// Returns one change of a peer's level, if there is one, and when to poll again. Call it until
    /// there is no change, then again at [`Poll::ask_again_at`] or earlier.
    ///
    /// Each level of a peer is reported once; if nobody polled in between, a peer changes from
    /// alive to failed in one step. A reported level stays until the peer is heard again. A level
    /// that was reached but not yet reported can still be withdrawn when own health gets worse. So
    /// update the own health before polling, so that a node does not suspect others for its own
    /// delays.
    pub fn poll(&mut self, now: Duration) -> Poll {
        let now = self.observe(now);
        let mut next = now.saturating_add(self.tick);
        let mut change = None;
        for (id, peer) in &mut self.peers {
            if peer.next_at() <= now {
                change = peer.change(*id, now, self.adaptation, &self.levels);
                if change.is_some() {
                    next = now;
                    break;
                }
            }
            next = next.min(peer.next_at());
        }
        self.ask_again_at = next;
        if change.is_some() {
            self.adapt();
        }
        Poll { change, ask_again_at: Duration::from_nanos(next) }
    }

    /// The level of a peer; `None` if it is not watched.
    ///
    /// It only compares `now` with precomputed times, for use between polls. It does not detect a
    /// pause of this node: before a decision, poll with the same `now`.
    #[must_use]
    pub fn level(&self, peer: u64, now: Duration) -> Option<Level> {
        self.peers.get(&peer).map(|peer| peer.level(clock(now)))
    }

    /// Phi of a peer's present silence, from 0 to [`PHI_MAX`](crate::PHI_MAX); `None` if it is not
    /// watched or has not sent a heartbeat yet.
    #[must_use]
    pub fn phi(&self, peer: u64, now: Duration) -> Option<f64> {
        self.peers.get(&peer)?.phi(clock(now))
    }

    /// When a peer will be suspected and failed if it stays silent; `None` if it is not watched or
    /// has not sent a heartbeat yet. Heartbeats, other signs of life, own health and pauses change
    /// these times.
    #[must_use]
    pub fn deadlines(&self, peer: u64) -> Option<Deadlines> {
        let (suspect_at, failed_at) = self.peers.get(&peer)?.deadlines()?;
        Some(Deadlines {
            suspect_at: Duration::from_nanos(suspect_at),
            failed_at: Duration::from_nanos(failed_at),
        })
    }

    /// All details of one peer; `None` if it is not watched.
    #[must_use]
    pub fn reading(&self, peer: u64, now: Duration) -> Option<Reading> {
        let watched = self.peers.get(&peer)?;
        Some(watched.reading(peer, clock(now), self.adaptation, &self.levels))
    }

    /// All details of every peer, in the order of their ids.
    pub fn readings(&self, now: Duration) -> impl Iterator<Item = Reading> {
        self.peers
            .iter()
            .map(move |(id, peer)| peer.reading(*id, clock(now), self.adaptation, &self.levels))
    }

    /// The state of this node itself.
    #[must_use]
    pub fn own_reading(&self) -> OwnReading {
        OwnReading {
            adaptation: self.adaptation,
            peers: self.peers.len(),
            silent: self.silent,
            local_pauses: self.local_pauses,
            unknown_peers: self.unknown_peers,
        }
    }

    /// Checks the clock: if the caller comes much too late, or the clock went backwards, this node
    /// was not listening, and the peers' silence may be its own fault.
    #[inline]
    fn observe(&mut self, now: Duration) -> u64 {
        let now = clock(now);
        let late = now.saturating_sub(self.ask_again_at);
        if late >= self.local_pause || now < self.latest {
            self.paused(now);
        }
        self.latest = now;
        now
    }

    #[cold]
    fn paused(&mut self, now: u64) {
        self.local_pauses += 1;
        self.ask_again_at = now.saturating_add(self.tick);
        for peer in self.peers.values_mut() {
            peer.restart(now);
        }
    }

    /// Updates the thresholds after a change of own health or of the number of silent peers.
    fn adapt(&mut self) {
        self.silent = self.peers.values().filter(|peer| peer.reported() >= Level::Suspect).count();
        let adaptation = Adaptation::of(&self.settings, self.own, self.silent, self.peers.len());
        let changed = adaptation.score != self.adaptation.score;
        self.adaptation = adaptation;
        if changed {
            self.levels = self.thresholds.in_force(adaptation);
            for peer in self.peers.values_mut() {
                peer.adapt(&self.levels);
            }
        }
    }
}

/// The caller's clock in nanoseconds, limited to 292 years so that computed deadlines cannot
/// overflow.
#[inline]
fn clock(now: Duration) -> u64 {
    nanos(now).min(u64::MAX / 2)
}

/// The result of [`FailureDetector::poll`].
#[derive(Debug, Clone, Copy, PartialEq)]
#[must_use]
pub struct Poll {
    /// A peer whose level has changed since it was last reported.
    pub change: Option<Change>,
    /// When to poll again; immediately after a change.
    pub ask_again_at: Duration,
}

/// When a peer reaches the levels, on the caller's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadlines {
    /// When it is suspected.
    pub suspect_at: Duration,
    /// When it has failed.
    pub failed_at: Duration,
}

/// The peer cannot be watched, because the maximum number of peers is watched already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("peer {peer} is not watched: {PEERS_MAX} others are, the most there can be; forget one")]
pub struct WatchError {
    /// The peer.
    pub peer: u64,
}
