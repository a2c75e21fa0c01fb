//! Every node's calls to the witness.
//!
//! At the primary, each node renews the permit itself, so a new leader has it already. It does so
//! after a read index, so a site without a quorum lets it expire, and counts it from before it sent
//! the renewal, so no clock of another machine matters. The leader also takes the permit, and reports
//! whether the lag of the archive is bounded. At the standby, nodes read that report.

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{ARCHIVE_LAG_MAX, ArchiveAck};
use mainstay_kv::{SiteRole, Store};
use mainstay_world::{Instant, whole_ms};
use tracing::{info, warn};

use crate::{
    sabotage,
    sites::{
        Moment, Sites,
        witness::{PERMIT_TTL, SiteReport, Witness, WitnessError, WitnessState},
    },
};

/// The time between two renewals.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time between two calls of a node that waits for the permit to be taken or to expire.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);

/// How long a renewal counts: the time to live, less 5 % for the difference of clock rates.
const PERMIT_VALID: Duration = Duration::from_millis(PERMIT_TTL.as_secs() * 950);

/// The lag at which the standby is marked ineligible, early enough for writes not to wait.
const LAG_TO_MARK: Duration = Duration::from_secs(3);

struct PermitTask {
    sites: Sites,
    witness: Arc<dyn Witness>,
    /// The epoch and term in which this node leads the primary, and since when.
    leading: Option<((u64, u64), Instant)>,
    /// Until when this node has acknowledged writes regardless of the lag.
    unbounded_until: Option<Instant>,
}

/// Runs for as long as the node does.
pub(super) async fn run(sites: Sites, witness: Arc<dyn Witness>) {
    let mut task = PermitTask { sites, witness, leading: None, unbounded_until: None };
    loop {
        let now = task.sites.moment();
        let mut pause = WAITING_INTERVAL;
        if let Some(now) = &now {
            let turn = task.turn(now).await;
            pause = *turn.as_ref().unwrap_or(&pause);
            task.note(turn.err());
        }
        task.sites.rest(now.as_ref(), pause).await;
    }
}

impl PermitTask {
    /// Returns the time until the next turn.
    async fn turn(&mut self, now: &Moment) -> Result<Duration, WitnessError> {
        let state = self.witness.read(now.chain.home).await?;
        self.sites.findings.send_modify(|findings| findings.witness = state.clone());
        if self.sites.consensus().gate().rules().is_primary(&now.site) {
            return self.hold(now, &state).await;
        }
        if now.site.role == SiteRole::Standby {
            self.watch(now, &state).await?;
        }
        Ok(WAITING_INTERVAL)
    }

    async fn hold(&mut self, now: &Moment, state: &WitnessState) -> Result<Duration, WitnessError> {
        let (gate, epoch) = (self.sites.consensus().gate().clone(), now.site.chain.epoch);
        if let Some(successor) = state.primary.as_ref().filter(|last| last.epoch > now.chain.epoch)
        {
            gate.note(epoch, |facts| {
                facts.permit_until = None;
                facts.denied_until = state.permit.map(|_held| Instant::now() + PERMIT_TTL);
            });
            return Err(WitnessError(format!(
                "cluster {} has taken the permit to fail over; if that site is gone for good, \
                 delete the keys below mainstay/sites/{}/ at the witness",
                successor.cluster_id, now.chain.home
            )));
        }
        let facts = gate.facts(epoch);
        // A new witness does not know whether this site was replaced; the chain does.
        let is_known = state.primary.is_some()
            || facts.contact_at.is_some_and(|at| at.elapsed() < PERMIT_TTL / 2);
        if facts.has_ended || !is_known || !self.is_confirmed(now).await {
            return Ok(WAITING_INTERVAL);
        }
        let sent = Instant::now();
        let lease = state.lease_of(now.identity.cluster_id, now.chain.epoch);
        let is_held = match lease {
            Some(lease) => self.witness.renew(lease).await?,
            None => now.leads && self.report(now, state, true).await?,
        };
        if !is_held {
            return Ok(WAITING_INTERVAL);
        }
        let from = sabotage::permit_begins(&self.sites.task.buggify, sent);
        gate.note(epoch, |facts| facts.permit_until = Some(from + PERMIT_VALID));
        if now.leads && lease.is_some() {
            self.report(now, state, false).await?;
        }
        Ok(INTERVAL)
    }

    /// Whether the site has a quorum, and is unchanged since `now`.
    async fn is_confirmed(&self, now: &Moment) -> bool {
        let consensus = self.sites.consensus();
        let has_quorum = consensus.read_index(Instant::now() + INTERVAL).await.is_ok();
        sabotage::has_quorum(&self.sites.task.buggify, has_quorum)
            && consensus.site().changes == now.site.changes
    }

    /// Replaces the primary's report, and returns whether that succeeded.
    ///
    /// The witness learns that the lag is unbounded before the gate relies on it, and that it is
    /// bounded again after everything that was acknowledged meanwhile is archived.
    async fn report(
        &mut self,
        now: &Moment,
        state: &WitnessState,
        takes_permit: bool,
    ) -> Result<bool, WitnessError> {
        let last = state.primary.as_ref().filter(|last| {
            (last.cluster_id, last.epoch) == (now.identity.cluster_id, now.chain.epoch)
        });
        if last.is_some_and(|last| last.term > now.term) {
            return Ok(false);
        }
        let (gate, epoch) = (self.sites.consensus().gate().clone(), now.site.chain.epoch);
        let (facts, ack) = (gate.facts(epoch), gate.rules().ack);
        let was_marked = last.is_some_and(|last| last.loss_ms_max.is_none());
        let lag = facts.lag(now.term, Instant::now());
        let lags = ack == ArchiveAck::Before
            && lag.map_or(was_marked || self.led_for(now) > LAG_TO_MARK, |lag| lag > LAG_TO_MARK);
        if !lags && facts.unbounded_in.is_some() {
            gate.note(epoch, |facts| facts.unbounded_in = None);
            self.unbounded_until = Some(Instant::now());
        }
        let has_caught_up =
            lag.is_some() && facts.archived_until.map(|(_term, at)| at) >= self.unbounded_until;
        let is_marked = lags || was_marked && !has_caught_up;
        let bound = if ack == ArchiveAck::After { Duration::ZERO } else { ARCHIVE_LAG_MAX };
        let loss_ms_max = (!is_marked).then_some(whole_ms(bound));
        let report = SiteReport { loss_ms_max, ..self.sites.report(now) };
        let home = now.chain.home;
        let is_taken =
            self.witness.report_primary(home, state.version, report, takes_permit).await?;
        if is_taken && lags {
            gate.note(epoch, |facts| facts.unbounded_in = Some(now.term));
        }
        match (is_taken, was_marked, is_marked) {
            (true, false, true) => warn!("the archive lags, so the standby will not take over"),
            (true, true, false) => {
                info!("the archive has caught up; the standby is eligible again")
            }
            _ => {}
        }
        Ok(is_taken)
    }

    fn led_for(&mut self, now: &Moment) -> Duration {
        let leadership = (now.chain.epoch, now.term);
        self.leading.take_if(|(led, _since)| *led != leadership);
        self.leading.get_or_insert((leadership, Instant::now())).1.elapsed()
    }

    async fn watch(&self, now: &Moment, state: &WitnessState) -> Result<(), WitnessError> {
        let consensus = self.sites.consensus();
        if let Some(primary) = &state.primary
            && primary.epoch == now.chain.epoch
            && primary.revision <= consensus.read(Store::revision)
        {
            consensus.gate().note(primary.epoch, |facts| facts.current_as_of_ms = primary.wall_ms);
        }
        // A report says that the standby could take over: it has a quorum and reads the chain.
        let follows = self.sites.findings.borrow().trouble.is_none();
        if now.leads && follows && self.is_confirmed(now).await {
            self.witness.report_standby(now.chain.home, self.sites.report(now)).await?;
        }
        Ok(())
    }

    fn note(&self, error: Option<WitnessError>) {
        self.sites.findings.send_modify(|findings| {
            match (&findings.witness_trouble, &error) {
                (None, Some(error)) => warn!(%error, "there is no automatic failover for now"),
                (Some(_before), None) => info!("the witness can be used again"),
                _ => {}
            }
            findings.witness_trouble = error.map(|error| error.to_string());
        });
    }
}
