//! The rate limits of a node: one token bucket for each client, each prefix and the node.
//!
//! A bucket holds the requests of one second. The client's is charged first, so requests beyond a
//! client's own rate take no tokens from the buckets that it shares with others.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};

use mainstay_kv::{Command, Operation, Txn};
use mainstay_resilience::{Priority as BucketPriority, TokenBucket};

use crate::{
    accounts::teams::BLOCKED_RETRY,
    admission::{AdmissionRequest, protection::RateSettings},
    auth::rules::Access,
    context::Priority,
    error::limit::{Limit, RETRY_AFTER, Throttled},
};

/// The most clients with their own bucket; further clients share one. Full buckets are evicted.
const CLIENTS_MAX: usize = 65_536;

/// The key of that shared bucket.
const FURTHER_CLIENTS: u64 = 0;

#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    client_rate: Option<NonZeroU32>,
    clients: BTreeMap<u64, TokenBucket>,
    users: BTreeMap<Arc<str>, Option<TokenBucket>>,
    blocked: BTreeSet<String>,
    prefixes: Vec<(Arc<str>, TokenBucket)>,
    node: Option<TokenBucket>,
}

impl RateLimiter {
    /// `None` if no rate is limited.
    pub(super) fn new(settings: &RateSettings) -> Option<Self> {
        let named = |(name, rate): (&String, &Option<_>)| (Arc::from(&**name), rate.map(bucket));
        let prefixes = settings.prefixes.iter().map(named);
        (*settings != RateSettings::default()).then(|| Self {
            client_rate: settings.client,
            clients: BTreeMap::new(),
            users: settings.users.iter().map(named).collect(),
            blocked: settings.blocked.clone(),
            prefixes: prefixes.filter_map(|(prefix, bucket)| Some((prefix, bucket?))).collect(),
            node: settings.node.map(bucket),
        })
    }

    /// Charges a request that can wait for `wait_max`. Returns the bucket that refuses it, or else
    /// the one that delays it the longest.
    pub(super) fn charge(
        &mut self,
        request: &AdmissionRequest<'_>,
        now: Duration,
        wait_max: Duration,
    ) -> Option<Throttled> {
        let (name, client) = (&request.account.name, request.account.key);
        if self.blocked.contains(&**name) {
            return Some(Throttled {
                limit: Limit::UserRate,
                of: Some(Arc::clone(name)),
                wait: BLOCKED_RETRY,
                is_reserved: false,
            });
        }
        let own = match self.users.get_key_value(name) {
            Some((user, own)) => own.as_ref().map(|own| (Limit::UserRate, Some(user), own)),
            None => self.client_rate.map(|rate| {
                let fits = self.clients.len() < CLIENTS_MAX || self.clients.contains_key(&client);
                let key = if fits { client } else { FURTHER_CLIENTS };
                (Limit::ClientRate, None, &*self.clients.entry(key).or_insert_with(|| bucket(rate)))
            }),
        };
        let prefixes = self.prefixes.iter().filter(|(prefix, _)| touches(request.access, prefix));
        let prefixes = prefixes.map(|(prefix, shared)| (Limit::PrefixRate, Some(prefix), shared));
        let node = self.node.as_ref().map(|shared| (Limit::NodeRate, None, shared));
        let mut longest: Option<Throttled> = None;
        for (limit, of, bucket) in own.into_iter().chain(prefixes).chain(node) {
            let is_shed_first =
                limit == Limit::NodeRate && request.context.priority == Priority::Scan;
            let priority =
                if is_shed_first { BucketPriority::Low } else { BucketPriority::Critical };
            let throttled =
                |wait, is_reserved| Some(Throttled { limit, of: of.cloned(), wait, is_reserved });
            match bucket.reserve(priority, 1, now, wait_max) {
                Ok(wait) if wait <= longest.as_ref().map_or(Duration::ZERO, |one| one.wait) => {}
                Ok(wait) => longest = throttled(wait, true),
                Err(exceeded) => {
                    return throttled(exceeded.retry_after.unwrap_or(RETRY_AFTER), false);
                }
            }
        }
        longest
    }

    /// Forgets the clients whose buckets are full again.
    pub(super) fn sweep(&mut self, now: Duration) {
        self.clients.retain(|_client, bucket| !bucket.is_full(now));
    }
}

fn bucket(rate: NonZeroU32) -> TokenBucket {
    TokenBucket::new(rate, rate)
}

/// Whether a key of the request, or the start of one of its ranges, has this prefix.
fn touches(access: Access<'_>, prefix: &str) -> bool {
    let prefix = prefix.as_bytes();
    match access {
        Access::Read(range) => range.start.starts_with(prefix),
        Access::Run(Command::Put(put)) => put.key.starts_with(prefix),
        Access::Run(Command::Delete(delete)) => delete.range.start.starts_with(prefix),
        Access::Txn(txn) | Access::Run(Command::Txn(txn)) => txn_touches(txn, prefix),
        _ => false,
    }
}

fn txn_touches(txn: &Txn, prefix: &[u8]) -> bool {
    txn.compares.iter().any(|compare| compare.range.start.starts_with(prefix))
        || txn.success.iter().chain(&txn.failure).any(|operation| match operation {
            Operation::Range(query) => query.range.start.starts_with(prefix),
            Operation::Put(put) => put.key.starts_with(prefix),
            Operation::Delete(delete) => delete.range.start.starts_with(prefix),
            Operation::Txn(nested) => txn_touches(nested, prefix),
        })
}
