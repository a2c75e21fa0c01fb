//! Runs the examples of the tutorial and of the HTTP API's reference as they stand.

use mainstay_tests::{Cluster, CommandLine, RunbookPage, RunbookRunner, find_program, or_skip};

use crate::PROGRAM;

const HTTP_API: &str = include_str!("../../../docs/reference/http-api.md");

async fn follow(page: &RunbookPage) -> RunbookRunner {
    let mut runner = RunbookRunner::for_dev(PROGRAM).await;
    runner.follow(page).await;
    runner
}

#[tokio::test]
#[ignore = "second tier: runbook"]
async fn the_tutorial_works_from_the_first_write_to_the_return_of_a_lost_site() {
    let Some(_curl) = or_skip(find_program("MAINSTAY_TEST_CURL", "curl")) else { return };
    let mut page = RunbookPage::read("../tutorial.md");
    // The tests of `chaos` run this section.
    page.steps.retain(|step| step.section != "7. Replay a failure");
    let runner = follow(&page).await;
    assert_eq!(runner.run("mainstay get app/colour").await.stdout, "red\n");
    assert_eq!(runner.run("mainstay get app/size").await.stdout, "large\n");
}

#[tokio::test]
#[ignore = "second tier: runbook"]
async fn the_examples_of_the_http_api_work() {
    let Some(_curl) = or_skip(find_program("MAINSTAY_TEST_CURL", "curl")) else { return };
    let runner = follow(&RunbookPage::read("../reference/http-api.md")).await;
    runner.run("mainstay snapshot status today.snapshot").await.expect_exit(0);
}

#[tokio::test]
async fn every_command_has_a_curl_example_or_is_said_to_have_no_route() {
    let examples = HTTP_API.lines().filter(|line| line.starts_with("curl "));
    let comments = examples.filter_map(|line| Some(line.split_once("  # ")?.1));
    let mut named: Vec<_> = comments.flat_map(|comment| comment.split(", ")).collect();
    let (_rest, without_route) =
        HTTP_API.split_once("## Commands without a route").expect("is there");
    named.extend(without_route.split('`').skip(1).step_by(2));
    let shell = CommandLine::new(PROGRAM);
    let commands = shell.subcommands(&[]).await;
    assert!(commands.len() > 30, "{commands:?}");
    for command in commands {
        let below = shell.subcommands(&[&command]).await;
        let mut wanted: Vec<_> = below.iter().map(|name| format!("{command} {name}")).collect();
        wanted.extend(below.is_empty().then_some(command));
        for name in wanted {
            assert!(named.contains(&name.as_str()), "{name} is missing");
        }
    }
}

#[tokio::test]
async fn every_cluster_setting_is_in_the_table_with_its_default() {
    let cluster = Cluster::one(PROGRAM).await;
    let settings =
        cluster[0].client().request("GET", "/v1/cluster/settings").response().await.json();
    for (name, value) in settings.as_object().expect("an object") {
        let default = match name.as_str() {
            "format" | "quota_bytes" => String::new(),
            _ => format!("{} |", value.to_string().trim_matches('"')),
        };
        assert!(HTTP_API.contains(&format!("\n| `{name}` | {default}")), "{name} = {value}");
    }
}
