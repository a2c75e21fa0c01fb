//! The page with the state of the cluster: how many failures it tolerates, who leads and why, how
//! every member is, and what the doctor found.

use std::{cmp::Reverse, collections::BTreeMap};

use mainstay_api::{Backup, Drill, Reliability, SiteStatus};
use mainstay_client::{
    Cluster, Election, Member,
    doctor::{Asked, Examined, Finding, Told, Verdict},
};

use super::{
    archive::archive,
    chart::{Chart, Line, short},
    html::Html,
    reliability::reliability,
    runbook,
    samples::Sample,
};
use crate::stamp::date;

/// The markup before and after the state.
pub(super) const BEGIN: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<link rel="icon" href="/console/icon.svg">
<link rel="stylesheet" href="/console/console.css">
<script type="module" src="/console/overview.js"></script>
<title>Mainstay</title>
<body>
<header><a href="/" aria-current="page">Mainstay</a>
<nav><a href="/console/keys">Keys</a><a href="/console/admin">Administration</a><a href="/console/README.md">Runbook</a><a href="/metrics">Metrics</a></nav>
<p id="connection" role="status"></p></header>
<noscript><p>This is how it was when the page was loaded. Load it again for news.</p></noscript>
<main id="state">
"#;
pub(super) const END: &str = "</main>\n</body>\n";

/// The number of changes of leader that are shown.
const ELECTIONS: usize = 8;

/// Renders the answers of all members, and what this node, `own`, knows by itself.
pub(super) fn state(
    examined: &Examined,
    own: u64,
    backup: &Backup,
    site: Option<&SiteStatus>,
    drill: Option<&Drill>,
    report: &Reliability,
    samples: &[Sample],
) -> Html {
    let mut html = Html::new();
    let told = examined.asked.iter().filter_map(|asked| asked.told.as_ref().ok());
    let told: Vec<&Told> = told.collect();
    let best = told.iter().max_by_key(|told| (told.cluster.leader.is_some(), told.cluster.term));
    let Some(best) = best else {
        html.raw("<section class=\"fail\"><h1>No node answers</h1>");
        for asked in &examined.asked {
            html.raw("<p>").text(&asked.endpoint).raw(": ");
            html.text(asked.told.as_ref().err().map_or("", String::as_str)).raw("</p>");
        }
        html.raw("</section>\n");
        return html;
    };
    let cluster = &best.cluster;
    verdict(&mut html, cluster, &told);
    leader(&mut html, cluster, &told, examined.now_ms);
    members(&mut html, cluster, examined, own);
    findings(&mut html, &examined.findings());
    archive(&mut html, backup, drill, examined.now_ms);
    if let Some(status) = site {
        super::site::site(&mut html, status, examined.now_ms);
    }
    reliability(&mut html, report, examined.now_ms);
    charts(&mut html, cluster, own, samples);
    html
}

/// How many failures are tolerated, and whether writes are accepted.
fn verdict(html: &mut Html, cluster: &Cluster, told: &[&Told]) {
    let voters = cluster.members.iter().filter(|member| member.voter);
    let (all, heard) =
        voters.fold((0, 0), |(all, heard), voter| (all + 1, heard + i32::from(voter.healthy)));
    let refuses = |told: &&&Told| told.cluster.node.read_only.is_some();
    let (leads, others): (Vec<_>, Vec<_>) =
        told.iter().filter(refuses).partition(|told| Some(told.node.id) == cluster.leader);
    let reason = |told: &Told| told.cluster.node.read_only.clone().unwrap_or_default();
    let (class, title) = match (cluster.leader, cluster.failures_tolerated) {
        (None, _) | (_, ..0) => ("fail", "Writes fail: there is no quorum".to_owned()),
        _ if !leads.is_empty() => ("fail", format!("Writes are refused: {}", reason(leads[0]))),
        (Some(_), 0) => ("warn", "The next failure stops writes".to_owned()),
        (Some(_), 1) => ("ok", "One more node may fail".to_owned()),
        (Some(_), more) => ("ok", format!("{more} more nodes may fail")),
    };
    html.raw("<section id=\"verdict\" class=\"").text(class).raw("\"><h1>").text(title);
    html.raw("</h1><p>").text(heard).raw(" of ").text(all).raw(" voters answer each other.");
    for told in others {
        html.raw(" <strong>").text(name(cluster, told.node.id)).raw(" refuses writes: ");
        html.text(reason(told)).raw(".</strong>");
    }
    html.raw("</p></section>\n");
}

/// Who leads, since when and why, and the changes before.
fn leader(html: &mut Html, cluster: &Cluster, told: &[&Told], now_ms: u64) {
    let detectors = told.iter().filter_map(|told| told.detector.as_ref());
    let newest = |elections: &&Vec<Election>| elections.first().map_or(0, |newest| newest.term);
    let elections = detectors.map(|detector| &detector.elections).max_by_key(newest);
    let elections = elections.map_or(&[][..], Vec::as_slice);
    html.raw("<section id=\"leader\"><h2>");
    match cluster.leader {
        Some(id) => html.text(name(cluster, id)).raw(" leads</h2>"),
        None => html.raw("Nobody leads</h2>"),
    };
    if let Some(newest) = elections.first().filter(|newest| Some(newest.leader) == cluster.leader) {
        html.raw("<p>For ").text(ago(now_ms, newest.at_ms)).raw(", in term ").text(newest.term);
        html.raw(". Why: ").text(&newest.why).raw(".</p>");
    }
    html.raw("<details id=\"elections\"><summary>Changes of leader</summary><ol>");
    for election in elections.iter().take(ELECTIONS) {
        let leader = election.leader_name.clone().unwrap_or_else(|| election.leader.to_string());
        html.raw("<li><time>").text(date(election.at_ms).to_str().unwrap_or_default());
        html.raw("</time> ").text(leader).raw(", term ").text(election.term).raw(": ");
        html.text(&election.why).raw("</li>");
    }
    html.raw("</ol></details></section>\n");
}

fn members(html: &mut Html, cluster: &Cluster, examined: &Examined, own: u64) {
    html.raw(
        "<section><h2>Members</h2><div class=\"wide\" tabindex=\"0\"><table id=\"members\"><thead><tr>\
         <th>Node</th><th>Role</th><th>Behind</th><th>Slowest syncs</th><th>Free disk</th>\
         <th>Store</th><th>Version</th></tr></thead><tbody>\n",
    );
    let answers = examined.asked.iter().filter_map(Asked::cluster);
    let committed = answers.map(|cluster| cluster.node.committed_index).max().unwrap_or(0);
    let mut members: Vec<&Member> = cluster.members.iter().collect();
    members.sort_by_key(|member| &member.name);
    for member in members {
        let asked = examined.asked.iter().find(|asked| is_of(asked, member));
        match asked.map(|asked| &asked.told) {
            Some(Ok(told)) => {
                html.raw("<tr><th>");
                link(html, member, own);
                html.raw("</th><td>").text(role(cluster, member)).raw("</td><td>");
                let behind = committed.saturating_sub(told.cluster.node.applied_index);
                html.text(behind).raw(" entries</td><td>");
                match told.node.disk.sync_p99_ms {
                    Some(ms) => html.text(short(ms)).raw(" ms"),
                    None => html.raw("–"),
                };
                html.raw("</td><td>").text(told.node.disk.free_bytes.map_or("–".into(), bytes));
                html.raw("</td><td>").text(bytes(told.node.store.bytes)).raw(" of ");
                html.text(bytes(told.node.store.quota_bytes)).raw("</td><td>");
                html.text(&told.node.version).raw("</td></tr>\n");
            }
            silent => {
                let why = match silent {
                    Some(Err(why)) => why.as_str(),
                    _ => "it gives no address that can be asked",
                };
                html.raw("<tr class=\"fail\"><th>").text(&member.name).raw("</th><td>");
                html.text(role(cluster, member)).raw("</td><td colspan=\"5\">does not answer: ");
                html.text(why).raw("</td></tr>\n");
            }
        }
    }
    html.raw("</tbody></table></div></section>\n");
}

fn is_of(asked: &Asked, member: &Member) -> bool {
    match &asked.told {
        Ok(told) => told.node.id == member.id,
        Err(_) => member.client_urls.contains(&asked.endpoint),
    }
}

/// The name of a member, as a link to its own console.
fn link(html: &mut Html, member: &Member, own: u64) {
    // Addresses come from the members, and only these schemes open a page.
    let is_page = |url: &&String| url.starts_with("http://") || url.starts_with("https://");
    match member.client_urls.iter().find(is_page).filter(|_url| member.id != own) {
        Some(url) => html.raw("<a href=\"").text(url).raw("/\">").text(&member.name).raw("</a>"),
        None => html.text(&member.name).raw(" <small>this node</small>"),
    };
}

fn role(cluster: &Cluster, member: &Member) -> &'static str {
    match (cluster.leader == Some(member.id), member.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    }
}

/// Problems with what to do about them; the checks that passed are folded away.
fn findings(html: &mut Html, findings: &[Finding]) {
    let (passed, mut problems): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| finding.verdict == Verdict::Ok);
    problems.sort_by_key(|finding| Reverse(finding.verdict));
    html.raw("<section id=\"findings\"><h2>");
    match problems.len() {
        0 => html.raw("All checks pass"),
        1 => html.raw("One finding"),
        more => html.text(more).raw(" findings"),
    };
    html.raw("</h2><ul>");
    for finding in problems {
        html.raw("<li class=\"").text(finding.verdict.as_str()).raw("\"><strong>");
        html.text(subject(finding)).raw(finding.check).raw(":</strong> ");
        html.text(&finding.found).raw("<br>");
        runbook::remedy(html, &finding.remedy);
        html.raw("</li>");
    }
    html.raw("</ul><details id=\"passed\"><summary>Checks that pass</summary><ul>");
    for finding in passed {
        html.raw("<li>").text(subject(finding)).raw(finding.check).raw(": ");
        html.text(&finding.found).raw("</li>");
    }
    html.raw("</ul></details></section>\n");
}

/// The node that a finding is about, if it is not the whole cluster.
fn subject(finding: &Finding) -> String {
    if finding.subject == "-" { String::new() } else { format!("{}: ", finding.subject) }
}

fn charts(html: &mut Html, cluster: &Cluster, own: u64, samples: &[Sample]) {
    let of = |value: fn(&Sample) -> Option<f64>| samples.iter().map(value).collect::<Vec<_>>();
    let line = |name: &str, values| Line { name: name.to_owned(), values };
    let others = cluster.members.iter().filter(|member| member.id != own);
    let phi = others.map(|member| {
        let of_member = |sample: &Sample| sample.phi.get(&member.id).copied();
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
    html.raw("<section><h2>The last 15 minutes, as ").text(name(cluster, own));
    html.raw(" saw them</h2><div class=\"charts\">\n");
    for chart in charts {
        chart.draw(html);
    }
    html.raw("</div></section>\n");
}

fn name(cluster: &Cluster, id: u64) -> String {
    let names: BTreeMap<u64, &str> =
        cluster.members.iter().map(|member| (member.id, member.name.as_str())).collect();
    names.get(&id).map_or_else(|| format!("node {id}"), |name| (*name).to_owned())
}

/// The time since `at_ms`, in the unit that people would use.
pub(super) fn ago(now_ms: u64, at_ms: u64) -> String {
    match now_ms.saturating_sub(at_ms) / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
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
    fn without_an_answer_the_page_names_the_endpoints_that_were_asked() {
        let told = Err("connection <refused>".to_owned());
        let asked = vec![Asked { endpoint: "http://a:1".to_owned(), told }];
        let (examined, backup) = (Examined { asked, now_ms: 0 }, Backup::default());
        let html = state(&examined, 1, &backup, None, None, &Reliability::default(), &[]).finish();
        let text = String::from_utf8(html.to_vec()).expect("is text");
        assert!(text.contains("http://a:1: connection &lt;refused&gt;"), "{text}");
    }
}
