//! The rules about one cluster: its members, and why it refuses writes.

use mainstay_api::ReadOnly;

use super::{
    quorum::{self, DAMAGED_DATA, new_directory},
    replication,
};
use crate::{
    condition::Condition,
    deployment::{Deployment, Member, MemberRole, MemberState, Site},
    state::{Severity, State},
    table::FactKind,
    text::{age, count},
};

const LOST_NODE: &str = "runbook/lost-node.md";
const LOST_DATA: &str = "runbook/lost-node.md#the-data-is-lost";

pub(super) fn conditions(deployment: &Deployment, site: &Site) -> Vec<Condition> {
    let (mut conditions, mut too_slow) = (Vec::new(), super::warnings::beyond_ceilings(site));
    if site.leader.is_none() {
        conditions.push(quorum::lost(deployment, site, &mut too_slow));
        conditions.extend(site.members.iter().filter_map(storage_failed));
    } else {
        // A leader that commits nothing, or a link or disk that is too slow, explains a member's trouble.
        let not_committing = replication::not_committing(site);
        let has_cause = not_committing.is_some() || !too_slow.is_empty();
        let is_explained = |it: &Condition| it.state == State::MemberCutOff && has_cause;
        conditions.extend(not_committing);
        let of_members = site.members.iter().filter_map(|it| of_member(deployment, site, it));
        conditions.extend(of_members.filter(|condition| !is_explained(condition)));
        conditions.extend(read_only(site));
    }
    conditions.extend(too_slow);
    conditions.extend(super::repairs::of_damage(site));
    conditions.extend(super::facts::conditions(site));
    conditions.extend(super::warnings::conditions(site));
    let at_site = |mut condition: Condition| {
        if deployment.has_sites() && condition.state != State::FailedOver {
            condition.headline = format!("{} ({})", condition.headline, site.label());
        }
        condition.at(site)
    };
    conditions.into_iter().map(at_site).collect()
}

/// Advice for a member that is away, if it has just asked to leave for a repair.
fn unless_repairing(condition: Condition, site: &Site, member: &Member) -> Condition {
    let (id, mut facts) = (member.id.to_string(), site.members.iter().flat_map(|it| &it.facts));
    if !facts.any(|fact| FactKind::AwayForRepair.is(fact) && fact.subject == id) {
        return condition;
    }
    condition.with("It has just been allowed to leave for a repair, which starts it again.").advise(
        "Wait: it returns by itself. If it is still away in a minute, read its log.",
        "mainstay repairs",
        "runbook/damaged-data.md",
    )
}

fn of_member(deployment: &Deployment, site: &Site, member: &Member) -> Option<Condition> {
    let name = &member.name;
    let is_running = |it: &Member| !matches!(it.state, MemberState::Down | MemberState::Reserved);
    let successor = site.members.iter().find(|new| new.replaces == Some(member.id));
    if let Some(new) = successor.filter(|new| is_running(new)) {
        return Some(replacing(site, member, new));
    }
    let condition = match member.state {
        _ if member.replaces.is_some() && is_running(member) => return None,
        _ if member.read_only == Some(ReadOnly::StorageFailed) => return storage_failed(member),
        // Its damage explains its trouble.
        _ if site.damage_of(member.id).is_some_and(|it| it.stops_serving) => return None,
        MemberState::Up | MemberState::CutOff if is_connecting(site, member) => Condition::new(
            State::MemberCutOff,
            Severity::Notice,
            format!("{name} has just started"),
        )
        .with("It is connecting to the other members, and catching up with the log.")
        .advise("Check again in a few seconds.", "mainstay status", LOST_NODE),
        MemberState::Up | MemberState::CutOff
            if let Some(cut_off) = replication::cut_off(site, member) =>
        {
            cut_off.with(tolerance(site))
        }
        MemberState::Down => down(deployment, site, member),
        MemberState::Reserved => {
            let severity = if is_voter(member) { Severity::Warning } else { Severity::Notice };
            let address = &member.peer_address;
            Condition::new(State::Joining, severity, "A new member has not started yet")
                .with(format!("Member {} is reserved for a node at {address}.", member.id))
                .with(tolerance(site))
                .advise(
                    "Start the node at that address, or remove the reservation by its id.",
                    "",
                    "operate/members.md",
                )
        }
        MemberState::Unreachable => {
            let headline = format!("{name} does not respond to clients");
            Condition::new(State::Unreachable, Severity::Warning, headline)
                .with_all(client_error(member))
                .with("Its peers still hear it, so it has just stopped or only this address fails.")
                .advise("Check its client address, or start the node again.", "", LOST_NODE)
        }
        MemberState::CutOff if is_in_election(site, member) => {
            let headline = format!("{name} does not know the leader yet");
            Condition::new(State::MemberCutOff, Severity::Notice, headline)
                .with("It responded during an election. Its requests wait for the new leader.")
                .advise(
                    "Check again in a few seconds.",
                    "mainstay status",
                    replication::FAILING_LINK,
                )
        }
        MemberState::CutOff => {
            let headline = format!("{name} is cut off from the leader");
            Condition::new(State::MemberCutOff, Severity::Warning, headline)
                .with_all(member.trouble.iter().map(|trouble| format!("It reports: {trouble}.")))
                .with(tolerance(site))
                .advise(
                    format!("Repair the network to and from {}.", member.peer_address),
                    "mainstay doctor",
                    replication::FAILING_LINK,
                )
        }
        MemberState::Up => match &member.trouble {
            Some(trouble) => {
                let headline = format!("{name} cannot serve requests");
                Condition::new(State::MemberCutOff, Severity::Warning, headline)
                    .with(format!("It reports: {trouble}."))
                    .advise("Read its log.", "", "runbook/escalation.md")
            }
            None if is_voter(member) => replication::behind(member)?,
            None => Condition::new(State::Joining, Severity::Notice, format!("{name} is joining"))
                .with(format!("It has no vote yet{}.", behind(member)))
                .advise(
                    "Autopilot gives it a vote once it keeps up. Without autopilot, promote it.",
                    &format!("mainstay member promote {}", member.id),
                    "operate/members.md",
                ),
        },
    };
    let is_away = matches!(member.state, MemberState::Down | MemberState::Unreachable);
    Some(if is_away { unless_repairing(condition, site, member) } else { condition }.about(name))
}

/// Whether a voter has not found its place yet, only because it has just started.
fn is_connecting(site: &Site, member: &Member) -> bool {
    let is_running = |id| site.member(id).is_some_and(|it| it.responded);
    let lacks_link = site.links.iter().any(|link| {
        !link.is_up && [link.from, link.to].contains(&member.id) && is_running(link.to)
    });
    let is_late = member.state == MemberState::CutOff
        || replication::cut_off(site, member).or_else(|| replication::behind(member)).is_some();
    member.has_just_started && is_voter(member) && (is_late || lacks_link)
}

/// Whether a member that knows no leader has only responded at another moment of an election than
/// the others. A member that is really cut off soon reports that it has no quorum, and the others
/// no longer count it.
fn is_in_election(site: &Site, member: &Member) -> bool {
    // A standby gives this reason with a quorum and without one.
    let expects_leader = matches!(member.read_only, None | Some(ReadOnly::DisasterRecovery));
    let spare_voters = site.voters().count().saturating_sub(1) / 2;
    member.fact(FactKind::NoLeader).is_some()
        && expects_leader
        && member.trouble.is_none()
        && usize::try_from(site.failures_tolerated) == Ok(spare_voters)
}

fn is_voter(member: &Member) -> bool {
    member.role != MemberRole::Learner
}

fn behind(member: &Member) -> String {
    match member.lag {
        None => String::new(),
        Some(0) => " and has caught up".to_owned(),
        Some(1) => " and is 1 entry behind".to_owned(),
        Some(entries) => format!(" and is {entries} entries behind"),
    }
}

fn client_error(member: &Member) -> Option<String> {
    let (url, error) = member.client_urls.first().zip(member.error.as_ref())?;
    Some(format!("{url} does not respond: {error}."))
}

/// What is left of the fault tolerance.
fn tolerance(site: &Site) -> String {
    match site.failures_tolerated {
        ..0 => "Too few voters work to form a quorum.".to_owned(),
        0 => "The cluster has a quorum, but the next failure would stop it.".to_owned(),
        more => format!("The cluster has a quorum, and tolerates {}.", count(more, "more failure")),
    }
}

fn down(deployment: &Deployment, site: &Site, member: &Member) -> Condition {
    let name = &member.name;
    let condition = |headline| Condition::new(State::MemberDown, Severity::Warning, headline);
    if let Some(evidence) = new_directory(deployment, member) {
        return condition(format!("{name} has lost its data"))
            .with(evidence)
            .with(tolerance(site))
            .advise(
                "Let the new node replace the old member.",
                &format!("mainstay member add {}", member.peer_address),
                LOST_DATA,
            );
    }
    let responding: Vec<&Member> = site.members.iter().filter(|it| it.responded).collect();
    let headline = match responding[..] {
        [only] if member.error.is_none() => format!("{} cannot reach {name}", only.name),
        _ => format!("{name} is down"),
    };
    let silence = member.silent_ms.map(|ms| format!("{name} was last heard {} ago.", age(ms)));
    condition(headline)
        .with(tolerance(site))
        .with_all(silence)
        .with_all(client_error(member))
        .advise(
            format!(
                "Go to the machine of {name} and start the node, or replace it if its data is lost."
            ),
            "",
            LOST_NODE,
        )
}

fn replacing(site: &Site, old: &Member, new: &Member) -> Condition {
    let severity = if site.failures_tolerated > 0 { Severity::Notice } else { Severity::Warning };
    Condition::new(State::Replacing, severity, format!("{} is being replaced", old.name))
        .about(&old.name)
        .with(format!("The new node {} has joined{}.", new.id, behind(new)))
        .with(format!("The old node {} leaves when the new one gets its vote.", old.id))
        .with(tolerance(site))
        .advise(
            "Autopilot finishes the replacement once the new node keeps up. Without autopilot, \
             promote the new node.",
            &format!("mainstay member promote {}", new.id),
            LOST_DATA,
        )
}

fn only_copy(member: &Member) -> Condition {
    let headline = format!("The memory of {} may be the only copy of the store", member.name);
    let endpoint = member.client_urls.first().map_or("URL", String::as_str);
    Condition::new(State::StorageFailed, Severity::Critical, headline)
        .about(&member.name)
        .with("Its storage has failed, its files are damaged or gone, and no other voter has its state.")
        .with("It stays up, and serves only stale reads and stale watches.")
        .advise(
            "Do not stop or restart it. Save its store, and restore the cluster from that file.",
            &format!("mainstay snapshot save FILE --consistency stale --endpoints {endpoint}"),
            DAMAGED_DATA,
        )
}

fn storage_failed(member: &Member) -> Option<Condition> {
    if member.facts.iter().any(|fact| fact.code == FactKind::OnlyCopy.code()) {
        return Some(only_copy(member));
    }
    (member.read_only == Some(ReadOnly::StorageFailed)).then(|| {
        let headline = format!("The storage of {} has failed", member.name);
        Condition::new(State::StorageFailed, Severity::Warning, headline)
            .about(&member.name)
            .with("It serves only stale reads and stale watches, and exits by itself.")
            .advise(
                "Read the cause in its log and restart it. If it fails again, replace its disk.",
                "",
                LOST_DATA,
            )
    })
}

fn read_only(site: &Site) -> Option<Condition> {
    let planned = |headline| Condition::new(State::ReadOnly, Severity::Notice, headline);
    let full = |headline: &str, otherwise: &str| {
        Condition::new(State::Full, Severity::Critical, headline)
            .with("Writes that add data are refused. Reads, deletes and compaction still work.")
            .advise(
                format!("Delete what is not needed and compact, or {otherwise}."),
                "",
                "runbook/full-disk.md",
            )
    };
    Some(match site.read_only.as_ref()? {
        ReadOnly::Operator => {
            planned("Read-only as planned: an operator made the cluster read-only")
                .with("Writes are refused. Reads, watches and the renewal of leases work.")
                .advise(
                    "When the maintenance is over, allow writes again.",
                    "mainstay read-only off",
                    "operate/members.md#read-only-mode",
                )
        }
        ReadOnly::Import => planned("Read-only as planned: an import is filling the cluster")
            .with("Writes are refused until the import ends.")
            .advise(
                "If the import was interrupted, repeat mainstay import-etcd, or end it with \
                 --abandon.",
                "",
                "operate/etcd.md#importing-into-a-new-cluster",
            ),
        ReadOnly::Quota => full("The store is at its quota", "raise quota_bytes"),
        ReadOnly::DiskReserve => full("Too many disks are nearly full", "make room on the disks"),
        ReadOnly::Other(reason) => {
            let headline = format!("Writes are refused for the reason {reason:?}");
            Condition::new(State::ReadOnly, Severity::Critical, headline).advise(
                "Repeat the command with the version of mainstay that the nodes run.",
                "",
                "runbook/README.md#why-writes-are-rejected",
            )
        }
        // The role of a site is judged with the other site.
        _ => return None,
    })
}
