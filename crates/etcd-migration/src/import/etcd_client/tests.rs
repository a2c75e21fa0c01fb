//! Tests of the pages, and of reading leases from a member that lags behind its cluster.

use std::sync::Arc;

use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::TokioIo;
use mainstay_etcd_protocol::channel::WorldExecutor;
use mainstay_world::{Net, RealNet};
use parking_lot::Mutex;

use super::*;

#[test]
fn the_page_limit_grows_gradually_towards_the_target_size_and_shrinks_at_once() {
    let page = |keys: usize, value: usize| {
        let pair = mvccpb::KeyValue {
            key: Bytes::from_static(b"key"),
            value: Bytes::from(vec![0; value]),
            ..mvccpb::KeyValue::default()
        };
        RangeResponse { kvs: vec![pair; keys], ..RangeResponse::default() }
    };
    assert_eq!(next_limit(16, &page(16, 10)), 32, "twice as many at most");
    assert_eq!(next_limit(PAGE_KEYS_MAX, &page(2_048, 10)), PAGE_KEYS_MAX);
    assert_eq!(next_limit(512, &page(512, 100_000)), 10, "a page has about a megabyte");
    assert_eq!(next_limit(16, &page(16, 1_500_000)), 1, "one key at least");
}

/// Scans `keys` at a model of etcd. Returns its work for each key, in keys that it counts; a
/// request costs as much as a thousand.
fn work_per_key(mut keys: Vec<Bytes>, value: &Bytes) -> usize {
    keys.sort_unstable();
    keys.dedup();
    let (mut scan, mut read, mut work) = (Scan::new(), 0, 0);
    while let Some(request) = scan.request() {
        let index = |bound: &Bytes| keys.partition_point(|key| key < bound);
        let end =
            if request.range_end == b"\0"[..] { keys.len() } else { index(&request.range_end) };
        assert_eq!(index(&request.key), read, "no key is skipped or repeated");
        let (range, limit) = (&keys[read..end], usize::try_from(request.limit).expect("is small"));
        let pair = |key: &Bytes| mvccpb::KeyValue {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        };
        let kvs: Vec<_> = range.iter().take(limit).map(pair).collect();
        (read, work) = (read + kvs.len(), work + range.len() + 1_000);
        let (more, count) = (range.len() > limit, range.len().try_into().expect("is small"));
        scan.advance(request, &RangeResponse { kvs, more, count, ..RangeResponse::default() });
    }
    assert_eq!((read, scan.all), (keys.len(), keys.len() as u64));
    work / keys.len()
}

#[test]
fn reading_all_keys_costs_etcd_linear_time_however_they_are_named() {
    let hash = |number: u32| xxhash_rust::xxh3::xxh3_64(&number.to_be_bytes());
    let names: [&dyn Fn(u32) -> Bytes; 5] = [
        &|number| format!("key/{number:08}").into(),
        &|number| format!("{number}").into(),
        &|number| hash(number).to_be_bytes().to_vec().into(),
        &|number| {
            format!("/registry/pods/namespace-{}/web-{:x}", number / 3_000, hash(number)).into()
        },
        &|number| [&[0xff; 40][..], &number.to_be_bytes()].concat().into(),
    ];
    for (kind, name) in names.into_iter().enumerate() {
        // Pages of 2,048 and of 100 keys. Ranges without an end would cost 75 and 1,500.
        for (value_bytes, work_max) in [(100, 25), (10_000, 100)] {
            let work = work_per_key((0..300_000).map(name).collect(), &vec![0; value_bytes].into());
            assert!(work <= work_max, "names {kind}, values of {value_bytes} bytes: {work}");
        }
        // A page has one key.
        work_per_key((0..3_000).map(name).collect(), &vec![0; 2_000_000].into());
    }
}

/// A protobuf message whose fields are all numbers.
fn message(fields: &[(u8, u64)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (field, number) in fields {
        bytes.push(field << 3);
        let mut rest = *number;
        while rest > 0x7f {
            bytes.push((rest & 0x7f) as u8 | 0x80);
            rest >>= 7;
        }
        bytes.push(u8::try_from(rest).expect("seven bits are left"));
    }
    bytes
}

/// The message in a gRPC frame.
fn framed(message: &[u8]) -> Bytes {
    let len = u32::try_from(message.len()).expect("a short message");
    Bytes::from([&[0][..], &len.to_be_bytes(), message].concat())
}

/// A member that has applied none of the cluster's grants until it answers a linearizable read. Its
/// leader knows that leases 7 and 8 are alive and that lease 9 has expired.
async fn lagging_member() -> (String, Arc<Mutex<Vec<String>>>) {
    let mut listener = RealNet.bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    let asked = Arc::new(Mutex::new(Vec::<String>::new()));
    let log = Arc::clone(&asked);
    world::spawn(async move {
        let (stream, _peer) = listener.accept().await.expect("accepts");
        let response = service_fn(move |request: Request<Incoming>| {
            let log = Arc::clone(&log);
            async move {
                let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
                let body = request.into_body().collect().await.expect("a request").to_bytes();
                let has_read = {
                    let mut log = log.lock();
                    log.push(method.clone());
                    log.iter().any(|method| method == "Range")
                };
                let response = match method.as_str() {
                    "LeaseLeases" if has_read => {
                        [&[2 << 3 | 2, 2][..], &message(&[(1, 8)])].concat()
                    }
                    // The id is the first field of the request.
                    "LeaseTimeToLive" => match body[6] {
                        id @ (7 | 8) => message(&[(2, id.into()), (3, 50), (4, 60)]),
                        id => message(&[(2, id.into()), (3, u64::MAX)]),
                    },
                    _ => Vec::new(),
                };
                let trailers = HeaderMap::from_iter([(
                    http::HeaderName::from_static("grpc-status"),
                    HeaderValue::from_static("0"),
                )]);
                let body = Full::new(framed(&response)).with_trailers(async { Some(Ok(trailers)) });
                let response = http::Response::builder().header("content-type", "application/grpc");
                Ok::<_, !>(response.body(body).expect("a response"))
            }
        });
        let connection = http2::Builder::new(WorldExecutor);
        drop(connection.serve_connection(TokioIo::new(stream), response).await);
    });
    (address, asked)
}

#[tokio::test]
async fn a_lagging_member_does_not_hide_live_leases() {
    let (address, asked) = lagging_member().await;
    let endpoint = address.parse().expect("an endpoint");
    let mut etcd = EtcdClient::connect(Arc::new(RealNet), vec![endpoint]).await.expect("connects");
    let leases = etcd.leases(&BTreeSet::from([7, 9])).await.expect("answers");
    let lease = |id| ImportedLease { id, ttl_ms: 60_000 };
    assert_eq!(leases, [lease(7), lease(8)]);
    assert_eq!(asked.lock()[..2], ["Range", "LeaseLeases"]);
}
