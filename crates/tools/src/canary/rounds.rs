//! Runs one round after another, and reports each.

use std::{fmt::Write as _, time::Duration};

use mainstay_checkers::{
    Violation,
    history::{EscapedBytes, History, Operation, SecondsDisplay, WatchMessage},
    known_writes::shown,
};
use mainstay_client::{CallError, Client, PageRequest};
use mainstay_world::{offload, random_u64, wall_clock_ms, with_causes};

use crate::canary::{
    calls::is_read,
    discovery::{Discovery, StoreIdentity, Target},
    prefix::{Prefix, is_of_a_canary},
    recorder::{NodeRecord, Recorder, RoundRecord, is_denied},
    report::{Check, Finding, NodeReport, RoundReport},
    verdict::{Verdict, judge},
    workload,
};

/// The number of keys below the prefix that are examined. A canary has a few for each member.
const EXAMINED_KEYS_MAX: u32 = 1_000;

/// Why the canary does not run at all.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// Another program uses the prefix.
    #[error(
        "the prefix {prefix:?} holds keys that no canary wrote, such as \"{key}\"; nothing was \
         written. Choose an unused one with --prefix"
    )]
    ForeignKeys {
        /// The prefix.
        prefix: String,
        /// One of the keys, escaped.
        key: String,
    },
    /// The login or a permission is missing.
    #[error(
        "{why}. The canary needs a user (--user or --cert) who may read and write its prefix: \
         mainstay role grant-permission ROLE readwrite {prefix:?} --prefix"
    )]
    Denied {
        /// The prefix.
        prefix: String,
        /// What the node said.
        why: String,
    },
}

/// The canary of one cluster.
#[derive(Debug)]
pub struct Canary {
    prefix: Prefix,
    discovery: Discovery,
    /// The store in which the prefix was found to be free.
    examined: Option<StoreIdentity>,
    /// After the first write, nothing ends the canary: a permission may come back, and its metrics
    /// should say that it checks nothing.
    has_written: bool,
    rounds: u64,
}

impl Canary {
    /// A canary with the endpoints, network, user and timeout of `client`.
    #[must_use]
    pub const fn new(client: Client, prefix: Prefix) -> Self {
        let discovery = Discovery::new(client);
        Self { prefix, discovery, examined: None, has_written: false, rounds: 0 }
    }

    /// Runs the next round. If the future is dropped, the round's keys expire with their leases.
    ///
    /// # Errors
    /// [`Refusal`]. A cluster that is unavailable is no error, but a round that was not checked.
    pub async fn round(&mut self) -> Result<RoundReport, Refusal> {
        self.rounds += 1;
        let prefix = self.prefix.of_round(random_u64());
        let record = match self.discovery.discover().await {
            Ok((identity, targets)) => self.record(&prefix, identity, targets).await?,
            Err(error) => unchecked(self.discovery.names(), &error),
        };
        self.has_written |= record.history.operations.iter().any(|it| it.wrote_at().is_some());
        if let Some(why) = record.denied.clone().filter(|_why| !self.has_written) {
            return Err(Refusal::Denied { prefix: self.prefix.to_string(), why });
        }
        let number = self.rounds;
        Ok(offload(move || report(number, &prefix, &record)).await)
    }

    async fn record(
        &mut self,
        prefix: &str,
        identity: StoreIdentity,
        targets: Vec<Target>,
    ) -> Result<RoundRecord, Refusal> {
        if self.examined != Some(identity) {
            match self.foreign_key(&targets).await {
                Some(Ok(None)) => self.examined = Some(identity),
                Some(Ok(Some(key))) if self.has_written => {
                    let why =
                        format!("the prefix holds keys that no canary wrote, such as \"{key}\"");
                    return Ok(prevented(self.discovery.names(), why, 0));
                }
                Some(Ok(Some(key))) => {
                    return Err(Refusal::ForeignKeys { prefix: self.prefix.to_string(), key });
                }
                Some(Err(error)) => return Ok(unchecked(self.discovery.names(), &error)),
                // No member was reached, so the round sends nothing.
                None => {}
            }
        }
        let recorder = Recorder::new(prefix.to_owned(), identity, targets);
        Box::pin(workload::run(&recorder, self.rounds)).await;
        Ok(recorder.finish())
    }

    /// A key below the prefix that no canary wrote, from the first member that can list them.
    async fn foreign_key(&self, targets: &[Target]) -> Option<Result<Option<String>, CallError>> {
        let request = PageRequest {
            prefix: self.prefix.bytes(),
            limit: Some(EXAMINED_KEYS_MAX),
            keys_only: true,
            ..PageRequest::default()
        };
        let mut failure = None;
        for client in targets.iter().filter_map(|target| target.client.as_ref().ok()) {
            match client.page(&request).await {
                Ok(page) => {
                    let foreign = page.value.pairs.iter().find(|pair| !is_of_a_canary(pair));
                    return Some(Ok(foreign.map(|pair| pair.key.escape_ascii().to_string())));
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.map(Err)
    }
}

/// The record of a round that `error` prevented.
fn unchecked<'a>(names: impl Iterator<Item = &'a str>, error: &CallError) -> RoundRecord {
    let why = with_causes(&error.failure);
    RoundRecord { denied: is_denied(error).then(|| why.clone()), ..prevented(names, why, 1) }
}

/// The record of a round that did not begin, with so many `errors` for each member.
fn prevented<'a>(names: impl Iterator<Item = &'a str>, why: String, errors: u64) -> RoundRecord {
    let nodes =
        names.map(|name| NodeRecord { name: name.to_owned(), errors, ..NodeRecord::default() });
    RoundRecord { nodes: nodes.collect(), prevented: Some(why), ..RoundRecord::default() }
}

fn report(number: u64, prefix: &str, record: &RoundRecord) -> RoundReport {
    let Verdict { violations, mut passed, reason } = judge(record);
    let nodes: Vec<_> = (0..)
        .zip(&record.nodes)
        .map(|(node, seen)| NodeReport {
            name: seen.name.clone(),
            passed: passed.remove(&node).unwrap_or_default(),
            errors: seen.errors,
            error: seen.first_error.clone(),
            reads: latencies(&record.history, node, true),
            writes: latencies(&record.history, node, false),
        })
        .collect();
    let at_ms = wall_clock_ms();
    if violations.is_empty() {
        let reason = reason.or_else(|| record.prevented.clone()).or_else(|| left_out(&nodes));
        return RoundReport { number, at_ms, nodes, reason, ..RoundReport::default() };
    }
    let history = history_text(prefix, record, &violations);
    let findings = violations.into_iter().map(|violation| Finding {
        check: Check::of(violation.rule),
        rule: violation.rule.as_str(),
        node: violation.node.map(|node| nodes[node as usize].name.clone()).unwrap_or_default(),
        what: violation.what,
    });
    RoundReport { number, at_ms, violations: findings.collect(), nodes, reason: None, history }
}

/// Why a member did not pass every check, if one did not.
fn left_out(nodes: &[NodeReport]) -> Option<String> {
    let incomplete = || nodes.iter().filter(|node| !node.has_passed_all());
    let failed = |node: &NodeReport| Some(format!("{}: {}", node.name, node.error.as_ref()?));
    incomplete().find_map(failed).or_else(|| {
        let node = incomplete().next()?;
        let check = Check::ALL.into_iter().find(|check| !node.passed.contains(check))?;
        Some(format!("{}: the check of {} did not finish in time", node.name, check.as_str()))
    })
}

fn latencies(history: &History, node: u32, of_reads: bool) -> Vec<Duration> {
    let counts = |operation: &&Operation| {
        operation.node == node
            && is_read(&operation.call) == of_reads
            && operation.response().is_some()
    };
    let latency = |call: &Operation| Duration::from_micros(call.settled_us() - call.invoked_us);
    history.operations.iter().filter(counts).map(latency).collect()
}

/// The evidence of a round for people: one line for each node, violation, call and message.
fn history_text(prefix: &str, record: &RoundRecord, violations: &[Violation]) -> String {
    let mut text = format!("keys begin with {prefix:?}; times count from the start of the round\n");
    let mut line = |line: String| writeln!(text, "{line}").expect("a string takes any text");
    for (number, node) in record.nodes.iter().enumerate() {
        line(format!("node {number} is {:?}", node.name));
    }
    violations.iter().for_each(|violation| line(format!("violation: {violation}")));
    record.history.operations.iter().for_each(|operation| line(operation.to_string()));
    record.history.lock_holds.iter().for_each(|hold| line(hold.to_string()));
    for watched in &record.history.watched {
        let content = match &watched.message {
            WatchMessage::Changed { revision, events } => {
                let events = events.iter().map(|event| {
                    format!("{} {}", EscapedBytes(&event.key), shown(event.value.as_ref()))
                });
                format!("revision {revision}: {}", events.collect::<Vec<_>>().join(", "))
            }
            WatchMessage::Progress { revision } => format!("progress to revision {revision}"),
            WatchMessage::Compacted { compact_revision } => {
                format!("compacted below revision {compact_revision}")
            }
        };
        let at = SecondsDisplay(watched.at_us);
        line(format!("watch {} on node {} at {at}, {content}", watched.watcher, watched.node));
    }
    text
}
