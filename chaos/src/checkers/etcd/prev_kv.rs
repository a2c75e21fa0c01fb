//! Checks the previous value (`prev_kv`) of watch events.
//!
//! An event that creates a key has no previous value. The previous value of another write has the
//! same create revision, the preceding version, and is the newest known write before the event. It
//! may be missing, because it may be compacted.

use crate::{
    checkers::{
        Rule, Violation,
        known_writes::{KnownWrites, shown},
    },
    history::{EscapedBytes, EtcdWatchEvent, EtcdWatchMessage, History},
};

pub(super) fn check(history: &History, writes: &KnownWrites<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for streamed in &history.streamed {
        let EtcdWatchMessage::Events(events) = &streamed.message else { continue };
        violations.extend(events.iter().filter_map(|event| {
            let what = wrong(event, writes)?;
            let (key, revision) = (EscapedBytes(&event.pair.key), event.pair.mod_revision);
            Some(Violation {
                at_us: streamed.at_us,
                rule: Rule::WatchPrevious,
                node: Some(streamed.node),
                what: format!("stream {}: revision {revision} of {key} {what}", streamed.stream),
            })
        }));
    }
    violations
}

fn wrong(event: &EtcdWatchEvent, writes: &KnownWrites<'_>) -> Option<String> {
    let EtcdWatchEvent { pair, deleted, previous } = event;
    if !deleted && (pair.version == 1) != (pair.create_revision == pair.mod_revision) {
        let (version, created) = (pair.version, pair.create_revision);
        return Some(format!("is version {version}, created at {created}"));
    }
    let previous = previous.as_ref()?;
    if !deleted && pair.version == 1 {
        return Some(format!("created it over revision {}", previous.mod_revision));
    }
    let same_life =
        pair.version == previous.version + 1 && pair.create_revision == previous.create_revision;
    if previous.key != pair.key || !deleted && !same_life {
        return Some(format!(
            "is version {} of {}, but was version {} of {} before",
            pair.version, pair.create_revision, previous.version, previous.create_revision
        ));
    }
    let (newest, write) = writes.newest(&pair.key, pair.mod_revision - 1)?;
    let observe_state = newest < previous.mod_revision
        || newest == previous.mod_revision && write.value == Some(&previous.value);
    (!observe_state).then(|| {
        format!(
            "says that it was {} of revision {} before; but revision {newest} is {} by {}",
            EscapedBytes(&previous.value),
            previous.mod_revision,
            shown(write.value),
            write.source
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        checkers::test_histories::{bytes, created, history, overwritten, put},
        history::{ReceivedStreamMessage, WatchedKeyValue},
    };

    fn pair(value: &str, mod_revision: u64, version: u64) -> WatchedKeyValue {
        WatchedKeyValue {
            key: bytes("a"),
            value: bytes(value),
            create_revision: 2,
            mod_revision,
            version,
        }
    }

    fn reported(pair: WatchedKeyValue, previous: Option<WatchedKeyValue>) -> Vec<Violation> {
        let mut history = history(vec![
            (0, 1, put("a", "1"), created(2)),
            (2, 3, put("a", "2"), overwritten(3)),
            (4, 5, put("a", "3"), overwritten(4)),
        ]);
        let message =
            EtcdWatchMessage::Events(vec![EtcdWatchEvent { pair, deleted: false, previous }]);
        let (stream, watch_id, node, at_us, header_revision) = (0, Some(0), 0, 9, 4);
        history.streamed.push(ReceivedStreamMessage {
            stream,
            watch_id,
            node,
            at_us,
            header_revision,
            message,
        });
        let (writes, _contradictions) = KnownWrites::gather(&history);
        check(&history, &writes)
    }

    #[test]
    fn the_previous_value_is_the_preceding_write_or_absent() {
        assert_eq!(reported(pair("3", 4, 3), Some(pair("2", 3, 2))), []);
        assert_eq!(reported(pair("3", 4, 3), None), []);
        assert_eq!(reported(pair("1", 2, 1), None), []);
    }

    #[test]
    fn an_older_write_or_another_value_is_found() {
        for previous in [pair("1", 2, 1), pair("1", 2, 2), pair("x", 3, 2)] {
            let violations = reported(pair("3", 4, 3), Some(previous));
            assert_eq!(violations[0].rule, Rule::WatchPrevious);
        }
        assert_eq!(reported(pair("1", 2, 1), Some(pair("0", 1, 1))).len(), 1);
    }
}
