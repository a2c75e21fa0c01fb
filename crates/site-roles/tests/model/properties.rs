//! What must hold.
//!
//! That something happens in the end is checked from every state in which no call is under way: the
//! tasks then run in turn, without faults, until nothing changes.

use std::hash::{DefaultHasher, Hash, Hasher};

use mainstay_site_roles::{Order, Phase};

use crate::{
    Search,
    actions::Action,
    decisions::Fate,
    world::{RESTORED, Site, World},
};

pub(crate) const ONE_SITE: &str = "at most one site acknowledges";
pub(crate) const EPOCHS_GROW: &str = "epochs only grow";
pub(crate) const LOSS_BOUNDED: &str = "nothing is lost beyond the stated bound";
pub(crate) const SETTLES: &str = "once faults end, one site acknowledges and every order has ended";
pub(crate) const SERVES: &str =
    "without the store, a primary that nobody could have replaced serves";

/// More turns than any sequence of changes takes.
const TURNS_MAX: usize = 60;

impl World {
    /// The write gate: a primary acknowledges by its permit, or by its chain.
    fn acknowledges(&self, site: &Site) -> bool {
        let by_permit = site.memory.counts_on_permit || site.rules.witness.is_none();
        let by_chain = !self.is_store_away && self.objects(site.chain.id).end.is_none();
        site.phase == Phase::Primary
            && !site.is_down
            && !site.memory.has_ended
            && (by_permit || by_chain)
    }

    fn acknowledging(&self) -> usize {
        self.sites.iter().filter(|site| self.acknowledges(site)).count()
    }

    pub(crate) fn has_one_site_at_most(&self) -> bool {
        self.acknowledging() <= 1 || self.is_overridden
    }

    pub(crate) fn keeps_the_bound(&self) -> bool {
        let loses = |site: &Site| {
            let end = self.objects(site.chain.id).end;
            // A restored cluster says that it keeps only its own state.
            site.has_unbounded_writes && end.is_some_and(|end| end.successor != RESTORED)
        };
        self.is_overridden || !self.has_skipped_entries && !self.sites.iter().any(loses)
    }

    pub(crate) fn settles(&self, search: &Search) -> bool {
        let has_ended = |site: &Site| {
            !site.owes_switch_back
                && matches!(site.phase, Phase::Primary | Phase::Standby | Phase::Fenced)
        };
        let is_settled =
            |world: &Self| world.acknowledging() == 1 && world.sites.iter().all(has_ended);
        !self.is_at_rest()
            || Self { is_store_away: false, ..self.clone() }.ends_with(is_settled, search)
    }

    pub(crate) fn serves_without_store(&self, search: &Search) -> bool {
        // The standby may go by the earlier witness until it has read of the move, and one that has
        // held the permit may have sent END.
        let is_irreplaceable = |site: &Site| {
            site.writes_its_chain()
                && self.objects(site.chain.id).end.is_none()
                && site.archived_version == site.rules.version
                && self.witnesses.iter().all(|it| it.pending_end(site.chain.epoch, 0).is_none())
        };
        let applies = self.is_store_away
            && self.is_at_rest()
            && !self.is_end_possible
            && self.sites.iter().all(|site| site.phase.takeover().is_none())
            && self.witnesses.iter().flat_map(|it| &it.primary).all(|last| last.replaces.is_none())
            && self.sites.iter().any(is_irreplaceable);
        let serves = |world: &Self| {
            let disregards_lag =
                |site: &Site| site.has_unbounded_writes || site.rules.witness.is_none();
            world.sites.iter().any(|site| world.acknowledges(site) && disregards_lag(site))
        };
        !applies || self.clone().ends_with(serves, search)
    }

    /// Whether the tasks come to rest in a state that `is_good`.
    fn ends_with(mut self, is_good: impl Fn(&Self) -> bool, search: &Search) -> bool {
        (self.faults_left, self.delays_left, self.orders_left, self.has_written) = (0, 0, 0, false);
        self.sites.iter_mut().for_each(|site| site.is_down = false);
        let mut visited = Vec::new();
        let ends_well = loop {
            let mut hasher = DefaultHasher::new();
            self.hash(&mut hasher);
            if search.ends_well.lock().expect("no search has panicked").contains(&hasher.finish()) {
                break true;
            }
            visited.push(hasher.finish());
            match self.take_turn(search) {
                true if visited.len() > TURNS_MAX => break false,
                true => {}
                false => break is_good(&self),
            }
        };
        search
            .ends_well
            .lock()
            .expect("no search has panicked")
            .extend(visited.into_iter().filter(|_state| ends_well));
        ends_well
    }

    /// Runs each task once; returns whether anything has changed. Time passes only when nothing else
    /// happens. After that, an operator who has forced something or lost a site follows the advice to
    /// force a failover.
    pub(crate) fn take_turn(&mut self, search: &Search) -> bool {
        let tasks =
            |at| [Action::Lease(at, Fate::Responds), Action::Archive(at), Action::Decide(at)];
        let may_force = (self.is_overridden || self.has_restored) && self.acknowledging() == 0;
        let forced = [0, 1].map(|at| Action::Order(at, Order::ForcedFailover));
        self.changes_by([0, 1].map(tasks).as_flattened(), search)
            || [0, 1].map(Action::Expire).into_iter().any(|expire| {
                self.faults_in(expire, search) == 0 && self.changes_by(&[expire], search)
            })
            || self.changes_by(&[0, 1].map(Action::DecideOverdue), search)
            || may_force && forced.into_iter().any(|order| self.changes_by(&[order], search))
    }

    fn changes_by(&mut self, actions: &[Action], search: &Search) -> bool {
        let before = self.clone();
        actions.iter().for_each(|action| self.run(*action, search));
        *self != before
    }
}
