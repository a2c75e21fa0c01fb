//! Several teams on one cluster: what each uses, its limits, and who has changed what.

mod batches;
mod commands;
mod isolation;
mod limits;

use mainstay_tests::{Client, Cluster, CommandLine, CommandOutput, Request, base64};

use crate::{PROGRAM, cluster::security::users::enable_for_root_and_ann};

const ROOT: &str = "root:top";
/// The user who has the role `app` for the prefix `app/`.
const ANN: &str = "ann:secret";

/// A cluster with the users [`ROOT`] and [`ANN`].
struct Shared {
    cluster: Cluster,
    commands: CommandLine,
}

impl Shared {
    async fn start(nodes: usize, options: &[&str]) -> Self {
        let mut cluster = Cluster::planned(PROGRAM, nodes).await;
        for at in 0..nodes {
            cluster[at].plan.extra.extend(options.iter().map(|it| (*it).to_owned()));
        }
        Self::of(cluster).await
    }

    async fn of(mut cluster: Cluster) -> Self {
        cluster.start_all();
        cluster.serves().await;
        enable_for_root_and_ann(cluster[0].client()).await;
        Self { cluster, commands: CommandLine::new(PROGRAM) }
    }

    /// Runs a command whose words are separated by blanks.
    async fn run(&self, user: &str, command: &str) -> CommandOutput {
        let endpoints = self.cluster.endpoints();
        let timeout = if command.contains("--timeout") { "" } else { "--timeout 1m" };
        let line = format!("--user {user} --endpoints {endpoints} {timeout} {command}");
        self.commands.run(&line.split_whitespace().collect::<Vec<_>>()).await
    }

    /// The output of a command of root that must succeed.
    async fn administer(&self, command: &str) -> String {
        self.run(ROOT, command).await.expect_exit(0).stdout.clone()
    }

    /// A request to the first node.
    fn request(&self, user: &str, method: &str, path: &str) -> Request {
        request_of(self.cluster[0].client(), user, method, path)
    }
}

fn request_of(client: &Client, user: &str, method: &str, path: &str) -> Request {
    client.request(method, path).header("authorization", &format!("Basic {}", base64(user)))
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
}
