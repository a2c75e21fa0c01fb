//! What a store applies in each role.
//!
//! At the primary every envelope counts in the sequence, site commands included, so they reach the
//! standby, where only changes of settings and rules, and records of losses, have an effect. In the
//! other roles only the primary's envelopes count.

pub(crate) mod seeding;

use std::sync::Arc;

use crate::{
    auth::TokenKeyChange,
    command::{Command, envelope::Envelope},
    losses::{RecordedLoss, with_loss},
    outcome::{Applied, Outcome, Refusal},
    pair::{PAIR_FORMAT, Pair},
    site::{Site, SiteChange, SiteCommand, SiteEvent, SiteLogPosition, SiteRole},
    state_hash::{HashedRowKind, RowHasher, StateHash},
    store::{ENDED_LEASES_MAX, Store},
};

/// The maximum number of events that are kept.
const HISTORY_MAX: usize = 100;

/// The maximum number of earlier chains that are remembered, so that retention finds them.
const EARLIER_CHAINS_MAX: usize = 256;

/// The index of the entry that opens a site again, until the store is told its position.
const UNRECORDED: u64 = u64::MAX;

impl Store {
    /// The role of this cluster. The clone of the `Arc` stays as it is now.
    #[must_use]
    pub const fn site(&self) -> &Arc<Site> {
        &self.site
    }

    /// The stored rules of the archive and of the pair of sites, if there are any.
    #[must_use]
    pub const fn pair(&self) -> Option<&Arc<Pair>> {
        self.pair.as_ref()
    }

    /// The losses of writes that members have proven, oldest first.
    #[must_use]
    pub fn losses(&self) -> &[RecordedLoss] {
        &self.losses
    }

    /// Tells the store the log position of the entry that it has just applied; it remembers those
    /// that opened and closed the site.
    pub fn record_entry_position(&mut self, index: u64, term: u64) {
        let Site { chain, opened_at, closed_at, .. } = &*self.site;
        let opens = self.site.is_primary() && chain.id != 0 && opened_at.is_none();
        let reopens = closed_at.is_some_and(|at| at.index == UNRECORDED);
        let closes = self.site.is_closed() && closed_at.is_none();
        if opens || closes || reopens {
            let (sequence, revision, wall_ms) = (self.sequence, self.revision(), self.wall_max_ms);
            let point =
                SiteLogPosition { index, term, sequence, revision, wall_ms, hash: self.hash() };
            let site = Arc::make_mut(&mut self.site);
            *(if opens { &mut site.opened_at } else { &mut site.closed_at }) = Some(point);
        }
    }

    /// The primary's envelope in `command` and the term of its entry, if this is a standby and it
    /// is the next one.
    #[must_use]
    pub fn next_replicated(&self, command: &Command) -> Option<(Envelope, u64)> {
        let Command::Replicated { source_epoch, source_sequence, source_term, envelope } = command
        else {
            return None;
        };
        if !self.is(SiteRole::Standby, *source_epoch) || *source_sequence != self.sequence + 1 {
            return None;
        }
        Some((Envelope::from_bytes(envelope).ok()?, *source_term))
    }

    /// Applies an entry of a cluster that is not the primary.
    pub(crate) fn apply_as_standby(&mut self, command: Command) -> Applied {
        let result = match command {
            Command::Site(command) => self.run_site(*command),
            Command::Replicated { .. } => match self.next_replicated(&command) {
                Some((envelope, term)) => {
                    self.apply_in_sequence(envelope, term);
                    Ok(Outcome::Replicated)
                }
                None => Err(Refusal::SiteChanged),
            },
            _ => Err(Refusal::NotPrimary),
        };
        self.applied(result)
    }

    /// Runs a site command of the primary, at the primary itself or at its standby.
    pub(crate) fn run_site_in_sequence(
        &mut self,
        command: SiteCommand,
    ) -> Result<Outcome, Refusal> {
        match command {
            SiteCommand::ChangeSettings(_) if self.settings.format < PAIR_FORMAT => {
                return Err(Refusal::Unsupported);
            }
            SiteCommand::ChangeSettings(values) => self.set_settings(self.settings.with(&values)?),
            SiteCommand::ChangePair { replaces, rules } => {
                if replaces != self.pair.as_ref().map_or(0, |pair| pair.version) {
                    return Err(Refusal::SiteChanged);
                }
                let after = |rules| Pair::after(self.pair.as_deref(), rules, self.sequence);
                self.set_pair(rules.map(after));
            }
            SiteCommand::RecordLoss(loss) => self.set_losses(with_loss(&self.losses, loss)),
            SiteCommand::AddTokenVerifier(key) => {
                self.auth.change_token_keys(TokenKeyChange::Add(key));
            }
            SiteCommand::ExtendLease { id, ttl_ms } => {
                let ttl_ms = ttl_ms.max(self.settings.lease_ttl_ms_min);
                self.leases
                    .extend(id, ttl_ms, self.clock_ms)
                    .ok_or(Refusal::LeaseNotFound { id })?;
                return Ok(Outcome::LeaseGranted { id, ttl_ms });
            }
            SiteCommand::ExpireLeasesOf(user) => {
                let deleted = self.leases.expire_of(&user, self.clock_ms, ENDED_LEASES_MAX);
                return Ok(Outcome::LeaseRevoked { deleted });
            }
            command if self.site.is_primary() => return self.run_site(command),
            _ => return Err(Refusal::Unsupported),
        }
        Ok(Outcome::Configured)
    }

    pub(crate) fn set_pair(&mut self, pair: Option<Pair>) {
        self.pair_hash = pair.as_ref().map_or_else(StateHash::default, |pair| {
            let bytes = mainstay_codec::encode(pair).expect("rules are numbers, texts and lists");
            RowHasher::new(HashedRowKind::Pair).bytes(&bytes).finish()
        });
        self.pair = pair.map(Arc::new);
    }

    pub(crate) fn set_losses(&mut self, losses: Vec<RecordedLoss>) {
        let bytes = mainstay_codec::encode(&losses).expect("losses are numbers");
        let hash = RowHasher::new(HashedRowKind::Losses).bytes(&bytes).finish();
        self.losses_hash = if losses.is_empty() { StateHash::default() } else { hash };
        self.losses = losses.into();
    }

    /// Runs a command on this cluster's own role.
    fn run_site(&mut self, command: SiteCommand) -> Result<Outcome, Refusal> {
        match command {
            SiteCommand::Change(change) if change.changes == self.site.changes => {
                self.change_site(change);
            }
            SiteCommand::Note(event) => self.record_event(event),
            SiteCommand::Barrier { epoch } if self.is(SiteRole::Primary, epoch) => {
                return Ok(Outcome::Barrier);
            }
            SiteCommand::Barrier { .. }
            | SiteCommand::ChangeSettings(_)
            | SiteCommand::RecordLoss(_)
            | SiteCommand::ExtendLease { .. }
            | SiteCommand::AddTokenVerifier(_)
            | SiteCommand::ExpireLeasesOf(_)
            | SiteCommand::ChangePair { .. } => return Err(Refusal::NotPrimary),
            SiteCommand::Checkpoint { epoch, segment, sequence, hash }
                if self.is(SiteRole::Standby, epoch)
                    && segment == self.site.next_segment
                    && sequence <= self.sequence =>
            {
                // A segment may end before the base from which the standby was filled.
                if sequence == self.sequence && hash.is_some_and(|hash| hash != self.hash()) {
                    self.change_site(SiteChange { role: SiteRole::Filling, ..self.site.change() });
                    return Err(Refusal::Diverged);
                }
                Arc::make_mut(&mut self.site).next_segment = segment.saturating_add(1);
            }
            SiteCommand::Fill { epoch, base, offset, bytes }
                if self.is(SiteRole::Filling, epoch) =>
            {
                self.fill_with(base, offset, &bytes)?;
            }
            SiteCommand::Change(_) | SiteCommand::Checkpoint { .. } | SiteCommand::Fill { .. } => {
                return Err(Refusal::SiteChanged);
            }
        }
        Ok(Outcome::Configured)
    }

    fn is(&self, role: SiteRole, epoch: u64) -> bool {
        self.site.role == role && self.site.chain.epoch == epoch
    }

    fn change_site(&mut self, change: SiteChange) {
        let SiteChange { role, chain, takeover, jump_above, event, .. } = change;
        // At a primary, a jump would be part of the chain, and its standby would not make it.
        if let Some(reached) = jump_above.filter(|_reached| !self.site.is_primary()) {
            self.jump_above(reached);
        }
        self.fill = None;
        let site = Arc::make_mut(&mut self.site);
        if chain.id != site.chain.id {
            let ended = if site.chain.id == 0 { chain.home } else { site.chain.id };
            if chain.id == 0 {
                // A fenced cluster has given up replacing a primary, whose chains are not its own.
                site.earlier_chains.clear();
            } else if ended != chain.id {
                push_bounded(&mut site.earlier_chains, ended, EARLIER_CHAINS_MAX);
            }
            (site.opened_at, site.closed_at, site.base, site.next_segment) = (None, None, None, 1);
        }
        match (site.is_primary(), role == SiteRole::Primary, &mut site.closed_at) {
            (true, false, closed_at) => *closed_at = None,
            (false, true, Some(closed_at)) => closed_at.index = UNRECORDED,
            _ => {}
        }
        (site.role, site.chain, site.takeover) = (role, chain, takeover);
        site.changes += 1;
        if let Some(event) = event {
            self.record_event(event);
        }
    }

    fn record_event(&mut self, event: SiteEvent) {
        let history = &mut Arc::make_mut(&mut self.site).history;
        let identity = |event: &SiteEvent| (event.wall_ms, event.kind, event.epoch);
        match history.iter_mut().find(|known| identity(known) == identity(&event)) {
            Some(known) => *known = event,
            None => push_bounded(history, event, HISTORY_MAX),
        }
    }
}

fn push_bounded<T>(list: &mut Vec<T>, item: T, len_max: usize) {
    if list.len() >= len_max {
        list.remove(0);
    }
    list.push(item);
}
