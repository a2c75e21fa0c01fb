//! Gives the verdicts of the nodes to the checkers, with what was the case.

use mainstay_client::{
    ReadOnly, SiteRole,
    diagnosis::{
        Deployment, FactKind, NodeHealth, NodeView, Severity, Site, State, Unanswered, Writes,
        alert_conditions, diagnose,
    },
};
use mainstay_consensus::LocalNode;
use mainstay_world::NodeEvent;

use crate::{
    checkers::{
        Topology,
        health::Judgement,
        verdicts::{VERDICT_AGE_US_MAX, Verdict},
    },
    cluster::{Cluster, at},
    simulated::{
        addresses::{EPOCH_MS, client_url},
        buggify_hook::NodeReportedEvent,
    },
};

impl Cluster {
    /// Checks and records the verdicts among the notes of a step.
    pub(super) fn check_health(&mut self, node: u32, notes: &[NodeReportedEvent]) {
        for note in notes {
            let NodeEvent::HealthJudged { view, alerts } = &note.event else { continue };
            let view: &NodeView = view.get().expect("a node attaches its view");
            let Some(consensus) = self.hosts[at(node)].consensus() else { return };
            let mut own = view.clone();
            own.endpoint = client_url(node);
            self.views.insert(node, (self.now_us(), own));
            let verdict = self.verdict(node, view, alerts);
            let conditions = alert_conditions(view, self.wall_ms());
            let judgement = Judgement {
                at_us: self.now_us(),
                says_healthy: verdict.says_healthy,
                names_lost_member: conditions.iter().any(|alert| alert.name == "member_lost"),
                knows_damage: self.has_known_damage(node),
                lost_member: self.lost_member(&consensus),
            };
            self.record.lock().verdicts.push(verdict);
            let checker = self.health_checkers.entry(node).or_default();
            let broken = checker.check(node, judgement, &self.record.lock().history);
            if let Some((rule, what)) = broken {
                self.violate(node, rule, what);
            }
        }
    }

    /// What the probes of `node` say, and `mainstay status` with `node` as its only endpoint.
    fn verdict(&self, node: u32, view: &NodeView, alerts: &[String]) -> Verdict {
        let (cluster, health) = (&view.cluster, NodeHealth::of(view.facts.clone()));
        let deployment = self.deployment_seen_from(node);
        let site = deployment.sites.iter().find(|site| site.cluster_id == cluster.cluster_id);
        let diagnosis = diagnose(&deployment);
        let repairs = diagnosis
            .conditions()
            .filter(|it| it.severity >= Severity::Warning || it.state == State::Repairing);
        let voters = cluster.members.iter().filter(|member| member.voter);
        let log_end = |host: u32| {
            let state = self.state(host).filter(|_state| self.up[at(host)])?;
            Some((self.identity(host)?, state.last.max(state.applied).unwrap_or(0)))
        };
        let topology = self.spec.topology();
        let called = self.nodes().filter(|host| topology.serves_clients(*host));
        let site_number = |site: &Site| {
            let host =
                site.members.iter().find_map(|member| self.host_at(member.client_urls.first()?))?;
            Some(topology.cluster_of(host))
        };
        Verdict {
            at_us: self.now_us(),
            node,
            member: cluster.node.id,
            voters: voters.map(|member| member.id).collect(),
            leads: cluster.leader == Some(cluster.node.id),
            running: self.all_hosts().filter_map(log_end).collect(),
            committed_index: cluster.node.committed_index,
            sites: called.map(|host| (host, topology.cluster_of(host))).collect(),
            primary: self.primary(),
            has_unrepaired_damage: self.all_hosts().any(|host| self.has_unrepaired_damage(host)),
            is_out_of_touch: topology != Topology::OneCluster && self.is_out_of_touch(node, view),
            headline: diagnosis.main.headline.clone(),
            writable_site: deployment
                .writable_site()
                .filter(|_site| diagnosis.writes == Writes::Succeed)
                .and_then(site_number),
            reports_outage: diagnosis.main.severity == Severity::Critical
                || deployment.sites.iter().any(|it| it.read_only == Some(ReadOnly::Operator)),
            says_full: diagnosis.main.state == State::Full,
            is_ready: health.is_ready(),
            says_site_closed: health.has(FactKind::SiteClosed),
            says_healthy: health.takes_writes() && health.report().checks.iter().all(|it| it.ok),
            is_headline_healthy: diagnosis.main.state == State::Healthy,
            tolerated_by_node: cluster.leader.map(|_leader| cluster.failures_tolerated),
            tolerated_by_status: site
                .and_then(|site| site.leader.map(|_id| site.failures_tolerated)),
            repairs: repairs.map(|found| (found.code(), found.description())).collect(),
            alerts: alerts.to_vec(),
        }
    }

    /// The model from the newest views of `node`, and of the nodes that an examination would find from
    /// there. A node without a recent view counts as an endpoint that does not respond.
    fn deployment_seen_from(&self, node: u32) -> Deployment {
        Deployment::examined(vec![client_url(node)], self.wall_ms(), |url, named| {
            let view = self.host_at(url).and_then(|host| self.recent_view(host));
            view.cloned().ok_or_else(|| Unanswered::new(url, "no response".to_owned(), named))
        })
    }

    /// Whether the site of `node` has no way to learn from the witness where the other one is. A fenced
    /// cluster finds its pair by the name of its site, unless it was started as a standby.
    fn is_out_of_touch(&self, node: u32, view: &NodeView) -> bool {
        // A node that was started without its archive does not call the witness either.
        let Some(site) = &view.site else { return true };
        let is_standby = || self.hosts[at(node)].config().sites.begins_as_standby;
        site.witness.as_ref().is_none_or(|witness| !witness.readable)
            || site.role() == SiteRole::Filling
            || site.role() == SiteRole::Fenced && (site.site.is_empty() || is_standby())
    }

    fn host_at(&self, url: &str) -> Option<u32> {
        self.all_hosts().find(|host| client_url(*host) == url)
    }

    fn recent_view(&self, node: u32) -> Option<&NodeView> {
        let (at_us, view) = self.views.get(&node)?;
        (self.up[at(node)] && self.now_us() - at_us <= VERDICT_AGE_US_MAX).then_some(view)
    }

    /// Whether the node's store is wrong, or it has found damage and has not finished a repair since.
    fn has_unrepaired_damage(&self, node: u32) -> bool {
        self.record.lock().is_store_wrong(node)
            || self.awaits_repair(node) && !self.damage(node).is_empty()
    }

    /// The true time, in milliseconds since 1970.
    pub(crate) fn wall_ms(&self) -> u64 {
        EPOCH_MS + self.now_us() / 1_000
    }

    /// A member that has run and now has no process, if the node of `consensus` is a member itself.
    fn lost_member(&self, consensus: &LocalNode) -> Option<u64> {
        let members = consensus.member_records();
        members.get(&consensus.local_identity().node_id)?;
        // A copy of its directory may run on another host.
        let runs = |id| self.all_hosts().any(|it| self.up[at(it)] && self.identity(it) == Some(id));
        let is_down = |id| self.identities.get(&id).is_some_and(|host| !self.up[at(*host)]);
        let claimed = members.iter().filter(|(_id, record)| !record.is_unclaimed());
        claimed.map(|(id, _record)| *id).find(|id| is_down(*id) && !runs(*id))
    }
}
