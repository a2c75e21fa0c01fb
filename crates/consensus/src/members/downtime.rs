//! Counts for how long members have not responded, across changes of leader.
//!
//! The leader pings all members about once a second. It counts the time between two consecutive
//! checks at which a quorum responded and the member did not, up to a few seconds: a leader that is
//! cut off counts nothing, and a long pause counts little. While a member is silent, the leader
//! reports each check to the others, and the next leader continues from the last report; if that
//! leader has just started, the others remind it. Otherwise a dead voter would stay for ever in a
//! cluster whose leader changes often.
//!
//! A report is only a hint: it is ignored when it is old, and for every member that this node has
//! heard since; and a leader pings again before it acts.
//!
//! Pure: the caller supplies the time, counted from any fixed moment.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mainstay_peer::message::DowntimeReport;
use mainstay_world::whole_ms;

/// The maximum time that counts between two checks. They are a second apart, or as long as a change
/// of members takes; after a longer gap this node was not listening.
const STEP_MAX: Duration = Duration::from_secs(5);

/// The maximum age of a report from which a new leader continues: longer than most elections take,
/// and too short for a member to return, be heard by others, and fail again.
const REPORT_AGE_MAX: Duration = Duration::from_secs(60);

/// For how long a new leader without a report accepts reminders.
const REMINDER_WINDOW: Duration = Duration::from_secs(10);

/// A member that this node heard within this time is not silent, whatever a leader reports.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// The silent members, as far as this node knows.
#[derive(Debug, Default)]
pub(crate) struct MemberDowntimes {
    durations: BTreeMap<u64, Duration>,
    last_update: Option<Update>,
    /// The last check at which a quorum responded, by this leader or the one that it continues from.
    last_quorum_check: Option<Duration>,
    /// Until when this leader accepts reminders.
    accepts_reminders_until: Duration,
}

/// When the downtimes were updated, and in the term of which leader.
#[derive(Debug, Clone, Copy)]
struct Update {
    term: u64,
    at: Duration,
}

impl MemberDowntimes {
    /// Decides where a newly elected leader starts counting the downtimes of silent members.
    ///
    /// If it has recent figures from an earlier leader, it continues from those, except for members
    /// that it has heard since. Otherwise it starts from zero, and for a while accepts the figures
    /// that followers send it ("reminders"). `last_heard` says when this node last heard a member.
    pub(crate) fn take_over(
        &mut self,
        now: Duration,
        last_heard: impl Fn(u64) -> Option<Duration>,
    ) {
        match self.last_update {
            Some(Update { at, .. }) if now.saturating_sub(at) <= REPORT_AGE_MAX => {
                self.durations.retain(|id, _downtime| is_unheard_since(at, last_heard(*id)));
                // The next check counts from the time of those figures, and no reminders are
                // needed.
                self.last_quorum_check = Some(at);
                self.accepts_reminders_until = Duration::ZERO;
            }
            _ => {
                self.forget();
                self.accepts_reminders_until = now + REMINDER_WINDOW;
            }
        }
    }

    /// Adopts the downtimes in a reminder: the previous leader's last `report`, which a follower
    /// has passed on to this new leader. Only a leader that started counting from zero accepts
    /// reminders, and only shortly after its election. A report that is too old is ignored.
    ///
    /// Members that have responded since the report are left out. `last_heard` says when this node
    /// last heard a member.
    pub(crate) fn on_reminder(
        &mut self,
        now: Duration,
        report: &DowntimeReport,
        last_heard: impl Fn(u64) -> Option<Duration>,
    ) {
        let age = Duration::from_millis(report.age_ms);
        if now > self.accepts_reminders_until || age > REPORT_AGE_MAX {
            return;
        }
        let reported_at = now.saturating_sub(age);
        for (id, downtime_ms) in &report.members {
            // Once this leader has pinged the members itself, those without a downtime have
            // responded.
            let has_responded =
                self.last_quorum_check.is_some() && !self.durations.contains_key(id);
            if !has_responded && is_unheard_since(reported_at, last_heard(*id)) {
                let downtime = self.durations.entry(*id).or_default();
                *downtime = Duration::from_millis(*downtime_ms).max(*downtime);
            }
        }
    }

    /// The last downtime report of an earlier leader, for this follower to pass on to the new
    /// leader of `term`. Members that this node has heard since that report are left out. `None` if
    /// there is no such report, if it is too old, or if no member is left.
    pub(crate) fn reminder(
        &self,
        now: Duration,
        term: u64,
        last_heard: impl Fn(u64) -> Option<Duration>,
    ) -> Option<DowntimeReport> {
        let update = self.last_update.filter(|update| update.term < term)?;
        let age = now.saturating_sub(update.at);
        let mut report = self.report(update.term);
        report.age_ms = whole_ms(age);
        report.members.retain(|(id, _downtime_ms)| is_unheard_since(update.at, last_heard(*id)));
        (age <= REPORT_AGE_MAX && !report.members.is_empty()).then_some(report)
    }

    /// Records a round of pings (a "check") by the leader of `term`. The downtimes of members that
    /// responded are cleared. If a quorum responded, the downtime of each `silent` member grows by
    /// the time since the previous check, at most [`STEP_MAX`].
    pub(crate) fn check(
        &mut self,
        now: Duration,
        term: u64,
        silent: &BTreeSet<u64>,
        has_quorum: bool,
    ) {
        // Another node has led since this check began.
        if self.last_update.is_some_and(|update| term < update.term) {
            return;
        }
        self.durations.retain(|id, _downtime| silent.contains(id));
        let previous_check = self.last_quorum_check.take();
        // Without a quorum, this leader may be the one that is cut off, so no downtime is added.
        // `last_quorum_check` stays cleared, so that the next check does not count this gap either.
        if !has_quorum {
            return;
        }
        let step = previous_check.map_or(Duration::ZERO, |previous_check| {
            now.saturating_sub(previous_check).min(STEP_MAX)
        });
        for id in silent {
            // A member that is silent for the first time starts at zero: it responded to the
            // previous check.
            self.durations.entry(*id).and_modify(|downtime| *downtime += step).or_default();
        }
        self.last_quorum_check = Some(now);
        self.last_update = Some(Update { term, at: now });
    }

    /// On a follower, replaces the downtimes with those in a leader's `report`, unless they already
    /// come from a later term. Members that this node has just heard are left out. `last_heard`
    /// says when this node last heard a member.
    pub(crate) fn on_report(
        &mut self,
        now: Duration,
        report: &DowntimeReport,
        last_heard: impl Fn(u64) -> Option<Duration>,
    ) {
        if self.last_update.is_some_and(|update| report.term < update.term) {
            return;
        }
        let is_silent =
            |id: u64| last_heard(id).is_none_or(|at| now.saturating_sub(at) >= SILENCE_MIN);
        let members = report.members.iter().filter(|(id, _downtime_ms)| is_silent(*id));
        self.durations =
            members.map(|(id, downtime_ms)| (*id, Duration::from_millis(*downtime_ms))).collect();
        self.last_update = Some(Update { term: report.term, at: now });
        self.last_quorum_check = None;
    }

    /// Forgets everything.
    pub(crate) fn forget(&mut self) {
        self.durations.clear();
        self.last_update = None;
        self.last_quorum_check = None;
    }

    /// The silent members, and for how long each has not responded.
    pub(crate) const fn durations(&self) -> &BTreeMap<u64, Duration> {
        &self.durations
    }

    /// The current downtimes, as the leader of `term` sends them to the other members.
    pub(crate) fn report(&self, term: u64) -> DowntimeReport {
        let members = self.durations.iter().map(|(id, downtime)| (*id, whole_ms(*downtime)));
        DowntimeReport { term, age_ms: 0, members: members.collect() }
    }
}

/// Whether this node has not heard a member since `at`; `heard` is when it last did.
fn is_unheard_since(at: Duration, heard: Option<Duration>) -> bool {
    heard.is_none_or(|heard| heard <= at)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEAD: u64 = 4;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn unheard(_id: u64) -> Option<Duration> {
        None
    }

    fn dead() -> BTreeSet<u64> {
        BTreeSet::from([DEAD])
    }

    /// Checks a member that does not respond once a second, from one time to another.
    fn checks(downtimes: &mut MemberDowntimes, term: u64, from: u64, to: u64) {
        for second in from..=to {
            downtimes.check(at(second), term, &dead(), true);
        }
    }

    fn durations(downtimes: &MemberDowntimes) -> Option<u64> {
        downtimes.durations().get(&DEAD).map(Duration::as_secs)
    }

    #[test]
    fn silence_lasts_over_a_change_of_leader() {
        let (mut first, mut second) = (MemberDowntimes::default(), MemberDowntimes::default());
        checks(&mut first, 1, 0, 400);
        assert_eq!(durations(&first), Some(400));
        second.on_report(at(400), &first.report(1), unheard);
        second.take_over(at(403), unheard);
        checks(&mut second, 2, 403, 603);
        assert_eq!(durations(&second), Some(603));
        // The first node leads again, after it received the report.
        first.on_report(at(603), &second.report(2), unheard);
        first.take_over(at(604), unheard);
        checks(&mut first, 3, 604, 605);
        assert_eq!(durations(&first), Some(605));
    }

    #[test]
    fn a_long_time_without_a_leader_counts_like_a_pause() {
        let report = DowntimeReport { term: 1, age_ms: 0, members: vec![(DEAD, 400_000)] };
        let mut downtimes = MemberDowntimes::default();
        downtimes.on_report(at(400), &report, unheard);
        downtimes.take_over(at(450), unheard);
        checks(&mut downtimes, 2, 450, 450);
        assert_eq!(durations(&downtimes), Some(405));
    }

    #[test]
    fn a_response_resets_the_time_of_silence() {
        let mut downtimes = MemberDowntimes::default();
        checks(&mut downtimes, 1, 0, 500);
        downtimes.check(at(501), 1, &BTreeSet::new(), true);
        checks(&mut downtimes, 1, 502, 510);
        assert_eq!(durations(&downtimes), Some(8));
    }

    #[test]
    fn a_leader_that_is_cut_off_or_paused_counts_no_silence() {
        let mut downtimes = MemberDowntimes::default();
        checks(&mut downtimes, 1, 0, 10);
        // It was paused for an hour.
        downtimes.check(at(3_610), 1, &dead(), true);
        assert_eq!(durations(&downtimes), Some(15));
        // Only the leader itself responds for an hour.
        for second in 3_611..7_211 {
            downtimes.check(at(second), 1, &BTreeSet::from([2, 3, DEAD]), false);
        }
        downtimes.check(at(7_211), 1, &dead(), true);
        assert_eq!(downtimes.durations(), &BTreeMap::from([(DEAD, at(15))]));
        downtimes.check(at(7_212), 1, &dead(), true);
        assert_eq!(durations(&downtimes), Some(16));
    }

    #[test]
    fn a_new_leader_drops_old_reports_and_members_that_it_has_heard_since() {
        let report =
            DowntimeReport { term: 1, age_ms: 0, members: vec![(DEAD, 500_000), (5, 300_000)] };
        let heard = |id| (id == DEAD).then(|| at(102));
        let mut downtimes = MemberDowntimes::default();
        downtimes.on_report(at(100), &report, heard);
        downtimes.take_over(at(103), heard);
        assert_eq!(downtimes.durations(), &BTreeMap::from([(5, at(300))]));
        downtimes.on_report(at(200), &report, unheard);
        downtimes.take_over(at(261), unheard);
        assert!(downtimes.durations().is_empty());
    }

    #[test]
    fn a_leader_that_has_just_started_is_reminded_by_the_others() {
        let (mut follower, mut started) = (MemberDowntimes::default(), MemberDowntimes::default());
        let mut first = MemberDowntimes::default();
        checks(&mut first, 1, 0, 400);
        follower.on_report(at(1_400), &first.report(1), unheard);
        let reminder = follower.reminder(at(1_405), 2, unheard).expect("it knows something");
        assert_eq!((reminder.term, reminder.age_ms), (1, 5_000));
        assert_eq!(follower.reminder(at(1_405), 1, unheard), None, "who told needs no reminder");
        assert_eq!(follower.reminder(at(1_405), 2, |_id| Some(at(1_401))), None);
        assert_eq!(follower.reminder(at(1_500), 2, unheard), None, "that is too long ago");

        // The clock of a process that has just started begins at zero.
        started.take_over(at(2), unheard);
        started.check(at(2), 2, &dead(), true);
        started.on_reminder(at(3), &reminder, unheard);
        started.check(at(3), 2, &dead(), true);
        assert_eq!(durations(&started), Some(401));
        started.check(at(4), 2, &BTreeSet::new(), true);
        started.on_reminder(at(5), &reminder, unheard);
        assert_eq!(durations(&started), None, "it has answered");
        started.check(at(6), 2, &dead(), true);
        started.on_reminder(at(13), &reminder, unheard);
        assert_eq!(durations(&started), Some(0), "only in the beginning");
    }

    #[test]
    fn a_follower_ignores_reports_about_members_that_it_hears_and_of_former_leaders() {
        let report = |term, downtime_ms| {
            let members = vec![(DEAD, downtime_ms)];
            DowntimeReport { term, age_ms: 0, members }
        };
        let mut downtimes = MemberDowntimes::default();
        downtimes.on_report(at(100), &report(3, 500_000), |_id| Some(at(100)));
        assert_eq!(durations(&downtimes), None);
        downtimes.on_report(at(101), &report(3, 501_000), |_id| Some(at(100)));
        assert_eq!(durations(&downtimes), Some(501));
        downtimes.on_report(at(102), &report(2, 900_000), unheard);
        assert_eq!(durations(&downtimes), Some(501));
        downtimes.check(at(102), 2, &BTreeSet::new(), true);
        assert_eq!(durations(&downtimes), Some(501));
        downtimes.on_report(
            at(103),
            &DowntimeReport { term: 3, age_ms: 0, members: Vec::new() },
            unheard,
        );
        assert_eq!(durations(&downtimes), None, "the leader hears it again");
    }
}
