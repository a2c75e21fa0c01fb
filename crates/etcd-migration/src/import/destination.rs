//! The destination of an import: its state, its limits, and the steps of the import.
//!
//! Writes go through the native API, one replicated step after the other. Reads go through its etcd
//! API, with the same code that reads the source.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use mainstay_client::{
    Client, Cluster, Credentials, Endpoint, Import, ImportState, ImportedLease, KeyValue,
};
use mainstay_world::Net;

use super::{
    EtcdError, ImportError, ImportProgress, ImportSourceData, OnProgress,
    etcd_client::{EtcdClient, EtcdStatus},
    spool::ImportSpool,
};

/// The size limit for the pairs of a step, which leaves some room within the limit for a log entry.
pub(super) const STEP_BYTES_MAX: usize = 7 * 1024 * 1024;

/// The target size of a step in bytes. A step with a single revision may be larger.
pub(super) const STEP_BYTES: usize = 1024 * 1024;

/// The maximum number of keys or leases in a step. A step with a single revision may have more.
pub(super) const STEP_ROWS: usize = 2_000;

/// The approximate size of the numeric fields of a pair in a step, which is JSON.
const PAIR_OVERHEAD_BYTES: usize = 160;

/// How far the revision jumps when an import ends although its source takes writes, so that the two
/// never use the same revision: eleven days of 1,000 writes a second.
pub const REVISION_JUMP: u64 = 1_000_000_000;

/// A user with its password.
#[derive(Clone)]
pub struct Login {
    /// The name.
    pub name: String,
    /// The password.
    pub password: String,
}

/// The destination cluster.
pub(super) struct ImportDestination {
    client: Client,
    logins: Vec<Option<Login>>,
    cluster: Cluster,
    state: ImportState,
    limits: DestinationLimits,
    etcd: EtcdClient,
}

/// The limits of the destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DestinationLimits {
    pub(super) key_bytes_max: u64,
    pub(super) value_bytes_max: u64,
    pub(super) quota_bytes: u64,
    pub(super) lease_ttl_ms_min: u64,
}

/// The first of `logins` that may administer the cluster of `client`, and a client with it. `None`
/// stands for no password, as with a certificate.
///
/// # Errors
/// The cluster accepts none of them, or cannot be reached.
///
/// # Panics
/// If `logins` is empty.
pub async fn administrator(
    client: &Client,
    logins: &[Option<Login>],
) -> Result<(Option<Login>, Client), ImportError> {
    let mut refusal = None;
    for login in logins {
        let credentials = login.as_ref().map(|it| Credentials::new(&it.name, &it.password));
        let client = client.with_credentials(credentials);
        match client.import_state().await {
            Ok(_state) => return Ok((login.clone(), client)),
            Err(error) if error.problem().is_some_and(|it| matches!(it.status, 401 | 403)) => {
                refusal.get_or_insert(error);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(refusal.expect("there is a login").into())
}

impl ImportDestination {
    /// Queries the state of the cluster.
    pub(super) async fn connect(
        client: &Client,
        logins: Vec<Option<Login>>,
        net: Arc<dyn Net>,
        endpoints: Vec<Endpoint>,
    ) -> Result<Self, ImportError> {
        let (login, client) = administrator(client, &logins).await?;
        let cluster = client.cluster().await?.value;
        let state = client.import_state().await?.value;
        let mut etcd = EtcdClient::connect(net, endpoints).await.map_err(|error| match error {
            EtcdError::Unavailable(why) => ImportError::Unavailable(why),
            other => other.into(),
        })?;
        if let Some(Login { name, password }) = login {
            etcd.log_in(name, password).await?;
        }
        let limits = DestinationLimits {
            key_bytes_max: setting(&cluster, "key_bytes_max")?,
            value_bytes_max: setting(&cluster, "value_bytes_max")?,
            quota_bytes: setting(&cluster, "quota_bytes")?,
            lease_ttl_ms_min: setting(&cluster, "lease_ttl_ms_min")?,
        };
        Ok(Self { client, logins, cluster, state, limits, etcd })
    }

    /// Chooses a login again, after the users have changed.
    pub(super) async fn log_in(&mut self) -> Result<(), ImportError> {
        let (login, client) = administrator(&self.client, &self.logins).await?;
        self.client = client;
        if let Some(Login { name, password }) = login {
            self.etcd.log_in(name, password).await?;
        }
        Ok(())
    }

    /// The logins that the import may use.
    pub(super) fn logins(&self) -> &[Option<Login>] {
        &self.logins
    }

    /// The client for its native API.
    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    /// The limits of the cluster.
    pub(super) const fn limits(&self) -> DestinationLimits {
        self.limits
    }

    /// The client for its etcd API.
    pub(super) const fn etcd(&mut self) -> &mut EtcdClient {
        &mut self.etcd
    }

    /// Whether no data of this import has arrived yet.
    pub(super) const fn is_empty(&self) -> bool {
        self.state.keys == 0 && self.state.leases == 0
    }

    /// The revision of the cluster after the last step or query.
    pub(super) const fn revision(&self) -> u64 {
        self.state.revision
    }

    /// Whether the import was begun, by this command or an earlier one.
    pub(super) const fn has_begun(&self) -> bool {
        self.state.source.is_some()
    }

    /// Queries the state of an import that has begun.
    pub(super) async fn refresh(&mut self) -> Result<ImportState, ImportError> {
        match self.client.import_state().await {
            Ok(state) if self.has_begun() && state.value.source == self.state.source => {
                self.state = state.value;
                Ok(self.state)
            }
            Ok(state)
                if state.value.revision >= self.state.revision.saturating_add(REVISION_JUMP) =>
            {
                let why = "another command has abandoned the import, so this cluster takes writes \
                    without having all of etcd's";
                Err(ImportError::Refused(why.to_owned()))
            }
            Ok(_) => Err(ImportError::Ended),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that the cluster is empty, or continues the import of the same source.
    pub(super) fn check(&self, source: &EtcdStatus) -> Result<(), ImportError> {
        let ImportState { keys, leases, .. } = self.state;
        if source.cluster_id == self.cluster.cluster_id {
            return Err(ImportError::Refused(
                "--from and --endpoints are the same cluster: name the etcd to read with --from, \
                 and the new cluster with --endpoints; nothing was done"
                    .to_owned(),
            ));
        }
        match self.state.source {
            Some(running) if running == source.cluster_id => Ok(()),
            Some(running) => Err(ImportError::Refused(format!(
                "this cluster is being filled from another one, {running:x}, and not from \
                 {:x}: go on with that import, give it up with --abandon, or take new data \
                 directories; nothing was done",
                source.cluster_id
            ))),
            None if keys == 0 && leases == 0 => Ok(()),
            None => Err(ImportError::Refused(format!(
                "this cluster is not empty (keys: {keys}, leases: {leases}), and an import needs an \
                 empty one: start a new cluster, or delete what is here (mainstay del --all, mainstay \
                 lease revoke); nothing was done"
            ))),
        }
    }

    /// Checks that the revisions of the source are higher than the revision of this cluster.
    pub(super) fn check_revision(&self, first: Option<u64>, last: u64) -> Result<(), ImportError> {
        let here = self.state.revision;
        let goes_on = self.state.source.is_some();
        let fits = here <= last && (goes_on || first.is_none_or(|first| here < first));
        if fits {
            return Ok(());
        }
        let first = first.unwrap_or(last);
        Err(ImportError::Refused(format!(
            "this cluster is at revision {here} already, the oldest key of the source was written \
             at {first} and the source is at {last}; revisions never go back: start a cluster \
             with new data directories; nothing was done"
        )))
    }

    /// Begins the import, or continues an interrupted one.
    pub(super) async fn begin(&mut self, source: u64) -> Result<(), ImportError> {
        self.client.import(&Import::Begin { source }).await?;
        self.state = self.client.import_state().await?.value;
        Ok(())
    }

    /// Before an interrupted import continues: deletes the keys here that have changed or been
    /// deleted in the source since, and ends the leases that the source no longer has.
    pub(super) async fn forget_what_changed(
        &mut self,
        data: &ImportSourceData,
        progress: OnProgress<'_>,
    ) -> Result<(), ImportError> {
        let revision = self.state.revision;
        let mut changed: Vec<Bytes> = Vec::new();
        let mut same = 0_u64;
        let walked = self.etcd.walk(revision, |here, _all| {
            progress(ImportProgress::Keys(1));
            if data.spool.contains(&here)? {
                same += 1;
            } else {
                changed.push(here.key);
            }
            Ok(())
        });
        walked.await?;
        let wanted = data.spool.count_up_to(revision)?;
        if same != wanted {
            return Err(ImportError::Refused(format!(
                "what an interrupted import left behind is not the beginning of what the source \
                 has now ({same} keys up to revision {revision} are the same, of {wanted}): it \
                 cannot be gone on with; give it up with --abandon and take new data directories"
            )));
        }
        for keys in changed.chunks(STEP_ROWS) {
            // The history loses these keys. This also fails if another import is writing.
            self.compact(revision).await?;
            self.client.import(&Import::Forget { keys: keys.to_vec() }).await?;
        }
        self.end_leases(&data.leases).await
    }

    async fn end_leases(&mut self, wanted: &[ImportedLease]) -> Result<(), ImportError> {
        let wanted: BTreeSet<u64> = wanted.iter().map(|lease| lease.id).collect();
        let here = self.etcd.leases(&BTreeSet::new()).await?;
        let ended: Vec<u64> =
            here.iter().map(|lease| lease.id).filter(|id| !wanted.contains(id)).collect();
        self.remove_leases(&ended).await
    }

    /// Removes leases, which must have no keys.
    pub(super) async fn remove_leases(&self, ended: &[u64]) -> Result<(), ImportError> {
        for ended in ended.chunks(STEP_ROWS) {
            let step = Import::Leases { ended: ended.to_vec(), granted: Vec::new() };
            self.client.import(&step).await?;
        }
        Ok(())
    }

    /// Writes the leases.
    pub(super) async fn write_leases(&self, leases: &[ImportedLease]) -> Result<(), ImportError> {
        for granted in leases.chunks(STEP_ROWS) {
            let step = Import::Leases { ended: Vec::new(), granted: granted.to_vec() };
            self.client.import(&step).await?;
        }
        Ok(())
    }

    /// Writes the keys that have not arrived yet. A step contains whole revisions only.
    pub(super) async fn write_pairs(
        &mut self,
        spool: &ImportSpool,
        progress: OnProgress<'_>,
    ) -> Result<(), ImportError> {
        progress(ImportProgress::Keys(spool.count_up_to(self.state.revision)?));
        let mut pairs: Vec<KeyValue> = Vec::new();
        let mut bytes = 0;
        let mut rest = spool.after(self.state.revision).peekable();
        while let Some(first) = rest.next().transpose()? {
            let revision = first.mod_revision;
            let mut group = vec![first];
            // An error is taken, too, so that no step has a part of a revision.
            while let Some(pair) =
                rest.next_if(|next| !next.as_ref().is_ok_and(|it| it.mod_revision != revision))
            {
                group.push(pair?);
            }
            let group_bytes: usize = group.iter().map(step_bytes).sum();
            let is_full = bytes + group_bytes > STEP_BYTES || pairs.len() >= STEP_ROWS;
            if is_full && !pairs.is_empty() {
                self.write_step(std::mem::take(&mut pairs), progress).await?;
                bytes = 0;
            }
            pairs.extend(group);
            bytes += group_bytes;
        }
        if pairs.is_empty() {
            return Ok(());
        }
        self.write_step(pairs, progress).await
    }

    async fn write_step(
        &mut self,
        mut pairs: Vec<KeyValue>,
        progress: OnProgress<'_>,
    ) -> Result<(), ImportError> {
        let count = pairs.len() as u64;
        // A copy is not the history of its source, so watches must not take it for that.
        pairs.extend(pairs.last().map(|pair| Import::compaction(pair.mod_revision)));
        self.write_changes(pairs).await?;
        progress(ImportProgress::Keys(count));
        Ok(())
    }

    /// Writes whole revisions as one step.
    pub(super) async fn write_changes(&mut self, pairs: Vec<KeyValue>) -> Result<(), ImportError> {
        let step = Import::Pairs { after_revision: self.state.revision, pairs };
        self.state.revision = self.client.import(&step).await?.value.revision;
        Ok(())
    }

    /// Compacts the cluster to `revision`, and moves it there if it is behind.
    pub(super) async fn compact(&mut self, revision: u64) -> Result<(), ImportError> {
        self.write_changes(vec![Import::compaction(revision)]).await
    }

    /// Ends the import; the cluster is compacted to `revision`, and moves there if it is behind.
    pub(super) async fn end(&mut self, revision: u64) -> Result<ImportState, ImportError> {
        let step = Import::End { after_revision: self.state.revision, revision };
        let ended = self.client.import(&step).await?.value;
        let (revision, keys, leases) = (ended.revision, ended.keys, ended.leases);
        self.state = ImportState { source: None, revision, keys, leases };
        Ok(self.state)
    }
}

/// The value of a replicated setting that is a number, in JSON as a number or as a decimal string.
fn setting(cluster: &Cluster, name: &'static str) -> Result<u64, ImportError> {
    let value = cluster.settings.get(name);
    let number = value.and_then(|value| {
        value.as_u64().or_else(|| value.as_str().and_then(|text| text.parse().ok()))
    });
    number.ok_or_else(|| {
        ImportError::Refused(format!("the cluster does not say what its setting {name} is"))
    })
}

/// The approximate size of a pair in a step.
pub(super) fn step_bytes(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value.len() + PAIR_OVERHEAD_BYTES
}
