//! `mainstay status`: shows the diagnosis, the members as the majority sees them, and the
//! progress of each.
//!
//! The leader provides the list of members, or else the node that hears most voters. Each member
//! reports its own revision and applied index, because only the node itself knows them. Its lag is
//! the number of entries that it has not applied yet, up to the highest commit index that any member
//! reports.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use mainstay_admin::tables;
use mainstay_client::{
    Autopilot, AutopilotAdvice, Client, Cluster, Endpoint, Member, NodeState,
    diagnosis::{MemberState, Site, State, text},
    doctor::{EndpointProbe, Examination, ExaminationScope},
};
use mainstay_world::{Instant, timeout};
use serde::Serialize;

use crate::{
    commands::{
        cluster::{diagnosis, member::member_json},
        node_timeout,
    },
    exit::Exit,
    output::{
        Output,
        format::{legible, legible_line},
        stdio,
        table::{Table, or_dash, yes_or_no},
    },
};

/// The timeout for one member on a fast network.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = "In a pipe, the output has all details, and ends with one line for each \
    condition: its severity,\nstate, description and advice. docs/reference/conditions.md lists the states.")]
pub(crate) struct StatusArguments {
    /// On a terminal, also show ids, revisions, round trips, disks, and what each member has verified
    #[arg(short, long, env = "MAINSTAY_VERBOSE")]
    verbose: bool,
}

pub(crate) async fn run(
    arguments: &StatusArguments,
    client: &Client,
    scope: &ExaminationScope,
    output: Output,
) -> anyhow::Result<Exit> {
    // Members that do not respond in time are shown without their state.
    let deadline = Instant::now() + client.options().timeout;
    let left = || deadline.since(Instant::now()).min(MEMBER_TIMEOUT);
    let (mut cluster, examination) = examine(client, scope, left).await?;
    cluster.members.sort_by(|one, other| one.name.cmp(&other.name));
    let (states, diagnosis) = (states(&examination, &cluster), &examination.diagnosis);
    let site = examination.deployment.sites.iter().find(|it| it.cluster_id == cluster.cluster_id);
    // The view of one node may still count a voter that has just stopped.
    if let Some(site) = site {
        cluster.failures_tolerated = cluster.failures_tolerated.min(site.failures_tolerated);
    }
    if output == Output::Json {
        let mut document = json(&cluster, &states);
        document["diagnosis"] = serde_json::json!(diagnosis.report());
        document["writes"] = diagnosis.writes.as_str().into();
        document["witness"] = serde_json::json!(examination.deployment.witness_voters());
        document["warnings"] = by_member(site.map(|site| &site.warnings));
        document["integrity"] = by_member(site.map(|site| &site.integrity));
        document["times"] = by_member(site.map(|site| &site.times));
        stdio::show_json(&document)?;
        return Ok(Exit::Done);
    }
    let mut notes = String::new();
    // Without a quorum, autopilot neither acts nor counts for how long a member is silent.
    if cluster.failures_tolerated >= 0
        && let Some(node) = endpoint_of(&examination, cluster.node.id)
        && let Ok(Ok(autopilot)) = timeout(left(), client.only(node).autopilot(0)).await
    {
        notes = advice(&autopilot.value);
    }
    let notes = legible(notes.as_bytes());
    if output.is_brief(arguments.verbose) {
        stdio::print(&brief(&examination, &notes))?;
        return Ok(Exit::Done);
    }
    let is_leader_stalled =
        diagnosis.main.state == State::NoQuorum && site.is_some_and(|site| site.leader.is_some());
    let weaker = weaker_site(&examination, client.options().endpoints.len(), &cluster);
    let (summary, members) = (summary(&cluster, is_leader_stalled, weaker), &cluster.members);
    let table = members_table(members, &states).show(output);
    let mut text = match output {
        Output::Table if members.is_empty() => diagnosis::text(diagnosis),
        Output::Table => {
            let (summary, silent) = (summary.trim_end(), site.and_then(silent).unwrap_or_default());
            let times = site.and_then(|site| times(site, cluster.node.id)).unwrap_or_default();
            format!("{}\n{summary}{silent}{times}\n\n{table}", diagnosis::text(diagnosis))
        }
        _ => summary + &table + &diagnosis::lines(diagnosis),
    };
    if let Some(site) = site.filter(|site| output == Output::Table && !site.integrity.is_empty()) {
        text = format!("{text}\n{}", verified_table(site, examination.deployment.now_ms).render());
    }
    if output == Output::Table && arguments.verbose {
        let observed =
            examination.probe.probes.iter().filter_map(|it| it.observation.as_ref().ok());
        let measured = Table::from(tables::measurements(observed.map(|it| &it.node)));
        text = format!("{text}\n{}", measured.render());
    }
    text.push_str(&notes);
    stdio::print(&text)?;
    Ok(Exit::Done)
}

/// The verdict, the notes on autopilot, and one table with the members of all sites and the witness.
fn brief(examination: &Examination, notes: &str) -> String {
    let (verdict, sites) =
        (diagnosis::text(&examination.diagnosis) + notes, &examination.deployment.sites);
    if sites.iter().all(|site| site.members.is_empty()) {
        return verdict;
    }
    let witness = examination.deployment.witness_voters();
    let first_column = usize::from(sites.len() == 1 && witness.is_empty());
    let mut table =
        Table::new(&["SITE", "NAME", "ROLE", "STATE", "LAG", "CLIENTS"][first_column..]);
    for site in sites {
        let name = if site.name.is_empty() { site.label() } else { site.name.clone() };
        for member in &site.members {
            let cells = [
                format!("{name} ({})", site.role.as_str()),
                member.name.clone(),
                member.role.as_str().to_owned(),
                member.state.as_str().to_owned(),
                or_dash(member.lag),
                addresses(&member.client_urls),
            ];
            table.row(cells.into_iter().skip(first_column));
        }
    }
    for voter in witness {
        let state = if voter.healthy { MemberState::Up } else { MemberState::Down };
        table.row(["witness", &voter.name, "voter", state.as_str(), "-", "-"].map(str::to_owned));
    }
    format!("{verdict}\n{}", table.render())
}

/// The endpoint at which a node has responded.
fn endpoint_of(examination: &Examination, id: u64) -> Option<Endpoint> {
    let mut probes = examination.probe.probes.iter();
    probes.find(|probe| probe.cluster().is_some_and(|it| it.node.id == id))?.endpoint.parse().ok()
}

/// The other site, if the caller has listed one of its nodes and it tolerates fewer failures than
/// `cluster`. A script that waits for the number must not go on while any listed node is down.
fn weaker_site<'a>(
    examination: &'a Examination,
    listed: usize,
    cluster: &Cluster,
) -> Option<&'a Site> {
    let probes = || examination.probe.probes.iter().take(listed);
    let is_listed = |site: &&Site| {
        probes().any(|probe| match probe.cluster() {
            Some(view) => view.cluster_id == site.cluster_id,
            None => site.members.iter().any(|member| member.has_url(&probe.endpoint)),
        })
    };
    let sites = examination.deployment.sites.iter().filter(is_listed);
    let weakest = sites.min_by_key(|site| site.failures_tolerated)?;
    (weakest.failures_tolerated < cluster.failures_tolerated).then_some(weakest)
}

/// The examination, and the cluster as its majority sees it.
async fn examine(
    client: &Client,
    scope: &ExaminationScope,
    time_left: impl Fn() -> Duration,
) -> anyhow::Result<(Cluster, Examination)> {
    let endpoints = &client.options().endpoints;
    let examination =
        diagnosis::examine_expecting(client, endpoints, scope, time_left(), Duration::ZERO).await;
    if let Some(cluster) = majority_view(&examination) {
        return Ok((cluster.clone(), examination));
    }
    // Waits for a node that is slow or starting, and otherwise fails as every other command does.
    let cluster = client.cluster().await?.value;
    let expected = node_timeout::fastest_response(client).await.unwrap_or_default();
    let examination =
        diagnosis::examine_expecting(client, endpoints, scope, time_left(), expected).await;
    Ok((majority_view(&examination).cloned().unwrap_or(cluster), examination))
}

/// The best informed view of the cluster of the first member that has responded.
fn majority_view(examination: &Examination) -> Option<&Cluster> {
    let views = || examination.probe.probes.iter().filter_map(EndpointProbe::cluster);
    let first = views().find(|view| !view.members.is_empty()).or_else(|| views().next())?;
    let site = examination.deployment.sites.iter().find(|it| it.cluster_id == first.cluster_id);
    let leader = site.and_then(|site| site.leader);
    // Of equal ones the last is taken.
    views().filter(|view| view.cluster_id == first.cluster_id).rev().max_by_key(|view| {
        (
            Some(view.node.id) == leader,
            leader.is_some() && view.leader == leader,
            view.failures_tolerated,
        )
    })
}

/// The lease and the round trips of the node whose view is shown, as a line.
fn times(site: &Site, of: u64) -> Option<String> {
    let (times, from) = (site.times.get(&of)?, legible_line(&site.member(of)?.name));
    let round_trip = |to: &mainstay_client::diagnosis::Member| {
        Some(format!("{:.1} ms to {}", times.round_trip_ms(to.id)?, legible_line(&to.name)))
    };
    let round_trips: Vec<String> = site.members.iter().filter_map(round_trip).collect();
    (!round_trips.is_empty()).then(|| {
        let (lease_ms, round_trips) = (times.lease_ms, round_trips.join(", "));
        format!("\nleader lease: {lease_ms:.0} ms; round trips from {from}: {round_trips}")
    })
}

/// Names the voters that are not counted because they did not respond, although their peers hear them.
fn silent(site: &Site) -> Option<String> {
    let silent = site.voters().filter(|voter| voter.state == MemberState::Unreachable);
    let names: Vec<_> = silent.map(|voter| legible_line(&voter.name)).collect();
    let list = text::list(names.iter().map(String::as_str));
    (!names.is_empty()).then(|| format!(", not counting {list}, which did not respond"))
}

/// The states that the members of `cluster` report about themselves.
fn states(examination: &Examination, cluster: &Cluster) -> BTreeMap<u64, NodeState> {
    let views = examination.probe.probes.iter().filter_map(EndpointProbe::cluster);
    let views = views.filter(|view| view.cluster_id == cluster.cluster_id);
    views.map(|view| (view.node.id, view.node.clone())).collect()
}

/// What each member has reported, as a JSON object by the members' ids.
fn by_member<T: Serialize>(reports: Option<&BTreeMap<u64, T>>) -> serde_json::Value {
    reports.map_or_else(|| serde_json::json!({}), |reports| serde_json::json!(reports))
}

/// The numbers of the cluster; nothing for a node that is in none. A leader without a quorum is named
/// only if it is stalled, that is, if the voters still follow it and its log does not reach them.
fn summary(cluster: &Cluster, is_leader_stalled: bool, weaker: Option<&Site>) -> String {
    if cluster.members.is_empty() {
        return String::new();
    }
    let still_leads = cluster.failures_tolerated >= 0 || is_leader_stalled;
    let leader = cluster.leader.filter(|_leader| still_leads).map_or_else(
        || "none".to_owned(),
        |id| {
            let named = cluster.members.iter().find(|member| member.id == id);
            named.map_or_else(|| id.to_string(), |member| legible_line(&member.name))
        },
    );
    let Cluster { cluster_id, epoch, term, revision, .. } = cluster;
    let tolerated = match weaker.map_or(cluster.failures_tolerated, |site| site.failures_tolerated)
    {
        ..0 => "0 (no quorum)".to_owned(),
        tolerated => tolerated.to_string(),
    };
    let place =
        weaker.map(|site| format!(" at {}", legible_line(&site.label()))).unwrap_or_default();
    format!(
        "cluster {cluster_id}  epoch {epoch}  term {term}  revision {revision}  leader {leader}\n\
         failures tolerated now: {tolerated}{place}\n"
    )
}

/// The URLs without `http://`, for one cell of a table.
fn addresses(urls: &[String]) -> String {
    urls.iter().map(|url| url.strip_prefix("http://").unwrap_or(url)).collect::<Vec<_>>().join(",")
}

fn members_table(members: &[Member], states: &BTreeMap<u64, NodeState>) -> Table {
    let state = |member: &Member| states.get(&member.id);
    Table::of(members)
        .column("NAME", |member| &member.name)
        .column("ID", |member| member.id)
        .column("ROLE", |member| &member.role)
        .column("HEALTHY", |member| yes_or_no(member.healthy))
        .column("REVISION", |member| or_dash(state(member).map(|state| state.revision)))
        .column("APPLIED", |member| or_dash(state(member).map(|state| state.applied_index)))
        .column("LAG", |member| or_dash(state(member).map(|state| lag(state, states))))
        .column("CLIENTS", |member| addresses(&member.client_urls))
        .table()
}

/// What each member has verified since its start.
fn verified_table(site: &Site, now_ms: u64) -> Table {
    let mut table = Table::new(&["VERIFIED", "HASH", "MEMORY", "SNAPSHOT", "LOG"]);
    for member in &site.members {
        let Some(report) = site.integrity.get(&member.id) else { continue };
        let [memory, snapshot, log] =
            text::SCRUBBED_PARTS.map(|part| text::verified(report, part, now_ms));
        table.row([member.name.clone(), text::confirmed(report), memory, snapshot, log]);
    }
    table
}

/// The number of committed entries that the node has not applied yet.
fn lag(state: &NodeState, states: &BTreeMap<u64, NodeState>) -> u64 {
    let committed = states.values().map(|state| state.committed_index).max().unwrap_or(0);
    committed.saturating_sub(state.applied_index)
}

/// The planned actions of the autopilot, one line each.
fn advice(autopilot: &Autopilot) -> String {
    let would = if autopilot.enabled { "" } else { "would " };
    let line = |AutopilotAdvice { action, name, id, why, .. }: &AutopilotAdvice| {
        format!("autopilot: {would}{action} {name} (node {id}): {why}\n")
    };
    autopilot.advice.iter().map(line).collect()
}

/// The response of `GET /v1/cluster`, extended by the state that each member reports about itself.
fn json(cluster: &Cluster, states: &BTreeMap<u64, NodeState>) -> serde_json::Value {
    let member = |member: &Member| {
        let state = states.get(&member.id);
        let mut json = member_json(member);
        json["revision"] = state.map(|state| state.revision.to_string()).into();
        json["applied_index"] = state.map(|state| state.applied_index.to_string()).into();
        json["lag"] = state.map(|state| lag(state, states).to_string()).into();
        json["read_only"] = state.and_then(|state| state.read_only.clone()).into();
        json["trouble"] = state.and_then(|state| state.trouble.clone()).into();
        json
    };
    serde_json::json!({
        "cluster_id": cluster.cluster_id.to_string(),
        "epoch": cluster.epoch.to_string(),
        "term": cluster.term.to_string(),
        "leader": cluster.leader.map(|id| id.to_string()),
        "revision": cluster.revision.to_string(),
        "failures_tolerated": cluster.failures_tolerated,
        "settings": cluster.settings,
        "members": cluster.members.iter().map(member).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Cluster {
        let member = |id: u64, name: &str, role: &str, healthy| Member {
            id,
            name: name.to_owned(),
            role: role.to_owned(),
            voter: true,
            peer_address: "127.0.0.1:2380".to_owned(),
            client_urls: vec!["http://127.0.0.1:2379".to_owned()],
            zone: String::new(),
            site: String::new(),
            version: String::new(),
            healthy,
        };
        Cluster {
            cluster_id: u64::MAX,
            epoch: 1,
            term: 2,
            leader: Some(u64::MAX - 1),
            revision: 1_000_000,
            failures_tolerated: 0,
            settings: BTreeMap::new(),
            members: vec![
                member(u64::MAX - 1, "n1", "leader", true),
                member(2, "n2", "follower", true),
                member(3, "n3", "follower", false),
            ],
            node: NodeState::default(),
        }
    }

    fn state(id: u64, applied_index: u64) -> (u64, NodeState) {
        let node = NodeState {
            id,
            revision: 1_000_000,
            committed_index: applied_index,
            applied_index,
            ..NodeState::default()
        };
        (id, node)
    }

    #[test]
    fn the_table_shows_lag_and_missing_members_and_fits_a_terminal() {
        let states = BTreeMap::from([state(u64::MAX - 1, 1_000_000), state(2, 999_990)]);
        let text = members_table(&cluster().members, &states).render();
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[1].contains("n1") && lines[1].contains("leader") && lines[1].contains(" 0 "));
        assert!(lines[2].contains("999990") && lines[2].contains(" 10 "));
        assert!(lines[3].contains(" no ") && lines[3].contains(" - "));
    }

    #[test]
    fn plain_lines_have_the_columns_of_the_table() {
        let text = members_table(&cluster().members[1..], &BTreeMap::from([state(2, 7)]))
            .show(Output::Simple);
        assert_eq!(
            text,
            "n2\t2\tfollower\tyes\t1000000\t7\t0\t127.0.0.1:2379\n\
             n3\t3\tfollower\tno\t-\t-\t-\t127.0.0.1:2379\n"
        );
    }

    #[test]
    fn planned_autopilot_actions_are_shown_and_are_hypothetical_if_it_is_off() {
        let advice_of = |enabled| Autopilot {
            enabled,
            leader: 1,
            leader_name: None,
            advice: vec![AutopilotAdvice {
                action: "promote".to_owned(),
                id: 4,
                name: "n4".to_owned(),
                replaces: None,
                why: "it keeps up".to_owned(),
            }],
            decisions: Vec::new(),
        };
        assert_eq!(advice(&advice_of(true)), "autopilot: promote n4 (node 4): it keeps up\n");
        assert_eq!(
            advice(&advice_of(false)),
            "autopilot: would promote n4 (node 4): it keeps up\n"
        );
    }

    #[test]
    fn the_summary_names_no_leader_without_a_quorum_and_nothing_without_a_cluster() {
        let mut cluster = cluster();
        assert!(summary(&cluster, false, None).ends_with("leader n1\nfailures tolerated now: 0\n"));
        cluster.failures_tolerated = -1;
        let text = summary(&cluster, false, None);
        assert!(text.ends_with("leader none\nfailures tolerated now: 0 (no quorum)\n"), "{text}");
        assert!(summary(&cluster, true, None).contains("leader n1\n"));
        cluster.members.clear();
        assert_eq!(summary(&cluster, false, None), "");
    }
}
