//! Tests `dev partition`, `delay`, `pause` and `heal` on a running development cluster.

use std::time::{Duration, Instant};

use mainstay_tests::{Signal, until};

use super::{Dev, leader_of, writes};

#[tokio::test]
async fn a_leader_that_is_cut_off_is_replaced_and_catches_up_after_the_heal() {
    let dev = Dev::start().await;
    let id = leader_of(&dev.nodes[0].client(), "").await;
    let leader = dev.nodes.iter().find(|node| node.id == id).expect("is one of them");
    let other = dev.nodes.iter().find(|node| node.id != id).expect("there are three").client();
    let said = format!("partition of {}", leader.name);
    let printed = dev.order("partition leader").await;
    assert_eq!(printed.expect_exit(0).stdout.trim_end(), said);

    writes(&other, "key", "new").await;
    assert_eq!(leader.client().get_stale("key").status().await, 404);
    let console = other.request("GET", "/console/state").response().await.text();
    assert!(console.contains(&format!("Injected faults: {said}.")), "{console}");
    // The node that is cut off responds first, but its view is not the one that is shown.
    let all = [leader].into_iter().chain(dev.nodes.iter().filter(|node| node.id != id));
    let endpoints = all.map(|node| node.client_url.as_str()).collect::<Vec<_>>().join(",");
    until("the view of the majority", async || {
        let words = ["status", "--output", "json", "--endpoints", &endpoints];
        let status = dev.commands.run(&words).await.json();
        let is_majoritys = status["leader"].as_str().is_some_and(|shown| shown != id);
        if is_majoritys { Ok(()) } else { Err(status) }
    })
    .await;

    assert_eq!(dev.order("heal").await.expect_exit(0).stdout.trim_end(), format!("ended: {said}"));
    until("the write at the former leader", async || {
        let text = leader.client().get_stale("key").response().await.text();
        if text == "new" { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn clients_can_be_delayed_and_cut_off_and_a_paused_node_ends_with_dev() {
    let mut dev = Dev::start().await;
    let live = |node: usize| dev.nodes[node].client().request("GET", "/health/live");
    dev.order("delay n1 --clients --by 200ms").await.expect_exit(0);
    until("a delayed response", async || {
        let sent = Instant::now();
        live(0).response().await;
        if sent.elapsed() >= Duration::from_millis(400) { Ok(()) } else { Err("it was quick") }
    })
    .await;
    for (node, order) in [(1, "partition n2 --clients"), (2, "pause n3")] {
        dev.order(order).await.expect_exit(0);
        let silence = async || match live(node).within(Duration::from_millis(500)).send().await {
            Ok(response) => Err(response.text()),
            Err(_silent) => Ok(()),
        };
        until("no response", silence).await;
    }
    dev.order("heal").await.expect_exit(0);
    assert_eq!((live(1).status().await, live(2).status().await), (200, 200));
    assert!(dev.order("pause n9").await.expect_exit(2).stderr.contains("nothing was changed"));

    dev.order("pause n3").await.expect_exit(0);
    dev.process.signal(Signal::Terminate);
    assert_eq!(dev.process.exit_code().await, 0);
    dev.nodes[2].is_gone().await;
}
