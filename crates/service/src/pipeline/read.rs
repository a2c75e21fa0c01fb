//! The way of a read: admit, wait until this node's store is fresh enough, authorize, execute.

use std::{future::ready, sync::Arc, time::Duration};

use bytesize::ByteSize;

use mainstay_consensus::Replica;
use mainstay_kv::{Operation, Site, SiteRole, Store, Txn};

use mainstay_world::{self as world, Instant};

use crate::{
    accounts::{Account, connection::COUNTED_RESPONSE_BYTES_MIN},
    admission::{AdmissionPermit, request::RequestCost},
    auth::{authorizer::Caller, rules::Access},
    context::RequestContext,
    error::{
        ServiceError,
        limit::{Limit, RETRY_AFTER},
    },
    pipeline::Pipeline,
    response::{Consistency, Freshness, ReadResult},
};

/// A larger response is encoded only after other tasks have had a turn.
const LARGE_RESPONSE_BYTES: usize = 128 * 1024;

/// The first and the longest pause of a read that waits for its client to receive other responses.
const ROOM_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));

impl Pipeline {
    /// Runs a read. `execute` returns its result and the store's revision at that time.
    pub(crate) async fn read<'a, T, F>(
        &'a self,
        context: &RequestContext,
        (operation, access): (&'static str, Access<'_>),
        consistency: Consistency,
        execute: impl FnOnce(&'a Replica, Arc<Account>) -> F,
    ) -> Result<ReadResult<T>, ServiceError>
    where
        F: Future<Output = Result<(T, u64), ServiceError>>,
    {
        let Self { log, replica, .. } = self;
        replica.check_store()?;
        let cost =
            if consistency == Consistency::Stale { RequestCost::Local } else { RequestCost::Read };
        let permit = self.admit(context, access, cost).await;
        let mut permit = permit.map_err(|error| self.record_error(operation, context, error))?;
        let freshness = match (consistency, context.stale_if_error) {
            (Consistency::Stale, _) => Freshness::Stale(log.staleness_across_sites()),
            // Only reads of keys may fall back: other responses cannot be marked as degraded.
            (Consistency::Linearizable, Some(staleness_max))
                if permit.may_fall_back && matches!(access, Access::Read(_)) =>
            {
                Box::pin(self.fallback.catch_up(log, replica, context, staleness_max)).await?
            }
            (Consistency::Linearizable, _) => {
                let key = if let Access::Read(range) = access { Some(&range.start) } else { None };
                log.read_index_for(key, context.deadline).await?;
                Freshness::Linearizable
            }
        };
        if freshness != Freshness::Linearizable {
            replica.check_local_read()?;
        }
        // Only now does this node know every revocation that preceded the request.
        if !self.is_still_authorized(&permit, access, freshness)? {
            let caller = self.authorize(context, operation, access).await?;
            if permit.caller.is_none() {
                let account = self.admit_now(context, &caller, access);
                permit.account =
                    account.map_err(|error| self.record_error(operation, context, error))?;
            }
        }
        let epoch = self.epoch_to_confirm(freshness)?;
        let result = execute(replica, Arc::clone(&permit.account)).await;
        replica.check_store()?;
        if let Some(epoch) = epoch {
            let last_release = |store: &Store| match access {
                Access::Read(range) => store.lock_release_sequence(range),
                Access::Txn(txn) => lock_release_sequence(store, txn),
                _ => 0,
            };
            log.confirm_read(epoch, last_release, context.deadline).await?;
        }
        let (value, revision) = result.map_err(|error| {
            if error.is_stopped() { self.record_error(operation, context, error) } else { error }
        })?;
        Ok(ReadResult { value, revision, freshness })
    }

    /// As [`Self::read`], for a read that is short enough to run under one lock.
    pub(crate) fn read_store<T>(
        &self,
        context: &RequestContext,
        operation: (&'static str, Access<'_>),
        consistency: Consistency,
        read: impl FnOnce(&Store) -> Result<T, ServiceError>,
    ) -> impl Future<Output = Result<ReadResult<T>, ServiceError>> {
        self.read(context, operation, consistency, |replica, _account| {
            ready(replica.read(|store| Ok((read(store)?, store.revision()))))
        })
    }

    /// Runs `attempt`, whose response has the `size` in bytes. If its client has not received its
    /// other responses, the result is dropped, and read again when there is room.
    pub(crate) async fn with_room<T, F>(
        &self,
        context: &RequestContext,
        account: &Account,
        size: fn(&T) -> usize,
        mut attempt: impl FnMut() -> F,
    ) -> Result<(T, u64), ServiceError>
    where
        F: Future<Output = Result<(T, u64), ServiceError>>,
    {
        loop {
            let found = attempt().await?;
            let bytes = size(&found.0);
            if bytes < COUNTED_RESPONSE_BYTES_MIN {
                return Ok(found);
            }
            let has_room =
                || context.is_continuation || self.in_flight.check_unsent(account, bytes).is_ok();
            // Boxed: rare, and it keeps the futures of reads small.
            if bytes > LARGE_RESPONSE_BYTES && has_room() {
                let turn = self.in_flight.take_sending_turn(account);
                let turn = world::timeout(context.deadline.since(Instant::now()), turn);
                Box::pin(turn).await.map_err(|_late| ServiceError::ReadTimeout)?;
            }
            if has_room() {
                return Ok(found);
            }
            drop(found);
            Box::pin(self.wait_for_room(context, account, bytes)).await?;
        }
    }

    /// Waits until `account` has room for a response of `bytes`.
    pub(crate) async fn wait_for_room(
        &self,
        context: &RequestContext,
        account: &Account,
        bytes: usize,
    ) -> Result<(), ServiceError> {
        let (mut pause, until) = (ROOM_PAUSES.0, Instant::now() + context.wait_max(Instant::now()));
        while let Err((own, share)) = self.in_flight.check_unsent(account, bytes) {
            if Instant::now() + pause > until {
                let usage = format!(
                    "this client has not received {} of them, and may have {}",
                    ByteSize(own),
                    ByteSize(share)
                );
                return Err(self.in_flight.stats.refuse_for(
                    Limit::ResponseBytes,
                    Some(usage.into()),
                    RETRY_AFTER,
                ));
            }
            world::sleep(pause).await;
            pause = ROOM_PAUSES.1.min(pause * 2);
        }
        Ok(())
    }

    /// Whether the permission check made at admission is still valid. The right to read keys
    /// depends on the permissions alone; other rights also depend on the keys of leases.
    fn is_still_authorized(
        &self,
        permit: &AdmissionPermit<'_>,
        access: Access<'_>,
        freshness: Freshness,
    ) -> Result<bool, ServiceError> {
        // Administration must work during an outage, above all saving the only copy of the store.
        if freshness != Freshness::Linearizable && !matches!(access, Access::Administer) {
            self.authorizer.check_freshness()?;
        }
        let in_force = self.replica.auth_revision_if_enabled();
        Ok(match (&permit.caller, access) {
            (Some(Caller::User(rights)), Access::Read(_)) => rights.auth_revision == in_force,
            (Some(Caller::Anybody), _) => in_force == 0,
            _ => false,
        })
    }

    /// The epoch in which this site must still be the primary after a linearizable read. No read
    /// is served while a standby waits for the state of its primary.
    fn epoch_to_confirm(&self, freshness: Freshness) -> Result<Option<u64>, ServiceError> {
        let is_linearizable = freshness == Freshness::Linearizable;
        let has_state = |site: &Site| site.role == SiteRole::Standby || site.is_closed();
        if !is_linearizable && has_state(&self.replica.site()) {
            return Ok(None);
        }
        let epoch = self.replica.primary_epoch()?;
        Ok(is_linearizable.then_some(epoch))
    }
}

/// [`Store::lock_release_sequence`] for everything that a transaction reads.
fn lock_release_sequence(store: &Store, txn: &Txn) -> u64 {
    let compared = txn.compares.iter().map(|compare| store.lock_release_sequence(&compare.range));
    let read = txn.success.iter().chain(&txn.failure).map(|operation| match operation {
        Operation::Range(query) => store.lock_release_sequence(&query.range),
        Operation::Txn(nested) => lock_release_sequence(store, nested),
        Operation::Put(_) | Operation::Delete(_) => 0,
    });
    compared.chain(read).max().unwrap_or(0)
}
