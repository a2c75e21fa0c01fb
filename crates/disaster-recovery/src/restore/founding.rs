//! Asks the archive before nodes with empty data directories found a cluster.
//!
//! If the archive holds a cluster with the same site name, the nodes have most likely lost their disks.
//! An empty cluster in its place would answer that keys do not exist, and hand out old fencing tokens
//! again. So they wait for an operator, who restores that cluster or starts anew on purpose.

use std::sync::Arc;

use mainstay_world::{BoxFuture, Buggify, ObjectStore, planted, with_causes};
use tracing::warn;

use crate::{
    Archive, ArchiveError, TimeLines,
    restore::{target::time_text, time_line::TimeLine},
};

/// A node that is about to found a cluster.
pub struct Founder {
    /// Its archive.
    pub store: Arc<dyn ObjectStore>,
    /// Its site name, or empty.
    pub site: String,
    /// Whether it has a witness.
    pub has_witness: bool,
    /// The clusters whose data an operator has given up.
    pub start_anew_after: Vec<u64>,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// Why a node must not found a cluster now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FoundingObstacle {
    /// The archive has not answered.
    #[error(
        "this node founds no cluster until its archive at {location} shows that there is no earlier \
         one: {why}"
    )]
    Unknown {
        /// Where the archive is.
        location: String,
        /// The failure.
        why: String,
    },
    /// The archive holds earlier clusters of this site.
    #[error(
        "the data directory is empty, but the archive at {location} holds {clusters}, so this node \
         founds no empty cluster. If other nodes still have their data, start them. If all data \
         directories are lost, stop one node, run `mainstay restore --config FILE` on its machine \
         (without a file: --from URL --into DIR), and start it again. To give up the archived data \
         and start anew, set the option start_anew_after to {ids} (variable \
         MAINSTAY_START_ANEW_AFTER). A cluster that has nothing to do with the archived one needs \
         a site name or an archive of its own. See docs/runbook/restored-cluster.md"
    )]
    Predecessor {
        /// Where the archive is.
        location: String,
        /// The clusters, with their last writes.
        clusters: String,
        /// Their ids, separated by commas.
        ids: String,
    },
}

impl Founder {
    /// The obstacle while the first call to the archive is under way.
    #[must_use]
    pub fn unanswered(&self) -> FoundingObstacle {
        let location = self.store.location().to_owned();
        FoundingObstacle::Unknown { location, why: "it has not answered yet".to_owned() }
    }

    /// Checks that the archive holds no earlier cluster of this site. It ends the chains of those that an
    /// operator has given up, so that the same option cannot give up the new cluster later.
    ///
    /// # Errors
    /// [`FoundingObstacle`]; ask again later.
    pub fn check(&self) -> BoxFuture<'_, Result<(), FoundingObstacle>> {
        Box::pin(async move {
            planted!(self.buggify, FoundWithoutAsking, return Ok(()));
            let location = self.store.location().to_owned();
            let lines = match self.time_lines().await {
                Ok(lines) => lines,
                Err(error) => {
                    return Err(FoundingObstacle::Unknown { location, why: with_causes(&error) });
                }
            };
            let (ids, clusters): (Vec<_>, Vec<_>) = self
                .predecessors(&lines)
                .map(|(id, line)| (id.to_string(), describe(id, line)))
                .unzip();
            if ids.is_empty() {
                return Ok(());
            }
            let (ids, clusters) = (ids.join(","), clusters.join(" and "));
            Err(FoundingObstacle::Predecessor { location, clusters, ids })
        })
    }

    /// The time lines, after those that an operator has given up have been ended.
    async fn time_lines(&self) -> Result<TimeLines, ArchiveError> {
        let archive = Archive::new(Arc::clone(&self.store), 0).without_retries();
        let lines = TimeLines::read(&archive).await?;
        let given_up =
            self.predecessors(&lines).filter(|(id, _)| self.start_anew_after.contains(id));
        let given_up: Vec<_> = given_up.filter_map(|(_id, line)| line.last_chain).collect();
        for last in &given_up {
            warn!(cluster = last.id, "start_anew_after gives up this cluster; its backups stay");
            archive.sibling(last.id).end_history(last.seen.segment, None).await?;
        }
        if given_up.is_empty() { Ok(lines) } else { TimeLines::read(&archive).await }
    }

    /// The time lines whose place a new cluster would take, each with the id of its last chain.
    fn predecessors<'a>(&self, lines: &'a TimeLines) -> impl Iterator<Item = (u64, &'a TimeLine)> {
        // Beside a pair of sites, such a cluster starts fenced and may become the standby.
        let starts_fenced = self.has_witness || !self.site.is_empty();
        let is_predecessor = move |line: &&TimeLine| {
            // Early releases recorded no site name.
            let is_unnamed = line.histories.iter().all(|history| history.sites.is_empty());
            // A node without a site name may have lost that option together with its data.
            let may_be_own = is_unnamed || self.site.is_empty() || line.has_site(&self.site);
            may_be_own && !(line.is_pair() && starts_fenced)
        };
        lines.current().filter(is_predecessor).filter_map(|line| Some((line.last_chain?.id, line)))
    }
}

fn describe(id: u64, line: &TimeLine) -> String {
    match line.end().and_then(|end| Some((end.state?.revision, end.wall_ms))) {
        Some((revision, wall_ms)) => {
            format!("cluster {id} (revision {revision}, last written {})", time_text(wall_ms))
        }
        None => format!("cluster {id}"),
    }
}
