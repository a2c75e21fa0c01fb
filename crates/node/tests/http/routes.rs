//! What holds for every route of the OpenAPI document.

use crate::harness::with_node;

/// An operation of the document.
pub(crate) struct Operation {
    pub(crate) id: String,
    pub(crate) method: String,
    /// The path with parameters in braces.
    pub(crate) template: String,
    /// Its parameters, as JSON.
    parameters: String,
    /// The names of its query parameters.
    pub(crate) query: Vec<String>,
    /// Whether its body is a value.
    pub(crate) stores_body: bool,
}

impl Operation {
    pub(crate) fn all() -> Vec<Self> {
        let document: serde_json::Value =
            serde_json::from_str(mainstay_api::OPENAPI).expect("is JSON");
        let mut all = Vec::new();
        for (path, methods) in document["paths"].as_object().expect("has paths") {
            for (method, operation) in methods.as_object().expect("has methods") {
                let id = operation["operationId"].as_str().expect("has an id").to_owned();
                let parameters = operation["parameters"].to_string();
                let listed = operation["parameters"].as_array().expect("has parameters").iter();
                let resolved = listed.map(|own| {
                    let pointer = own["$ref"].as_str().map(|reference| &reference[1..]);
                    pointer.and_then(|pointer| document.pointer(pointer)).unwrap_or(own)
                });
                let query = resolved.filter(|parameter| parameter["in"] == "query");
                all.push(Self {
                    query: query.filter_map(|it| it["name"].as_str().map(str::to_owned)).collect(),
                    stores_body: operation["requestBody"]["content"]["application/octet-stream"]
                        .is_object(),
                    id,
                    method: method.to_uppercase(),
                    template: path.clone(),
                    parameters,
                });
            }
        }
        all
    }

    pub(crate) fn path(&self) -> String {
        let path = self.template.replace("{check}", "serializable_read");
        path.replace("{key}", "a")
            .replace("{id}", "1")
            .replace("{name}", "a")
            .replace("{role}", "a")
    }

    /// Whether the document gives it this parameter, by its name or by a reference.
    pub(crate) fn takes(&self, name: &str) -> bool {
        self.parameters.contains(&format!("{name}\""))
    }

    pub(crate) fn is_probe(&self) -> bool {
        ["/health", "/livez", "/readyz", "/metrics"].iter().any(|it| self.template.starts_with(it))
    }
}

#[test]
fn every_route_but_probes_refuses_an_unknown_parameter_by_name() {
    with_node(async |node| {
        for operation in Operation::all() {
            let path = format!("{}?misspelt=1", operation.path());
            let response = node.send(&operation.method, &path, &[], "").await;
            if operation.is_probe() {
                assert_eq!(response.status, 200, "{path}");
            } else {
                assert_eq!(response.code(), "bad_parameter", "{path}");
                assert!(
                    response.json()["detail"].to_string().contains("misspelt"),
                    "{}",
                    operation.id
                );
            }
            assert!(!response.header("mainstay-revision").is_empty(), "{path}");
        }
        node
    });
}

#[test]
fn options_and_a_wrong_method_list_the_documented_methods_with_or_without_a_trailing_slash() {
    with_node(async |node| {
        let all = Operation::all();
        for (operation, end) in all.iter().flat_map(|it| [(it, ""), (it, "/"), (it, "/?a=/")]) {
            let path = operation.path() + end;
            if path.starts_with("/v1/kv/") && operation.template == "/v1/kv" {
                // The path of the empty key.
                continue;
            }
            let (options, refused) = (
                node.send("OPTIONS", &path, &[], "").await,
                node.send("PATCH", &path, &[], "").await,
            );
            assert_eq!((options.status.as_u16(), options.header("content-length")), (204, ""));
            assert_eq!(refused.code(), "method_not_allowed", "{path}");
            assert_eq!(refused.header("allow"), options.header("allow"), "{path}");
            let same_path = all.iter().filter(|other| other.template == operation.template);
            let mut wanted: Vec<_> = same_path.map(|other| other.method.as_str()).collect();
            wanted.extend(wanted.contains(&"GET").then_some("HEAD"));
            wanted.push("OPTIONS");
            let mut allowed: Vec<_> = options.header("allow").split(", ").collect();
            allowed.sort_unstable();
            wanted.sort_unstable();
            assert_eq!(allowed, wanted, "{path}");
        }
        node
    });
}

#[test]
fn the_index_lists_every_route_on_a_line_and_an_unknown_path_suggests_similar_ones() {
    with_node(async |node| {
        let (index, all) = (node.get("/v1/").await, Operation::all());
        let listed = index.json()["routes"].take();
        for (route, operation) in listed.as_array().expect("is a list").iter().zip(&all) {
            assert_eq!(
                [&route["method"], &route["path"]],
                [&operation.method, &operation.template]
            );
        }
        assert_eq!(index.body.iter().filter(|byte| **byte == b'\n').count(), all.len() + 2);
        let detail = node.post("/v1/dr/drills", "").await.json()["detail"].to_string();
        for similar in ["POST /v1/backup/drills (Starts a restore", "POST /v1/dr/drill (Tests"] {
            assert!(detail.contains(similar), "{detail}");
        }
        let detail = node.post("/v1/jobs/1/cancel", "").await.json()["detail"].to_string();
        assert!(detail.contains("DELETE /v1/jobs/{id}") && !detail.contains("/dr/"), "{detail}");
        assert_eq!(node.get("/v1/cluster/leader").await.json()["name"], "n1");
        node
    });
}

#[test]
fn a_trailing_slash_is_part_of_a_key_and_leaves_the_query_of_other_routes_alone() {
    with_node(async |node| {
        node.put("/v1/kv/a/", "with").await;
        assert_eq!(node.get("/v1/kv/a").await.status, 404);
        assert_eq!(node.get("/v1/kv/a/").await.body, "with");
        assert_eq!(node.get("/v1/kv/?prefix=a/").await.json()["count"], "1");
        assert_eq!(node.post("/v1/txn/", "{}").await.status, 200);
        assert_eq!(node.get("/v1/key-use/?key=a/").await.json()["authors"][0]["revision"], "2");
        node
    });
}

#[test]
fn requests_are_counted_under_the_path_of_their_route() {
    with_node(async |node| {
        let foreign = [("origin", "http://elsewhere.example")];
        node.send("POST", "/v1/txn", &foreign, "{}").await;
        node.send("PUT", "/v1/kv/a", &foreign, "").await;
        for path in ["/v1/leases/", "/v1/leases/7", "/livez/", "/console/keys", "/v1/txn", "/a/b"] {
            node.get(path).await;
        }
        let page = String::from_utf8(node.get("/metrics").await.body.to_vec()).expect("is text");
        for (route, method, status) in [
            ("/v1/txn", "POST", 403),
            ("/v1/kv/{key}", "PUT", 403),
            ("/v1/leases", "GET", 200),
            ("/v1/leases/{id}", "GET", 404),
            ("/livez/", "GET", 200),
            ("/console/", "GET", 200),
            ("/v1/txn", "GET", 405),
            ("none", "GET", 404),
        ] {
            let line = format!("{{route=\"{route}\",method=\"{method}\",status=\"{status}\"}} 1\n");
            assert!(page.contains(&line), "{line} is missing in\n{page}");
        }
        node
    });
}

#[test]
fn a_wrong_path_parameter_or_field_is_named() {
    with_node(async |node| {
        let range = r#"{"success":[{"range":{"key":"YQ==","limit":"many"}}]}"#;
        for (response, says) in [
            (node.get("/v1/leases/x").await, "the id in the path is a whole number"),
            (node.get("/v1/auth/users/%ff").await, "the name in the path is not text"),
            (node.post("/v1/leases", r#"{"ttl_ms":-1}"#).await, "(at ttl_ms)"),
            (node.post("/v1/txn", range).await, "(at success[0].limit)"),
        ] {
            let detail = response.json()["detail"].to_string();
            assert!(response.status == 400 && detail.contains(says), "{detail}");
        }
        node
    });
}
