//! The watch on all keys of the source, and how its end or silence is judged.

use std::time::Duration;

use mainstay_etcd_protocol::etcdserverpb::WatchResponse;
use mainstay_world::{self as world, Instant};
use tonic::Streaming;

use super::revisions::PendingRevisions;
use crate::import::{ImportError, etcd_client::EtcdClient};

/// How long a watch may send nothing although the source is ahead of it. A member that is cut off
/// from its cluster keeps its watches open.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// For how long events are collected for one step, and for how long if the source is known to have
/// more.
const COLLECT: Duration = Duration::from_millis(20);
const COLLECT_BEHIND: Duration = Duration::from_millis(200);

/// An open watch. After an error it must be dropped.
pub(super) struct SourceWatch {
    pub(super) pending: PendingRevisions,
    responses: Streaming<WatchResponse>,
    cluster_id: u64,
    /// The revision of the newest event.
    received: u64,
    /// When it last sent a response or was up to date.
    alive_at: Instant,
}

impl SourceWatch {
    /// Watches what the cluster `cluster_id` writes after `revision`.
    pub(super) async fn open(
        source: &mut EtcdClient,
        cluster_id: u64,
        revision: u64,
    ) -> Result<Self, ImportError> {
        // It starts one revision early: etcd accepts a watch at its compaction revision, but may
        // have dropped the deletions of that revision.
        let responses = source.watch(revision).await?;
        let (pending, alive_at) = (PendingRevisions::default(), Instant::now());
        Ok(Self { pending, responses, cluster_id, received: revision, alive_at })
    }

    /// Collects events for a short time, or until they fill a step. The source is known to have
    /// reached `source_revision`.
    pub(super) async fn receive(&mut self, source_revision: u64) -> Result<(), ImportError> {
        let began = Instant::now();
        if self.received >= source_revision {
            self.alive_at = began;
        }
        while !self.pending.is_full()
            && let duration = if self.received < source_revision { COLLECT_BEHIND } else { COLLECT }
            && let Some(left) = duration.checked_sub(began.elapsed())
            && let Ok(next) = world::timeout(left, self.responses.message()).await
        {
            let next = next.map_err(|status| broken(status.message()))?;
            self.accept(next.ok_or_else(|| broken("etcd closed it"))?)?;
        }
        if self.alive_at.elapsed() > SILENCE_MAX && !self.pending.is_full() {
            return Err(broken("it sends nothing, although etcd has further revisions"));
        }
        Ok(())
    }

    fn accept(&mut self, response: WatchResponse) -> Result<(), ImportError> {
        let found = response.header.map_or(0, |header| header.cluster_id);
        if found != 0 && found != self.cluster_id {
            return Err(ImportError::Refused(format!(
                "an endpoint of --from belongs to cluster {found:x}, and this import follows {:x}: \
                 name the members of one etcd, and repeat the command",
                self.cluster_id
            )));
        }
        if response.compact_revision > 0 {
            let revision = response.compact_revision;
            return Err(ImportError::Gap(format!("etcd was compacted to revision {revision}")));
        }
        if response.canceled {
            return Err(broken(&response.cancel_reason));
        }
        let newest = response.events.last().and_then(|event| event.kv.as_ref());
        self.received = newest.map_or(self.received, |pair| pair.mod_revision.unsigned_abs());
        self.alive_at = Instant::now();
        self.pending.push(response.events, response.fragment);
        Ok(())
    }
}

fn broken(why: &str) -> ImportError {
    ImportError::Unavailable(format!("the watch on etcd broke: {why}"))
}
