//! The rules about repairs that are in progress or were given up.

use crate::{
    condition::{Condition, Severity, State},
    deployment::Site,
};

const PAGE: &str = "runbook/damaged-data.md";

/// Adds the repairs of the members to `conditions`. A repair takes the place of the condition of its
/// damage, and keeps that one's consequences.
pub(super) fn add(site: &Site, conditions: &mut Vec<Condition>) {
    for (id, repairs) in &site.repairs {
        let Some(name) = site.member(*id).map(|member| member.name.as_str()) else { continue };
        let condition = match repairs.phase.as_str() {
            "running" => Condition::new(
                State::Repairing,
                Severity::Notice,
                format!("{name} is repairing itself"),
            )
            .advise(
                "Wait, and then look at its disk and memory.",
                "mainstay repairs",
                PAGE,
            ),
            "waiting" => {
                let headline = format!("{name} waits to repair itself");
                Condition::new(State::Repairing, Severity::Warning, headline).advise(
                    "If this lasts, remove what it waits for.",
                    "mainstay repairs",
                    PAGE,
                )
            }
            "gave_up" => {
                let headline = format!("{name} has given up repairing itself");
                Condition::new(State::RepairGivenUp, Severity::Critical, headline).advise(
                    "Its hardware is probably failing: replace the node.",
                    "mainstay repairs",
                    PAGE,
                )
            }
            _ => continue,
        };
        // The member that it replaces has the condition.
        let is_own = |it: &Condition| it.cluster_id == Some(site.cluster_id) && it.subject == name;
        if conditions.iter().any(|it| is_own(it) && it.state == State::Replacing) {
            continue;
        }
        let mut condition = condition.with(format!("It reports: {}.", repairs.detail));
        if let Some(at) = conditions.iter().position(|it| is_own(it) && it.state == State::Damaged)
        {
            let damage = conditions.remove(at);
            condition.severity = condition.severity.max(damage.severity);
            condition = condition.with_all(damage.consequences);
        }
        conditions.push(condition.about(name).at(site));
    }
}
