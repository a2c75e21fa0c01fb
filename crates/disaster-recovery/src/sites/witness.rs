//! The state that a pair of sites keeps at the witness, which is an ordinary cluster.
//!
//! The permit is a key with a lease. The primary's report has none, so it outlives the permit and
//! keeps a site of an earlier epoch from taking the permit again. A site that takes the permit
//! replaces the report in the same transaction, on condition that it is unchanged.
//!
//! Reports are JSON. Earlier versions write and read only the fields up to `loss_ms_max`.

use std::time::Duration;

use mainstay_kv::{FailoverMode, PairRules};
use mainstay_world::{BoxFuture, whole_ms};
use serde::{Deserialize, Serialize};

use crate::archive::digest::Digest;

/// The usual time to live of the permit's lease, and the only one of earlier versions.
pub const PERMIT_TTL_DEFAULT: Duration = Duration::from_millis(PairRules::PERMIT_TTL_MS_DEFAULT);

/// The calls to a witness. `home` identifies the pair of sites.
pub trait Witness: Send + Sync + 'static {
    /// Reads everything of a pair, linearizably.
    fn read(&self, home: u64) -> WitnessFuture<'_, WitnessState>;

    /// Reads all pairs, with their `home`.
    fn pairs(&self) -> WitnessFuture<'_, Vec<(u64, WitnessState)>>;

    /// Replaces the primary's report and changes the permit, if the report still has `version`;
    /// returns whether it had.
    fn report_primary(
        &self,
        home: u64,
        version: u64,
        report: SiteReport,
        permit: PrimaryLeaseChange,
    ) -> WitnessFuture<'_, bool>;

    /// Replaces the standby's report.
    fn report_standby(&self, home: u64, report: SiteReport) -> WitnessFuture<'_, ()>;

    /// Renews the lease of a permit; returns whether it still existed.
    fn renew(&self, lease: u64) -> WitnessFuture<'_, bool>;
}

pub(super) type WitnessFuture<'a, T> = BoxFuture<'a, Result<T, WitnessError>>;

/// What a report does to the permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrimaryLeaseChange {
    /// Nothing.
    Keep,
    /// The reporting site gets it, with a new lease of this time to live.
    Take(Duration),
    /// It is deleted.
    Release,
}

/// A call without a usable response. It may have taken effect, or may still do so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the witness cannot be used: {0}")]
pub struct WitnessError(pub String);

/// The state of one pair of sites at the witness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WitnessState {
    /// The cluster that responded; 0 if none has.
    pub cluster_id: u64,
    /// The permit, unless it has expired.
    pub permit: Option<PrimaryLease>,
    /// The last report of the site that holds the permit, or held it last.
    pub primary: Option<SiteReport>,
    /// Changes with `primary`; 0 without one.
    pub version: u64,
    /// The last report of a standby.
    pub standby: Option<SiteReport>,
}

/// The right of one site to acknowledge writes that are not archived yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryLease {
    /// The cluster of that site.
    pub cluster_id: u64,
    /// The epoch in which it is the primary.
    pub epoch: u64,
    /// The lease at the witness.
    pub lease: u64,
    /// Its time to live in milliseconds.
    #[serde(default = "ttl_ms_default")]
    pub ttl_ms: u64,
}

fn ttl_ms_default() -> u64 {
    whole_ms(PERMIT_TTL_DEFAULT)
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
    /// The fingerprint of its archive's URL; `None` in a report of an earlier version.
    pub store: Option<u64>,
    /// The id of the chain of `epoch`.
    pub chain: Option<u64>,
    /// Of the primary: the newest segment of that chain, which the standby must reach.
    pub newest: Option<SegmentAtWitness>,
    /// The object that the standby has written; in the primary's report, with what it found.
    pub proof: Option<SharedBucketProof>,
    /// Of the primary: the time to live that its leader wants for the permit, in milliseconds.
    pub permit_ttl_ms: Option<u64>,
    /// Of the primary: it lets the permit expire, because only the standby can use the archive.
    #[serde(default)]
    pub yields: bool,
    /// Of a standby that has taken the permit and is not open yet: the report that it restores if it
    /// gives the permit back.
    pub replaces: Option<Box<Self>>,
    /// Of the primary: the [`Pair::gate_version`](mainstay_kv::Pair::gate_version) under which it
    /// counts on the permit.
    #[serde(default)]
    pub rules_version: u64,
    /// Of the standby: it has not applied what the primary reported seconds ago.
    #[serde(default)]
    pub lags: bool,
    /// Of the standby: what its options propose, for a primary whose options do not.
    pub failover: Option<FailoverMode>,
}

/// Identifies a segment and its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentAtWitness {
    /// Its number.
    pub number: u64,
    /// Its digest.
    pub digest: Digest,
}

/// An object with a random name that a standby has created, to show that the primary reads what it
/// writes, and so would find its END.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedBucketProof {
    /// The standby.
    pub cluster_id: u64,
    /// The fingerprint of its archive's URL.
    pub store: u64,
    /// The name of the object.
    pub token: u64,
    /// Whether the primary has found it in its own archive.
    pub is_read: bool,
}

impl SiteReport {
    /// Whether the primary has read an object of this standby, or is of a version that reads none.
    pub(super) fn has_read(&self, cluster_id: u64, store: Option<u64>) -> bool {
        let is_theirs =
            |proof: SharedBucketProof| (proof.cluster_id, Some(proof.store)) == (cluster_id, store);
        self.store.is_none() || self.proof.is_some_and(|proof| proof.is_read && is_theirs(proof))
    }
}

impl WitnessState {
    /// The permit, if that cluster holds it for that epoch.
    pub(super) fn permit_of(&self, cluster_id: u64, epoch: u64) -> Option<PrimaryLease> {
        self.permit.filter(|permit| (permit.cluster_id, permit.epoch) == (cluster_id, epoch))
    }

    /// The primary's report, if it is of that cluster in that epoch.
    pub(super) fn report_of(&self, cluster_id: u64, epoch: u64) -> Option<&SiteReport> {
        self.primary.as_ref().filter(|last| (last.cluster_id, last.epoch) == (cluster_id, epoch))
    }

    /// The report of a site that has become the primary after `epoch`, for good.
    pub(super) fn successor_of(&self, epoch: u64) -> Option<&SiteReport> {
        let is_final = |last: &&SiteReport| last.store.is_some() && last.replaces.is_none();
        self.primary.as_ref().filter(|last| last.epoch > epoch).filter(is_final)
    }

    /// The report of the standby that follows the chain of `epoch`.
    #[must_use]
    pub fn standby_in(&self, epoch: u64) -> Option<&SiteReport> {
        self.standby.as_ref().filter(|standby| standby.epoch == epoch)
    }

    /// Whether the primary has read what the standby wrote; `None` while it has not tried. Sites of
    /// an earlier version count as proven.
    #[must_use]
    pub fn shares_store(&self) -> Option<bool> {
        let primary = self.primary.as_ref()?;
        let standby = self.standby_in(primary.epoch)?;
        if standby.store.is_none() || primary.has_read(standby.cluster_id, standby.store) {
            return Some(true);
        }
        primary.proof.filter(|proof| proof.cluster_id == standby.cluster_id).map(|_unread| false)
    }
}
