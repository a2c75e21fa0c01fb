//! Copies the keys of a running etcd into an empty cluster, with their revisions, and its leases,
//! users and roles.
//!
//! First the whole source is read at one revision onto disk (`etcd_client`, `spool`), and checked
//! against the limits of the cluster (`limit_check`). Then it is written step by step
//! (`destination`), read back through the same API as the source, and compared. Users come before
//! the first key (`users`), so that the copy is never more open than its source. The effect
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
use mainstay_etcd_protocol::convert::is_alarm;
use mainstay_world::Net;

use self::{
    destination::ImportDestination,
    etcd_client::EtcdClient,
    limit_check::check_limits,
    spool::{ImportSpool, KeyspaceChecksum},
};
pub use self::{
    destination::{Login, REVISION_JUMP, administrator},
    error::{EtcdError, ImportError},
    etcd_client::EtcdStatus,
    follow::{Fence, FollowLag, Follower, SwitchOutcome},
    users::{ImportedUsers, unmark_users},
};

/// How often the source is read before giving up. A read fails if etcd compacts its revision in the
/// meantime.
const READ_ATTEMPTS_MAX: u32 = 5;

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
    pub users: ImportedUsers,
    source: EtcdClient,
    destination: ImportDestination,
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

    fn alive_leases(&self) -> &[ImportedLease] {
        &self.leases[..self.leases.len() - self.ended_leases]
    }
}

impl<'a> Importer<'a> {
    /// Checks that the cluster of `client`, whose etcd API is at `endpoints`, is empty or continues
    /// an import of the same source. The import uses the first of `logins` that the cluster accepts.
    ///
    /// # Errors
    /// It does not, or a cluster cannot be read. Nothing was done.
    pub async fn new(
        ImportSource(mut source): ImportSource,
        (client, logins): (&Client, Vec<Option<Login>>),
        (net, endpoints): (Arc<dyn Net>, Vec<Endpoint>),
        spool_dir: PathBuf,
        progress: OnProgress<'a>,
    ) -> Result<Self, ImportError> {
        let source_status = source.status().await.map_err(ImportError::of_source)?;
        let destination = ImportDestination::connect(client, logins, net, endpoints).await?;
        destination.check(&source_status)?;
        let users = ImportedUsers::default();
        Ok(Self { source_status, users, source, destination, spool_dir, progress })
    }

    /// Reads the users and roles of the source, which the import keeps up with from now on.
    /// `ends_import` is false for a command that only follows.
    ///
    /// # Errors
    /// They cannot be read or imported. Nothing was done.
    pub async fn read_users(&mut self, ends_import: bool) -> Result<(), ImportError> {
        self.users = ImportedUsers::wanted(ends_import);
        Box::pin(self.users.read(&mut self.source, &self.destination, &self.spool_dir)).await
    }

    /// Checks that the destination is closed to anonymous clients if only its demand for a
    /// certificate closes the source. The two networks present no certificate.
    ///
    /// # Errors
    /// It is open. Nothing was done.
    pub async fn check_certificates(
        &mut self,
        to_source: Arc<dyn Net>,
        to_destination: Arc<dyn Net>,
    ) -> Result<(), ImportError> {
        if self.users.source.is_enabled
            || !self.destination.etcd().serves_anybody(to_destination).await?
            || self.source.serves_anybody(to_source).await.map_err(ImportError::of_source)?
        {
            return Ok(());
        }
        let why = "etcd requires a client certificate, but this cluster serves everybody; nothing \
            was done. Let it require certificates (option client_cert_auth) or users (`mainstay \
            auth enable`). --without-users makes a copy that everybody can read";
        Err(ImportError::Refused(why.to_owned()))
    }

    /// The client of the destination, with the login that it accepts.
    #[must_use]
    pub const fn client(&self) -> &Client {
        self.destination.client()
    }

    /// The present revision of the source, if it can be read.
    pub async fn source_revision(&mut self) -> Option<u64> {
        self.source.revision().await.ok()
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
        let first_revision = check_limits(&data, self.destination.limits())?;
        self.destination.check_revision(first_revision, data.revision)?;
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

    /// Ends the import, after `data` was written. Returns the revision of the source just before,
    /// if that could be read. Unless it is the revision of `data`, the end needs `may_miss_writes`,
    /// and the revision of the destination jumps.
    ///
    /// # Errors
    /// Writes may be missing, or a step failed; the import can be continued.
    pub async fn end(
        &mut self,
        data: &ImportSourceData,
        may_miss_writes: bool,
    ) -> Result<Option<u64>, ImportError> {
        let imported = data.revision;
        let present = match self.write_late_changes(data).await {
            Err(error) if may_miss_writes && error.is_temporary() => None,
            present => Some(present?),
        };
        let revision = match present {
            Some(present) if present == imported => imported,
            Some(present) if !may_miss_writes => {
                return Err(ImportError::Refused(format!(
                    "etcd has moved on from revision {imported} to {present}, and those writes are \
                     missing here. Stop its writers, or use --follow and --switch, which lose no \
                     write; --accept-missing-writes ends the import without them"
                )));
            }
            other => imported.max(other.unwrap_or(0)).saturating_add(REVISION_JUMP),
        };
        self.destination.end(revision).await?;
        Ok(present)
    }

    /// The revision of the destination.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.destination.revision()
    }

    /// Writes the changes since `data` that have no revision: of users, and of leases without keys.
    /// Returns the revision of the source after that.
    async fn write_late_changes(&mut self, data: &ImportSourceData) -> Result<u64, ImportError> {
        self.users.distrust_old_source();
        self.follow_users().await?;
        let present = self.source.lease_ids().await?;
        let revision = self.source.revision().await?;
        if revision != data.revision {
            return Ok(revision);
        }
        let known: BTreeSet<u64> = data.leases.iter().map(|lease| lease.id).collect();
        let granted: Vec<u64> = present.difference(&known).copied().collect();
        let ended_ttl_ms = self.destination.limits().lease_ttl_ms_min;
        let granted = self.source.granted_leases(&granted, ended_ttl_ms).await?;
        self.destination.write_leases(&granted).await?;
        let ended = data
            .alive_leases()
            .iter()
            .map(|it| it.id)
            .filter(|id| !present.contains(id) && !is_alarm(*id));
        self.destination.remove_leases(&ended.collect::<Vec<_>>()).await?;
        Ok(self.source.revision().await?)
    }

    /// Writes the changes of users and roles.
    async fn follow_users(&mut self) -> Result<(), ImportError> {
        Box::pin(self.users.read(&mut self.source, &self.destination, &self.spool_dir)).await?;
        Box::pin(self.users.write(&mut self.destination)).await
    }

    /// Writes the users and then the data.
    ///
    /// # Errors
    /// A step failed; the import can be continued.
    pub async fn write(&mut self, data: &ImportSourceData) -> Result<(), ImportError> {
        self.follow_users().await?;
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
        let found = self.read_back(revision).await?;
        let etcd = self.destination.etcd();
        let ids = data.leases.iter().map(|lease| lease.id).collect();
        let leases =
            etcd.leases(&ids).await.map_err(ImportError::during("read the leases back"))?;
        let leases = data.alive_leases().iter().filter(|it| leases.contains(it)).count() as u64;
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
        let mut leases = self.source.leases(&attached).await?;
        let alive: BTreeSet<u64> = leases.iter().map(|lease| lease.id).collect();
        let ttl_ms = self.destination.limits().lease_ttl_ms_min;
        leases.extend(attached.difference(&alive).map(|&id| ImportedLease { id, ttl_ms }));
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
