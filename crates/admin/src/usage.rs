//! Who uses what, for `mainstay top`, its route and the console; and the same in one sentence for
//! the status.

pub(crate) mod causes;

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use bytes::Bytes;
use http::Method;
use mainstay_api::{ClientUsage, NodeUsage, RoleUsage, SpaceKind, SpaceUsage, Usage};
use mainstay_kv::{Store, UserHoldings, limits::RoleLimit};
use mainstay_service::{Authorized, ClientLoad, PrefixSpace, SpaceReport};

use crate::{members, node::Call, problem::Problem};

/// The most clients that one node reports.
const CLIENTS_MAX: usize = 1_000;

/// How long a near member gets to report its clients.
const SILENT_AFTER: Duration = Duration::from_millis(800);

/// So many leases, or bytes of idempotency keys, rank like one request per second.
const LEASES_PER_REQUEST: u64 = 10;
const RETRY_BYTES_PER_REQUEST: u64 = 16_384;

/// The space one level below `prefix`, and the load of the clients of all members. Each list has
/// about `limit` rows at most.
///
/// # Errors
/// The caller is not admitted, or this node cannot read its store in time.
pub async fn of_cluster(call: &Call, prefix: &Bytes, limit: usize) -> Result<Usage, Problem> {
    let authorized = call.admit_user("usage").await?;
    authorized.freshness()?;
    let all = members::all(
        &call.node,
        &authorized,
        members::patience(&call.context).min(SILENT_AFTER + 4 * authorized.log().commit_time()),
    )?;
    let own_id = authorized.cluster().status().node_id;
    let others: Vec<_> = all.into_iter().filter(|member| member.id != own_id).collect();
    let (space, loads) = tokio::join!(
        authorized.space(&call.context, prefix, limit),
        members::forward_to_all::<NodeUsage>(&others, Method::GET, "/v1/node/usage", &[]),
    );
    let mut usage = Usage::default();
    usage.space = space_rows(&authorized, &space?, prefix.is_empty());
    usage.total_bytes = usage.space.iter().map(|row| row.live_bytes + row.history_bytes).sum();
    usage.quota_bytes = authorized.store(|store| store.settings().quota_bytes);
    usage.clients = summed(&authorized, loads.nodes.into_values().chain([node_usage(&authorized)]));
    usage.clients.truncate(limit);
    usage.roles = authorized.store(|store| match own_user(&authorized) {
        None => {
            store.auth().limited_roles().flat_map(|(role, _)| role_limits(store, role)).collect()
        }
        Some(user) => {
            store.auth().limits_of(user).flat_map(|(role, _)| role_limits(store, role)).collect()
        }
    });
    usage.errors = loads.errors;
    Ok(usage)
}

/// The load of this node's clients.
///
/// # Errors
/// The caller is not admitted.
pub async fn of_node(call: Call) -> Result<NodeUsage, Problem> {
    Ok(node_usage(&call.admit_user("usage").await?))
}

/// The limits of `role`, with what the store knows of their use.
#[must_use]
pub fn role_limits(store: &Store, role: &str) -> Vec<RoleUsage> {
    let usage = |(limit, max): (&RoleLimit, &u64)| RoleUsage {
        role: role.to_owned(),
        limit: limit.name().to_owned(),
        max: *max,
        used: match limit {
            RoleLimit::Space => store.role_space(role),
            RoleLimit::Leases => Some(store.role_leases(role)),
            RoleLimit::Requests | RoleLimit::Bytes | RoleLimit::Watches => None,
        },
    };
    store.auth().role_limits(role).into_iter().flatten().map(usage).collect()
}

/// The user that gets only its own share; `None` for one that sees everything.
fn own_user<'a>(authorized: &'a Authorized<'_>) -> Option<&'a str> {
    authorized.user().filter(|_user| !authorized.is_root())
}

fn node_usage(authorized: &Authorized<'_>) -> NodeUsage {
    NodeUsage { clients: authorized.client_loads(CLIENTS_MAX).iter().map(client_usage).collect() }
}

fn client_usage(load: &ClientLoad) -> ClientUsage {
    let (user, addresses) = match load.is_user {
        true => (load.name.to_string(), load.addresses.iter().map(ToString::to_string).collect()),
        false => (String::new(), vec![load.name.to_string()]),
    };
    ClientUsage {
        user,
        addresses,
        prefix: load.prefix.clone(),
        writes_per_second: load.writes,
        reads_per_second: load.reads,
        received_bytes_per_second: load.received_bytes,
        sent_bytes_per_second: load.sent_bytes,
        refusals_per_second: load.refusals,
        connections: load.connections,
        watches: load.watches,
        response_bytes: load.response_bytes,
        weight: load.weight(),
        ..ClientUsage::default()
    }
}

/// One row for each client of any node or of the store, the heaviest first.
fn summed(authorized: &Authorized<'_>, nodes: impl Iterator<Item = NodeUsage>) -> Vec<ClientUsage> {
    let holdings = authorized.store(|store| match own_user(authorized) {
        None => store.holdings(),
        Some(user) => [(user.to_owned(), store.holdings_of(user))].into(),
    });
    let held = holdings.into_iter().map(|(user, UserHoldings { leases, retry_bytes })| {
        let weight = leases / LEASES_PER_REQUEST + retry_bytes / RETRY_BYTES_PER_REQUEST;
        ClientUsage { user, leases, retry_bytes, weight, ..ClientUsage::default() }
    });
    let mut parts: Vec<_> = nodes.flat_map(|node| node.clients).chain(held).collect();
    // The node that has the most of a client's load names its prefix.
    by_weight(&mut parts);
    let mut clients = BTreeMap::<_, ClientUsage>::new();
    for part in parts {
        let address = part.addresses.first().filter(|_address| part.user.is_empty()).cloned();
        add(clients.entry((part.user.clone(), address)).or_default(), part);
    }
    let mut clients: Vec<_> = clients.into_values().collect();
    by_weight(&mut clients);
    clients
}

fn by_weight(clients: &mut [ClientUsage]) {
    clients.sort_by_key(|client| Reverse(client.weight));
}

fn add(sum: &mut ClientUsage, part: ClientUsage) {
    sum.user = part.user;
    for address in part.addresses {
        if !sum.addresses.contains(&address) {
            sum.addresses.push(address);
        }
    }
    if sum.prefix.is_empty() {
        sum.prefix = part.prefix;
    }
    sum.writes_per_second += part.writes_per_second;
    sum.reads_per_second += part.reads_per_second;
    sum.received_bytes_per_second += part.received_bytes_per_second;
    sum.sent_bytes_per_second += part.sent_bytes_per_second;
    sum.refusals_per_second += part.refusals_per_second;
    sum.connections += part.connections;
    sum.watches += part.watches;
    sum.response_bytes += part.response_bytes;
    sum.leases += part.leases;
    sum.retry_bytes += part.retry_bytes;
    sum.weight += part.weight;
}

/// The rows of the keys, and for the `is_top` level those of what is no key.
fn space_rows(authorized: &Authorized<'_>, report: &SpaceReport, is_top: bool) -> Vec<SpaceUsage> {
    let of_keys = |kind, space: &PrefixSpace| SpaceUsage {
        kind,
        prefix: space.prefix.clone(),
        count: Some(space.keys),
        live_bytes: space.live_bytes,
        history_bytes: space.history_bytes,
        writes_per_second: space.writes_per_second(report.window),
        last_writer: last_writer(authorized, space),
    };
    let mut rows: Vec<_> =
        report.prefixes.iter().map(|space| of_keys(SpaceKind::Prefix, space)).collect();
    rows.extend((report.others.1 > 0).then(|| of_keys(SpaceKind::OtherKeys, &report.others.0)));
    if !is_top {
        return rows;
    }
    let row =
        |kind, count, live_bytes| SpaceUsage { kind, count, live_bytes, ..SpaceUsage::default() };
    authorized.store(|store| match own_user(authorized) {
        None => rows.extend([
            row(SpaceKind::Leases, Some(store.lease_count()), report.parts.leases),
            row(
                SpaceKind::Retries,
                Some(store.idempotency_key_count() + store.session_count()),
                report.parts.retries,
            ),
            row(SpaceKind::Users, None, report.parts.users),
        ]),
        Some(user) => {
            let held = store.holdings_of(user);
            rows.push(row(SpaceKind::Leases, Some(held.leases), held.lease_bytes()));
            rows.push(row(SpaceKind::Retries, None, held.retry_bytes));
        }
    });
    rows
}

fn last_writer(authorized: &Authorized<'_>, space: &PrefixSpace) -> Option<String> {
    let author =
        authorized.is_root().then(|| authorized.replica().author(space.last_revision))??;
    Some(author.principal).filter(|user| !user.is_empty())
}
