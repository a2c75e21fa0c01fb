//! The page with the state of the cluster: how many failures it tolerates, who leads and why, how
//! every member is, and what the doctor found.

use std::{cmp::Reverse, collections::BTreeMap};

use mainstay_api::{Backup, Drill, Reliability, SiteStatus};
use mainstay_client::{
    Cluster, Election, Member,
    doctor::{ClusterProbe, EndpointProbe, Finding, NodeObservation, Verdict},
};
use maud::{Markup, html};

use super::{
    archive::archive,
    chart::{Chart, ChartLine, short},
    layout::{ago, document, header, table},
    reliability::reliability,
    runbook,
    samples::ChartSample,
};
use crate::response_headers::date;

/// The page around `state`.
pub(super) fn page(state: Markup) -> Markup {
    let body = html! {
        (header("/"))
        noscript { p { "This is how it was when the page was loaded. Load it again for news." } }
        main id="state" { (state) }
    };
    document("Mainstay", Some("overview.js"), body)
}

/// The number of changes of leader that are shown.
const ELECTIONS: usize = 8;

/// Renders the responses of all members, and what this node, `own`, knows by itself.
pub(super) fn state(
    examined: &ClusterProbe,
    own: u64,
    backup: &Backup,
    site: Option<&SiteStatus>,
    drill: Option<&Drill>,
    report: &Reliability,
    samples: &[ChartSample],
) -> Markup {
    let told = examined.probes.iter().filter_map(|asked| asked.observation.as_ref().ok());
    let told: Vec<&NodeObservation> = told.collect();
    let best = told.iter().max_by_key(|told| (told.cluster.leader.is_some(), told.cluster.term));
    let Some(best) = best else {
        return html! {
            section.fail {
                h1 { "No node answers" }
                @for asked in &examined.probes {
                    p { (asked.endpoint) ": " @if let Err(why) = &asked.observation { (why) } }
                }
            }
        };
    };
    let (cluster, now_ms) = (&best.cluster, examined.now_ms);
    html! {
        (verdict(cluster, &told))
        (leader(cluster, &told, now_ms))
        (members(cluster, examined, own))
        (findings(&examined.findings()))
        (archive(backup, drill, now_ms))
        @if let Some(status) = site { (super::site::site(status, now_ms)) }
        (reliability(report, now_ms))
        (charts(cluster, own, samples))
    }
}

/// How many failures are tolerated, and whether writes are accepted.
fn verdict(cluster: &Cluster, told: &[&NodeObservation]) -> Markup {
    let voters = cluster.members.iter().filter(|member| member.voter);
    let (all, heard) =
        voters.fold((0, 0), |(all, heard), voter| (all + 1, heard + i32::from(voter.healthy)));
    let refuses = |told: &&&NodeObservation| told.cluster.node.read_only.is_some();
    let (leads, others): (Vec<_>, Vec<_>) =
        told.iter().filter(refuses).partition(|told| Some(told.node.id) == cluster.leader);
    let reason = |told: &NodeObservation| told.cluster.node.read_only.clone().unwrap_or_default();
    let (class, title) = match (cluster.leader, cluster.failures_tolerated) {
        (None, _) | (_, ..0) => ("fail", "Writes fail: there is no quorum".to_owned()),
        _ if !leads.is_empty() => ("fail", format!("Writes are refused: {}", reason(leads[0]))),
        (Some(_), 0) => ("warn", "The next failure stops writes".to_owned()),
        (Some(_), 1) => ("ok", "One more node may fail".to_owned()),
        (Some(_), more) => ("ok", format!("{more} more nodes may fail")),
    };
    html! {
        section id="verdict" class=(class) {
            h1 { (title) }
            p {
                (heard) " of " (all) " voters answer each other."
                @for told in others {
                    " " strong { (name(cluster, told.node.id)) " refuses writes: " (reason(told)) "." }
                }
            }
        }
    }
}

/// Who leads, since when and why, and the changes before.
fn leader(cluster: &Cluster, told: &[&NodeObservation], now_ms: u64) -> Markup {
    let detectors = told.iter().filter_map(|told| told.detector.as_ref());
    let newest = |elections: &&Vec<Election>| elections.first().map_or(0, |newest| newest.term);
    let elections = detectors.map(|detector| &detector.elections).max_by_key(newest);
    let elections = elections.map_or(&[][..], Vec::as_slice);
    let current = elections.first().filter(|newest| Some(newest.leader) == cluster.leader);
    html! {
        section id="leader" {
            h2 { (cluster.leader.map_or("Nobody".to_owned(), |id| name(cluster, id))) " leads" }
            @if let Some(Election { at_ms, term, why, .. }) = current {
                p { "For " (ago(now_ms, *at_ms)) ", in term " (term) ". Why: " (why) "." }
            }
            details id="elections" {
                summary { "Changes of leader" }
                ol {
                    @for election in elections.iter().take(ELECTIONS) {
                        li {
                            time { (date(election.at_ms).to_str().unwrap_or_default()) } " "
                            @if let Some(name) = &election.leader_name { (name) }
                            @else { (election.leader) }
                            ", term " (election.term) ": " (election.why)
                        }
                    }
                }
            }
        }
    }
}

fn members(cluster: &Cluster, examined: &ClusterProbe, own: u64) -> Markup {
    let answers = examined.probes.iter().filter_map(EndpointProbe::cluster);
    let committed = answers.map(|cluster| cluster.node.committed_index).max().unwrap_or(0);
    let mut members: Vec<&Member> = cluster.members.iter().collect();
    members.sort_by_key(|member| &member.name);
    let told = |member| match examined.probes.iter().find(|asked| is_of(asked, member)) {
        Some(asked) => asked.observation.as_ref().map_err(String::as_str),
        None => Err("it gives no address that can be asked"),
    };
    let rows = html! {
        @for member in members {
            @match told(member) {
                Ok(told) => tr {
                    @let (disk, store) = (&told.node.disk, &told.node.store);
                    th { (link(member, own)) }
                    td { (role(cluster, member)) }
                    td { (committed.saturating_sub(told.cluster.node.applied_index)) " entries" }
                    td { @if let Some(ms) = disk.sync_p99_ms { (short(ms)) " ms" } @else { "–" } }
                    td { (disk.free_bytes.map_or("–".into(), bytes)) }
                    td { (bytes(store.bytes)) " of " (bytes(store.quota_bytes)) }
                    td { (told.node.version) }
                },
                Err(why) => tr.fail {
                    th { (member.name) }
                    td { (role(cluster, member)) }
                    td colspan="5" { "does not answer: " (why) }
                },
            }
        }
    };
    let columns = ["Node", "Role", "Behind", "Slowest syncs", "Free disk", "Store", "Version"];
    html! { section { h2 { "Members" } (table(Some("members"), &columns, rows)) } }
}

fn is_of(asked: &EndpointProbe, member: &Member) -> bool {
    match &asked.observation {
        Ok(told) => told.node.id == member.id,
        Err(_) => member.client_urls.contains(&asked.endpoint),
    }
}

/// The name of a member, as a link to its own console.
fn link(member: &Member, own: u64) -> Markup {
    // Addresses come from the members, and only these schemes open a page.
    let is_page = |url: &&String| url.starts_with("http://") || url.starts_with("https://");
    match member.client_urls.iter().find(is_page).filter(|_url| member.id != own) {
        Some(url) => html! { a href={ (url) "/" } { (member.name) } },
        None => html! { (member.name) " " small { "this node" } },
    }
}

fn role(cluster: &Cluster, member: &Member) -> &'static str {
    match (cluster.leader == Some(member.id), member.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    }
}

/// Problems with what to do about them; the checks that passed are folded away.
fn findings(findings: &[Finding]) -> Markup {
    let (passed, mut problems): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| finding.verdict == Verdict::Ok);
    problems.sort_by_key(|finding| Reverse(finding.verdict));
    html! {
        section id="findings" {
            h2 {
                @match problems.len() {
                    0 => "All checks pass",
                    1 => "One finding",
                    more => { (more) " findings" }
                }
            }
            ul {
                @for finding in problems {
                    li class=(finding.verdict.as_str()) {
                        strong { (subject(finding)) (finding.check) ":" } " " (finding.found)
                        br;
                        (runbook::remedy(&finding.remedy))
                    }
                }
            }
            details id="passed" {
                summary { "Checks that pass" }
                ul {
                    @for finding in passed {
                        li { (subject(finding)) (finding.check) ": " (finding.found) }
                    }
                }
            }
        }
    }
}

/// The node that a finding is about, if it is not the whole cluster.
fn subject(finding: &Finding) -> String {
    if finding.subject == "-" { String::new() } else { format!("{}: ", finding.subject) }
}

fn charts(cluster: &Cluster, own: u64, samples: &[ChartSample]) -> Markup {
    let of = |value: fn(&ChartSample) -> Option<f64>| samples.iter().map(value).collect::<Vec<_>>();
    let line = |name: &str, values| ChartLine { name: name.to_owned(), values };
    let others = cluster.members.iter().filter(|member| member.id != own);
    let phi = others.map(|member| {
        let of_member = |sample: &ChartSample| sample.phi.get(&member.id).copied();
        line(&member.name, samples.iter().map(of_member).collect())
    });
    let charts = [
        Chart {
            title: "Phi: how surprising the silence of a peer is",
            unit: "",
            limit: Some((8.0, "suspected")),
            lines: phi.collect(),
        },
        Chart {
            title: "Requests in a second",
            unit: "",
            limit: None,
            lines: vec![
                line("requests", of(|sample| Some(sample.requests))),
                line("writes", of(|sample| Some(sample.writes))),
            ],
        },
        Chart {
            title: "99 % of the requests are answered within",
            unit: " ms",
            limit: None,
            lines: vec![line("requests", of(|sample| sample.answered_ms))],
        },
        Chart {
            title: "99 % of the syncs take up to",
            unit: " ms",
            limit: Some((10.0, "slow")),
            lines: vec![line("syncs", of(|sample| sample.sync_ms))],
        },
    ];
    html! {
        section {
            h2 { "The last 15 minutes, as " (name(cluster, own)) " saw them" }
            div.charts { @for chart in charts { (chart) } }
        }
    }
}

fn name(cluster: &Cluster, id: u64) -> String {
    let names: BTreeMap<u64, &str> =
        cluster.members.iter().map(|member| (member.id, member.name.as_str())).collect();
    names.get(&id).map_or_else(|| format!("node {id}"), |name| (*name).to_owned())
}

fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_048_576 => format!("{} KiB", bytes / 1_024),
        1_048_576..10_737_418_240 => format!("{} MiB", bytes >> 20),
        _ => format!("{} GiB", bytes >> 30),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_are_shown_in_readable_units() {
        let told = [5, 119, 120, 7_199, 7_200, 172_800].map(|s| ago(s * 1_000 + 9, 9));
        assert_eq!(told, ["5 s", "119 s", "2 min", "119 min", "2 h", "2 days"]);
        assert_eq!([0, 2 << 20, 12 << 30].map(bytes), ["0 KiB", "2 MiB", "12 GiB"]);
    }

    #[test]
    fn without_a_response_the_page_names_the_endpoints_that_were_asked() {
        let told = Err("connection <refused>".to_owned());
        let asked = vec![EndpointProbe { endpoint: "http://a:1".to_owned(), observation: told }];
        let (examined, backup) = (ClusterProbe { probes: asked, now_ms: 0 }, Backup::default());
        let text =
            state(&examined, 1, &backup, None, None, &Reliability::default(), &[]).into_string();
        assert!(text.contains("http://a:1: connection &lt;refused&gt;"), "{text}");
    }
}
