//! The cluster's archive and its restore drills, as the responding node sees them.

use std::time::Duration;

use http::Method;
use mainstay_api::{Backup, BackupPoint, BaseList, DrillStarted, Drills, LostWritePage};
use mainstay_world::Instant;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

/// The longest that a base may take: it has the whole state, and the store may be slow.
const BASE_TIME_MAX: Duration = Duration::from_secs(3_600);

/// The longest that a node takes to list its archive.
const LISTING_TIME_MAX: Duration = Duration::from_secs(60);

impl Client {
    /// The state of the archive.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn backup(&self) -> Result<Response<Backup>, CallError> {
        self.call_json(&Call::read("/v1/backup")).await
    }

    /// Archives the present state as a base, from which a restore can start. Repeating it costs
    /// another upload and nothing else. The upload may take longer than the timeout of other calls.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn archive_base(&self) -> Result<Response<BackupPoint>, CallError> {
        // If no node responds, this call fails without waiting for the long upload timeout.
        self.backup().await?;
        let call = Call::write(Method::POST, "/v1/backup/base");
        self.call_json_until(&call, Instant::now() + BASE_TIME_MAX).await
    }

    /// The base backups in the archive, as the responding node reads them.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn bases(&self) -> Result<Response<BaseList>, CallError> {
        let call = Call::read("/v1/backup/bases").long_polling(LISTING_TIME_MAX);
        self.call_json_until(&call, self.deadline() + LISTING_TIME_MAX).await
    }

    /// A page of the writes that failovers have lost; `cursor` is that of the page before.
    ///
    /// # Errors
    /// As [`Self::bases`].
    pub async fn lost_writes(
        &self,
        cursor: Option<&str>,
    ) -> Result<Response<LostWritePage>, CallError> {
        let path = format!("/v1/backup/lost-writes?cursor={}", cursor.unwrap_or_default());
        let call = Call::read(path).long_polling(LISTING_TIME_MAX);
        self.call_json_until(&call, self.deadline() + LISTING_TIME_MAX).await
    }

    /// The latest restore drills, newest first.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn drills(&self, limit: u64) -> Result<Response<Drills>, CallError> {
        self.call_json(&Call::read("/v1/backup/drills").number("limit", limit)).await
    }

    /// Starts a restore drill.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn start_drill(&self) -> Result<Response<DrillStarted>, CallError> {
        let call = Call::write(Method::POST, "/v1/backup/drills").repeatable();
        self.call_json(&call).await
    }
}
