//! The headline and the advice for each state of the runbook, from the views of nodes.

mod all_states;
mod sites;

use std::path::Path;

use mainstay_api::{Backup, Cluster, NodeState, OtherSite, SiteHistoryEvent, SiteStatus};

use super::*;
use crate::{Fact, FactKind, NodeView, Unanswered, alarms, condition::DoctorCheck};

const NOW_MS: u64 = 1_800_000_000_000;

fn url(id: u64) -> String {
    format!("http://n{id}:2379")
}

fn member(id: u64) -> mainstay_api::Member {
    mainstay_api::Member {
        id,
        name: format!("n{id}"),
        role: "follower".to_owned(),
        voter: true,
        peer_address: format!("n{id}:2380"),
        client_urls: vec![url(id)],
        zone: String::new(),
        site: String::new(),
        version: "1".to_owned(),
        healthy: true,
    }
}

/// The views of a healthy cluster of three, which begins with this id and is led by it.
fn cluster(first: u64) -> Vec<NodeView> {
    let view = |id| {
        let cluster = Cluster {
            cluster_id: 100 + first,
            epoch: 1,
            term: 2,
            leader: Some(first),
            revision: 9,
            failures_tolerated: 1,
            settings: (),
            members: (first..first + 3).map(member).collect(),
            node: NodeState { id, committed_index: 50, applied_index: 50, ..NodeState::default() },
        };
        NodeView::new(url(id), cluster)
    };
    (first..first + 3).map(view).collect()
}

fn changed(mut views: Vec<NodeView>, change: impl Fn(&mut NodeView)) -> Vec<NodeView> {
    views.iter_mut().for_each(change);
    views
}

fn refusing(views: Vec<NodeView>, reason: &str) -> Vec<NodeView> {
    changed(views, |view| view.cluster.node.read_only = Some(reason.to_owned()))
}

/// The views that are left when these nodes have died.
fn without(mut views: Vec<NodeView>, dead: &[u64]) -> Vec<NodeView> {
    views.retain(|view| !dead.contains(&view.cluster.node.id));
    changed(views, |view| {
        for member in view.cluster.members.iter_mut().filter(|it| dead.contains(&it.id)) {
            member.healthy = false;
            view.cluster.failures_tolerated -= 1;
        }
    })
}

fn outsider(id: u64, trouble: &str) -> NodeView {
    let mut view = cluster(id).remove(0);
    (view.cluster.cluster_id, view.cluster.leader, view.cluster.members) = (0, None, Vec::new());
    (view.cluster.node.id, view.cluster.node.trouble) = (999, Some(trouble.to_owned()));
    view
}

fn archive() -> Backup {
    Backup { archive: Some("/backup".to_owned()), cluster_id: 101, ..Backup::default() }
}

/// Site `a` has the nodes 1 to 3, and site `b` 4 to 6.
fn site(name: &str, role: &str, change: impl Fn(&mut SiteStatus)) -> Vec<NodeView> {
    let (first, other, its_first) = if name == "a" { (1, "b", 4) } else { (4, "a", 1) };
    let mut status = SiteStatus {
        site: name.to_owned(),
        role: role.to_owned(),
        failover: "observe".to_owned(),
        permit_ms: (role == "primary").then_some(9_000),
        loss_ms_max: Some(5_000),
        other: Some(OtherSite {
            site: other.to_owned(),
            cluster_id: 100 + its_first,
            endpoint: url(its_first),
            revision: 9,
            age_ms: 500,
            ..OtherSite::default()
        }),
        ..SiteStatus::default()
    };
    change(&mut status);
    let views = changed(cluster(first), |view| {
        view.cluster.members.iter_mut().for_each(|member| name.clone_into(&mut member.site));
        (view.site, view.backup) = (Some(status.clone()), archive());
    });
    if role == "primary" { views } else { refusing(views, "disaster_recovery") }
}

/// The views of a site whose nodes all raise these alarms.
fn raising(views: Vec<NodeView>, alarms: &[(FactKind, &str)]) -> Vec<NodeView> {
    changed(views, |view| {
        let status = view.site.as_mut().expect("is a site");
        status.alarms = alarms.iter().map(|(_kind, text)| (*text).to_owned()).collect();
        view.facts = alarms.iter().map(|(kind, text)| kind.fact(*text)).collect();
    })
}

/// The conditions, without the answers about writes that `writes` adds.
fn diagnose(deployment: &Deployment) -> Diagnosis {
    causes(deployment, &[])
}

fn model(views: &[NodeView], silent: &[u64]) -> Deployment {
    let refused = |id: &u64| Unanswered::new(&url(*id), "refused".to_owned(), None);
    Deployment::of(views, &silent.iter().map(refused).collect::<Vec<_>>(), NOW_MS)
}

/// Requires exactly one condition, with this severity and headline.
#[track_caller]
fn only(deployment: &Deployment, severity: Severity, headline: &str) -> Condition {
    only_with(deployment, &[], severity, headline)
}

/// The same, given the doctor's checks that have `failed`.
#[track_caller]
fn only_with(
    deployment: &Deployment,
    failed: &[Condition],
    severity: Severity,
    headline: &str,
) -> Condition {
    let Diagnosis { main, others, .. } = causes(deployment, failed);
    assert_eq!((main.severity, main.headline.as_str()), (severity, headline), "{main}");
    assert_eq!(others, [], "one cause is one condition");
    assert_eq!(main.advice.is_none(), severity == Severity::Ok, "{main}");
    if let Some(page) = main.advice.as_ref().and_then(|advice| advice.page.as_ref()) {
        assert_page_exists(page);
    }
    main
}

#[track_caller]
fn assert_page_exists(link: &str) {
    let page = link.split_once('#').map_or(link, |(page, _section)| page);
    assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page).is_file(), "{link}");
}

#[track_caller]
fn assert_says(condition: &Condition, parts: &[&str]) {
    for part in parts {
        assert!(condition.to_string().contains(part), "{part:?} is missing in: {condition}");
    }
}

#[test]
fn a_healthy_cluster_reads_as_healthy() {
    let found = only(
        &model(&cluster(1), &[]),
        Severity::Ok,
        "Healthy: all 3 members are up and take writes",
    );
    assert_eq!(found.consequences, ["n1 leads the cluster, which tolerates the loss of 1 node."]);
}

#[test]
fn a_link_or_disk_beyond_what_is_supported_is_named_with_its_time() {
    let measuring = |there_ms, back_ms, sync_ms| {
        let views = changed(cluster(1), |view| {
            let times = view.times.get_or_insert_default();
            (times.round_trip_ms_max, times.sync_ms_max) = (1_000.0, 1_000.0);
            match view.cluster.node.id {
                1 => times.round_trips.push(mainstay_api::RoundTrip { id: 3, ms: there_ms }),
                2 => times.sync_ms = Some(sync_ms),
                _ => times.round_trips.push(mainstay_api::RoundTrip { id: 1, ms: back_ms }),
            }
        });
        model(&views, &[])
    };
    only(
        &measuring(5_000.0, 1_000.0, 1_000.0),
        Severity::Ok,
        "Healthy: all 3 members are up and take writes",
    );
    let headline = "The round trip between n1 and n3 takes 1.5 s";
    let found = only(&measuring(1_600.0, 1_500.0, 1.0), Severity::Warning, headline);
    assert_says(&found, &["Up to 1.0 s is supported", "between n1:2380 and n3:2380"]);
    only(&measuring(1.0, 1.0, 2_000.0), Severity::Warning, "A sync on the disk of n2 takes 2.0 s");
}

/// Views in which every node has heard this of node 3.
fn hearing(change: impl Fn(&mut mainstay_api::MemberDamage)) -> Vec<NodeView> {
    let mut member = mainstay_api::MemberDamage { id: 3, ..Default::default() };
    change(&mut member);
    changed(cluster(1), |view| view.integrity.members.push(member.clone()))
}

#[test]
fn damage_is_one_condition_under_the_name_of_its_node_even_if_only_peers_tell() {
    let mut views = hearing(|it| (it.damage, it.stops_serving) = (Some("so".to_owned()), true));
    views[2].cluster.node.trouble = Some("so".to_owned());
    for views in [&views[..], &views[..1]] {
        let found = only(&model(views, &[]), Severity::Critical, "The store of n3 is damaged");
        assert_says(&found, &["It reports: so.", "serves nothing"]);
    }
    let mut views = hearing(|it| it.damage = Some("so".to_owned()));
    only(&model(&views, &[]), Severity::Warning, "A file of n3 is damaged");
    views[2].integrity = mainstay_api::Integrity::default();
    only(&model(&views, &[]), Severity::Ok, "Healthy: all 3 members are up and take writes");
}

#[test]
fn a_dispute_says_what_to_do() {
    let views = refusing(hearing(|it| it.disputed = true), "disputed");
    let headline = "The stores of the voters differ, and no majority agrees";
    let found = only(&model(&views, &[]), Severity::Critical, headline);
    assert_says(&found, &["refused on n3", "restart one voter"]);
}

#[test]
fn without_any_response_the_errors_are_listed() {
    let found = only(&model(&[], &[1]), Severity::Critical, "No node responds");
    assert_says(&found, &["http://n1:2379 does not respond: refused", "lost-node.md"]);
}

#[test]
fn a_waiting_founder_names_the_missing_ones() {
    let mut founder = outsider(1, "it waits for founders");
    let missing = |name| FactKind::FounderMissing.fact(format!("{name}:2380")).about(name);
    founder.facts = vec![missing("n2"), missing("n3")];
    let headline = "The cluster is not founded yet: waiting for n2 and n3";
    let found = only(&model(&[founder], &[2]), Severity::Critical, headline);
    assert_says(&found, &["n3 does not respond at n3:2380", "Start n2 and n3"]);
}

#[test]
fn a_dead_node_is_one_condition_under_its_name() {
    let views = without(cluster(1), &[3]);
    let found = only(&model(&views, &[3]), Severity::Warning, "n3 is down");
    assert_eq!(found.subject, "n3");
    assert_says(&found, &["the next failure would stop it", "start the node", "lost-node.md"]);
    only(&model(&views[..1], &[]), Severity::Warning, "n1 cannot reach n3");
    only(&model(&cluster(1)[..2], &[3]), Severity::Warning, "n3 does not respond to clients");
}

#[test]
fn a_voter_that_did_not_respond_is_not_counted_although_its_peers_still_hear_it() {
    let tolerated = |views: &[NodeView], silent| model(views, silent).sites[0].failures_tolerated;
    assert_eq!(tolerated(&cluster(1)[..2], &[]), 1, "it was not asked");
    assert_eq!(tolerated(&cluster(1)[..2], &[3]), 0);
    assert_eq!(tolerated(&cluster(1)[1..], &[1]), 0, "the leader is silent");
    assert_eq!(tolerated(&without(cluster(1), &[3]), &[3]), 0, "it is subtracted only once");
    assert_eq!(tolerated(&cluster(1)[..1], &[2, 3]), 0, "silence is no proof of a lost quorum");
    assert_eq!(tolerated(&without(cluster(1), &[2, 3]), &[2, 3]), -1);
    let with_learner = changed(cluster(1), |view| {
        view.cluster.members.push(mainstay_api::Member { voter: false, ..member(4) });
    });
    assert_eq!(tolerated(&with_learner, &[4]), 1);
}

#[test]
fn voters_with_failed_storage_are_no_part_of_a_quorum() {
    let failing = |failed: &[u64]| {
        let views = changed(cluster(1), |view| {
            let node = &mut view.cluster.node;
            node.read_only = failed.contains(&node.id).then(|| "storage_failed".to_owned());
        });
        model(&views, &[])
    };
    let found = only(&failing(&[3]), Severity::Warning, "The storage of n3 has failed");
    assert_says(&found, &["only stale reads and stale watches"]);
    assert_eq!(failing(&[3]).sites[0].failures_tolerated, 0);
    for (failed, who) in [([1, 2], "n1 and n2"), ([2, 3], "n2 and n3")] {
        let deployment = failing(&failed);
        assert_eq!(
            (deployment.sites[0].leader, deployment.sites[0].failures_tolerated),
            (None, -1)
        );
        let found = diagnose(&deployment);
        assert_eq!(found.main.headline, format!("No quorum: the storage of {who} has failed"));
        assert!(found.conditions().all(|it| !it.to_string().contains("has a quorum")), "{found:?}");
    }
}

#[test]
fn only_a_node_with_a_new_directory_is_sent_to_the_page_for_wiped_nodes() {
    let mut views = without(cluster(1), &[3]);
    views.push(outsider(3, "its directory is new"));
    let found = only(&model(&views, &[]), Severity::Warning, "n3 has lost its data");
    assert_says(&found, &["mainstay member add n3:2380", "#the-data-is-lost"]);
}

#[test]
fn without_a_quorum_the_advice_is_to_start_the_others() {
    // The survivor still regards itself as the leader.
    let views = refusing(without(cluster(1), &[2, 3]), "no_quorum");
    let deployment = model(&views, &[2, 3]);
    assert_eq!(deployment.sites[0].leader, None);
    let found = only(&deployment, Severity::Critical, "No quorum: n2 and n3 are down");
    assert_says(&found, &["Start n2 and n3", "--consistency stale", "lost-quorum.md"]);
    assert_says(&found, &["watches end", "stale watches (--allow-stale) still work"]);
    only(&model(&views, &[]), Severity::Critical, "No quorum: n1 cannot reach n2 and n3");
    let electing = changed(cluster(1), |view| view.cluster.leader = None);
    only(&model(&electing, &[]), Severity::Critical, "No leader, although 3 of 3 voters are up");
}

#[test]
fn a_former_leader_that_is_cut_off_does_not_hide_the_quorum_of_the_others() {
    let mut views = changed(without(cluster(1), &[1]), |view| {
        (view.cluster.leader, view.cluster.term) = (Some(2), 3);
    });
    views.extend(refusing(without(cluster(1), &[2, 3]), "no_quorum"));
    only(&model(&views, &[]), Severity::Warning, "n1 is cut off from the leader");
}

#[test]
fn a_node_that_responds_during_an_election_is_not_called_cut_off() {
    let mut views = cluster(1);
    let candidate = &mut views[1];
    (candidate.cluster.leader, candidate.cluster.term) = (None, 3);
    candidate.facts = vec![FactKind::NoLeader.fact("there is no leader with a quorum")];
    only(&model(&views, &[]), Severity::Notice, "n2 does not know the leader yet");

    let mut uncounted = views.clone();
    uncounted[0].cluster.failures_tolerated = 0;
    only(&model(&uncounted, &[]), Severity::Warning, "n2 is cut off from the leader");
    views[1].cluster.node.read_only = Some("no_quorum".to_owned());
    only(&model(&views, &[]), Severity::Warning, "n2 is cut off from the leader");
}

#[test]
fn planned_read_only_mode_is_a_notice_and_a_full_store_is_critical() {
    let headline = "Read-only as planned: an operator made the cluster read-only";
    let found = only(&model(&refusing(cluster(1), "operator"), &[]), Severity::Notice, headline);
    assert_says(&found, &["mainstay read-only off", "#read-only-mode"]);
    let full = model(&refusing(cluster(1), "quota"), &[]);
    let checks = [failed(DoctorCheck::Quota, "n1", Severity::Critical)];
    let found = only_with(&full, &checks, Severity::Critical, "The store is at its quota");
    assert_says(&found, &["full-disk.md"]);
}

#[test]
fn the_replacement_is_the_learner_whichever_id_is_lower() {
    for new in [0, 9] {
        let learner = mainstay_api::Member { id: new, voter: false, ..member(3) };
        let views =
            changed(without(cluster(1), &[3]), |view| view.cluster.members.push(learner.clone()));
        let found = only(&model(&views, &[]), Severity::Warning, "n3 is being replaced");
        let (joined, promote) = (format!("The new node {new} "), format!("member promote {new}`"));
        assert_says(&found, &[&joined, "The old node 3 ", &promote, "#the-data-is-lost"]);
    }
}

#[test]
fn a_reserved_member_is_awaited_and_not_reported_as_down() {
    let reserved = mainstay_api::Member {
        client_urls: Vec::new(),
        role: "reserved".to_owned(),
        voter: false,
        healthy: false,
        ..member(4)
    };
    let views = changed(cluster(1), |view| view.cluster.members.push(reserved.clone()));
    let found = only(&model(&views, &[]), Severity::Notice, "A new member has not started yet");
    assert_says(&found, &["n4:2380"]);
}

fn failed(check: DoctorCheck, node: &str, severity: Severity) -> Condition {
    let result = check.result(severity, "slow").about(node);
    result.advise("use a faster disk", "", "runbook/slow-disk.md")
}

#[test]
fn a_serious_measurement_takes_the_headline_from_a_healthy_cluster_but_not_from_a_dead_node() {
    let healthy = model(&cluster(1), &[]);
    let mild = [failed(DoctorCheck::Sync, "n1", Severity::Warning)];
    let found =
        only_with(&healthy, &mild, Severity::Ok, "Healthy: all 3 members are up and take writes");
    assert_says(&found, &["recommendations on: sync"]);
    let serious = ["n1", "n2"].map(|node| failed(DoctorCheck::Sync, node, Severity::Critical));
    let found =
        only_with(&healthy, &serious, Severity::Warning, "The disk is too slow on n1 and n2");
    assert_says(&found, &["Use a faster disk. See docs/runbook/slow-disk.md"]);
    let degraded = model(&without(cluster(1), &[3]), &[3]);
    let states: Vec<_> =
        diagnose_with(&degraded, &serious).conditions().map(|it| it.state).collect();
    assert_eq!(states, [State::MemberDown, State::CheckFailed]);
}

fn warning(change: impl Fn(&mut mainstay_api::Warnings)) -> Vec<NodeView> {
    changed(cluster(1), |view| change(&mut view.warnings))
}

#[test]
fn a_slow_voter_is_named_once_with_its_figures() {
    let views = warning(|warnings| {
        let mut slow = mainstay_api::SlowVoter::default();
        (slow.id, slow.part) = (2, "disk".to_owned());
        (slow.recent_ms, slow.usual_ms, slow.peers_ms) = (3.0, 0.3, 0.4);
        warnings.slow.push(slow);
    });
    let found = only(&model(&views, &[]), Severity::Warning, "The disk of n2 has become slow");
    assert!(found.description().contains("take 3.0 ms; they used to take 0.3 ms"), "{found}");
}

#[test]
fn a_forecast_is_a_remark_then_a_warning_then_critical_and_ends_when_it_has_come_true() {
    let views = |minutes: u64| {
        warning(|warnings| {
            let mut forecast = mainstay_api::Forecast::default();
            (forecast.resource, forecast.runs_out_in_ms) = ("quota".to_owned(), minutes * 60_000);
            warnings.forecasts.push(forecast);
        })
    };
    let runs_out = |time| format!("At the present trend, the quota runs out in {time}");
    let healthy = diagnose(&model(&views(3 * 24 * 60), &[])).main;
    assert_eq!(healthy.state, State::Healthy);
    assert!(healthy.description().contains(&runs_out("3 days")), "{healthy}");
    only(&model(&views(23 * 60), &[]), Severity::Warning, &runs_out("23 h"));
    only(&model(&views(59), &[]), Severity::Critical, &runs_out("59 min"));
    let full = model(&refusing(views(0), "quota"), &[]);
    only(&full, Severity::Critical, "The store is at its quota");
}

#[test]
fn a_preferred_zone_without_a_voter_and_differing_preferences_are_reported() {
    let views = warning(|warnings| warnings.preferred_zone = Some("a".to_owned()));
    only(&model(&views, &[]), Severity::Warning, "No voter is in the preferred zone a");
    let mut views = changed(views, |view| "a".clone_into(&mut view.cluster.members[2].zone));
    assert_eq!(diagnose(&model(&views, &[])).main.state, State::Healthy);
    views[0].warnings.other_preference = vec!["n3".to_owned()];
    let found = only(&model(&views, &[]), Severity::Notice, "The preferred zones differ");
    assert_eq!(found.consequences[0], "n1 prefers zone a, and n3 differs.");
}

#[test]
fn a_repair_is_reported_while_it_runs_or_waits_and_when_it_is_given_up() {
    for (phase, state, headline) in [
        ("idle", State::Healthy, "Healthy: all 3 members are up and take writes"),
        ("running", State::Repairing, "n2 is repairing itself"),
        ("waiting", State::Repairing, "n2 waits to repair itself"),
        ("gave_up", State::RepairGivenUp, "n2 has given up repairing itself"),
        ("lost_writes", State::LostWrites, "Acknowledged writes are lost, and n2 has them"),
    ] {
        let mut views = cluster(1);
        let repairs = &mut views[1].repairs;
        (repairs.phase, repairs.detail) = (phase.to_owned(), "folder is damaged".to_owned());
        let main = diagnose(&Deployment::of(&views, &[], NOW_MS)).main;
        assert_eq!((main.state, main.headline.as_str()), (state, headline));
        assert_eq!(main.description().contains("reports: folder is damaged"), phase != "idle");
    }
}

#[test]
fn a_loss_that_the_cluster_has_recorded_is_reported_without_its_holder() {
    let fact = FactKind::LostWrites.fact("revisions 3 to 9").about("n2");
    let main = diagnose(&Deployment::of(&stating(cluster(1), 1, &fact), &[], NOW_MS)).main;
    assert_eq!(main.headline, "Acknowledged writes are lost, and n2 has them");
    assert!(main.description().contains("revisions 3 to 9"));
}

#[test]
fn the_files_that_a_repair_has_kept_are_mentioned_whatever_the_headline() {
    let mut views = cluster(1);
    views[1].repairs.kept_files = 2;
    let found =
        only(&model(&views, &[]), Severity::Ok, "Healthy: all 3 members are up and take writes");
    assert_says(&found, &["n2 keeps 2 damaged files"]);

    let slow = [failed(DoctorCheck::Sync, "n1", Severity::Critical)];
    let found =
        only_with(&model(&views, &[]), &slow, Severity::Warning, "The disk is too slow on n1");
    assert_says(&found, &["n2 keeps 2 damaged files"]);
}

#[test]
fn a_member_whose_options_differ_is_named_with_the_option_and_the_remedy() {
    for (prevents_leading, severity) in [(false, Severity::Notice), (true, Severity::Warning)] {
        let mut difference = mainstay_api::OptionDifference::default();
        (difference.option, difference.remedy) = ("archive".to_owned(), "Do this.".to_owned());
        (difference.in_force, difference.prevents_leading) =
            (Some("/a".to_owned()), prevents_leading);
        let mut views = cluster(1);
        views[2].warnings.options.push(difference);
        let main = diagnose(&Deployment::of(&views, &[], NOW_MS)).main;
        assert_eq!((main.state, main.severity), (State::OptionsDiffer, severity));
        let text = main.to_string();
        assert!(
            text.contains("n3 has no archive; in force is /a.") && text.contains("Do this."),
            "{text}"
        );
    }
}

fn stating(views: Vec<NodeView>, id: u64, fact: &Fact) -> Vec<NodeView> {
    changed(views, |view| {
        let own = (view.cluster.node.id == id).then(|| fact.clone());
        view.facts = own.into_iter().collect();
    })
}

#[test]
fn a_node_at_its_memory_limit_is_critical_and_raises_an_alert() {
    let views = stating(cluster(1), 2, &FactKind::Memory.fact("it is short of memory"));
    let headline = "n2 refuses writes for lack of memory";
    assert_eq!(only(&model(&views, &[]), Severity::Critical, headline).code(), "memory");
    let alerts = crate::alert_conditions(&views[1], NOW_MS);
    let alerts: Vec<_> = alerts.iter().map(|it| (it.name, it.subject.as_str())).collect();
    assert_eq!(alerts, [("read_only", "memory")]);
}

#[test]
fn no_fact_that_refuses_writes_leaves_a_cluster_healthy() {
    for kind in FactKind::ALL.iter().filter(|kind| kind.blocks_writes()) {
        let main = diagnose(&model(&stating(cluster(1), 2, &kind.fact("why")), &[])).main;
        assert!(main.severity > Severity::Ok, "{kind:?}: {main}");
        let page = main.advice.and_then(|advice| advice.page).expect("has a page");
        assert_page_exists(&page);
    }
}

#[test]
fn a_fact_of_a_later_version_is_a_warning() {
    let views = stating(cluster(1), 3, &Fact::new("flooded", "water"));
    only(&model(&views, &[]), Severity::Warning, "n3 reports the condition \"flooded\"");
}

#[test]
fn what_was_not_checked_is_unknown() {
    only(&model(&cluster(1)[..1], &[]), Severity::Notice, "Unknown: n2 and n3 were not checked");
}

#[test]
fn nodes_that_have_moved_together_are_not_blamed_on_the_network() {
    let moved = FactKind::PeerAddressChanged.fact("its cluster knows it at n1:2380");
    let views = refusing(without(stating(cluster(1), 1, &moved), &[2, 3]), "no_quorum");
    let found = only(&model(&views, &[]), Severity::Critical, "No quorum: n1 has moved");
    assert!(found.to_string().contains("n1:2380") && !found.to_string().contains("network"));
}

#[test]
fn a_member_that_is_away_for_a_repair_is_waited_for() {
    let away = FactKind::AwayForRepair.fact("n3 may leave").about("3");
    let views = without(stating(cluster(1), 1, &away), &[3]);
    let found = only(&model(&views, &[3]), Severity::Warning, "n3 is down");
    assert!(found.advice.expect("has advice").text.starts_with("Wait"));
}

/// The views of a cluster in which these nodes state these facts.
fn with_facts(facts: &[(u64, Fact)]) -> Vec<NodeView> {
    changed(cluster(1), |view| {
        let own = facts.iter().filter(|(id, _fact)| *id == view.cluster.node.id);
        view.facts = own.map(|(_id, fact)| fact.clone()).collect();
    })
}

#[test]
fn a_log_that_does_not_flow_is_one_condition_that_names_the_link_and_its_error() {
    use FactKind::{CutOff, LogBehind, NotCommitting, ReplicationFailing};

    let failing = |name: &str| (1, ReplicationFailing.fact("the error").about(name));
    let stalled = |id| (id, NotCommitting.fact("stalled"));
    for (facts, state, headline, evidence) in [
        (
            vec![failing("n2"), failing("n3"), stalled(1), stalled(2), stalled(3)],
            State::NoQuorum,
            "Writes do not commit: n1 cannot send its log to n2 and n3",
            "n1 reports: the error.",
        ),
        (
            vec![failing("n3"), (3, LogBehind.fact("late"))],
            State::MemberCutOff,
            "n1 cannot send its log to n3",
            "n1 reports: the error.",
        ),
        (
            vec![(2, CutOff.fact("no entries"))],
            State::MemberCutOff,
            "The link between n1 and n2 does not work",
            "n2 reports: no entries.",
        ),
        (
            vec![(3, LogBehind.fact("late"))],
            State::MemberCutOff,
            "n3 is behind the log",
            "It reports: late.",
        ),
    ] {
        let Diagnosis { main, others, .. } =
            diagnose(&Deployment::of(&with_facts(&facts), &[], NOW_MS));
        assert_eq!((main.state, main.headline.as_str()), (state, headline));
        assert_eq!((main.consequences[0].as_str(), others), (evidence, Vec::new()));
    }
}

/// Marks the member `peer` as not responding to the node of `view`.
fn stop_hearing(view: &mut NodeView, peer: u64) {
    let members = view.cluster.members.iter_mut();
    members.filter(|member| member.id == peer).for_each(|member| member.healthy = false);
    view.cluster.failures_tolerated -= 1;
}

#[test]
fn no_failure_is_tolerated_if_the_followers_cannot_reach_each_other() {
    let mut views = cluster(1);
    stop_hearing(&mut views[1], 3);
    assert_eq!(Deployment::of(&views, &[], NOW_MS).sites[0].failures_tolerated, 0);
}

#[test]
fn a_node_that_cannot_dial_its_leader_does_not_claim_that_there_is_none() {
    let mut view = with_facts(&[(2, FactKind::CutOff.fact("cannot connect"))]).remove(1);
    stop_hearing(&mut view, 1);
    view.cluster.leader = None;
    let headline = diagnose(&Deployment::of(&[view], &[], NOW_MS)).main.headline;
    assert_eq!(headline, "n2 gets entries from a leader, but cannot connect to it");
}

#[test]
fn a_node_that_has_just_started_is_not_blamed_on_the_network() {
    let mut views = cluster(1);
    stop_hearing(&mut views[0], 2);
    views[1].uptime_ms = Some(300);
    only(&model(&views, &[]), Severity::Notice, "n2 has just started");
    views[1].uptime_ms = Some(30_000);
    only(&model(&views, &[]), Severity::Warning, "n2 is cut off from the leader");
}

#[test]
fn voters_with_new_directories_are_not_said_to_restore_the_quorum() {
    let mut views = refusing(without(cluster(1), &[2, 3]), "no_quorum");
    views.push(outsider(2, "its directory is new"));
    let found = only(&model(&views, &[3]), Severity::Critical, "No quorum: n3 is down");
    assert_says(&found, &["Start n3 again", "new data directory runs at the address of n2"]);
    views.push(outsider(3, "its directory is new"));
    let headline = "No quorum: n2 and n3 have lost their data";
    let found = only(&model(&views, &[]), Severity::Critical, headline);
    assert_says(&found, &["If the old data directories still exist", "recover the cluster"]);
}

#[test]
fn the_headline_says_whether_writes_succeed_and_then_what_would_stop_them() {
    let zoned = changed(cluster(1), |view| {
        view.cluster.members.iter_mut().for_each(|it| it.zone = (it.id / 2).to_string());
    });
    for (views, beginning) in [
        (
            without(cluster(1), &[3]),
            "Writes succeed. n3 is down. The loss of n1 or n2 would stop writes.",
        ),
        (
            zoned,
            "Healthy: all 3 members are up and take writes. The loss of zone 1 would stop writes.",
        ),
        (refusing(cluster(1), "quota"), "Writes fail. The store is at its quota."),
        (refusing(cluster(1), "operator"), "Writes are switched off. Read-only as planned"),
    ] {
        let main = crate::diagnose(&model(&views, &[3])).main;
        assert!(main.description().starts_with(beginning), "{main}");
    }
}

#[test]
fn a_certificate_that_expires_soon_takes_the_headline_from_a_healthy_cluster() {
    let soon = [failed(DoctorCheck::Certificate, "n1", Severity::Warning)];
    only_with(
        &model(&cluster(1), &[]),
        &soon,
        Severity::Warning,
        "A certificate expires soon on n1",
    );
}

#[test]
fn writes_are_not_said_to_succeed_if_the_leader_itself_doubts_it() {
    for kind in [FactKind::LogBehind, FactKind::NoLeader] {
        for (node, expected) in [(0, Writes::Fail), (1, Writes::Succeed)] {
            let mut views = cluster(1);
            views[node].facts.push(kind.fact("so it says"));
            assert_eq!(crate::diagnose(&model(&views, &[])).writes, expected, "{kind:?} {node}");
        }
    }
}
