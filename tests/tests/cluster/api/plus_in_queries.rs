//! Tests that a `+` in a query stands for itself, and is refused where it was meant as a blank.

use mainstay_tests::{Cluster, CommandLine};

use crate::{
    PROGRAM,
    cluster::security::users::{enable_for_root_and_ann, log_in},
};

#[tokio::test]
#[ignore = "second tier"]
async fn a_plus_is_refused_only_if_it_finds_nothing_and_a_blank_would() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    let get = async |path: &str| client.request("GET", path).response().await;
    let count = async |query: &str| {
        get(&format!("/v1/kv?{query}")).await.expect_status(200).json()["count"].clone()
    };
    let before = client.put("c +d", "1").response().await.revision();
    let written = client.put("a b/key", "1").response().await.revision();
    for path in [
        "/v1/kv?prefix=a+b/",
        "/v1/kv?prefix=a+b/&count_only&consistency=stale",
        "/v1/kv?prefix=c+%2B",
        "/v1/watch?prefix=a+b/",
        "/v1/watch?key=a+b/key&initial=true",
        "/v1/locks?prefix=a+b",
        "/v1/key-use?key=a+b/key",
    ] {
        let problem = get(path).await.expect_problem(400, "bad_parameter");
        assert!(problem.detail.contains("write %20 for a blank"), "{path}: {}", problem.detail);
    }
    for query in ["prefix=a%2Bb/", "prefix=x+y", &format!("prefix=a+b/&revision={before}")] {
        assert_eq!(count(query).await, "0", "{query}");
    }

    // A watch is for keys that may not exist yet.
    get("/v1/watch?key=x+y").await.expect_problem(400, "bad_parameter");
    get("/v1/watch?prefix=x+y&from_revision=1").await.expect_problem(400, "bad_parameter");

    client.put("a+b/key", "2").response().await.expect_status(200);
    assert_eq!(count("prefix=a+b/").await, "1");
    get("/v1/locks?prefix=a+b").await.expect_status(200);
    get(&format!("/v1/kv?prefix=a+b/&revision={written}")).await.expect_status(400);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_refusal_of_a_plus_does_not_tell_of_keys_that_the_user_may_not_read() {
    let cluster = Cluster::one(PROGRAM).await;
    let client = cluster[0].client();
    for key in ["a b/secret", "app/a b"] {
        client.put(key, "1").response().await.expect_status(200);
    }
    enable_for_root_and_ann(client).await;
    let url = client.url();
    let grant =
        format!("--endpoints {url} --user root:top role grant-permission app read a+b/ --prefix");
    CommandLine::new(PROGRAM).run(&grant.split(' ').collect::<Vec<_>>()).await.expect_exit(0);
    let ann = log_in(client, "ann", "secret").await;
    for (prefix, status) in [("a+b/", 200), ("app/a+b", 400), ("a+", 403)] {
        let request = client.request("GET", &format!("/v1/kv?prefix={prefix}"));
        request.header("authorization", &ann).response().await.expect_status(status);
    }
}
