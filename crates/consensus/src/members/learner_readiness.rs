//! Tracks which learners keep up with the leader, and for how long.
//!
//! Pure: the caller supplies the time. A learner keeps up while it has everything that the leader's
//! log contained one second ago and its disk works. It is ready after it has kept up for a while
//! without interruption. A new leader starts counting from zero.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// How far a learner may be behind the leader, unless its link or a disk takes longer.
const LAG_MAX: Duration = Duration::from_secs(1);

/// The number of checks that are kept; there are four per second.
const SAMPLES_MAX: usize = 64;

/// The state of a learner at one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LearnerSample {
    /// The node.
    pub(crate) id: u64,
    /// The last entry that it is known to have; 0 for none.
    pub(crate) matched: u64,
    /// The time in which an entry reaches it if it keeps up.
    pub(crate) catch_up: Duration,
    /// Any other problem of the learner, as a clause.
    pub(crate) problem: Option<String>,
}

/// The recent checks.
#[derive(Debug, Default)]
pub(crate) struct LearnerReadiness {
    /// The ends of the leader's log at past times, oldest first.
    log_ends: VecDeque<(Duration, u64)>,
    learners: BTreeMap<u64, LearnerProgress>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct LearnerProgress {
    keeps_up_since: Option<Duration>,
    behind: u64,
    problem: Option<String>,
}

impl LearnerReadiness {
    /// Records that the leader's log ends at the index `end`, and updates since when each of the
    /// `learners` has kept up.
    ///
    /// A learner keeps up if it has no `problem`, and has every entry that the leader had
    /// [`LAG_MAX`] ago. On a slow link or disk it may lag by `catch_up` instead, the time that an
    /// entry needs to reach it.
    pub(crate) fn check(&mut self, now: Duration, end: u64, learners: Vec<LearnerSample>) {
        self.log_ends.push_back((now, end));
        if self.log_ends.len() > SAMPLES_MAX {
            self.log_ends.pop_front();
        }
        let previous = std::mem::take(&mut self.learners);
        for LearnerSample { id, matched, catch_up, problem } in learners {
            let allowed_lag = LAG_MAX.max(catch_up);
            // The newest sample that is old enough. Until there is one, the learner does not count
            // as keeping up.
            let required =
                self.log_ends.iter().rfind(|(at, _end)| now.saturating_sub(*at) >= allowed_lag);
            let keeps_up = problem.is_none() && required.is_some_and(|(_at, end)| matched >= *end);
            let since = previous.get(&id).and_then(|learner| learner.keeps_up_since);
            let keeps_up_since = keeps_up.then(|| since.unwrap_or(now));
            let behind = end.saturating_sub(matched);
            self.learners.insert(id, LearnerProgress { keeps_up_since, behind, problem });
        }
    }

    /// Forgets everything: this node does not lead.
    pub(crate) fn clear(&mut self) {
        self.log_ends.clear();
        self.learners.clear();
    }

    /// Why the learner `id` cannot be promoted yet, as a clause for a message. `None` once it has
    /// kept up for the time `stable` without interruption.
    pub(crate) fn not_ready_reason(
        &self,
        id: u64,
        now: Duration,
        stable: Duration,
    ) -> Option<String> {
        let Some(learner) = self.learners.get(&id) else {
            return Some("the leader has not looked at it yet".to_owned());
        };
        if let Some(problem) = &learner.problem {
            return Some(problem.clone());
        }
        let Some(since) = learner.keeps_up_since else {
            return Some(format!("it is {} log entries behind", learner.behind));
        };
        let kept_up = now.saturating_sub(since);
        (kept_up < stable).then(|| {
            let kept_up = kept_up.as_secs_f64();
            let stable = stable.as_secs_f64();
            format!("it has kept up for {kept_up:.1} s of the {stable:.0} s that are asked for")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STABLE: Duration = Duration::from_secs(10);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn check(
        readiness: &mut LearnerReadiness,
        ms: u64,
        end: u64,
        matched: u64,
        problem: Option<&str>,
    ) {
        let problem = problem.map(str::to_owned);
        readiness.check(
            at(ms),
            end,
            vec![LearnerSample { id: 4, matched, catch_up: Duration::ZERO, problem }],
        );
    }

    #[test]
    fn a_learner_is_ready_when_it_has_kept_up_for_a_while() {
        let mut readiness = LearnerReadiness::default();
        for step in 0..=44 {
            let ms = step * 250;
            // Half a second behind a log that grows by ten entries per check.
            check(&mut readiness, ms, step * 10, (step * 10).saturating_sub(20), None);
            let not_ready_reason = readiness.not_ready_reason(4, at(ms), STABLE);
            // In the first second there is no earlier position to compare with.
            assert_eq!(not_ready_reason.is_none(), ms >= 11_000, "{ms} ms: {not_ready_reason:?}");
        }
    }

    #[test]
    fn a_single_check_with_a_lag_or_a_hanging_disk_restarts_the_waiting_time() {
        for (matched, problem) in [(0, None), (100, Some("its disk hangs"))] {
            let mut readiness = LearnerReadiness::default();
            for step in 0..60 {
                check(&mut readiness, step * 250, 100, 100, None);
            }
            assert_eq!(readiness.not_ready_reason(4, at(15_000), STABLE), None);
            check(&mut readiness, 15_000, 100, matched, problem);
            let not_ready_reason =
                readiness.not_ready_reason(4, at(15_000), STABLE).expect("it is not ready");
            assert!(
                not_ready_reason.contains(problem.unwrap_or("100 log entries behind")),
                "{not_ready_reason}"
            );
            check(&mut readiness, 15_250, 100, 100, None);
            let not_ready_reason =
                readiness.not_ready_reason(4, at(16_250), STABLE).expect("it is not ready");
            assert!(not_ready_reason.contains("1.0 s of the 10 s"), "{not_ready_reason}");
        }
    }

    #[test]
    fn a_learner_is_not_ready_before_this_leader_has_checked_it() {
        let mut readiness = LearnerReadiness::default();
        for step in 0..60 {
            check(&mut readiness, step * 250, 1, 1, None);
        }
        assert!(readiness.not_ready_reason(5, at(15_000), STABLE).is_some());
        assert!(readiness.not_ready_reason(4, at(15_000), STABLE).is_none());
        readiness.clear();
        assert!(readiness.not_ready_reason(4, at(15_000), STABLE).is_some());
    }
}
