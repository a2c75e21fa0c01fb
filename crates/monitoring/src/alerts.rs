//! Turns conditions into alerts: one fires when its condition has held for a while, and is resolved
//! when the condition has been absent for a while. So an election or a flapping link wakes nobody.
//!
//! Firing alerts are kept in the node's history, because an alert that a restart cures must be
//! resolved, too.

pub(crate) mod webhooks;

use std::{sync::Arc, time::Duration};

use mainstay_api::Alert;
use mainstay_diagnosis::AlertCondition;
use mainstay_world::{History, Instant};

/// The kind of records in the node's history.
const KIND: &str = "alerts";

/// How long a condition must be absent before its alert is resolved.
const HOLD: Duration = Duration::from_secs(5);

/// An alert begins to fire, or is resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AlertTransition {
    pub(crate) alert: Alert,
    pub(crate) fires: bool,
}

/// The alerts of a node.
pub(crate) struct Alerts {
    history: Arc<dyn History>,
    tracked: Vec<TrackedAlert>,
}

struct TrackedAlert {
    alert: Alert,
    phase: AlertPhase,
    since: Instant,
    absent_since: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AlertPhase {
    Pending,
    Firing,
    /// It fired before the restart. It is announced again, since its notification may be lost.
    Inherited,
}

impl Alerts {
    pub(crate) fn load(history: Arc<dyn History>) -> Self {
        let record = history.newest(KIND, 1).pop();
        let alerts: Option<Vec<Alert>> =
            record.and_then(|it| serde_json::from_slice(&it.bytes).ok());
        let inherit = |alert| TrackedAlert::new(alert, AlertPhase::Inherited);
        Self { history, tracked: alerts.into_iter().flatten().map(inherit).collect() }
    }

    /// Takes all conditions that hold at `now_ms` since 1970.
    pub(crate) fn update(
        &mut self,
        mut conditions: Vec<AlertCondition>,
        now_ms: u64,
    ) -> Vec<AlertTransition> {
        let mut changes = Vec::new();
        self.tracked.retain_mut(|tracked| {
            let Some(at) = conditions.iter().position(|condition| tracked.is_of(condition)) else {
                if tracked.phase == AlertPhase::Pending {
                    return false;
                }
                let is_over =
                    tracked.absent_since.get_or_insert_with(Instant::now).elapsed() >= HOLD;
                changes.extend(
                    is_over.then(|| AlertTransition { alert: tracked.alert.clone(), fires: false }),
                );
                return !is_over;
            };
            let condition = conditions.remove(at);
            (tracked.alert.summary, tracked.absent_since) = (condition.summary, None);
            if tracked.phase != AlertPhase::Firing && tracked.since.elapsed() >= condition.hold {
                tracked.phase = AlertPhase::Firing;
                changes.push(AlertTransition { alert: tracked.alert.clone(), fires: true });
            }
            true
        });
        for AlertCondition { name, subject, summary, .. } in conditions {
            let alert = Alert { name: name.to_owned(), subject, summary, since_ms: now_ms };
            self.tracked.push(TrackedAlert::new(alert, AlertPhase::Pending));
        }
        if !changes.is_empty() {
            let record = serde_json::to_vec(&self.firing()).expect("alerts are plain data");
            self.history.append(KIND, record.into(), 1);
        }
        changes
    }

    /// The alerts that fire, oldest first.
    pub(crate) fn firing(&self) -> Vec<Alert> {
        let firing = self.tracked.iter().filter(|tracked| tracked.phase != AlertPhase::Pending);
        firing.map(|tracked| tracked.alert.clone()).collect()
    }
}

impl TrackedAlert {
    fn new(alert: Alert, phase: AlertPhase) -> Self {
        Self { alert, phase, since: Instant::now(), absent_since: None }
    }

    fn is_of(&self, condition: &AlertCondition) -> bool {
        self.alert.name == condition.name && self.alert.subject == condition.subject
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::MemoryHistory;

    use super::*;

    /// Plays one second for each character: `x` while the condition holds. The result has `F` where
    /// the alert fires and `R` where it is resolved.
    async fn play(history: &Arc<MemoryHistory>, seconds: &str) -> String {
        let mut alerts = Alerts::load(Arc::clone(history) as _);
        let mut transitions = String::new();
        for second in seconds.chars() {
            let condition =
                (second == 'x').then(|| AlertCondition::new("fire", "roof", String::new()));
            transitions.push(match alerts.update(condition.into_iter().collect(), 0).pop() {
                Some(AlertTransition { fires: true, .. }) => 'F',
                Some(AlertTransition { fires: false, .. }) => 'R',
                None => '.',
            });
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        transitions
    }

    #[tokio::test(start_paused = true)]
    async fn short_disturbances_and_short_recoveries_are_not_announced() {
        let transitions = play(&Arc::default(), "xxxxx.xxxxxxx.....xx.......").await;
        assert_eq!(transitions, "...........F.............R.");
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_restart_an_alert_fires_again_or_is_resolved() {
        let history = Arc::default();
        assert_eq!(play(&history, "xxxxxxx").await, ".....F.");
        assert_eq!(play(&history, "..xxxxx").await, ".....F.");
        assert_eq!(play(&history, ".......").await, ".....R.");
        assert_eq!(play(&history, ".......").await, ".......");
    }
}
