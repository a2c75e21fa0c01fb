//! The state that a pair of sites keeps at the witness, which is an ordinary cluster.
//!
//! The permit is a key with a lease. The primary's report has none, so it outlives the permit and
//! keeps a site of an earlier epoch from taking the permit again. A site that takes the permit
//! replaces the report in the same transaction, on condition that it is unchanged.

use std::time::Duration;

use mainstay_world::BoxFuture;
use serde::{Deserialize, Serialize};

/// The time to live of the permit's lease.
pub const PERMIT_TTL: Duration = Duration::from_secs(10);

/// The calls to a witness. `home` identifies the pair of sites.
pub trait Witness: Send + Sync + 'static {
    /// Reads everything, linearizably.
    fn read(&self, home: u64) -> Called<'_, WitnessState>;

    /// Replaces the primary's report if it still has `version`, and returns whether it had. With
    /// `takes_permit`, the reporting site gets the permit with a new lease, too.
    fn report_primary(
        &self,
        home: u64,
        version: u64,
        report: SiteReport,
        takes_permit: bool,
    ) -> Called<'_, bool>;

    /// Replaces the standby's report.
    fn report_standby(&self, home: u64, report: SiteReport) -> Called<'_, ()>;

    /// Renews the lease of a permit; returns whether it still existed.
    fn renew(&self, lease: u64) -> Called<'_, bool>;
}

type Called<'a, T> = BoxFuture<'a, Result<T, WitnessError>>;

/// A call without a usable answer. It may have taken effect, or may still do so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the witness cannot be used: {0}")]
pub struct WitnessError(pub String);

/// The state of one pair of sites at the witness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WitnessState {
    /// The permit, unless it has expired.
    pub permit: Option<Permit>,
    /// The last report of the site that holds the permit, or held it last.
    pub primary: Option<SiteReport>,
    /// Changes with `primary`; 0 without one.
    pub version: u64,
    /// The last report of a standby.
    pub standby: Option<SiteReport>,
}

/// The right of one site to acknowledge writes that are not archived yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// The cluster of that site.
    pub cluster_id: u64,
    /// The epoch in which it is the primary.
    pub epoch: u64,
    /// The lease at the witness.
    pub lease: u64,
}

/// The status that the leader of a site reports, about once a second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteReport {
    /// Its cluster.
    pub cluster_id: u64,
    /// Its name; may be empty.
    pub site: String,
    /// The leader's URL for clients.
    pub endpoint: String,
    /// The epoch of the chain that it writes or follows.
    pub epoch: u64,
    /// The leader's term.
    pub term: u64,
    /// The revision of its store.
    pub revision: u64,
    /// The leader's wall clock, in milliseconds since 1970; informational only.
    pub wall_ms: u64,
    /// The longest time span of acknowledged writes that the chain lacks, in milliseconds. `None` if
    /// there is no bound, which makes the standby ineligible.
    pub loss_ms_max: Option<u64>,
}

impl WitnessState {
    /// The lease of the permit, if that cluster holds it for that epoch.
    pub(super) fn lease_of(&self, cluster_id: u64, epoch: u64) -> Option<u64> {
        let permit = self.permit?;
        ((permit.cluster_id, permit.epoch) == (cluster_id, epoch)).then_some(permit.lease)
    }

    /// The report of the standby that follows the chain of `epoch`.
    #[must_use]
    pub fn standby_in(&self, epoch: u64) -> Option<&SiteReport> {
        self.standby.as_ref().filter(|standby| standby.epoch == epoch)
    }
}
