//! The web console without a browser: what it responds, with which headers, and how large it is.

use crate::harness::{Node, TestResponse, with_node};

const PAGES: [&str; 9] =
    ["overview", "members", "keys", "leases", "recovery", "events", "users", "admin", "README.md"];

/// What a page may have beside the 40 KB of style and scripts.
const PAGE_BYTES_MAX: usize = 110_000;

const BROWSER: [(&str, &str); 1] = [("accept", "text/html,*/*")];

fn text(response: &TestResponse) -> String {
    assert_eq!(response.header("content-type"), "text/html; charset=utf-8");
    assert!(response.body.len() < PAGE_BYTES_MAX, "{} bytes", response.body.len());
    String::from_utf8(response.body.to_vec()).expect("is text")
}

/// Checks that a page has all of `wanted`, and returns it.
async fn shows(node: &Node, page: &str, wanted: &[&str]) -> String {
    let text = text(&node.send("GET", &format!("/console/{page}"), &BROWSER, "").await);
    for wanted in wanted {
        assert!(text.contains(wanted), "{page} lacks {wanted}: {text}");
    }
    text
}

#[test]
fn the_console_shows_the_state_without_scripts_and_allows_only_its_own_files() {
    with_node(async |node| {
        let page = node.get("/").await;
        let policy = page.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self'"), "{policy}");
        assert!(!policy.contains("unsafe") && !policy.contains("http"), "{policy}");
        assert_eq!(page.header("x-content-type-options"), "nosniff");
        let first = text(&page);
        assert!(first.contains("<span id=\"leader\">n1</span>"), "{first}");
        assert!(
            first.contains("href=\"console/console.css\"") && !first.contains("=\"/"),
            "{first}"
        );

        for page in PAGES {
            let current = format!("href=\"{page}\" aria-current=\"page\"");
            assert!(!shows(&node, page, &[&current]).await.contains("=\"/"), "{page}");
        }
        for file in ["console.css", "console.js", "overview.js", "keys.js", "icon.svg", "state"] {
            assert_eq!(node.get(&format!("/console/{file}")).await.status, 200, "{file}");
        }
        assert_eq!(node.get("/console/keys/?key=a").await.header("location"), "../keys?key=a");
        node
    });
}

#[test]
fn an_error_is_a_page_for_a_browser_and_a_problem_for_a_program() {
    with_node(async |node| {
        for (method, path, status, code) in [
            ("GET", "/console/passwd", 404, "unknown_route"),
            ("GET", "/a/b", 404, "unknown_route"),
            ("GET", "/console/keys?key=a&revision=99", 400, "future_revision"),
            ("GET", "/console/admin?compact=x", 400, "bad_parameter"),
            ("POST", "/", 405, "method_not_allowed"),
        ] {
            assert_eq!(node.send(method, path, &[], "").await.code(), code, "{path}");
            let page = node.send(method, path, &BROWSER, "").await;
            assert!(page.status == status && text(&page).contains("id=\"error\""), "{path}");
        }
        let foreign = [BROWSER[0], ("origin", "http://other.example")];
        assert!(text(&node.send("POST", "/console/login", &foreign, "").await).contains("foreign"));
        assert_eq!(node.send("GET", "/v1/none", &BROWSER, "").await.code(), "unknown_route");
        node
    });
}

#[test]
fn keys_are_a_tree_with_search_formatted_values_and_differences() {
    with_node(async |node| {
        for key in ["app/a/1", "app/a/2", "app/a0", "app/two%20words", "other"] {
            node.put(&format!("/v1/kv/{key}"), r#"{"port":1}"#).await;
        }
        node.put("/v1/kv/app/a0", r#"{"port":2}"#).await;
        node.delete("/v1/kv/other").await;

        let closed = "<span>app/</span><small>4</small>";
        let root = shows(&node, "keys", &[closed, "Deleted", "key=other&amp;revision=7"]).await;
        assert!(!root.contains("<span>a/</span>"), "{root}");
        let open = ["<span>a/</span><small>2</small>", "<span>a0</span>", "<span>two words</span>"];
        shows(&node, "keys?prefix=app/", &open).await;
        let difference = "<del>  &quot;port&quot;: 1</del><ins>  &quot;port&quot;: 2</ins>";
        shows(&node, "keys?key=app/a0", &["{\n  &quot;port&quot;: 2\n}", difference]).await;
        shows(&node, "keys?key=other", &["does not exist"]).await;
        shows(&node, "keys?key=other&revision=7", &["&quot;port&quot;: 1"]).await;
        shows(&node, "keys?search=TWO+w", &["1 key found<", "keys?key=app/two%20words"]).await;
        node
    });
}

#[test]
fn many_long_keys_and_large_values_make_small_pages_that_lead_to_all_of_them() {
    with_node(async |node| {
        let key = |number: usize| format!("many/{number:03}{}", "%22".repeat(200));
        for number in 0..120 {
            node.put(&format!("/v1/kv/{}", key(number)), "").await;
        }
        for version in 0..10 {
            node.put(&format!("/v1/kv/{}", key(0)), format!("<{version}\n").repeat(100_000)).await;
        }
        shows(&node, &format!("keys?key={}", key(0)), &["the beginning", "Earlier versions"]).await;
        for first in ["keys?prefix=many/", "keys?search=many"] {
            let (mut next, mut seen) = (Some(first.to_owned()), 0);
            while let Some(page) = next {
                let text = shows(&node, &page, &[]).await;
                let list = text.split("id=\"detail\"").next().expect("has a beginning");
                seen += list.matches("keys?key=many/").count();
                let mut links = list.split("<a href=\"").skip(1);
                next = links.find_map(|rest| {
                    let link = rest.split('"').next()?;
                    link.contains("from=").then(|| link.replace("&amp;", "&"))
                });
            }
            assert_eq!(seen, 120, "{first}");
        }
        node
    });
}

#[test]
fn a_lock_is_shown_with_its_holder_and_those_that_wait() {
    with_node(async |node| {
        for (lease, holder) in [(255, "first"), (16, "second")] {
            node.post("/v1/leases", format!(r#"{{"id":"{lease}","ttl_ms":600000}}"#)).await;
            let written = node.put(&format!("/v1/kv/jobs/{lease:x}?lease={lease}"), holder).await;
            assert_eq!(written.status, 200);
        }
        let (holder, waiter) = ("\"Held by\"><div><div>first <", "<div>1. second <");
        shows(&node, "leases", &[holder, "from=255", waiter, "2 leases"]).await;
        node
    });
}
