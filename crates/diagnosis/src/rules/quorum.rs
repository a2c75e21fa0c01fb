//! The rules about a cluster without a leader.
//!
//! What to do depends on the other site. Recovering a cluster is right only if it has the newest
//! data; a standby, or a primary that was replaced, is filled again from the archive instead.

use mainstay_api::ReadOnly;

use super::{replication, sites::loss_in_failover, writes::has_writer};
use crate::{
    condition::Condition,
    deployment::{Deployment, Member, MemberState, Site, SiteRole},
    state::{Severity, State},
    table::FactKind,
    text::{agree, capitalised, list},
};

pub(super) const DAMAGED_DATA: &str = "runbook/damaged-data.md";
const LOST_SITE: &str = "runbook/lost-site.md";

/// The condition of a site without a leader. Takes its cause from `too_slow` if enough voters are up.
pub(super) fn lost(
    deployment: &Deployment,
    site: &Site,
    too_slow: &mut Vec<Condition>,
) -> Condition {
    let mut condition = cause(deployment, site, too_slow);
    if has_writer(deployment) {
        condition.severity = Severity::Warning;
    }
    if let Some(successor) = deployment.other_than(site).filter(|_other| site.replaced_by.is_some())
    {
        condition.consequences.insert(0, format!("{}.", condition.headline));
        let (new, old) = (successor.label(), site.label());
        condition.headline = format!("Failover: {new} took over, and {old} has no quorum");
        condition.state = State::FailedOver;
        condition = condition.with_all(loss_in_failover(successor)).with(format!(
            "Keep the data directories of {old}: mainstay lost-writes --data-dir lists the writes \
             that only they have."
        ));
    }
    condition
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    list(members.into_iter().map(|member| member.name.as_str()))
}

fn is_primary(site: &Site) -> bool {
    matches!(site.role, SiteRole::Primary | SiteRole::Single)
}

/// What the lost quorum means for clients.
fn effect(deployment: &Deployment, site: &Site) -> &'static str {
    match (is_primary(site), has_writer(deployment)) {
        (true, _) => {
            "Writes and linearizable reads are rejected, and watches end. Only stale reads \
             (--consistency stale) and stale watches (--allow-stale) still work."
        }
        (false, true) => "This site does not follow the primary, and cannot take over.",
        (false, false) => "This site cannot take over.",
    }
}

/// The condition by its cause alone.
fn cause(deployment: &Deployment, site: &Site, too_slow: &mut Vec<Condition>) -> Condition {
    let is_missing = |it: &&Member| matches!(it.state, MemberState::Down | MemberState::Reserved);
    let missing: Vec<&Member> = site.voters().filter(is_missing).collect();
    let voters = site.voters().count();
    let (running, needed) = (voters - missing.len(), voters / 2 + 1);
    let refused = effect(deployment, site);
    if let Some(moved) = moved(site) {
        return moved.with(refused);
    }
    let failed: Vec<&Member> =
        site.voters().filter(|it| it.read_only == Some(ReadOnly::StorageFailed)).collect();
    if running >= needed && running - failed.len() < needed {
        let (working, who) = (running - failed.len(), names(failed));
        let headline = format!("No quorum: the storage of {who} has failed");
        return Condition::new(State::NoQuorum, Severity::Critical, headline)
            .with(format!("{working} of {voters} voters can vote, and a quorum takes {needed}."))
            .with(refused)
            .advise(
                format!("Follow the advice for {who} before you restart any node."),
                "mainstay status",
                DAMAGED_DATA,
            );
    }
    if running >= needed && !too_slow.is_empty() {
        let cause = too_slow.remove(0);
        let (state, severity) = (State::NoQuorum, Severity::Critical);
        let headline = format!("No leader. {}", cause.headline);
        return Condition { state, severity, headline, subject: String::new(), ..cause }
            .with(refused);
    }
    if running >= needed {
        if let Some(out_of_reach) = replication::leader_out_of_reach(site) {
            return out_of_reach.with(refused);
        }
        let troubles = site.members.iter().filter_map(|member| {
            Some(format!("{} reports: {}.", member.name, member.trouble.as_ref()?))
        });
        let headline = format!("No leader, although {running} of {voters} voters are up");
        return Condition::new(State::NoQuorum, Severity::Critical, headline)
            .with(refused)
            .with_all(troubles)
            .advise(
                "An election takes a second, or a few on slow links or disks. If this lasts, repair the network between the \
                 peer addresses.",
                "mainstay detector",
                "runbook/slow-disk.md",
            );
    }
    let evidence = format!(
        "{running} of {voters} voters {} up, and a quorum takes {needed}.",
        agree(running, "is", "are")
    );
    let (wiped, stopped): (Vec<&Member>, Vec<&Member>) =
        missing.iter().partition(|member| new_directory(deployment, member).is_some());
    let (otherwise, command, page) = without_their_data(deployment, site);
    let (headline, advice) = if voters - wiped.len() < needed {
        let (who, number) = (names(wiped.iter().copied()), wiped.len());
        let headline = format!("{who} {} data", agree(number, "has lost its", "have lost their"));
        let advice = format!(
            "If the old data directories still exist, start {who} with them: that loses nothing. \
             Otherwise {otherwise}."
        );
        (headline, advice)
    } else {
        let (who, number) = (names(stopped.iter().copied()), stopped.len());
        // Unless they were asked, too, the nodes that miss them may be the ones that are cut off.
        let headline = if stopped.iter().any(|member| member.error.is_some()) {
            format!("{who} {} down", agree(number, "is", "are"))
        } else {
            format!("{} cannot reach {who}", names(site.members.iter().filter(|it| it.responded)))
        };
        let (them, their) = (agree(number, "it", "them"), agree(number, "its", "their"));
        let advice = format!(
            "Start {who} again, or repair the network to {them}: that loses nothing. Only if \
             {their} data is lost, {otherwise}."
        );
        (headline, advice)
    };
    Condition::new(State::NoQuorum, Severity::Critical, format!("No quorum: {headline}"))
        .with(evidence)
        .with(refused)
        .with_all(wiped.iter().filter_map(|member| new_directory(deployment, member)))
        .advise(advice, command, page)
}

/// What to do if the missing voters cannot return: a clause, a command and a page.
fn without_their_data(
    deployment: &Deployment,
    site: &Site,
) -> (String, &'static str, &'static str) {
    let (own, other) = (site.label(), deployment.other_than(site));
    let label = other.map_or_else(|| "the other site".to_owned(), Site::label);
    if !is_primary(site) {
        let clause = if has_writer(deployment) {
            format!(
                "move the remaining data directories of {own} aside, and start all its nodes empty: \
                 it becomes the standby. Do not recover {own}, because {label} has newer writes"
            )
        } else {
            format!("keep the remaining data directories of {own}, and bring {label} back first")
        };
        return (clause, "mainstay dr status", "runbook/lost-site.md#a-site-has-lost-its-majority");
    }
    match other {
        Some(other) if other.role == SiteRole::TakingOver => {
            (format!("wait until {label} has taken over"), "mainstay dr status", LOST_SITE)
        }
        Some(other)
            if other.role == SiteRole::Standby
                && (other.leader.is_some() || other.is_reporting) =>
        {
            ("let the standby take over".to_owned(), "mainstay dr failover --dry-run", LOST_SITE)
        }
        // Only the other site itself, or the witness, shows that it has not taken over.
        _ if site.role == SiteRole::Single
            || other.is_some_and(Site::responded)
            || site.reads_witness() =>
        {
            let clause = "recover the cluster from the data directory of a survivor";
            (clause.to_owned(), "", "runbook/lost-quorum.md")
        }
        _ => {
            let named = capitalised(&label);
            let clause =
                format!("ask {label} before you do anything else. {named} may have taken over");
            (clause, "mainstay dr status", LOST_SITE)
        }
    }
}

/// No quorum, because members run at other peer addresses than those that the others dial.
fn moved(site: &Site) -> Option<Condition> {
    let moved = || site.members.iter().filter(|it| it.fact(FactKind::PeerAddressChanged).is_some());
    let evidence = moved().filter_map(|member| {
        let fact = member.fact(FactKind::PeerAddressChanged)?;
        Some(format!("{} reports: {}.", member.name, fact.detail))
    });
    let (number, who) = (moved().count(), names(moved()));
    let headline = format!("No quorum: {who} {} moved", agree(number, "has", "have"));
    (number > 0).then(|| {
        Condition::new(State::NoQuorum, Severity::Critical, headline)
            .with_all(evidence)
            .with("The nodes dial the stored addresses; a changed bootstrap list is ignored.")
            .advise(
                "If the other nodes still have a leader, correct the stored address with etcdctl \
                 member update. Otherwise stop the nodes, give each data directory the new addresses \
                 of all members, and start all of them. That keeps the cluster, its ids and all writes.",
                "mainstay recover --data-dir DIR --new-addresses NAME=HOST:PORT,...",
                "runbook/new-addresses.md",
            )
    })
}

/// The evidence that a node without this member's data runs at its address.
pub(super) fn new_directory(deployment: &Deployment, member: &Member) -> Option<String> {
    deployment.outsiders.iter().find(|outsider| member.has_url(&outsider.endpoint))?;
    Some(format!("A node with a new data directory runs at the address of {}.", member.name))
}
