//! Checks the order of messages on watch streams of the etcd API.
//!
//! A watcher is created, receives events from its start revision on, and is cancelled, in this
//! order. The header revision of a stream never decreases and is never below the revision of an
//! event in the same message. A progress notification for the whole stream means that each of its
//! watchers has received all events up to that revision.

use std::collections::BTreeMap;

use crate::{
    checkers::{Rule, Violation},
    history::{EtcdWatchEvent, EtcdWatchMessage, History, ReceivedStreamMessage},
};

pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut streams: BTreeMap<u32, Stream> = BTreeMap::new();
    let mut violations = Vec::new();
    for streamed in &history.streamed {
        let stream = streams.entry(streamed.stream).or_default();
        violations.extend(stream.follow(streamed).map(|what| Violation {
            at_us: streamed.at_us,
            rule: Rule::WatchStream,
            node: Some(streamed.node),
            what: format!("stream {} {what}", streamed.stream),
        }));
    }
    violations
}

#[derive(Default)]
struct Stream {
    header_revision: u64,
    /// The open watchers, each with the lowest revision that may follow.
    watchers: BTreeMap<i64, u64>,
}

impl Stream {
    fn follow(&mut self, streamed: &ReceivedStreamMessage) -> Option<String> {
        let ReceivedStreamMessage { header_revision, watch_id, .. } = *streamed;
        let wrong = match (&streamed.message, watch_id) {
            // etcd sets the header revision to 0 in this message.
            (EtcdWatchMessage::Compacted { .. }, Some(id)) => return self.ends(id),
            (EtcdWatchMessage::Cancelled, Some(id)) => {
                // A watcher whose creation was refused is cancelled without having been created.
                self.watchers.remove(&id);
                None
            }
            (EtcdWatchMessage::Created { from_revision }, Some(id)) => {
                let from = match from_revision {
                    0 => header_revision + 1,
                    from => *from,
                };
                let before = self.watchers.insert(id, from);
                (id >= 0 && before.is_some()).then(|| format!("created watcher {id} again"))
            }
            (EtcdWatchMessage::Events(events), Some(id)) => {
                self.events(id, events, header_revision)
            }
            (EtcdWatchMessage::Progress, id) => {
                for (of, next) in &mut self.watchers {
                    if id.is_none_or(|id| id == *of) {
                        *next = (*next).max(header_revision + 1);
                    }
                }
                None
            }
            (_, None) => Some("told of no watcher".to_owned()),
        };
        let last = self.header_revision;
        self.header_revision = last.max(header_revision);
        let back = || format!("went back from revision {last} to {header_revision}");
        wrong.or_else(|| (header_revision < last).then(back))
    }

    fn ends(&mut self, id: i64) -> Option<String> {
        let known = self.watchers.remove(&id).is_some();
        (!known).then(|| format!("ended watcher {id}, which was not there"))
    }

    fn events(&mut self, id: i64, events: &[EtcdWatchEvent], header: u64) -> Option<String> {
        let Some(next) = self.watchers.get_mut(&id) else {
            return Some(format!("told of events of watcher {id}, which was not there"));
        };
        for event in events {
            let revision = event.pair.mod_revision;
            if revision < *next {
                return Some(format!(
                    "told watcher {id} of revision {revision} when {next} was to come"
                ));
            }
            // Several keys may change at one revision.
            *next = revision;
            if revision > header {
                return Some(format!("told of revision {revision} under a header of {header}"));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checkers::test_histories::bytes, history::WatchedKeyValue};

    fn events(revisions: &[u64]) -> EtcdWatchMessage {
        let event = |revision: &u64| EtcdWatchEvent {
            pair: WatchedKeyValue {
                key: bytes("k"),
                value: bytes("v"),
                create_revision: 2,
                mod_revision: *revision,
                version: revision - 1,
            },
            deleted: false,
            previous: None,
        };
        EtcdWatchMessage::Events(revisions.iter().map(event).collect())
    }

    const fn created(from_revision: u64) -> EtcdWatchMessage {
        EtcdWatchMessage::Created { from_revision }
    }

    /// Messages of watcher 1, or of the whole stream (`None`), with their header revisions.
    fn violations_of(messages: Vec<(Option<i64>, u64, EtcdWatchMessage)>) -> Vec<String> {
        let streamed = messages.into_iter().map(|(watch_id, header_revision, message)| {
            ReceivedStreamMessage {
                stream: 4,
                watch_id,
                node: 2,
                at_us: 9,
                header_revision,
                message,
            }
        });
        let history = History { streamed: streamed.collect(), ..History::default() };
        check(&history).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn a_stream_in_order_holds() {
        let reported = violations_of(vec![
            (Some(1), 5, created(3)),
            (Some(1), 5, events(&[3, 4])),
            (Some(1), 5, events(&[5, 5])),
            (None, 5, EtcdWatchMessage::Progress),
            (Some(1), 6, events(&[6])),
            (Some(1), 0, EtcdWatchMessage::Compacted { compact_revision: 9 }),
        ]);
        assert_eq!(reported, [] as [&str; 0]);
    }

    #[test]
    fn progress_ahead_of_events_is_found() {
        let reported = violations_of(vec![
            (Some(1), 5, created(0)),
            (None, 8, EtcdWatchMessage::Progress),
            (Some(1), 8, events(&[7])),
        ]);
        assert_eq!(reported, ["stream 4 told watcher 1 of revision 7 when 9 was to come"]);
    }

    #[test]
    fn a_header_that_goes_back_is_found() {
        let reported =
            violations_of(vec![(Some(1), 5, created(0)), (None, 4, EtcdWatchMessage::Progress)]);
        assert_eq!(reported, ["stream 4 went back from revision 5 to 4"]);
    }

    #[test]
    fn events_below_the_start_revision_of_a_watcher_are_found() {
        let reported = violations_of(vec![(Some(1), 5, created(9)), (Some(1), 6, events(&[6]))]);
        assert_eq!(reported, ["stream 4 told watcher 1 of revision 6 when 9 was to come"]);
    }

    #[test]
    fn events_for_an_unknown_or_cancelled_watcher_are_found() {
        let unknown = violations_of(vec![(Some(1), 5, events(&[5]))]);
        assert_eq!(unknown, ["stream 4 told of events of watcher 1, which was not there"]);
        let ended = violations_of(vec![
            (Some(1), 5, created(0)),
            (Some(1), 5, EtcdWatchMessage::Cancelled),
            (Some(1), 6, events(&[6])),
        ]);
        assert_eq!(ended.len(), 1);
    }
}
