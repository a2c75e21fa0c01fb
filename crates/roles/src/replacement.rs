//! The steps of a fenced cluster, which may take the place of its pair's primary by force.
//!
//! It has no entry of the pair's chain, only a state of its own, and no stored rules: it goes by those
//! that the primary has recorded in the archive. It reports a higher epoch at their witness, which
//! closes the primary for good. When the permit has expired, it ends the chain and opens.

use mainstay_kv::Chain;

use crate::{
    ChainEnd, ChainEndKind, Change, Claim, Fact, Obstacle, Phase, PrimaryLeaseChange,
    REPLACEMENT_EPOCHS, Read, SiteFacts, Step, WitnessState, step::Next,
};

/// Admits a new cluster, unless another one holds the name of its site.
pub(crate) fn check_name(facts: &SiteFacts) -> Next {
    let Some(home) = name_holder(facts)? else { return Ok(Step::Admit) };
    // A call of a replacement that was given up may have closed the primary afterwards.
    let resume = newest_chain(facts, home)
        .and_then(|chain| Ok(is_final(facts, chain)?.then(|| replacing(chain))));
    match resume {
        Ok(Some(step)) | Err(step @ Step::Read(_)) => Ok(step),
        Ok(None) | Err(_) => Err(Obstacle::Fenced(home).into()),
    }
}

pub(crate) fn name_holder(facts: &SiteFacts) -> Result<Option<u64>, Step> {
    if let Fact::Unknown(why) = &facts.read.name_holder {
        return Err(Obstacle::Unchecked(why.clone()).into());
    }
    facts.read.name_holder.require(Read::NameHolder).copied()
}

pub(crate) fn replace(facts: &SiteFacts) -> Next {
    // The tail is read before the rules: END then fails if the witness is moved in between.
    let tail = facts.tail()?;
    match tail.end {
        Some(end) if facts.is_successor(&end) => return Ok(facts.open(&end)),
        Some(end) => return Ok(facts.pass(&end, Phase::Replacing, None)),
        None if facts.is_overdue && !is_final(facts, facts.chain)? => {
            return Ok(facts.abandon(Obstacle::Overdue));
        }
        None => {}
    }
    let (successor, successor_epoch) = (facts.cluster_id, facts.chain.epoch + REPLACEMENT_EPOCHS);
    let end = ChainEnd { successor, successor_epoch, wall_ms: 0, kind: ChainEndKind::Failover };
    if let Some(state) = witness_unless_lost(facts, facts.chain.home)? {
        let last = state.primary.clone().unwrap_or_default();
        if state.report_of(successor, successor_epoch).is_none() {
            if last.epoch >= successor_epoch {
                let chain = newest_chain(facts, facts.chain.home)?;
                return Ok(replacing(Chain { epoch: chain.epoch.max(last.epoch), ..chain }));
            }
            let (report, permit) = (facts.report_after(&end, &last), PrimaryLeaseChange::Keep);
            return Ok(Step::Claim(Box::new(Claim { version: state.version, report, permit })));
        }
        if state.permit.is_some() {
            return Ok(Step::Idle);
        }
    }
    Ok(Step::EndChain { number: tail.number + 1, end })
}

const fn replacing(chain: Chain) -> Step {
    Step::Change(Change { phase: Phase::Replacing, chain, event: None })
}

/// The chain that the pair `home` writes.
pub(crate) fn newest_chain(facts: &SiteFacts, home: u64) -> Result<Chain, Step> {
    witness_unless_lost(facts, home)?;
    facts.read.newest_chain.require(Read::NewestChain(home)).copied()
}

/// Whether this cluster has closed the primary of `chain` for good, and so has to replace it.
pub(crate) fn is_final(facts: &SiteFacts, chain: Chain) -> Result<bool, Step> {
    let end = facts.read.tail.require(Read::Tail(chain))?.end;
    let claim = witness_unless_lost(facts, chain.home)?.and_then(|it| it.successor_of(chain.epoch));
    Ok(end.is_some_and(|end| facts.is_successor(&end))
        || claim.is_some_and(|last| last.cluster_id == facts.cluster_id))
}

/// The state of the witness of the pair `home`; `None` if there is none or it is lost. A forced change
/// does not wait for a lost witness.
fn witness_unless_lost(facts: &SiteFacts, home: u64) -> Result<Option<&WitnessState>, Step> {
    facts.read.pair_rules.require(Read::PairRules(home))?;
    match &facts.read.witness {
        _ if !facts.rules.has_witness || facts.is_witness_lost => Ok(None),
        Fact::Unknown(why) => Err(Obstacle::WitnessSilent(why.clone()).into()),
        witness => witness.require(Read::Witness(home)).map(Some),
    }
}
