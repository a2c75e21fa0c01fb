//! The picture of a deployment: the nodes of each site by zone with their links, and the archive and
//! the witness between the sites. Everything keeps its place while roles change.

use mainstay_admin::Examined;
use mainstay_client::diagnosis::{
    Archive, Condition, Deployment, Member, MemberRole, MemberState, Severity, Site, SiteRole,
    State,
};
use maud::{Html, html};

use crate::{
    format::{age, counted, label, number, short},
    layout::Base,
    pages::members::{console_of, role_badge, state_severity, witness_state},
    widgets::{badge, icon},
};

const NODE: &str = "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.1M6 14h.1";
const LEADER: &str = "M3 6l3.7 3.5L10 4l3.3 5.5L17 6l-1.5 9.5h-11z";
const DOWN: &str = "M5 5l10 10M15 5L5 15";
const ARCHIVE: &str = "M2.5 4h15v4h-15zM4 8v8.5h12V8M8 11.5h4";
const WITNESS: &str = "M2 10c4-7.5 12-7.5 16 0-4 7.5-12 7.5-16 0zM10 12.2a2.2 2.2 0 1 0-.1 0z";

/// The picture as the node `own`, which is called `own_name`, draws it.
pub(super) fn picture(examined: &Examined, own: u64, own_name: &str, base: &Base) -> Html {
    let deployment = &examined.examination.deployment;
    let missing = missing_site(examined);
    let mut sites: Vec<&Site> = deployment.sites.iter().chain(&missing).collect();
    sites.sort_by_key(|site| (site.name.is_empty(), &site.name, site.cluster_id));
    let draw = |site: &Site| {
        let last = examined.last_other.as_ref().filter(|last| last.cluster_id == site.cluster_id);
        self::site(site, &last.filter(|_last| !site.responded()).unwrap_or(site).members, own)
    };
    let has_services = deployment.archive.is_some() || deployment.witness.is_some();
    html! {
        section.picture id="picture" aria-label="The deployment" {
            @match sites.first() {
                Some(site) => (draw(site)),
                None => (founders(deployment, own_name)),
            }
            @if has_services { (services(deployment, &sites, base)) }
            @for site in sites.iter().skip(1) { (draw(site)) }
        }
    }
}

/// The site that the diagnosis misses, once the model has no trace of it: the former primary no
/// longer reports after a failover.
fn missing_site(examined: &Examined) -> Option<Site> {
    let misses = |condition: &Condition| {
        matches!(condition.state, State::PrimaryLost | State::FailedOver | State::StandbyLost)
    };
    let is_missed = examined.examination.diagnosis.conditions().any(misses);
    (is_missed && examined.examination.deployment.sites.len() == 1).then(|| {
        let mut site = Site::default();
        site.is_lost = !examined.examination.deployment.has_rejected_login();
        if let Some(last) = &examined.last_other {
            (site.name, site.cluster_id) = (last.name.clone(), last.cluster_id);
        }
        site
    })
}

/// A site; one that does not respond is drawn with the members that it had `last`.
fn site(site: &Site, last: &[Member], own: u64) -> Html {
    let mut members: Vec<&Member> = last.iter().collect();
    members.sort_by_key(|member| (&member.zone, &member.name, member.replaces.is_some()));
    let title = match site.name.as_str() {
        "" if site.responded() => "Cluster".to_owned(),
        "" => "Other site".to_owned(),
        name => format!("Site {name}"),
    };
    let is_primary = site.role == SiteRole::Primary && !site.is_lost;
    html! {
        div.site.lost[site.is_lost].primary[is_primary] {
            header {
                h2 { (title) }
                (role_badge(site))
                span.quiet {
                    @if site.responded() { "revision " (site.revision) }
                    @else if let Some(ms) = site.report_age_ms { "last report " (age(ms)) " ago" }
                }
            }
            @if members.is_empty() {
                p.empty { "None of its nodes has reported to this node." }
            } @else {
                div.scroll { div {
                    div.nodes {
                        @for zone in members.chunk_by(|a, b| a.zone == b.zone) {
                            div.zone.named[!zone[0].zone.is_empty()] data-nodes=(zone.len()) {
                                @if !zone[0].zone.is_empty() { h3 { (zone[0].zone) } }
                                @for member in zone { (node(site, member, own)) }
                            }
                        }
                    }
                    (links(site, &members))
                } }
            }
        }
    }
}

fn node(site: &Site, member: &Member, own: u64) -> Html {
    if !site.responded() {
        let severity = if site.is_lost { Severity::Critical } else { Severity::Warning };
        return tile(severity, DOWN, html! { (member.name) }, "No response", "");
    }
    let role = label(member.role.as_str());
    let (state, detail) = match (member.state, member.silent_ms, member.lag) {
        (MemberState::Down, Some(ms), _) => ("Down".to_owned(), format!("for {}", age(ms))),
        (MemberState::Up, ..) if member.replaces.is_some() => (role, "replacement".to_owned()),
        (MemberState::Up, ..) if site.leader.is_none() => ("Up".to_owned(), "no leader".to_owned()),
        (MemberState::Up, ..) if member.role == MemberRole::Leader => {
            (role, format!("term {}", site.term))
        }
        (MemberState::Up, _, Some(0)) => (role, "in sync".to_owned()),
        (MemberState::Up, _, Some(lag)) => (role, format!("{} behind", number(lag))),
        (MemberState::Up, _, None) => (role, String::new()),
        (state, ..) => (label(state.as_str()), String::new()),
    };
    let path = match (member.state, member.role) {
        (MemberState::Down, _) => DOWN,
        (_, MemberRole::Leader) => LEADER,
        _ => NODE,
    };
    let name = match console_of(member).filter(|_url| member.id != own) {
        Some(url) => html! { a href=(url) data-console { (member.name) } },
        None => html! { (member.name) @if member.id == own { small.here { "this node" } } },
    };
    tile(state_severity(member), path, name, &state, &detail)
}

fn tile(severity: Severity, path: &str, name: Html, state: &str, detail: &str) -> Html {
    html! {
        div.node.(severity.as_str()).leads[path == LEADER] {
            span.disc { (icon(path)) }
            strong { (name) }
            span.state { (state) }
            span.quiet { (detail) }
        }
    }
}

/// An arc below the nodes for each link of the leader, and for each other one that is remarkable.
fn links(site: &Site, members: &[&Member]) -> Html {
    let pairs = (0..members.len()).flat_map(|a| (a + 1..members.len()).map(move |b| (a, b)));
    let arcs = pairs.filter_map(|(a, b)| {
        let ends = [members[a].id, members[b].id];
        let between =
            site.links.iter().filter(|it| ends.contains(&it.from) && ends.contains(&it.to));
        let is_up = between.clone().map(|link| link.is_up).min()?;
        let is_broken_alone = !is_up && members[a].responded && members[b].responded;
        let round_trip = between.filter_map(|link| link.round_trip_ms).reduce(f64::max);
        (site.leader.is_none_or(|leader| ends.contains(&leader)) || is_broken_alone)
            .then_some((a, b, is_up, round_trip))
    });
    let depth = |distance: usize| 16 + 30 * distance / members.len().saturating_sub(1).max(1);
    html! {
        svg.links viewBox={ "0 0 " (members.len() * 100) " 38" } preserveAspectRatio="none" {
            @for (a, b, is_up, round_trip) in arcs {
                @let (from, to, y) = (a * 100 + 50, b * 100 + 50, depth(b - a));
                path.broken[!is_up] d=(format!("M{from} 0C{from} {y} {to} {y} {to} 0")) {
                    title {
                        (members[a].name) " – " (members[b].name) ": "
                        @match (is_up, round_trip) {
                            (false, _) => "no heartbeats",
                            (true, Some(ms)) => { "round trip " (short(ms)) " ms" }
                            (true, None) => "up",
                        }
                    }
                }
            }
        }
    }
}

/// A cluster that does not exist yet.
fn founders(deployment: &Deployment, own_name: &str) -> Html {
    let missing = deployment.outsiders.first().map_or(&[][..], |own| &own.missing_founders);
    html! {
        div.site {
            header {
                h2 { "No cluster yet" }
                @if !missing.is_empty() {
                    (badge(Severity::Warning, counted(missing.len() as u64, "founder") + " missing"))
                }
            }
            div.scroll { div.nodes.unlinked {
                (tile(Severity::Notice, NODE, html! { (own_name) }, "Waiting", "this node"))
                @for founder in missing {
                    @let name = html! { (founder.name) };
                    (tile(Severity::Warning, DOWN, name, "Missing", &founder.peer_address))
                }
            } }
        }
    }
}

/// The archive and the witness, each with a line to every site.
fn services(deployment: &Deployment, sites: &[&Site], base: &Base) -> Html {
    let row = |service: Html, works: bool, line: &dyn Fn(&Site) -> (Flow, String)| {
        let draw = |at: usize| {
            let Some(site) = sites.get(at) else { return Html::default() };
            let (flow, text) = line(site);
            let direction = match (flow, at) {
                _ if site.is_lost || !works => "broken",
                (Flow::FromSite, 0) | (Flow::ToSite, 1) => "forward",
                (Flow::FromSite | Flow::ToSite, _) => "backward",
                (Flow::None, _) => "idle",
            };
            html! { div.wire.(direction) { span { @if direction != "broken" { (text) } } } }
        };
        html! { div.route { (draw(0)) (service) (draw(1)) } }
    };
    let service = |name: &str, path, error: &Option<String>, detail: String, working| {
        let severity = if error.is_some() { Severity::Critical } else { working };
        let name = html! { a href=(base.to("recovery")) title=[error] { (name) } };
        let state = if error.is_some() { "Failing" } else { &detail };
        html! {
            div.node.service.(severity.as_str()) {
                span.disc { (icon(path)) } strong { (name) } span.state { (state) }
            }
        }
    };
    html! {
        div.services {
            @if let Some(archive) = &deployment.archive {
                @let severity = if archive.failed_check.is_some() { Severity::Warning } else { Severity::Ok };
                @let service = service("Archive", ARCHIVE, &archive.error, archived(archive), severity);
                (row(service, archive.error.is_none(), &archive_line))
            }
            @if let Some(witness) = &deployment.witness {
                @let (severity, state) = witness_state(witness);
                @let service = service("Witness", WITNESS, &witness.error, state, severity);
                (row(service, witness.error.is_none(), &witness_line))
            }
        }
    }
}

/// What passes between a site and the archive or the witness.
enum Flow {
    FromSite,
    ToSite,
    None,
}

fn archived(archive: &Archive) -> String {
    match (&archive.status.newest, archive.status.lag_ms) {
        _ if archive.failed_check.is_some() => "Failed its check".to_owned(),
        (None, _) if archive.status.audit_age_ms.is_none() => "Not checked".to_owned(),
        (None, _) if !archive.status.earlier.is_empty() => "Needs a base".to_owned(),
        (None, _) => "Empty".to_owned(),
        (_, lag_ms) if lag_ms >= 2_000.0 => format!("{:.0} s behind", lag_ms / 1_000.0),
        // Only the node that writes the archive knows whether anything is missing.
        _ if !archive.status.archives => "Readable".to_owned(),
        _ => "Up to date".to_owned(),
    }
}

fn archive_line(site: &Site) -> (Flow, String) {
    let lag_ms = site.status.as_ref().and_then(|status| status.lag_ms);
    match site.role {
        _ if site.responded() && site.leader.is_none() => (Flow::None, String::new()),
        SiteRole::Single | SiteRole::Primary => (Flow::FromSite, "writes".to_owned()),
        SiteRole::Standby | SiteRole::Filling | SiteRole::TakingOver => {
            let lag = |ms| format!("lag {}", age(ms));
            (Flow::ToSite, lag_ms.map_or("follows".to_owned(), lag))
        }
        _ => (Flow::None, String::new()),
    }
}

fn witness_line(site: &Site) -> (Flow, String) {
    match site.status.as_ref().and_then(|status| status.permit_ms) {
        Some(0) => (Flow::None, "no permit".to_owned()),
        Some(_) => (Flow::ToSite, "permit".to_owned()),
        None => (Flow::None, String::new()),
    }
}
