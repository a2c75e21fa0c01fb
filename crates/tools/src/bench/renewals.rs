//! Renews leases through etcd's API. Each client has a connection with one stream, as etcd's
//! clients do, and keeps one renewal in flight for each of its leases.

use std::{collections::VecDeque, sync::Arc};

use anyhow::{Context as _, ensure};
use futures_util::{future::try_join_all, stream};
use mainstay_etcd_protocol::{
    channel::Channel,
    etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, lease_client::LeaseClient},
};
use mainstay_world::{Instant, spawn};
use tokio::sync::mpsc;

use crate::bench::{etcd::Connection, load::LoadState, plan::LoadPlan, report::Report};

/// The leases expire this many seconds after the load.
const TTL_SECONDS: i64 = 60;

/// The most leases that are granted at a time.
const GRANTS_AT_A_TIME: u64 = 256;

/// Runs the load of `plan`, in which each client has as many leases as the plan has keys.
pub(crate) async fn run(plan: &LoadPlan) -> anyhow::Result<Report> {
    let mut clients = Vec::new();
    for index in 0..plan.clients {
        let client = Connection::open(plan, index).await?.lease_client();
        let mut leases = Vec::new();
        while (leases.len() as u64) < plan.keys {
            let count = GRANTS_AT_A_TIME.min(plan.keys - leases.len() as u64);
            leases.extend(try_join_all((0..count).map(|_| grant(client.clone()))).await?);
        }
        clients.push((client, leases));
    }
    let shared = LoadState::new(plan);
    let start = |(client, leases)| spawn(renew(Arc::clone(&shared), client, leases));
    let clients: Vec<_> = clients.into_iter().map(start).collect();
    let report = shared.report(shared.show_progress().await);
    for client in clients {
        client.await?.context("renew leases")?;
    }
    Ok(report)
}

async fn grant(mut client: LeaseClient<Channel>) -> anyhow::Result<i64> {
    let granted = client.lease_grant(LeaseGrantRequest { ttl: TTL_SECONDS, id: 0 }).await;
    Ok(granted.context("grant a lease")?.into_inner().id)
}

async fn renew(
    shared: Arc<LoadState>,
    mut client: LeaseClient<Channel>,
    leases: Vec<i64>,
) -> anyhow::Result<()> {
    let (requests, mut waiting) = mpsc::unbounded_channel();
    let mut sent = VecDeque::from(vec![Instant::now(); leases.len()]);
    for id in leases {
        requests.send(LeaseKeepAliveRequest { id })?;
    }
    let stream = stream::poll_fn(move |task| waiting.poll_recv(task));
    let mut responses = client.lease_keep_alive(stream).await?.into_inner();
    while !shared.is_over() {
        let renewed = responses.message().await?.context("the stream has ended")?;
        ensure!(renewed.ttl > 0, "a lease has expired");
        let (began, now) = (sent.pop_front().context("a response has no request")?, Instant::now());
        if shared.counts(now) {
            shared.counters().done(now.since(began));
        }
        sent.push_back(now);
        requests.send(LeaseKeepAliveRequest { id: renewed.id })?;
    }
    Ok(())
}
