//! Commands that change very many keys at once.

use bytes::Bytes;
use mainstay_client::{
    CallError, Client, TxnRequest,
    command::{Delete, KeyRange, Operation, Put, Txn},
};

/// The prefix of the keys. No other client writes there.
const PREFIX: &[u8] = b"bulk/";

/// The number of puts in one transaction: the default maximum.
const PUTS: u32 = 128;

/// Writes `keys` keys. With a time to live, they are attached to a new lease, whose id is returned.
pub(super) async fn write(
    client: &Client,
    keys: u32,
    ttl_ms: Option<u64>,
) -> Result<u64, CallError> {
    let lease = match ttl_ms {
        Some(ttl_ms) => client.lease_grant(ttl_ms, 0).await?.value.id,
        None => 0,
    };
    for first in (0..keys).step_by(PUTS as usize) {
        let put = |number: u32| {
            Operation::Put(Put {
                key: Bytes::from([PREFIX, format!("{number:08}").as_bytes()].concat()),
                value: Some(Bytes::from_static(b"x")),
                lease: Some(lease),
                want_previous: false,
            })
        };
        execute(client, (first..keys.min(first + PUTS)).map(put).collect()).await?;
    }
    Ok(lease)
}

/// Deletes all these keys with one command.
pub(super) async fn delete(client: &Client) -> Result<(), CallError> {
    let range = KeyRange::prefix(Bytes::from_static(PREFIX));
    execute(client, vec![Operation::Delete(Delete { range, want_previous: false })]).await
}

async fn execute(client: &Client, success: Vec<Operation>) -> Result<(), CallError> {
    let txn = Txn { compares: Vec::new(), success, failure: Vec::new() };
    client.txn(TxnRequest::new(txn)).await.map(|_response| ())
}
