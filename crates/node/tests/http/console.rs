//! The web console without a browser: what it responds, with which headers, and how large it is.

use crate::harness::with_node;

#[test]
fn the_console_shows_the_state_without_scripts_and_allows_only_its_own_files() {
    with_node(async |node| {
        let page = node.get("/").await;
        assert_eq!(page.status, 200);
        assert_eq!(page.header("content-type"), "text/html; charset=utf-8");
        let policy = page.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self'"), "{policy}");
        assert!(!policy.contains("unsafe") && !policy.contains("http"), "{policy}");
        assert_eq!(page.header("x-content-type-options"), "nosniff");
        let text = String::from_utf8(page.body.to_vec()).expect("is text");
        assert!(text.contains("The next failure stops writes"), "a cluster of one: {text}");
        assert!(text.contains("n1 leads"), "{text}");

        let mut bytes = page.body.len();
        for file in ["console.css", "overview.js", "keys", "keys.js", "icon.svg", "state"] {
            let response = node.get(&format!("/console/{file}")).await;
            assert_eq!(response.status, 200, "{file}");
            bytes += response.body.len();
        }
        assert!(bytes < 100 * 1024, "{bytes} bytes");
        assert_eq!(node.get("/console/README.md").await.status, 200);
        assert_eq!(node.get("/console/passwd").await.code(), "unknown_route");
        assert_eq!(node.post("/", "").await.code(), "method_not_allowed");
        node
    });
}
