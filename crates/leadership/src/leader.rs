//! When a leader transfers leadership, and to whom.
//!
//! Each cause belongs to a [`Defect`], which is also its priority. The leader acts on the most
//! serious cause for which another voter is better.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    Defect, ElectionCause, Facts, Leading, Memory, Role, Step, Transfer, Voter, resignation,
    successors,
};

/// For how long a leader must have heard fewer voters than another one, if lost packets may explain
/// the difference. A lossy link falls silent now and then by chance.
const OUTDONE_BY_LOSSY_FOR: Duration = Duration::from_secs(30);

/// For how long a leader must have had a cause before it gives way to a voter with worse links. A
/// short stall is better than such a leader, and a better voter may only be busy for a moment.
const WORSE_LINKS_AFTER: Duration = Duration::from_secs(3);

/// For how long a voter of the preferred zone must have been heard.
const ZONE_READY_AFTER: Duration = Duration::from_secs(30);

/// When a leader acts on a cause.
#[derive(Debug, Clone, Copy)]
struct Rule {
    defect: Defect,
    /// For how long a leader stays if its predecessor had a fault. The work of leading may be what
    /// causes the fault, and then no other voter shows it before it leads.
    hold_after_fault: Duration,
    /// For how long a leader stays if an operator chose it.
    hold_after_operator: Duration,
    /// The pause after an attempt, which may have delayed writes.
    retry: Duration,
}

/// The table of causes, with times in seconds.
const fn rule(cause: ElectionCause) -> Option<Rule> {
    use ElectionCause as Cause;
    let (defect, hold_after_fault, hold_after_operator, retry) = match cause {
        Cause::Damaged | Cause::StorageFailed => (Defect::Damaged, 10, 0, 1),
        Cause::Stall { .. } => (Defect::StalledDisk, 10, 0, 1),
        Cause::NoQuorum { .. } => (Defect::NoQuorum, 10, 0, 1),
        Cause::Options => (Defect::Options, 10, 0, 1),
        Cause::DiskFull => (Defect::FullDisk, 10, 0, 1),
        Cause::Lag { .. } => (Defect::Lag, 10, 0, 1),
        Cause::Unheard { .. } => (Defect::UnheardVoters, 10, 0, 1),
        Cause::SlowDisk | Cause::SlowLinks => (Defect::Slow, 300, 0, 15),
        Cause::PreferredZone => (Defect::OutsideZone, 0, 900, 1),
        _of_an_election_or_an_operator => return None,
    };
    Some(Rule {
        defect,
        hold_after_fault: Duration::from_secs(hold_after_fault),
        hold_after_operator: Duration::from_secs(hold_after_operator),
        retry: Duration::from_secs(retry),
    })
}

/// What a leader remembers during one term.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tenure {
    last_attempt: Option<Duration>,
    /// Whether the last attempt was a return to the preferred zone.
    is_returning: bool,
    /// Since when a voter, given by its id and incarnation, has been heard and better in the defect
    /// of a cause that applies.
    better_since: BTreeMap<(Defect, u64, u64), Duration>,
}

impl Tenure {
    fn follow_voters(&mut self, facts: &Facts, transfers: &[Wanted<'_>], now: Duration) {
        let before = std::mem::take(&mut self.better_since);
        for defect in transfers.iter().map(|wanted| wanted.rule.defect) {
            let is_better = |voter: &&Voter| {
                voter.is_heard() && voter.defects[defect] < facts.own.defects[defect].max(1)
            };
            for voter in facts.others.iter().filter(is_better) {
                let key = (defect, voter.id, voter.incarnation);
                self.better_since.insert(key, before.get(&key).copied().unwrap_or(now));
            }
        }
    }
}

/// A transfer that would help, but may not be due yet.
struct Wanted<'a> {
    cause: ElectionCause,
    rule: Rule,
    to: Vec<&'a Voter>,
    is_resignation: bool,
}

pub(crate) fn next(facts: &Facts, role: &Leading, memory: &mut Memory, now: Duration) -> Step {
    let transfers = wanted_transfers(facts, role);
    memory.tenure.follow_voters(facts, &transfers, now);
    if role.is_transferring {
        return Step::REST;
    }
    if std::mem::take(&mut memory.tenure.is_returning) {
        memory.zone.back_off(now);
    }
    let mut until = Duration::MAX;
    for wanted in transfers {
        let allowed_at = allowed_at(facts, role, wanted.rule, memory);
        let due_at = |voter: &Voter| {
            let key = (wanted.rule.defect, voter.id, voter.incarnation);
            let better_since = memory.tenure.better_since.get(&key).copied().unwrap_or(now);
            allowed_at.max(better_since + probation(facts, role, &wanted, voter))
        };
        let due = wanted.to.iter().filter(|voter| due_at(voter) <= now);
        let to: Vec<u64> = due.map(|voter| voter.id).collect();
        if !to.is_empty() {
            let Wanted { cause, is_resignation, .. } = wanted;
            memory.tenure.last_attempt = Some(now);
            memory.tenure.is_returning = cause == ElectionCause::PreferredZone;
            return Step::Transfer(Transfer { to, cause, is_resignation });
        }
        until = wanted.to.iter().map(|voter| due_at(voter)).fold(until, Duration::min);
    }
    Step::Wait(until)
}

impl Transfer {
    /// Whether the leader with these `facts` still has the cause, and `successor` is still better.
    /// The leader asks when the successor has responded, which may take longer than the cause lasts.
    #[must_use]
    pub fn is_still_wanted(&self, successor: u64, facts: &Facts) -> bool {
        let Role::Leader(role) = &facts.role else { return false };
        wanted_transfers(facts, role).iter().any(|wanted| {
            wanted.cause.as_str() == self.cause.as_str()
                && wanted.is_resignation == self.is_resignation
                && wanted.to.iter().any(|voter| voter.id == successor)
        })
    }
}

/// A transfer for each cause that applies, the most urgent first.
fn wanted_transfers<'a>(facts: &'a Facts, role: &Leading) -> Vec<Wanted<'a>> {
    let own = facts.own.defects;
    let stated = [
        (Defect::Options, ElectionCause::Options),
        (Defect::FullDisk, ElectionCause::DiskFull),
        (
            Defect::UnheardVoters,
            ElectionCause::Unheard { voters: own[Defect::UnheardVoters].into() },
        ),
        (Defect::OutsideZone, ElectionCause::PreferredZone),
    ];
    let stated = stated.into_iter().filter(|(defect, _cause)| own[*defect] > 0);
    let causes = role.faults.iter().copied().chain(stated.map(|(_defect, cause)| cause));
    let for_cause = |cause| {
        let rule = rule(cause)?;
        let own = own.with(rule.defect, true);
        let mut to = successors(&facts.others);
        to.retain(|voter| {
            helps(facts, voter, cause) && voter.defects.improves_on(&own, rule.defect)
        });
        assert!(to.iter().all(|voter| voter.defects < own), "a successor is the better leader");
        Some(Wanted { cause, rule, to, is_resignation: false })
    };
    let mut transfers: Vec<_> = causes.filter_map(for_cause).collect();
    transfers.sort_by_key(|wanted| wanted.rule.defect);
    // It comes first, because the other transfers need a link that carries the log.
    let resignation = resignation::decide(facts, role).and_then(|(cause, to)| {
        Some(Wanted { cause, rule: rule(cause)?, to, is_resignation: true })
    });
    resignation.into_iter().chain(transfers).collect()
}

/// Whether `voter` could win, and is not likely to run into the same `cause`.
fn helps(facts: &Facts, voter: &Voter, cause: ElectionCause) -> bool {
    let voters = facts.others.len() + 1;
    let hears_quorum = 2 * usize::from(voter.defects[Defect::UnheardVoters]) < voters;
    hears_quorum
        && match cause {
            ElectionCause::Stall { oldest_sync_ms, .. } => {
                voter.usual_sync < Duration::from_millis(oldest_sync_ms) / 2
            }
            ElectionCause::Options => voter.has_known_options,
            _ => true,
        }
}

/// The end of the hold, and of the pauses after earlier attempts.
fn allowed_at(facts: &Facts, role: &Leading, rule: Rule, memory: &Memory) -> Duration {
    let hold = match role.elected_for {
        // It serves nothing, and no damaged voter accepts leadership, so none is passed back.
        _ if facts.own.defects[Defect::Damaged] > 0 => Duration::ZERO,
        ElectionCause::Operator => rule.hold_after_operator,
        cause if cause.is_leader_fault() => rule.hold_after_fault,
        _ => Duration::ZERO,
    };
    let retry_at = memory.tenure.last_attempt.map(|at| at + rule.retry);
    let return_at = (rule.defect == Defect::OutsideZone).then_some(memory.zone.not_before);
    (memory.view_since + hold).max(retry_at.max(return_at).unwrap_or_default())
}

/// For how long `voter` must have been the better one before it takes over.
fn probation(facts: &Facts, role: &Leading, wanted: &Wanted<'_>, voter: &Voter) -> Duration {
    let (own_weak_links, weak_links) = (facts.own.defects.weak_links(), voter.defects.weak_links());
    match wanted.rule.defect {
        _ if wanted.is_resignation => Duration::ZERO,
        // Damage does not pass by itself.
        Defect::Damaged => Duration::ZERO,
        // All nodes notice a dead voter, but not at the same time.
        Defect::UnheardVoters if weak_links + role.silent_lossy_links < own_weak_links => {
            facts.times.noticing
        }
        Defect::UnheardVoters => OUTDONE_BY_LOSSY_FOR,
        Defect::OutsideZone => ZONE_READY_AFTER,
        _ if weak_links > own_weak_links => WORSE_LINKS_AFTER,
        _ => Duration::ZERO,
    }
}
