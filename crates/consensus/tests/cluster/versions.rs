//! Two versions of the program in one cluster: nodes that announce different ranges.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use mainstay_consensus::{OfflineState, OfflineStateError, StartError};
use mainstay_kv::{ClockStamp, Envelope, Proposal, command::Command};
use mainstay_peer::message::{MemberOperation, MemberRequest, MembershipError};
use mainstay_replica::versions::Versions;
use mainstay_storage::{
    Identity, LogEntry, LogPosition, NodeRecord, OfflineReader, Storage, StorageOptions,
};
use mainstay_test_support::temporary_directory;
use mainstay_world::{Buggify, Disk, RealDisk, Scope};

use crate::node::{Cluster, block_on, deadline, put, wait_for};

/// A program that supports the given ranges (oldest, newest) of protocols and formats.
const fn program(protocols: (u16, u16), formats: (u64, u64)) -> Versions {
    Versions { protocols, formats }
}

const PRESENT: Versions = program((2, 2), (1, 1));
const NEXT: Versions = program((2, 3), (1, 2));
const AFTER_NEXT: Versions = program((3, 4), (2, 3));

fn format_at(cluster: &Cluster, at: usize) -> u64 {
    cluster.node(at).replica.read(|store| store.settings().format)
}

/// Stops one node, and starts it again as another version.
fn upgrade(cluster: &mut Cluster, at: usize, to: Versions) {
    cluster.kill(at);
    cluster.versions[at] = to;
    cluster.start(at);
    cluster.leader();
}

/// Which protocols node `at` speaks with the others.
fn protocols(cluster: &Cluster, at: usize) -> Vec<u16> {
    cluster
        .node(at)
        .cluster
        .counters()
        .peer_versions
        .values()
        .map(|reported| reported.protocol)
        .collect()
}

/// Adds the node with index `at` through a follower: the leader's follow-up work must outlive the
/// forwarded call.
fn add(cluster: &Cluster, at: usize) -> Result<(), MembershipError> {
    let peer_address = cluster.list[at].peer_address.clone();
    let wish = MemberOperation::Add { peer_address, id: None };
    let request = MemberRequest { operation: wish, force: false, dry_run: false };
    let through = (0..3).find(|at| {
        let status = cluster.node(*at).cluster.status();
        status.leader.is_some_and(|leader| leader != status.node_id)
    });
    let through = cluster.node(through.expect("two of the three follow"));
    block_on(through.cluster.change_members(&request, deadline())).map(drop)
}

#[test]
fn no_entry_is_compressed_while_a_member_could_not_read_it() {
    const FORMAT_4: Versions = program((2, 4), (1, 4));
    let mut cluster = Cluster::of(3, FORMAT_4);
    let value = "v".repeat(10_000);
    let entry_len = |cluster: &Cluster| {
        let leader = cluster.leader();
        let storage = cluster.node(leader).log.storage().expect("it runs");
        let before = storage.last().expect("it has entries").index;
        cluster.put(leader, "k", &value).expect("is written");
        let end = storage.last().expect("it has entries").index + 1;
        let entries = block_on(storage.read(before + 1..end, usize::MAX)).expect("reads");
        entries.iter().map(|entry| entry.payload.len()).max()
    };
    for at in 0..3 {
        assert!(entry_len(&cluster) > Some(value.len()), "with {at} upgraded");
        upgrade(&mut cluster, at, Versions::default());
    }
    wait_for("format 5", || (0..3).all(|at| format_at(&cluster, at) >= 5).then_some(()));
    assert!(entry_len(&cluster) < Some(value.len() / 4));
}

#[test]
fn a_rolling_upgrade_switches_to_the_new_format_when_the_last_node_supports_it() {
    let mut cluster = Cluster::of(3, PRESENT);
    let mut written = Vec::new();
    let mut write = |cluster: &Cluster, key: &str| {
        let leader = cluster.leader();
        for at in 0..3 {
            let key = format!("{key} through {at}");
            cluster.put(at, &key, "v").expect("is written");
            written.push(key);
        }
        assert_eq!(cluster.get(leader, written.last().expect("some")).as_deref(), Some("v"));
    };
    write(&cluster, "before");
    for at in 0..2 {
        upgrade(&mut cluster, at, NEXT);
        write(&cluster, &format!("with {} upgraded", at + 1));
        assert!((0..3).all(|at| format_at(&cluster, at) == 1), "one node cannot follow yet");
    }
    // An upgraded leader reports which member blocks the new format.
    let old = cluster.node(2).cluster.status().node_id;
    let to = Some(cluster.node(0).cluster.status().node_id);
    let through = cluster.node(2);
    wait_for("an upgraded leader that waits for the last node", || {
        if cluster.leader() == 2 {
            let _may_be_refused = block_on(through.cluster.hand_over(to, deadline()));
        }
        let held = cluster.node(cluster.leader()).cluster.held_up_format()?;
        (held.format == 2 && held.by.contains(&old)).then_some(())
    });
    upgrade(&mut cluster, 2, NEXT);
    wait_for("the new format on all nodes", || {
        (0..3).all(|at| format_at(&cluster, at) == 2).then_some(())
    });
    write(&cluster, "after");
    wait_for("the new protocol between all nodes", || {
        (0..3).all(|at| protocols(&cluster, at) == [3, 3]).then_some(())
    });
    wait_for("a leader that waits for nobody", || {
        cluster.node(cluster.leader()).cluster.held_up_format().is_none().then_some(())
    });
    let leader = cluster.leader();
    for key in &written {
        assert_eq!(cluster.get(leader, key).as_deref(), Some("v"), "{key}");
    }

    // A node cannot be downgraded once the format change is in its log or in its snapshot.
    for snapshot in [false, true] {
        if snapshot {
            cluster.start(2);
            cluster.leader();
            block_on(cluster.node(2).log.take_snapshot()).expect("a snapshot is taken");
        }
        cluster.kill(2);
        cluster.versions[2] = PRESENT;
        let sentence = why_it_stops(&cluster, 2);
        assert!(sentence.contains("follows format 2"), "{sentence}");
        assert!(sentence.contains("knows 1 only"), "{sentence}");
        assert!(sentence.contains("start this node with the version"), "{sentence}");
        cluster.versions[2] = NEXT;
    }
    // The version after next can start once the entries of the old format are purged: it still
    // supports the protocol in use and the format in force.
    cluster.versions[2] = AFTER_NEXT;
    cluster.start(2);
    cluster.leader();
    assert_eq!(cluster.get(2, &written[0]).as_deref(), Some("v"));
    assert_eq!(format_at(&cluster, 2), 2, "the others cannot follow further");
}

#[test]
fn changes_of_different_settings_at_once_are_all_kept_under_an_old_format() {
    let old_format = Versions { formats: (1, 4), ..Versions::default() };
    let cluster = Cluster::of(3, old_format);
    cluster.leader();
    let names = ["quota_bytes", "session_ttl_ms", "compaction_revisions"];
    for value in 1_000_000..1_000_020 {
        let changes = names.iter().enumerate().map(|(at, name)| {
            let values = [((*name).to_owned(), value)].into();
            let (node, change) = (cluster.node(at), Command::change_settings(values));
            async move { node.log.propose(&Proposal::unattributed(change), deadline()).await }
        });
        for applied in block_on(futures_util::future::join_all(changes)) {
            applied.expect("is taken").result.expect("is valid");
        }
        block_on(cluster.node(0).log.read_index(deadline())).expect("has a leader");
        let kept = cluster.node(0).replica.settings();
        assert_eq!([kept.quota_bytes, kept.session_ttl_ms, kept.compaction_revisions], [value; 3]);
    }
}

/// Starts node `at`, which must fail at or after its start; returns its error message.
fn why_it_stops(cluster: &Cluster, at: usize) -> String {
    match cluster.try_start(at) {
        Err(error) => {
            assert!(matches!(error, StartError::Unusable { .. }), "{error:?}");
            error.to_string()
        }
        // The format change is in its log, and it does not know yet that it is committed.
        Ok(node) => {
            let mut failure = node.consensus.log.storage_failure();
            let reported = wait_for("a node that says why it stops", || {
                // The status borrows the same channel, so this borrow has to end before.
                let failed = failure.borrow_and_update().clone();
                failed.or_else(|| {
                    Some(node.consensus.cluster.status().unavailable_reason?.to_string())
                })
            });
            node.kill();
            reported
        }
    }
}

#[test]
fn nodes_without_a_common_protocol_refuse_each_other_and_the_others_continue() {
    let mut cluster = Cluster::of(3, PRESENT);
    cluster.put(0, "k", "v").expect("is written");
    cluster.kill(2);
    cluster.leader();
    cluster.versions[2] = program((3, 4), (1, 1));
    let node = cluster.try_start(2).expect("its log is its own affair");
    let trouble = wait_for("a node that says why nobody talks to it", || {
        node.consensus.cluster.status().unavailable_reason.map(|text| text.to_string())
    });
    assert!(trouble.contains("peer protocol 2 only, this node 3 to 4"), "{trouble}");
    assert!(trouble.contains("upgrade the older"), "{trouble}");
    cluster.put(0, "k", "w").expect("is written");
    assert!(node.consensus.cluster.status().leader.is_none(), "it follows nobody");
    let id = node.consensus.cluster.status().node_id;
    wait_for("a node that is not heard", || {
        (!cluster.node(0).cluster.status().members[&id].healthy).then_some(())
    });
    node.kill();
    cluster.versions[2] = PRESENT;
    cluster.start(2);
    cluster.leader();
    assert_eq!(cluster.get(2, "k").as_deref(), Some("w"));

    // A program that does not support the format of its own log reports that.
    cluster.kill(2);
    cluster.versions[2] = program((2, 2), (2, 3));
    let error = cluster.try_start(2).err().expect("the log begins with format 1").to_string();
    assert!(error.contains("follows format 1") && error.contains("knows 2 to 3"), "{error}");
}

#[test]
fn no_id_is_reserved_until_the_last_member_is_upgraded() {
    let mut cluster = Cluster::of(3, program((2, 3), (1, 3)));
    let reserve = |cluster: &Cluster| {
        let peer_address = "127.0.0.1:1".to_owned();
        let peer_urls = vec![format!("http://{peer_address}")];
        let operation = MemberOperation::Reserve { peer_address, peer_urls, is_learner: true };
        let request = MemberRequest { operation, force: false, dry_run: false };
        block_on(cluster.node(0).cluster.change_members(&request, deadline()))
    };
    for at in 0..2 {
        upgrade(&mut cluster, at, Versions::default());
    }
    wait_for("a refusal", || {
        (reserve(&cluster) == Err(MembershipError::NotUpgraded)).then_some(())
    });
    assert_eq!(cluster.node(0).cluster.status().members.len(), 3);
    upgrade(&mut cluster, 2, Versions::default());
    let reserved = wait_for("a reservation", || reserve(&cluster).ok());
    wait_for("the reservation on the last member", || {
        cluster
            .node(2)
            .cluster
            .status()
            .members
            .get(&reserved.id)?
            .record
            .is_unclaimed()
            .then_some(())
    });
}

#[test]
fn a_node_can_join_only_if_it_supports_the_format_in_force() {
    let mut cluster = Cluster::of(3, NEXT);
    wait_for("the newest format", || (format_at(&cluster, 0) == 2).then_some(()));
    let cases = [
        (PRESENT, "the cluster follows format 2, and n4 knows 1 to 1"),
        (program((2, 3), (3, 4)), "the cluster follows format 2, and n4 knows 3 to 4"),
        (program((4, 5), (2, 3)), "speaks peer protocol 4 to 5, this node 2 to 3"),
    ];
    for (versions, reported) in cases {
        let at = cluster.start_waiting_as("n4", versions);
        let refusal = add(&cluster, at).expect_err("it cannot follow").to_string();
        assert!(refusal.contains(reported), "{refusal}");
        cluster.kill(at);
    }
    // The log sent to a newer node must not begin with a format that this node has dropped.
    let purged = |cluster: &Cluster| {
        let status = cluster.node(0).cluster.status();
        let leader =
            (0..3).find(|at| status.leader == Some(cluster.node(*at).cluster.status().node_id))?;
        cluster.node(leader).log.raft_position().purged.map(drop)
    };
    wait_for("the log before the raise to be gone", || purged(&cluster));
    let at = cluster.start_waiting_as("n4", AFTER_NEXT);
    let node = cluster.node(at).clone();
    add(&cluster, at).expect("it can follow");
    wait_for("the log at the new member", || {
        node.replica.read(|store| (store.settings().format == 2).then_some(()))
    });
}

#[test]
fn founders_with_different_oldest_formats_create_no_cluster_and_report_it() {
    let mut cluster = Cluster::of(1, PRESENT);
    let newer = program((2, 2), (2, 3));
    let at = cluster.start_waiting_as("n2", newer);
    cluster.kill(0);
    cluster.kill(at);
    cluster.versions = vec![PRESENT, newer];
    cluster.directories = (0..2).map(|_| temporary_directory()).collect();
    for at in 0..2 {
        cluster.start(at);
    }
    let trouble = wait_for("a founder that says what is wrong", || {
        let reason =
            cluster.node(0).cluster.status().unavailable_reason.map(|text| text.to_string());
        reason.filter(|reason| !reason.contains("waits for founders"))
    });
    assert!(trouble.contains("n2 applies format 2 to 3 of the log and this node 1 only"));
}

/// Appends an entry to the log of the stopped node of `directory`, as a newer program would.
async fn append(directory: &Path, payload: Bytes, committed: bool) -> u64 {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::start(directory, "disk").expect("a thread"));
    let record = NodeRecord::load(&disk).await.expect("reads").expect("is a data directory");
    let NodeRecord { cluster_id, node_id, epoch, .. } = record;
    let identity = Identity { cluster_id, node_id, epoch };
    let (storage, recovered) = Storage::open(
        Arc::clone(&disk),
        disk,
        identity,
        StorageOptions::default(),
        Buggify::none(),
    )
    .await
    .expect("opens");
    let LogPosition { index, term } = recovered.last.expect("the log is not empty");
    let (synced, reported) = tokio::sync::oneshot::channel();
    let entry = LogEntry { index: index + 1, term, payload };
    storage.append(
        vec![entry],
        Box::new(|outcome| {
            let _heard = synced.send(outcome.is_ok());
        }),
    );
    assert!(reported.await.expect("is told"), "is synced");
    if committed {
        storage.save_committed(LogPosition { index: index + 1, term });
    }
    storage.close().await;
    index + 1
}

#[test]
fn an_entry_of_a_newer_program_stops_the_node_with_an_explanation() {
    // An entry with an unknown format, for both the node and the reader of a stopped node's
    // directory.
    let newer = Versions::default().formats.1 + 1;
    let proposal = Proposal::unattributed(Command::RaiseFormat { format: newer });
    let body = proposal.to_bytes().expect("encodes");
    let stamp = ClockStamp { term: 1, time_ms: 0 };
    let rules = Envelope::stamp_bytes(1, stamp, 0, &body);
    let mut layout = rules.to_vec();
    layout[0] = 3;
    let unknown_rules = format!("follows format {newer}, and this program knows 1 only");
    let cases = [
        (rules, unknown_rules.as_str()),
        (layout.into(), "envelope format 3 is newer than this program knows (2)"),
    ];
    for (payload, reported) in cases {
        for committed in [false, true] {
            let mut cluster = Cluster::of(1, PRESENT);
            cluster.put(0, "k", "v").expect("is written");
            cluster.kill(0);
            let directory = cluster.directories[0].path();
            let appended = append(directory, payload.clone(), committed);
            let index = block_on(Scope::production().run(appended));
            let sentence = why_it_stops(&cluster, 0);
            assert!(sentence.contains(reported), "{sentence}");
            assert!(sentence.contains(&format!("entry {index} of the log")), "{sentence}");
            assert!(sentence.contains("start this node with the version"), "{sentence}");
            let reading = async {
                let disk: Arc<dyn Disk> =
                    Arc::new(RealDisk::start(directory, "disk").expect("a thread"));
                let reading = OfflineReader::open(disk).await.expect("reads");
                OfflineState::of(&reading).await.expect_err("nothing of it may be used")
            };
            let error = block_on(Scope::production().run(reading));
            let named = matches!(
                error,
                OfflineStateError::Rules { index: at, .. } | OfflineStateError::Entry { index: at, .. }
                    if at == index
            );
            assert!(named, "{error:?}");
        }
    }
}

#[test]
fn a_node_that_cannot_apply_an_entry_serves_stale_reads_and_serves_no_peer() {
    let mut cluster = Cluster::of(1, PRESENT);
    cluster.put(0, "k", "v").expect("is written");
    cluster.kill(0);
    let proposal = Proposal::unattributed(Command::RaiseFormat { format: 2 });
    let body = proposal.to_bytes().expect("encodes");
    let payload = Envelope::stamp_bytes(1, ClockStamp { term: 1, time_ms: 0 }, 0, &body);
    block_on(Scope::production().run(append(cluster.directories[0].path(), payload, false)));
    cluster.start(0);
    let node = cluster.node(0);
    let mut failure = node.log.storage_failure();
    wait_for("a node that says why it stops", || failure.borrow_and_update().clone());
    assert_eq!(crate::node::stale(node, "k").as_deref(), Some("v"));
    let refused = block_on(node.log.propose(&put("k", "w"), deadline()));
    let refused = refused.expect_err("it takes no writes").to_string();
    assert!(refused.contains("storage_failed"), "{refused}");
}
