//! Checks that reads and watches fail as compacted exactly if their revision was compacted.
//!
//! A read of an old revision may fail as compacted only if a compaction beyond it was requested
//! before the response, and may succeed only if no such compaction was acknowledged before the read
//! was sent. A compaction may cancel a watcher only if it had not received all events below the
//! compaction revision; the response names the revision to resume from. Nodes may apply a
//! compaction at different times. A revision refused as a future one must be above every
//! acknowledged revision.

use std::collections::BTreeMap;

use crate::{
    checkers::{Rule, Violation},
    history::{
        Call, Consistency, EtcdWatchMessage, History, Operation, Outcome, ReceivedStreamMessage,
        Response,
    },
};

/// etcd's error for a compacted revision.
const COMPACTED: &str = "mvcc: required revision has been compacted";

/// etcd's error for a revision that does not exist yet.
const FUTURE: &str = "mvcc: required revision is a future revision";

pub(super) fn check(history: &History) -> Vec<Violation> {
    let compactions = PossibleCompactions::of(history);
    let mut violations = Vec::new();
    let mut newest = HighestRevisionByTime::of(history);
    for operation in &history.operations {
        newest.advance(operation.invoked_us);
        let wrong = match (&operation.call, &operation.outcome) {
            (Call::Get { consistency: Consistency::Past(revision), .. }, outcome) => {
                compactions.of_read(*revision, operation, outcome, newest.revision)
            }
            (Call::Compact { revision }, Outcome::Refused { code })
                if code == FUTURE && *revision <= newest.revision =>
            {
                Some(format!("revision {} was acknowledged before", newest.revision))
            }
            _ => None,
        };
        violations.extend(wrong.map(|what| Violation {
            at_us: operation.settled_us(),
            rule: Rule::Compaction,
            node: Some(operation.node),
            what: format!("{operation}; but {what}"),
        }));
    }
    violations.extend(compactions.of_watchers(history));
    violations
}

/// The highest revision in any response up to a given time.
struct HighestRevisionByTime {
    reported: Vec<(u64, u64)>,
    next: usize,
    revision: u64,
}

impl HighestRevisionByTime {
    fn of(history: &History) -> Self {
        let mut reported: Vec<(u64, u64)> = history
            .operations
            .iter()
            .filter_map(|operation| Some((operation.settled_us(), operation.response()?.0)))
            .collect();
        reported.sort_unstable();
        Self { reported, next: 0, revision: 0 }
    }

    fn advance(&mut self, until_us: u64) {
        while let Some((at_us, revision)) = self.reported.get(self.next)
            && *at_us < until_us
        {
            self.revision = self.revision.max(*revision);
            self.next += 1;
        }
    }
}

/// The compactions that took effect or may have.
struct PossibleCompactions<'a>(Vec<(u64, &'a Operation)>);

impl<'a> PossibleCompactions<'a> {
    fn of(history: &'a History) -> Self {
        let compactions = history.operations.iter().filter_map(|operation| match operation {
            Operation { outcome: Outcome::Refused { .. }, .. } => None,
            Operation { call: Call::Compact { revision }, .. } => Some((*revision, operation)),
            _ => None,
        });
        Self(compactions.collect())
    }

    /// The highest compaction revision that was acknowledged before this time.
    fn certain(&self, before_us: u64) -> u64 {
        let done = self.0.iter().filter(|(_revision, operation)| {
            matches!(operation.response(), Some((_, Response::Compacted)))
                && operation.settled_us() < before_us
        });
        done.map(|(revision, _operation)| *revision).max().unwrap_or(0)
    }

    /// The highest compaction revision that was requested by this time.
    fn possible(&self, by_us: u64) -> u64 {
        let asked = self.0.iter().filter(|(_revision, operation)| operation.invoked_us <= by_us);
        asked.map(|(revision, _operation)| *revision).max().unwrap_or(0)
    }

    fn of_read(
        &self,
        revision: u64,
        operation: &Operation,
        outcome: &Outcome,
        newest: u64,
    ) -> Option<String> {
        match outcome {
            Outcome::Refused { code } if code == COMPACTED => {
                let possible = self.possible(operation.settled_us());
                (revision >= possible).then(|| format!("nobody compacted past {possible}"))
            }
            Outcome::Refused { code } if code == FUTURE => {
                (revision <= newest).then(|| format!("revision {newest} was acknowledged before"))
            }
            Outcome::Ok { .. } => {
                let certain = self.certain(operation.invoked_us);
                (revision < certain).then(|| format!("{certain} had been compacted to"))
            }
            Outcome::Refused { .. } | Outcome::Unknown => None,
        }
    }

    fn of_watchers(&self, history: &History) -> Vec<Violation> {
        // For each watcher the revision that follows those already reported.
        let mut next: BTreeMap<(u32, i64), u64> = BTreeMap::new();
        let mut violations = Vec::new();
        for streamed in &history.streamed {
            let ReceivedStreamMessage { stream, header_revision, .. } = *streamed;
            let Some(id) = streamed.watch_id else {
                let watchers = next.range_mut((stream, i64::MIN)..=(stream, i64::MAX));
                watchers.for_each(|(_id, next)| *next = (*next).max(header_revision + 1));
                continue;
            };
            let watcher = (stream, id);
            match &streamed.message {
                EtcdWatchMessage::Created { from_revision: 0 } => {
                    next.insert(watcher, header_revision + 1);
                }
                EtcdWatchMessage::Created { from_revision } => {
                    next.insert(watcher, *from_revision);
                }
                EtcdWatchMessage::Events(events) => {
                    let last = events.last().map_or(0, |event| event.pair.mod_revision);
                    next.entry(watcher).and_modify(|next| *next = (*next).max(last + 1));
                }
                EtcdWatchMessage::Compacted { compact_revision } => {
                    let next = next.get(&watcher).copied().unwrap_or_default();
                    let possible = self.possible(streamed.at_us);
                    if (next + 1..=possible).contains(compact_revision) {
                        continue;
                    }
                    violations.push(Violation {
                        at_us: streamed.at_us,
                        rule: Rule::Compaction,
                        node: Some(streamed.node),
                        what: format!(
                            "watcher {id} of stream {stream} was to be told of {next} next, and was \
                             ended by a compaction to {compact_revision}; the highest that anybody \
                             asked for was to {possible}"
                        ),
                    });
                }
                EtcdWatchMessage::Progress | EtcdWatchMessage::Cancelled => {}
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_histories::{bytes, created, history, ok, overwritten, put};

    fn past(revision: u64) -> Call {
        Call::Get { key: bytes("a"), consistency: Consistency::Past(revision) }
    }

    fn refused(code: &str) -> Outcome {
        Outcome::Refused { code: code.to_owned() }
    }

    fn got() -> Outcome {
        ok(3, Response::Got { found: None, staleness: None })
    }

    /// Two writes, a compaction to revision 3, and a read sent at `at_us`.
    fn read(at_us: u64, revision: u64, outcome: Outcome) -> Vec<Violation> {
        check(&history(vec![
            (0, 1, put("a", "1"), created(2)),
            (2, 3, put("a", "2"), overwritten(3)),
            (10, 20, Call::Compact { revision: 3 }, ok(3, Response::Compacted)),
            (at_us, at_us + 3, past(revision), outcome),
        ]))
    }

    #[test]
    fn only_reads_of_compacted_revisions_are_refused() {
        assert_eq!(read(30, 2, refused(COMPACTED)), []);
        assert_eq!(read(15, 2, refused(COMPACTED)), []);
        assert_eq!(read(15, 2, got()), []);
        assert_eq!(read(30, 3, got()), []);
        assert_eq!(read(30, 2, got())[0].rule, Rule::Compaction);
        assert_eq!(read(30, 3, refused(COMPACTED))[0].rule, Rule::Compaction);
        assert_eq!(read(5, 2, refused(COMPACTED))[0].rule, Rule::Compaction);
    }

    #[test]
    fn an_acknowledged_revision_must_not_be_refused_as_a_future_one() {
        assert_eq!(read(30, 4, refused(FUTURE)), []);
        assert_eq!(read(30, 3, refused(FUTURE))[0].rule, Rule::Compaction);
    }

    fn watched(from_revision: u64, message: EtcdWatchMessage) -> Vec<Violation> {
        let mut history =
            history(vec![(10, 20, Call::Compact { revision: 3 }, ok(3, Response::Compacted))]);
        let mut note = |at_us, message| {
            let (stream, watch_id, node) = (0, Some(1), 0);
            let header_revision = 3;
            let streamed =
                ReceivedStreamMessage { stream, watch_id, node, at_us, header_revision, message };
            history.streamed.push(streamed);
        };
        note(31, EtcdWatchMessage::Created { from_revision });
        note(32, message);
        check(&history)
    }

    #[test]
    fn only_a_watcher_below_the_compaction_revision_may_be_cancelled_as_compacted() {
        let compacted = |compact_revision| EtcdWatchMessage::Compacted { compact_revision };
        assert_eq!(watched(2, compacted(3)), []);
        assert_eq!(watched(3, compacted(3))[0].rule, Rule::Compaction);
        assert_eq!(watched(2, compacted(4))[0].rule, Rule::Compaction);
    }
}
