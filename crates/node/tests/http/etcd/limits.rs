//! Requests are limited in size, and malformed ones get the standard error.

use bytes::Bytes;
use mainstay_etcd_protocol::{
    etcdserverpb::{
        AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
        Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
        compare::{CompareTarget, TargetUnion},
        request_op,
    },
    v3lockpb::LockRequest,
};
use mainstay_world::{Net as _, RealNet, test_support::WAIT_TIMEOUT, timeout};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{Code, Request, Response, codec::CompressionEncoding, metadata::MetadataValue};

use super::{Api, bytes, get, put, refused, says};
use crate::harness::with_node;

#[test]
fn a_request_over_the_limit_is_refused_and_the_node_goes_on() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let of = |len: usize| PutRequest { value: Bytes::from(vec![b'v'; len]), ..put("a", "") };
        api.kv.put(of(1_500_000)).await.expect("is below the limit");
        let large = says(Code::InvalidArgument, "request is too large");
        assert_eq!(refused(api.kv.put(of(1_600_000)).await), large);
        let (code, text) = refused(api.kv.put(of(5_000_000)).await);
        assert_eq!(code, Code::ResourceExhausted, "{text}");
        assert!(text.contains("received message larger than max"), "{text}");
        assert_eq!(api.put("a", "1").await, 3);
        node
    });
}

#[test]
fn raised_limits_on_keys_and_values_apply_to_the_etcd_api() {
    with_node(async |node| {
        let settings = r#"{"key_bytes_max":"20000","value_bytes_max":"2097152"}"#;
        let changed = node.send("PUT", "/v1/cluster/settings", &[], Bytes::from(settings)).await;
        assert_eq!(changed.status.as_u16(), 200);
        let mut api = Api::of(&node);
        let of = |key: &str, len: usize| PutRequest {
            key: Bytes::from(key.repeat(20_000)),
            value: Bytes::from(vec![b'v'; len]),
            ..PutRequest::default()
        };
        let largest =
            |key| RequestOp { request: Some(request_op::Request::RequestPut(of(key, 2_097_152))) };
        let success = ["a", "b", "c"].map(largest).into();
        api.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.expect("is written");
        let large = says(Code::InvalidArgument, "request is too large");
        assert_eq!(refused(api.kv.put(of("a", 2_097_153)).await), large);
        node
    });
}

#[test]
fn compressed_requests_are_served_with_compressed_responses() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let plain = api.kv.clone();
        api.kv = api.kv.send_compressed(CompressionEncoding::Gzip);
        api.kv = api.kv.accept_compressed(CompressionEncoding::Gzip);
        assert_eq!(api.put("a", "1").await, 2);
        let encoding = |response: &Response<RangeResponse>| {
            response.metadata().get("grpc-encoding").map(|encoding| encoding.as_bytes().to_vec())
        };
        let read = api.kv.range(get("a")).await.expect("is read");
        assert_eq!(encoding(&read).as_deref(), Some(&b"gzip"[..]));
        assert_eq!(read.into_inner().kvs[0].value, "1");
        // A client that only accepts compression gets an uncompressed response.
        let mut plain = plain.accept_compressed(CompressionEncoding::Gzip);
        assert_eq!(encoding(&plain.range(get("a")).await.expect("is read")), None);
        // A small compressed message that exceeds the limit when it is decompressed.
        let large = PutRequest { value: Bytes::from(vec![0; 50_000_000]), ..put("a", "") };
        let (code, text) = refused(api.kv.put(large).await);
        assert_eq!(code, Code::ResourceExhausted, "{text}");
        assert!(text.contains("after decompression larger than max"), "{text}");
        assert_eq!(api.put("a", "2").await, 3);
        node
    });
}

#[test]
fn a_transaction_that_only_reads_may_be_as_large_as_a_message() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let value = Bytes::from(vec![b'v'; 1_600_000]);
        let compare = Compare {
            key: bytes("a"),
            target: CompareTarget::Value.into(),
            target_union: Some(TargetUnion::Value(value)),
            ..Compare::default()
        };
        let read = RequestOp { request: Some(request_op::Request::RequestRange(get("a"))) };
        let write = RequestOp { request: Some(request_op::Request::RequestPut(put("a", "1"))) };
        let txn = |operation| TxnRequest {
            compare: vec![compare.clone()],
            success: vec![operation],
            failure: Vec::new(),
        };
        api.kv.txn(txn(read)).await.expect("is read");
        let large = says(Code::InvalidArgument, "request is too large");
        assert_eq!(refused(api.kv.txn(txn(write)).await), large);
        node
    });
}

#[test]
fn unknown_services_and_methods_are_unimplemented() {
    with_node(async |node| {
        for path in ["/etcdserverpb.KV/Nothing", "/nothing.Here/At", "/etcdserverpb.Nothing/Range"]
        {
            let headers = [("content-type", "application/grpc")];
            let response = node.send("POST", path, &headers, Bytes::new()).await;
            assert_eq!(
                (response.status.as_u16(), response.header("grpc-status")),
                (200, "12"),
                "{path}"
            );
        }
        let response = node.post("/etcdserverpb.KV/Range", "{}").await;
        assert_eq!(response.status.as_u16(), 415);
        let mut api = Api::of(&node);
        assert_eq!(api.put("a", "1").await, 2);
        node
    });
}

#[test]
fn a_malformed_message_gets_the_standard_grpc_code() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let plain = &[("content-type", "application/grpc"), ("te", "trailers")];
        let packed = &[("content-type", "application/grpc"), ("grpc-encoding", "gzip")];
        let send = async |headers: &[(&str, &str)], frame: &'static [u8]| {
            let body = Bytes::from_static(frame);
            let response = node.send("POST", "/etcdserverpb.KV/Range", headers, body).await;
            (response.status.as_u16(), response.header("grpc-status").to_owned())
        };
        for (what, frame, code) in [
            ("no protobuf", &b"\0\0\0\0\x03\xff\xff\xff"[..], "13"),
            ("a flag that there is not", b"\x07\0\0\0\0", "13"),
            ("compressed, and not said how", b"\x01\0\0\0\x01a", "13"),
            ("longer than it may be", b"\0\xff\xff\xff\xff", "8"),
            ("half a message", b"\0\0\0\0\x09half", "13"),
            ("nothing, where one message is wanted", b"", "13"),
        ] {
            assert_eq!(send(plain, frame).await, (200, code.to_owned()), "{what}");
        }
        assert_eq!(send(packed, b"\x01\0\0\0\x01a").await, (200, "13".to_owned()));
        let other = &[("content-type", "application/grpc"), ("grpc-encoding", "snappy")];
        assert_eq!(send(other, b"\x01\0\0\0\x01a").await, (200, "12".to_owned()));
        assert_eq!(api.put("a", "1").await, 2);
        node
    });
}

#[test]
fn a_head_that_is_too_large_is_refused_and_the_connection_goes_on() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        api.put("a", "1").await;
        let mut request = Request::new(get("a"));
        let large = "x".repeat(100 * 1024).parse().expect("is text");
        request.metadata_mut().insert("x", large);
        let (code, text) = refused(api.kv.range(request).await);
        assert_ne!(code, Code::Ok, "{text}");
        assert_eq!(api.put("a", "2").await, 3);
        node
    });
}

/// A frame of HTTP/2 on stream 0 (RFC 9113, 4.1).
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("is short").to_be_bytes();
    [&len[1..], &[kind, flags, 0, 0, 0, 0], payload].concat()
}

#[test]
fn a_client_that_pings_constantly_is_served_and_not_disconnected() {
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const ACK: u8 = 1;
    with_node(async |node| {
        let mut stream = RealNet.connect(&node.address).await.expect("connects");
        let mut hello = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        hello.extend(frame(SETTINGS, 0, &[]));
        stream.write_all(&hello).await.expect("is sent");
        for number in 0..2_000_u64 {
            let ping = frame(PING, 0, &number.to_be_bytes());
            stream.write_all(&ping).await.expect("is sent");
            loop {
                let mut head = [0; 9];
                stream.read_exact(&mut head).await.expect("goes on");
                let len = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                let mut payload = vec![0; usize::try_from(len).expect("fits")];
                stream.read_exact(&mut payload).await.expect("goes on");
                assert_ne!(head[3], GOAWAY, "after {number} pings: {payload:?}");
                if head[3..5] == [PING, ACK] {
                    assert_eq!(payload, number.to_be_bytes());
                    break;
                }
            }
        }
        node
    });
}

fn with_metadata<T>(message: T, metadata: &[(&'static str, &'static str)]) -> Request<T> {
    let mut request = Request::new(message);
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, MetadataValue::from_static(value));
    }
    request
}

/// What `hasleader` does without a leader takes a cluster: see `tests/tests/cluster`.
#[test]
fn known_metadata_is_honoured_and_the_rest_is_ignored() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        let metadata =
            [("hasleader", "true"), ("client-api-version", "3.6"), ("token", "any"), ("x", "y")];
        api.kv.range(with_metadata(get("a"), &metadata)).await.expect("there is a leader");
        let metrics = node.get("/metrics").await.body;
        let counted = r#"client_requests_total{client_api_version="3.6",type="unary"} 1"#;
        assert!(String::from_utf8_lossy(&metrics).contains(counted));

        let stale = RangeRequest { serializable: true, ..get("a") };
        api.kv.range(with_metadata(stale, &[("grpc-timeout", "nonsense")])).await.expect("is read");
        let lock = LockRequest { name: bytes("held"), lease: 0 };
        api.lock.lock(lock.clone()).await.expect("is free");
        let waiting = api.lock.lock(with_metadata(lock, &[("grpc-timeout", "100m")]));
        let waited = timeout(WAIT_TIMEOUT, waiting).await.expect("the node ends it");
        assert_eq!(refused(waited).0, Code::DeadlineExceeded);

        let (name, password) = ("root".to_owned(), "secret".to_owned());
        let user = AuthUserAddRequest {
            name: name.clone(),
            password: password.clone(),
            ..Default::default()
        };
        api.auth.user_add(user).await.expect("is added");
        let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
        api.auth.user_grant_role(grant).await.expect("is granted");
        api.auth.auth_enable(AuthEnableRequest {}).await.expect("is enabled");
        let invalid = says(Code::Unauthenticated, "invalid auth token");
        assert_eq!(refused(api.kv.range(with_metadata(get("a"), &metadata)).await), invalid);
        let login = api.auth.authenticate(AuthenticateRequest { name, password }).await;
        let token = login.expect("logs in").into_inner().token.parse().expect("is text");
        let mut request = Request::new(get("a"));
        request.metadata_mut().insert("token", token);
        api.kv.range(request).await.expect("root may read");
        node
    });
}
