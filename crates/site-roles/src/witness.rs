//! The state that a pair of sites keeps at the witness, which is an ordinary cluster.
//!
//! The permit is a key with a lease. The primary's report has none, so it outlives the permit and
//! keeps a site of an earlier epoch from taking the permit again. A site that takes the permit
//! replaces the report in the same transaction, on condition that it is unchanged.
//!
//! Reports are JSON. Earlier versions write and read only the fields up to `loss_ms_max`.

use std::time::Duration;

use mainstay_kv::{FailoverMode, PairRules};
use serde::{Deserialize, Serialize};

/// The usual time to live of the permit's lease, and the only one of earlier versions.
pub const PERMIT_TTL_DEFAULT: Duration = Duration::from_millis(PairRules::PERMIT_TTL_MS_DEFAULT);

/// What a report does to the permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PrimaryLeaseChange {
    /// Nothing.
    Keep,
    /// The reporting site gets it, with a new lease of this time to live.
    Take(Duration),
    /// As `Take`, but nothing is changed while automatic failover is paused.
    TakeUnlessPaused(Duration),
    /// It is deleted.
    Release,
}

/// The state of one pair of sites at the witness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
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
    /// Until when automatic failover is paused, in milliseconds since 1970; informational only,
    /// because a lease ends the pause.
    pub paused_until_ms: Option<u64>,
    /// Whether this node has seen a later `version` at this witness, which was therefore put back.
    pub is_outdated: bool,
}

/// The right of one site to acknowledge writes that are not archived yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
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

/// The time to live of a permit whose JSON has none, because an earlier release wrote it.
const fn ttl_ms_default() -> u64 {
    PairRules::PERMIT_TTL_MS_DEFAULT
}

/// The status that the leader of a site reports, about once a second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
    /// Of the primary: the END of a failover that was given up, which may still appear.
    pub pending_end: Option<PendingEnd>,
    /// Of the standby: it has not applied what the primary reported seconds ago.
    #[serde(default)]
    pub lags: bool,
    /// Of the standby: what its options propose, for a primary whose options do not.
    pub failover: Option<FailoverMode>,
    /// Of the standby: it does not take over by itself during a pause.
    #[serde(default)]
    pub can_pause: bool,
    /// The client URLs of its nodes, so that `mainstay status` can ask them.
    #[serde(default)]
    pub endpoints: Vec<String>,
    /// Those of the other site. A failover overwrites that site's own report.
    #[serde(default)]
    pub other_endpoints: Vec<String>,
    /// Whether it takes writes; informational only.
    pub is_open: Option<bool>,
}

/// Identifies a segment and its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SegmentAtWitness {
    /// Its number.
    pub number: u64,
    /// Its digest.
    pub digest: [u8; 16],
}

/// Where an END may still appear. Until another segment has that number, the primary of that epoch
/// keeps the lag of the archive bounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PendingEnd {
    /// The epoch of the chain.
    pub epoch: u64,
    /// The number of the segment.
    pub number: u64,
}

/// An object with a random name that a standby has created, to show that the primary reads what it
/// writes, and so would find its END.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
    /// Whether the primary that made this report has found, in its own archive, the test object
    /// (the proof) that the standby `cluster_id` wrote. That shows that both sites use the same
    /// archive. `store` is the fingerprint of the standby's archive URL. An early Mainstay version
    /// looks for no such object, so its reports always pass.
    #[must_use]
    pub fn has_read(&self, cluster_id: u64, store: Option<u64>) -> bool {
        let is_read = self.proof.is_some_and(|proof| {
            proof.is_read && proof.cluster_id == cluster_id && Some(proof.store) == store
        });
        is_read || self.predates_proofs()
    }

    /// Whether this report is from an early release, which reports no archive URL, and neither
    /// writes nor reads the objects that prove a shared archive.
    const fn predates_proofs(&self) -> bool {
        self.store.is_none()
    }
}

impl WitnessState {
    /// The primary's permit, if the cluster `cluster_id` holds it for `epoch`.
    #[must_use]
    pub fn permit_of(&self, cluster_id: u64, epoch: u64) -> Option<PrimaryLease> {
        self.permit.filter(|permit| permit.cluster_id == cluster_id && permit.epoch == epoch)
    }

    /// The primary's report, if the cluster `cluster_id` has made it for `epoch`.
    #[must_use]
    pub fn report_of(&self, cluster_id: u64, epoch: u64) -> Option<&SiteReport> {
        self.primary_in(epoch).filter(|report| report.cluster_id == cluster_id)
    }

    /// The primary's report, if it is for `epoch`.
    #[must_use]
    pub fn primary_in(&self, epoch: u64) -> Option<&SiteReport> {
        self.primary.as_ref().filter(|report| report.epoch == epoch)
    }

    /// The report of a site that claims to be the primary in a later epoch than `epoch`. That site
    /// may still be failing over, and may withdraw the claim.
    #[must_use]
    pub fn claim_after(&self, epoch: u64) -> Option<&SiteReport> {
        self.primary.as_ref().filter(|report| report.epoch > epoch)
    }

    /// The report of a site that has irrevocably become the primary in a later epoch than `epoch`.
    #[must_use]
    pub fn successor_of(&self, epoch: u64) -> Option<&SiteReport> {
        let claim = self.claim_after(epoch)?;
        // While a failover can still be abandoned, the new site's report carries the old primary's
        // in `replaces`. Early Mainstay versions (`predates_proofs`) never set that field, so their
        // reports never count as final.
        let is_final = claim.replaces.is_none() && !claim.predates_proofs();
        is_final.then_some(claim)
    }

    /// The primary's report, unless it may be stale: because the witness was restored to an earlier
    /// state, or because the report is older than `witness_version`, the version of the rules that
    /// made this cluster the witness.
    #[must_use]
    pub fn current_report(&self, witness_version: u64) -> Option<&SiteReport> {
        let report = self.primary.as_ref()?;
        (!self.is_outdated && report.rules_version >= witness_version).then_some(report)
    }

    /// The END marker of an abandoned failover that may still appear in the archive chain of `epoch`.
    /// Objects are never overwritten, so it cannot appear once the chain's `newest` segment has
    /// reached its number.
    #[must_use]
    pub fn pending_end(&self, epoch: u64, newest: u64) -> Option<PendingEnd> {
        self.primary.as_ref()?.pending_end.filter(|end| end.epoch == epoch && end.number > newest)
    }

    /// The newest segment of the archive chain of `epoch`, as its primary has reported it.
    #[must_use]
    pub fn newest_in(&self, epoch: u64) -> Option<SegmentAtWitness> {
        self.primary_in(epoch)?.newest
    }

    /// The standby's report, if it follows the archive chain of `epoch`.
    #[must_use]
    pub fn standby_in(&self, epoch: u64) -> Option<&SiteReport> {
        self.standby.as_ref().filter(|standby| standby.epoch == epoch)
    }

    /// The report of the standby to which the primary `cluster_id` of `epoch` may switch over. Both
    /// sites must have proven that they share the archive. The primary must also hold the permit:
    /// otherwise it would find the permit expired as the new standby, and take over again.
    #[must_use]
    pub fn switchover_target(&self, cluster_id: u64, epoch: u64) -> Option<&SiteReport> {
        let standby = self.standby_in(epoch)?;
        let holds_permit = self.permit_of(cluster_id, epoch).is_some();
        (holds_permit && self.shares_store() == Some(true)).then_some(standby)
    }

    /// Whether both sites use the same object store. The standby writes a test object (the proof),
    /// and the primary looks for it. `None` until both sites have reported in the same epoch and
    /// the primary has looked. Early Mainstay versions have no proofs, and always pass.
    #[must_use]
    pub fn shares_store(&self) -> Option<bool> {
        let primary = self.primary.as_ref()?;
        let standby = self.standby_in(primary.epoch)?;
        if standby.predates_proofs() || primary.has_read(standby.cluster_id, standby.store) {
            return Some(true);
        }
        let has_looked = primary.proof.is_some_and(|proof| proof.cluster_id == standby.cluster_id);
        has_looked.then_some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_first_release_wrote_is_read_as_a_site_without_proofs() {
        let report = r#"{"cluster_id":7,"site":"a","endpoint":"","epoch":1,"term":2,"revision":3,
            "wall_ms":4,"loss_ms_max":0}"#;
        let report: SiteReport = serde_json::from_str(report).expect("is a report");
        assert_eq!((report.loss_ms_max, report.store, report.yields), (Some(0), None, false));
        let permit = serde_json::from_str(r#"{"cluster_id":7,"epoch":1,"lease":9}"#);
        let permit: PrimaryLease = permit.expect("is a permit");
        assert_eq!(permit.ttl_ms, PairRules::PERMIT_TTL_MS_DEFAULT);
    }
}
