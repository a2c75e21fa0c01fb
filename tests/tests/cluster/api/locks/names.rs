//! A name or a key is the same bytes on every way in, also behind nginx.

use std::path::Path;

use mainstay_tests::{
    Client, Cluster, CommandLine, Process, base64, find_program, free_port, or_skip, until,
};
use serde_json::json;

use super::{acquire, state};
use crate::PROGRAM;

const NAMES: [&str; 11] = [
    "/locks/a",
    "b/",
    "c//d",
    "e/./f",
    "g/../h",
    "..",
    "i/locks/j",
    "k l+%2F?#;",
    "m\\n",
    "ü",
    "/",
];

/// `name` in a path, in which no library resolves dots.
fn encoded(name: &str) -> String {
    name.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat()
}

/// Locks `name` as a client of etcd does; returns its key in base64.
async fn lock_through_etcd(client: &Client, name: &str) -> String {
    let request = json!({"name": base64(name), "lease": client.grant_lease(600_000).await});
    super::text(&client.post("/v3/lock/lock", &request).response().await, "key")
}

#[tokio::test]
async fn a_name_that_a_client_of_etcd_locks_is_the_same_lock_natively() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    for name in NAMES.into_iter().chain([""]) {
        let key = lock_through_etcd(client, name).await;
        let mut targets = vec![format!("?name_base64={}&", encoded(&base64(name)))];
        if !matches!(name, "" | "..") {
            targets.push(encoded(name) + "?");
        }
        let is_letter = |sign: char| sign.is_ascii_lowercase();
        if name.ends_with(is_letter) && name.chars().all(|sign| sign == '/' || is_letter(sign)) {
            targets.push(format!("{name}?"));
        }
        for target in targets {
            let found = state(client, &target).await;
            assert_eq!(
                [&found["name"], &found["holders"][0]["key"]],
                [&base64(name), &key],
                "{target}"
            );
            acquire(client, &format!("{target}ttl_ms=1000")).await.expect_problem(409, "held");
        }
        client.post("/v3/lock/unlock", &json!({"key": key})).response().await.expect_status(200);
    }
    acquire(client, "?ttl_ms=1000").await.expect_problem(405, "method_not_allowed");
}

#[tokio::test]
async fn a_final_slash_that_is_not_encoded_is_rejected_with_both_spellings() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let token = super::text(&acquire(client, "jobs%2F?ttl_ms=600000").await, "token");
    for (method, target, spellings) in [
        ("PUT", "other/?ttl_ms=600000".to_owned(), ["other", "other%2F"]),
        ("GET", "jobs/".to_owned(), ["jobs", "jobs%2F"]),
        ("DELETE", format!("jobs/?token={token}"), ["jobs", "jobs%2F"]),
        ("GET", "a/b//".to_owned(), ["a/b", "a/b%2F%2F"]),
        ("GET", "/".to_owned(), ["?name_base64=", "%2F"]),
    ] {
        let response = client.request(method, &format!("/v1/locks/{target}")).response().await;
        response.expect_problem(400, "bad_request");
        let detail = response.json()["detail"].to_string();
        for spelling in spellings {
            assert!(detail.contains(&format!(" /v1/locks/{spelling} ")), "{detail}");
        }
    }
    assert_eq!(state(client, "other").await["holders"], json!([]));
    assert_eq!(state(client, "jobs%2F").await["holders"][0]["token"], token);
}

/// A node of 0.1.4 writes the key of the lock `jobs%2F` for the path `jobs/`.
#[tokio::test]
async fn the_holder_of_a_name_with_a_final_slash_excludes_both_spellings_and_either_releases_it() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    for released_as in ["jobs", "jobs%2F"] {
        let token = super::text(&acquire(client, "jobs%2F?ttl_ms=600000").await, "token");
        for name in ["jobs", "jobs%2F"] {
            acquire(client, &format!("{name}?ttl_ms=600000")).await.expect_problem(409, "held");
        }
        let guard = format!("jobs/; token={token}");
        let guarded = client.put("result", "1").header("Mainstay-If-Lock", &guard);
        guarded.response().await.expect_status(200);
        super::release(client, released_as, &token).await.expect_status(200);
    }
}

/// Starts nginx in front of `node`: at `/mainstay/` as the manual says, and at `/normalising/` in
/// the usual way, which changes paths.
async fn start_nginx(program: &Path, directory: &Path, node: &str) -> (Process, String) {
    let manual = include_str!("../../../../../docs/operate/security.md");
    let (_before, rest) = manual.split_once("```nginx\n").expect("the manual has a configuration");
    let location = rest.split_once("```").expect("it ends").0.replace("http://10.0.0.1:2379", node);
    let (port, at) = (free_port(), directory.display());
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {at}/{kind};")).concat();
    let configuration = format!(
        "daemon off; master_process off; pid {at}/nginx.pid; events {{}}
        http {{ access_log off; {temporary} server {{ listen 127.0.0.1:{port}; {location}
            location /normalising/ {{ proxy_pass {node}/; }} }} }}"
    );
    let (file, log) = (directory.join("nginx.conf"), directory.join("nginx.log"));
    std::fs::write(&file, configuration).expect("is written");
    let words = ["-e", "stderr", "-c", file.to_str().expect("is text")];
    let (process, url) =
        (Process::start(program, words, &log, &log), format!("http://127.0.0.1:{port}"));
    until("nginx", async || {
        let response = Client::new(&url).request("GET", "/mainstay/readyz").send().await;
        response.map(drop).map_err(|error| format!("{error}: {}", process.stderr()))
    })
    .await;
    (process, url)
}

#[tokio::test]
#[ignore = "second tier"]
async fn nginx_changes_no_name_with_the_configuration_of_the_manual_and_none_of_a_command_with_any()
{
    let Some(nginx) = or_skip(find_program("NGINX", "nginx")) else { return };
    let (cluster, commands) = (Cluster::one(PROGRAM).await, CommandLine::new(PROGRAM));
    let direct = cluster[0].client();
    let (_nginx, url) = start_nginx(&nginx, cluster.directory(), direct.url()).await;
    let keys = async || {
        direct.pairs("").await.into_iter().map(|mut pair| pair["key"].take()).collect::<Vec<_>>()
    };

    direct.delete("harness/serves").response().await.expect_status(200);
    let proxy = Client::new(&format!("{url}/mainstay"));
    let large = vec![b'x'; 1_500_000];
    for (path, key) in [("/a//b/", "/a//b/"), ("c%2F..%2Fd%25", "c/../d%")] {
        let path = format!("/v1/kv/{path}");
        proxy.request("PUT", &path).body(large.clone()).response().await.expect_status(200);
        assert_eq!(keys().await, [base64(key)]);
        proxy
            .request("DELETE", &format!("{path}?dry_run=false"))
            .response()
            .await
            .expect_status(200);
    }

    let endpoint = format!("{url}/normalising");
    let run = async |words: &[&str]| {
        commands.run(&[&["--endpoints", &endpoint, "--timeout", "30s"], words].concat()).await
    };
    for name in NAMES {
        run(&["put", name, "1"]).await.expect_exit(0);
        assert_eq!(keys().await, [base64(name)]);
        run(&["del", name]).await.expect_exit(0);
        let key = lock_through_etcd(direct, name).await;
        assert_eq!(keys().await, [key.as_str()]);
        run(&["lock", "--wait", "0s", name, "true"]).await.expect_exit(3);
        direct.post("/v3/lock/unlock", &json!({"key": key})).response().await.expect_status(200);
        run(&["lock", name, "true"]).await.expect_exit(0);
    }
}
