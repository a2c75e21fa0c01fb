//! Tests of the conversion between JSON and messages.

use bytes::Bytes;
use mainstay_etcd_protocol::{etcdserverpb as proto, schema::METHODS};
use proptest::{prelude::*, test_runner::RngSeed};
use prost_reflect::{Kind, MessageDescriptor};
use serde_json::json;

use super::json;

fn kind(name: &str) -> &'static MessageDescriptor {
    let mut kinds = METHODS.iter().flat_map(|method| [&method.input, &method.output]);
    kinds.find(|kind| kind.name() == name).expect("is there")
}

fn write(name: &str, message: &impl prost::Message) -> String {
    let mut text = Vec::new();
    json::write(kind(name), &message.encode_to_vec()[..], &mut text).expect("is written");
    String::from_utf8(text).expect("is text")
}

fn read<M: prost::Message + Default>(name: &str, text: &str) -> M {
    let message = json::read(kind(name), text.as_bytes()).expect("is read");
    message.transcode_to().expect("is such a message")
}

#[test]
fn zero_fields_are_omitted_and_64_bit_numbers_are_strings() {
    let dead = proto::LeaseKeepAliveResponse { id: 7, ..Default::default() };
    assert_eq!(write("LeaseKeepAliveResponse", &dead), r#"{"ID":"7"}"#);
    let header = proto::ResponseHeader { cluster_id: u64::MAX, raft_term: 2, ..Default::default() };
    let failed = proto::TxnResponse { header: Some(header), ..Default::default() };
    assert_eq!(
        write("TxnResponse", &failed),
        r#"{"header":{"cluster_id":"18446744073709551615","raft_term":"2"}}"#
    );
    let responses = vec![proto::ResponseOp {
        response: Some(proto::response_op::Response::ResponsePut(Default::default())),
    }];
    let done = proto::TxnResponse { succeeded: true, responses, ..Default::default() };
    assert_eq!(
        write("TxnResponse", &done),
        r#"{"succeeded":true,"responses":[{"response_put":{}}]}"#
    );
}

#[test]
fn event_types_are_written_by_name_and_put_is_omitted() {
    use mainstay_etcd_protocol::mvccpb::{Event, KeyValue, event::EventType};
    let kv = Some(KeyValue { key: Bytes::from_static(b"a"), ..KeyValue::default() });
    let events = [EventType::Put, EventType::Delete].map(|kind| Event {
        r#type: kind.into(),
        kv: kv.clone(),
        prev_kv: None,
    });
    let response = proto::WatchResponse { events: events.into(), ..Default::default() };
    assert_eq!(
        write("WatchResponse", &response),
        r#"{"events":[{"kv":{"key":"YQ=="}},{"type":"DELETE","kv":{"key":"YQ=="}}]}"#
    );
}

#[test]
fn base64_may_have_line_ends_and_text_keeps_them() {
    let json = r#"{"success":[{"requestPut":{"key":"aw==\n","value":"aGVs\r\nbG8=\u000a"}}]}"#;
    let txn: proto::TxnRequest = read("TxnRequest", json);
    let Some(proto::request_op::Request::RequestPut(put)) = &txn.success[0].request else {
        panic!("is a put: {txn:?}");
    };
    assert_eq!((&put.key[..], &put.value[..]), (&b"k"[..], &b"hello"[..]));
    let user: proto::AuthUserAddRequest = read("AuthUserAddRequest", r#"{"name":"a\nb"}"#);
    assert_eq!(user.name, "a\nb");
    let json = r#"{"perm":{"key":"aw==\n"},"name":"a\n\":\\n"}"#;
    let grant: proto::AuthRoleGrantPermissionRequest = read("AuthRoleGrantPermissionRequest", json);
    assert_eq!((&grant.name[..], &grant.perm.expect("is given").key[..]), ("a\n\":\\n", &b"k"[..]));
}

#[test]
fn both_spellings_of_field_names_are_read_and_unknown_ones_are_ignored() {
    for json in [
        r#"{"key":"YQ==","range_end":"Yg==","limit":"5","sort_order":"DESCEND"}"#,
        r#"{"key":"YQ","rangeEnd":"Yg==","limit":5,"sortOrder":2,"color":{"red":[1]}}"#,
        r#"{"key":"YQ==","range_end":"Yg==","limit":5,"sort_order":"DESCEND","revision":null}"#,
    ] {
        let range: proto::RangeRequest = read("RangeRequest", json);
        assert_eq!((&range.key[..], &range.range_end[..], range.limit), (&b"a"[..], &b"b"[..], 5));
        assert_eq!(range.sort_order(), proto::range_request::SortOrder::Descend);
    }
    let json = r#"{"compare":[{"target":"CREATE","key":"YQ==","create_revision":"0"}]}"#;
    let txn: proto::TxnRequest = read("TxnRequest", json);
    // The default of `result` is equality.
    assert_eq!(txn.compare[0].result(), proto::compare::CompareResult::Equal);
    let json = r#"{"TTL":"30","ID":"7"}"#;
    let grant: proto::LeaseGrantRequest = read("LeaseGrantRequest", json);
    assert_eq!((grant.ttl, grant.id), (30, 7));
}

#[test]
fn an_error_names_the_field_and_not_its_value() {
    let refusal = |name, document: serde_json::Value| {
        json::read(kind(name), document.to_string().as_bytes()).expect_err("is refused")
    };
    let put = json!({ "success": [{ "request_put": { "value": "a secret!" } }] });
    assert_eq!(refusal("TxnRequest", put), "success[0].request_put.value: invalid base64");
    let login = json!({ "password": 1234 });
    assert_eq!(refusal("AuthenticateRequest", login), "password: expected a string");
}

#[test]
fn no_nested_message_of_a_request_has_a_text_field() {
    fn has_text(kind: &MessageDescriptor, depth: u32) -> bool {
        kind.fields().any(|field| match field.kind() {
            Kind::Message(inner) => depth < 4 && has_text(&inner, depth + 1),
            other => depth > 0 && other == Kind::String,
        })
    }
    assert!(!METHODS.iter().any(|method| has_text(&method.input, 0)));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_name_is_read_unchanged_beside_wrapped_base64(name in r#"[n\n\r\\":u0a]{0,12}"#) {
        let document = json!({ "name": name, "perm": { "key": "a\r\nw==\n" } }).to_string();
        let grant: proto::AuthRoleGrantPermissionRequest =
            read("AuthRoleGrantPermissionRequest", &document);
        prop_assert_eq!(grant.name, name);
        prop_assert_eq!(grant.perm.map(|perm| perm.key), Some(Bytes::from_static(b"k")));
    }

    #[test]
    fn a_malformed_document_is_refused_without_a_panic(rest in r#"[n\\":{\[u0a]{0,16}"#) {
        let document = format!("{{{rest}");
        prop_assert!(json::read(kind("PutRequest"), document.as_bytes()).is_err());
    }
}

#[test]
fn an_unknown_name_within_a_transaction_is_refused_with_the_known_ones() {
    for (text, unknown, known) in [
        (r#"{"compares": []}"#, "'compares'", "one of compare, success, failure"),
        (r#"{"compare": [{"result": "NOTEQUAL"}]}"#, "'NOTEQUAL'", "NOT_EQUAL"),
        (r#"{"success": [{"requestPut": {"leese": 7}}]}"#, "'leese'", "key, value, lease"),
    ] {
        let error = json::read(kind("TxnRequest"), text.as_bytes()).expect_err(text);
        assert!(error.contains(unknown) && error.contains(known), "{error}");
    }
    assert!(json::read(kind("PutRequest"), br#"{"key": "YQ==", "unknown": 1}"#).is_ok());
}

#[test]
fn a_request_that_asks_for_a_dry_run_is_refused() {
    for name in ["dry_run", "dryRun"] {
        let text = json!({ "key": "YQ==", name: true }).to_string();
        let error = json::read(kind("DeleteRangeRequest"), text.as_bytes()).expect_err(name);
        assert!(error.contains(name), "{error}");
    }
}
