//! Commands that ask each node, run far away from the nodes.

use std::time::Duration;

use futures_util::future::join_all;
use mainstay_tests::{Cluster, CommandLine, free_port};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use crate::PROGRAM;

/// Longer than any command waits for a node on a fast network.
const LATENCY: Duration = Duration::from_millis(2_100);

/// Returns the address of a proxy that delays the first request of each connection by [`LATENCY`].
async fn distant_proxy(target: String) -> String {
    let address = format!("127.0.0.1:{}", free_port());
    let listener = TcpListener::bind(&address).await.expect("the port is free");
    tokio::spawn(async move {
        while let Ok((mut client, _from)) = listener.accept().await {
            let target = target.clone();
            tokio::spawn(async move {
                tokio::time::sleep(LATENCY).await;
                copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await
            });
        }
    });
    address
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_that_is_far_away_is_not_reported_as_silent() {
    let cluster = Cluster::one(PROGRAM).await;
    let proxy = distant_proxy(cluster[0].plan.url().replace("http://", "")).await;
    let commands = CommandLine::new(PROGRAM);
    let run = async |name| {
        commands.run(&[name, "--endpoints", &proxy, "--timeout", "60s", "--output", "table"]).await
    };
    for output in join_all(["status", "doctor", "repairs"].map(run)).await {
        let printed = output.stdout + &output.stderr;
        assert!(printed.contains(&cluster[0].plan.name), "{printed}");
        assert!(!printed.contains("not respond"), "{printed}");
    }
}
