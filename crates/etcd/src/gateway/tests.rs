//! Tests of the conversion between JSON and messages, by examples and against prost-reflect.

use bytes::Bytes;
use mainstay_etcd_protocol::{
    FILE_DESCRIPTOR_SET, etcdserverpb as proto,
    schema::{Kind, METHODS, Message},
};
use proptest::{
    prelude::*,
    sample::select,
    test_runner::{Config, RngSeed, TestRunner},
};
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions,
};
use serde_json::{Value, json};

use super::{from_json, to_json};

/// The messages of all methods but those of the health service, in both descriptions.
fn messages() -> Vec<(&'static Message, MessageDescriptor)> {
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("is generated");
    let described = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    METHODS
        .iter()
        .zip(described)
        .filter(|(ours, _theirs)| !ours.service().ends_with("Health"))
        .flat_map(|(ours, theirs)| [(ours.input, theirs.input()), (ours.output, theirs.output())])
        .collect()
}

fn kind(name: &str) -> &'static Message {
    messages().into_iter().find(|(_ours, theirs)| theirs.name() == name).expect("is there").0
}

fn write(name: &str, message: &impl prost::Message) -> String {
    let mut json = String::new();
    to_json::append(kind(name), &message.encode_to_vec(), &mut json).expect("is written");
    json
}

fn read<M: prost::Message + Default>(name: &str, json: &str) -> M {
    let json: Value = serde_json::from_str(json).expect("is JSON");
    let message = from_json::encode(kind(name), &json).expect("is read");
    M::decode(&message[..]).expect("is such a message")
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
    let told = proto::WatchResponse { events: events.into(), ..Default::default() };
    assert_eq!(
        write("WatchResponse", &told),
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
    let json = json!({ "success": [{ "request_put": { "value": "a secret!" } }] });
    let refused = from_json::encode(kind("TxnRequest"), &json);
    assert_eq!(refused, Err("success: request_put: value: invalid base64".to_owned()));
}

/// Documents for a message, most of them valid.
fn documents(message: &'static Message, depth: u32) -> BoxedStrategy<Value> {
    let fields = message.0.iter().filter(|_field| depth > 0).map(|field| {
        let mut value = values(field.kind, depth - 1);
        if field.repeated {
            value = prop::collection::vec(value, 0..3).prop_map(Value::Array).boxed();
        }
        let odd = vec![
            json!(null),
            json!(-1),
            json!(1.5),
            json!(1e30),
            json!("x"),
            json!([null]),
            json!({}),
        ];
        let value = prop_oneof![20 => value, 1 => select(odd)];
        let name = select(vec![field.name.to_owned(), field.json_name.to_owned()]);
        prop::option::weighted(if field.oneof.is_some() { 0.2 } else { 0.6 }, (name, value))
    });
    let object = |fields: Vec<_>| Value::Object(fields.into_iter().flatten().collect());
    fields.collect::<Vec<_>>().prop_map(object).boxed()
}

fn values(kind: Kind, depth: u32) -> BoxedStrategy<Value> {
    let spellings = |number: Value| vec![json!(number.to_string()), number, json!(0), json!(3.0)];
    let choices = match kind {
        Kind::Message(message) => return documents(message, depth),
        Kind::String => return "(?s).{0,8}".prop_map(Value::String).boxed(),
        Kind::Bytes => {
            let base64 = "([a-z+/]{4}|[A-Z_-]{4})?(YR|YQ==|YWI=?)?";
            return base64.prop_map(Value::String).boxed();
        }
        Kind::Bool => vec![json!(true), json!(false)],
        Kind::Uint32 => spellings(json!(u32::MAX)),
        Kind::Uint64 => spellings(json!(u64::MAX)),
        Kind::Int64 => spellings(json!(i64::MIN)),
        Kind::Enum(all) => all.iter().flat_map(|(name, of)| [json!(name), json!(of)]).collect(),
    };
    select(choices).boxed()
}

#[test]
fn every_message_is_read_refused_and_written_as_by_prost_reflect() {
    let reading = DeserializeOptions::new().deny_unknown_fields(false);
    let writing = SerializeOptions::new().use_proto_field_name(true);
    for (ours, theirs) in messages() {
        let config =
            Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
        let compared = TestRunner::new(config).run(&documents(ours, 4), |json| {
            let wanted = DynamicMessage::deserialize_with_options(theirs.clone(), &json, &reading);
            let read = from_json::encode(ours, &json).map(|wire| {
                DynamicMessage::decode(theirs.clone(), &wire[..]).expect("is such a message")
            });
            let wire = read.ok().map(|read| read.encode_to_vec());
            prop_assert_eq!(&wire, &wanted.as_ref().ok().map(DynamicMessage::encode_to_vec));
            if let (Ok(wanted), Some(wire)) = (wanted, wire)
                && theirs.name().ends_with("Response")
            {
                let (mut written, mut text) =
                    (String::new(), serde_json::Serializer::new(Vec::new()));
                wanted.serialize_with_options(&mut text, &writing)?;
                prop_assert!(to_json::append(ours, &wire, &mut written).is_some());
                prop_assert_eq!(written, String::from_utf8(text.into_inner())?);
            }
            Ok(())
        });
        assert_eq!(compared, Ok(()), "{}", theirs.name());
    }
}
