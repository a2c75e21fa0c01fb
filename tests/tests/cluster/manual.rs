//! Runs the examples of the tutorial and the guides as they stand.
//!
//! The guides that are followed from top to bottom are tested here. The modules test those that
//! need a preparation or a check between two blocks of commands.

mod archive;
mod clients;
mod coverage;
mod members;
mod monitoring;
mod operations;
mod reader;
mod security;

use mainstay_tests::{
    Cluster, CommandBlock, CommandLine, RunbookPage, RunbookRunner, find_curl, or_skip,
    single_spaced,
};

use self::reader::start_cluster;
use crate::{PROGRAM, cluster::security::users::enable_for_root_and_ann};

const SETTINGS: &str = include_str!("../../../docs/operate/members.md");
const CURL_GUIDE: &str = include_str!("../../../docs/operate/curl.md");

async fn follow(page: &RunbookPage) -> RunbookRunner {
    let mut runner = RunbookRunner::for_dev(PROGRAM).await;
    runner.follow(page).await;
    runner
}

/// A guide whose commands must print exactly what it shows, unless they are meant to fail.
pub(crate) fn guide(name: &str) -> RunbookPage {
    let mut page = RunbookPage::read(name);
    for step in page.steps.iter_mut().filter(|step| step.exits != [1]) {
        step.prints = vec![single_spaced(&step.shown)];
    }
    page
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_transactions_and_watches_prints_what_it_shows() {
    let page = guide("programs/keys.md");
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    start_cluster(&mut runner).await;
    // A follower may acknowledge a write before it has applied it; a read there waits for that.
    runner.replace("mainstay watch", "mainstay get shop/stock > /dev/null; mainstay watch");
    runner.follow(&page).await;
    let last = page.steps.last().expect("there are steps");
    let refused = runner.run(&last.commands[0]).await;
    assert!(refused.stderr.starts_with(&last.shown), "{}", refused.stderr);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_sharing_names_a_team_and_limits_it() {
    let mut runner = RunbookRunner::three(PROGRAM, "").await;
    enable_for_root_and_ann(&runner.client("n1")).await;
    let login = RunbookPage::parse("the login", "```sh\nexport MAINSTAY_USER=root:top\n```");
    runner.follow(&login).await;
    runner.keep_exports();
    runner.succeeds("mainstay --user ann:secret put app/state/1 v").await;
    runner.follow(&RunbookPage::read("operate/sharing.md")).await;
    let settings = runner.succeeds("mainstay protection --node n3").await;
    assert!(settings.contains("client_rate\t2000\tn3\tyes"), "{settings}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_tutorial_works_from_the_first_write_to_the_return_of_a_lost_site() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let mut page = RunbookPage::read("start/tutorial.md");
    // The tests of `chaos` run this section.
    page.steps.retain(|step| step.section != "5. Simulate a failure");
    // `get` prints the same to a pipe and to a terminal.
    let ends_with_get = |step: &&mut CommandBlock| {
        step.commands.last().is_some_and(|it| it.starts_with("mainstay get"))
    };
    for step in page.steps.iter_mut().filter(ends_with_get) {
        let last_line = step.shown.lines().last().expect("the page shows what it prints");
        step.prints = vec![single_spaced(last_line)];
    }
    let second_cluster = page.steps.iter().position(|step| step.section == "4. Lose a site");
    let steps = page.steps.split_off(second_cluster.expect("is there"));
    let mut runner = follow(&page).await;
    assert_eq!(runner.run("mainstay get app/colour").await.stdout, "blue\n");
    runner.stop("dev").await;
    runner.follow(&RunbookPage { steps, ..page }).await;
    assert_eq!(runner.run("mainstay get app/colour").await.stdout, "red\n");
    assert_eq!(runner.run("mainstay get app/shape").await.stdout, "round\n");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_curl_does_every_task() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let mut page = RunbookPage::read("operate/curl.md");
    // The values that follow from the commands; ids, times and revisions vary.
    let stable = ["understood", "state", "headline", "key_text", "value_text", "deleted", "done"];
    for step in &mut page.steps {
        let fields = step.shown.split(['{', ',', '}']).map(str::trim);
        let is_stable =
            |field: &&str| stable.iter().any(|name| field.starts_with(&format!("\"{name}\":")));
        step.prints = fields.filter(is_stable).map(str::to_owned).collect();
    }
    let runner = follow(&page).await;
    runner.run("mainstay snapshot status today.snapshot").await.expect_exit(0);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_examples_of_the_guide_to_locks_work() {
    const GUIDE: &str = include_str!("../../../docs/programs/locks.md");
    let Some(_curl) = or_skip(find_curl()) else { return };
    let block = |language: &str| {
        let (_before, rest) = GUIDE.split_once(&format!("```{language}\n")).expect("is there");
        rest.split_once("```").expect("it ends").0
    };
    let mut runner = RunbookRunner::three(PROGRAM, "").await;
    let url = runner.client("n1").url().to_owned();
    runner.replace("http://127.0.0.1:2379", &url);
    runner.follow(&RunbookPage::read("programs/locks.md")).await;

    // The tests of the Rust client run this example.
    let example = include_str!("../../../crates/client/examples/discovery.rs");
    assert!(example.replace("\n    ", "\n").contains(block("rust")));
}

#[tokio::test]
#[ignore = "second tier"]
async fn every_command_has_a_curl_example_or_is_said_to_have_no_route() {
    let examples = CURL_GUIDE.lines().filter(|line| line.starts_with("curl "));
    let comments = examples.filter_map(|line| Some(line.split_once("  # ")?.1));
    let mut named: Vec<_> = comments.flat_map(|comment| comment.split(", ")).collect();
    let (_rest, without_route) =
        CURL_GUIDE.split_once("## Commands without a route").expect("is there");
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

/// The tests of pages make curl fail at any error, which a reader's curl does not.
#[test]
fn no_example_saves_an_error_response_as_a_snapshot() {
    let saving =
        CURL_GUIDE.lines().filter(|line| line.starts_with("curl ") && line.contains(" -o "));
    let saving: Vec<_> = saving.collect();
    assert!(!saving.is_empty() && saving.iter().all(|line| line.contains("--fail")), "{saving:?}");
}

#[tokio::test]
async fn every_cluster_setting_is_in_the_table_with_its_default() {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.extend(["--profile", "lan"].map(str::to_owned));
    cluster.start_all();
    cluster.serves().await;
    let settings =
        cluster[0].client().request("GET", "/v1/cluster/settings").response().await.json();
    for (name, value) in settings.as_object().expect("an object") {
        let default = match name.as_str() {
            "format" | "quota_bytes" => String::new(),
            _ => format!("{} |", value.to_string().trim_matches('"')),
        };
        assert!(SETTINGS.contains(&format!("\n| `{name}` | {default}")), "{name} = {value}");
    }
}
