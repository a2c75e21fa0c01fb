//! Nodes of older releases: without names of locks in base64.

use crate::scripted_node::{Node, client, json, problem};

#[tokio::test(start_paused = true)]
async fn a_name_goes_into_the_path_for_an_older_node_and_counts_only_if_it_arrives() {
    for (name_base64, is_read) in [("L2E=", true), ("YQ==", false)] {
        let status = r#""revision":"9","limit":1,"holders":[],"waiting":"0""#;
        let status = json(&format!(r#"{{"name":"{name_base64}",{status}}}"#));
        let node = Node::start([problem(400, "bad_parameter", "no", ""), status]);
        assert_eq!(client(&[&node.endpoint]).lock_status(b"/a").await.is_ok(), is_read);
        let lines: Vec<_> = node.seen().into_iter().map(|seen| seen.line).collect();
        let wanted = ["/v1/locks/?name_base64=L2E%3D", "/v1/locks/%2Fa"];
        assert_eq!(lines, wanted.map(|target| format!("GET {target} HTTP/1.1")));
    }
}
