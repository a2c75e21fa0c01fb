//! Tests for nodes and commands with input as written by people and templates.

use std::fs;

use mainstay_tests::{Cluster, CommandLine};

use crate::PROGRAM;

#[tokio::test]
#[ignore = "second tier"]
async fn a_bootstrap_list_founds_a_cluster_in_any_order() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let list = cluster[0].plan.bootstrap.clone();
    let peers: Vec<_> = list.split(',').collect();
    // Each node is first in its own list, as some templates generate it.
    for at in 0..3 {
        let own_first = [peers[at], peers[(at + 1) % 3], peers[(at + 2) % 3]];
        cluster[at].plan.bootstrap = own_first.join(", ") + ",";
    }
    cluster.start_all();
    cluster.serves().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_empty_variable_counts_as_one_that_is_not_set_and_a_flag_wins_over_all() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.prelude =
        "export MAINSTAY_CONFIG= MAINSTAY_JOIN= MAINSTAY_QUOTA_BYTES= MAINSTAY_NAME=other"
            .to_owned();
    cluster.start_all();
    cluster.serves().await;
    let commands = CommandLine::new("/usr/bin/env");
    let url = cluster[0].plan.url();
    for variable in [
        "MAINSTAY_ENDPOINTS=",
        "MAINSTAY_ENDPOINTS=https://elsewhere:1",
        "MAINSTAY_TIMEOUT=",
        "MAINSTAY_OUTPUT=",
    ] {
        let words = [variable, PROGRAM, "put", "k", variable, "--endpoints", &url];
        commands.run(&words).await.expect_exit(0);
        let read = cluster[0].client().get("k").response().await;
        assert_eq!(read.expect_status(200).text(), variable);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_transaction_in_a_file_is_read_as_editors_and_programs_write_it() {
    let cluster = Cluster::one(PROGRAM).await;
    let commands = CommandLine::new(PROGRAM);
    let file = commands.directory().join("transaction.json");
    let url = cluster[0].plan.url();
    let put = r#""success":[{"put":{"key":"YQ==","value":"MQ=="}}]"#;
    let compare = r#""key":"YQ==","target":"version","relation":"equal","operand":0"#;
    for text in [
        // A byte-order mark, and an operand as a JSON number.
        format!("\u{feff}{{{put}}}"),
        format!("{{\"compares\":[{{{compare}}}],{put}}}"),
    ] {
        fs::write(&file, &text).expect("the directory is ours");
        let words = ["txn", file.to_str().expect("a plain name"), "--endpoints", &url];
        commands.run(&words).await.expect_exit(0);
        assert_eq!(cluster[0].client().get("a").response().await.expect_status(200).text(), "1");
        cluster[0].client().delete("a").response().await.expect_status(200);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_value_that_would_be_misinterpreted_is_refused_with_the_correct_form() {
    let commands = CommandLine::new(PROGRAM);
    let file = commands.directory().join("mainstay.toml");
    let path = file.to_str().expect("a plain name");
    for (line, words) in [
        // These values could be misinterpreted as the name of a directory, the name of a crate, and
        // a client URL.
        (r#"data_dir = "~/mainstay""#, ["data_dir", "write the whole path"]),
        (r#"log = "verbose""#, ["log", "the levels are"]),
        (r#"advertise_client_urls = ["ftp://n1:2379"]"#, ["client URL", "http://host:port"]),
    ] {
        fs::write(&file, format!("name = \"n1\"\n{line}\n")).expect("the directory is ours");
        let finished = commands.run(&["serve", "--config", path]).await;
        for word in words {
            assert!(finished.expect_exit(2).stderr.contains(word), "{}", finished.stderr);
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_file_with_plain_text_for_base64_or_with_an_empty_prefix_is_rejected_unless_it_is_meant()
{
    let cluster = Cluster::one(PROGRAM).await;
    let (commands, url) = (CommandLine::new(PROGRAM), cluster[0].plan.url());
    let file = commands.directory().join("transaction.json");
    for (prefix, flags, exit) in [
        ("app/", "", 1),
        ("app/", "--force", 1),
        ("", "", 1),
        (r"app/\n", "", 0),
        ("", "--force", 0),
    ] {
        cluster[0].client().put("app/a", "1").response().await.expect_status(200);
        let text = format!(r#"{{"success": [{{"delete": {{"prefix": "{prefix}"}}}}]}}"#);
        fs::write(&file, text).expect("the directory is ours");
        let words = ["txn", file.to_str().expect("a plain name"), "--endpoints", &url];
        let words: Vec<_> = words.into_iter().chain(flags.split_whitespace()).collect();
        commands.run(&words).await.expect_exit(exit);
        let is_deleted = prefix.is_empty() && exit == 0;
        assert_eq!(cluster[0].client().pairs("").await.is_empty(), is_deleted, "{prefix} {flags}");
    }
}
