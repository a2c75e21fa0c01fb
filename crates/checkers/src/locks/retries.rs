//! Checks what became of requests for locks that were repeated or abandoned.

use std::collections::BTreeMap;

use crate::{
    Rule, Violation,
    history::{
        AbandonedLock, EscapedBytes, History, KeyedLockOutcome, KeyedLockResponse, SecondsDisplay,
    },
};

/// The longest time for which the manual lets a lock stay with a caller who cannot know of it.
const ABANDONED_MS_MAX: u64 = 5_000;

/// `losses_us` are the times of the failovers that may lose writes, and with them the record of an
/// idempotency key or the end of a lease.
pub(super) fn check(history: &History, losses_us: &[u64]) -> Vec<Violation> {
    let is_kept = |from_us, to_us| !losses_us.iter().any(|us| (from_us..=to_us).contains(us));
    let mut by_key: BTreeMap<&str, Vec<&KeyedLockResponse>> = BTreeMap::new();
    for response in &history.keyed_lock_responses {
        if is_kept(response.asked_us, response.received_us) {
            by_key.entry(&response.idempotency_key).or_default().push(response);
        }
    }
    let abandoned = history.abandoned_locks.iter().filter(|it| is_kept(it.asked_us, it.seen_us));
    let repeated = by_key.values().filter_map(|responses| second_acquisition(responses));
    repeated.chain(abandoned.filter_map(stays)).collect()
}

/// The first grant among the responses for one key that another response rules out.
fn second_acquisition(responses: &[&KeyedLockResponse]) -> Option<Violation> {
    responses.iter().find_map(|grant| {
        let KeyedLockOutcome::Granted(token) = grant.outcome else { return None };
        let conflict = responses.iter().find_map(|other| {
            let at = SecondsDisplay(other.received_us);
            match other.outcome {
                KeyedLockOutcome::Granted(earlier) if earlier < token => {
                    Some(format!("it got the token {earlier} at {at}"))
                }
                KeyedLockOutcome::Ended if other.received_us < grant.sent_us => {
                    Some(format!("its acquisition was over at {at}"))
                }
                // After a refusal, the same key may ask again.
                KeyedLockOutcome::Granted(_) | KeyedLockOutcome::Refused | KeyedLockOutcome::Ended => None,
            }
        })?;
        let (key, name) = (&grant.idempotency_key, EscapedBytes(&grant.name));
        let what = format!(
            "the idempotency key {key} got the lock {name} with the token {token}, although {conflict}"
        );
        Some(Violation { at_us: grant.received_us, rule: Rule::OneAcquisition, node: None, what })
    })
}

fn stays(lock: &AbandonedLock) -> Option<Violation> {
    let AbandonedLock { client, remaining_ms, .. } = *lock;
    let (name, gone) = (EscapedBytes(&lock.name), SecondsDisplay(lock.abandoned_us));
    let what = format!(
        "client {client} holds the lock {name} for {remaining_ms} ms more, although it had gone at \
         {gone}, before its turn, and never learnt its lease"
    );
    let violation = Violation { at_us: lock.seen_us, rule: Rule::AbandonedLock, node: None, what };
    (remaining_ms > ABANDONED_MS_MAX).then_some(violation)
}

#[cfg(test)]
mod tests {
    use super::{
        KeyedLockOutcome::{Ended, Granted, Refused},
        *,
    };
    use crate::test_histories::bytes;

    fn rules(history: &History, losses_us: &[u64]) -> Vec<Rule> {
        check(history, losses_us).iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn a_key_gets_one_token_also_after_a_refusal_and_none_after_its_end() {
        for (responses, losses_us, is_broken) in [
            ([(0, 5, Granted(7)), (1, 9, Granted(7))], &[][..], false),
            ([(0, 5, Granted(7)), (1, 9, Granted(8))], &[], true),
            ([(0, 5, Granted(7)), (1, 9, Granted(8))], &[6], false),
            ([(0, 5, Refused), (6, 9, Granted(7))], &[], false),
            ([(0, 5, Ended), (1, 9, Granted(7))], &[], false),
            ([(0, 5, Ended), (6, 9, Granted(7))], &[], true),
        ] {
            let response = |(sent_us, received_us, outcome)| KeyedLockResponse {
                name: bytes("a"),
                idempotency_key: "k".to_owned(),
                asked_us: 0,
                sent_us,
                received_us,
                outcome,
            };
            let keyed_lock_responses = responses.map(response).to_vec();
            let found = rules(&History { keyed_lock_responses, ..History::default() }, losses_us);
            assert_eq!(found == [Rule::OneAcquisition], is_broken, "{responses:?}");
        }
    }

    #[test]
    fn an_abandoned_lock_has_at_most_five_seconds_left() {
        let found = |remaining_ms| {
            let (name, asked_us, abandoned_us, seen_us) = (bytes("a"), 1, 2, 3);
            let lock =
                AbandonedLock { name, client: 0, asked_us, abandoned_us, seen_us, remaining_ms };
            rules(&History { abandoned_locks: vec![lock], ..History::default() }, &[])
        };
        assert_eq!(found(5_000), []);
        assert_eq!(found(5_001), [Rule::AbandonedLock]);
    }
}
