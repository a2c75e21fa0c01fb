//! Read-only mode: the reasons why writes are refused.
//!
//! Some causes are temporary, and the client retries within the call's deadline: a missing quorum,
//! and the failed storage of one node, since another node may accept the write. If somebody has to
//! act (quota, full disk, operator's setting, missing permit), the call fails at once.

use std::collections::BTreeMap;

use http::Method;
use mainstay_api::{Problem, ReadOnly};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    client::Client, error::CallError, response::Response, retry::Call, write_origin::fresh_key,
};

impl CallError {
    /// The reason, if the call failed because of read-only mode. [`Self::took_effect`] tells
    /// whether an earlier attempt took effect.
    #[must_use]
    pub fn read_only(&self) -> Option<ReadOnly> {
        self.problem().and_then(Problem::read_only)
    }
}

/// The operator's read-only setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReadOnlyChange {
    /// Whether writes are refused.
    pub read_only: bool,
}

impl Client {
    /// The replicated settings, by name.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn settings(&self) -> Result<Response<BTreeMap<String, Value>>, CallError> {
        self.call_json(&Call::read("/v1/cluster/settings")).await
    }

    /// Changes some replicated settings, and returns all. A size or a time may be a string with a
    /// unit.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn change_settings(
        &self,
        change: &BTreeMap<String, Value>,
        dry_run: bool,
    ) -> Result<Response<BTreeMap<String, Value>>, CallError> {
        let call =
            Call::write(Method::PUT, "/v1/cluster/settings").flag("dry_run", dry_run).json(change);
        self.call_json(&call.origin(&fresh_key())?).await
    }

    /// Switches the cluster to read-only or back. This is a replicated setting that stays until it
    /// is changed. Leases can still be renewed.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn set_read_only(
        &self,
        read_only: bool,
    ) -> Result<Response<ReadOnlyChange>, CallError> {
        let call =
            Call::write(Method::PUT, "/v1/cluster/settings").json(&ReadOnlyChange { read_only });
        self.call_json(&call.origin(&fresh_key())?).await
    }
}
