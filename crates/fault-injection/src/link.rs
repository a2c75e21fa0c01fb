//! The present faults of one direction of a connection.

use std::time::Duration;

use mainstay_world::random_u64;
use tokio::sync::watch;

use crate::faults::{InjectedFaults, LinkEffect, Party};

/// One direction between two parties.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) faults: watch::Receiver<InjectedFaults>,
    pub(crate) from: Party,
    pub(crate) to: Party,
}

impl Link {
    pub(crate) fn reversed(&self) -> Self {
        Self { faults: self.faults.clone(), from: self.to.clone(), to: self.from.clone() }
    }

    /// Whether a fault concerns either direction.
    pub(crate) fn is_affected(&self) -> bool {
        let faults = self.faults.borrow();
        let mut effects =
            faults.effects(&self.from, &self.to).chain(faults.effects(&self.to, &self.from));
        effects.next().is_some()
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.faults.borrow().effects(&self.from, &self.to).any(|it| *it == LinkEffect::Cut)
    }

    /// The delay of the next message.
    pub(crate) fn delay(&self) -> Duration {
        let ms = |effect: &LinkEffect| match effect {
            LinkEffect::Cut => 0,
            LinkEffect::Delay(ms) => {
                let width = ms.end().saturating_sub(*ms.start()).saturating_add(1);
                ms.start() + random_u64() % width
            }
        };
        let faults = self.faults.borrow();
        Duration::from_millis(
            faults.effects(&self.from, &self.to).map(ms).fold(0, u64::saturating_add),
        )
    }

    /// Waits until the link is not cut.
    pub(crate) async fn open(&self) {
        let mut faults = self.faults.clone();
        while self.is_cut() && faults.changed().await.is_ok() {}
    }
}
