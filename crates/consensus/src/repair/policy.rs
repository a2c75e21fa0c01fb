//! Chooses the next step of a repair from the damage and the earlier attempts. Pure.

use crate::{
    damage::Damage,
    peer::message::PermitKind,
    repair::record::{Action, Attempt},
};

/// The most attempts within [`PERIOD_MS`]: of all that stop the node together, and of each other.
const ATTEMPTS_MAX: usize = 3;
const PERIOD_MS: u64 = 60 * 60 * 1_000;

/// The page of the manual for damage that stays.
pub(super) const RUNBOOK: &str = "docs/runbook/damaged-data.md";

/// What the choice depends on, besides the damage.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) attempts: &'a [Attempt],
    pub(super) now_ms: u64,
    /// Whether the storage or Raft has ended, so that the node casts no vote any more.
    pub(super) has_failed: bool,
    /// How many voters there are besides this node.
    pub(super) other_voters: usize,
    /// Whether another voter has had the same state as the snapshot, or as a later entry.
    pub(super) is_snapshot_confirmed: bool,
    /// Whether a damaged segment has entries that are not applied or not archived.
    pub(super) is_segment_needed: bool,
    /// Whether a damaged value could not be fetched because another member has compacted it.
    pub(super) is_value_compacted: bool,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// This, once a permit of this kind is granted, if any.
    Do(Action, Option<PermitKind>),
    /// Nothing any more; the text says what was tried.
    GiveUp(String),
}

pub(super) fn next_step(damage: &Damage, facts: Facts<'_>) -> Step {
    let action = match damage {
        // The others are past the entry that needs the value, so only their state helps.
        Damage::NeededValue(_) if facts.is_value_compacted && !facts.has_failed => {
            if facts.other_voters < 2 { Action::Restart } else { Action::ReplaceState }
        }
        Damage::Value(_) | Damage::NeededValue(_) if !facts.has_failed => Action::FetchValues,
        _ if damage.affects_store() => of_store(damage, facts),
        _ if facts.has_failed => Action::Restart,
        Damage::Snapshot(_) => Action::RewriteSnapshot,
        // Without peers, memory is the only sound copy, and a restart would lose it.
        Damage::Log(_) if facts.is_segment_needed && facts.other_voters > 0 => Action::Restart,
        Damage::Log(_) => Action::PurgeLog,
        _ => Action::RewriteSmallFile,
    };
    if let Some(tried) = exhausted(action, facts.attempts, facts.now_ms) {
        return Step::GiveUp(tried);
    }
    let permit = match action {
        Action::ReplaceState => Some(PermitKind::ReplaceState),
        _ if action.stops_the_node() && !facts.has_failed => Some(PermitKind::Restart),
        _ => None,
    };
    Step::Do(action, permit)
}

/// The own disk comes first, unless it has been tried or probably holds the same wrong state.
fn of_store(damage: &Damage, facts: Facts<'_>) -> Action {
    let was_reloaded = recent(facts.attempts, facts.now_ms).any(|it| it.action == Action::Reload);
    let is_on_disk = matches!(damage, Damage::Diverged { .. }) && !facts.is_snapshot_confirmed;
    // A single other voter is no quorum, and a node that has failed cannot ask for a permit.
    let can_replace = facts.other_voters >= 2 && !facts.has_failed;
    if can_replace && (was_reloaded || is_on_disk) { Action::ReplaceState } else { Action::Reload }
}

/// What was tried, if the limit forbids `action`.
pub(super) fn exhausted(action: Action, attempts: &[Attempt], now_ms: u64) -> Option<String> {
    let counts =
        |earlier: Action| earlier == action || earlier.stops_the_node() && action.stops_the_node();
    let tried = recent(attempts, now_ms).filter(|attempt| counts(attempt.action));
    let tried: Vec<String> =
        tried.map(|it| format!("to {} ({})", it.action.description(), it.damage)).collect();
    (tried.len() >= ATTEMPTS_MAX)
        .then(|| format!("within an hour this node has tried {}", tried.join(", ")))
}

/// The clock may have been set back since an attempt.
fn recent(attempts: &[Attempt], now_ms: u64) -> impl Iterator<Item = &Attempt> {
    attempts.iter().filter(move |attempt| attempt.wall_ms.abs_diff(now_ms) < PERIOD_MS)
}

#[cfg(test)]
mod tests {
    use super::{Action::*, *};
    use crate::damage::FileDamage;

    const NOW_MS: u64 = 9 * PERIOD_MS;
    const DIVERGED: Damage = Damage::Diverged { sequence: 7 };
    const MEMORY: Damage = Damage::Memory { location: String::new() };
    const FILE: FileDamage = FileDamage { file: String::new(), offset: 0 };
    const OF_THREE: Facts<'static> = Facts {
        attempts: &[],
        now_ms: NOW_MS,
        has_failed: false,
        other_voters: 2,
        is_snapshot_confirmed: true,
        is_segment_needed: false,
        is_value_compacted: false,
    };
    const RELOAD: Step = Step::Do(Reload, Some(PermitKind::Restart));
    const REPLACE: Step = Step::Do(ReplaceState, Some(PermitKind::ReplaceState));

    fn tried(actions: &[Action], wall_ms: u64) -> Vec<Attempt> {
        let attempt = |action: &Action| Attempt { wall_ms, action: *action, damage: "x".into() };
        actions.iter().map(attempt).collect()
    }

    #[test]
    fn files_are_written_again_from_memory_without_a_permit() {
        for (damage, action) in [
            (Damage::Snapshot(FILE), RewriteSnapshot),
            (Damage::Log(FILE), PurgeLog),
            (Damage::SmallFile(FILE), RewriteSmallFile),
        ] {
            assert_eq!(next_step(&damage, OF_THREE), Step::Do(action, None));
            let failed = Facts { has_failed: true, ..OF_THREE };
            assert_eq!(next_step(&damage, failed), Step::Do(Restart, None), "it is away already");
        }
    }

    #[test]
    fn entries_that_are_still_needed_are_fetched_by_a_restart_unless_the_node_is_alone() {
        let needed = Facts { is_segment_needed: true, ..OF_THREE };
        let restart = Step::Do(Restart, Some(PermitKind::Restart));
        assert_eq!(next_step(&Damage::Log(FILE), needed), restart);
        let alone = Facts { other_voters: 0, ..needed };
        assert_eq!(next_step(&Damage::Log(FILE), alone), Step::Do(PurgeLog, None));
    }

    #[test]
    fn a_wrong_store_is_loaded_from_the_own_disk_first_and_then_from_a_peer() {
        let attempts = tried(&[Reload], NOW_MS - 1);
        let again = Facts { attempts: &attempts, ..OF_THREE };
        for damage in [MEMORY, DIVERGED] {
            assert_eq!(next_step(&damage, OF_THREE), RELOAD);
            assert_eq!(next_step(&damage, again), REPLACE);
            assert_eq!(next_step(&damage, Facts { other_voters: 1, ..again }), RELOAD);
            let failed = Facts { has_failed: true, ..again };
            assert_eq!(next_step(&damage, failed), Step::Do(Reload, None));
        }
        let unconfirmed = Facts { is_snapshot_confirmed: false, ..OF_THREE };
        assert_eq!(next_step(&DIVERGED, unconfirmed), REPLACE);
        assert_eq!(next_step(&MEMORY, unconfirmed), RELOAD);
    }

    #[test]
    fn a_lost_value_takes_the_node_away_only_if_an_entry_needs_it_and_the_others_have_compacted_it()
    {
        let (fetch, needed) = (Step::Do(FetchValues, None), Damage::NeededValue(FILE));
        let compacted = Facts { is_value_compacted: true, ..OF_THREE };
        assert_eq!(next_step(&needed, OF_THREE), fetch);
        assert_eq!(next_step(&Damage::Value(FILE), compacted), fetch);
        assert_eq!(next_step(&needed, compacted), REPLACE);
        let restart = Step::Do(Restart, Some(PermitKind::Restart));
        assert_eq!(next_step(&needed, Facts { other_voters: 1, ..compacted }), restart);
    }

    #[test]
    fn the_fourth_attempt_within_an_hour_is_not_made() {
        let step = |damage: &Damage, actions: &[Action], wall_ms| {
            next_step(damage, Facts { attempts: &tried(actions, wall_ms), ..OF_THREE })
        };
        let stops = [Rebuild, Restart, ReplaceState];
        for wall_ms in [NOW_MS - PERIOD_MS + 1, NOW_MS + 1] {
            let Step::GiveUp(text) = step(&MEMORY, &stops, wall_ms) else { panic!("it goes on") };
            assert!(stops.iter().all(|action| text.contains(action.description())), "{text}");
        }
        assert_eq!(step(&MEMORY, &stops, NOW_MS - PERIOD_MS), RELOAD);
        assert_eq!(step(&MEMORY, &stops[1..], NOW_MS), RELOAD);
        assert_eq!(step(&MEMORY, &[PurgeLog; 3], NOW_MS), RELOAD);
        assert!(matches!(step(&Damage::Log(FILE), &[PurgeLog; 3], NOW_MS), Step::GiveUp(_)));
        assert_eq!(step(&Damage::Log(FILE), &stops, NOW_MS), Step::Do(PurgeLog, None));
    }
}
