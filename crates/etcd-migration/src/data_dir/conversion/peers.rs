//! Polls the other members, and reports which of them a conversion waits for.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_world::{Instant, Net};
use tracing::warn;

use crate::data_dir::{
    exchange::{Absence, Connection, Status},
    members::{Member, Members},
};

/// The pause before an absent member is called again; an etcd logs each call.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The least and the most time between two reports.
const REPORT_PAUSE_MIN: Duration = Duration::from_secs(1);
const REPORT_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Another member.
pub(super) struct Peer {
    member: Member,
    pub(super) connection: Option<Connection>,
    /// The outcome of the last poll.
    pub(super) status: Result<Status, Absence>,
    failed_at: Option<Instant>,
}

/// The other members.
pub(super) struct Peers {
    net: Arc<dyn Net>,
    cluster_id: u64,
    pub(super) by_id: BTreeMap<u64, Peer>,
    reported: Option<(String, Instant)>,
}

impl Peer {
    pub(super) fn label(&self, id: u64) -> String {
        format!("{} at {}", self.member.label(id), self.member.address().unwrap_or_default())
    }

    pub(super) fn fail(&mut self, absence: Absence) {
        (self.connection, self.status) = (None, Err(absence));
        self.failed_at = Some(Instant::now());
    }

    async fn poll(&mut self, id: u64, net: &Arc<dyn Net>, cluster_id: u64) -> Result<(), Absence> {
        let mut status = match &mut self.connection {
            Some(connection) => connection.status().await.ok(),
            None => None,
        };
        if status.is_none() {
            let address = self.member.address().unwrap_or_default();
            let connection = Connection::open(net, address, cluster_id).await?;
            status = Some(self.connection.insert(connection).status().await?);
        }
        self.status = status.ok_or(Absence::Silent);
        match &self.status {
            Ok(status) if status.record.directory_id != id => {
                Err(Absence::OtherMember(status.record.directory_id))
            }
            _ => Ok(()),
        }
    }
}

impl Peers {
    pub(super) const fn new(net: Arc<dyn Net>, cluster_id: u64) -> Self {
        Self { net, cluster_id, by_id: BTreeMap::new(), reported: None }
    }

    /// Asks all `members` but `own_id` for their status. Unless `is_urgent`, those that were absent
    /// a moment ago are left out.
    pub(super) async fn poll(&mut self, members: &Members, own_id: u64, is_urgent: bool) {
        self.net
            .set_peer_urls(members.present.values().flat_map(|it| it.peer_urls.clone()).collect());
        self.by_id.retain(|id, peer| members.present.get(id) == Some(&peer.member));
        for (id, member) in members.present.iter().filter(|(id, _member)| **id != own_id) {
            self.by_id.entry(*id).or_insert_with(|| Peer {
                member: member.clone(),
                connection: None,
                status: Err(Absence::Silent),
                failed_at: None,
            });
        }
        let (net, cluster_id) = (&self.net, self.cluster_id);
        let mut polls = Vec::new();
        for (&id, peer) in &mut self.by_id {
            if is_urgent || peer.failed_at.is_none_or(|at| at.elapsed() >= RETRY_PAUSE) {
                polls.push(async move {
                    match peer.poll(id, net, cluster_id).await {
                        Ok(()) => peer.failed_at = None,
                        Err(absence) => peer.fail(absence),
                    }
                });
            }
        }
        join_all(polls).await;
    }

    /// The statuses of all, if all have given one.
    pub(super) fn statuses(&self) -> Option<Vec<Status>> {
        self.by_id.values().map(|peer| peer.status.clone().ok()).collect()
    }

    /// A member that has finished its conversion.
    pub(super) fn running(&self) -> Option<String> {
        let mut peers = self.by_id.iter();
        peers
            .find(|(_, peer)| peer.status == Err(Absence::Running))
            .map(|(id, peer)| peer.label(*id))
    }

    /// Logs the absent members, when they have changed and from time to time.
    pub(super) fn report(&mut self) {
        let absent = self.by_id.iter().filter_map(|(id, peer)| {
            peer.status.as_ref().err().map(|why| format!("{}: {why}", peer.label(*id)))
        });
        let absent = absent.collect::<Vec<_>>().join("; ");
        let is_due = self.reported.as_ref().is_none_or(|(before, at)| {
            at.elapsed() >= if *before == absent { REPORT_PAUSE_MAX } else { REPORT_PAUSE_MIN }
        });
        if is_due && !absent.is_empty() {
            warn!(
                "this node serves once every member of etcd's cluster runs Mainstay, and waits for \
                 {absent}. Stop etcd there and start Mainstay on its data directory; if it runs, \
                 compare the scheme of its peer URL and the certificates. To go back, or to remove a \
                 member that is gone, start etcd here again"
            );
            self.reported = Some((absent, Instant::now()));
        }
    }
}
