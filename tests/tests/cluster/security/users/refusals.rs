//! The refused requests that a node keeps, as an administrator lists them.

use mainstay_tests::{Cluster, CommandLine, Signal, until};

use crate::{
    PROGRAM,
    cluster::security::users::{DONE, FAILED, Shell, enable_for_root_and_ann},
};

#[tokio::test]
#[ignore = "second tier"]
async fn refusals_are_listed_by_time_and_user_after_a_restart_for_root_only() {
    let mut cluster = Cluster::one(PROGRAM).await;
    enable_for_root_and_ann(cluster[0].client()).await;
    let shell = Shell { commands: CommandLine::new(PROGRAM), endpoints: cluster.endpoints() };
    shell.run_as("ann:secret", &["put", "foreign", "1"]).await.expect_exit(FAILED);
    cluster[0].client().get("app/a").response().await.expect_status(401);
    cluster[0].signal(Signal::Terminate);
    assert_eq!(cluster[0].ended().await, 0);
    cluster.start(0);
    until("a login", async || {
        let read = shell.run_as("root:top", &["get", "app/a"]).await;
        if read.exit == DONE { Ok(()) } else { Err(read.stderr) }
    })
    .await;

    let list = async |filter: &[&str]| {
        let listed =
            shell.run_as("root:top", &[&["refusals", "-o", "json"], filter].concat()).await;
        let mut listed = listed.expect_exit(DONE).json();
        listed["nodes"]["n1"]["refusals"].take().as_array().expect("a list").clone()
    };
    let of_ann = list(&["--of-user", "ann", "--since", "1h ago"]).await;
    assert_eq!(of_ann.iter().map(|it| &it["operation"]).collect::<Vec<_>>(), ["put"]);
    assert!(list(&[]).await.iter().any(|refusal| refusal["user"] == ""));
    assert!(list(&["--until", "1h ago"]).await.is_empty());
    assert!(shell.run_as("root:top", &["refusals"]).await.stdout.contains("\" lacks the "));
    assert_ne!(shell.run_as("ann:secret", &["refusals"]).await.exit, DONE);
}
