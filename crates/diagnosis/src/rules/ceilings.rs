//! The rules about links and disks that are slower than what is supported.

use crate::{
    condition::Condition,
    deployment::{Member, Site},
    state::{Severity, State},
    text::seconds,
};

const TUNING: &str = "runbook/tuning.md";

/// A condition for each such link and disk.
pub(super) fn conditions(site: &Site) -> Vec<Condition> {
    let members = || site.members.iter();
    let pairs = members()
        .enumerate()
        .flat_map(|(at, one)| members().skip(at + 1).map(move |other| (one, other)));
    let links = pairs.filter_map(|(one, other)| link(site, one, other));
    links.chain(members().filter_map(|member| disk(site, member))).collect()
}

/// The faster direction counts: a busy node prolongs only its own measurements.
fn link(site: &Site, one: &Member, other: &Member) -> Option<Condition> {
    let measured = [(one, other), (other, one)].into_iter().filter_map(|(from, to)| {
        let times = site.times.get(&from.id)?;
        Some((times.round_trip_ms(to.id)?, times.round_trip_ms_max))
    });
    let (ms, ms_max) = measured.min_by(|a, b| a.0.total_cmp(&b.0)).filter(|(ms, max)| ms > max)?;
    let (from, to) = (&one.name, &other.name);
    let headline = format!("The round trip between {from} and {to} takes {}", seconds(ms));
    let advice = format!(
        "Check the network between {} and {}. If the distance is the cause, move a node, or use \
         two sites.",
        one.peer_address, other.peer_address
    );
    let condition = Condition::new(State::SlowLinks, Severity::Warning, headline).about(from);
    Some(condition.with(beyond(ms_max)).advise(advice, "mainstay detector", TUNING))
}

fn disk(site: &Site, member: &Member) -> Option<Condition> {
    let times = site.times.get(&member.id)?;
    let ms = times.sync_ms.filter(|ms| *ms > times.sync_ms_max)?;
    let headline = format!("A sync on the disk of {} takes {}", member.name, seconds(ms));
    let advice = "Look for other programs that write to that disk, or replace it.";
    let condition =
        Condition::new(State::SlowDisk, Severity::Warning, headline).about(&member.name);
    Some(condition.with(beyond(times.sync_ms_max)).advise(advice, "", "runbook/slow-disk.md"))
}

fn beyond(ms_max: f64) -> String {
    format!("Up to {} is supported. Nothing is lost, but requests may time out.", seconds(ms_max))
}
