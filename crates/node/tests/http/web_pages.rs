//! Foreign web pages that are open in a browser with access to the node.

use crate::harness::with_node;

#[test]
fn a_foreign_page_writes_nothing_through_any_api() {
    with_node(async |node| {
        let foreign = [("origin", "http://attacker.example"), ("content-type", "text/plain")];
        let put = r#"{"success":[{"put":{"key":"YQ==","value":""}}]}"#;
        for (path, body) in [("/v1/txn", put), ("/v3/kv/put", r#"{"key":"YQ=="}"#)] {
            let refused = node.send("POST", path, &foreign, body).await;
            assert_eq!((refused.status.as_u16(), refused.code().as_str()), (403, "foreign_origin"));
            assert_eq!(node.get("/v1/kv/a").await.status, 404, "{path} wrote");
            let own = [("origin", "http://node"), foreign[1]];
            let taken = node.send("POST", path, &own, body).await;
            assert_eq!(taken.status, 200, "{path}: {:?}", taken.body);
            node.delete("/v1/kv/a").await;
        }
        node
    });
}

#[test]
fn browsers_are_told_not_to_sniff_the_content_type() {
    with_node(async |node| {
        node.put("/v1/kv/a", "<script>").await;
        for path in ["/v1/kv/a", "/v1/kv/none", "/metrics", "/livez"] {
            assert_eq!(node.get(path).await.header("x-content-type-options"), "nosniff", "{path}");
        }
        node
    });
}

#[test]
fn no_response_may_be_cached() {
    with_node(async |node| {
        node.put("/v1/kv/a", "1").await;
        let keys = ["/v1/kv/a", "/v1/kv/none", "/v1/kv?prefix=a", "/v1/locks/job", "/v1/snapshot"];
        for path in keys.into_iter().chain(["/v1/status", "/readyz/primary", "/metrics", "/none"]) {
            assert_eq!(node.get(path).await.header("cache-control"), "no-store", "{path}");
        }
        let gateway = node.post("/v3/kv/range", r#"{"key":"YQ=="}"#).await;
        assert_eq!(gateway.header("cache-control"), "no-store");
        node
    });
}
