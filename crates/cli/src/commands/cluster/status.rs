//! `mainstay status`: shows the members as the queried node sees them, and the progress of each.
//!
//! The first endpoint that responds provides the list of members. Each member is then queried for
//! its own revision and applied index, because only the node itself knows them. Its lag is the
//! number of entries that it has not applied yet, up to the highest commit index that any member
//! reports.

use std::{collections::BTreeMap, fmt::Write as _, io::Write as _, time::Duration};

use mainstay_client::{
    Autopilot, AutopilotAdvice, Client, ClientOptions, Cluster, Member, NodeState,
};
use mainstay_world::{Instant, spawn, timeout, wall_clock_ms};

use crate::{
    exit::Exit,
    output::{Output, format::legible, stdio::BufferedStdout, table::Table},
};

/// A certificate with fewer days left is mentioned.
const CERTIFICATE_DAYS_WARN: u64 = 30;

/// The timeout for one member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn run(client: &Client, output: Output) -> anyhow::Result<Exit> {
    // All requests share one deadline. Members that do not respond in time are shown without their
    // state.
    let deadline = Instant::now() + client.options().timeout;
    let left = || deadline.since(Instant::now()).min(MEMBER_TIMEOUT);
    let mut cluster = client.cluster().await?.value;
    cluster.members.sort_by(|one, other| one.name.cmp(&other.name));
    let states = states(client, &cluster.members, left()).await;
    let mut screen = BufferedStdout::new();
    match output {
        Output::Simple | Output::Table => {
            screen.write_all(headline(&cluster).as_bytes())?;
            screen.write_all(b"\n")?;
            screen.write_all(members_table(&cluster.members, &states).as_bytes())?;
            let problems = problems(&cluster.members, &states);
            screen.write_all(legible(problems.as_bytes()).as_bytes())?;
            // Without a leader there is no autopilot, and this part is omitted.
            if let Ok(Ok(autopilot)) = timeout(left(), client.autopilot(0)).await {
                screen.write_all(advice(&autopilot.value).as_bytes())?;
            }
        }
        Output::Json => screen.json(&json(&cluster, &states))?,
    }
    screen.finish()?;
    Ok(Exit::Done)
}

/// The states that the members report about themselves; members that do not respond in time are
/// missing.
async fn states(
    client: &Client,
    members: &[Member],
    timeout: Duration,
) -> BTreeMap<u64, NodeState> {
    let tasks: Vec<_> = members
        .iter()
        .filter_map(|member| {
            let endpoint = client.endpoint_of(member.client_urls.first()?)?;
            let options = ClientOptions { timeout, ..ClientOptions::new(vec![endpoint]) };
            let client = client.with_options(options);
            let id = member.id;
            Some(spawn(async move {
                let node = client.cluster().await.ok()?.value.node;
                // Another node may use that address now.
                (node.id == id).then_some((id, node))
            }))
        })
        .collect();
    let mut states = BTreeMap::new();
    for response in tasks {
        states.extend(response.await.ok().flatten());
    }
    states
}

fn headline(cluster: &Cluster) -> String {
    let leader = cluster.leader.map_or_else(
        || "none".to_owned(),
        |id| {
            let named = cluster.members.iter().find(|member| member.id == id);
            named.map_or_else(|| id.to_string(), |member| member.name.clone())
        },
    );
    let mut text = format!(
        "cluster {}  epoch {}  term {}  revision {}  leader {leader}\n",
        cluster.cluster_id, cluster.epoch, cluster.term, cluster.revision
    );
    let tolerated = cluster.failures_tolerated;
    let verdict = match tolerated {
        ..0 => ": writes cannot succeed until more members are back",
        0 => ": the next one stops writes",
        _ => "",
    };
    writeln!(text, "failures tolerated now: {}{verdict}", tolerated.max(0))
        .expect("a string takes all that is written");
    text
}

fn members_table(members: &[Member], states: &BTreeMap<u64, NodeState>) -> String {
    let head = ["NAME", "ID", "ROLE", "HEALTHY", "REVISION", "APPLIED", "LAG", "CLIENTS"];
    let mut table = Table::new(&head);
    for member in members {
        let state = states.get(&member.id);
        let column = |number: fn(&NodeState) -> u64| {
            state.map_or_else(|| "-".to_owned(), |state| number(state).to_string())
        };
        table.row([
            member.name.clone(),
            member.id.to_string(),
            member.role.clone(),
            if member.healthy { "yes" } else { "no" }.to_owned(),
            column(|state| state.revision),
            column(|state| state.applied_index),
            state.map_or_else(|| "-".to_owned(), |state| lag(state, states).to_string()),
            member.client_urls.iter().map(|url| bare(url)).collect::<Vec<_>>().join(","),
        ]);
    }
    table.render()
}

/// The number of committed entries that the node has not applied yet.
fn lag(state: &NodeState, states: &BTreeMap<u64, NodeState>) -> u64 {
    let committed = states.values().map(|state| state.committed_index).max().unwrap_or(0);
    committed.saturating_sub(state.applied_index)
}

/// One line for each member that does not respond, and for each reason why a member does not serve
/// or refuses writes.
fn problems(members: &[Member], states: &BTreeMap<u64, NodeState>) -> String {
    let mut text = String::new();
    for member in members {
        let Some(state) = states.get(&member.id) else {
            // The leader may not have noticed yet, and may still show it as healthy.
            writeln!(text, "{}: does not answer this command", member.name)
                .expect("a string takes all that is written");
            continue;
        };
        let read_only = state.read_only.as_ref().map(|reason| format!("refuses writes ({reason})"));
        let expiry = state.certificate_expires_at_ms.and_then(expiry);
        for trouble in state.trouble.iter().chain(&read_only).chain(&expiry) {
            writeln!(text, "{}: {trouble}", member.name)
                .expect("a string takes all that is written");
        }
    }
    text
}

/// What to say about a certificate that expires at this time; nothing if that is far away.
fn expiry(expires_at_ms: u64) -> Option<String> {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
    let left_ms = expires_at_ms.saturating_sub(wall_clock_ms());
    match left_ms / DAY_MS {
        _ if left_ms == 0 => Some("its certificate has expired".to_owned()),
        days if days < CERTIFICATE_DAYS_WARN => {
            Some(format!("its certificate expires in {days} days"))
        }
        _ => None,
    }
}

/// The planned actions of the autopilot, one line each.
fn advice(autopilot: &Autopilot) -> String {
    let mut text = String::new();
    for AutopilotAdvice { action, name, id, why, .. } in &autopilot.advice {
        let would = if autopilot.enabled { "" } else { "would " };
        writeln!(text, "autopilot: {would}{action} {name} (node {id}): {why}")
            .expect("a string takes all that is written");
    }
    text
}

/// The client URL, without the scheme if that is `http`.
fn bare(url: &str) -> &str {
    url.strip_prefix("http://").unwrap_or(url)
}

/// The response of `GET /v1/cluster`, extended by the state that each member reports about itself.
fn json(cluster: &Cluster, states: &BTreeMap<u64, NodeState>) -> serde_json::Value {
    let member = |member: &Member| {
        let state = states.get(&member.id);
        serde_json::json!({
            "id": member.id.to_string(),
            "name": member.name,
            "role": member.role,
            "voter": member.voter,
            "healthy": member.healthy,
            "revision": state.map(|state| state.revision.to_string()),
            "applied_index": state.map(|state| state.applied_index.to_string()),
            "lag": state.map(|state| lag(state, states).to_string()),
            "read_only": state.and_then(|state| state.read_only.clone()),
            "trouble": state.and_then(|state| state.trouble.clone()),
            "client_urls": member.client_urls,
            "peer_address": member.peer_address,
            "zone": member.zone,
        })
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
        let text = members_table(&cluster().members, &states);
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[1].contains("n1") && lines[1].contains("leader") && lines[1].contains(" 0 "));
        assert!(lines[2].contains("999990") && lines[2].contains(" 10 "));
        assert!(lines[3].contains(" no ") && lines[3].contains(" - "));
    }

    #[test]
    fn a_certificate_is_mentioned_when_it_should_be_renewed() {
        let in_days = |days: u64| expiry(wall_clock_ms() + days * 24 * 60 * 60 * 1_000 + 60_000);
        assert_eq!(in_days(31), None);
        assert_eq!(in_days(7).as_deref(), Some("its certificate expires in 7 days"));
        assert_eq!(expiry(1).as_deref(), Some("its certificate has expired"));
    }

    #[test]
    fn reported_problems_and_silent_members_are_listed_below_the_table() {
        let (id, mut node) = state(2, 7);
        node.read_only = Some("quota".to_owned());
        let states = BTreeMap::from([state(u64::MAX - 1, 7), (id, node)]);
        let text = problems(&cluster().members, &states);
        assert_eq!(text, "n2: refuses writes (quota)\nn3: does not answer this command\n");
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
    fn the_headline_says_how_many_failures_are_tolerated() {
        let mut cluster = cluster();
        let text = headline(&cluster);
        assert!(text.contains("leader n1") && text.contains("0: the next one stops writes"));
        (cluster.failures_tolerated, cluster.leader) = (-1, None);
        let text = headline(&cluster);
        assert!(text.contains("leader none") && text.contains("0: writes cannot succeed"));
        assert!(headline(&cluster).lines().all(|line| line.chars().count() <= 100));
        cluster.failures_tolerated = 1;
        assert!(headline(&cluster).contains("failures tolerated now: 1\n"));
    }
}
