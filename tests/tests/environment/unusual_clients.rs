//! Real clients of etcd with unusual requests: various authorities, compressed messages, base64
//! with line breaks, and alarms raised by the client.

use mainstay_tests::{Client, Cluster};
use serde_json::{Value, json};

use crate::{PROGRAM, environment::raw_http2::Call};

/// `key: "zipped" value: "yes"` as a gzip-compressed `PutRequest`.
const ZIPPED_PUT: [u8; 33] = [
    0x1f, 0x8b, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x03, 0xe3, 0x62, 0xab, 0xca, 0x2c, 0x28,
    0x48, 0x4d, 0x11, 0x62, 0xae, 0x4c, 0x2d, 0x06, 0x00, 0x75, 0x5b, 0x42, 0x7f, 0x0d, 0x00, 0x00,
    0x00,
];

fn address(cluster: &Cluster) -> &str {
    cluster[0].client().url().trim_start_matches("http://")
}

/// Calls the JSON gateway.
async fn gateway(client: &Client, path: &str, request: &Value) -> Value {
    client.post(path, request).response().await.expect_status(200).json()
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_grpc_request_may_have_any_authority() {
    let cluster = Cluster::one(PROGRAM).await;
    let address = address(&cluster);
    // Endpoints with a scheme, as sent by the Go client of etcd 3.4; an empty authority; the path
    // of a socket.
    let with_scheme = format!("http://{address}");
    for authority in [address, &with_scheme, "https://n1:2379", "", "%2Frun%2Fetcd.sock", "n1"] {
        let path = "/etcdserverpb.Maintenance/Status";
        let call = Call { path, authority, message: &[], gzip: false };
        let response = call.make(address).await;
        assert!(
            response.as_ref().is_ok_and(|status| !status.is_empty()),
            "{authority:?}: {response:?}"
        );
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_compressed_request_is_understood() {
    let cluster = Cluster::one(PROGRAM).await;
    let address = address(&cluster);
    let path = "/etcdserverpb.KV/Put";
    let call = Call { path, authority: address, message: &ZIPPED_PUT, gzip: true };
    call.make(address).await.expect("is answered");
    let written = cluster[0].client().get("zipped").response().await;
    assert_eq!(written.expect_status(200).text(), "yes");
}

#[tokio::test]
#[ignore = "second tier"]
async fn base64_in_lines_is_read_by_the_gateway() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    // As produced by `openssl base64` and the standard libraries of Python and Ruby.
    for (value, end) in [("aGVs\nbG8=\n", "\n"), ("aGVs\r\nbG8=\r\n", "\r\n")] {
        let put = json!({ "key": format!("aw=={end}"), "value": value });
        gateway(client, "/v3/kv/put", &put).await;
        assert_eq!(client.get("k").response().await.expect_status(200).text(), "hello");
        client.delete("k").response().await.expect_status(200);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_alarm_that_a_client_raises_stays_until_one_clears_it() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let alarm = async |action: &str| {
        let request = json!({ "action": action, "memberID": "0", "alarm": "NOSPACE" });
        gateway(client, "/v3/maintenance/alarm", &request).await["alarms"].clone()
    };
    assert_eq!(alarm("GET").await, Value::Null);
    alarm("ACTIVATE").await;
    assert_eq!(alarm("GET").await[0]["alarm"], "NOSPACE");
    alarm("DEACTIVATE").await;
    assert_eq!(alarm("GET").await, Value::Null);
    client.put("k", "v").response().await.expect_status(200);
}
