//! Measures pauses, losses and latencies in the history of a run, and compares them with bounds.

use std::{collections::BTreeMap, ops::RangeInclusive};

use mainstay_tools::scenario::{
    CallOutcome, FaultPeriod, Measure, Measurements, ObservedCall, longest_pause_us, measure,
    unmet_bounds,
};

use crate::{
    checkers::{
        Rule, Topology, Violation,
        durability::WriteLoss,
        elections::{Election, ElectionReason},
    },
    history::{Call, Consistency, Operation},
    record::RunRecord,
    timeline::FaultKind,
};

/// The fault with the worst latency is searched among this many.
const COMPARED_FAULTS_MAX: usize = 50;

pub(super) struct Measured {
    pub(super) values: Measurements,
    /// When the steps began.
    pub(super) from_us: u64,
    /// When each value arose, where that is known.
    pub(super) periods_us: BTreeMap<Measure, RangeInclusive<u64>>,
    /// The end of the longest pause of writes.
    pause_ended_us: u64,
    /// Why the standby did not end that pause.
    standby_reason: Option<String>,
}

/// `loss` is `None` if the run ended before the stores were read.
pub(super) fn of(
    record: &RunRecord,
    elections: &[Election],
    loss: Option<WriteLoss>,
    bounds: &Measurements,
) -> Measured {
    let (failovers, topology) = (record.roles.failovers(), record.roles.topology);
    let observed = |operation: &Operation| {
        let is_write = operation.wrote_at().is_some()
            || operation.response().is_none() && operation.call.write().is_some();
        let is_read =
            matches!(operation.call, Call::Get { consistency: Consistency::Linearizable, .. });
        let is_lost = |revision| failovers.iter().any(|it| it.lost_revisions().contains(&revision));
        let outcome = match operation.response() {
            None => CallOutcome::Failed,
            // A response without a revision does not name its node either.
            Some((0, _response)) => return None,
            Some((revision, _response)) if is_write && is_lost(revision) => CallOutcome::Lost,
            Some(_response) => CallOutcome::Succeeded,
        };
        let (sent_us, node) = (operation.invoked_us, operation.node);
        let completed_us = operation.returned_us.unwrap_or(record.timeline.end_us().max(sent_us));
        (is_write || is_read).then_some(ObservedCall {
            sent_us,
            completed_us,
            node,
            site: topology.cluster_of(node),
            is_write,
            outcome,
        })
    };
    let mut calls: Vec<_> = record.history.operations.iter().filter_map(observed).collect();
    // A client may finish its last round long after the others have stopped, which is no pause of writes.
    let stopped_us = record.clients_stopped_us.unwrap_or(u64::MAX);
    calls.retain(|call| !call.is_write || call.sent_us <= stopped_us);
    calls.sort_by_key(|call| call.completed_us);
    let is_acknowledged =
        |call: &ObservedCall| call.is_write && call.outcome != CallOutcome::Failed;
    let first_write_us = calls.iter().find(|it| is_acknowledged(it)).map(|call| call.completed_us);
    // The first calls have waited for the first election.
    for call in &mut calls {
        call.sent_us = call.sent_us.max(first_write_us.unwrap_or(0)).min(call.completed_us);
    }
    let from_us = record.steps_began_us.or(first_write_us).unwrap_or(0);
    let last_before =
        calls.iter().rposition(|it| is_acknowledged(it) && it.completed_us <= from_us);
    // A failover may also lose writes from before the steps.
    let first_lost = calls.iter().position(|call| call.outcome == CallOutcome::Lost);
    let calls = &calls[last_before.unwrap_or(0).min(first_lost.unwrap_or(usize::MAX))..];

    let faults =
        record.timeline.faults().into_iter().filter(|it| it.fault.kind != FaultKind::Episode);
    let faults = faults.map(|window| FaultPeriod {
        fault: window.fault.kind.step(),
        from_us: window.began_us,
        until_us: window.ended_us.unwrap_or(u64::MAX),
    });
    let faults: Vec<_> = faults.collect();
    let mut values = measure(calls, &faults);
    let lost = values.remove(&Measure::LostWrites).zip(loss);
    values.extend(lost.map(|(lost, loss)| (Measure::LostWrites, lost.max(loss.lost))));
    let elections = elections.iter().filter(|it| {
        it.at_us > from_us
            && topology.serves_clients(it.node)
            && it.reason != Some(ElectionReason::Bootstrap)
    });
    let elections_us: Vec<u64> = elections.map(|election| election.at_us).collect();
    values.extend(first_write_us.map(|_us| (Measure::Elections, elections_us.len() as u64)));

    let (pause_began_us, pause_ended_us, changes_site) =
        longest_pause_us(calls).unwrap_or((from_us, from_us, false));
    let standby_reason = (topology != Topology::OneCluster && !changes_site)
        .then(|| record.roles.why_no_takeover(pause_began_us..pause_ended_us));
    let mut periods_us = periods_us(calls, &faults, &values, bounds);
    periods_us.extend(
        [Measure::WritePause, Measure::Rto]
            .map(|measure| (measure, pause_began_us..=pause_ended_us)),
    );
    periods_us
        .extend(elections_us.iter().max().map(|last_us| (Measure::Elections, from_us..=*last_us)));
    Measured { values, from_us, periods_us, pause_ended_us, standby_reason }
}

/// When writes were lost, and when the calls were made that took longest during a fault.
fn periods_us(
    calls: &[ObservedCall],
    faults: &[FaultPeriod],
    values: &Measurements,
    bounds: &Measurements,
) -> BTreeMap<Measure, RangeInclusive<u64>> {
    let mut periods_us = BTreeMap::new();
    if let Some(first_lost) = calls.iter().position(|call| call.outcome == CallOutcome::Lost) {
        // Until the failover, because the fault that caused it may have begun after the last lost write.
        let mut later = calls[first_lost..].iter();
        let kept = later.find(|call| {
            call.is_write
                && call.outcome == CallOutcome::Succeeded
                && call.site != calls[first_lost].site
        });
        let period_us = calls[first_lost].sent_us..=kept.map_or(u64::MAX, |call| call.completed_us);
        periods_us.extend(
            [Measure::Rpo, Measure::LostWrites].map(|measure| (measure, period_us.clone())),
        );
    }
    // The search measures all calls again for each fault, and only a bound needs its result.
    let latencies = [Measure::WriteLatencyWithFaults, Measure::ReadLatencyWithFaults];
    if !latencies.iter().any(|latency| bounds.contains_key(latency)) {
        return periods_us;
    }
    for fault in faults.iter().take(COMPARED_FAULTS_MAX) {
        let alone = measure(calls, &[*fault]);
        for latency in latencies {
            if alone.contains_key(&latency) && alone.get(&latency) == values.get(&latency) {
                periods_us.entry(latency).or_insert(fault.from_us..=fault.until_us);
            }
        }
    }
    periods_us
}

impl Measured {
    pub(super) fn check(&self, bounds: &Measurements) -> impl Iterator<Item = Violation> {
        unmet_bounds(bounds, &self.values).into_iter().map(|(measure, mut what)| {
            let is_of_a_pause = matches!(measure, Measure::WritePause | Measure::Rto)
                || measure == Measure::Rpo && !self.values.contains_key(&measure);
            if let Some(reason) = self.standby_reason.as_ref().filter(|_reason| is_of_a_pause) {
                what =
                    format!("{what}. In the longest pause the standby did not take over; {reason}");
            }
            let period_us = self.periods_us.get(&measure).filter(|period| *period.end() < u64::MAX);
            Violation {
                at_us: period_us.map_or(self.pause_ended_us, |period| *period.end()),
                rule: Rule::Expectation,
                node: None,
                what,
            }
        })
    }
}
