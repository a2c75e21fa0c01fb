//! The steps of a fenced cluster, which may take the place of its pair's primary by force.
//!
//! It has no entry of the pair's chain, only a state of its own, and no stored rules: it goes by those
//! that the primary has recorded in the archive. It reports a higher epoch at their witness, which
//! closes the primary for good. When the permit has expired, it ends the chain and opens.

use mainstay_kv::Chain;

use crate::{
    Change, Claim, Fact, Obstacle, Phase, PrimaryLeaseChange, REPLACEMENT_EPOCHS, Read, SiteFacts,
    Step, WitnessState, obstacle::check_history_goes_on, step::Next,
};

/// The next step of a new cluster, which takes no writes until it knows that it is not a second
/// primary. If its site name is free, it may take writes (`Admit`). If an existing pair of sites
/// (`home`) uses that name, the cluster stays blocked (`Fenced`). `Err` is a fact to read first, or
/// a reason to wait.
pub(crate) fn check_name(facts: &SiteFacts) -> Next {
    let Some(home) = name_holder(facts)? else { return Ok(Step::Admit) };
    // This cluster may have abandoned an attempt to replace that pair's primary. If a delayed call of
    // that attempt has closed the primary after all, the replacement has to be finished.
    match chain_closed_by_this_cluster(facts, home) {
        Ok(Some(chain)) => Ok(enter_replacing(chain)),
        Err(read @ Step::Read(_)) => Err(read),
        Ok(None) | Err(_) => Err(Obstacle::Fenced(home).into()),
    }
}

/// The newest archive chain of the pair `home`, if this cluster has irrevocably closed its primary.
/// `Err` is the read of a fact that is needed first, or a wait if one has failed.
fn chain_closed_by_this_cluster(facts: &SiteFacts, home: u64) -> Result<Option<Chain>, Step> {
    let chain = newest_chain(facts, home)?;
    Ok(has_closed_primary(facts, chain)?.then_some(chain))
}

/// The id of the pair in which another cluster holds this site's name; `None` if the name is free.
/// `Err` is the step that checks the name, or a wait if that check has failed.
pub(crate) fn name_holder(facts: &SiteFacts) -> Result<Option<u64>, Step> {
    if let Fact::Unknown(why) = &facts.read.name_holder {
        return Err(Obstacle::Unchecked(why.clone()).into());
    }
    facts.read.name_holder.require(Read::NameHolder).copied()
}

/// The next step of a new cluster that an operator has forced to replace the primary of a pair of
/// sites. The cluster does the following, and skips 1 and 2 if it has no reachable witness:
/// 1. It reports a higher epoch to the witness (its claim).
/// 2. It waits until the old primary's lease at the witness (the permit) has expired.
/// 3. It closes the old primary's archive chain with an END marker that names this cluster.
/// 4. It begins to take writes.
///
/// `Err` is a fact to read first, or a reason to wait.
pub(crate) fn replace(facts: &SiteFacts) -> Next {
    // The archive is read before the pair's settings, which name the witness. A change of witness
    // in between adds a segment, which takes the END marker's number. So a claim at the former
    // witness cannot complete the replacement.
    let tail = facts.require_tail()?;
    tail.end.iter().try_for_each(check_history_goes_on)?;
    match tail.end {
        Some(end) if facts.is_successor(&end) => return Ok(facts.become_primary(&end)),
        // Another site has taken over, so that one is to be replaced.
        Some(end) => return Ok(facts.enter_after(&end, Phase::Replacing, None)),
        None => {}
    }
    // The attempt can be abandoned only while it has not shut the old primary out for good.
    if facts.is_overdue && !has_closed_primary(facts, facts.chain)? {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    // The epoch rises by two, to outrank a standby that fails over at the same time.
    let end = facts.failover_end(REPLACEMENT_EPOCHS);
    if let Some(witness) = witness_unless_lost(facts, facts.chain.home)? {
        let has_claimed = witness.report_of(end.successor, end.successor_epoch).is_some();
        if !has_claimed {
            let last_report = witness.primary.clone().unwrap_or_default();
            if last_report.epoch >= end.successor_epoch {
                // The pair has reached that epoch meanwhile, so begin again from its newest chain.
                let chain = newest_chain(facts, facts.chain.home)?;
                let epoch = chain.epoch.max(last_report.epoch);
                return Ok(enter_replacing(Chain { epoch, ..chain }));
            }
            return Ok(Step::Claim(Box::new(Claim {
                version: witness.version,
                report: facts.takeover_report(&end, &last_report),
                // The old primary may still rely on its permit, so that is left to expire.
                permit: PrimaryLeaseChange::Keep,
            })));
        }
        if witness.permit.is_some() {
            return Ok(Step::Idle);
        }
    }
    Ok(Step::EndChain { number: tail.number + 1, end })
}

/// The step by which a fenced cluster sets out to replace the primary that writes `chain`.
const fn enter_replacing(chain: Chain) -> Step {
    Step::Change(Change { phase: Phase::Replacing, chain, event: None })
}

/// The archive chain that the pair `home` currently writes. `Err` is the read of a fact that is needed
/// first, or a wait if one has failed.
pub(crate) fn newest_chain(facts: &SiteFacts, home: u64) -> Result<Chain, Step> {
    // The search for the chain starts from the primary's report, so the witness is read first.
    witness_unless_lost(facts, home)?;
    facts.read.newest_chain.require(Read::NewestChain(home)).copied()
}

/// Whether this cluster has irrevocably closed the primary of `chain`, by an END marker in the archive
/// or by a claim at the witness. It then has to finish replacing that primary. `Err` is the read of a
/// fact that is needed first, or a wait if one has failed.
pub(crate) fn has_closed_primary(facts: &SiteFacts, chain: Chain) -> Result<bool, Step> {
    let end = facts.read.tail.require(Read::Tail(chain))?.end;
    let witness = witness_unless_lost(facts, chain.home)?;
    let claim = witness.and_then(|witness| witness.successor_of(chain.epoch));
    Ok(end.is_some_and(|end| facts.is_successor(&end))
        || claim.is_some_and(|claim| claim.cluster_id == facts.cluster_id))
}

/// The state of the witness of the pair `home`; `None` if the pair has none, or if calls to it have
/// failed for so long that a forced change no longer waits for it. `Err` is the read of a fact that
/// is needed first, or a wait if one has failed.
fn witness_unless_lost(facts: &SiteFacts, home: u64) -> Result<Option<&WitnessState>, Step> {
    // The rules that the pair has recorded in the archive say which cluster is its witness.
    facts.read.pair_rules.require(Read::PairRules(home))?;
    if !facts.rules.has_witness || facts.is_witness_lost {
        return Ok(None);
    }
    if let Fact::Unknown(why) = &facts.read.witness {
        return Err(Obstacle::WitnessSilent(why.clone()).into());
    }
    facts.read.witness.require(Read::Witness(home)).map(Some)
}
