//! Converts messages to and from text, so that cases are readable and responses can be compared.
//!
//! Requests are written in protobuf's text format. Responses are printed in the same format, after
//! values that always differ were replaced: ids and terms by 1, and revisions by relative ones,
//! where 1000 is the revision before the case. In requests, relative revisions are converted back.

use std::{collections::BTreeSet, sync::LazyLock};

use mainstay_etcd_protocol::FILE_DESCRIPTOR_SET;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, MessageDescriptor, MethodDescriptor,
    ReflectMessage as _, Value, text_format::FormatOptions,
};

/// The relative revision that stands for the one before the case.
const BEFORE: i64 = 1_000;

/// Numbers in requests from here on are relative revisions; lower ones are used unchanged.
const LOWEST: i64 = 900;

/// Ids above this value were assigned by the server and not by the case.
const LARGEST_ID_OF_A_CASE: i64 = 1_000_000;

/// The names of fields with a revision, in every message.
const REVISIONS: &[&str] = &[
    "revision",
    "create_revision",
    "mod_revision",
    "min_mod_revision",
    "max_mod_revision",
    "min_create_revision",
    "max_create_revision",
    "start_revision",
    "compact_revision",
    "hash_revision",
    "rev",
];

/// Fields whose value always differs, so that only their presence is compared.
const THERE_OR_NOT: &[&str] = &[
    "ResponseHeader.cluster_id",
    "ResponseHeader.member_id",
    "ResponseHeader.raft_term",
    "Member.ID",
    "Member.name",
    "AlarmMember.memberID",
    "StatusResponse.version",
    "StatusResponse.dbSize",
    "StatusResponse.leader",
    "StatusResponse.raftIndex",
    "StatusResponse.raftTerm",
    "StatusResponse.raftAppliedIndex",
    "StatusResponse.dbSizeInUse",
    "StatusResponse.dbSizeQuota",
    "StatusResponse.storageVersion",
    "HashResponse.hash",
    "HashKVResponse.hash",
];

static DESCRIPTORS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("is generated"));

/// Finds the method `Service/Method`.
pub(crate) fn method(name: &str) -> MethodDescriptor {
    let (service, method) = name.split_once('/').unwrap_or_else(|| panic!("{name} is no method"));
    let service = DESCRIPTORS
        .services()
        .find(|known| known.name() == service)
        .unwrap_or_else(|| panic!("there is no service {service}"));
    let found = service.methods().find(|known| known.name() == method);
    found.unwrap_or_else(|| panic!("{} has no method {method}", service.full_name()))
}

/// Parses the request of a case.
pub(crate) fn read(kind: MessageDescriptor, text: &str, base: i64) -> DynamicMessage {
    let mut message = DynamicMessage::parse_text_format(kind, text)
        .unwrap_or_else(|error| panic!("{text:?}: {error}"));
    each_field(&mut message, &mut |field, value| {
        if let (true, Value::I64(revision)) = (is_revision(field), value)
            && *revision >= LOWEST
        {
            *revision += base - BEFORE;
        }
    });
    message
}

/// Normalizes and formats a response for the comparison.
pub(crate) fn write(mut message: DynamicMessage, base: i64) -> String {
    within_what_was_granted(&mut message);
    each_field(&mut message, &mut |field, value| normalize(field, value, base));
    message.to_text_format_with_options(&FormatOptions::new().skip_unknown_fields(false))
}

/// Converts a revision into a relative one.
pub(crate) const fn relative(revision: i64, base: i64) -> i64 {
    if revision == 0 { 0 } else { revision - base + BEFORE }
}

/// Converts a relative revision into that of the server.
pub(crate) const fn absolute(revision: i64, base: i64) -> i64 {
    revision + base - BEFORE
}

/// The number in a nested field, given by the path of its names.
pub(crate) fn number(message: &DynamicMessage, path: &[&str]) -> i64 {
    let (name, rest) = path.split_first().expect("a path has names");
    let value = message.get_field_by_name(name);
    match (value.as_deref(), rest) {
        (Some(Value::I64(number)), []) => *number,
        (Some(Value::Message(inner)), [_, ..]) => number(inner, rest),
        other => panic!("there is no number at {name}: {other:?}"),
    }
}

/// Whether a field with this name contains a revision.
pub(crate) fn names_a_revision(name: &str) -> bool {
    REVISIONS.contains(&name)
}

fn is_revision(field: &FieldDescriptor) -> bool {
    names_a_revision(field.name())
}

fn normalize(field: &FieldDescriptor, value: &mut Value, base: i64) {
    let place = format!("{}.{}", field.parent_message().name(), field.name());
    let there_or_not = THERE_OR_NOT.contains(&place.as_str());
    match value {
        Value::I64(number) if is_revision(field) => *number = relative(*number, base),
        Value::I64(number) if there_or_not => *number = i64::from(*number != 0),
        Value::U64(number) if there_or_not => *number = u64::from(*number != 0),
        Value::U32(number) if there_or_not => *number = u32::from(*number != 0),
        Value::String(text) if there_or_not => *text = "there".to_owned(),
        Value::I64(id) if matches!(field.name(), "ID" | "lease") => {
            *id = (*id).min(LARGEST_ID_OF_A_CASE);
        }
        Value::List(urls) if matches!(field.name(), "peerURLs" | "clientURLs") => {
            for url in urls {
                let text = url.as_str().unwrap_or_default();
                let is_local = text.starts_with("http://127.0.0.1:");
                *url = Value::String(if is_local { "a local URL" } else { text }.to_owned());
            }
        }
        // The keys of a lease have no defined order.
        Value::List(keys) if place == "LeaseTimeToLiveResponse.keys" => {
            keys.sort_by_key(|key| key.as_bytes().cloned());
        }
        // Equal entries are merged, because etcd has a single member; ids decide their order.
        Value::List(members) if field.name() == "members" => {
            let mut seen = BTreeSet::new();
            members.sort_by_key(|member| format!("{member:?}"));
            members.retain(|member| seen.insert(format!("{member:?}")));
        }
        _ => {}
    }
}

/// Replaces the remaining time to live of a lease, which always differs, if it is within its
/// bounds.
fn within_what_was_granted(message: &mut DynamicMessage) {
    if message.descriptor().name() != "LeaseTimeToLiveResponse" {
        return;
    }
    let (left, granted) = (number(message, &["TTL"]), number(message, &["grantedTTL"]));
    if left <= granted && left >= 0 && granted > 0 {
        message.set_field_by_name("TTL", Value::I64(granted));
    }
}

/// Visits every field that is set, nested ones first.
fn each_field(message: &mut DynamicMessage, show: &mut dyn FnMut(&FieldDescriptor, &mut Value)) {
    for (field, value) in message.fields_mut() {
        match value {
            Value::Message(inner) => each_field(inner, show),
            Value::List(list) => {
                for value in list {
                    if let Value::Message(inner) = value {
                        each_field(inner, show);
                    }
                }
            }
            _ => {}
        }
        show(&field, value);
    }
}
