//! The lists of episodes for two sites, and how a seed draws from them.

use mainstay_replica::versions::Versions;

use crate::{
    driver::WaitTimeout,
    simulated::bucket::BucketQuirks,
    sites::{
        advised_operator, failure_episodes, operator_episodes, operator_mistakes, option_episodes,
        pair_driver::TwoSiteDriver, repeated_restores, site_loss,
    },
};

/// The name of an episode, and its steps, whose second argument is the number of the primary site.
pub(super) type Episode = (&'static str, fn(&mut TwoSiteDriver<'_>, u32));

pub(super) const LOSE_THE_SITE: &[Episode] = &[("lose-the-site", failure_episodes::lose_the_site)];

pub(super) const LOSE_THE_QUORUM: &[Episode] =
    &[("lose-the-quorum", failure_episodes::lose_the_quorum)];

pub(super) const LOSE_THE_PRIMARYS_STORE: &[Episode] =
    &[("cut-the-primary-from-the-store", operator_mistakes::cut_the_primary_from_the_store)];

pub(super) const DIVERGE_AT_THE_STANDBY: &[Episode] =
    &[("diverge-at-the-standby", site_loss::diverge_at_the_standby)];

pub(super) const ALLOW_A_LOSS: &[Episode] = &[("allow-a-loss", option_episodes::allow_a_loss)];

pub(super) const ABANDON_A_SWITCHOVER: &[Episode] =
    &[("abandon-a-switchover", operator_episodes::abandon_a_switchover)];

pub(super) const END_AN_OUTAGE_BY_HAND: Episode =
    ("end-an-outage-by-hand", advised_operator::end_an_outage_by_hand);

pub(super) const LOSE_A_MAJORITY: Episode = ("lose-a-majority", advised_operator::lose_a_majority);

pub(super) const RESTORE_AGAIN_AND_AGAIN: Episode =
    ("restore-again-and-again", repeated_restores::restore_again_and_again);

pub(super) const FAILOVERS: &[Episode] = &[
    LOSE_THE_SITE[0],
    ("isolate-the-site", failure_episodes::isolate_the_site),
    ("pause-the-site", failure_episodes::pause_the_site),
    ("race-for-the-chain", failure_episodes::race_for_the_chain),
    ("interrupt-a-failover", failure_episodes::interrupt_a_failover),
];

pub(super) const OTHERS: &[Episode] = &[
    ("lose-the-witness", failure_episodes::lose_the_witness),
    ("lose-the-store", failure_episodes::lose_the_store),
    ("cut-at-random", failure_episodes::cut_at_random),
    ("switch-over", failure_episodes::switch_over),
    ("interrupt-a-switchover", failure_episodes::interrupt_a_switchover),
];

pub(super) const MISTAKES_OF_ANY_SITE: &[Episode] = &[
    ("restore-beside-the-standby", operator_mistakes::restore_beside_the_standby),
    ("rebuild-the-site", operator_mistakes::rebuild_the_site),
    ("roll-back-the-primary", operator_mistakes::roll_back_the_primary),
    ("roll-back-a-part", operator_mistakes::roll_back_a_part),
    ("roll-back-a-change-of-roles", operator_mistakes::roll_back_a_change_of_roles),
    ("move-the-primary", operator_mistakes::move_the_primary),
    ("divert-the-standby", operator_mistakes::divert_the_standby),
    ("empty-the-store", operator_mistakes::empty_the_store),
    ("force-a-moved-primary-out", operator_mistakes::force_a_moved_primary_out),
    LOSE_THE_PRIMARYS_STORE[0],
    ("strand-a-failover", operator_mistakes::strand_a_failover),
    ("hang-a-call", operator_mistakes::hang_a_call),
    ("set-clocks-wrong", operator_mistakes::set_clocks_wrong),
];

/// Only for sites of one node.
pub(super) const CLONE: &[Episode] = &[("clone-the-primary", operator_mistakes::clone_the_primary)];

/// Short, and nearly always a failover.
const SITE_LOSS: Episode = ("lose-the-primary", site_loss::lose_the_primary);

const OPTIONS: &[Episode] = &[
    ("restart-with-other-options", option_episodes::restart_with_other_options),
    ("restart-with-other-options", option_episodes::restart_with_other_options),
    ("restart-with-other-options", option_episodes::restart_with_other_options),
    ("name-another-witness", option_episodes::name_another_witness),
    ("omit-the-retention", option_episodes::omit_the_retention),
];

const OPERATIONS: &[Episode] = &[
    ("move-the-witness", operator_episodes::move_the_witness),
    ("leave-the-pair", operator_episodes::leave_the_pair),
    ("empty-the-witness", operator_episodes::empty_the_witness),
    ("put-the-witness-back", operator_episodes::put_the_witness_back),
    ("force-a-failover", operator_episodes::force_a_failover),
    ("fail-a-forced-failover", operator_episodes::fail_a_forced_failover),
    ABANDON_A_SWITCHOVER[0],
    ("pause-the-failover", operator_episodes::pause_the_failover),
    ("change-two-settings", operator_episodes::change_two_settings),
    ("outlast-the-log", site_loss::outlast_the_log),
    ("stay-quiet", site_loss::stay_quiet),
    ("damage-a-node", site_loss::damage_a_node),
    END_AN_OUTAGE_BY_HAND,
    END_AN_OUTAGE_BY_HAND,
    RESTORE_AGAIN_AND_AGAIN,
];

/// Only for sites of three nodes.
const MEMBERS: &[Episode] =
    &[("replace-a-member", site_loss::replace_a_member), LOSE_THE_QUORUM[0], LOSE_A_MAJORITY];

pub(super) const WITHOUT_WITNESS: &[Episode] = &[
    ("force-a-failover", operator_episodes::force_a_failover),
    ("fail-a-forced-failover", operator_episodes::fail_a_forced_failover),
    ("force-after-a-replacement", operator_mistakes::force_after_a_replacement),
];

const UPGRADE: &[Episode] = &[
    ("upgrade-the-sites", operator_episodes::upgrade_the_sites),
    ("open-old-data", operator_episodes::open_old_data),
];

/// Runs `count` of the episodes, in random order.
pub(super) fn run_episodes(
    pair: &mut TwoSiteDriver<'_>,
    episodes: &[Episode],
    count: usize,
) -> Result<(), WaitTimeout> {
    let mut episodes = episodes.to_vec();
    pair.rng().shuffle(&mut episodes);
    for episode in &episodes[..count] {
        pair.settle()?;
        run_episode(pair, episode);
    }
    Ok(())
}

fn run_episode(pair: &mut TwoSiteDriver<'_>, (name, steps): &Episode) {
    let ms = pair.rng().below(1_000);
    pair.run_for(ms);
    let primary = pair.primary();
    pair.begin(name);
    steps(pair, primary);
}

/// Draws the store's quirks and every episode of a run. A pair of an earlier version is upgraded after
/// some failovers.
pub(super) fn draw_episodes(pair: &mut TwoSiteDriver<'_>) -> Result<(), WaitTimeout> {
    let quirks = BucketQuirks::any(pair.rng());
    pair.bucket().set_quirks(quirks);
    let is_small = pair.sites.nodes_each == 1;
    pair.draw_speeds();
    if pair.spec().versions != Versions::default() {
        run_episodes(pair, FAILOVERS, 1 + usize::from(is_small))?;
        run_episodes(pair, UPGRADE, 1)?;
    }
    for _round in 0..if is_small { 10 } else { 4 } {
        let episodes = match (pair.rng().below(100), is_small) {
            (0..15, false) => MEMBERS,
            (15..30, false) | (30..55, _) => OPTIONS,
            (0..15, true) => FAILOVERS,
            (15, true) => CLONE,
            (55..80, _) => OPERATIONS,
            (80..90, _) => OTHERS,
            _ => MISTAKES_OF_ANY_SITE,
        };
        if pair.pace_rng.percent(20) {
            pair.draw_speeds();
        }
        run_episodes(pair, episodes, 1)?;
        if pair.rng().percent(25) {
            advised_operator::follow_the_advice(pair);
        }
        if is_small {
            lose_primaries(pair)?;
        }
    }
    if pair.pace_rng.percent(25) {
        // Long enough for every alarm to end.
        pair.settle()?;
        let ms = pair.allowed_ms(18_000);
        pair.run_for(ms);
    }
    Ok(())
}

/// Some failovers, each as soon as the standby is eligible.
fn lose_primaries(pair: &mut TwoSiteDriver<'_>) -> Result<(), WaitTimeout> {
    pair.settle()?;
    for _failover in 0..pair.rng().below(7) {
        run_episode(pair, &SITE_LOSS);
        pair.settle_for(0)?;
    }
    Ok(())
}
