//! The page of the members: their state and measurements, the links between them, every check of the
//! doctor, and the budgets and circuit breakers of this node.

use std::sync::Arc;

use axum::Extension;
use mainstay_admin::{Examined, tables};
use mainstay_api::Reliability;
use mainstay_client::{
    diagnosis::{Member, MemberState, Severity, Site, SiteRole, Witness, text},
    doctor::{Finding, Verdict},
};
use mainstay_http::{Context, ErrorResponse};
use maud::{Html, html};

use crate::{
    Console,
    format::{age, counted, duration, label, number, short},
    layout::Page,
    widgets::{badge, card, empty, heading, or_dash, report_table, table},
};

const REFRESH_MS: u32 = 2_000;

/// `GET /console/members`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
) -> Result<Page, ErrorResponse> {
    let examined = console.node.examiner.examine(&console.authorize(&context).await?).await;
    let (sites, report) =
        (&examined.examination.deployment.sites, console.node.reliability.report());
    let content = html! {
        (heading("Members", "Each node is asked directly, because only it knows its disk and its links."))
        @if sites.is_empty() { div.card { (empty("This node is in no cluster yet.")) } }
        @for site in sites { (self::site(site, &examined)) }
        @if !sites.is_empty() {
            @let measured = tables::measurements(examined.observations().map(|it| &it.node));
            (card("measurements", "Stores and disks", "", report_table(&measured)))
        }
        @if let Some(site) = examined.own_site().filter(|site| !site.integrity.is_empty()) {
            (integrity(site, examined.examination.deployment.now_ms))
        }
        div.columns {
            @if let Some(site) = examined.own_site().filter(|site| site.members.len() > 1) {
                (card("links", "Links", "round trip from row to column", links(site)))
            }
            (card("reliability", format!("Budgets of {}", report.node), "", budgets(&report)))
        }
        @if !report.breakers.is_empty() {
            @let breakers = tables::breakers(report.breakers.iter().map(|it| (&report.node, it)));
            (card("breakers", "Dependencies", "and their circuit breakers", report_table(&breakers)))
        }
        (checks(&examined.examination.findings))
    };
    Ok(Page::new("members", "Members", content).refreshed(REFRESH_MS))
}

/// The colour of a member.
pub(super) fn state_severity(member: &Member) -> Severity {
    match member.state {
        MemberState::Up if member.trouble.is_none() && !fails_own_check(member) => Severity::Ok,
        MemberState::Reserved => Severity::Notice,
        MemberState::Down => Severity::Critical,
        _ => Severity::Warning,
    }
}

/// Whether a check fails that is about this node alone, and not about its cluster.
fn fails_own_check(member: &Member) -> bool {
    use mainstay_diagnosis::FactKind::{
        DiskNearlyFull, FileDamaged, Memory, StoreDamaged, TaskFailed,
    };
    let own = [StoreDamaged, FileDamaged, DiskNearlyFull, Memory, TaskFailed];
    own.into_iter().any(|kind| member.fact(kind).is_some())
}

/// How many voters of a witness that the sites can use are up.
pub(super) fn witness_state(witness: &Witness) -> (Severity, String) {
    let (up, voters) = (witness.working_voters().count(), witness.voters.len());
    match voters {
        0 => (Severity::Notice, "Nodes not checked".to_owned()),
        _ if up < voters => (Severity::Warning, format!("{up} of {voters} up")),
        _ => (Severity::Ok, format!("{up} of {voters} up")),
    }
}

/// The part of a site in its pair, and whether it serves.
pub(super) fn role_badge(site: &Site) -> Html {
    let role = label(site.role.as_str());
    html! {
        @match site.role {
            _ if site.is_lost => (badge(Severity::Critical, "Lost")),
            SiteRole::Single => {}
            SiteRole::Primary => span.badge.strong { (role) },
            SiteRole::Standby => (badge(None, role)),
            SiteRole::Fenced => (badge(Severity::Critical, role)),
            _ => (badge(Severity::Notice, role)),
        }
        @if site.responded() && site.leader.is_none() { (badge(Severity::Critical, "No quorum")) }
        @else if site.read_only.is_some() && matches!(site.role, SiteRole::Single | SiteRole::Primary) {
            (badge(Severity::Notice, "Read-only"))
        }
    }
}

/// The address of a member's own console, if it responds.
pub(super) fn console_of(member: &Member) -> Option<String> {
    // Addresses come from the members, and only these schemes open a page.
    let is_page = |url: &&String| url.starts_with("http://") || url.starts_with("https://");
    let url = member.client_urls.iter().find(is_page).filter(|_url| member.responded)?;
    Some(format!("{}/", url.trim_end_matches('/')))
}

fn site(site: &Site, examined: &Examined) -> Html {
    let rows = site.members.iter().map(|member| {
        let node = examined.observations().map(|it| &it.node).find(|node| node.id == member.id);
        let silence = member.silent_ms.map(|ms| format!("silent for {}", age(ms)));
        let why = member.trouble.as_ref().or(silence.as_ref()).or(member.error.as_ref());
        [
            html! {
                a href=[console_of(member)] data-console[member.responded] { (member.name) }
                small { (member.id) }
            },
            html! {
                (badge(state_severity(member), label(member.state.as_str())))
                @if let Some(why) = why { small { (why) } }
            },
            html! {
                (label(member.role.as_str()))
                @if !member.zone.is_empty() { small { "zone " (member.zone) } }
            },
            html! {
                (or_dash(member.client_urls.first()))
                small { "peers " (member.peer_address) }
            },
            or_dash(member.lag.map(number)),
            or_dash(node.map(|it| &it.version)),
        ]
    });
    let columns = ["Node", "State", "Role", "Address", "Behind", "Version"];
    let content = match site.responded() {
        true => table(columns, rows),
        false => empty("None of its nodes answers this node."),
    };
    let title = html! { (label(&site.label())) (role_badge(site)) };
    let remark = html! { @if site.responded() { "term " (site.term) ", epoch " (site.epoch) }
    @if let Some(times) = site.leader.and_then(|leader| site.times.get(&leader)) {
        ", leader lease " (short(times.lease_ms)) " ms"
    } };
    card(&format!("members-{}", site.cluster_id), title, remark, content)
}

fn integrity(site: &Site, now_ms: u64) -> Html {
    let rows = site.members.iter().filter_map(|member| {
        let report = site.integrity.get(&member.id)?;
        let [memory, snapshot, log] =
            text::SCRUBBED_PARTS.map(|part| html! { (text::verified(report, part, now_ms)) });
        let damage = html! {
            @if report.damage.is_empty() { "None found" }
            @for damage in &report.damage {
                @let severity = if damage.stops_serving { Severity::Critical } else { Severity::Warning };
                (badge(severity, label(&damage.kind))) small { (damage.detail) }
            }
        };
        let (name, confirmed) = (html! { (member.name) }, html! { (text::confirmed(report)) });
        Some([name, confirmed, memory, snapshot, log, damage])
    });
    let columns = ["Node", "Hash confirmed", "Memory", "Snapshot", "Log", "Damage"];
    card("integrity", "Integrity", "last verified since the node's start", table(columns, rows))
}

fn links(site: &Site) -> Html {
    html! {
        div.scroll { table.matrix {
            thead { tr { td {} @for to in &site.members { th scope="col" { (to.name) } } } }
            tbody { @for from in &site.members { tr {
                th scope="row" { (from.name) }
                @for to in &site.members { td {
                    @match site.links.iter().find(|it| (it.from, it.to) == (from.id, to.id)) {
                        Some(link) if !link.is_up => (badge(Severity::Critical, "Silent")),
                        link => (or_dash(link.and_then(|it| it.round_trip_ms).map(|ms| short(ms) + " ms"))),
                    }
                } }
            } } }
        } }
    }
}

fn budgets(report: &Reliability) -> Html {
    let row = |name: String, objective: String, now: String, is_missed: bool| {
        let now = if is_missed {
            badge(Severity::Warning, now)
        } else {
            html! { (now) }
        };
        [html! { (name) }, html! { (objective) }, now]
    };
    let errors = report.error_budgets.iter().map(|budget| {
        let left =
            format!("{:.0} % of the error budget is left", budget.remaining_percent.max(0.0));
        let objective = format!("{} %", budget.objective_percent);
        row(label(&budget.name), objective, left, budget.alert.is_some())
    });
    let latencies = report.latency_budgets.iter().map(|budget| {
        let now = match (budget.samples, &budget.slowest_stage) {
            (0, _) => "no samples".to_owned(),
            (_, None) => format!("p99 {} ms", short(budget.p99_ms)),
            (_, Some(stage)) => format!("p99 {} ms, mostly {stage}", short(budget.p99_ms)),
        };
        let is_missed = budget.p99_ms > budget.budget_ms as f64;
        row(label(&budget.name) + " time", duration(budget.budget_ms), now, is_missed)
    });
    table(["Budget", "Objective", "Now"], errors.chain(latencies))
}

fn checks(findings: &[Finding]) -> Html {
    let row = |finding: &Finding| {
        let result = match finding.verdict {
            Verdict::Ok => badge(Severity::Ok, "Passed"),
            Verdict::Warn => badge(Severity::Warning, "Warning"),
            Verdict::Fail => badge(Severity::Critical, "Failed"),
        };
        let node = Some(&finding.subject).filter(|subject| *subject != "-");
        let found = html! { (finding.found) small { (finding.remedy) } };
        [html! { (label(finding.check)) }, or_dash(node), result, found]
    };
    let list = |findings: Vec<&Finding>| {
        table(["Check", "Of", "Result", "Found"], findings.into_iter().map(row))
    };
    let (passed, problems): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| finding.verdict == Verdict::Ok);
    let content = html! {
        div { @if !problems.is_empty() { (list(problems)) } }
        details { summary { (counted(passed.len() as u64, "check")) " passed" } (list(passed)) }
    };
    card("checks", "Checks", html! { "as " code { "mainstay doctor" } " makes them" }, content)
}
