//! Gives the verdicts of the nodes to the checkers, with what was the case.

use mainstay_client::diagnosis::{
    Deployment, NodeHealth, NodeView, Severity, State, Unanswered, alert_conditions, diagnose,
};
use mainstay_consensus::LocalNode;
use mainstay_world::NodeEvent;

use crate::{
    checkers::{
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
            self.views.insert(node, (self.now_us(), view.clone()));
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

    /// What the probes of `node` say, and `mainstay status` with the endpoints of its cluster.
    fn verdict(&self, node: u32, view: &NodeView, alerts: &[String]) -> Verdict {
        let (cluster, health) = (&view.cluster, NodeHealth::of(view.facts.clone()));
        let deployment = self.deployment_of(self.spec.topology().cluster_of(node));
        let site = deployment.sites.iter().find(|site| site.cluster_id == cluster.cluster_id);
        let diagnosis = diagnose(&deployment);
        let repairs = diagnosis.conditions().filter(|found| found.severity >= Severity::Warning);
        let voters = cluster.members.iter().filter(|member| member.voter);
        let log_end = |host: u32| {
            let state = self.state(host).filter(|_state| self.up[at(host)])?;
            Some((self.identity(host)?, state.last.max(state.applied).unwrap_or(0)))
        };
        Verdict {
            at_us: self.now_us(),
            node,
            member: cluster.node.id,
            voters: voters.map(|member| member.id).collect(),
            leads: cluster.leader == Some(cluster.node.id),
            running: self.all_hosts().filter_map(log_end).collect(),
            committed_index: cluster.node.committed_index,
            applied_index: cluster.node.applied_index,
            is_ready: health.is_ready(),
            says_healthy: health.takes_writes() && health.report().checks.iter().all(|it| it.ok),
            is_headline_healthy: diagnosis.main.state == State::Healthy,
            tolerated_by_node: cluster.leader.map(|_leader| cluster.failures_tolerated),
            tolerated_by_status: site
                .and_then(|site| site.leader.map(|_id| site.failures_tolerated)),
            repairs: repairs.map(|found| (found.code(), found.headline.clone())).collect(),
            alerts: alerts.to_vec(),
        }
    }

    /// The model of a cluster from the newest views of its nodes. A node without a recent one counts
    /// as an endpoint that does not respond.
    fn deployment_of(&self, cluster: u32) -> Deployment {
        let (mut views, mut unanswered) = (Vec::new(), Vec::new());
        for node in self.nodes_in(cluster) {
            let endpoint = client_url(node);
            match self.views.get(&node) {
                Some((at_us, view))
                    if self.up[at(node)] && self.now_us() - at_us <= VERDICT_AGE_US_MAX =>
                {
                    let mut view = view.clone();
                    view.endpoint = endpoint;
                    views.push(view);
                }
                _ => unanswered.push(Unanswered { endpoint, error: "no response".to_owned() }),
            }
        }
        Deployment::of(&views, &unanswered, self.wall_ms())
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
