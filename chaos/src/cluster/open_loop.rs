//! Adds the hosts of crowds to a running simulation, and sets the limits of the nodes.

use std::sync::Arc;

use mainstay_world::{NodeClock, Scope};

use crate::{
    cluster::Cluster,
    simulated::{addresses::EPOCH_MS, buggify_hook::planting, network::SimulatedNet},
    workload::open_loop::{Crowd, Tally},
};

/// The number of the crowds' hosts in the trace.
const CROWDS_IN_TRACE: u32 = 1001;

impl Cluster {
    /// Starts a crowd on a new host.
    pub fn gather(&mut self, crowd: Crowd) -> Tally {
        self.note(format!("{crowd:?}"));
        let (tally, seed) = (Tally::default(), self.dice.next_u64());
        let net = SimulatedNet::new(CROWDS_IN_TRACE, self.trace.clone());
        let buggify = planting(self.shape.planted);
        let calls = Box::pin(crowd.run(net, buggify, tally.clone()));
        self.sim.client(format!("crowd-{seed:x}"), async move {
            Scope::simulated(seed, Arc::new(NodeClock::simulated(EPOCH_MS, 1.0))).run(calls).await;
            // The host stays, so that its connections are closed in order.
            std::future::pending().await
        });
        tally
    }

    /// Changes a protection setting of all processes that start from now on.
    pub fn protect(&self, key: &str, value: &str) {
        self.seats.iter().for_each(|seat| seat.protect(key, value));
    }
}
