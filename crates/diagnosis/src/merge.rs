//! Merges the views of nodes into the model. Where they differ, the leader's counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use mainstay_api::{self as api, ReadOnly, SiteStatus};

use crate::{
    connectivity,
    deployment::{
        Archive, Deployment, Link, Member, MemberRole, MemberState, MissingFounder, Outsider,
        REPORT_LATE_MS, Site, SiteRole, Witness, address,
    },
    rule::Check,
    table::FactKind,
    view::{NamedNode, NodeView, Unanswered},
};

/// A site reports to the witness every second. One whose last report is older than this is lost.
const REPORT_AGE_MAX_MS: u64 = 5_000;

/// The same for a site whose leader was asked and did not respond.
const UNANSWERED_REPORT_AGE_MAX_MS: u64 = 2_000;

/// The time after its start within which a node and its peers have connected to each other.
const START_MS: u64 = 5_000;

impl Deployment {
    /// The model that an examination of the `listed` endpoints builds, if `ask` gives the result of
    /// each call.
    #[must_use]
    pub fn examined(
        listed: Vec<String>,
        now_ms: u64,
        ask: impl Fn(&str, Option<&NamedNode>) -> Result<NodeView, Unanswered>,
    ) -> Self {
        let (mut views, mut unanswered, mut asked) = (Vec::new(), Vec::new(), BTreeSet::new());
        let mut next: Vec<_> = listed.into_iter().map(|url| (url, None)).collect();
        for _round in 0..NamedNode::ROUNDS {
            for (url, named) in next.into_iter().filter(|(url, _named)| asked.insert(url.clone())) {
                match ask(&url, named.as_ref()) {
                    Ok(view) => match named.as_ref().and_then(|named| named.mismatch(&view)) {
                        None => views.push(view),
                        Some(why) => unanswered.push(Unanswered::new(&url, why, named.as_ref())),
                    },
                    Err(silent) => unanswered.push(silent),
                }
            }
            let named = NamedNode::missing_from(&views.iter().collect::<Vec<_>>());
            next = named.into_iter().map(|named| (named.url.clone(), Some(named))).collect();
        }
        Self::of(&views, &unanswered, now_ms)
    }

    /// The model that follows from these views, and from the endpoints that gave none.
    #[must_use]
    pub fn of(views: &[NodeView], unanswered: &[Unanswered], now_ms: u64) -> Self {
        let mut clusters: BTreeMap<u64, Vec<&NodeView>> = BTreeMap::new();
        for view in views.iter().filter(|view| is_member(view)) {
            clusters.entry(view.cluster.cluster_id).or_default().push(view);
        }
        let sites = clusters.values().filter_map(|views| site(views, unanswered));
        let mut sites: Vec<Site> = sites.collect();
        mark_replaced(&mut sites);
        let witness = witness(&sites);
        pair_up(&mut sites, unanswered);
        sites.sort_by(|one, other| one.name.cmp(&other.name));
        let members = || sites.iter().flat_map(|site| &site.members);
        let outsiders =
            views.iter().filter(|view| members().all(|member| member.id != view.cluster.node.id));
        // Once the other site has responded, its own list of members counts.
        let has_both = sites.iter().filter(|site| site.responded()).count() > 1;
        let unknown = unanswered.iter().filter(|asked| {
            !(has_both && asked.is_unlisted || members().any(|it| it.has_url(&asked.endpoint)))
        });
        Self {
            now_ms,
            witness,
            archive: archive(views, &sites),
            outsiders: outsiders.map(outsider).collect(),
            unanswered: unknown.cloned().collect(),
            sites,
        }
    }
}

fn is_member(view: &NodeView) -> bool {
    let cluster = &view.cluster;
    cluster.cluster_id != 0 && cluster.members.iter().any(|member| member.id == cluster.node.id)
}

fn read_only(view: &NodeView) -> Option<ReadOnly> {
    view.cluster.node.read_only()
}

/// Whether the node knows a leader with a quorum.
fn is_led(view: &NodeView) -> bool {
    view.cluster.leader.is_some()
        && match read_only(view) {
            Some(ReadOnly::NoQuorum) => false,
            // A standby gives this reason with a quorum and without one.
            Some(ReadOnly::DisasterRecovery) => view.cluster.node.trouble.is_none(),
            _ => true,
        }
}

fn has_failed_storage(view: &NodeView) -> bool {
    read_only(view) == Some(ReadOnly::StorageFailed)
}

/// How many of the voters that `view` counts as healthy meet `condition`. Peers take a moment to
/// notice that a voter has stopped working.
fn healthy_voters_where(view: &NodeView, condition: impl Fn(u64) -> bool) -> i64 {
    let voters = view.cluster.members.iter().filter(|it| it.voter && it.healthy);
    voters.map(|voter| i64::from(condition(voter.id))).sum()
}

/// The failures that the links between the voters of `best` allow for, as their ends report them.
fn tolerated_by_links(best: &NodeView, views: &[&NodeView]) -> Option<i64> {
    let voters = best.cluster.members.iter().filter(|member| member.voter);
    let voters: Vec<u64> = voters.map(|voter| voter.id).collect();
    let links: Vec<Link> = voters.iter().flat_map(|from| links(*from, views)).collect();
    connectivity::failures_tolerated(&voters, &links)
}

fn site(views: &[&NodeView], unanswered: &[Unanswered]) -> Option<Site> {
    let leads = |view: &NodeView| view.cluster.leader == Some(view.cluster.node.id);
    // A node whose storage has failed no longer hears its peers, so its view is out of date.
    let rank = |it: &NodeView| (!has_failed_storage(it), is_led(it), it.cluster.term, leads(it));
    let best = *views.iter().max_by_key(|view| rank(view))?;
    let cluster = &best.cluster;
    let failed = || views.iter().filter(|view| has_failed_storage(view));
    let spare_voters = cluster.failures_tolerated
        - healthy_voters_where(best, |id| failed().any(|view| view.cluster.node.id == id));
    let has_quorum = is_led(best) && (spare_voters >= 0 || failed().next().is_none());
    let leader = cluster.leader.filter(|_leader| has_quorum);
    let members = cluster.members.iter().map(|known| member(known, leader, views, unanswered));
    let mut members: Vec<Member> = members.collect();
    let is_silent = |id| members.iter().any(|it| it.id == id && it.error.is_some());
    // Silence does not prove that the quorum is lost: only the client addresses may be failing.
    let by_voters = spare_voters - healthy_voters_where(best, is_silent);
    let by_links = tolerated_by_links(best, views).unwrap_or(by_voters);
    let failures_tolerated = by_voters.min(by_links).max(spare_voters.min(0));
    members.sort_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
    note_replacements(&mut members);
    let with_status = iter::once(best).chain(views.iter().copied()).find(|it| it.site.is_some());
    let status = with_status.and_then(|view| view.site.clone());
    let mut alarm_facts = with_status.map(|view| view.facts.clone()).unwrap_or_default();
    alarm_facts
        .retain(|fact| FactKind::of(fact).is_some_and(|it| it.rule().check == Some(Check::Site)));
    let own = cluster.members.iter().find(|member| member.id == cluster.node.id)?;
    let read_only =
        read_only(best).filter(|why| !matches!(why, ReadOnly::NoQuorum | ReadOnly::StorageFailed));
    Some(Site {
        name: status.as_ref().map_or(&own.site, |status| &status.site).clone(),
        cluster_id: cluster.cluster_id,
        pair_id: Some(best.backup.cluster_id).filter(|id| *id != 0),
        epoch: views.iter().map(|view| view.cluster.epoch).max()?,
        role: role(status.as_ref(), read_only.as_ref()),
        leader,
        term: cluster.term,
        revision: views.iter().map(|view| view.cluster.revision).max()?,
        failures_tolerated,
        links: members.iter().flat_map(|from| links(from.id, views)).collect(),
        members,
        read_only,
        status,
        alarm_facts,
        repairs: views.iter().map(|it| (it.cluster.node.id, it.repairs.clone())).collect(),
        warnings: views.iter().map(|it| (it.cluster.node.id, it.warnings.clone())).collect(),
        times: views
            .iter()
            .filter_map(|it| Some((it.cluster.node.id, it.times.clone()?)))
            .collect(),
        integrity: views.iter().map(|it| (it.cluster.node.id, it.integrity.clone())).collect(),
        ..Site::default()
    })
}

fn role(status: Option<&SiteStatus>, read_only: Option<&ReadOnly>) -> SiteRole {
    let Some(status) = status else {
        let is_closed = read_only == Some(&ReadOnly::DisasterRecovery);
        return if is_closed { SiteRole::Standby } else { SiteRole::Single };
    };
    let has_taken_over =
        status.history.iter().any(|event| event.event() == api::SiteEventKind::Failover);
    match status.role() {
        api::SiteRole::Primary if status.permit_ms.is_some() || has_taken_over => SiteRole::Primary,
        api::SiteRole::Primary => SiteRole::Single,
        api::SiteRole::Standby => SiteRole::Standby,
        api::SiteRole::Filling => SiteRole::Filling,
        api::SiteRole::TakingOver => SiteRole::TakingOver,
        api::SiteRole::Fenced => SiteRole::Fenced,
        _ => SiteRole::Closed,
    }
}

fn member(
    known: &api::Member,
    leader: Option<u64>,
    views: &[&NodeView],
    unanswered: &[Unanswered],
) -> Member {
    let own = views.iter().copied().find(|view| view.cluster.node.id == known.id);
    let committed = views.iter().map(|view| view.cluster.node.committed_index).max().unwrap_or(0);
    let mut member = Member {
        id: known.id,
        name: known.name.clone(),
        zone: known.zone.clone(),
        peer_address: known.peer_address.clone(),
        client_urls: known.client_urls.clone(),
        role: match (leader == Some(known.id), known.voter) {
            (true, _) => MemberRole::Leader,
            (false, true) => MemberRole::Follower,
            (false, false) => MemberRole::Learner,
        },
        responded: own.is_some(),
        has_just_started: own.and_then(|own| own.uptime_ms).is_some_and(|ms| ms < START_MS),
        lag: own.map(|own| committed.saturating_sub(own.cluster.node.applied_index)),
        read_only: own.and_then(read_only),
        trouble: own.and_then(|own| own.cluster.node.trouble.clone()),
        facts: own.map(|view| view.facts.clone()).unwrap_or_default(),
        ..Member::default()
    };
    if let Some(own) = own {
        if leader.is_some() && !has_failed_storage(own) && !(is_led(own) && known.healthy) {
            member.state = MemberState::CutOff;
        }
        return member;
    }
    let asked = unanswered.iter().find(|asked| member.has_url(&asked.endpoint));
    member.error = asked.map(|asked| asked.error.clone());
    let mut seen = views.iter().flat_map(|view| &view.cluster.members);
    if seen.any(|seen| seen.id == known.id && seen.healthy) {
        member.state = if asked.is_some() { MemberState::Unreachable } else { MemberState::Up };
    } else if known.role() == api::MemberRole::Reserved {
        member.state = MemberState::Reserved;
    } else {
        (member.state, member.silent_ms) = (MemberState::Down, silent_ms(known.id, views));
    }
    member
}

/// The time since any node last heard this one; `None` if none has heard it since its own start.
fn silent_ms(id: u64, views: &[&NodeView]) -> Option<u64> {
    let readings = views.iter().flat_map(|view| &view.detector).flat_map(|it| &it.peers);
    let heard = readings.filter(|peer| peer.id == id && peer.heartbeats > 0);
    let silence = heard.filter_map(|it| Duration::try_from_secs_f64(it.silence_ms / 1_000.0).ok());
    u64::try_from(silence.min()?.as_millis()).ok()
}

/// Of two members with one name, the learner replaces the voter; of two in the same role, the one
/// that runs replaces the one that is down. Ids are random and say nothing about the order.
fn note_replacements(members: &mut [Member]) {
    let newness = |it: &Member| (it.role == MemberRole::Learner, it.state != MemberState::Down);
    for at in 0..members.len() {
        let new = &members[at];
        let old = members.iter().find(|old| old.name == new.name && newness(old) < newness(new));
        members[at].replaces = old.filter(|old| !old.name.is_empty()).map(|old| old.id);
    }
}

fn links(from: u64, views: &[&NodeView]) -> Vec<Link> {
    let Some(view) = views.iter().find(|view| view.cluster.node.id == from) else {
        return Vec::new();
    };
    let link = |to: &api::Member| {
        let measured = view.peers.iter().find(|peer| peer.id == to.id && to.healthy);
        let usual_ms = view.times.as_ref().and_then(|times| times.round_trip_ms(to.id));
        let round_trip_ms = measured.map(|peer| usual_ms.unwrap_or(peer.round_trip_ms));
        Link { from, to: to.id, is_up: to.healthy, round_trip_ms }
    };
    view.cluster.members.iter().filter(|to| to.id != from).map(link).collect()
}

/// Finds a site that takes itself for the primary, although the other one is the primary of a later
/// epoch: by that site's own word, or by its report at the witness.
fn mark_replaced(sites: &mut [Site]) {
    let epoch_as_primary = |site: &Site| {
        let status =
            site.status.as_ref().filter(|status| status.role() == api::SiteRole::Primary)?;
        Some((site.pair_id?, status.epoch))
    };
    let primaries: Vec<_> =
        sites.iter().filter_map(|site| Some((epoch_as_primary(site)?, site.cluster_id))).collect();
    for site in sites {
        let Some((pair, epoch)) = epoch_as_primary(site) else { continue };
        let responding = primaries.iter().find(|((of, later), _id)| *of == pair && *later > epoch);
        let reported = site.status.iter().flat_map(|status| &status.other);
        let mut reported = reported.filter(|it| reported_role(it) == Some(SiteRole::Primary));
        let successor =
            responding.map(|(_epoch, id)| *id).or(reported.next().map(|it| it.cluster_id));
        if successor.is_some() {
            (site.replaced_by, site.role) = (successor, SiteRole::Closed);
        }
    }
}

/// `None` if the node that has read the report is of 0.1.4.
fn reported_role(other: &api::OtherSite) -> Option<SiteRole> {
    Some(match api::SiteRole::from(other.role.as_deref()?) {
        api::SiteRole::Primary => SiteRole::Primary,
        api::SiteRole::TakingOver => SiteRole::TakingOver,
        _ => SiteRole::Standby,
    })
}

fn witness(sites: &[Site]) -> Option<Witness> {
    let error = sites.iter().find_map(Site::witness_error).map(|fact| fact.detail.clone());
    let statuses = || sites.iter().flat_map(|site| &site.status);
    let is_used =
        |it: &SiteStatus| it.witness.is_some() || it.permit_ms.is_some() || it.other.is_some();
    // A node of the witness that is cut off misses all others, so the best view counts.
    let views = statuses().flat_map(|status| &status.witness).map(|witness| &witness.voters);
    let voters = views.max_by_key(|voters| voters.iter().filter(|voter| voter.healthy).count());
    (statuses().any(is_used) || error.is_some())
        .then(|| Witness { error, voters: voters.cloned().unwrap_or_default() })
}

/// Relates the sites to each other, and adds one that is known only from its report.
fn pair_up(sites: &mut Vec<Site>, unanswered: &[Unanswered]) {
    let followed = sites.iter().filter(|site| site.role == SiteRole::Standby);
    let followed: Vec<u64> = followed.filter_map(|site| site.pair_id).collect();
    for site in sites.iter_mut().filter(|site| site.role == SiteRole::Single) {
        if site.pair_id.is_some_and(|id| followed.contains(&id)) {
            site.role = SiteRole::Primary;
        }
    }
    let reports = sites.iter().filter_map(|reader| reported_site(reader, unanswered));
    for reported in reports.collect::<Vec<_>>() {
        match sites.iter_mut().find(|site| site.cluster_id == reported.cluster_id) {
            Some(site) => {
                site.report_age_ms = reported.report_age_ms;
                site.is_reporting = reported.is_reporting;
            }
            None => sites.push(reported),
        }
    }
}

/// The other site, as its report at the witness shows it to `reader`.
fn reported_site(reader: &Site, unanswered: &[Unanswered]) -> Option<Site> {
    let other = reader.status.as_ref()?.other.as_ref()?;
    let asked = unanswered.iter().find(|it| address(&it.endpoint) == address(&other.endpoint));
    let is_silent = asked.is_some_and(|asked| !asked.is_rejected && !asked.is_unlisted);
    let is_old =
        other.age_ms > if is_silent { UNANSWERED_REPORT_AGE_MAX_MS } else { REPORT_AGE_MAX_MS };
    let usual_role =
        if reader.role == SiteRole::Primary { SiteRole::Standby } else { SiteRole::Primary };
    let role = reported_role(other).unwrap_or(usual_role);
    // Without the witness, the age of a report says nothing about its site. Nor does that of a
    // claim, which has the time of the report that it has replaced.
    let is_dated = reader.reads_witness() && role != SiteRole::TakingOver;
    let is_reporting = is_dated && !is_old;
    Some(Site {
        name: other.site.clone(),
        cluster_id: other.cluster_id,
        pair_id: reader.pair_id,
        role,
        revision: other.revision,
        report_age_ms: is_dated.then_some(other.age_ms),
        is_reporting,
        reports_writes: is_reporting
            && other.age_ms <= REPORT_LATE_MS
            && role == SiteRole::Primary
            && other.open != Some(false),
        is_lost: is_dated && is_old && !unanswered.iter().any(|asked| asked.is_rejected),
        ..Site::default()
    })
}

fn archive(views: &[NodeView], sites: &[Site]) -> Option<Archive> {
    let is_replaced = |view: &NodeView| {
        sites.iter().any(|it| it.cluster_id == view.cluster.cluster_id && it.replaced_by.is_some())
    };
    let backups = views.iter().filter(|view| !is_replaced(view)).map(|view| &view.backup);
    let backups = backups.filter(|backup| backup.archive.is_some());
    let backup = backups.max_by_key(|backup| (backup.archives, backup.trouble.is_some()))?;
    let is_failed_check =
        |it: &&api::Fact| FactKind::DrillFailed.is(it) || FactKind::VerificationFailed.is(it);
    let failed_check = views.iter().flat_map(|view| &view.facts).find(is_failed_check);
    Some(Archive {
        failed_check: failed_check.map(|fact| fact.detail.clone()),
        location: backup.archive.clone()?,
        error: backup.trouble.clone().filter(|_error| backup.successor.is_none()),
        status: backup.clone(),
    })
}

fn outsider(view: &NodeView) -> Outsider {
    let trouble = view.cluster.node.trouble.clone();
    let missing = view.facts.iter().filter(|it| FactKind::FounderMissing.is(it));
    let founders = missing
        .map(|it| MissingFounder { name: it.subject.clone(), peer_address: it.detail.clone() });
    Outsider { endpoint: view.endpoint.clone(), missing_founders: founders.collect(), trouble }
}
