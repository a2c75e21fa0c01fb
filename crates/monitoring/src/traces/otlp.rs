//! Spans in the JSON encoding of OTLP: an `ExportTraceServiceRequest`, with the fields that are
//! used.
//!
//! It differs from protobuf's usual JSON in that ids are hexadecimal and enums are numbers.

use std::collections::BTreeMap;

use bytes::Bytes;
use mainstay_api::{As, Decimal};
use serde::{Serialize, Serializer};

use crate::VERSION;

const KIND_INTERNAL: u8 = 1;
const KIND_SERVER: u8 = 2;
const STATUS_ERROR: u8 = 2;

/// The node that recorded the spans.
pub(super) struct SpanSource<'a> {
    pub(super) node: &'a str,
    pub(super) cluster_id: u64,
    /// The names of the members by id.
    pub(super) members: BTreeMap<u64, String>,
}

pub(super) fn encode(source: &SpanSource<'_>, spans: &[mainstay_consensus::TraceSpan]) -> Bytes {
    let cluster_id = source.cluster_id.to_string();
    let attributes = [
        attribute("service.name", "mainstay"),
        attribute("service.version", VERSION),
        attribute("service.instance.id", source.node),
        attribute("mainstay.cluster_id", &cluster_id),
    ];
    let spans = spans.iter().map(|span| {
        let member = span.member.and_then(|id| source.members.get(&id));
        OtlpSpan {
            trace_id: OtlpId(&span.trace_id),
            span_id: OtlpId(&span.span_id),
            parent_span_id: (span.parent_id != [0; 8]).then_some(OtlpId(&span.parent_id)),
            name: span.name,
            kind: if span.is_request { KIND_SERVER } else { KIND_INTERNAL },
            start_time_unix_nano: span.start_unix_ns,
            end_time_unix_nano: span.end_unix_ns,
            attributes: member.map(|name| [attribute("mainstay.member", name)]),
            status: span.failed.then_some(OtlpStatus { code: STATUS_ERROR }),
        }
    });
    let scope_spans =
        [ScopeSpans { scope: OtlpScope { name: "mainstay" }, spans: spans.collect() }];
    let resource_spans = [ResourceSpans { resource: OtlpResource { attributes }, scope_spans }];
    serde_json::to_vec(&OtlpRequest { resource_spans }).expect("the keys are strings").into()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OtlpRequest<'a> {
    resource_spans: [ResourceSpans<'a>; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceSpans<'a> {
    resource: OtlpResource<'a>,
    scope_spans: [ScopeSpans<'a>; 1],
}

#[derive(Serialize)]
struct OtlpResource<'a> {
    attributes: [OtlpAttribute<'a>; 4],
}

#[derive(Serialize)]
struct ScopeSpans<'a> {
    scope: OtlpScope,
    spans: Vec<OtlpSpan<'a>>,
}

#[derive(Serialize)]
struct OtlpScope {
    name: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OtlpSpan<'a> {
    trace_id: OtlpId<'a>,
    span_id: OtlpId<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent_span_id: Option<OtlpId<'a>>,
    name: &'static str,
    kind: u8,
    #[serde(with = "As::<Decimal>")]
    start_time_unix_nano: u64,
    #[serde(with = "As::<Decimal>")]
    end_time_unix_nano: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<[OtlpAttribute<'a>; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<OtlpStatus>,
}

#[derive(Serialize)]
struct OtlpStatus {
    code: u8,
}

#[derive(Serialize)]
struct OtlpAttribute<'a> {
    key: &'static str,
    value: OtlpValue<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OtlpValue<'a> {
    string_value: &'a str,
}

const fn attribute<'a>(key: &'static str, string_value: &'a str) -> OtlpAttribute<'a> {
    OtlpAttribute { key, value: OtlpValue { string_value } }
}

/// An id of at most 16 bytes.
struct OtlpId<'a>(&'a [u8]);

impl Serialize for OtlpId<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let number = self.0.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
        serializer.collect_str(&format_args!("{number:0digits$x}", digits = 2 * self.0.len()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ids_are_hexadecimal_with_leading_zeros_and_times_are_strings() {
        let span = mainstay_consensus::TraceSpan {
            trace_id: 0xab_u128.to_be_bytes(),
            span_id: 0x0102_u64.to_be_bytes(),
            parent_id: [0; 8],
            name: "put",
            is_request: true,
            member: Some(7),
            start_unix_ns: 1,
            end_unix_ns: u64::MAX,
            failed: true,
        };
        let source =
            SpanSource { node: "n1", cluster_id: 9, members: [(7, "n2".to_owned())].into() };
        let encoded: serde_json::Value = serde_json::from_slice(&encode(&source, &[span])).unwrap();
        let expected = json!([{
            "traceId": "000000000000000000000000000000ab",
            "spanId": "0000000000000102",
            "name": "put",
            "kind": 2,
            "startTimeUnixNano": "1",
            "endTimeUnixNano": "18446744073709551615",
            "attributes": [{"key": "mainstay.member", "value": {"stringValue": "n2"}}],
            "status": {"code": 2},
        }]);
        assert_eq!(encoded["resourceSpans"][0]["scopeSpans"][0]["spans"], expected);
    }
}
