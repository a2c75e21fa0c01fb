//! What can happen next: the steps of the sites' tasks, faults and orders.

use mainstay_site_roles::{LeaseStep, Order, Phase, Step, check_order, lease_step};

use crate::{
    Search,
    decisions::Fate,
    world::{Memory, RESTORED, Site, World, name},
};

/// An event; the first number is that of a site, or of a witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The leader makes a decision, or goes on with one that was delayed.
    Decide(usize),
    /// The same, after the deadline. That is a fault unless the store is away.
    DecideOverdue(usize),
    /// The same, and the call of this number does not simply respond.
    DecideWith(usize, usize, Fate),
    /// After the deadline, and its first call that changes something is late.
    DecideOverdueAndLate(usize),
    Lease(usize, Fate),
    Archive(usize),
    /// A client writes while a call is under way; once.
    Write(usize),
    /// A late call takes effect.
    Arrive(usize),
    /// The permit expires. That is a fault if its holder would renew it.
    Expire(usize),
    Crash(usize),
    Restart(usize),
    /// A site is lost for good, and restored from the archive with its old options.
    Restore(usize),
    /// A primary purges entries that it has not archived, so that its chain continues from a base.
    PurgeLog(usize),
    LoseStore,
    RegainStore,
    Order(usize, Order),
    MoveWitness(usize),
    Leave(usize),
}

const ORDERS: [Order; 6] = [
    Order::Switchover,
    Order::Drill,
    Order::Failover,
    Order::ForcedFailover,
    Order::Cancel,
    Order::ForcedCancel,
];

impl World {
    pub(crate) fn list_actions(&self, actions: &mut Vec<Action>, search: &Search) {
        actions.extend((0..self.late.len()).map(Action::Arrive));
        actions
            .extend((0..2).filter(|at| self.witnesses[*at].permit.is_some()).map(Action::Expire));
        actions.push(if self.is_store_away { Action::RegainStore } else { Action::LoseStore });
        for (at, site) in self.sites.iter().enumerate() {
            if site.is_down {
                actions.push(Action::Restart(at));
                continue;
            }
            actions.extend([Action::Decide(at), Action::Lease(at, Fate::Responds)]);
            if site.memory.decision.is_none() {
                actions.push(Action::DecideOverdue(at));
            }
            if site.writes_its_chain() && !self.is_store_away {
                actions.push(Action::Archive(at));
            }
            if site.phase == Phase::Primary && !self.has_written && !self.is_at_rest() {
                actions.push(Action::Write(at));
            }
            if self.faults_left > 0 || self.delays_left > 0 {
                self.list_fates(at, actions, search);
                actions.extend(
                    site.memory.decision.is_none().then_some(Action::DecideOverdueAndLate(at)),
                );
                actions.extend([Fate::Unseen, Fate::Late].map(|fate| Action::Lease(at, fate)));
                actions.push(Action::Crash(at));
                actions.extend((site.phase == Phase::Primary).then_some(Action::PurgeLog(at)));
                actions.extend((!self.has_restored).then_some(Action::Restore(at)));
            }
            if self.orders_left > 0 {
                actions.extend(ORDERS.map(|order| Action::Order(at, order)));
                actions.extend([Action::MoveWitness(at), Action::Leave(at)]);
            }
        }
    }

    /// Lists what can become of each call of the next decision.
    fn list_fates(&self, at: usize, actions: &mut Vec<Action>, search: &Search) {
        let mut numbers = 0..;
        let list = |is_read| {
            let number = numbers.next().unwrap_or_default();
            let fates = [Fate::Delayed, Fate::Refused, Fate::Unseen, Fate::Late];
            let fates = &fates[usize::from(number == 0)..if is_read { 2 } else { 4 }];
            actions.extend(fates.iter().map(|fate| Action::DecideWith(at, number, *fate)));
            Fate::Responds
        };
        self.clone().decide(at, false, list, search);
    }

    /// The state after `action`; `None` if that cannot happen, or changes nothing.
    pub(crate) fn after(&self, action: Action, search: &Search) -> Option<Self> {
        let is_delay = matches!(action, Action::DecideWith(_, _, Fate::Delayed));
        let delays_left = self.delays_left.checked_sub(is_delay.into())?;
        let faults_left = self.faults_left.checked_sub(self.faults_in(action, search))?;
        let mut next = self.clone();
        next.run(action, search);
        next.forget_the_past();
        (next != *self).then_some(Self { faults_left, delays_left, ..next })
    }

    pub(crate) fn faults_in(&self, action: Action, search: &Search) -> u8 {
        u8::from(match action {
            Action::DecideOverdueAndLate(_) => return 1 + u8::from(!self.is_store_away),
            Action::DecideOverdue(_) => !self.is_store_away,
            Action::DecideWith(_, _, fate) | Action::Lease(_, fate) => {
                !matches!(fate, Fate::Responds | Fate::Delayed)
            }
            Action::Expire(witness) => self.sites.iter().any(|site| {
                let step = lease_step(&site.facts(search), &self.witnesses[witness]);
                let renews = matches!(step, LeaseStep::Renew(_));
                renews && !site.is_down && site.rules.witness == Some(witness)
            }),
            Action::Crash(_) | Action::Restore(_) | Action::PurgeLog(_) | Action::LoseStore => true,
            _ => false,
        })
    }

    pub(crate) fn run(&mut self, action: Action, search: &Search) {
        match action {
            Action::Decide(at) => self.decide(at, false, |_is_read| Fate::Responds, search),
            Action::DecideOverdue(at) => self.decide(at, true, |_is_read| Fate::Responds, search),
            Action::DecideWith(at, number, fate) => {
                let mut numbers = 0..;
                let fate_of =
                    |_| if numbers.next() == Some(number) { fate } else { Fate::Responds };
                self.decide(at, false, fate_of, search);
            }
            Action::DecideOverdueAndLate(at) => {
                self.decide(
                    at,
                    true,
                    |is_read| if is_read { Fate::Responds } else { Fate::Late },
                    search,
                );
            }
            Action::Lease(at, fate) => {
                let call = self.lease(at, search);
                if call.and_then(|call| self.call(call, fate, search)) == Some(true) {
                    self.count_on_permit(at);
                }
            }
            Action::Archive(at) => self.archive(at),
            Action::Write(at) => (self.sites[at].has_unarchived, self.has_written) = (true, true),
            Action::Arrive(number) => {
                let call = self.late.remove(number);
                self.apply(call, search);
            }
            Action::Expire(witness) => {
                self.witnesses[witness].permit = None;
                let users =
                    self.sites.iter_mut().filter(|site| site.rules.witness == Some(witness));
                users.for_each(|site| site.memory.counts_on_permit = false);
            }
            Action::Crash(at) => {
                self.is_end_possible |= matches!(self.sites[at].phase, Phase::HandingOver(_));
                (self.sites[at].is_down, self.sites[at].memory) = (true, Memory::default());
            }
            Action::PurgeLog(at) => {
                (self.sites[at].has_gap, self.sites[at].has_unarchived) = (true, true)
            }
            Action::Restart(at) => self.sites[at].is_down = false,
            Action::Restore(at) => {
                (self.sites[at], self.has_restored) = (Site::new(RESTORED, Phase::Fenced), true);
                self.outdate_proposals(at);
            }
            Action::LoseStore | Action::RegainStore => self.is_store_away ^= true,
            Action::Order(at, order) => self.order(at, order, search),
            Action::MoveWitness(at) | Action::Leave(at) => {
                let site = &mut self.sites[at];
                if site.phase == Phase::Primary && !site.has_unarchived && !self.is_store_away {
                    let other = Some(usize::from(site.rules.witness == Some(0)));
                    let leaves = action == Action::Leave(at);
                    site.store_rules(if leaves { site.rules.witness } else { other }, leaves);
                    self.orders_left -= 1;
                }
            }
        }
    }

    fn order(&mut self, at: usize, order: Order, search: &Search) {
        let mut decision = self.begin_decision(at, search);
        let change = loop {
            match check_order(order, &decision.facts) {
                Step::Read(read) => self.read(at, &mut decision, (read, false), search),
                Step::Change(change) => break change,
                _refused => return,
            }
        };
        self.is_overridden |= matches!(decision.facts.phase, Phase::HandingOver(_));
        self.orders_left = self.orders_left.saturating_sub(1);
        self.change(at, change, search);
    }
}

/// A line of a counterexample: the phases and epochs of the sites, and the event after that.
pub(crate) fn describe((world, action): &(World, Option<Action>)) -> String {
    let sites = world.sites.each_ref().map(|site| (name(site.phase), site.chain.epoch));
    format!("{sites:?} {}", action.map_or(String::new(), |action| format!("{action:?}")))
}
