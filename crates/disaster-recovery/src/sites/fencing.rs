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
use mainstay_kv::Chain;
use mainstay_roles::{Phase, WitnessState, chain_after};
use mainstay_world::{self as world, BoxFuture, Instant, planted};

use crate::{
    ArchiveError, ArchiveSurvey,
    archive::{rules_record::RulesRecord, site_record::SiteRecord},
    sites::{PROPOSAL_TIMEOUT, SiteStepError, SiteView, Sites, decision::Decision},
};

/// How long a cluster without a witness waits for its archive. It then takes writes, as it does in
/// any outage of the archive, and is fenced later if it has to be.
const UNCHECKED_MAX: Duration = Duration::from_secs(2);

/// How old the last report of a standby must be before an empty cluster takes its place, by the wall
/// clocks of both sites.
const STANDBY_GONE_AFTER_MS: u64 = 10_000;

impl Sites {
    pub(super) fn fence(&self, is_fenced: bool) {
        // A cluster in its own first chain has the epoch 0 at its gate.
        self.consensus().gate().note(0, |facts| facts.is_fenced = is_fenced);
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.consensus().gate().facts(0).is_fenced
    }

    /// Lets a new cluster take writes and archive.
    pub(super) fn admit(&self) {
        self.fence(false);
        self.observations.send_modify(|seen| seen.fenced_by = None);
        self.archiver().shared.inputs.send_modify(|inputs| inputs.is_admitted = true);
    }
}

/// The pair in which another cluster holds the name of this site; if there is one, this is fenced.
pub(super) async fn name_holder(
    sites: &Sites,
    view: &SiteView,
) -> Result<Option<u64>, SiteStepError> {
    let may_open = view.phase == Phase::Fenced
        && !view.pair.rules.is_paired()
        && sites.observations.borrow().fenced_by.is_none();
    let mut since = Instant::now();
    sites.observations.send_modify(|seen| since = *seen.name_checked_since.get_or_insert(since));
    let open_meanwhile = async {
        world::sleep_until(since + UNCHECKED_MAX).await;
        sites.fence(false);
        std::future::pending().await
    };
    let mut found = tokio::select! {
        biased;
        never = open_meanwhile, if may_open => never,
        found = pair_with_own_name(sites, view) => found?,
    };
    planted!(sites.options.buggify, SecondPrimary, found = None);
    if found.is_some() {
        sites.fence(true);
        // After a restart, the log may still hold a change of roles.
        let is_current =
            sites.consensus().read_index(Instant::now() + PROPOSAL_TIMEOUT).await.is_ok();
        if !is_current || sites.consensus().site().chain.id != 0 {
            return Err(SiteStepError::Blocked("its log is not applied yet".to_owned()));
        }
        sites.observations.send_modify(|seen| seen.fenced_by = found);
    }
    Ok(found)
}

async fn pair_with_own_name(sites: &Sites, view: &SiteView) -> Result<Option<u64>, SiteStepError> {
    let own = sites.options.archiver.shared.site_record(&view.site, view.identity);
    // Rules are stored only after the check has passed.
    if view.pair.version > 0 || is_established(sites, view, own).await {
        return Ok(None);
    }
    let archive = sites.archive(own.home);
    let survey = ArchiveSurvey::take(&archive).await?;
    let others = || survey.histories().iter().filter(|history| history.home != own.home);
    let origin = view.site.chain.home;
    let mut taken = Vec::new();
    let mut witness_error = None;
    if let Some(witness) = &view.witness {
        let name = sites.name();
        for (home, state) in
            witness.pairs().await.map_err(|it| witness_error = Some(it)).unwrap_or_default()
        {
            let shares_store =
                state.primary.as_ref().and_then(|last| last.store) == Some(own.store);
            let is_related =
                home == origin || shares_store || others().any(|history| history.home == home);
            if home != own.home && is_related && may_hold_name(home, &state, &name) {
                taken.push(home);
            }
        }
    }
    // A cluster that has archived here was admitted, or is older than this check.
    if archive.segments_after(0).await?.is_empty() {
        let pairs = others().filter(|history| history.is_paired());
        let with_name =
            pairs.filter(|pair| pair.sites.iter().any(|record| record.site == own.site));
        taken.extend(with_name.map(|pair| pair.home));
    }
    let holder = if taken.contains(&origin) { Some(origin) } else { taken.first().copied() };
    let holder = match (holder, witness_error) {
        // The archive alone can show that the name is taken, but not that it is free.
        (None, Some(error)) => return Err(error.into()),
        // A pair that was dissolved is one no longer, except to a cluster that would join it again.
        (Some(home), _) if !sites.consensus().gate().rules().is_paired => {
            let recorded = RulesRecord::newest(&archive, home).await?;
            holder.filter(|_home| !recorded.is_some_and(|rules| rules.has_left))
        }
        _ => holder,
    };
    if holder.is_none() {
        // The inherited rules must hold for the first write.
        sites.inherit_rules().await?;
    }
    Ok(holder)
}

/// The chain that the pair `home` writes now, or whose END names this cluster, as far as the archive
/// and the `state` of the witness know.
pub(super) async fn newest_chain(
    sites: &Sites,
    view: &SiteView,
    home: u64,
    state: Option<&WitnessState>,
) -> Result<Chain, ArchiveError> {
    let own = view.identity.cluster_id;
    // Its own report is that of an earlier attempt.
    let last = state.and_then(|state| state.primary.as_ref()).filter(|it| it.cluster_id != own);
    let last = last.map(|last| last.replaces.as_deref().unwrap_or(last));
    let mut id = last.and_then(|last| last.chain).unwrap_or(home);
    if last.is_none() {
        let survey = ArchiveSurvey::take(&sites.archive(home)).await?;
        let chains = survey.history_of(home).map_or(&[][..], |history| &history.chains);
        match chains.last() {
            Some(newest) => id = newest.id,
            // An early release has moved the archive after the first chain had ended.
            None => {
                if let [only] = survey.open_chains().await?[..] {
                    id = only;
                }
            }
        }
    }
    let archive = sites.archive(id);
    let epoch = match archive.segments_after(0).await?.first() {
        Some(first) => archive.segment(*first).await?.map(|(first, _)| first.written_by.epoch),
        None => None,
    };
    let epoch = epoch.or(last.map(|last| last.epoch)).unwrap_or(view.identity.epoch);
    let mut chain = Chain { id, epoch, home };
    while let Some((end, _at)) = sites.archive(chain.id).end().await?
        && end.successor_epoch > chain.epoch
        && end.successor != own
    {
        chain = chain_after(chain, &end);
    }
    Ok(chain)
}

/// The chain that a fenced cluster can follow as the standby of the pair `home`: it has no data, it has
/// the name of a site that has been the primary, and the pair lacks a standby.
pub(super) async fn chain_to_follow(
    decision: &Decision<'_>,
    home: u64,
) -> Result<Option<u64>, ArchiveError> {
    let Decision { sites, view, facts, .. } = decision;
    let known = facts.read.witness.known().zip(facts.read.newest_chain.known());
    let Some((state, chain)) = known.filter(|_known| !facts.has_own_data) else { return Ok(None) };
    if !lacks_standby(state, &sites.name(), world::wall_clock_ms()) {
        return Ok(None);
    }
    let own = sites.options.archiver.shared.site_record(&view.site, view.identity);
    let records = SiteRecord::list(&sites.archive(home), home).await?;
    Ok(records.iter().any(|record| record.site == own.site).then_some(chain.id))
}

/// Whether a site of another name is the working primary, and no standby reports.
fn lacks_standby(state: &WitnessState, name: &str, now_ms: u64) -> bool {
    let Some(primary) = &state.primary else { return false };
    let is_working = state.permit.is_some() && primary.replaces.is_none();
    let has_standby = state.standby.as_ref().is_some_and(|standby| {
        standby.cluster_id != primary.cluster_id
            && now_ms.saturating_sub(standby.wall_ms) < STANDBY_GONE_AFTER_MS
    });
    is_working && primary.site != name && !has_standby
}

/// Whether the archive has the cluster's own record, or the witness its report; as soon as one says
/// so.
async fn is_established(sites: &Sites, view: &SiteView, own: SiteRecord) -> bool {
    let in_archive: BoxFuture<'_, Result<(), ()>> = Box::pin(async move {
        own.exists(&sites.archive(own.home)).await.unwrap_or(false).then_some(()).ok_or(())
    });
    let at_witness = Box::pin(async move {
        let state = view.witness.as_ref().ok_or(())?.read(own.home).await;
        state.ok().and_then(|state| state.primary).map(drop).ok_or(())
    });
    select_ok([in_archive, at_witness]).await.is_ok()
}

/// Whether a site of the pair `home` has this name. After a failover, the name of the lost site is
/// not known there until it has reported again.
fn may_hold_name(home: u64, state: &WitnessState, name: &str) -> bool {
    let Some(primary) = &state.primary else { return false };
    let standby = state.standby.as_ref().filter(|standby| standby.cluster_id != primary.cluster_id);
    primary.site == name
        || standby.map_or(primary.cluster_id != home, |standby| standby.site == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_roles::{PrimaryLease, SiteReport};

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
