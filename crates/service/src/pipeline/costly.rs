//! Writes that cost more than their size shows, and what is checked of a write before it takes room
//! in the log.
//!
//! A transaction that visits many keys holds up every entry after it, on all nodes. So a node has
//! only as many of them in flight as visit [`TXN_VISITS_MAX`] keys together, and its clients take
//! turns.

use mainstay_kv::{Command, Origin, Proposal, Store, Txn, limits::TXN_VISITS_MAX};
use mainstay_world::{self as world, Instant};
use tokio::sync::SemaphorePermit;

use crate::{
    accounts::{Holding, Resource},
    admission::AdmissionPermit,
    auth::authorizer::Caller,
    context::RequestContext,
    error::{
        ServiceError,
        limit::{Limit, RETRY_AFTER},
    },
    pipeline::Pipeline,
    store_reader::{FEW_VISITS, txn_plan::may_need_parts},
};

/// The most costly transactions that run or wait.
const COSTLY_WRITES_MAX: u64 = 4_096;

/// The place of a costly transaction among those in flight.
pub(super) type CostlyPermit<'a> = (Holding, SemaphorePermit<'a>);

impl Pipeline {
    /// Whether [`Self::check_cost`] has anything to check.
    #[inline]
    pub(super) fn may_be_costly(command: &Command, caller: Option<&Caller>) -> bool {
        caller.is_some_and(Caller::is_limited)
            || match command {
                Command::Txn(txn) => txn.reads_a_range() || may_need_parts(txn),
                Command::LeaseGrant { .. } => true,
                _ => false,
            }
    }

    /// Refuses a write that is beyond a limit of its client, and lets a costly one wait for its
    /// turn.
    pub(super) async fn check_cost(
        &self,
        context: &RequestContext,
        proposal: &Proposal,
        permit: &mut AdmissionPermit<'_>,
    ) -> Result<Option<CostlyPermit<'_>>, ServiceError> {
        let user = permit.caller.as_ref().map_or("", Caller::user);
        let check = |store: &Store| store.check_limits(user, &proposal.command);
        // A retry of a write that was applied has to get its outcome. And this node may be behind.
        if (proposal.origin == Origin::Unnumbered || context.dry_run)
            && self.replica.read(check).is_err()
        {
            self.authorizer.catch_up(context).await?;
            self.replica.read(check)?;
        }
        match &proposal.command {
            Command::LeaseGrant { .. } => self.check_lease_memory(permit).map(|()| None),
            Command::Txn(txn) => {
                if may_need_parts(txn) {
                    self.wait_for_room(context, &permit.account, usize::MAX).await?;
                }
                self.take_visits(context, txn, permit).await
            }
            _ => Ok(None),
        }
    }

    /// Refuses a lease to a client that has its share of those that fit into this node's memory.
    fn check_lease_memory(&self, permit: &AdmissionPermit<'_>) -> Result<(), ServiceError> {
        let (own, all) = self.replica.read(|store| match &permit.caller {
            Some(Caller::User(rights)) => {
                (store.holdings_of(&rights.user).leases, store.lease_count())
            }
            Some(Caller::Anybody) | None => (store.lease_count(), store.lease_count()),
        });
        let share = permit.account.share_beside(all - own, self.in_flight.leases_max());
        if own < share {
            return Ok(());
        }
        let usage = format!("it has {own} and may have {share}");
        Err(self.in_flight.stats.refuse_for(
            Limit::LeaseMemory,
            Some(usage.into()),
            RETRY_AFTER * 10,
        ))
    }

    async fn take_visits(
        &self,
        context: &RequestContext,
        txn: &Txn,
        permit: &mut AdmissionPermit<'_>,
    ) -> Result<Option<CostlyPermit<'_>>, ServiceError> {
        let visits = |keys_max| self.replica.read(|store| store.visits_of(txn, keys_max));
        if !txn.reads_a_range() || visits(FEW_VISITS.into()).is_some() {
            return Ok(None);
        }
        permit.leave_queue();
        let (account, stats) = (&permit.account, &self.in_flight.stats);
        let refuse = || {
            let usage = format!("this client has {}", account.held(Resource::CostlyWrites));
            stats.refuse_for(Limit::CostlyWrites, Some(usage.into()), RETRY_AFTER * 10)
        };
        if !account.has_room(Resource::CostlyWrites, COSTLY_WRITES_MAX) {
            return Err(refuse());
        }
        let waiting = account.hold(Resource::CostlyWrites, 1);
        let turn = async {
            let _own = account.write_turn.acquire().await;
            self.in_flight.take_turn(account, 0).await;
            let visits = visits(TXN_VISITS_MAX).unwrap_or(TXN_VISITS_MAX);
            account.count_visits(visits);
            self.in_flight
                .visits
                .acquire_many(u32::try_from(visits).expect("is at most the limit"))
                .await
                .ok()
        };
        let turn = world::timeout(context.wait_max(Instant::now()), turn).await;
        Ok(Some((waiting, turn.ok().flatten().ok_or_else(refuse)?)))
    }
}
