//! Keeps the leases of the destination equal to those of the source.
//!
//! Grants and revocations have no revision and no event. So a lease is queried when an event names
//! it, and the two lists of leases are compared periodically.

use std::collections::BTreeSet;

use mainstay_client::KeyValue;

use crate::import::{ImportError, Importer};

/// What is known about the leases of the destination.
#[derive(Default)]
pub(super) struct LeaseMirror {
    present: BTreeSet<u64>,
    /// Leases that the source does not have, and a revision by which their keys were deleted.
    ended: Option<(Vec<u64>, u64)>,
}

impl LeaseMirror {
    /// The number of leases in the destination.
    pub(super) fn len(&self) -> usize {
        self.present.len()
    }

    /// Grants the leases that `pairs` name. One that has ended at the source meanwhile is granted
    /// too, until the events that delete its keys have arrived.
    pub(super) async fn grant_for(
        &mut self,
        importer: &mut Importer<'_>,
        pairs: &[KeyValue],
    ) -> Result<(), ImportError> {
        let named: BTreeSet<u64> = pairs.iter().map(|it| it.lease).filter(|id| *id != 0).collect();
        let missing = named.difference(&self.present).copied().collect();
        self.grant(importer, missing).await
    }

    /// Lists the leases of both sides, grants the missing ones and notes those that have ended.
    /// With `compare_ttls`, every time to live is read again: an id may have been granted anew.
    pub(super) async fn compare(
        &mut self,
        importer: &mut Importer<'_>,
        compare_ttls: bool,
    ) -> Result<(), ImportError> {
        // In this order, because another follower may grant a lease between the two listings.
        self.present = importer.destination.etcd().lease_ids().await?;
        let wanted = importer.source.lease_ids().await?;
        if self.ended.is_none() {
            let ended = self.present.difference(&wanted).copied().collect();
            self.ended = Some((ended, importer.source.revision().await?));
        }
        let ids = wanted.into_iter().filter(|id| compare_ttls || !self.present.contains(id));
        let ids = ids.collect();
        self.grant(importer, ids).await
    }

    /// Removes the leases that have ended, if the deletions of their keys have arrived.
    pub(super) async fn remove_ended(
        &mut self,
        importer: &Importer<'_>,
    ) -> Result<(), ImportError> {
        let revision = importer.destination.revision();
        let Some((ended, _)) = self.ended.take_if(|(_, by)| *by <= revision) else { return Ok(()) };
        self.present.retain(|id| ended.binary_search(id).is_err());
        importer.destination.remove_leases(&ended).await
    }

    async fn grant(
        &mut self,
        importer: &mut Importer<'_>,
        ids: Vec<u64>,
    ) -> Result<(), ImportError> {
        let ended_ttl_ms = importer.destination.limits().lease_ttl_ms_min;
        let leases = importer.source.granted_leases(&ids, ended_ttl_ms).await?;
        importer.destination.write_leases(&leases).await?;
        self.present.extend(ids);
        Ok(())
    }
}
