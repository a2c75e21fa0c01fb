//! The way of a read: admit, wait until this node's store is fresh enough, authorize, execute.

use std::future::ready;

use mainstay_consensus::Replica;
use mainstay_kv::{LoadedValues, MissingValues, Operation, Site, SiteRole, Store, Txn};

use crate::{
    admission::{AdmissionPermit, request::RequestCost},
    auth::{authorizer::Caller, rules::Access},
    context::RequestContext,
    error::ServiceError,
    pipeline::Pipeline,
    response::{Consistency, Freshness, ReadResult},
    store_reader::values::read_with_values,
};

impl Pipeline {
    /// Runs a read. `execute` returns its result and the store's revision at that time.
    pub(crate) async fn read<'a, T, F>(
        &'a self,
        context: &RequestContext,
        (operation, access): (&'static str, Access<'_>),
        consistency: Consistency,
        execute: impl FnOnce(&'a Replica) -> F,
    ) -> Result<ReadResult<T>, ServiceError>
    where
        F: Future<Output = Result<(T, u64), ServiceError>>,
    {
        let Self { log, replica, .. } = self;
        replica.check_store()?;
        let cost =
            if consistency == Consistency::Stale { RequestCost::Local } else { RequestCost::Read };
        let permit = self.admit(context, access, cost).await;
        let permit = permit.inspect_err(|error| self.record_error(operation, context, error))?;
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
            self.authorize(context, operation, access).await?;
        }
        let epoch = self.epoch_to_confirm(freshness)?;
        let result = execute(replica).await;
        replica.check_store()?;
        if let Some(epoch) = epoch {
            let last_release = |store: &Store| match access {
                Access::Read(range) => store.lock_release_sequence(range),
                Access::Txn(txn) => lock_release_sequence(store, txn),
                _ => 0,
            };
            log.confirm_read(epoch, last_release, context.deadline).await?;
        }
        let (value, revision) = result?;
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
        self.read(context, operation, consistency, |replica| {
            ready(replica.read(|store| Ok((read(store)?, store.revision()))))
        })
    }

    /// As [`Self::read_store`], for a read that may need cold values.
    pub(crate) fn read_values<T>(
        &self,
        context: &RequestContext,
        operation: (&'static str, Access<'_>),
        consistency: Consistency,
        read: impl Fn(&Store, &LoadedValues) -> Result<Result<T, ServiceError>, MissingValues>,
    ) -> impl Future<Output = Result<ReadResult<T>, ServiceError>> {
        self.read(context, operation, consistency, move |replica| {
            let attempt = move |store: &Store, loaded: &LoadedValues| {
                Ok(read(store, loaded)?.map(|found| (found, store.revision())))
            };
            async move {
                read_with_values(replica, &self.in_flight, context.deadline, attempt).await?
            }
        })
    }

    /// Whether the permission check made at admission is still valid. The right to read keys
    /// depends on the permissions alone; other rights also depend on the keys of leases.
    fn is_still_authorized(
        &self,
        permit: &AdmissionPermit<'_>,
        access: Access<'_>,
        freshness: Freshness,
    ) -> Result<bool, ServiceError> {
        if freshness != Freshness::Linearizable {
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
