//! Transactions and compaction of the native API.

use bytes::Bytes;
use http::Method;
use mainstay_api::{
    BatchOperation, BatchResult, CompactRequest, Compacted, Consistency, TxnForm, TxnResponse,
};
use mainstay_kv_types::{Origin, command::Txn};

use crate::{
    client::Client,
    error::CallError,
    json::to_bytes,
    response::Response,
    retry::{Batchable, Call, CallKind, unsendable},
    write_origin::fresh_key,
};

/// A request to run a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnRequest {
    /// The conditions and the two lists of operations.
    pub txn: Txn,
    /// The required consistency, if the transaction only reads.
    pub consistency: Consistency,
    /// The identity of the write, by which a repetition is recognised. For an unnumbered write, the
    /// client uses its own session, see
    /// [`ClientOptions::sessions`](crate::ClientOptions::sessions).
    pub origin: Origin,
}

impl TxnRequest {
    /// A transaction without an origin; linearizable if it only reads.
    #[must_use]
    pub const fn new(txn: Txn) -> Self {
        Self { txn, consistency: Consistency::Linearizable, origin: Origin::Unnumbered }
    }
}

impl Client {
    /// Runs a transaction. Conditions that do not hold are not an error.
    ///
    /// # Errors
    /// [`CallError`]; a change with an empty prefix is rejected unless the client is
    /// [forced](Self::forced).
    pub async fn txn(&self, request: TxnRequest) -> Result<Response<TxnResponse>, CallError> {
        let Some(json) = TxnForm::new(&request.txn) else {
            return Err(unsendable(
                "a read inside a transaction can be neither sorted nor filtered by revision",
            ));
        };
        self.txn_as_written(request, to_bytes(&json)).await
    }

    /// As [`Self::txn`] for a transaction that was [read from `json`](crate::txn_from_json). That text
    /// is sent, so that the node can reject plain text in a field for base64.
    ///
    /// # Errors
    /// As [`Self::txn`].
    pub async fn txn_as_written(
        &self,
        request: TxnRequest,
        json: Vec<u8>,
    ) -> Result<Response<TxnResponse>, CallError> {
        let written = WrittenTxn { request, json: json.into() };
        let of_result = |revision, result: &mut BatchResult| {
            Some(TxnResponse { revision, outcome: result.txn.take()? })
        };
        if written.kind() == CallKind::Read {
            self.call_json_in_batch(&written, &Origin::Unnumbered, self.deadline(), of_result).await
        } else {
            self.write_json(&written, &written.request.origin, of_result).await
        }
    }

    /// Compacts the history: revisions below `revision` become unreadable.
    ///
    /// # Errors
    /// [`CallError`]; the code is `compacted` if the revision is compacted already.
    pub async fn compact(&self, revision: u64) -> Result<Response<Compacted>, CallError> {
        let call = Call::write(Method::POST, "/v1/compact").json(&CompactRequest { revision });
        self.call_json(&call.origin(&fresh_key())?).await
    }
}

/// A transaction with the JSON that is sent for it.
struct WrittenTxn {
    request: TxnRequest,
    json: Bytes,
}

impl Batchable for WrittenTxn {
    fn kind(&self) -> CallKind {
        if self.request.txn.is_read_only() { CallKind::Read } else { CallKind::Write }
    }

    fn bytes(&self) -> usize {
        self.json.len()
    }

    fn needs_own_request(&self, client: &Client) -> bool {
        // The result of a range may be large.
        client.is_dry_run || client.is_forced || self.request.txn.reads_a_range()
    }

    fn to_call(&self, client: &Client) -> Call {
        let call = Call::write(Method::POST, "/v1/txn").flag("force", client.is_forced);
        client.guard(call).consistency(self.request.consistency).json_text(self.json.clone())
    }

    fn to_operation(&self, client: &Client) -> Option<BatchOperation> {
        let txn = Some(serde_json::from_slice(&self.json).ok()?);
        let consistency = Some(self.request.consistency);
        Some(BatchOperation { txn, consistency, ..client.guarded_operation() })
    }
}
