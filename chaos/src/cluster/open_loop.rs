//! Adds the hosts of open-loop clients to a running simulation, and sets the limits of the nodes.

use std::sync::Arc;

use mainstay_world::{NodeClock, Scope};

use crate::{
    cluster::Cluster,
    simulated::{addresses::EPOCH_MS, buggify_hook::buggify_with_bug, network::SimulatedNet},
    workload::open_loop::{OpenLoopClient, OpenLoopStats},
};

/// The number of the open-loop clients' hosts in the trace.
const OPEN_LOOP_IN_TRACE: u32 = 1001;

impl Cluster {
    /// Starts an open-loop client on a new host.
    pub fn start_open_loop(&mut self, load: OpenLoopClient) -> OpenLoopStats {
        self.note(format!("{load:?}"));
        let (stats, seed) = (OpenLoopStats::default(), self.rng.next_u64());
        let net = SimulatedNet::new(OPEN_LOOP_IN_TRACE, self.trace.clone());
        let buggify = buggify_with_bug(self.spec.planted);
        let calls = Box::pin(load.run(net, buggify, stats.clone()));
        self.sim.client(format!("crowd-{seed:x}"), async move {
            Scope::simulated(seed, Arc::new(NodeClock::simulated(EPOCH_MS, 1.0))).run(calls).await;
            // The host stays, so that its connections are closed in order.
            std::future::pending().await
        });
        stats
    }

    /// Changes a protection setting of all processes that start from now on.
    pub fn protect(&self, key: &str, value: &str) {
        self.hosts.iter().for_each(|host| host.protect(key, value));
    }
}
