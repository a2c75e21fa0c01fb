//! Members are added before they run and removed while they run, by the calls that kubeadm and
//! other installers of etcd make. Peers use TLS with certificates.

use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use mainstay_etcd_protocol::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, StatusRequest, cluster_client::ClusterClient,
    maintenance_client::MaintenanceClient,
};
use mainstay_tests::{Cluster, until};
use mainstay_tls::authority::{Authority, ValidityDays};
use tonic::{Status, body::Body};

use crate::PROGRAM;

type Channel = Client<HttpConnector, Body>;

fn channel(cluster: &Cluster, at: usize) -> (Channel, http::Uri) {
    let channel = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    (channel, cluster[at].client().url().parse().expect("is a URI"))
}

fn api(cluster: &Cluster, at: usize) -> ClusterClient<Channel> {
    let (channel, origin) = channel(cluster, at);
    ClusterClient::with_origin(channel, origin)
}

fn peer_url(cluster: &Cluster, at: usize) -> String {
    format!("https://localhost:{}", cluster[at].plan.peer_port)
}

/// Starts the first of three nodes alone. The others know only its peer address.
async fn founded() -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let authority =
        Authority::open_or_create(&cluster.directory().join("tls")).expect("an authority");
    let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
    let peer = authority.issue("peer", "peer", &hosts, ValidityDays::default()).expect("is issued");
    let founder = format!("localhost:{}", cluster[0].plan.peer_port);
    for at in 0..3 {
        let url = peer_url(&cluster, at);
        let plan = &mut cluster[at].plan;
        plan.extra.extend([
            format!("--advertise-peer-urls={url}"),
            format!("--peer-cert-file={}", peer.certificate.display()),
            format!("--peer-key-file={}", peer.key.display()),
            format!("--peer-trusted-ca-file={}", authority.certificate().display()),
        ]);
        plan.bootstrap = if at == 0 { format!("n1={founder}") } else { String::new() };
        plan.extra.extend((at > 0).then(|| format!("--join-peers={founder}")));
    }
    cluster.start(0);
    cluster.serves().await;
    cluster
}

/// The member with the peer URL of node `of`, as node `at` lists it.
async fn listed(cluster: &Cluster, at: usize, of: usize) -> Option<Member> {
    let list = until("the members", async || {
        api(cluster, at).member_list(MemberListRequest { linearizable: true }).await
    });
    let url = peer_url(cluster, of);
    list.await.into_inner().members.into_iter().find(|member| member.peer_ur_ls[0] == url)
}

/// Adds node `new` through the first node, and returns its id.
async fn add(cluster: &Cluster, new: usize, is_learner: bool) -> u64 {
    let peer_ur_ls = vec![peer_url(cluster, new)];
    let request = MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner };
    let added = until("the addition", async || api(cluster, 0).member_add(request.clone()).await);
    let added = added.await.into_inner();
    let member = added.member.expect("is named");
    assert_eq!(member, Member { id: member.id, peer_ur_ls, is_learner, ..Member::default() });
    assert!(added.members.contains(&member), "{:?}", added.members);
    member.id
}

/// Waits until the first node lists node `of` in a way that is `wanted`.
async fn until_listed(cluster: &Cluster, of: usize, wanted: fn(&Member) -> bool) -> Member {
    until("a member that has started", async || {
        let member = listed(cluster, 0, of).await.expect("is listed");
        if wanted(&member) { Ok(member) } else { Err(format!("{member:?}")) }
    })
    .await
}

fn refusal<T: std::fmt::Debug>(outcome: Result<T, Status>) -> String {
    outcome.expect_err("is refused").message().to_owned()
}

#[tokio::test]
async fn one_member_grows_to_three_and_shrinks_again_by_the_calls_of_kubeadm() {
    let mut cluster = founded().await;
    // The native API would not promote within this test.
    cluster[0].client().configure(r#"{"learner_stable_ms": 600000}"#).await;
    for new in [1, 2] {
        assert_eq!(listed(&cluster, 0, new).await, None);
        let id = add(&cluster, new, true).await;
        cluster.start(new);
        let member = until_listed(&cluster, new, |member| !member.name.is_empty()).await;
        assert_eq!((member.id, &member.name), (id, &cluster[new].plan.name));
        assert_eq!((member.is_learner, member.client_ur_ls), (true, vec![cluster[new].plan.url()]));
        let promote = async || api(&cluster, 0).member_promote(MemberPromoteRequest { id }).await;
        until("the promotion", promote).await;
        cluster.serves().await;
        let (channel, origin) = channel(&cluster, new);
        let status = MaintenanceClient::with_origin(channel, origin).status(StatusRequest {}).await;
        assert_eq!(status.expect("responds").into_inner().header.expect("is there").member_id, id);
        assert!(!listed(&cluster, new, new).await.expect("is listed").is_learner);
    }
    cluster[2].client().put("kept", "yes").response().await.expect_status(200);

    // The leader removes itself, and then a follower does.
    let mut left = vec![0, 1, 2];
    while left.len() > 1 {
        let leader = cluster.leader().await;
        let is_next = |at: &usize| (*at == leader) == (left.len() == 3);
        let leaving = left.iter().copied().find(is_next).expect("there is such a member");
        let id = listed(&cluster, leaving, leaving).await.expect("is listed").id;
        let remove =
            async || api(&cluster, leaving).member_remove(MemberRemoveRequest { id }).await;
        let members = until("the removal", remove).await.into_inner().members;
        left.retain(|at| *at != leaving);
        assert_eq!(members.len(), left.len());
        assert_eq!(cluster[leaving].ended().await, 0);
        cluster.serves().await;
    }
    assert_eq!(cluster[left[0]].client().get("kept").until_available().await.text(), "yes");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_member_added_as_a_voter_gets_its_vote_and_a_wiped_directory_does_not_get_its_id() {
    let mut cluster = founded().await;
    cluster[0].client().configure(r#"{"autopilot": false, "learner_stable_ms": 600000}"#).await;
    let ids = [add(&cluster, 1, false).await, add(&cluster, 2, false).await];
    // Two voters that have not started cost no quorum.
    cluster.serves().await;
    cluster.start_all();
    for new in [1, 2] {
        until_listed(&cluster, new, |member| !member.name.is_empty() && !member.is_learner).await;
    }

    cluster[2].kill().await;
    cluster[2].wipe();
    cluster.start(2);
    assert_eq!(cluster[2].ended().await, 1);
    assert!(cluster[2].log().contains("has already been bootstrapped"), "{}", cluster[2].log());
    let remove = async |id| api(&cluster, 0).member_remove(MemberRemoveRequest { id }).await;
    assert_eq!(refusal(remove(ids[0]).await), "etcdserver: unhealthy cluster");
    until("the removal", async || remove(ids[1]).await).await;

    let id = add(&cluster, 2, true).await;
    cluster.start(2);
    assert_eq!(until_listed(&cluster, 2, |member| !member.name.is_empty()).await.id, id);
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_reservation_is_shown_changed_and_removed_and_updated_peer_urls_stay() {
    let mut cluster = founded().await;
    let id = add(&cluster, 1, true).await;
    let native = cluster[0].client().request("GET", &format!("/v1/cluster/members/{id}"));
    assert_eq!(native.response().await.json()["role"], "reserved");
    let mut first = api(&cluster, 0);
    let again = MemberAddRequest { peer_ur_ls: vec![peer_url(&cluster, 1)], is_learner: false };
    assert_eq!(refusal(first.member_add(again).await), "etcdserver: Peer URLs already exists");
    let promoted = first.member_promote(MemberPromoteRequest { id }).await;
    assert!(refusal(promoted).ends_with("which is in sync with leader"));
    let moved = MemberUpdateRequest { id, peer_ur_ls: vec![peer_url(&cluster, 2)] };
    first.member_update(moved).await.expect("is updated");
    assert_eq!(listed(&cluster, 0, 2).await.expect("is listed").id, id);
    let removed = first.member_remove(MemberRemoveRequest { id }).await.expect("is removed");
    let [founder] = &removed.into_inner().members[..] else { panic!("one member is left") };

    let port = cluster[0].plan.peer_port;
    let urls = vec![format!("https://127.0.0.1:{port}"), format!("http://localhost:{port}")];
    let update = MemberUpdateRequest { id: founder.id, peer_ur_ls: urls.clone() };
    first.member_update(update).await.expect("is updated");
    cluster[0].kill().await;
    cluster[0].plan.extra.push("--zone=moved".to_owned());
    cluster.start(0);
    cluster.serves().await;
    until("the node to update its record", async || {
        let members = cluster[0].client().request("GET", "/v1/cluster").response().await.json();
        if members["members"][0]["zone"] == "moved" { Ok(()) } else { Err(members) }
    })
    .await;
    let list = api(&cluster, 0).member_list(MemberListRequest::default()).await;
    assert_eq!(list.expect("are listed").into_inner().members[0].peer_ur_ls, urls);
}
