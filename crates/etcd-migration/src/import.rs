//! Copies the keys of a running etcd into an empty cluster, with their revisions, and its leases,
//! users and roles.
//!
//! First the whole source is read at one revision onto disk (`etcd_client`, `spool`), and checked
//! against the limits of the cluster (`limit_check`). Then it is written step by step
//! (`destination`, `users`), read back through the same API as the source, and compared. The effect
//! of each step on the store, and the state after an interrupted import, are defined by
//! [`mainstay_kv::Import`]. Instead of ending after the copy, an import can keep up with the source
//! until a switch (`follow`).
//!
//! Unlike the rest of this crate, this is a client: it runs in `mainstay import-etcd`.

mod destination;
mod error;
mod etcd_client;
mod follow;
mod limit_check;
mod spool;
mod users;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use mainstay_client::{Client, Endpoint, ImportedLease};
use mainstay_world::Net;

use self::{
    destination::ImportDestination,
    etcd_client::EtcdClient,
    limit_check::ImportLimitCheck,
    spool::{ImportSpool, KeyspaceChecksum},
};
pub use self::{
    error::ImportError,
    etcd_client::{EtcdError, EtcdStatus},
    follow::{FollowLag, Follower, SwitchOutcome},
};
use crate::db_file::reader::users::SnapshotUsersAndRoles;

/// How often the source is read before giving up. A read fails if etcd compacts its revision in the
/// meantime.
const READ_ATTEMPTS_MAX: u32 = 5;

/// How far the revision jumps when an import ends although its source takes writes, so that the two
/// never use the same revision: eleven days of 1,000 writes a second.
pub const REVISION_JUMP: u64 = 1_000_000_000;

/// The etcd that is read.
pub struct ImportSource(EtcdClient);

/// What an import reports while it runs.
#[derive(Debug)]
pub enum ImportProgress<'a> {
    /// A phase begins; it handles this many keys, or 0 if that is not known yet.
    Phase(&'static str, u64),
    /// The number of keys of the phase has become known.
    Total(u64),
    /// This many further keys were handled.
    Keys(u64),
    /// The source is read again after this error.
    Restart(&'a EtcdError),
    /// A follower has compared the two sides, or recovers from a failure.
    Note(&'a str),
    /// A follower is this far behind; reported every second.
    Lag(FollowLag),
}

/// Receives the progress of an import.
pub type OnProgress<'a> = &'a dyn Fn(ImportProgress<'_>);

/// An import whose source and destination were checked. Its steps are separate methods, so that the
/// caller decides which of them a signal may interrupt.
pub struct Importer<'a> {
    /// What the source says of itself.
    pub source_status: EtcdStatus,
    /// The users and roles to import; none before [`Self::read_users`].
    pub users: SnapshotUsersAndRoles,
    source: EtcdClient,
    destination: ImportDestination<'a>,
    spool_dir: PathBuf,
    progress: OnProgress<'a>,
}

/// The keys and leases of the source at one revision. Dropping it deletes its files.
pub struct ImportSourceData {
    revision: u64,
    spool: ImportSpool,
    /// Those that are alive, followed by the `ended_leases`.
    leases: Vec<ImportedLease>,
    ended_leases: usize,
}

/// How an import without following has ended.
#[derive(Debug)]
pub struct ImportEnd {
    /// The users that the destination had already.
    pub existing_users: Vec<String>,
    /// The revision of the source just before the end; `None` if it could not be read. Unless it is
    /// the one that was imported, the revision of the destination has jumped.
    pub source_revision: Option<u64>,
}

/// The size of the source or of the destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyspaceTotals {
    /// The number of keys.
    pub keys: u64,
    /// The size of keys and values.
    pub bytes: u64,
    /// The number of leases.
    pub leases: u64,
    /// The revision.
    pub revision: u64,
}

impl ImportSource {
    /// Connects to the first endpoint that can be reached.
    ///
    /// # Errors
    /// There is none.
    pub async fn connect(net: Arc<dyn Net>, endpoints: Vec<Endpoint>) -> Result<Self, ImportError> {
        EtcdClient::connect(net, endpoints).await.map(Self).map_err(ImportError::of_source)
    }

    /// Logs in, now and whenever the token expires.
    ///
    /// # Errors
    /// The login is refused.
    pub async fn log_in(&mut self, name: String, password: String) -> Result<(), ImportError> {
        self.0.log_in(name, password).await.map_err(ImportError::of_source)
    }
}

impl ImportSourceData {
    /// The size of the data, without the leases that have ended.
    #[must_use]
    pub fn totals(&self) -> KeyspaceTotals {
        let (keys, bytes) = (self.spool.fingerprint().keys(), self.spool.fingerprint().bytes());
        let leases = (self.leases.len() - self.ended_leases) as u64;
        KeyspaceTotals { keys, bytes, leases, revision: self.revision }
    }

    /// The number of leases that keys refer to, but that had expired before they were read.
    #[must_use]
    pub const fn ended_leases(&self) -> usize {
        self.ended_leases
    }
}

impl<'a> Importer<'a> {
    /// Checks that the cluster of `client`, whose etcd API is at `endpoints`, is empty or continues
    /// an import of the same source.
    ///
    /// # Errors
    /// It does not, or a cluster cannot be read. Nothing was done.
    pub async fn new(
        ImportSource(mut source): ImportSource,
        client: &'a Client,
        (net, endpoints): (Arc<dyn Net>, Vec<Endpoint>),
        spool_dir: PathBuf,
        progress: OnProgress<'a>,
    ) -> Result<Self, ImportError> {
        let source_status = source.status().await.map_err(ImportError::of_source)?;
        let destination = ImportDestination::connect(client, net, endpoints).await?;
        destination.check(&source_status)?;
        let users = SnapshotUsersAndRoles::default();
        Ok(Self { source_status, users, source, destination, spool_dir, progress })
    }

    /// Reads the users and roles of the source, if it has any.
    ///
    /// # Errors
    /// They cannot be read or imported. Nothing was done.
    pub async fn read_users(&mut self) -> Result<(), ImportError> {
        if self.source_status.has_users {
            let read = users::read(&mut self.source, &self.spool_dir).await;
            self.users = read.map_err(ImportError::of_source)?;
        }
        Ok(())
    }

    /// Reads the whole source at one revision, and checks that the destination can take it.
    ///
    /// # Errors
    /// It cannot be read, or does not fit. Nothing was done.
    pub async fn read(&mut self) -> Result<ImportSourceData, ImportError> {
        let mut attempts = 1;
        let data = loop {
            match self.read_once().await {
                Err(ImportError::Etcd(error @ EtcdError::Compacted { .. }))
                    if attempts < READ_ATTEMPTS_MAX =>
                {
                    (self.progress)(ImportProgress::Restart(&error));
                    attempts += 1;
                }
                data => break data.map_err(ImportError::of_source)?,
            }
        };
        let checked = ImportLimitCheck::of(&data, self.destination.limits())?;
        checked.verdict()?;
        self.destination.check_revision(checked.first_revision, data.revision)?;
        Ok(data)
    }

    /// Begins the import, or continues an interrupted one; the destination refuses writes from now
    /// on.
    ///
    /// # Errors
    /// The call failed.
    pub async fn begin(&mut self) -> Result<(), ImportError> {
        self.destination.begin(self.source_status.cluster_id).await
    }

    /// Writes the data and ends the import.
    ///
    /// # Errors
    /// A step failed; the import can be continued.
    pub async fn write(&mut self, data: &ImportSourceData) -> Result<ImportEnd, ImportError> {
        self.write_keys(data).await?;
        let existing_users = users::write(self.destination.etcd(), &self.users).await?;
        let source_revision = self.source.revision().await.ok();
        let revision = match source_revision {
            Some(present) if present == data.revision => present,
            other => data.revision.max(other.unwrap_or(0)).saturating_add(REVISION_JUMP),
        };
        self.destination.end(revision).await?;
        Ok(ImportEnd { existing_users, source_revision })
    }

    async fn write_keys(&mut self, data: &ImportSourceData) -> Result<(), ImportError> {
        let Self { destination, progress, .. } = self;
        let keys = data.spool.fingerprint().keys();
        if !destination.is_empty() {
            progress(ImportProgress::Phase("compare", keys));
            destination.forget_what_changed(data, progress).await?;
        }
        destination.write_leases(&data.leases).await?;
        progress(ImportProgress::Phase("write", keys));
        destination.write_pairs(&data.spool, progress).await
    }

    /// Reads the destination back through the same API as the source, and compares.
    ///
    /// # Errors
    /// It cannot be read, or differs.
    pub async fn verify(&mut self, data: &ImportSourceData) -> Result<KeyspaceTotals, ImportError> {
        let (revision, expected) = (self.destination.revision(), data.spool.fingerprint());
        let found = self
            .read_back(revision)
            .await
            .map_err(ImportError::during("the import is complete; reading it back failed"))?;
        let etcd = self.destination.etcd();
        let ids = data.leases.iter().map(|lease| lease.id).collect();
        let leases =
            etcd.leases(&ids).await.map_err(ImportError::during("read the leases back"))?;
        let has_arrived = |lease: &&ImportedLease| {
            leases.iter().any(|here| (here.id, here.ttl_ms) == (lease.id, lease.ttl_ms))
        };
        let alive = &data.leases[..data.leases.len() - data.ended_leases];
        let leases = alive.iter().filter(has_arrived).count() as u64;
        if found.value() != expected.value() {
            return Err(ImportError::Mismatch {
                found: found.keys(),
                expected: expected.keys(),
                revision,
            });
        }
        Ok(KeyspaceTotals { keys: found.keys(), bytes: found.bytes(), leases, revision })
    }

    async fn read_back(&mut self, revision: u64) -> Result<KeyspaceChecksum, ImportError> {
        (self.progress)(ImportProgress::Phase("verify", 0));
        checksum(self.destination.etcd(), revision, self.progress).await
    }

    /// Whether the destination has the keys that the source had at the same revision, and claims no
    /// history from before its copy.
    async fn compare(&mut self) -> Result<bool, ImportError> {
        let Self { source, destination, progress, .. } = self;
        let revision = destination.revision();
        if revision > 1 && !destination.etcd().is_compacted(1).await? {
            return Ok(false);
        }
        progress(ImportProgress::Phase("compare", 0));
        let (wanted, found) = tokio::try_join!(
            checksum(source, revision, &|_progress| {}),
            checksum(destination.etcd(), revision, *progress),
        )?;
        Ok(found.value() == wanted.value())
    }

    async fn read_once(&mut self) -> Result<ImportSourceData, ImportError> {
        let revision = self.source.revision().await?;
        (self.progress)(ImportProgress::Phase("read", 0));
        let mut spool = ImportSpool::new(&self.spool_dir)?;
        let mut attached = BTreeSet::new();
        let walked = self.source.walk(revision, |pair, all| {
            (self.progress)(ImportProgress::Total(all));
            (self.progress)(ImportProgress::Keys(1));
            if pair.lease != 0 {
                attached.insert(pair.lease);
            }
            spool.push(&pair)
        });
        walked.await?;
        // Leases have no revisions, so they are read after the keys. A lease that is missing now
        // has expired since, and its keys were deleted with it.
        let alive = self.source.leases(&attached).await?;
        let mut leases: Vec<_> = alive
            .iter()
            .map(|lease| ImportedLease { id: lease.id, ttl_ms: lease.ttl_ms })
            .collect();
        let ids: BTreeSet<u64> = alive.iter().map(|lease| lease.id).collect();
        let ttl_ms = self.destination.limits().lease_ttl_ms_min;
        leases.extend(attached.difference(&ids).map(|&id| ImportedLease { id, ttl_ms }));
        Ok(ImportSourceData { revision, spool, ended_leases: leases.len() - alive.len(), leases })
    }
}

/// The checksum of all keys of a server at `revision`.
async fn checksum(
    server: &mut EtcdClient,
    revision: u64,
    progress: OnProgress<'_>,
) -> Result<KeyspaceChecksum, ImportError> {
    let mut sum = KeyspaceChecksum::default();
    let walked = server.walk(revision, |pair, all| {
        sum.add(&pair);
        progress(ImportProgress::Total(all));
        progress(ImportProgress::Keys(1));
        Ok(())
    });
    walked.await?;
    Ok(sum)
}
