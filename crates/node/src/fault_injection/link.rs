//! The present faults of one direction of a connection.

use std::time::Duration;

use mainstay_world::random_u64;
use tokio::sync::watch;

use crate::fault_injection::faults::{InjectedFaults, LinkEffect, Party};

/// One direction between two parties.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) faults: watch::Receiver<InjectedFaults>,
    pub(crate) from: Party,
    pub(crate) to: Party,
    /// Whether `to` has opened the connection.
    pub(crate) is_reversed: bool,
}

impl Link {
    pub(crate) fn reversed(&self) -> Self {
        let (from, to) = (self.to.clone(), self.from.clone());
        Self { faults: self.faults.clone(), from, to, is_reversed: !self.is_reversed }
    }

    /// Whether a fault concerns either direction.
    pub(crate) fn is_affected(&self) -> bool {
        let faults = self.faults.borrow();
        let mut effects =
            faults.effects(&self.from, &self.to).chain(faults.effects(&self.to, &self.from));
        effects.next().is_some()
    }

    pub(crate) fn is_cut(&self) -> bool {
        let faults = self.faults.borrow();
        let (dialler, dialled) =
            if self.is_reversed { (&self.to, &self.from) } else { (&self.from, &self.to) };
        faults.effects(&self.from, &self.to).any(|effect| *effect == LinkEffect::Cut)
            || faults.effects(dialler, dialled).any(|effect| *effect == LinkEffect::Undialable)
    }

    fn drops(&self, bytes: usize) -> bool {
        let is_too_large = |effect: &LinkEffect| matches!(effect, LinkEffect::DropLarge(bytes_max) if bytes as u64 > *bytes_max);
        self.faults.borrow().effects(&self.from, &self.to).any(is_too_large)
    }

    /// The time that `bytes` take at the link's bandwidth; `None` if that has no limit.
    pub(crate) fn transfer_time(&self, bytes: usize) -> Option<Duration> {
        let time = |effect: &LinkEffect| match effect {
            LinkEffect::Bandwidth(kilobits) => (8_000 * bytes as u64).checked_div(*kilobits),
            _ => None,
        };
        let micros = self.faults.borrow().effects(&self.from, &self.to).filter_map(time).max();
        micros.map(Duration::from_micros)
    }

    /// What opening a connection takes besides its round trip.
    pub(crate) fn connect_delay(&self) -> Duration {
        self.total(|effect| if let LinkEffect::SlowConnect(ms) = effect { *ms } else { 0 })
    }

    /// The delay of the next message.
    pub(crate) fn delay(&self) -> Duration {
        self.total(|effect| match effect {
            LinkEffect::Delay(ms) => {
                let width = ms.end().saturating_sub(*ms.start()).saturating_add(1);
                ms.start() + random_u64() % width
            }
            _ => 0,
        })
    }

    /// The sum of the milliseconds that the effects on this link add.
    fn total(&self, ms: impl Fn(&LinkEffect) -> u64) -> Duration {
        let faults = self.faults.borrow();
        let each_ms = faults.effects(&self.from, &self.to).map(ms);
        Duration::from_millis(each_ms.fold(0, u64::saturating_add))
    }

    /// Waits until the link is not cut.
    pub(crate) async fn open(&self) {
        self.open_for(0).await;
    }

    /// Waits until the link carries a message of this size.
    pub(crate) async fn open_for(&self, bytes: usize) {
        let mut faults = self.faults.clone();
        while (self.is_cut() || self.drops(bytes)) && faults.changed().await.is_ok() {}
    }
}
