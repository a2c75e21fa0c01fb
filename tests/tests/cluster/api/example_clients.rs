//! The example clients of the manual stay correct while nodes are killed and cut off.

use std::{fs, path::PathBuf};

use mainstay_tests::{Cluster, CommandLine, RunbookPage, find_program, or_skip};

use crate::{PROGRAM, cluster::cli::dev::scenario::play};

/// The clients begin at n1 and n2. A client that is cut off for 4 s loses its leases.
const SCENARIO: &str = "step = [
    { at = '1s', fault = 'kill', on = 'leader', for = '2s' },
    { at = '5s', fault = 'partition', on = 'leader', for = '4s' },
    { at = '10s', fault = 'client-partition', on = ['n1', 'n2'], for = '4s' },
    { at = '17s', fault = 'kill', on = 'all', for = '1s' },
]";

fn path(from_tests: &str) -> String {
    format!("{}/{from_tests}", env!("CARGO_MANIFEST_DIR"))
}

fn python() -> Option<PathBuf> {
    or_skip(find_program("MAINSTAY_TEST_PYTHON", "python3"))
}

fn node() -> Option<PathBuf> {
    or_skip(find_program("MAINSTAY_TEST_NODE", "node"))
}

async fn assert_survives(command: &[&str]) {
    let played = play(SCENARIO, command).await;
    assert_eq!(played.expect_exit(0).stdout, "every addition counts once\n", "{}", played.stderr);
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_python_client_survives_kills_and_partitions() {
    let Some(python) = python() else { return };
    let library = format!("PYTHONPATH={}", path("../docs/examples"));
    let workload = path("tests/cluster/api/example_clients/workload.py");
    assert_survives(&["env", &library, &python.display().to_string(), "-B", &workload]).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_javascript_client_survives_kills_and_partitions() {
    let Some(node) = node() else { return };
    let workload = path("tests/cluster/api/example_clients/workload.mjs");
    assert_survives(&[&node.display().to_string(), &workload]).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_programs_in_the_guide_print_what_it_shows() {
    let (Some(python), Some(node)) = (python(), node()) else { return };
    let guide = RunbookPage::text_of_sections("programs/clients.md", &["In Python and JavaScript"]);
    let block = |language: &str| {
        let (_before, rest) = guide.split_once(&format!("```{language}\n")).expect("is there");
        rest.split_once("```").expect("it ends").0
    };
    let cluster = Cluster::one(PROGRAM).await;
    for (interpreter, language, extension) in [(python, "python", "py"), (node, "js", "mjs")] {
        let client = fs::read_to_string(path(&format!("../docs/examples/mainstay.{extension}")));
        let client = client.expect("is there");
        assert!(client.lines().count() < 200, "the client for {language} is too long");
        let interpreter = CommandLine::new(&interpreter.display().to_string());
        let file = |name: &str| interpreter.directory().join(format!("{name}.{extension}"));
        let program = block(language).replace("http://127.0.0.1:2379", cluster[0].client().url());
        fs::write(file("mainstay"), client).expect("is written");
        fs::write(file("service"), program).expect("is written");
        let printed = interpreter.run(&[&file("service").display().to_string()]).await;
        assert_eq!(printed.expect_exit(0).stdout, block("text"), "{language}");
        cluster[0].client().delete("config/schema").response().await.expect_status(200);
    }
}
