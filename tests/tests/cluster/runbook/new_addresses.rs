//! The page about nodes that all return at new addresses.

use std::{collections::BTreeMap, fs};

use mainstay_tests::{Client, RunbookRunner, until};

use super::{
    deployment::{SITE_A as NODES, production},
    page,
};

/// The peer addresses of the page, before and after.
const OLD: &str = "n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380";
const NEW: &str = "n1=10.0.1.1:2380,n2=10.0.1.2:2380,n3=10.0.1.3:2380";

/// The id of the cluster, and those of the members by name.
async fn ids(client: &Client) -> (u64, BTreeMap<String, String>) {
    let response = client.request("GET", "/v1/cluster").response().await;
    let view = response.json();
    let members = view["members"].as_array().expect("a list").iter();
    let members = members.map(|member| (member["name"].to_string(), member["id"].to_string()));
    (response.number("Mainstay-Cluster-Id"), members.collect())
}

async fn ends(runner: &RunbookRunner, command: &str, exit: i32, says: &str) {
    let finished = runner.run(command).await;
    let said = format!("{}{}", finished.stdout, finished.stderr);
    assert!(finished.exit == exit && said.contains(says), "{command}: {}: {said}", finished.exit);
}

fn relocate(directory: &str, list: &str) -> String {
    format!(
        "mainstay recover --data-dir /var/lib/mainstay/{directory} --new-addresses {list} --yes"
    )
}

async fn until_all_addresses_are_stored(runner: &RunbookRunner) {
    until("directories without new addresses", async || {
        let pending = NODES.iter().find(|name| runner.data_dir(name).join("addresses").exists());
        pending.map_or(Ok(()), Err)
    })
    .await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn nodes_that_all_have_new_addresses_keep_their_ids_and_writes() {
    let Some((mut runner, history)) = production().await else { return };
    let before = ids(&runner.client("n1")).await;
    runner.follow(&page("new-addresses.md")).await;
    until_all_addresses_are_stored(&runner).await;
    let clients = NODES.map(|name| runner.client(name));
    let certificates = "mainstay config init n1=10.0.1.1:2379,10.0.1.2 n2=10.0.1.2:2379,10.0.1.1 \
        && install -g mainstay -m 640 -t /etc/mainstay n[12]/n*.crt n[12]/n*.key";
    ends(&runner, certificates, 0, "").await;

    // After a crash of all, n1 and n2 return with each other's peer address.
    let swapped = "n1=10.0.1.2:2380,n2=10.0.1.1:2380,n3=10.0.1.3:2380";
    for name in NODES {
        runner.kill(name).await;
    }
    for name in NODES {
        ends(&runner, &relocate(name, swapped), 0, "n3 stays").await;
    }
    let swap = "s/10.0.1.1:2380/first/; s/10.0.1.2:2380/10.0.1.1:2380/; s/first/10.0.1.2:2380/";
    ends(&runner, &format!("sed -i '{swap}' /etc/mainstay/n?.toml"), 0, "").await;
    for name in NODES {
        runner.start(name);
    }
    until_all_addresses_are_stored(&runner).await;
    for client in &clients {
        until("a write", async || match client.put("moved", "1").send().await {
            Ok(response) if response.status == 200 => Ok(()),
            Ok(response) => Err(response.text()),
            Err(error) => Err(error.to_string()),
        })
        .await;
        history.assert_kept_by(client).await;
        assert_eq!(ids(client).await, before);
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_copy_does_not_start_at_new_addresses_beside_its_original() {
    let Some((mut runner, _history)) = production().await else { return };
    ends(&runner, &relocate("n1", NEW), 1, "in use").await;
    runner.kill("n1").await;
    ends(&runner, "cp -a /var/lib/mainstay/n1 /var/lib/mainstay/copy", 0, "").await;
    ends(&runner, &relocate("copy", NEW), 1, "two clusters would have one id").await;
    assert!(!runner.data_dir("copy").join("addresses").exists());

    // The copy gets its addresses while the originals are stopped, and then one of them returns.
    runner.kill("n2").await;
    runner.kill("n3").await;
    ends(&runner, &relocate("copy", NEW), 0, "n1 moves").await;
    runner.start("n1");
    let original = runner.client("n1");
    until("the start of the original", async || {
        let sent = original.request("GET", "/v1/cluster").send().await;
        let response = sent.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    let copy = "exec mainstay serve --config /etc/mainstay/n1.toml --data-dir /var/lib/mainstay/copy \
                --client-addr 10.0.1.1:2379 --peer-addr 10.0.1.1:2380 \
                --bootstrap n1=10.0.1.1:2380,n2=10.0.1.2:2380,n3=10.0.1.3:2380";
    ends(&runner, copy, 1, "n1 of this cluster still runs at its former address").await;
    fs::write(runner.data_dir("copy").join("addresses"), "damaged").expect("the file is ours");
    ends(&runner, copy, 1, "the file addresses in the data directory cannot be read").await;

    // A directory that has got new addresses does not start at its old one, unless that is undone.
    runner.kill("n1").await;
    ends(&runner, &relocate("n1", NEW), 0, "n1 moves").await;
    let left_behind = "exec mainstay serve --config /etc/mainstay/n1.toml";
    ends(&runner, left_behind, 1, "this data directory has moved").await;
    ends(&runner, &relocate("n1", OLD), 0, "n1 stays").await;
    assert!(!runner.data_dir("n1").join("addresses").exists());
}
