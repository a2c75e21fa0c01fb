//! The task by which the primary's leader keeps the stored rules up to date.

use std::time::Duration;

use mainstay_consensus::Role;
use mainstay_kv::{Pair, PairRules, PairSite, PairWitness};
use mainstay_site_roles::SiteReport;
use mainstay_world::{self as world, Instant};
use tracing::{debug, info};

use crate::{
    Phase, Sites,
    sites::{
        ProbedWitness,
        pair::{
            CHANGE_TIMEOUT, PairHandle,
            decision::{PairFacts, next_rules},
            other_site::OtherSiteSearch,
            token_keys::TokenKeyExchange,
        },
    },
};

const INTERVAL: Duration = Duration::from_millis(500);

/// For how long a report at the witness shows that a standby exists.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// For how long the stored standby is not replaced, so that two of them do not take turns.
const STANDBY_KEPT: Duration = Duration::from_secs(60);

/// The pause before a witness that did not respond is tried again.
const PROBE_PAUSE: Duration = Duration::from_secs(5);

/// How often the witness is asked for its voters.
const VOTERS_INTERVAL: Duration = Duration::from_secs(60);

/// Why a witness cannot be stored as that of the pair.
#[derive(Debug, thiserror::Error)]
pub(super) enum WitnessProbeError {
    #[error("this node has no archive; ask another one")]
    NoArchive,
    #[error(transparent)]
    Witness(#[from] crate::sites::WitnessError),
    #[error("the archive cannot be used, so the standby would not learn of it")]
    ArchiveUnusable,
}

#[derive(Default)]
struct Updater {
    search: OtherSiteSearch,
    standby_stored_at: Option<Instant>,
    probed_at: Option<Instant>,
    /// The URLs at which the witness was last asked for its voters, and when.
    voters_asked: Option<(Vec<String>, Instant)>,
}

/// Runs for as long as the node does.
pub(super) async fn run(pair: PairHandle) {
    let PairHandle { log, replica, .. } = &pair;
    let (mut updater, mut token_keys) = (Updater::default(), TokenKeyExchange::default());
    let mut rules = replica.gate().rule_changes();
    loop {
        if pair.sites.is_none() {
            // Without an archive, there is work only while rules are stored.
            let _sender_lives = rules.wait_for(|rules| rules.pair.version > 0).await.map(drop);
        }
        world::sleep_aligned(INTERVAL).await;
        let is_leader = log.raft_position().role == Role::Leader;
        if let Some(sites) = pair.sites.as_ref().filter(|_sites| is_leader) {
            // An archive that hangs must not hold up the rules.
            let _done = world::timeout(CHANGE_TIMEOUT, Box::pin(token_keys.step(sites))).await;
        }
        if is_leader && replica.primary_epoch().is_ok() {
            Box::pin(updater.step(&pair)).await;
        } else {
            updater = Updater::default();
        }
    }
}

impl Updater {
    async fn step(&mut self, pair: &PairHandle) {
        if let Some(sites) = &pair.sites {
            self.search.report_format(sites).await;
        }
        let stored = pair.replica.gate().stored_pair();
        let may_store = stored.is_some()
            || pair.sites.as_ref().is_some_and(|sites| sites.phase() == Phase::Primary);
        if !may_store {
            return;
        }
        let mut facts = pair.facts(stored.as_deref());
        if let (Some(sites), None) = (&pair.sites, &stored) {
            // The archiver reports an archive that does not respond.
            let Ok(inherited) = sites.inherit_rules().await else { return };
            facts.inherited = inherited;
        }
        if let (Some(sites), Some(stored)) = (&pair.sites, &stored) {
            self.find_standby(sites, stored, &mut facts).await;
            if self.probed_at.is_none_or(|at| at.elapsed() >= PROBE_PAUSE)
                && let Some(Err(why)) = pair.probe_proposed_witness(stored, &mut facts).await
            {
                self.probed_at = Some(Instant::now());
                debug!(%why, "the witness of the options is not adopted yet");
            }
        }
        let before = stored.as_ref().map(|pair| &pair.rules);
        let mut rules = next_rules(before, &facts);
        if rules.as_ref() == before
            && let (Some(sites), Some(witness)) =
                (&pair.sites, rules.as_mut().and_then(|it| it.witness.as_mut()))
        {
            self.add_voters(sites, witness).await;
        }
        let Some(rules) = rules.filter(|rules| Some(rules) != before) else { return };
        // With the first rules, writes wait until the archive has them.
        let is_first_with_witness = stored.is_none() && rules.witness.is_some();
        if is_first_with_witness && !pair.is_archived().await {
            return;
        }
        match pair.replace(stored.as_deref(), Some(rules.clone())).await {
            Ok(true) => log_stored(&rules),
            other => debug!("the rules of the pair were not stored yet: {other:?}"),
        }
    }

    /// Adds the URLs of the witness's other voters, so that it outlasts the nodes that were named.
    async fn add_voters(&mut self, sites: &Sites, witness: &mut PairWitness) {
        let is_recent = |(urls, at): &(Vec<String>, Instant)| {
            *urls == witness.endpoints && at.elapsed() < VOTERS_INTERVAL
        };
        let responds = sites.observations().responding_witness().is_some_and(|it| it == *witness);
        if responds && !self.voters_asked.as_ref().is_some_and(is_recent) {
            self.voters_asked = Some((witness.endpoints.clone(), Instant::now()));
            // The task that renews the permit reports a witness that fails.
            if let Ok(voters) = sites.witness_at(&witness.endpoints).voters().await {
                witness.endpoints = voters.endpoints;
            }
        }
    }

    async fn find_standby(&mut self, sites: &Sites, stored: &Pair, facts: &mut PairFacts) {
        let (seen, known) = (sites.observations(), stored.rules.sites.get(1));
        if stored.rules.witness.is_none() {
            if known.is_none() && !stored.rules.has_left {
                let found = self.search.standby(sites).await;
                facts.standby =
                    found.map(|cluster_id| PairSite { cluster_id, name: String::new() });
            }
            return;
        }
        let report = seen.standby_within(REPORT_AGE_MAX);
        // A primary that this cluster has replaced may still run, as a second standby.
        let is_namesake =
            |report: &SiteReport| !report.site.is_empty() && report.site == sites.name();
        let Some(report) =
            report.filter(|it| it.cluster_id != facts.cluster_id && !is_namesake(it))
        else {
            return;
        };
        let reported = PairSite { cluster_id: report.cluster_id, name: report.site.clone() };
        facts.standby_failover = report.failover;
        facts.standby = known.cloned();
        let is_other = known.is_none_or(|known| {
            known.cluster_id != reported.cluster_id || known.name.is_empty() && *known != reported
        });
        if is_other
            && (known.is_none()
                || self.standby_stored_at.is_none_or(|at| at.elapsed() >= STANDBY_KEPT))
        {
            (facts.standby, self.standby_stored_at) = (Some(reported), Some(Instant::now()));
        }
    }
}

fn log_stored(rules: &PairRules) {
    info!(
        archive = rules.agreed.archive,
        archive_ack = rules.archive_ack.as_str(),
        archive_days = rules.archive_days,
        witness = rules.witness.as_ref().map(|witness| witness.endpoints.join(",")),
        failover = rules.failover.unwrap_or_default().as_str(),
        sites = rules.sites.len(),
        "the rules of the archive and of the pair were stored"
    );
}

impl PairHandle {
    /// The facts that this node has without a call.
    pub(super) fn facts(&self, stored: Option<&Pair>) -> PairFacts {
        let epoch = self.replica.site().chain.epoch;
        let archived = self.replica.gate().facts(epoch).archived;
        let responding = self.sites.as_ref().and_then(|it| it.observations().responding_witness());
        // Another witness than the stored one has to be probed.
        let is_stored = |witness: &PairWitness| {
            stored.is_none_or(|pair| {
                pair.rules.witness.as_ref().is_some_and(|it| it.endpoints == witness.endpoints)
            })
        };
        PairFacts {
            cluster_id: self.cluster.status().cluster_id,
            epoch,
            voters: self.cluster.voter_options(),
            witnesses: responding.into_iter().filter(is_stored).collect(),
            is_archived: stored.is_some_and(|pair| archived >= pair.version),
            ..PairFacts::default()
        }
    }

    /// Adds the witness that all voters propose to the `facts`, if it can be adopted; `None` if they
    /// propose no other one.
    pub(super) async fn probe_proposed_witness(
        &self,
        stored: &Pair,
        facts: &mut PairFacts,
    ) -> Option<Result<(), WitnessProbeError>> {
        let endpoints = facts.voters.agreed(|it| it.pair.witness.clone())??;
        let is_new = if facts.applies_all {
            !stored.rules.has_witness_at(&endpoints)
        } else {
            stored.rules.agreed.witness.as_ref() != Some(&endpoints)
        };
        let is_known = facts.witnesses.iter().any(|witness| witness.endpoints == endpoints);
        if !is_new || is_known || stored.rules.epoch != facts.epoch {
            return None;
        }
        Some(self.probe_witness(&endpoints).await.map(|probed| {
            facts.witnesses.push(PairWitness { endpoints, cluster_id: Some(probed.cluster_id) });
        }))
    }

    /// The witness at `endpoints`, if the pair can move there now. The archive must work, because
    /// the standby learns of the move through it.
    pub(super) async fn probe_witness(
        &self,
        endpoints: &[String],
    ) -> Result<ProbedWitness, WitnessProbeError> {
        let sites = self.sites.as_ref().ok_or(WitnessProbeError::NoArchive)?;
        let probed = sites.witness_at(endpoints).probe().await?;
        if !self.is_archived().await {
            return Err(WitnessProbeError::ArchiveUnusable);
        }
        Ok(probed)
    }
}
