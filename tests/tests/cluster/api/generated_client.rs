//! A client that a common generator makes of the served OpenAPI document works.

use mainstay_tests::{Cluster, CommandLine, find_program, or_skip};

use crate::PROGRAM;

#[tokio::test]
#[ignore = "second tier"]
async fn a_generated_python_client_has_every_operation_and_puts_watches_and_locks() {
    let found = find_program("OPENAPI_PYTHON_CLIENT", "openapi-python-client");
    let Some(generator) = or_skip(found) else { return };
    // The interpreter of the generator also has the packages that its clients need.
    let generator = generator.canonicalize().expect("it exists");
    let [generator, python] = [generator.clone(), generator.with_file_name("python")]
        .map(|program| CommandLine::new(program.to_str().expect("a plain name")));
    let cluster = Cluster::one(PROGRAM).await;
    let (url, directory) = (cluster[0].client().url(), generator.directory().display());

    let configuration = format!("{directory}/generator.json");
    std::fs::write(&configuration, r#"{"post_hooks": []}"#).expect("is written");
    let words = format!(
        "generate --url {url}/openapi.json --meta none --fail-on-warning --config {configuration} \
         --output-path {directory}/mainstay"
    );
    generator.run(&words.split(' ').collect::<Vec<_>>()).await.expect_exit(0);

    let program = format!("{directory}/program.py");
    std::fs::write(&program, include_str!("generated_client.py")).expect("is written");
    assert_eq!(python.run(&[&program, url]).await.expect_exit(0).stdout, "done\n");
}
