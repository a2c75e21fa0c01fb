//! Logs etcd's lines of readiness, for the launchers that wait for them instead of asking a probe.

use std::time::Duration;

use mainstay_consensus::{Cluster, Log};
use mainstay_world::{Instant, sleep};
use tracing::info;

use crate::config::Config;

const ATTEMPT_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// Logs the lines once a linearizable read succeeds: etcd, too, is silent without a quorum.
pub(crate) async fn log_when_ready(log: &Log, cluster: &Cluster, config: &Config) {
    if !config.logs_etcd_readiness {
        return;
    }
    // Without a leader no read is tried, because failed ones count in the metrics.
    while cluster.status().leader.is_none()
        || log.read_index(Instant::now() + ATTEMPT_MAX + log.commit_time()).await.is_err()
    {
        sleep(PAUSE).await;
    }
    info!("ready to serve client requests");
    info!(service = "", status = "SERVING", "grpc service status changed");
    for socket in config.client_sockets() {
        let address = socket.address;
        if socket.serves_plain_text {
            info!(address, "serving client traffic insecurely; this is strongly discouraged!");
        }
        if socket.serves_tls {
            info!(address, "serving client traffic securely");
        }
    }
}
