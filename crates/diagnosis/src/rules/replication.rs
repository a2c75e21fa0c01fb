//! The rules about a log that does not flow although heartbeats do.

use crate::{
    condition::Condition,
    deployment::{Member, Site},
    state::{Severity, State},
    table::FactKind,
    text::list,
};

pub(super) const FAILING_LINK: &str = "runbook/failing-link.md";

/// The condition of a cluster whose leader commits nothing.
pub(super) fn not_committing(site: &Site) -> Option<Condition> {
    let leader = site.member(site.leader?)?;
    site.members.iter().find_map(|member| member.fact(FactKind::NotCommitting))?;
    let failing: Vec<&Member> =
        site.voters().filter(|voter| failure(site, voter).is_some()).collect();
    let name = &leader.name;
    let headline = if failing.is_empty() {
        format!("Writes do not commit: {name} leads, but its entries reach no quorum in time")
    } else {
        let names = list(failing.iter().map(|voter| voter.name.as_str()));
        format!("Writes do not commit: {name} cannot send its log to {names}")
    };
    let condition = Condition::new(State::NoQuorum, Severity::Critical, headline)
        .with_all(failing.iter().filter_map(|voter| failure(site, voter)))
        .with("Writes wait, and then fail with an unknown outcome. Nothing that was acknowledged is lost.");
    Some(condition.advise(
        format!(
            "Check the disks of the voters, and the links of {name}: their MTU, their bandwidth, and \
             any firewall or proxy on them."
        ),
        "mainstay doctor",
        FAILING_LINK,
    ))
}

/// The condition of a running member that the log does not reach, or that cannot call the leader.
pub(super) fn cut_off(site: &Site, member: &Member) -> Option<Condition> {
    let (of_leader, own) = (failure(site, member), member.fact(FactKind::CutOff));
    if of_leader.is_none() && own.is_none() {
        return None;
    }
    let (name, leader) = (&member.name, site.member(site.leader?)?);
    let headline = if own.is_none() {
        format!("{} cannot send its log to {name}", leader.name)
    } else {
        format!("The link between {} and {name} does not work", leader.name)
    };
    let condition = Condition::new(State::MemberCutOff, Severity::Warning, headline)
        .with_all(of_leader)
        .with_all(own.map(|fact| format!("{name} reports: {}.", fact.detail)));
    Some(if member.fact(FactKind::DiskNearlyFull).is_some() {
        condition.advise(format!("Make room on the disk of {name}."), "", "runbook/full-disk.md")
    } else {
        let advice = format!(
            "Check the link between {} and {}: the addresses, its MTU, and any firewall or proxy on \
             it. Check the disk of {name}, too.",
            leader.peer_address, member.peer_address
        );
        condition.advise(advice, "mainstay doctor", FAILING_LINK)
    })
}

/// The condition of a node that knows no leader only because it cannot connect to the one that calls it.
pub(super) fn leader_out_of_reach(site: &Site) -> Option<Condition> {
    let member = site.members.iter().find(|member| member.fact(FactKind::CutOff).is_some())?;
    let name = &member.name;
    let headline = format!("{name} gets entries from a leader, but cannot connect to it");
    Some(Condition::new(State::NoQuorum, Severity::Critical, headline).advise(
        format!(
            "Use the other nodes, and open the leader's peer port for connections from {name}."
        ),
        "mainstay doctor",
        FAILING_LINK,
    ))
}

/// The condition of a member that gets the log, and is late in applying it.
pub(super) fn behind(member: &Member) -> Option<Condition> {
    let (name, fact) = (&member.name, member.fact(FactKind::LogBehind)?);
    let condition =
        Condition::new(State::MemberCutOff, Severity::Warning, format!("{name} is behind the log"))
            .with(format!("It reports: {}.", fact.detail))
            .with("It is not ready, because linearizable reads through it would wait.");
    Some(condition.advise(
        "Wait if it has just started or is receiving a snapshot. Otherwise check its disk, its \
         processors, and the bandwidth to it.",
        "mainstay doctor",
        FAILING_LINK,
    ))
}

/// What the leader says about its replication to `member`, as a sentence.
fn failure(site: &Site, member: &Member) -> Option<String> {
    let leader = site.member(site.leader?)?;
    let mut failures = leader.facts.iter().filter(|fact| FactKind::ReplicationFailing.is(fact));
    let fact = failures.find(|fact| fact.subject == member.name && member.id != leader.id)?;
    Some(format!("{} reports: {}.", leader.name, fact.detail))
}
