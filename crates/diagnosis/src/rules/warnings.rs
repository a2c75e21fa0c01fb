//! The rules about what has not failed yet: slow voters, links and disks that are slower than what
//! is supported, resources that run out, and a preferred zone that has no effect.

use mainstay_api::{Forecast, ReadOnly, Resource, SlowPart, SlowVoter};

use crate::{
    condition::Condition,
    deployment::{Member, MemberState, Site},
    state::{Severity, State},
    text::{agree, capitalised, duration, list, seconds, size},
};

/// A resource that runs out within this time is a warning, and within this time critical.
const WARNING_MS: u64 = 24 * 60 * 60 * 1_000;
const CRITICAL_MS: u64 = 60 * 60 * 1_000;

const FULL_DISK: &str = "runbook/full-disk.md";
const PREFERRED_ZONE: &str = "operate/members.md#a-preferred-zone";
const SLOW_DISK: &str = "runbook/slow-disk.md";

pub(super) fn conditions(site: &Site) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for voter in site.voters().filter(|voter| voter.state != MemberState::Down) {
        for part in [SlowPart::Disk, SlowPart::Links] {
            let mut all = site.warnings.values().flat_map(|warnings| &warnings.slow);
            let found = all.find(|slow| slow.id == voter.id && slow.part() == part);
            conditions.extend(found.map(|found| slow(site, voter, found)));
        }
    }
    conditions.extend(forecasts(site).into_iter().filter(|it| it.severity > Severity::Ok));
    conditions.extend(preferred_zone(site));
    conditions
}

/// A sentence for each resource that runs out too late for a warning.
pub(super) fn distant_forecasts(site: &Site) -> impl Iterator<Item = String> {
    let distant = forecasts(site).into_iter().filter(|it| it.severity == Severity::Ok);
    distant.map(|condition| format!("{}.", condition.headline))
}

fn slow(site: &Site, voter: &Member, found: &SlowVoter) -> Condition {
    let (name, SlowVoter { recent_ms, usual_ms, peers_ms, .. }) = (&voter.name, found);
    let (state, headline, measured, advice) = if found.part() == SlowPart::Disk {
        let advice = "Look for other programs that write to that disk, or replace it.".to_owned();
        (State::SlowDisk, format!("The disk of {name} has become slow"), "syncs", advice)
    } else {
        let advice = format!("Check the network to {}, and its load.", voter.peer_address);
        (State::SlowLinks, format!("The links of {name} have become slow"), "round trips", advice)
    };
    let effect = if site.leader == Some(voter.id) {
        "It still leads, which slows writes down."
    } else {
        "It leads only if no other voter can, and writes would wait for it if others failed."
    };
    Condition::new(state, Severity::Warning, headline)
        .about(name)
        .with(format!(
            "Its {measured} take {recent_ms:.1} ms; they used to take {usual_ms:.1} ms, and those \
             of the other voters take {peers_ms:.1} ms."
        ))
        .with(effect)
        .advise(advice, "", SLOW_DISK)
}

/// A condition for each forecast; all members share the quota, so its nearest one counts.
fn forecasts(site: &Site) -> Vec<Condition> {
    let all = site.members.iter().flat_map(|member| {
        let forecasts = site.warnings.get(&member.id).into_iter().flat_map(|it| &it.forecasts);
        forecasts.map(move |forecast| (member, forecast))
    });
    let (quotas, others): (Vec<_>, Vec<_>) =
        all.partition(|(_member, forecast)| forecast.resource() == Resource::Quota);
    let quota = quotas.into_iter().min_by_key(|(_member, forecast)| forecast.runs_out_in_ms);
    let each = quota.into_iter().chain(others);
    each.filter_map(|(member, forecast)| running_out(site, &member.name, forecast)).collect()
}

fn running_out(site: &Site, name: &str, forecast: &Forecast) -> Option<Condition> {
    let (state, subject, resource, effect, otherwise, page) = match forecast.resource() {
        // What has run out is reported as such.
        Resource::Quota if site.read_only != Some(ReadOnly::Quota) => (
            State::QuotaRunsOut,
            "",
            "the quota".to_owned(),
            "Then writes that add data are refused.",
            "raise quota_bytes",
            FULL_DISK,
        ),
        Resource::Disk if site.read_only != Some(ReadOnly::DiskReserve) => (
            State::DiskRunsOut,
            name,
            format!("the disk space of {name}"),
            "Then log and snapshots no longer fit; if that is so on a majority, writes are refused.",
            "make room on the disk",
            FULL_DISK,
        ),
        Resource::Memory => (
            State::MemoryRunsOut,
            name,
            format!("the memory of {name}"),
            "Then the node refuses scans, and later other requests.",
            "give the node more memory",
            FULL_DISK,
        ),
        _ => return None,
    };
    let severity = match forecast.runs_out_in_ms {
        ..CRITICAL_MS => Severity::Critical,
        CRITICAL_MS..WARNING_MS => Severity::Warning,
        _ => Severity::Ok,
    };
    let headline = match forecast.runs_out_in_ms {
        ..60_000 => format!("{} is running out now", capitalised(&resource)),
        ms => format!("At the present trend, {resource} runs out in {}", duration(ms)),
    };
    let evidence = format!(
        "{} are left, and that has shrunk by {} an hour over the last {}.",
        size(forecast.left_bytes),
        size(forecast.bytes_per_hour),
        duration(forecast.observed_ms)
    );
    let advice = format!("Delete what is not needed and compact, or {otherwise}.");
    let condition = Condition::new(state, severity, headline).about(subject);
    Some(condition.with(evidence).with(effect).advise(advice, "", page))
}

fn preferred_zone(site: &Site) -> Option<Condition> {
    let mut preferred = site.warnings.values().filter_map(|it| it.preferred_zone.as_deref());
    if let Some(zone) = preferred.find(|zone| site.voters().all(|voter| voter.zone != *zone)) {
        let zones = site.voters().map(|voter| match voter.zone.as_str() {
            "" => format!("{} has no zone", voter.name),
            zone => format!("{} is in {zone}", voter.name),
        });
        let zones: Vec<String> = zones.collect();
        let headline = format!("No voter is in the preferred zone {zone}");
        let advice = "Correct the option preferred_zone or zone, or add a voter in that zone.";
        return Some(
            Condition::new(State::PreferredZone, Severity::Warning, headline)
                .with(format!("{}.", list(zones.iter().map(String::as_str))))
                .advise(advice, "", PREFERRED_ZONE),
        );
    }
    let differing = site.warnings.iter().filter(|(_id, it)| !it.other_preference.is_empty());
    let (id, warnings) = differing.max_by_key(|(_id, it)| it.preferred_zone.is_some())?;
    let others = &warnings.other_preference;
    let evidence = format!(
        "{} prefers {}, and {} {}.",
        site.member(*id)?.name,
        warnings.preferred_zone.as_ref().map_or("no zone".to_owned(), |it| format!("zone {it}")),
        list(others.iter().map(String::as_str)),
        agree(others.len(), "differs", "differ")
    );
    Some(
        Condition::new(State::PreferredZone, Severity::Notice, "The preferred zones differ")
            .with(evidence)
            .with("Leadership moves only between voters that prefer the same zone.")
            .advise("Give every node the same preferred_zone.", "", PREFERRED_ZONE),
    )
}

/// A condition for each such link and disk.
pub(super) fn beyond_ceilings(site: &Site) -> Vec<Condition> {
    let members = || site.members.iter();
    let pairs = members()
        .enumerate()
        .flat_map(|(at, one)| members().skip(at + 1).map(move |other| (one, other)));
    let links = pairs.filter_map(|(one, other)| link_beyond_ceiling(site, one, other));
    links.chain(members().filter_map(|member| disk_beyond_ceiling(site, member))).collect()
}

/// The faster direction counts: a busy node prolongs only its own measurements.
fn link_beyond_ceiling(site: &Site, one: &Member, other: &Member) -> Option<Condition> {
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
    Some(condition.with(beyond(ms_max)).advise(advice, "mainstay detector", SLOW_DISK))
}

fn disk_beyond_ceiling(site: &Site, member: &Member) -> Option<Condition> {
    let times = site.times.get(&member.id)?;
    let ms = times.sync_ms.filter(|ms| *ms > times.sync_ms_max)?;
    let headline = format!("A sync on the disk of {} takes {}", member.name, seconds(ms));
    let advice = "Look for other programs that write to that disk, or replace it.";
    let condition =
        Condition::new(State::SlowDisk, Severity::Warning, headline).about(&member.name);
    Some(condition.with(beyond(times.sync_ms_max)).advise(advice, "", SLOW_DISK))
}

fn beyond(ms_max: f64) -> String {
    format!("Up to {} is supported. Nothing is lost, but requests may time out.", seconds(ms_max))
}
