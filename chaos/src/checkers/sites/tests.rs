//! Tests of the rules for two sites, with one change of roles after 20 s.

use super::*;

const SECOND_US: u64 = 1_000_000;

const FORCED: PromotionKind =
    PromotionKind::ForcedFailover { overlap_us: 3 * SECOND_US, is_beyond_status: false };

/// The rules that are broken if site 0 has acknowledged a lost write in each of these seconds, and a
/// status has stated `(second, loss_ms_max)`.
fn broken(kind: PromotionKind, seconds: &[u64], stated: Option<(u64, u64)>) -> Vec<Rule> {
    broken_in(&record(kind, seconds, stated))
}

fn broken_in(record: &RoleRecord) -> Vec<Rule> {
    let violations = record.check(&mut WriteLoss::default(), &mut Coverage::default());
    violations.into_iter().map(|violation| violation.rule).collect()
}

fn record(kind: PromotionKind, seconds: &[u64], stated: Option<(u64, u64)>) -> RoleRecord {
    let write = |(revision, second): (u64, &u64)| CompletedCall {
        site: 0,
        is_write: true,
        sent_us: second * SECOND_US,
        completed_us: second * SECOND_US + 1,
        revision,
    };
    let promotion = SitePromotion {
        site: 1,
        epoch: 1,
        at_us: 20 * SECOND_US,
        kind,
        claims_no_loss: false,
        kept_revision: 10,
        first_revision: 1_000,
    };
    let stated = stated.map(|(second, loss_ms_max)| StatedBound {
        node: 1,
        sent_us: second * SECOND_US,
        epoch: 0,
        loss_ms_max,
    });
    RoleRecord {
        topology: Topology::Sites { nodes_each: 1 },
        responses: (11..).zip(seconds).map(write).collect(),
        promotions: vec![promotion],
        stated_bounds: stated.into_iter().collect(),
        ..RoleRecord::default()
    }
}

#[test]
fn even_a_forced_failover_opens_above_every_revision_that_a_client_has_seen() {
    let mut record = record(FORCED, &[1, 15], None);
    for (first_revision, broken) in [(13, &[][..]), (12, &[Rule::TokensGrow])] {
        record.promotions[0].first_revision = first_revision;
        assert_eq!(broken_in(&record), broken);
    }
}

#[test]
fn only_a_switchover_pauses_leases_and_only_until_the_new_primary_writes() {
    let pauses_us = |kind, new_site| {
        let mut record = record(kind, &[1, 15, 22, 30], None);
        record.responses[2..].iter_mut().for_each(|call| call.site = new_site);
        record.switchover_pauses_us().collect::<Vec<_>>()
    };
    assert_eq!(pauses_us(PromotionKind::Switchover, 1), [(15 * SECOND_US + 1, 22 * SECOND_US + 1)]);
    assert_eq!(pauses_us(PromotionKind::Switchover, 0), []);
    assert_eq!(pauses_us(PromotionKind::LosslessFailover, 1), []);
}

#[test]
fn a_failover_loses_no_more_than_its_kind_allows() {
    assert_eq!(broken(PromotionKind::LosslessFailover, &[], None), []);
    assert_eq!(broken(PromotionKind::LosslessFailover, &[15], None), [Rule::LostWrite]);
    assert_eq!(broken(PromotionKind::BoundedFailover, &[10, 15], None), []);
    assert_eq!(broken(PromotionKind::BoundedFailover, &[9, 15], None), [Rule::LossBounded]);
    assert_eq!(broken(FORCED, &[1, 15], None), []);
}

#[test]
fn a_stated_bound_holds_for_the_writes_before_it_even_if_the_failover_is_forced() {
    assert_eq!(broken(FORCED, &[1, 15], Some((14, 5_000))), []);
    assert_eq!(broken(FORCED, &[1, 15], Some((16, 5_000))), [Rule::StatusTruth]);
    assert_eq!(broken(FORCED, &[15], Some((16, 0))), [Rule::StatusTruth]);
}

#[test]
fn the_old_primary_answers_only_after_a_forced_failover_and_only_until_its_permit_ends() {
    assert_eq!(broken(PromotionKind::BoundedFailover, &[21], None), [Rule::OneSiteAnswers]);
    assert_eq!(broken(FORCED, &[22], None), []);
    assert_eq!(broken(FORCED, &[24], None), [Rule::OneSiteAnswers]);
}
