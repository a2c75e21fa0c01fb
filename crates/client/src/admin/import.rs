//! Importing the keys and leases of another cluster into an empty one, step by step.
//!
//! Every step has its own idempotency key, so it can be retried when the response is lost. The steps
//! are defined by [`Import`]; the caller reads the source.

use http::Method;
use mainstay_api::{ImportProgress, ImportRequest, ImportState};
use mainstay_kv_types::Import;

use crate::{
    client::Client, error::CallError, response::Response, retry::Call, write_origin::fresh_key,
};

impl Client {
    /// The running import, if there is one, and the content of the store.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn import_state(&self) -> Result<Response<ImportState>, CallError> {
        self.call_json(&Call::read("/v1/cluster/import")).await
    }

    /// Runs one step of an import.
    ///
    /// # Errors
    /// [`CallError`]; the code is `not_empty` if the cluster is not empty, and `import_running`
    /// during another import.
    pub async fn import(&self, step: &Import) -> Result<Response<ImportProgress>, CallError> {
        let call =
            Call::write(Method::POST, "/v1/cluster/import").json(&ImportRequest(step.clone()));
        self.call_json(&call.origin(&fresh_key())?).await
    }
}
