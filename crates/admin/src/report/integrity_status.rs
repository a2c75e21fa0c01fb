//! The results of comparison and scrub, and the repairs of what they found.

use mainstay_api::{
    DamageReport, Integrity, MemberDamage, RepairEvent, Repairs, Scrubbed, VerifiedPart,
};
use mainstay_consensus::Replica;
use mainstay_monitoring::milliseconds;
use mainstay_repair::{RepairPhase, ScrubFailure, ScrubPart, ScrubPass};
use mainstay_replica::{agreement::MemberIntegrity, damage::Damage};
use mainstay_world::planted;

use crate::node::Node;

pub(crate) fn of(node: &Node) -> Integrity {
    let (status, passes) = (node.cluster.integrity(), node.repairs.verified());
    Integrity {
        confirmed_sequence: status.confirmed.map(|confirmed| confirmed.sequence),
        confirmed_at_ms: status.confirmed.map(|confirmed| confirmed.wall_ms),
        disputed_sequence: status.disputed_sequence,
        verified: ScrubPart::ALL.iter().map(|part| verified(*part, passes.get(part))).collect(),
        damage: status.damage.iter().map(damage).collect(),
        members: status.members.into_iter().map(member).collect(),
    }
}

/// The result of a scrub on request.
pub(crate) fn scrubbed(
    replica: &Replica,
    results: &[(ScrubPart, Result<ScrubPass, ScrubFailure>)],
) -> Scrubbed {
    let (mut passes, mut found) = (Vec::new(), replica.damage().all());
    for (part, result) in results {
        let failure = result.as_ref().err().map(ScrubFailure::to_string);
        passes.push(VerifiedPart { failure, ..verified(*part, result.as_ref().ok()) });
        // It may be repaired already.
        if let Err(ScrubFailure::Damaged(damage)) = result
            && !found.contains(damage)
        {
            found.push(damage.clone());
        }
    }
    Scrubbed { verified: passes, damage: found.iter().map(damage).collect() }
}

/// What the node's repair is doing, with at most `limit` events.
pub(super) fn repairs(Node { repairs, service, .. }: &Node, limit: usize) -> Repairs {
    let (mut status, events) = (repairs.status(), repairs.events(limit).into_iter());
    planted!(
        service.buggify(),
        AlarmOutlastsRepair,
        if repairs.kept_files() > 0 {
            status.phase = RepairPhase::Running
        }
    );
    let events = events.map(|it| RepairEvent { at_ms: it.wall_ms, step: it.step, text: it.text });
    Repairs {
        mode: repairs.mode().as_str().to_owned(),
        phase: status.phase.as_str().to_owned(),
        detail: status.text,
        kept_files: u32::try_from(repairs.kept_files()).unwrap_or(u32::MAX),
        events: events.collect(),
    }
}

fn verified(part: ScrubPart, pass: Option<&ScrubPass>) -> VerifiedPart {
    VerifiedPart {
        part: part.as_str().to_owned(),
        verified_at_ms: pass.map(|pass| pass.wall_ms),
        bytes: pass.map_or(0, |pass| pass.bytes),
        took_ms: pass.map_or(0.0, |pass| milliseconds(pass.took)),
        failure: None,
    }
}

fn damage(damage: &Damage) -> DamageReport {
    let (kind, detail) = (damage.kind().to_owned(), damage.to_string());
    DamageReport { kind, detail, stops_serving: damage.affects_store() }
}

fn member((id, integrity): (u64, MemberIntegrity)) -> MemberDamage {
    let (stops_serving, disputed) = (integrity.is_store_damaged, integrity.is_disputed);
    MemberDamage { id, damage: integrity.damage, stops_serving, disputed }
}
