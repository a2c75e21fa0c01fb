//! The tables of the terminal and the console. Most columns are declared with the fields of the report.
//!
//! Scripts read the rows that commands print, so a new column goes to the end.

use std::cmp::Reverse;

use bytesize::ByteSize;
use mainstay_api::{
    BreakerState, CircuitBreaker, ClientUsage, Drill, LatencyBudget, ListedBase, MemberResults,
    NodeReport, Protection, Refusals, Reliability, Repairs, ReportPart, RoleUsage, Scrubbed,
    SiteHistoryEvent, SiteStatus, SpaceKind, SpaceUsage,
    Unit::{Bytes, Count, Milliseconds, Plain},
    Usage, VerifiedPart,
};
use mainstay_diagnosis::Severity;

use crate::table::{Rows, Table};

/// What each node measures of its store and its disk.
pub fn measurements<'a>(nodes: impl IntoIterator<Item = &'a NodeReport>) -> Table {
    let mut nodes: Vec<_> = nodes.into_iter().collect();
    nodes.sort_by_key(|node| (&node.name, node.id));
    nodes.dedup_by_key(|node| node.id);
    let rows = Rows::of(nodes).column("Node", Plain, |node| node.name.clone());
    rows.declared(|node| &node.store).declared(|node| &node.disk).finish()
}

/// What the repair of each member is doing.
#[must_use]
pub fn repairs(members: &MemberResults<Repairs>) -> Table {
    of_nodes(members.nodes.iter()).finish()
}

/// The steps of repairs on all members, the newest first.
#[must_use]
pub fn repair_events(members: &MemberResults<Repairs>) -> Table {
    let mut events = each(members, |repairs| &repairs.events);
    events.sort_by_key(|(_node, event)| Reverse(event.at_ms));
    of_nodes(events).second_first().finish()
}

/// The requests that the members have refused, the newest first.
#[must_use]
pub fn refusals(members: &MemberResults<Refusals>) -> Table {
    let mut members = members.clone();
    for refusal in members.nodes.values_mut().flat_map(|found| &mut found.refusals) {
        if !refusal.address.is_empty() {
            refusal.why += &format!(" (client {})", refusal.address);
        }
    }
    let mut refusals = each(&members, |found| &found.refusals);
    refusals.sort_by_key(|(_node, refusal)| Reverse(refusal.at_ms));
    of_nodes(refusals).second_first().finish()
}

/// The space of the store by prefix.
#[must_use]
pub fn space(usage: &Usage) -> Table {
    let name = |row: &&SpaceUsage| match row.kind {
        SpaceKind::Prefix => legible(&row.prefix),
        SpaceKind::OtherKeys => "(other keys)".to_owned(),
        SpaceKind::Leases => "(leases)".to_owned(),
        SpaceKind::Retries => "(idempotency keys)".to_owned(),
        SpaceKind::Users => "(users and roles)".to_owned(),
    };
    Rows::of(&usage.space)
        .column("Prefix", Plain, name)
        .column("Keys", Count, |row| row.count)
        .column("Now", Bytes, |row| row.live_bytes)
        .column("History", Bytes, |row| row.history_bytes)
        .column("Writes/s", Count, |row| row.writes_per_second)
        .column("Last writer", Plain, |row| row.last_writer.clone())
        .unknown_if(&["History", "Writes/s"], |row| {
            !matches!(row.kind, SpaceKind::Prefix | SpaceKind::OtherKeys)
        })
        .finish()
}

/// The load of each client.
#[must_use]
pub fn clients(usage: &Usage) -> Table {
    let address = |client: &&ClientUsage| match &client.addresses[..] {
        [] => String::new(),
        [only] => only.clone(),
        [first, others @ ..] => format!("{first} +{}", others.len()),
    };
    Rows::of(&usage.clients)
        .column("User", Plain, |client| client.user.clone())
        .column("Address", Plain, address)
        .column("Writes/s", Count, |client| client.writes_per_second)
        .column("Reads/s", Count, |client| client.reads_per_second)
        .column("In/s", Bytes, |client| client.received_bytes_per_second)
        .column("Out/s", Bytes, |client| client.sent_bytes_per_second)
        .column("Conns", Count, |client| client.connections)
        .column("Watches", Count, |client| client.watches)
        .column("Leases", Count, |client| client.leases)
        .column("Refused/s", Count, |client| client.refusals_per_second)
        .column("Mostly", Plain, |client| legible(&client.prefix))
        .finish()
}

/// The limits of roles.
#[must_use]
pub fn role_limits(limits: &[RoleUsage]) -> Table {
    Rows::of(limits)
        .column("Role", Plain, |it| it.role.clone())
        .column("Limit", Plain, |it| limit_text(it))
        .finish()
}

/// One limit of a role in words, such as `space 28.0 MiB of 64.0 MiB`.
#[must_use]
pub fn limit_text(RoleUsage { limit, max, used, .. }: &RoleUsage) -> String {
    let amount = |amount: u64| match limit.as_str() {
        "space" => ByteSize(amount).to_string(),
        "bytes" => format!("{}/s", ByteSize(amount)),
        "requests" => format!("{amount}/s"),
        _ => amount.to_string(),
    };
    format!(
        "{limit} {}{}",
        used.map_or_else(String::new, |used| amount(used) + " of "),
        amount(*max)
    )
}

/// A key as text; bytes that are not UTF-8 are escaped.
fn legible(key: &[u8]) -> String {
    str::from_utf8(key).map_or_else(|_binary| key.escape_ascii().to_string(), str::to_owned)
}

/// The limits that requests have met.
#[must_use]
pub fn limits(members: &MemberResults<Protection>) -> Table {
    let mut limits = each(members, |protection| &protection.limits);
    limits.retain(|(_node, limit)| [limit.refused, limit.delayed, limit.observed] != [0; 3]);
    of_nodes(limits).finish()
}

/// The passes of a scrub on request.
#[must_use]
pub fn scrubs(members: &MemberResults<Scrubbed>) -> Table {
    let result = |pass: &VerifiedPart| {
        let intact = if pass.bytes == 0 { "empty" } else { "sound" };
        pass.failure.clone().unwrap_or_else(|| intact.to_owned())
    };
    of_nodes(each(members, |scrubbed| &scrubbed.verified))
        .column("ms", Plain, |(_node, pass)| format!("{:.0}", pass.took_ms))
        .column("Result", Plain, |(_node, pass)| result(pass))
        .unknown_if(&["Bytes", "ms"], |(_node, pass)| pass.failure.is_some())
        .finish()
}

/// How long requests take.
#[must_use]
pub fn latency(members: &MemberResults<Reliability>) -> Table {
    let over_budget = |budget: &LatencyBudget| {
        budget.stages.iter().map(|stage| stage.over_budget).fold(0, u64::saturating_add)
    };
    of_nodes(each(members, |report| &report.latency_budgets))
        .column("Samples", Count, |(_node, budget)| budget.samples)
        .column("Over budget", Count, |(_node, budget)| over_budget(budget))
        .column("Mostly in", Plain, |(_node, budget)| budget.slowest_stage.clone())
        .unknown_if(&["P50", "P99"], |(_node, budget)| budget.samples == 0)
        .finish()
}

/// Circuit breakers, each with the name of its node.
pub fn breakers<'a>(all: impl IntoIterator<Item = (&'a String, &'a CircuitBreaker)>) -> Table {
    let severity = |breaker: &CircuitBreaker| match breaker.state() {
        BreakerState::Closed => Severity::Ok,
        _ => Severity::Warning,
    };
    of_nodes(all).judged("State", |(_node, breaker)| Some(severity(breaker))).finish()
}

/// Base backups.
pub fn bases<'a>(bases: impl IntoIterator<Item = &'a ListedBase>) -> Table {
    Rows::of(bases).declared(|base| *base).finish()
}

/// Restore drills.
#[must_use]
pub fn drills(drills: &[Drill]) -> Table {
    let result = |drill: &Drill| match (&drill.error, drill.hashes_compared) {
        (Some(error), _) => (error.clone(), Severity::Critical),
        (None, 1) => ("1 hash".to_owned(), Severity::Ok),
        (None, hashes) => (format!("{hashes} hashes"), Severity::Ok),
    };
    Rows::of(drills)
        .declared(|drill| *drill)
        .column("Result", Plain, |drill| result(drill).0)
        .judged("Result", |drill| Some(result(drill).1))
        .unknown_if(&["Revision", "Took", "Lost"], |drill| drill.error.is_some())
        .finish()
}

/// The sites of a pair.
#[must_use]
pub fn sites(sites: &[&SiteStatus]) -> Table {
    Rows::of(sites)
        .column("Site", Plain, |site| site_name(&site.site, site.cluster_id))
        .declared(|site| **site)
        .column("Permit", Milliseconds, |site| site.permit_ms)
        .column("Failover", Plain, |site| site.failover.clone())
        .finish()
}

/// Changes of roles, each with the name of its site.
pub fn site_history<'a>(events: impl IntoIterator<Item = (String, &'a SiteHistoryEvent)>) -> Table {
    let is_missed = |event: &SiteHistoryEvent| event.within_targets == Some(false);
    let remark = |event| if is_missed(event) { "missed its RTO or RPO target: " } else { "" };
    Rows::of(events)
        .column("Site", Plain, |(site, _event)| site.clone())
        .declared(|(_site, event)| *event)
        .second_first()
        .column("Detail", Plain, |(_site, event)| format!("{}{}", remark(event), event.detail))
        .judged("Detail", |(_site, event)| is_missed(event).then_some(Severity::Warning))
        .finish()
}

/// The name of a site, or the id of its cluster if it has none.
#[must_use]
pub fn site_name(site: &str, cluster_id: u64) -> String {
    if site.is_empty() { cluster_id.to_string() } else { site.to_owned() }
}

/// The entries of a list in the response of each member, with the name of that member.
pub fn each<'a, T, E>(
    members: &'a MemberResults<T>,
    list: impl Fn(&'a T) -> &'a Vec<E>,
) -> Vec<(&'a String, &'a E)> {
    let of_member = |(node, response)| list(response).iter().map(move |entry| (node, entry));
    members.nodes.iter().flat_map(of_member).collect()
}

/// The name of the node, and the declared columns.
fn of_nodes<'a, P: ReportPart>(
    rows: impl IntoIterator<Item = (&'a String, &'a P)>,
) -> Rows<(&'a String, &'a P)> {
    Rows::of(rows)
        .column("Node", Plain, |(node, _part)| node.as_str())
        .declared(|(_node, part)| *part)
}

#[cfg(test)]
mod tests {
    use mainstay_api::Value;

    use super::*;

    /// The titles, and then each row.
    fn lines(table: &Table) -> Vec<String> {
        let line = |cell: &dyn Fn(&crate::Column) -> String| {
            table.columns.iter().map(cell).collect::<Vec<_>>().join("|")
        };
        let rows = (0..table.height()).map(|at| line(&|it| it.cells[at].0.plain(it.unit)));
        [line(&|column| column.title.to_owned())].into_iter().chain(rows).collect()
    }

    #[test]
    fn a_table_has_the_declared_columns_with_their_help_and_hides_the_figures_of_a_failure() {
        let point = "newest".to_owned();
        let passed =
            Drill { point, revision: 7, hashes_compared: 2, restore_ms: 40, ..Drill::default() };
        let failed = Drill { error: Some("no base".to_owned()), ..passed.clone() };
        let table = drills(&[passed, failed]);
        assert_eq!(
            lines(&table),
            [
                "Began|Point|Revision|Took|Lost|Result",
                "0|newest|7|40 ms|0 ms|2 hashes",
                "0|newest|-|-|-|no base"
            ]
        );
        assert!(table.columns[3].help.starts_with("How long the restore took"));
        assert_eq!(table.columns[5].cells[1], (Value::from("no base"), Some(Severity::Critical)));
    }

    #[test]
    fn the_events_of_all_members_are_merged_with_the_newest_first() {
        let mut members = MemberResults::default();
        for (node, at_ms) in [("n1", 5), ("n2", 9)] {
            let event =
                mainstay_api::RepairEvent { at_ms, step: "found".to_owned(), text: String::new() };
            members
                .insert(node.to_owned(), Ok(Repairs { events: vec![event], ..Repairs::default() }));
        }
        assert_eq!(
            lines(&repair_events(&members)),
            ["Time|Node|Step|What", "9|n2|found|-", "5|n1|found|-"]
        );
    }
}
