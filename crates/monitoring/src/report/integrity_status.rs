//! The results of comparison and scrub, in the forms of the API.

use mainstay_api::{DamageReport, Integrity, MemberDamage, Scrubbed, VerifiedPart};
use mainstay_consensus::{Cluster, Replica};
use mainstay_repair::{Repairs, ScrubFailure, ScrubPart, ScrubPass};
use mainstay_replica::{agreement::MemberIntegrity, damage::Damage};

use crate::milliseconds;

/// The body of `GET /v1/integrity`.
pub fn of(cluster: &Cluster, repairs: &Repairs) -> Integrity {
    let status = cluster.integrity();
    let mut report = Integrity::default();
    report.confirmed_sequence = status.confirmed.map(|confirmed| confirmed.sequence);
    report.confirmed_at_ms = status.confirmed.map(|confirmed| confirmed.wall_ms);
    report.disputed_sequence = status.disputed_sequence;
    let passes = repairs.verified();
    let parts = ScrubPart::ALL.iter().map(|part| verified(*part, passes.get(part)));
    report.verified = parts.collect();
    report.damage = status.damage.iter().map(damage).collect();
    report.members = status.members.into_iter().map(member).collect();
    report
}

/// The body of `POST /v1/scrub`.
pub fn scrubbed(
    replica: &Replica,
    results: &[(ScrubPart, Result<ScrubPass, ScrubFailure>)],
) -> Scrubbed {
    let (mut report, mut found) = (Scrubbed::default(), replica.damage().all());
    for (part, result) in results {
        let mut pass = verified(*part, result.as_ref().ok());
        pass.failure = result.as_ref().err().map(ScrubFailure::to_string);
        report.verified.push(pass);
        // It may be repaired already.
        if let Err(ScrubFailure::Damaged(damage)) = result
            && !found.contains(damage)
        {
            found.push(damage.clone());
        }
    }
    report.damage = found.iter().map(damage).collect();
    report
}

fn verified(part: ScrubPart, pass: Option<&ScrubPass>) -> VerifiedPart {
    let mut report = VerifiedPart::default();
    part.as_str().clone_into(&mut report.part);
    if let Some(&ScrubPass { wall_ms, bytes, took }) = pass {
        (report.verified_at_ms, report.bytes) = (Some(wall_ms), bytes);
        report.took_ms = milliseconds(took);
    }
    report
}

fn damage(damage: &Damage) -> DamageReport {
    let mut report = DamageReport::default();
    (report.kind, report.detail) = (damage.kind().to_owned(), damage.to_string());
    report.stops_serving = damage.affects_store();
    report
}

fn member((id, integrity): (u64, MemberIntegrity)) -> MemberDamage {
    let mut report = MemberDamage::default();
    (report.id, report.damage) = (id, integrity.damage);
    (report.stops_serving, report.disputed) = (integrity.is_store_damaged, integrity.is_disputed);
    report
}
