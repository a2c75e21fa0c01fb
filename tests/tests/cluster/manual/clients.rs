//! Follows the guides to clients and to the migration from etcd, with etcd's own programs.

use mainstay_tests::{
    Client, RunbookRunner, Signal, base64, find_curl, find_program, or_skip, until,
};
use serde_json::json;

use super::reader::{GuideReader, start_cluster};
use crate::{
    PROGRAM,
    cluster::etcd_machine::{machine, try_call},
};

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_clients_reaches_one_key_with_the_shell_with_curl_and_with_etcdctl() {
    let Some(_curl) = or_skip(find_curl()) else { return };
    let Some(etcdctl) = or_skip(find_program("ETCDCTL", "etcdctl")) else { return };
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    runner.install("etcdctl", &etcdctl);
    start_cluster(&mut runner).await;
    let mut guide = GuideReader::open("programs/clients.md");
    guide.run_and_see(&mut runner, "mainstay put", &["revision 2"]).await;
    let response = [r#"{"revision":"3","created":false}"#];
    let writes = guide.run_and_see(&mut runner, "Idempotency-Key", &response).await;
    assert_eq!(writes[0].stdout, writes[1].stdout);
    guide.run_and_see(&mut runner, "etcdctl", &["config/colour blue"]).await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_guide_to_migration_moves_the_keys_of_a_running_etcd_and_takes_them_back() {
    let Some(etcd_program) = or_skip(find_program("ETCD", "etcd")) else { return };
    let Some(mut etcd) = machine() else { return };
    let mut runner = RunbookRunner::before_the_first_start(PROGRAM).await;
    runner.install("etcd", &etcd_program);
    runner.install("etcdctl", &etcd.etcdctl);
    for number in 1..=3 {
        let node = runner.replaced(&format!("10.0.0.{number}:2379"));
        runner.replace(&format!("m-{number}:2379"), &node);
        runner.replace(&format!("etcd-{number}:2379"), &etcd.client.url().replace("http://", ""));
    }
    etcd.start_etcd();
    start_cluster(&mut runner).await;
    etcd.serves().await;
    etcd.put_once("early", "1").await;
    let node = runner.client("n1");

    let mut guide =
        GuideReader::open_sections("operate/etcd.md", &["Importing into a new cluster"]);
    guide.run_and_see(&mut runner, "--dry-run", &["everything fits"]).await;
    node.get("early").until_available().await.expect_status(404);

    guide.run(&mut runner, "import-etcd --follow").await;
    runner.logs("import", "compared: every key is the same").await;
    let revision = etcd.put_once("late", "2").await;
    runner.logs("import", &format!("revision {revision} of {revision}, lag")).await;
    node.put("refused", "1").response().await.expect_problem(503, "read_only");

    guide.run_and_see(&mut runner, "--switch", &["etcd refuses writes"]).await;
    assert_eq!(runner.exit_code("import").await, 0);
    let refusal = etcd.etcdctl("put lost 1").await.expect_err("etcd is fenced");
    assert!(refusal.contains("corrupt"), "{refusal}");
    assert_eq!(node.put("new", "3").until_available().await.revision(), revision + 1);
    etcd.stop(Signal::Kill).await;

    // The guide leaves the addresses of the new member to the reader.
    let [client, peer] = ["new-etcd:2379", "new-etcd:2380"].map(|it| runner.replace_address(it));
    let addresses = format!(
        "--listen-client-urls http://{client} --advertise-client-urls http://{client} \
         --listen-peer-urls http://{peer}"
    );
    runner.replace("etcd --data-dir", &format!("etcd {addresses} --data-dir"));
    guide.run(&mut runner, "snapshot restore").await;
    let new_etcd = Client::new(&format!("http://{client}"));
    for (key, value) in [("early", "1"), ("late", "2"), ("new", "3")] {
        let range = json!({ "key": base64(key) });
        let found = until(key, async || try_call(&new_etcd, "kv/range", &range).await).await;
        assert_eq!(found["kvs"][0]["value"], base64(value), "{found}");
    }
}
