//! Decides who reads the cluster's own archive for a command: this machine, or a node.
//!
//! This machine does if it can, because that takes nothing from the nodes and needs no role. An
//! operator's laptop often has neither the mount, the credentials nor the key, which the nodes have.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::Context as _;
use mainstay_client::{BackupVerification, BaseList, Client, LostWritePage};
use mainstay_disaster_recovery::{
    ArchiveContents, CLEAR_ENTRY, ClusterName, EncryptionKeys, LostWritesCursor, ProgressReporter,
    RestoreSource, lost_archive_end, verify_archive,
};
use mainstay_world::timeout;

use super::{node_job, progress_bar::RecoveryProgressBar};
use crate::{
    exit::{CommandRefused, UsageError},
    output::{Output, error_report::note},
};

/// How long this machine tries to list the archive before a node is asked instead.
const LISTING_MAX: Duration = Duration::from_secs(10);

const KEY_NOT_CHECKED: &str = "this machine cannot read the archive, so the key file was not \
    checked; run the command on a machine that can, or without a key file so that a node reads it";

/// The archive of a cluster, wherever it is read.
pub(super) struct ArchiveAccess {
    client: Client,
    /// The archive as this machine reads it; `None` if a node does, through the routes below `/v1/backup`.
    pub(super) direct: Option<ArchiveContents>,
}

/// What a command does with the key file, if the user has given one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyUse {
    /// It only decrypts with it, so a node's key is as good.
    Decrypt,
    /// Its success tells the user that this key works, which a node cannot tell.
    Check,
}

impl ArchiveAccess {
    /// The access to the archive of the cluster, or to that of `cluster` in the same store.
    pub(super) async fn of_cluster(
        client: &Client,
        cluster: Option<ClusterName>,
        keys: &EncryptionKeys,
        key_use: KeyUse,
        output: Output,
    ) -> anyhow::Result<Self> {
        let backup = client.backup().await;
        let backup = backup
            .context("the cluster cannot say where its archive is; name it with --from")?
            .value;
        let url = backup.url.ok_or_else(|| {
            CommandRefused("this cluster has no archive; name one with --from".to_owned())
        })?;
        if cluster.is_some() {
            return Self::named(client, &url, cluster, keys).await;
        }
        let mut opening = pin!(open(&url, Some(backup.cluster_id.into()), keys));
        let is_encrypted = backup.keys.first().is_some_and(|writing| writing != CLEAR_ENTRY);
        let has_key = keys.names().iter().any(|name| name != CLEAR_ENTRY);
        let checks_key = has_key && key_use == KeyUse::Check;
        // Opening succeeds with a wrong key. That is reported later, so no node hides the error.
        let lacks_key = is_encrypted && !has_key;
        let opened = if lacks_key { None } else { timeout(LISTING_MAX, &mut opening).await.ok() };
        // For a user without the role root, only this machine is left.
        if !checks_key && !matches!(opened, Some(Ok(_))) && client.jobs().await.is_ok() {
            note("this machine cannot read the archive, so a node of the cluster reads it", output);
            return Ok(Self { client: client.clone(), direct: None });
        }
        let opened = match opened {
            Some(opened) => opened,
            None => opening.await,
        };
        let contents = if checks_key { opened.context(KEY_NOT_CHECKED)? } else { opened? };
        let current_chain = backup.chain.and_then(|name| u64::from_str_radix(&name, 16).ok());
        Ok(Self {
            client: client.clone(),
            direct: Some(ArchiveContents { current_chain, ..contents }),
        })
    }

    /// The direct access to the archive at `url`.
    pub(super) async fn named(
        client: &Client,
        url: &str,
        cluster: Option<ClusterName>,
        keys: &EncryptionKeys,
    ) -> anyhow::Result<Self> {
        Ok(Self { client: client.clone(), direct: Some(open(url, cluster, keys).await?) })
    }

    pub(super) async fn bases(&self) -> anyhow::Result<BaseList> {
        Ok(match &self.direct {
            Some(contents) => contents.bases().await?,
            None => self.client.bases().await?.value,
        })
    }

    pub(super) async fn lost_writes(&self, cursor: Option<&str>) -> anyhow::Result<LostWritePage> {
        Ok(match &self.direct {
            Some(contents) => {
                contents.lost_writes(cursor.and_then(LostWritesCursor::parse)).await?
            }
            None => self.client.lost_writes(cursor).await?.value,
        })
    }

    /// Reads the whole archive and compares every state hash.
    pub(super) async fn verify(self) -> anyhow::Result<BackupVerification> {
        let Self { client, direct } = self;
        let Some(ArchiveContents { first, current_chain, .. }) = direct else {
            let job = node_job::follow(&client, client.start_verification().await?.value).await?;
            return job.verification.clone().ok_or_else(|| node_job::failure(&job));
        };
        let progress: Arc<dyn ProgressReporter> = Arc::new(RecoveryProgressBar::default());
        let mut found =
            Box::pin(verify_archive(&first, &progress)).await?.into_report(current_chain);
        if current_chain.is_some() {
            let backup = client.backup().await;
            let backup =
                backup.context("the cluster cannot say whether the archive's end is there")?;
            found.problems.extend(lost_archive_end(&backup.value));
        }
        Ok(found)
    }
}

async fn open(
    url: &str,
    cluster: Option<ClusterName>,
    keys: &EncryptionKeys,
) -> anyhow::Result<ArchiveContents> {
    match RestoreSource::find(url, keys).await? {
        RestoreSource::Archive(lines) => {
            Ok(ArchiveContents { first: lines.archive_of(cluster)?, lines, current_chain: None })
        }
        RestoreSource::File(path) => {
            let why = format!("{} is a file; --from is the URL of an archive", path.display());
            Err(UsageError(why).into())
        }
    }
}
