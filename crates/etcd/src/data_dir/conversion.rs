//! The steps by which all members of an etcd cluster come to the same Mainstay state.
//!
//! 1. A member reads its own directory into a store, while the remaining etcds may go on.
//! 2. Whenever another member has a newer copy, it fetches what it lacks and compares the hash.
//! 3. Once all members respond, its copy is the newest. It checks that its log has no acknowledged
//!    write beyond that, and writes the store as a snapshot.
//! 4. Once all have written the same, or one of them runs, it records the directory as a node's.
//!
//! No node votes before all have passed step 3, so until then a restart may repeat every step.

mod peers;
#[cfg(test)]
mod tests;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mainstay_consensus::{Founding, MemberRecord};
use mainstay_kv::{Settings, Store};
use mainstay_world::{self as world, BoxFuture, Disk, Instant, Listener, Net};
use tokio::sync::watch;
use tracing::{info, warn};

use self::peers::Peers;
use crate::data_dir::{
    copy::{BuiltCopy, Choices, DataCopy, Summary, digest},
    error::ConversionError,
    exchange::{Absence, Served, Status},
    files::{Database, EtcdFiles, MEMBER},
    marker::{Marker, Stage},
    members::Members,
    progress::{LogEnd, Progress},
};

/// The pause between two polls of the other members.
const INTERVAL: Duration = Duration::from_millis(25);

/// What a conversion needs.
pub struct ConversionOptions {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The same as a disk.
    pub disk: Arc<dyn Disk>,
    /// The network for dialling peers.
    pub net: Arc<dyn Net>,
    /// The node's record; its id and its peer address come from etcd's data.
    pub record: MemberRecord,
    /// The settings of the cluster, if this member's data is the newest.
    pub settings: Settings,
    /// Whether the node was told to leave the other members behind, which a conversion refuses.
    pub is_forced_alone: bool,
    /// Called when the directory was found sound, if there are other members to wait for.
    pub on_waiting: fn(),
}

/// Converts the data directory together with the other members, which it serves on `listener`.
/// Returns the store of the directory's snapshot, if that is in memory.
///
/// # Errors
/// [`ConversionError`]; the next start resumes the conversion.
pub fn convert(
    options: ConversionOptions,
    listener: &mut dyn Listener,
) -> BoxFuture<'_, Result<Option<Store>, ConversionError>> {
    Box::pin(async move {
        let conversion = Conversion::read(options).await?;
        if conversion.built.copy.summary.members.present.len() > 1 {
            if conversion.options.is_forced_alone {
                return Err(ConversionError::Forced { directory: conversion.options.data_dir });
            }
            (conversion.options.on_waiting)();
        }
        let served = Arc::clone(&conversion.served);
        tokio::select! {
            biased;
            converted = conversion.run() => converted,
            never = served.serve(listener) => match never {},
        }
    })
}

struct Conversion {
    options: ConversionOptions,
    /// Keeps etcd out.
    files: Arc<EtcdFiles>,
    fingerprint: String,
    member_id: u64,
    progress: Progress,
    built: BuiltCopy,
    /// Whether the snapshot on the disk is known to be that of `built`.
    is_store_written: bool,
    served: Arc<Served>,
    peers: Peers,
}

impl Conversion {
    /// Step 1.
    async fn read(options: ConversionOptions) -> Result<Self, ConversionError> {
        let (started, data_dir) = (Instant::now(), &options.data_dir);
        info!(directory = %data_dir.display(), "etcd's data directory is read");
        let files = Arc::new(EtcdFiles::open(data_dir)?);
        let fingerprint = files.fingerprint()?;
        let marker = Marker::load(data_dir, &options.disk).await?;
        let stage = marker.filter(|marker| marker.etcd_files == fingerprint).map(|it| it.stage);
        let (written, choices) = match stage {
            Some(Stage::Written { digest, choices }) => (Some(digest), *choices),
            _ => (None, Choices::new(options.settings.clone())),
        };
        let (for_log, for_database) = (Arc::clone(&files), Arc::clone(&files));
        let (log, database) = tokio::join!(
            world::offload(move || for_log.read_log()),
            world::offload(move || for_database.read_database()),
        );
        let (log, snapshot_file) = log?;
        let Database { position, members, tables, versions } = database?;
        let progress = Progress::of(&log, position);
        // After a kill the database may lack even the first members, and another member completes it.
        let committed = progress.applied.max(log.state.commit);
        let members = Members::of(&members, &log, snapshot_file, committed)
            .map_err(|why| ConversionError::damaged(&data_dir.join(MEMBER), why))?;
        let (member_id, cluster_id) = (log.owner.member_id, log.owner.cluster_id);
        let (applied, source, path) = (progress.applied, member_id, files.database_path());
        if !members.present.contains_key(&member_id)
            && let Some(index) = progress.first_missing(applied, &[])
        {
            return Err(ConversionError::LogAhead { directory: data_dir.clone(), index, applied });
        }
        let summary = Summary { applied, source, members, tables, choices, hash: 0 };
        let built = world::offload(move || BuiltCopy::new(summary, versions, &path)).await?;
        for omitted in &built.omitted {
            warn!("this is left out of etcd's users and roles: {omitted}");
        }
        info!(
            member = format_args!("{member_id:x}"),
            cluster = format_args!("{cluster_id:x}"),
            members = built.copy.summary.members.present.len(),
            applied,
            revision = built.store.revision(),
            took_ms = world::whole_ms(started.elapsed()),
            "etcd's data directory was read"
        );
        let status = status(&options, member_id, progress.end, &built.copy, written)?;
        let state = watch::Sender::new((status, Arc::clone(&built.copy)));
        Ok(Self {
            files,
            fingerprint,
            member_id,
            progress,
            built,
            is_store_written: false,
            served: Arc::new(Served { cluster_id, state, has_caller: AtomicBool::new(false) }),
            peers: Peers::new(Arc::clone(&options.net), cluster_id),
            options,
        })
    }

    async fn run(mut self) -> Result<Option<Store>, ConversionError> {
        loop {
            let own = self.served.state.borrow().0.clone();
            let is_urgent = self.served.has_caller.swap(false, Ordering::Relaxed);
            self.peers.poll(&self.built.copy.summary.members, self.member_id, is_urgent).await;
            if let Some(peer) = self.peers.running() {
                // That member has seen this one's state written.
                if own.written.is_some() {
                    return self.finish().await;
                }
                return Err(ConversionError::AlreadyRunning {
                    directory: self.options.data_dir,
                    peer,
                });
            }
            let others = self.peers.by_id.values().filter_map(|peer| peer.status.as_ref().ok());
            let newest = others.chain([&own]).max_by_key(|status| rank(status)).unwrap_or(&own);
            if newest.digest != own.digest {
                let (id, digest) = (newest.record.directory_id, newest.digest);
                self.catch_up(id, digest).await?;
                continue;
            }
            if let Some(others) = self.peers.statuses() {
                let written = self.write(&own, &others).await?;
                if others.iter().all(|other| other.written.as_ref() == Some(&written)) {
                    return self.finish().await;
                }
            }
            self.peers.report();
            world::sleep(INTERVAL).await;
        }
    }

    /// Step 2: takes over the copy `digest` of the member `id`, unless the connection fails.
    async fn catch_up(&mut self, id: u64, digest: u128) -> Result<(), ConversionError> {
        let started = Instant::now();
        let Some(peer) = self.peers.by_id.get_mut(&id) else { return Ok(()) };
        let (label, own) = (peer.label(id), Arc::clone(&self.built.copy));
        let path = self.files.database_path();
        let fetched = async {
            let connection = peer.connection.as_mut().ok_or(Absence::Silent)?;
            let summary = connection.summary(digest).await?;
            let continues = summary.tables.continue_from(&own.summary.tables);
            // If the result differs, the databases had diverged: then everything is fetched.
            for base in if continues { vec![Some(own), None] } else { vec![None] } {
                let revision = base.as_ref().map_or(0, |base| base.summary.tables.revision);
                let later = connection.versions_after(digest, revision).await?;
                let (count, summary, path) = (later.len(), summary.clone(), path.clone());
                let built = world::offload(move || {
                    let mut versions = base.map(|base| base.versions.clone()).unwrap_or_default();
                    versions.extend(later);
                    summary.tables.compact(&mut versions);
                    BuiltCopy::new(summary, versions, &path).ok()
                });
                if let Some(built) = built.await.filter(|built| built.copy.digest == digest) {
                    return Ok(Some((built, count)));
                }
                warn!(peer = label, "the data differs from that of this peer");
            }
            Ok(None)
        };
        let (built, versions) = match fetched.await {
            Ok(fetched) => {
                fetched.ok_or_else(|| ConversionError::Mismatch { peer: label.clone() })?
            }
            Err(absence) => {
                peer.fail(absence);
                return Ok(());
            }
        };
        info!(
            peer = label,
            applied = built.copy.summary.applied,
            revision = built.store.revision(),
            versions,
            took_ms = world::whole_ms(started.elapsed()),
            "the newest data was fetched from another member"
        );
        (self.built, self.is_store_written) = (built, false);
        let written = self.served.state.borrow().0.written.clone();
        self.publish(written)
    }

    /// Step 3, unless it is done. Returns the digest of what is written.
    async fn write(&mut self, own: &Status, others: &[Status]) -> Result<String, ConversionError> {
        let copy = Arc::clone(&self.built.copy);
        let Summary { applied, ref members, ref choices, .. } = copy.summary;
        let all: Vec<&Status> = others.iter().chain([own]).collect();
        let votes = |id: &u64| members.present.get(id).is_some_and(|member| !member.is_learner);
        let founding = Founding {
            cluster_id: self.served.cluster_id,
            index: applied,
            term: all.iter().map(|status| status.log.term).max().unwrap_or(0).max(1),
            members: all.iter().map(|it| (it.record.directory_id, it.record.clone())).collect(),
            voters: members.present.keys().copied().filter(votes).collect(),
            removed: members.removed.clone(),
        };
        let digest = format!("{:032x}", digest(&(copy.digest, &founding)));
        if own.written.as_ref() != Some(&digest) {
            let directory = self.options.data_dir.clone();
            let voters = all.iter().filter(|status| votes(&status.record.directory_id));
            let voters: Vec<LogEnd> = voters.map(|status| status.log).collect();
            if let Some(index) = self.progress.first_missing(applied, &voters) {
                return Err(ConversionError::LogAhead { directory, index, applied });
            }
            let started = Instant::now();
            self.publish(None)?;
            self.mark(Stage::Writing).await?;
            let written = founding.write(&self.options.disk, self.member_id, &mut self.built.store);
            written.await.map_err(|source| ConversionError::Write { directory, source })?;
            let choices = Box::new(choices.clone());
            self.mark(Stage::Written { digest: digest.clone(), choices }).await?;
            self.publish(Some(digest.clone()))?;
            info!(took_ms = world::whole_ms(started.elapsed()), "the converted data was written");
        }
        self.is_store_written = true;
        Ok(digest)
    }

    /// Step 4.
    async fn finish(self) -> Result<Option<Store>, ConversionError> {
        let ConversionOptions { data_dir, disk, record, .. } = &self.options;
        let recorded = Founding::record(disk, self.served.cluster_id, self.member_id, &record.name);
        recorded.await.map_err(ConversionError::writing(data_dir, "directory record"))?;
        self.mark(Stage::Finished).await?;
        info!(
            directory = %data_dir.join(MEMBER).display(),
            "etcd's data was converted; its files are unchanged, and get no later writes"
        );
        Ok(self.is_store_written.then_some(self.built.store))
    }

    fn publish(&self, written: Option<String>) -> Result<(), ConversionError> {
        let copy = &self.built.copy;
        let status = status(&self.options, self.member_id, self.progress.end, copy, written)?;
        self.served.state.send_replace((status, Arc::clone(copy)));
        Ok(())
    }

    async fn mark(&self, stage: Stage) -> Result<(), ConversionError> {
        let ConversionOptions { data_dir, disk, .. } = &self.options;
        Marker::new(self.fingerprint.clone(), stage).save(data_dir, disk).await
    }
}

/// The order of copies. Of those that are equally new, one is chosen, and as its source has it now.
fn rank(status: &Status) -> (u64, u64, bool, u128) {
    (status.applied, status.source, status.source == status.record.directory_id, status.digest)
}

fn status(
    options: &ConversionOptions,
    member_id: u64,
    log: LogEnd,
    copy: &DataCopy,
    written: Option<String>,
) -> Result<Status, ConversionError> {
    let Summary { applied, source, ref members, .. } = copy.summary;
    let Some(member) = members.present.get(&member_id) else {
        return Err(ConversionError::NotAMember { directory: options.data_dir.clone(), member_id });
    };
    let (address, configured) =
        (member.address().unwrap_or_default(), &options.record.peer_address);
    let record = MemberRecord {
        directory_id: member_id,
        peer_address: address.to_owned(),
        peer_urls: member.peer_urls.clone(),
        // etcd ignores its flag for the peer URL after the first start, so that may be wrong.
        former_address: if configured == address { String::new() } else { configured.clone() },
        ..options.record.clone()
    };
    Ok(Status { record, log, applied, source, digest: copy.digest, written })
}
