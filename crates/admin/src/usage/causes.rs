//! The facts that name the main cause of a flood or of a nearly full store. Only root learns the
//! names of clients and prefixes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use bytesize::ByteSize;
use mainstay_api::Fact;
use mainstay_diagnosis::FactKind;
use mainstay_kv::{SpaceParts, Store, text::quoted};
use mainstay_service::{Authorized, ClientLoad, RequestContext};
use mainstay_world::{Instant, timeout};

use super::last_writer;
use crate::{node::Call, problem::Problem};

/// A client is named from this [weight](ClientLoad::weight) on, or from so many refusals a second.
const BUSY_WEIGHT: u64 = 1_000;
const BUSY_REFUSALS: u64 = 10;

/// The levels of prefixes that are searched for the cause.
const LEVELS_MAX: usize = 4;

/// How long the cause of a full store is kept, and how long the search for it may take.
const SPACE_CAUSE_TTL: Duration = Duration::from_secs(10);
const SEARCH_MAX: Duration = Duration::from_secs(60);

/// The facts for the caller of `authorized`. The search for a prefix goes on after `wait_max`, for
/// the next report.
pub(crate) async fn facts(
    call: &Call,
    authorized: &Authorized<'_>,
    wait_max: Duration,
) -> Vec<Fact> {
    let at_share = authorized.client_at_share().map(|(name, what)| {
        let client = match &*name {
            "" => "clients without a user have".to_owned(),
            name if authorized.is_root() => format!("{name:?} has"),
            _hidden => "a client has".to_owned(),
        };
        FactKind::ShareUsedUp
            .fact(format!("{client} used up the share of {what} that one client gets"))
    });
    let mut facts = Vec::from_iter(at_share);
    if !authorized.is_root() {
        return facts;
    }
    let is_busy =
        |load: &&ClientLoad| load.weight() >= BUSY_WEIGHT || load.refusals >= BUSY_REFUSALS;
    facts.extend(authorized.client_loads(1).first().filter(is_busy).map(of_busy_client));
    let status = authorized.cluster().status();
    // All members have the same store, so the leader speaks for them.
    if status.leader == Some(status.node_id) && authorized.store(Store::space).warning {
        let cause = timeout(wait_max, space_cause(call)).await.ok().flatten();
        let detail = cause.map_or_else(String::new, |cause| cause + "; ")
            + "mainstay top shows what takes the space";
        facts.push(FactKind::SpaceCause.fact(detail));
    }
    facts
}

fn of_busy_client(load: &ClientLoad) -> Fact {
    let client = match load.addresses.first() {
        Some(address) if load.is_user => format!("the user {:?} at {address}", load.name),
        _ if load.is_user => format!("the user {:?}", load.name),
        _ => format!("the client at {}", load.name),
    };
    let keys = if load.prefix.is_empty() {
        String::new()
    } else {
        format!(", mostly for {}", quoted(&load.prefix))
    };
    FactKind::BusyClient.fact(format!(
        "{client} puts the most load on it: {} requests and {} a second{keys}, with {} refusals a \
         second, {} connections and {} watches; see mainstay top",
        load.reads + load.writes,
        ByteSize(load.received_bytes + load.sent_bytes),
        load.refusals,
        load.connections,
        load.watches,
    ))
}

async fn space_cause(call: &Call) -> Option<String> {
    let mut known = Arc::clone(&call.node.space_cause).lock_owned().await;
    if let Some((_at, cause)) = known.as_ref().filter(|(at, _cause)| at.elapsed() < SPACE_CAUSE_TTL)
    {
        return Some(cause.clone());
    }
    let context = RequestContext { deadline: Instant::now() + SEARCH_MAX, ..call.context.clone() };
    let search = Call { node: Arc::clone(&call.node), context };
    #[expect(clippy::disallowed_methods, reason = "a task for one search")]
    mainstay_world::spawn(async move {
        *known = find_space_cause(&search).await.ok().map(|cause| (Instant::now(), cause));
    });
    Some(call.node.space_cause.lock().await.clone()?.1)
}

/// Descends from the largest prefix for as long as one part has most of it.
async fn find_space_cause(call: &Call) -> Result<String, Problem> {
    let authorized = call.admit_root("usage").await?;
    let mut report = authorized.space(&call.context, &Bytes::new(), 1).await?;
    let SpaceParts { versions, leases, retries, users } = report.parts;
    let percent = |bytes: u64| bytes * 100 / (versions + leases + retries + users).max(1);
    let mut largest = report.prefixes.first().cloned().unwrap_or_default();
    if leases.max(retries) > largest.bytes() {
        let held = |it: &mainstay_kv::UserHoldings| {
            if leases > retries { it.leases } else { it.retry_bytes }
        };
        let holder =
            authorized.store(Store::holdings).into_iter().max_by_key(|(_user, it)| held(it));
        let holder = holder
            .map_or_else(String::new, |(user, _held)| format!(", mostly of the user {user:?}"));
        let what = if leases > retries { "leases" } else { "idempotency keys and sessions" };
        return Ok(format!("{} % of the store is {what}{holder}", percent(leases.max(retries))));
    }
    for _level in 1..LEVELS_MAX {
        if !largest.prefix.ends_with(b"/") {
            break;
        }
        report = authorized.space(&call.context, &largest.prefix, 1).await?;
        let Some(part) = report.prefixes.first().filter(|part| part.bytes() > largest.bytes() / 2)
        else {
            break;
        };
        largest = part.clone();
    }
    let (bytes, what) = match largest.history_bytes > largest.live_bytes {
        true => (largest.history_bytes, "history"),
        false => (largest.live_bytes, "present values"),
    };
    let writer = last_writer(&authorized, &largest)
        .map_or_else(String::new, |user| format!(", last written by {user:?}"));
    Ok(format!(
        "{} % of the store is {what} of {}{writer}",
        percent(bytes),
        quoted(&largest.prefix)
    ))
}
