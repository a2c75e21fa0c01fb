//! The decoders of transactions for the fuzz targets, without a node behind them.

use mainstay_etcd_protocol::{etcdserverpb::TxnRequest, schema::METHODS};
use mainstay_kv::{Settings, Txn};
use prost::Message as _;

use crate::{convert::txn, gateway::json, grpc::limits::MessageLimits};

fn limits(settings: &Settings) -> MessageLimits {
    let method = METHODS.iter().find(|method| method.name() == "Txn");
    MessageLimits::new(method.expect("the protocol has transactions"), settings)
}

/// The transaction in a message of gRPC; `None` if it is refused.
#[must_use]
pub fn txn_of_protobuf(message: &[u8], settings: &Settings) -> Option<Txn> {
    limits(settings).check(message).ok()?;
    txn::read(TxnRequest::decode(message).ok()?, settings.txn_operations_max).ok()
}

/// The transaction in a document for the gateway; `None` if it is refused.
///
/// # Panics
/// If the gateway makes a message that is not a `TxnRequest`.
#[must_use]
pub fn txn_of_json(document: &[u8], settings: &Settings) -> Option<Txn> {
    let limits = limits(settings);
    let message = json::read(limits.input, document).ok()?.encode_to_vec();
    assert!(limits.check(&message).is_err() || TxnRequest::decode(&message[..]).is_ok());
    txn_of_protobuf(&message, settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_transaction_are_decoded_alike() {
        let settings = Settings::default();
        let txn = txn_of_json(br#"{"success":[{"request_put":{"key":"YQ=="}}]}"#, &settings);
        assert!(txn.is_some());
        assert_eq!(txn_of_protobuf(b"\x12\x05\x12\x03\x0a\x01a", &settings), txn);
    }
}
