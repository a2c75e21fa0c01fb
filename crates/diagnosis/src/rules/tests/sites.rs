//! The diagnosis of two sites in chosen states.

use super::*;

const NO_STANDBY: (FactKind, &str) = (FactKind::NoStandby, alarms::NO_STANDBY);

fn last_report(age_ms: u64) -> impl Fn(&mut SiteStatus) {
    move |status| status.other.as_mut().expect("has reported").age_ms = age_ms
}

#[test]
fn a_sound_pair_is_healthy_from_either_site_and_from_both() {
    let (primary, standby) = (site("a", "primary", |_| {}), site("b", "standby", |_| {}));
    let headline = "Healthy, but failover is manual: site a takes writes and site b stands by";
    only(&model(&primary, &[]), Severity::Ok, headline);
    let found = only(
        &model(&standby, &[]),
        Severity::Ok,
        "Healthy standby, but failover is manual: site b follows site a",
    );
    assert_says(&found, &["writes go to the primary", "at most the last 5 s"]);
    only(&model(&[primary, standby].concat(), &[]), Severity::Ok, headline);
}

#[test]
fn two_clusters_that_take_writes_are_no_pair() {
    let views = [site("a", "primary", |_| {}), site("b", "primary", |_| {})].concat();
    only(&model(&views, &[]), Severity::Critical, "The endpoints belong to 2 different clusters");
}

#[test]
fn a_lost_primary_is_critical_before_its_permit_has_expired() {
    let late = site("b", "standby", last_report(3_000));
    only(&model(&late, &[]), Severity::Warning, "The primary, site a, has not reported for 3 s");
    let headline = "The primary, site a, is lost";
    let silent = site("b", "standby", last_report(6_000));
    let found = only(&model(&silent, &[]), Severity::Critical, headline);
    assert_says(&found, &["6 s ago", "mainstay dr failover --dry-run", "lost-site.md"]);
    let automatic = site("b", "standby", |status| {
        last_report(2_500)(status);
        "on".clone_into(&mut status.failover);
    });
    let found = only(&model(&automatic, &[1, 2, 3]), Severity::Critical, headline);
    assert_says(&found, &["site b takes over by itself", "http://n3:2379 do not respond"]);
    let expired =
        raising(site("b", "standby", |_| {}), &[(FactKind::PermitExpired, alarms::PERMIT_EXPIRED)]);
    only(&model(&expired, &[]), Severity::Critical, headline);
}

#[test]
fn a_failover_is_a_warning_until_a_standby_follows() {
    let took_over = |age_ms: u64, is_alone: bool| {
        let views = site("b", "primary", |status| {
            status.history.push(SiteHistoryEvent {
                time_ms: NOW_MS - age_ms,
                event: "failover".to_owned(),
                rto_ms: Some(11_000),
                ..SiteHistoryEvent::default()
            });
            if is_alone {
                status.other = None;
            }
        });
        if is_alone { raising(views, &[NO_STANDBY]) } else { views }
    };
    let headline = "Failover: site b took over 3 s ago, and has no standby";
    let found = only(&model(&took_over(3_000, true), &[1, 2, 3]), Severity::Warning, headline);
    assert_says(&found, &["paused for 11 s", "Start the nodes of the lost site", "lost-site.md"]);
    let headline = "Failover: site b took over 5 h ago, and has no standby";
    only(&model(&took_over(18_000_000, true), &[]), Severity::Warning, headline);
    let headline = "Failover: site b took over 60 s ago";
    only(&model(&took_over(60_000, false), &[]), Severity::Notice, headline);
    let headline = "Healthy, but failover is manual: site b takes writes and site a stands by";
    only(&model(&took_over(18_000_000, false), &[]), Severity::Ok, headline);
}

#[test]
fn a_new_primary_without_a_witness_does_not_claim_to_know_its_standby() {
    let views = site("b", "primary", |status| {
        (status.permit_ms, status.other) = (None, None);
        status.history.push(SiteHistoryEvent {
            time_ms: NOW_MS - 3_000,
            event: "failover".to_owned(),
            ..SiteHistoryEvent::default()
        });
    });
    let headline = "Failover: site b took over 3 s ago; its standby was not checked";
    let found = only(&model(&views, &[]), Severity::Notice, headline);
    assert_says(&found, &["cannot tell", "Add the nodes of the other site"]);
    let headline = "Failover: site b took over 3 s ago, and has no standby";
    only(&model(&views, &[1, 2, 3]), Severity::Warning, headline);
}

#[test]
fn a_lost_standby_is_a_warning() {
    let views = site("a", "primary", last_report(8_000));
    only(&model(&views, &[4]), Severity::Warning, "No standby follows site a");
}

#[test]
fn an_archive_that_is_away_explains_the_alarms_of_both_sites() {
    let away = |view: &mut NodeView| {
        view.backup = Backup { trouble: Some("timed out".to_owned()), ..archive() };
    };
    let headline = "The archive is failing";
    let found = only(&model(&changed(cluster(1), away), &[]), Severity::Warning, headline);
    assert_says(&found, &["timed out", "mainstay backup status", "archive-unreachable.md"]);
    let unarchived = (FactKind::UnarchivedWrites, alarms::UNARCHIVED_WRITES);
    let primary = raising(site("a", "primary", |_| {}), &[unarchived, NO_STANDBY]);
    let standby =
        raising(site("b", "standby", |_| {}), &[(FactKind::SiteError, "cannot list"), unarchived]);
    let views = changed([primary, standby].concat(), away);
    let found = only(&model(&views, &[]), Severity::Warning, headline);
    assert_says(&found, &["do not force a failover", "archive-unreachable.md"]);
}

/// The views of a site that cannot use the archive, and refuses writes for that.
fn without_archive(views: Vec<NodeView>) -> Vec<NodeView> {
    changed(refusing(views, "disaster_recovery"), |view| {
        view.backup = Backup { trouble: Some("timed out".to_owned()), ..archive() };
    })
}

fn advised_command(views: &[NodeView]) -> Option<String> {
    diagnose(&model(views, &[])).main.advice?.command
}

#[test]
fn an_outage_that_a_failover_ends_without_a_loss_is_answered_with_that_failover() {
    let yields = (FactKind::PrimaryYields, alarms::PRIMARY_YIELDS);
    let primary = without_archive(raising(site("a", "primary", |_| {}), &[yields]));
    let views = [primary, site("b", "standby", |status| status.loss_ms_max = Some(0))].concat();
    let found = diagnose(&model(&views, &[])).main;
    assert_says(&found, &["Fail over to site b, which loses no acknowledged write"]);
    assert!(!found.to_string().contains("do not force"), "{found}");
    assert_eq!(advised_command(&views).as_deref(), Some("mainstay dr failover"));
}

#[test]
fn writes_go_on_without_the_archive_only_at_a_primary_that_can_prove_its_role() {
    for (permit_ms, command) in
        [(9_000, "mainstay dr pair set archive_ack=before"), (0, "mainstay backup status")]
    {
        let primary = site("a", "primary", |status| status.permit_ms = Some(permit_ms));
        let views = without_archive([primary, site("b", "standby", |_| {})].concat());
        assert_eq!(advised_command(&views).as_deref(), Some(command));
    }
}

#[test]
fn a_primary_of_an_earlier_epoch_is_reported_as_replaced() {
    let (old, new) =
        (site("a", "primary", |_| {}), site("b", "primary", |status| status.epoch = 2));
    let headline = "The primary is site b, but site a does not know yet that it was replaced";
    let closed = model(&[without_archive(old.clone()), new.clone()].concat(), &[]);
    assert_says(&only(&closed, Severity::Warning, headline), &["no data is in danger"]);
    let open = model(&[old, new].concat(), &[]);
    assert_says(&only(&open, Severity::Critical, headline), &["Stop the nodes of site a"]);
}

#[test]
fn without_the_witness_an_old_report_is_no_lost_site() {
    let away = "the witness cannot be used: refused".to_owned();
    let views =
        raising(site("b", "standby", last_report(60_000)), &[(FactKind::WitnessAway, &away)]);
    let found = only(&model(&views, &[]), Severity::Warning, "The witness cannot be used");
    assert_says(&found, &["refused", "lost-witness.md"]);
}

#[test]
fn an_alarm_without_a_rule_of_its_own_is_shown_as_it_is() {
    let views = raising(site("b", "standby", |_| {}), &[(FactKind::SiteError, "something new")]);
    let found = only(&model(&views, &[]), Severity::Warning, "Site b raises an alarm");
    assert_says(&found, &["Site b reports: something new."]);
}

#[test]
fn a_standby_that_does_not_take_over_by_itself_is_not_plainly_healthy() {
    for (mode, is_manual) in [("observe", true), ("off", true), ("on", false)] {
        let with_mode = |status: &mut SiteStatus| mode.clone_into(&mut status.failover);
        let (a, b) = (site("a", "primary", with_mode), site("b", "standby", with_mode));
        for views in [[&a[..], &b[..]].concat(), a.clone(), b.clone()] {
            let main = diagnose(&Deployment::of(&views, &[], NOW_MS)).main;
            assert_eq!(main.headline.contains("but failover is manual"), is_manual, "{main}");
            assert_eq!(main.to_string().contains("set failover=on"), is_manual, "{main}");
        }
    }
}

#[test]
fn unrelated_clusters_are_named_and_not_judged_together() {
    let views =
        [without(site("a", "primary", |_| {}), &[3]), refusing(cluster(7), "quota")].concat();
    let headline = "The endpoints belong to 2 different clusters";
    let found = only(&model(&views, &[3]), Severity::Critical, headline);
    assert_says(&found, &["Cluster 101 (site a) responds through n1 and n2", "Cluster 107"]);
    assert_eq!(crate::diagnose(&model(&views, &[3])).writes, Writes::Unknown);
}

#[test]
fn writes_that_wait_for_a_failing_archive_are_not_said_to_succeed() {
    let views = site("a", "primary", |status| status.waits_for_archive = true);
    let views = changed(views, |view| view.backup.trouble = Some("refused".to_owned()));
    let Diagnosis { writes, main, .. } = crate::diagnose(&model(&views, &[]));
    assert_eq!((writes, main.severity), (Writes::Fail, Severity::Critical));
    assert_eq!(main.headline, "Writes wait. The archive is failing");
}

#[test]
fn a_forced_failover_is_not_offered_to_a_fenced_cluster_beside_a_site_that_takes_writes() {
    let primary = site("b", "primary", |status| status.permit_ms = Some(9_000));
    for (revision, severity, advice) in [
        (1, Severity::Warning, "it becomes the standby by itself"),
        (9, Severity::Critical, "would discard the writes of the primary"),
    ] {
        let fenced = raising(site("a", "fenced", |_| {}), &[(FactKind::SiteError, "use --force")]);
        let fenced = changed(fenced, |view| view.cluster.revision = revision);
        let deployment = model(&[fenced, primary.clone()].concat(), &[]);
        let found =
            only(&deployment, severity, "Site a is fenced: another cluster holds its place");
        assert_says(&found, &[advice]);
        assert!(!found.to_string().contains("--force"), "{found}");
    }
}

#[test]
fn a_takeover_is_not_promised_while_a_read_of_the_witness_hangs() {
    let views = site("b", "standby", |status| {
        last_report(6_000)(status);
        (status.failover, status.loss_ms_max) = ("on".to_owned(), Some(0));
        status.witness = Some(mainstay_api::WitnessStatus::default());
    });
    let found = only(&model(&views, &[1]), Severity::Critical, "No primary responds");
    assert_says(&found, &["cannot read the witness, and so cannot take over"]);
}

#[test]
fn a_standby_is_not_missed_in_the_first_seconds_after_a_switchover() {
    for (age_ms, severity, headline) in [
        (2_000, Severity::Notice, "Site a has just become the standby"),
        (60_000, Severity::Warning, "No standby follows site b"),
    ] {
        let primary = site("b", "primary", |status| {
            let (time_ms, event) = (NOW_MS - age_ms, "switchover".to_owned());
            status.history.push(SiteHistoryEvent { time_ms, event, ..Default::default() });
        });
        let primary = raising(primary, &[(FactKind::NoStandby, "alone")]);
        only(&model(&[site("a", "standby", |_| {}), primary].concat(), &[]), severity, headline);
    }
}

#[test]
fn a_standby_that_was_started_without_its_archive_still_belongs_to_its_pair() {
    let standby = changed(site("b", "standby", |_| {}), |view| {
        (view.site, view.backup.archive) = (None, None);
    });
    let deployment = model(&[site("a", "primary", |_| {}), standby].concat(), &[]);
    assert_eq!(crate::diagnose(&deployment).writes, Writes::Succeed);
}
