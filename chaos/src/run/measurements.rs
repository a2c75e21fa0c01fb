//! Measures pauses, losses and latencies in the history of a run, and compares them with bounds.

use mainstay_scenario::{Measure, Measurements, ObservedCall, measure, unmet_bounds};

use crate::{
    checkers::{Rule, Violation, durability::WriteLoss},
    history::{Call, Consistency, Operation},
    record::RunRecord,
    timeline::FaultKind,
};

pub(super) struct Measured {
    pub(super) values: Measurements,
    /// When the steps began.
    pub(super) from_us: u64,
    /// The end of the longest pause between two writes.
    pause_ended_us: u64,
}

/// `loss` is `None` if the run ended before the stores were read.
pub(super) fn of(record: &RunRecord, loss: Option<WriteLoss>) -> Measured {
    let failovers = record.roles.failovers();
    let observed = |operation: &Operation| {
        let is_read =
            matches!(operation.call, Call::Get { consistency: Consistency::Linearizable, .. });
        let is_write = operation.wrote_at().is_some();
        // A response without a revision does not name its node either.
        let (revision @ 1.., _response) = operation.response()? else { return None };
        (is_write || is_read).then(|| ObservedCall {
            sent_us: operation.invoked_us,
            completed_us: operation.settled_us(),
            site: record.roles.topology.cluster_of(operation.node),
            is_write,
            is_lost: is_write && failovers.iter().any(|it| it.lost_revisions().contains(&revision)),
        })
    };
    let mut calls: Vec<_> = record.history.operations.iter().filter_map(observed).collect();
    calls.sort_by_key(|call| call.completed_us);
    let first_write_us = calls.iter().find(|call| call.is_write).map(|call| call.completed_us);
    // The first calls have waited for the first election.
    for call in &mut calls {
        call.sent_us = call.sent_us.max(first_write_us.unwrap_or(0)).min(call.completed_us);
    }
    let from_us = record.steps_began_us.or(first_write_us).unwrap_or(0);
    let last_before = calls.iter().rposition(|call| call.is_write && call.completed_us <= from_us);
    let calls = &calls[last_before.unwrap_or(0)..];

    let faults =
        record.timeline.faults().into_iter().filter(|it| it.fault.kind != FaultKind::Episode);
    let faults_us: Vec<_> =
        faults.map(|it| (it.began_us, it.ended_us.unwrap_or(u64::MAX))).collect();
    let mut values = measure(calls, &faults_us);
    let lost = values.remove(&Measure::LostWrites).zip(loss);
    values.extend(lost.map(|(lost, loss)| (Measure::LostWrites, lost.max(loss.lost))));

    let writes_us: Vec<_> =
        calls.iter().filter(|it| it.is_write).map(|it| it.completed_us).collect();
    let pause = writes_us.windows(2).max_by_key(|pair| pair[1] - pair[0]);
    Measured { values, from_us, pause_ended_us: pause.map_or(from_us, |pair| pair[1]) }
}

impl Measured {
    pub(super) fn check(&self, bounds: &Measurements) -> impl Iterator<Item = Violation> + use<> {
        let at_us = self.pause_ended_us;
        let unmet = unmet_bounds(bounds, &self.values).into_iter();
        unmet.map(move |what| Violation { at_us, rule: Rule::Expectation, node: None, what })
    }
}
