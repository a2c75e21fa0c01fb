//! The diagnosis of two sites in every combination of their states, held against what is true.

mod truth;

use self::truth::{Reach, SiteState, Stage, Truth, WitnessState};
use crate::{Deployment, Diagnosis, Severity, State, Writes, diagnose};

/// Checks a property of the diagnosis in all states in which a node responds.
fn in_all_states(mut holds: impl FnMut(&Truth, &Deployment, &Diagnosis) -> bool) {
    let mut checked = 0;
    for truth in Truth::all() {
        let deployment = truth.observed();
        if deployment.sites.is_empty() {
            continue;
        }
        let diagnosis = diagnose(&deployment);
        assert!(holds(&truth, &deployment, &diagnosis), "{truth:?}\n{}", text(&diagnosis));
        checked += 1;
    }
    assert!(checked > 10_000, "{checked}");
}

fn text(diagnosis: &Diagnosis) -> String {
    diagnosis.conditions().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn the_severity_is_critical_if_no_site_takes_writes() {
    in_all_states(|truth, _deployment, diagnosis| {
        let is_critical = diagnosis.main.severity == Severity::Critical;
        truth.writer().is_some() || is_critical
    });
}

#[test]
fn the_site_that_takes_writes_is_named_first_if_it_responds_and_no_other_is() {
    in_all_states(|truth, deployment, diagnosis| {
        let named = deployment.writable_site().map(|site| site.name.as_str());
        let headline = &diagnosis.main.headline;
        let is_said = |name| {
            headline.starts_with(&format!("Writes succeed at site {name}"))
                || headline.starts_with("Healthy")
                    && headline.contains(&format!("site {name} takes writes"))
        };
        named == truth.writer().filter(|site| truth.responds(*site)).map(truth::name)
            && named.is_none_or(is_said)
            && (diagnosis.writes == Writes::Succeed) == named.is_some()
            && (diagnosis.writes != Writes::Fail || truth.writer().is_none())
            && (diagnosis.main.severity < Severity::Critical
                || named.is_none()
                || truth.stage == Stage::During)
    });
}

/// A part of a sentence, and what must be true for it to be said.
type Claim = (&'static str, fn(&Truth) -> bool);

const CLAIMS: &[Claim] = &[
    ("Healthy", |it| {
        it.sites == [SiteState::Up; 2] && it.witness == WitnessState::Up && it.has_archive
    }),
    ("reports that it takes writes", |it| it.writer().is_some()),
    ("No site takes writes", |it| it.writer().is_none()),
    ("stands by", Truth::has_following_standby),
    ("No standby follows", |it| !it.has_following_standby()),
    ("has no standby", |it| !it.has_following_standby()),
    ("takes over by itself", Truth::would_take_over),
    ("happens by itself", Truth::would_take_over),
    ("would pause writes until", Truth::would_take_over),
    ("as a whole would pause writes", |it| it.witness != WitnessState::Degraded),
    ("took over", |it| it.stage == Stage::After),
    ("is taking over", |it| it.stage == Stage::During),
    (", is lost", |it| {
        !it.reports(it.primary()) && it.sites[it.primary()] != SiteState::RejectsLogin
    }),
    ("rejects this login", |it| it.sites.contains(&SiteState::RejectsLogin)),
    ("The witness cannot be used", |it| {
        (0..2).all(|site| !it.responds(site) || !it.reads_witness(site))
    }),
    ("The witness has lost", |it| it.witness == WitnessState::Degraded),
    ("its writes wait for the archive", |it| it.writer().is_some()),
    ("There is no automatic failover", |it| !it.would_take_over()),
    ("The archive is failing", |it| !it.has_archive),
    ("loses no acknowledged write", |it| it.waits_for_archive),
    ("lose no acknowledged write", |it| it.waits_for_archive),
];

#[test]
fn no_sentence_claims_what_is_not_so() {
    let mut unsaid: Vec<&str> = CLAIMS.iter().map(|(claim, _is_true)| *claim).collect();
    in_all_states(|truth, _deployment, diagnosis| {
        let text = text(diagnosis);
        unsaid.retain(|claim| !text.contains(claim));
        CLAIMS.iter().all(|(claim, is_true)| !text.contains(claim) || is_true(truth))
    });
    assert_eq!(unsaid, [""; 0], "these claims are no longer tested");
}

#[test]
fn every_part_that_fails_or_was_not_reached_is_named() {
    in_all_states(|truth, _deployment, diagnosis| {
        let text = text(diagnosis);
        let is_named = |site: usize| match truth.sites[site] {
            SiteState::Up => true,
            SiteState::Degraded => text.contains(&format!("n{} is down", 3 * site + 3)),
            SiteState::NoQuorum => {
                text.contains(&format!("n{} and n{}", 3 * site + 2, 3 * site + 3))
            }
            SiteState::Down | SiteState::Unreachable => text.contains("not respond"),
            SiteState::RejectsLogin => {
                text.contains("was not checked") && !text.contains(", is lost")
            }
        };
        let is_witness_named = (0..2)
            .all(|site| !truth.responds(site) || truth.reads_witness(site))
            || text.contains("cannot use the witness")
            || text.contains("witness cannot be used");
        (0..2).all(is_named)
            && is_witness_named
            && (truth.witness != WitnessState::Degraded || text.contains("w3"))
            && diagnosis.conditions().all(|it| it.state != State::SeveralClusters)
    });
}

#[test]
fn the_advice_never_leads_to_a_loss_while_there_is_a_way_without_one() {
    in_all_states(|truth, _deployment, diagnosis| {
        diagnosis.conditions().all(|condition| {
            let Some(advice) = &condition.advice else { return true };
            let text = advice.text.as_str();
            let site = condition.cluster_id.map(truth::site_of);
            let recovers = text.contains("recover the cluster");
            let empties = text.contains("start all its nodes empty");
            // Whatever may lose writes comes after starting the nodes or the site again.
            let lossy = [
                "recover the cluster",
                "nodes empty",
                "let the standby take over",
                "A failover to",
                "what a failover would lose",
            ];
            let lossless =
                ["loses nothing", "Bring the primary back", "Start ", "Bring /backup back"];
            let first = |parts: &[&str]| parts.iter().filter_map(|part| text.find(part)).min();
            (!recovers || site == Some(truth.primary()) && truth.stage != Stage::During)
                && (!empties || truth.writer().is_some() && site != truth.writer())
                && first(&lossy).is_none_or(|at| {
                    first(&lossless).is_some_and(|it| it < at) || truth.waits_for_archive
                })
                && (advice.command.as_deref() != Some("mainstay dr failover")
                    || truth.waits_for_archive)
                && !advice.to_string().contains("--force")
        })
    });
}

#[test]
fn one_endpoint_gives_the_same_headline_as_all_if_both_sites_respond() {
    in_all_states(|truth, _deployment, diagnosis| {
        let from_all = diagnose(&Truth { asked: Reach::Both, ..*truth }.observed());
        !(truth.responds(0) && truth.responds(1)) || from_all.main == diagnosis.main
    });
}
