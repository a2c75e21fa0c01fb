//! Gives the judgements of the nodes about their health to the checker, with what was the case.

use mainstay_consensus::Consensus;
use mainstay_world::NodeEvent;

use crate::{
    checkers::health::Judgement,
    cluster::{Cluster, at},
    simulated::buggify_hook::NodeReportedEvent,
};

impl Cluster {
    /// Checks the judgements among the notes of a step.
    pub(super) fn check_health(&mut self, node: u32, notes: &[NodeReportedEvent]) {
        for note in notes {
            let NodeEvent::HealthJudged { says_healthy, names_lost_member } = note.event else {
                continue;
            };
            let Some(consensus) = self.hosts[at(node)].consensus() else { return };
            let judgement = Judgement {
                at_us: self.now_us(),
                says_healthy,
                names_lost_member,
                knows_damage: self.has_known_damage(node),
                lost_member: self.lost_member(&consensus),
            };
            let checker = self.health_checkers.entry(node).or_default();
            let broken = checker.check(node, judgement, &self.record.lock().history);
            if let Some((rule, what)) = broken {
                self.violate(node, rule, what);
            }
        }
    }

    /// A member that has run and now has no process, if the node of `consensus` is a member itself.
    fn lost_member(&self, consensus: &Consensus) -> Option<u64> {
        let status = consensus.status();
        status.members.get(&status.node_id)?;
        // A copy of its directory may run on another host.
        let runs = |id| self.all_hosts().any(|it| self.up[at(it)] && self.identity(it) == Some(id));
        let is_down = |id| self.identities.get(&id).is_some_and(|host| !self.up[at(*host)]);
        let claimed = status.members.values().filter(|member| !member.record.is_unclaimed());
        claimed.map(|member| member.id).find(|id| is_down(*id) && !runs(*id))
    }
}
