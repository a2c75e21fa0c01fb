//! Keeps a new cluster from becoming a second primary of an existing pair.
//!
//! A restore, a recovery and a site that is built anew all give a new cluster with the options of an
//! old one. It is *fenced*, and neither takes writes nor archives, until the witness and the archive
//! have shown that no other cluster holds its site's name. From then on its own report and record
//! say so, and either is enough for a restart.
//!
//! A fenced cluster without data becomes the standby, once the other site has taken over and has none.

use std::time::Duration;

use futures_util::future::select_ok;
use mainstay_kv::{Chain, Store};
use mainstay_site_roles::{Phase, SiteFacts, WitnessState, chain_after};
use mainstay_world::{self as world, BoxFuture, Instant, planted};

use crate::{
    ArchiveError, ArchiveSurvey,
    archive::{rules_record::RulesRecord, site_record::SiteRecord},
    sites::{SiteStepError, SiteView, Sites, WitnessError},
};

/// How long a cluster with data and without a witness waits for its archive. It then takes writes, as it
/// does in any outage of the archive, and is fenced later if it has to be.
const ALLOW_WRITES_AFTER: Duration = Duration::from_secs(2);

/// How often it then looks whether its log has been applied.
const APPLIED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How old the last report of a standby must be before an empty cluster takes its place, by the wall
/// clocks of both sites.
const STANDBY_GONE_AFTER_MS: u64 = 10_000;

/// The epoch under which the write gate knows a cluster whose role has never changed.
const NEW_CLUSTER_EPOCH: u64 = 0;

impl Sites {
    /// Closes or opens the write gate of a new cluster, whose site name another cluster may hold.
    pub(super) fn set_fenced(&self, is_fenced: bool) {
        self.replica().gate().note(NEW_CLUSTER_EPOCH, |facts| facts.is_fenced = is_fenced);
    }

    /// Whether the write gate is closed because another cluster holds, or may hold, this site's name.
    pub(super) fn is_fenced(&self) -> bool {
        self.replica().gate().facts(NEW_CLUSTER_EPOCH).is_fenced
    }

    /// Lets a new cluster take writes and archive, after its site name has been found to be free.
    pub(super) fn admit(&self) {
        self.set_fenced(false);
        self.observations.send_modify(|seen| (seen.fenced_by, seen.displaced) = (None, None));
        self.archiver().shared.inputs.send_modify(|inputs| inputs.is_admitted = true);
    }
}

/// Checks whether a cluster of an existing pair of sites has this new cluster's site name, which
/// would make this one a second primary. If so, this blocks (fences) the new cluster's writes, and
/// returns the id of that pair. A cluster that has data and is not part of a pair begins to take
/// writes if the check takes long, and is fenced later if it has to be.
pub(super) async fn name_holder(
    sites: &Sites,
    view: &SiteView,
) -> Result<Option<u64>, SiteStepError> {
    let may_write_unchecked = view.phase == Phase::Fenced
        && !view.pair.rules.is_paired()
        && sites.observations.borrow().fenced_by.is_none();
    // The wait counts from the first attempt of this check.
    let mut first_attempt = Instant::now();
    sites.observations.send_modify(|seen| {
        first_attempt = *seen.name_checked_since.get_or_insert(first_attempt);
    });
    // This never completes, so the check goes on after writes have been allowed.
    let allow_writes_if_slow = async {
        world::sleep_until(first_attempt + ALLOW_WRITES_AFTER).await;
        // An empty cluster and a restored one wait. Both may only seem so until the log is applied.
        let is_established = || {
            let has_keys = sites.replica().read(Store::revision) > 1;
            let has_rules = sites.replica().gate().pair().version > 0;
            has_rules || has_keys && sites.unclaimed_origin().is_none()
        };
        while !is_established() {
            world::sleep(APPLIED_POLL_INTERVAL).await;
        }
        sites.set_fenced(false);
        std::future::pending().await
    };
    let mut holder = tokio::select! {
        biased;
        never = allow_writes_if_slow, if may_write_unchecked => never,
        holder = pair_with_own_name(sites, view) => holder?,
    };
    planted!(sites.options.buggify, SecondPrimary, holder = None);
    if holder.is_some() {
        sites.set_fenced(true);
        // A chain id of 0 means that the cluster's role has never changed. After a restart that may
        // only seem so, because the log can hold a role change that is not applied yet.
        let is_new = sites.catch_up().await && sites.replica().site().chain.id == 0;
        if !is_new {
            return Err(SiteStepError::Blocked("its log is not applied yet".to_owned()));
        }
        sites.observations.send_modify(|seen| seen.fenced_by = holder);
    }
    Ok(holder)
}

/// Searches the witness and the archive for a pair of sites in which another cluster has this new
/// cluster's site name. Returns the id of that pair (its `home`), or `None` if the name is free or
/// this cluster has passed the check before.
///
/// If the name is free, a restored cluster also inherits the settings (rules) of its source here,
/// because they must apply from its first write.
async fn pair_with_own_name(sites: &Sites, view: &SiteView) -> Result<Option<u64>, SiteStepError> {
    let own = sites.options.archiver.shared.site_record(&view.site, view.identity);
    // Rules are stored only after this check has passed.
    let has_stored_rules = view.pair.version > 0;
    if has_stored_rules || was_admitted_before(sites, view, own).await {
        return Ok(None);
    }
    let archive = sites.archive(own.home);
    let survey = ArchiveSurvey::take(&archive).await?;
    let at_witness = name_holders_at_witness(sites, view, own, &survey).await;
    let mut holders = at_witness.clone().unwrap_or_default();
    // The archive's records are consulted only if this cluster has archived nothing. Otherwise it
    // has passed this check before, or was created by a Mainstay version that had no such check.
    if archive.segments_after(0).await?.is_empty() {
        let in_archive = survey.histories().iter().filter(|history| {
            let has_name = history.sites.iter().any(|record| record.site == own.site);
            history.home != own.home && history.is_paired() && has_name
        });
        holders.extend(in_archive.map(|pair| pair.home));
    }
    // Among several pairs, the one that this cluster was restored from is preferred.
    let restored_from = view.site.chain.home;
    match holders.iter().find(|home| **home == restored_from).or(holders.first()) {
        // The archive alone can show that the name is taken, but not that it is free.
        None => {
            if let Err(error) = at_witness {
                return Err(error.into());
            }
        }
        // This cluster is configured as part of a pair, so any holder of the name blocks it.
        Some(&home) if sites.replica().gate().rules().is_paired => return Ok(Some(home)),
        // A cluster that stands alone may reuse the name if an operator has dissolved that pair.
        Some(&home) => {
            let recorded = RulesRecord::newest(&archive, home).await?;
            let is_dissolved = recorded.is_some_and(|rules| rules.has_left);
            if !is_dissolved {
                return Ok(Some(home));
            }
        }
    }
    sites.inherit_rules().await?;
    Ok(None)
}

/// The ids of the pairs at the witness in which a site may have this new cluster's name. A witness can
/// serve unrelated pairs, so a pair counts only if this cluster was restored from it or shares its archive.
async fn name_holders_at_witness(
    sites: &Sites,
    view: &SiteView,
    own: SiteRecord,
    survey: &ArchiveSurvey,
) -> Result<Vec<u64>, WitnessError> {
    let Some(witness) = &view.witness else { return Ok(Vec::new()) };
    let name = sites.name();
    let restored_from = view.site.chain.home;
    let mut holders = Vec::new();
    for (home, state) in witness.pairs().await? {
        let reports_same_store =
            state.primary.as_ref().is_some_and(|report| report.store == Some(own.store));
        let is_in_archive = survey.histories().iter().any(|history| history.home == home);
        let is_related = home == restored_from || reports_same_store || is_in_archive;
        if home != own.home && is_related && may_hold_name(home, &state, &name) {
            holders.push(home);
        }
    }
    Ok(holders)
}

/// Finds the chain of archive segments that the pair of sites `home` writes now, for a new cluster
/// that may replace its primary. Each primary writes a chain of its own, and an END marker closes
/// it and names the next primary.
///
/// The search starts at the chain that the primary has reported to the `witness`, or else at the
/// newest one in the archive. It follows END markers from there, but stops at one that names this
/// cluster.
pub(super) async fn newest_chain(
    sites: &Sites,
    view: &SiteView,
    home: u64,
    witness: Option<&WitnessState>,
) -> Result<Chain, ArchiveError> {
    let own_id = view.identity.cluster_id;
    let report = witness
        .and_then(|witness| witness.primary.as_ref())
        // This cluster's own report is left from an earlier attempt.
        .filter(|report| report.cluster_id != own_id)
        // While a standby is failing over, the report that it replaces names the current chain.
        .map(|report| report.replaces.as_deref().unwrap_or(report));
    let id = match report {
        // Early Mainstay versions report no chain. The pair's first chain has the id of the pair.
        Some(report) => report.chain.unwrap_or(home),
        None => newest_chain_in_archive(sites, home).await?,
    };
    let archive = sites.archive(id);
    let first_segment = match archive.segments_after(0).await?.first() {
        Some(number) => archive.segment(*number).await?,
        None => None,
    };
    // Every segment records the epoch of its chain. For an empty chain, the report's epoch is used,
    // or else this cluster's own.
    let epoch = match first_segment {
        Some((segment, _digest)) => segment.written_by.epoch,
        None => report.map_or(view.identity.epoch, |report| report.epoch),
    };
    let mut chain = Chain { id, epoch, home };
    while let Some((end, _at)) = sites.archive(chain.id).end().await?
        && end.leads_on_from(chain.epoch)
        && end.successor != own_id
    {
        chain = chain_after(chain, &end);
    }
    Ok(chain)
}

/// The id of the newest chain of segments that the archive lists for the pair of sites `home`. If
/// it lists none, but exactly one chain in the archive has not ended, that chain is used. Otherwise
/// this is `home` itself, which is also the id of the pair's first chain.
async fn newest_chain_in_archive(sites: &Sites, home: u64) -> Result<u64, ArchiveError> {
    let survey = ArchiveSurvey::take(&sites.archive(home)).await?;
    if let Some(newest) = survey.history_of(home).and_then(|history| history.chains.last()) {
        return Ok(newest.id);
    }
    // If an early Mainstay version moved the archive after a failover, nothing links the chain to
    // the pair.
    match survey.open_chains().await?[..] {
        [only_chain] => Ok(only_chain),
        _ => Ok(home),
    }
}

/// Checks whether a new cluster can become the standby of the pair of sites `home`, which already
/// uses its site name. If so, returns the id of the primary's chain of archive segments. Requires:
/// - `facts` hold the witness's state and the pair's newest chain.
/// - The cluster has no data.
/// - The pair lacks a standby.
/// - The archive records a site of that pair with this cluster's name.
pub(super) async fn chain_to_follow(
    sites: &Sites,
    view: &SiteView,
    facts: &SiteFacts,
    home: u64,
) -> Result<Option<u64>, ArchiveError> {
    let Some(witness) = facts.read.witness.known() else { return Ok(None) };
    let Some(chain) = facts.read.newest_chain.known() else { return Ok(None) };
    if facts.has_own_data || !lacks_standby(witness, &sites.name(), world::wall_clock_ms()) {
        return Ok(None);
    }
    let own = sites.options.archiver.shared.site_record(&view.site, view.identity);
    let records = SiteRecord::list(&sites.archive(home), home).await?;
    Ok(records.iter().any(|record| record.site == own.site).then_some(chain.id))
}

/// Whether a site called `name` could become the standby: according to the witness, a site with another
/// name is the working primary, and no standby has reported lately.
fn lacks_standby(state: &WitnessState, name: &str, now_ms: u64) -> bool {
    let Some(primary) = &state.primary else { return false };
    // A site that is still failing over carries the old primary's report in `replaces`. The permit
    // is the primary's lease at the witness.
    let is_failing_over = primary.replaces.is_some();
    let is_working = state.permit.is_some() && !is_failing_over;
    // The standby's last report stays at the witness after that site has become the primary.
    let has_standby = state.standby.as_ref().is_some_and(|standby| {
        standby.cluster_id != primary.cluster_id
            && now_ms.saturating_sub(standby.wall_ms) < STANDBY_GONE_AFTER_MS
    });
    is_working && primary.site != name && !has_standby
}

/// Whether this cluster passed the check of its site name before it was restarted. That is so if
/// the archive has the cluster's `own` record, or the witness has its report as a primary. Both are
/// asked concurrently, and the first yes counts.
async fn was_admitted_before(sites: &Sites, view: &SiteView, own: SiteRecord) -> bool {
    // For `select_ok`, yes is `Ok`, and both no and a failure are `Err`.
    let in_archive: BoxFuture<'_, Result<(), ()>> = Box::pin(async move {
        let has_record = own.exists(&sites.archive(own.home)).await.unwrap_or(false);
        if has_record { Ok(()) } else { Err(()) }
    });
    let at_witness = Box::pin(async move {
        let Some(witness) = &view.witness else { return Err(()) };
        let has_report = witness.read(own.home).await.is_ok_and(|state| state.primary.is_some());
        if has_report { Ok(()) } else { Err(()) }
    });
    select_ok([in_archive, at_witness]).await.is_ok()
}

/// Whether a site of the pair `home` may be called `name`, judged by the pair's reports at the witness.
fn may_hold_name(home: u64, state: &WitnessState, name: &str) -> bool {
    let Some(primary) = &state.primary else { return false };
    // The standby's last report stays at the witness after that site has become the primary.
    let standby = state.standby.as_ref().filter(|standby| standby.cluster_id != primary.cluster_id);
    // A pair's id (`home`) is the cluster id of its first primary.
    let has_failed_over = primary.cluster_id != home;
    if primary.site == name {
        return true;
    }
    match standby {
        Some(standby) => standby.site == name,
        // After a failover, the lost site has no report left, so it may have any name.
        None => has_failed_over,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_site_roles::{PrimaryLease, SiteReport};

    #[test]
    fn an_empty_cluster_takes_only_a_place_that_is_vacant_beside_a_working_primary() {
        let report = |cluster_id, site: &str, wall_ms| {
            Some(SiteReport { cluster_id, site: site.to_owned(), wall_ms, ..SiteReport::default() })
        };
        let held = Some(PrimaryLease { cluster_id: 2, epoch: 2, lease: 1, ttl_ms: 10_000 });
        for (permit, primary, standby, is_vacant) in [
            (held, report(2, "b", 0), None, true),
            (held, report(2, "b", 0), report(2, "b", 59_000), true),
            (held, report(2, "b", 0), report(1, "a", 40_000), true),
            (held, report(2, "b", 0), report(1, "a", 59_000), false),
            (held, report(1, "a", 0), None, false),
            (None, report(2, "b", 0), None, false),
        ] {
            let state = WitnessState { permit, primary, standby, ..WitnessState::default() };
            assert_eq!(lacks_standby(&state, "a", 60_000), is_vacant, "{state:?}");
        }
    }

    #[test]
    fn a_name_is_taken_by_either_site_and_by_a_lost_site_whose_name_is_unknown() {
        let report = |cluster_id, site: &str| {
            Some(SiteReport { cluster_id, site: site.to_owned(), ..SiteReport::default() })
        };
        let takes = |primary, standby| {
            let state = WitnessState { primary, standby, ..WitnessState::default() };
            ["a", "b", "c"].map(|name| may_hold_name(1, &state, name))
        };
        assert_eq!(takes(report(1, "a"), None), [true, false, false]);
        assert_eq!(takes(report(1, "a"), report(2, "b")), [true, true, false]);
        assert_eq!(takes(report(2, "b"), report(2, "b")), [true, true, true]);
    }
}
