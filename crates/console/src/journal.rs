//! Records for the time line what nothing else keeps: changes of members, of read-only mode and of
//! alerts, as this node saw them.
//!
//! It compares one reading a second with the one before, so it misses what lasts less.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_admin::Node;
use mainstay_api::Alert;
use mainstay_consensus::{Cluster, ReadOnlyReason};
use mainstay_world::{EventLog, History, wall_clock_ms};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::format::label;

/// The stored entries.
const ENTRIES: EventLog<Entry> = EventLog {
    kind: "events",
    keep: 1_000,
    encode: |event| serde_json::to_vec(event).ok(),
    decode: |bytes| serde_json::from_slice(bytes).ok(),
};

/// The readings for each look at the alerts, which takes a whole report.
const READINGS_PER_REPORT: u32 = 5;

/// What has happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Change {
    Membership,
    MemberSilent,
    MemberHeard,
    WritesRefused,
    WritesAccepted,
    AlertFired,
    AlertResolved,
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) at_ms: u64,
    pub(super) change: Change,
    pub(super) title: String,
    pub(super) detail: String,
}

/// The journal of a node.
pub(super) struct Journal {
    history: Arc<dyn History>,
    /// The last reading, and the readings so far.
    last: Mutex<(Option<Reading>, u32)>,
}

#[derive(Debug, Clone, Default)]
struct Reading {
    members: BTreeMap<u64, MemberReading>,
    read_only: Option<ReadOnlyReason>,
    alerts: Vec<Alert>,
}

#[derive(Debug, Clone)]
struct MemberReading {
    name: String,
    is_voter: bool,
    /// `None` until it is first heard.
    is_heard: Option<bool>,
}

impl Journal {
    pub(super) fn new(history: Arc<dyn History>) -> Self {
        Self { history, last: Mutex::default() }
    }

    /// Takes a reading; called once a second.
    pub(super) fn poll(&self, cluster: &Cluster, node: &Node) {
        let status = cluster.status();
        let (last, readings) = &mut *self.last.lock();
        // A node that is still joining or replaying its log sees changes of long ago.
        let is_member = status.leader.is_some() && status.members.contains_key(&status.node_id);
        if last.is_none() && !is_member {
            return;
        }
        let members = status.members.values().map(|member| {
            let was_heard = last.as_ref().and_then(|last| last.members.get(&member.id)?.is_heard);
            let is_heard = (member.healthy || was_heard.is_some()).then_some(member.healthy);
            let name = member.record.name.clone();
            (member.id, MemberReading { name, is_voter: member.voter, is_heard })
        });
        let alerts = match &*last {
            Some(last) if *readings % READINGS_PER_REPORT != 0 => last.alerts.clone(),
            _ => node.reliability.report().alerts,
        };
        // The role of a site has a history of its own.
        let read_only = node.service.write_conditions().reason();
        let read_only = read_only.filter(|reason| *reason != ReadOnlyReason::DisasterRecovery);
        let reading = Reading { members: members.collect(), read_only, alerts };
        for entry in last.iter().flat_map(|last| reading.changes_since(last, wall_clock_ms())) {
            ENTRIES.append(self.history.as_ref(), &entry);
        }
        (*last, *readings) = (Some(reading), readings.wrapping_add(1));
    }

    /// The newest entries, newest first.
    pub(super) fn newest(&self, limit: usize) -> Vec<Entry> {
        ENTRIES.newest(self.history.as_ref(), limit).collect()
    }
}

impl Reading {
    fn changes_since(&self, last: &Self, at_ms: u64) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut record = |change, title: String, detail: &str| {
            entries.push(Entry { at_ms, change, title, detail: detail.to_owned() });
        };
        for (id, MemberReading { name, is_voter, is_heard }) in &self.members {
            let role = if *is_voter { "voter" } else { "learner" };
            let Some(before) = last.members.get(id) else {
                record(Change::Membership, format!("{name} joined as a {role}"), "");
                continue;
            };
            if before.is_voter != *is_voter {
                record(Change::Membership, format!("{name} became a {role}"), "");
            }
            match (before.is_heard, is_heard) {
                (Some(true), Some(false)) => {
                    record(Change::MemberSilent, format!("{name} stopped answering"), "");
                }
                (Some(false), Some(true)) => {
                    record(Change::MemberHeard, format!("{name} answers again"), "");
                }
                _ => {}
            }
        }
        for (id, member) in last.members.iter().filter(|(id, _)| !self.members.contains_key(id)) {
            record(
                Change::Membership,
                format!("{} was removed", member.name),
                &format!("node {id}"),
            );
        }
        match self.read_only {
            same if same == last.read_only => {}
            Some(reason) => {
                record(Change::WritesRefused, "Writes are refused".into(), reason.why())
            }
            None => record(Change::WritesAccepted, "Writes are accepted again".into(), ""),
        }
        let title = |what: &str, alert: &Alert| match alert.subject.as_str() {
            "" => format!("{what}: {}", label(&alert.name)),
            subject => format!("{what}: {} ({subject})", label(&alert.name)),
        };
        for alert in self.alerts.iter().filter(|alert| !last.has(alert)) {
            record(Change::AlertFired, title("Alert", alert), &alert.summary);
        }
        for alert in last.alerts.iter().filter(|alert| !self.has(alert)) {
            record(Change::AlertResolved, title("Resolved", alert), "");
        }
        entries
    }

    fn has(&self, alert: &Alert) -> bool {
        self.alerts.iter().any(|own| own.name == alert.name && own.subject == alert.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(members: &[(u64, bool, Option<bool>)]) -> Reading {
        let members = members.iter().map(|&(id, is_voter, is_heard)| {
            (id, MemberReading { name: format!("n{id}"), is_voter, is_heard })
        });
        Reading { members: members.collect(), ..Reading::default() }
    }

    fn titles(last: &Reading, next: &Reading) -> Vec<String> {
        next.changes_since(last, 0).into_iter().map(|entry| entry.title).collect()
    }

    #[test]
    fn every_change_of_a_member_is_recorded_but_not_its_first_heartbeat() {
        let last = reading(&[(1, true, Some(true)), (2, false, None), (3, true, Some(false))]);
        let next = reading(&[(1, true, Some(false)), (2, true, Some(true)), (4, false, None)]);
        assert_eq!(
            titles(&last, &next),
            [
                "n1 stopped answering",
                "n2 became a voter",
                "n4 joined as a learner",
                "n3 was removed"
            ]
        );
        assert!(titles(&next, &next).is_empty());
    }

    #[test]
    fn alerts_and_read_only_mode_are_recorded_when_they_begin_and_end() {
        let (name, subject) = ("member_down".to_owned(), "n2".to_owned());
        let alerts = vec![Alert { name, subject, summary: String::new(), since_ms: 0 }];
        let bad = Reading { alerts, read_only: Some(ReadOnlyReason::Quota), ..reading(&[]) };
        assert_eq!(titles(&reading(&[]), &bad), ["Writes are refused", "Alert: Member down (n2)"]);
        assert_eq!(
            titles(&bad, &reading(&[])),
            ["Writes are accepted again", "Resolved: Member down (n2)"]
        );
    }
}
