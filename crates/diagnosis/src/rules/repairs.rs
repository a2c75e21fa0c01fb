//! The rules about damage, voters whose stores differ, and repairs that are in progress or were given up.

use mainstay_api::{Fact, RepairPhase};

use crate::{
    condition::Condition,
    deployment::{Member, Site},
    state::{Severity, State},
    table::FactKind,
    text::{count, list},
};

const DAMAGED_DATA: &str = "runbook/damaged-data.md";
const LOST_WRITES_PAGE: &str = "runbook/lost-writes.md";

/// Adds the repairs of the members to `conditions`. A repair takes the place of the condition of its
/// damage, and keeps that one's consequences.
pub(super) fn add(site: &Site, conditions: &mut Vec<Condition>) {
    for (id, repairs) in &site.repairs {
        let Some(name) = site.member(*id).map(|member| member.name.as_str()) else { continue };
        let in_phase = |state, severity, what: &str, advice: &str| {
            Condition::new(state, severity, format!("{name} {what}")).advise(
                advice,
                "mainstay repairs",
                DAMAGED_DATA,
            )
        };
        let condition = match repairs.phase() {
            RepairPhase::Running => {
                let advice = "Wait, and then look at its disk and memory.";
                in_phase(State::Repairing, Severity::Notice, "is repairing itself", advice)
            }
            RepairPhase::Waiting => {
                let advice = "If this lasts, remove what it waits for.";
                in_phase(State::Repairing, Severity::Warning, "waits to repair itself", advice)
            }
            RepairPhase::GaveUp => {
                let what = "has given up repairing itself";
                let advice = "Its hardware is probably failing: replace the node.";
                in_phase(State::RepairGivenUp, Severity::Critical, what, advice)
            }
            RepairPhase::LostWrites => lost_writes(name),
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
            // A member that keeps lost writes does not vote, unlike one with other damage.
            if condition.state != State::LostWrites {
                condition = condition.with_all(damage.consequences);
            }
        }
        conditions.push(condition.about(name).at(site));
    }
    let facts = site.members.iter().flat_map(|member| &member.facts);
    for Fact { subject: name, detail, .. } in facts.filter(|fact| FactKind::LostWrites.is(fact)) {
        if !conditions.iter().any(|it| it.state == State::LostWrites && it.subject == *name) {
            let condition = lost_writes(name).with(format!("It has reported: {detail}."));
            conditions.push(condition.about(name).at(site));
        }
    }
}

fn lost_writes(holder: &str) -> Condition {
    let headline = format!("Acknowledged writes are lost, and {holder} has them");
    Condition::new(State::LostWrites, Severity::Critical, headline).advise(
        "Keep its data directory, which may be the only copy, and list them.",
        "mainstay lost-writes --data-dir DIR",
        LOST_WRITES_PAGE,
    )
}

/// A sentence for each member that keeps damaged files.
pub(super) fn kept_files(site: &Site) -> impl Iterator<Item = String> {
    site.repairs.iter().filter(|(_id, repairs)| repairs.kept_files > 0).filter_map(
        |(id, repairs)| {
            let (name, files) =
                (&site.member(*id)?.name, count(repairs.kept_files, "damaged file"));
            Some(format!("{name} keeps {files} from earlier repairs; see docs/{DAMAGED_DATA}."))
        },
    )
}

pub(super) fn of_damage(site: &Site) -> impl Iterator<Item = Condition> {
    site.members.iter().filter_map(|member| damaged(site, member)).chain(disputed(site))
}

fn damaged(site: &Site, member: &Member) -> Option<Condition> {
    let (report, name) = (site.damage_of(member.id)?, &member.name);
    let damage = report.damage.as_ref()?;
    let (severity, headline, consequence) = if report.stops_serving {
        let consequence = "It serves nothing, and still votes. What it served just before may have \
                           been wrong.";
        (Severity::Critical, format!("The store of {name} is damaged"), consequence)
    } else {
        let consequence =
            "Its store is not affected, but the file is needed for a start or a read.";
        (Severity::Warning, format!("A file of {name} is damaged"), consequence)
    };
    let condition = Condition::new(State::Damaged, severity, headline).about(name);
    Some(condition.with(format!("It reports: {damage}.")).with(consequence).advise(
        "Unless its option repair forbids it, the node repairs itself. Read its log, and check its \
         disk and memory.",
        "",
        DAMAGED_DATA,
    ))
}

fn disputed(site: &Site) -> Option<Condition> {
    let is_disputing = |it: &&Member| site.damage_of(it.id).is_some_and(|report| report.disputed);
    let names = list(site.members.iter().filter(is_disputing).map(|member| member.name.as_str()));
    let headline = "The stores of the voters differ, and no majority agrees";
    (!names.is_empty()).then(|| {
        Condition::new(State::Disputed, Severity::Critical, headline)
            .with(format!(
                "Writes and linearizable reads are refused on {names}. Stale reads may be wrong."
            ))
            .advise(
                "Bring missing voters back. If that does not end it, restart one voter after the \
                 other, which loads its store from its disk again. If a voter has lost its data and \
                 cannot start, nothing can confirm the data of the others: restore the cluster, or \
                 restart them once more to go on with their data, which may be wrong.",
                "",
                DAMAGED_DATA,
            )
    })
}
