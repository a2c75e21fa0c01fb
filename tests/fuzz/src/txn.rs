//! Transactions in their four encodings, which the first byte selects: native JSON, the gateway's
//! JSON, protobuf, and that of the log. What is decoded is applied to a store.

use std::sync::LazyLock;

use mainstay_api::TxnForm;
use mainstay_etcd::fuzzing::{txn_of_json, txn_of_protobuf};
use mainstay_kv::{Command, Refusal, Settings, Txn};
use mainstay_service::request_limits::{JsonLimitScanner, ListLimitError, ListLimits};
use mainstay_storage::LogEntry;

use crate::{store, tagged};

const NATIVE: &str = r#"{"compares":[{"prefix":"YQ==","target":"value","relation":"less",
"operand":"eg=="},{"key":"Yg==","target":"lease","relation":"equal","operand":7}],
"success":[{"put":{"key":"YQ==","value":"MQ==","lease":"7","want_previous":true}},
{"txn":{"success":[{"delete":{"key":"Yg==","range_end":"ZA=="}}],
"failure":[{"put":{"key":"Yg==","keep_value":true,"keep_lease":true}}]}}],
"failure":[{"range":{"key":"YQ==","from_key":true,"limit":"3","revision":3}}]}"#;

const GATEWAY: &str = r#"{"compare":[{"key":"YQ==","target":"MOD","result":1,"mod_revision":"2"}],
"success":[{"requestPut":{"key":"YQ==","value":"MQ==","prev_kv":true}},{"request_txn":{"success":
[{"request_range":{"key":"YQ==","range_end":"AA==","sort_order":"DESCEND","sort_target":4}}]}}],
"failure":[{"request_delete_range":{"key":"YQ==","range_end":"Yw=="}}],"unknown":[1.5,null]}"#;

const PROTOBUF: &[u8] = b"\x0a\x07\x08\x01\x1a\x01a\x20\x01\x12\x05\x12\x03\x0a\x01a\
    \x12\x0c\x22\x0a\x12\x08\x1a\x06\x0a\x01b\x12\x01d\x1a\x05\x0a\x03\x0a\x01a";

static HISTORY: LazyLock<Vec<LogEntry>> = LazyLock::new(store::entries);

pub(crate) fn run(input: &[u8]) -> bool {
    let Some((tag, bytes)) = input.split_first() else { return false };
    // A low limit, which short inputs can exceed.
    let settings = Settings { txn_operations_max: 5, ..Settings::default() };
    let txn = match tag % 4 {
        0 => of_native_json(bytes, &settings),
        1 => txn_of_json(bytes, &settings),
        2 => txn_of_protobuf(bytes, &settings),
        _ => mainstay_codec::decode(bytes, bytes.len()).ok(),
    };
    let Some(txn) = txn else { return false };
    let mut store = store::replayed(&HISTORY);
    let _answer = store.read(&txn);
    store.apply(store::envelope(Command::Txn(txn)), 1).result.is_ok()
}

/// Also checks that the scan of the JSON agrees with the validation of the transaction.
fn of_native_json(json: &[u8], settings: &Settings) -> Option<Txn> {
    let scanned = JsonLimitScanner::new(ListLimits::of_txn(settings)).push(json);
    let txn = Txn::try_from(serde_json::from_slice::<TxnForm>(json).ok()?).ok()?;
    if let Ok(end) = scanned {
        assert_eq!(end, Some(json.trim_ascii_end().len()));
        let is_too_long = matches!(txn.check(settings), Err(Refusal::TooManyOperations { .. }));
        assert!(!is_too_long, "the scan has missed operations");
    }
    (!matches!(scanned, Err(ListLimitError::Depth))).then_some(txn)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let txn = of_native_json(NATIVE.as_bytes(), &Settings::default()).expect("is valid");
    let logged = mainstay_codec::encode(&txn).expect("is encoded");
    let forms = [NATIVE.as_bytes(), GATEWAY.as_bytes(), PROTOBUF, &logged];
    forms.into_iter().zip(0..).map(|(bytes, tag)| tagged(tag, bytes)).collect()
}
