//! Connections that get one refusal and are closed: while the node starts, and when it has too
//! many.
//!
//! Every request is refused with the reason, in the format of the API that it belongs to. Liveness
//! probes succeed, because a supervisor would otherwise restart the node. The number of such
//! connections and their duration are limited; further clients wait.
//!
//! A request on an accepted connection always gets a response, even if the reason has ended by then:
//! closing it would leave the client in doubt whether its write took effect. gRPC clients are kept
//! from sending one, see `rejected_connection`.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use mainstay_admin::Problem;
use mainstay_world::Stream;
use tokio::sync::{Semaphore, watch};

use crate::server::{
    ShutdownStage, connection::Connections, rejected_connection::RejectedConnection,
    responder::Responder, serve,
};

/// Refuses clients, until it is dropped.
pub(crate) struct ConnectionRejector {
    connections: Arc<Connections>,
    problem: Problem,
    permits: Arc<Semaphore>,
    /// For clients that wait for a handshake: half of the permits, so that probes find one.
    waiting: Arc<Semaphore>,
    within: Duration,
    /// Closed when the reason has ended.
    active: watch::Sender<()>,
}

impl ConnectionRejector {
    /// Refuses all requests with `problem`, on at most `permits` connections at a time. Each client
    /// has to send its request and receive the response `within` that time.
    pub(crate) fn new(problem: Problem, permits: usize, within: Duration) -> Self {
        let connections = Arc::new(Connections::new(permits));
        let waiting = Arc::new(Semaphore::new(permits / 2));
        let permits = Arc::new(Semaphore::new(permits));
        Self { connections, problem, permits, waiting, within, active: watch::Sender::new(()) }
    }

    /// Changes the refusal for the next connections.
    pub(crate) fn set_problem(&mut self, problem: Problem) {
        self.problem = problem;
    }

    /// Refuses a client; waits while there are too many.
    pub(crate) async fn reject(&self, stream: Stream, client: SocketAddr) {
        // The semaphore is never closed, and there are as many connections as permits.
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let Some(open) = self.connections.open(|_max| client.into()) else { return };
        let (stage, stages) = watch::channel(ShutdownStage::Serving);
        let (waiting, active) = (Arc::clone(&self.waiting), self.active.subscribe());
        let responder = Responder::Rejection(RejectedConnection {
            problem: self.problem.clone(),
            stage,
            waiting,
            active,
        });
        let within = self.within;
        #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
        mainstay_world::spawn(async move {
            let serving = serve(responder, stream, open, stages);
            let _in_time = mainstay_world::timeout(within, serving).await;
            drop(permit);
        });
    }
}
