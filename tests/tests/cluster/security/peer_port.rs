//! Invalid connections to the peer port: they are closed, without any other effect.

use mainstay_tests::{BackgroundWriter, Cluster, WAIT_TIMEOUT, crc32c, until};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::PROGRAM;

/// The frame kinds of a greeting and of its response.
const HELLO: u8 = 1;
const HELLO_RESPONSE: u8 = 2;

/// The offset of the protocol range in a greeting: after length, checksum, kind and magic number.
const PROTOCOL_AT: usize = 9 + 8;

/// Encodes a frame of the peer protocol with a valid checksum.
fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    let checked = [&[kind], body].concat();
    let len = u32::try_from(checked.len()).expect("frames of tests are short");
    [&len.to_le_bytes()[..], &crc32c(&checked).to_le_bytes(), &checked].concat()
}

/// Sends `bytes` to the peer port at `address`, and reads until the node closes the connection.
async fn response_to(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.expect("the node listens");
    // The node may close the connection before it has read everything.
    let _sent = stream.write_all(bytes).await;
    let mut response = Vec::new();
    let closed = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut response)).await;
    assert!(closed.is_ok(), "the node keeps a stranger's connection open");
    response
}

/// Sends garbage to the peer ports while clients write, and requires that all writes are kept.
async fn send_garbage(cluster: &mut Cluster) {
    let writer = BackgroundWriter::start(&cluster.clients(), "load", 8);
    let mut damaged = frame(HELLO, b"MSTYPEER");
    damaged[4] ^= 1;
    let strangers = [
        ("an HTTP request", b"GET /v1/kv/a HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec()),
        ("a TLS greeting", b"\x16\x03\x01\x00\xf1\x01\x00\x00\xed\x03\x03".to_vec()),
        ("bytes of ones", vec![0xff; 100_000]),
        ("zeros", vec![0; 100_000]),
        ("a frame over the limit", (32 * 1024 * 1024 + 1_u32).to_le_bytes().repeat(2)),
        ("a frame with a wrong checksum", damaged),
        ("a greeting of garbage", frame(HELLO, &[0xfd; 64])),
        ("a greeting with another magic", frame(HELLO, &[b'X'; 64])),
        ("a call before a greeting", frame(3, &[0; 16])),
        ("half a frame and silence", frame(HELLO, &[0; 64])[..20].to_vec()),
        ("silence", Vec::new()),
    ];
    for (at, (name, bytes)) in strangers.iter().enumerate() {
        let address = cluster[at % 3].plan.peer_address();
        let response = response_to(&address, bytes).await;
        assert!(response.is_empty(), "{name} was answered: {response:?}");
        writer.acknowledges(16).await;
    }
    let history = writer.stop().await;
    cluster.serves().await;
    for client in cluster.clients() {
        history.assert_kept_by(&client).await;
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn garbage_on_the_peer_port_closes_that_connection_only() {
    send_garbage(&mut Cluster::three(PROGRAM).await).await;
}

/// Captures the greeting that other nodes send to node `at`, by listening on its address.
async fn greeting_to(cluster: &mut Cluster, at: usize) -> Vec<u8> {
    cluster[at].kill().await;
    let address = cluster[at].plan.peer_address();
    let listener = until("the dead node's port", async || TcpListener::bind(&address).await).await;
    let accepted = timeout(WAIT_TIMEOUT, listener.accept()).await.expect("a node dials");
    let (mut stream, _from) = accepted.expect("accepts");
    let mut head = [0; 8];
    stream.read_exact(&mut head).await.expect("a greeting begins");
    let len = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    let mut rest = vec![0; usize::try_from(len).expect("fits")];
    stream.read_exact(&mut rest).await.expect("a greeting is whole");
    [&head[..], &rest].concat()
}

/// Modifies the body of a greeting and updates its checksum.
fn forged(greeting: &[u8], change: impl FnOnce(&mut [u8])) -> Vec<u8> {
    let mut greeting = greeting.to_vec();
    change(&mut greeting);
    frame(greeting[8], &greeting[9..])
}

#[tokio::test]
#[ignore = "second tier"]
async fn peers_of_another_cluster_or_protocol_are_turned_away_by_name() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let response = cluster[0].client().put("k", "v").response().await;
    let cluster_id = response.expect_status(200).number("Mainstay-Cluster-Id").to_le_bytes();
    let leader = cluster.leader().await;
    let [gone, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let response = cluster[leader].client().get("k").response().await;
    let leader_id = response.expect_status(200).number("Mainstay-Member-Id").to_le_bytes();
    let greeting = greeting_to(&mut cluster, gone).await;
    // Both remaining nodes connect to the stopped one. The greeting is sent to the node from which
    // it did not come.
    let from_leader = greeting.windows(8).any(|eight| eight == leader_id);
    let asked = if from_leader { other } else { leader };
    assert_eq!((greeting[8], &greeting[9..17]), (HELLO, &b"MSTYPEER"[..]));
    let id_at = greeting.windows(8).position(|eight| eight == cluster_id);
    let id_at = id_at.expect("a greeting names the cluster");
    let address = cluster[asked].plan.peer_address();

    // The unmodified greeting is accepted, so the refusals below are due to the modifications.
    let mut stream = TcpStream::connect(&address).await.expect("connects");
    stream.write_all(&greeting).await.expect("sends");
    let mut head = [0; 9];
    timeout(WAIT_TIMEOUT, stream.read_exact(&mut head))
        .await
        .expect("in time")
        .expect("a response");
    assert_eq!(head[8], HELLO_RESPONSE);
    assert!(!cluster[asked].log().contains("turned away"), "a member was turned away");
    drop(stream);

    let other_cluster = forged(&greeting, |bytes| bytes[id_at] ^= 1);
    let newer = forged(&greeting, |bytes| {
        bytes[PROTOCOL_AT..PROTOCOL_AT + 4].copy_from_slice(&[9, 0, 9, 0]);
    });
    for (stranger, printed) in
        [(other_cluster, "belongs to cluster"), (newer, "peer protocol 9 only")]
    {
        let response = response_to(&address, &stranger).await;
        assert_eq!(response.get(8), Some(&HELLO_RESPONSE), "a sentence is owed: {response:?}");
        let node = &cluster[asked];
        until("a line in the log", async || {
            let log = node.log();
            if log.contains("turned away") && log.contains(printed) { Ok(()) } else { Err(log) }
        })
        .await;
    }
    cluster.start(gone);
    cluster.serves().await;
    let read = cluster[asked].client().get("k").response().await;
    assert_eq!(read.expect_status(200).text(), "v");
}

#[tokio::test]
async fn a_stranger_that_poses_as_a_member_gets_no_further_than_the_greeting() {
    let mut cluster = Cluster::three(PROGRAM).await;
    for at in 0..3 {
        let node = &cluster[at];
        until("a secret in force", async || {
            let record = std::fs::read(node.plan.data_dir.join("secret")).unwrap_or_default();
            if record.last() == Some(&1) { Ok(()) } else { Err("not yet") }
        })
        .await;
    }
    let leader = cluster.leader().await;
    let [gone, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let response = cluster[leader].client().get("k").response().await;
    let leader_id = response.number("Mainstay-Member-Id").to_le_bytes();
    let greeting = greeting_to(&mut cluster, gone).await;
    let from_leader = greeting.windows(8).any(|eight| eight == leader_id);
    let asked = if from_leader { other } else { leader };
    // Replays the member's greeting, followed by an invalid proof and a call for another leader.
    let [proof, call] = [frame(12, &[0; 32]), frame(3, &[0, 0, 0, 0, 0, 0, 0, 0, 6, 0])];
    let stranger = [greeting, proof, call].concat();
    let response = response_to(&cluster[asked].plan.peer_address(), &stranger).await;
    let greeted =
        8 + u32::from_le_bytes([response[0], response[1], response[2], response[3]]) as usize;
    let challenge = frame(11, &[0; 32]).len();
    assert_eq!(response.len(), greeted + challenge, "a call was answered");
    let node = &cluster[asked];
    until("a line in the log", async || {
        let log = node.log();
        if log.contains("does not know the secret of the cluster") { Ok(()) } else { Err(log) }
    })
    .await;
    cluster.start(gone);
    cluster.serves().await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_node_of_another_cluster_at_a_members_address_joins_nothing() {
    let mut cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let gone = cluster.others(leader)[0];
    cluster[leader].client().put("ours", "1").response().await.expect_status(200);
    cluster[gone].kill().await;

    let mut stranger = Cluster::planned(PROGRAM, 1).await;
    let plan = &mut stranger[0].plan;
    plan.peer_port = cluster[gone].plan.peer_port;
    plan.bootstrap = format!("n1={}", plan.peer_address());
    stranger.start(0);
    stranger.serves().await;
    stranger[0].client().put("theirs", "1").response().await.expect_status(200);
    let stranger_id = stranger[0].client().get("theirs").response().await;
    let stranger_id = stranger_id.number("Mainstay-Cluster-Id");

    let survivors = cluster.others(gone);
    for at in survivors.iter().copied() {
        let client = cluster[at].client();
        client.put("ours", "2").until_available().await.expect_status(200);
        let read = client.get("theirs").response().await;
        read.expect_problem(404, "not_found");
        assert_ne!(read.number("Mainstay-Cluster-Id"), stranger_id);
    }
    stranger[0].client().get("ours").response().await.expect_problem(404, "not_found");
    until("a node that turns strangers away", async || {
        let log = stranger[0].log();
        if log.contains("turned away") { Ok(()) } else { Err(log) }
    })
    .await;
    stranger[0].kill().await;
    cluster.start(gone);
    cluster.serves().await;
    let read = cluster[gone].client().get("ours").until_available().await;
    assert_eq!(read.expect_status(200).text(), "2");
}

mod long_run {
    use mainstay_tests::Cluster;

    use super::send_garbage;
    use crate::PROGRAM;

    #[tokio::test]
    #[ignore = "long run"]
    async fn garbage_on_the_peer_port_causes_no_election() {
        let mut cluster = Cluster::three(PROGRAM).await;
        let term = cluster[0].client().get("none").response().await.number("Mainstay-Term");
        send_garbage(&mut cluster).await;
        for client in cluster.clients() {
            assert_eq!(client.get("none").response().await.number("Mainstay-Term"), term);
        }
    }
}
