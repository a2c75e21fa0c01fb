//! The changes of the rules that operators request at the primary.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use mainstay_api::RulesRequest;
use mainstay_client::Endpoint;
use mainstay_consensus::ProposeError;
use mainstay_kv::{ArchiveAck, FailoverMode, Pair, PairRules, PairWitness};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::{
    archive::lineage::ChainEnding,
    sites::{
        ENDPOINTS_MAX,
        pair::{
            CHANGE_TIMEOUT, PairHandle,
            decision::{PairFacts, dissolve, next_rules},
        },
    },
};

/// How long a request waits for the leader's part of a change.
const COMPLETION_MAX: Duration = Duration::from_secs(10);

/// The step of applying the options of voters that have no archive.
const BACKUPS_END: &str = "no voter has an archive, so backups end and the stored rules are removed; \
    the archive keeps what it has, but later writes cannot be restored";

/// A change of the rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PairChange {
    /// The options on which all voters of the primary agree become the rules.
    ApplyOptions,
    /// These rules get these values.
    Set(RulesRequest),
    /// Both sites use the witness at these URLs.
    MoveWitness(Vec<String>),
    /// The primary goes on without standby and witness.
    Leave {
        /// Also if the standby cannot learn of it.
        force: bool,
    },
}

/// A change that was not completed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PairChangeError {
    /// Nothing was changed.
    #[error("{0}; nothing was changed")]
    Refused(String),
    /// The change may have been stored.
    #[error("whether the change was stored is unknown; see mainstay dr pair")]
    Unfinished,
    /// It was stored, and the standby cannot know of it yet.
    #[error(
        "the change is stored, and ends by itself when the archive has it. Until then writes may be \
         refused; bring the archive back, or stop the standby and run mainstay dr pair leave --force"
    )]
    Unarchived,
}

fn refused(why: impl Into<String>) -> PairChangeError {
    PairChangeError::Refused(why.into())
}

impl PairHandle {
    /// Checks a change and, unless it is a dry run, carries it out; returns its steps as clauses.
    ///
    /// # Errors
    /// [`PairChangeError`].
    pub fn change(
        &self,
        change: PairChange,
        dry_run: bool,
    ) -> BoxFuture<'_, Result<Vec<String>, PairChangeError>> {
        Box::pin(async move {
            let current = self.log.read_index(Instant::now() + CHANGE_TIMEOUT).await;
            current.map_err(|_no_leader| refused("this site has no leader with a quorum"))?;
            if self.replica.primary_epoch().is_err() {
                return Err(refused(
                    "the rules are changed at the primary while it takes writes; name both sites as endpoints, and see mainstay dr status",
                ));
            }
            if let Some(sites) = &self.sites {
                sites.check_not_replaced().await.map_err(refused)?;
            }
            let Some(stored) = self.replica.gate().stored_pair() else {
                return Err(refused(
                    "no rules are stored: most voters have no archive, it has not been reached yet, or this cluster is fenced",
                ));
            };
            match change {
                PairChange::ApplyOptions => self.apply_options(&stored, dry_run).await,
                PairChange::Set(values) => self.set(&stored, &values, dry_run).await,
                PairChange::MoveWitness(urls) => self.move_witness(&stored, &urls, dry_run).await,
                PairChange::Leave { force } => self.leave(&stored, force, dry_run).await,
            }
        })
    }

    /// Checks that this site could use the witness at `urls`, and returns that as a clause. The standby
    /// has a network, certificates and a login of its own, so only it can tell.
    ///
    /// # Errors
    /// [`PairChangeError::Refused`].
    pub fn check_witness<'a>(
        &'a self,
        urls: &'a [String],
    ) -> BoxFuture<'a, Result<String, PairChangeError>> {
        Box::pin(async move {
            let sites = self.sites.as_ref().ok_or_else(|| refused("this node has no archive"))?;
            let witness = sites.witness_at(&witness_endpoints(urls)?);
            let probed = witness.probe().await.map_err(|why| refused(why.to_string()))?;
            Ok(format!("this site can use cluster {} as its witness", probed.cluster_id))
        })
    }

    async fn apply_options(
        &self,
        stored: &Pair,
        dry_run: bool,
    ) -> Result<Vec<String>, PairChangeError> {
        let mut facts = PairFacts { applies_all: true, ..self.facts(Some(stored)) };
        if facts.voters.0.values().any(Option::is_none) {
            return Err(refused(
                "not all voters have told their options; start them, or remove those that are lost",
            ));
        }
        self.probe_proposed_witness(stored, &mut facts)
            .await
            .transpose()
            .map_err(|why| refused(why.to_string()))?;
        let rules = next_rules(Some(&stored.rules), &facts);
        let steps = match &rules {
            Some(rules) => differences(&stored.rules, rules),
            None => vec![BACKUPS_END.to_owned()],
        };
        if steps.is_empty() {
            return Err(refused("the voters agree on no option that differs from the rules"));
        }
        if let Some(key) = stored.rules.key_in_use()
            && rules.as_ref().is_some_and(|rules| rules.archive_keys().is_none())
            && self.is_archive_unreadable().await
        {
            return Err(refused(format!(
                "the archive cannot be continued without the key {key}; to end the encryption, give \
                 the nodes a key file with the line `clear` before that key, or a new archive"
            )));
        }
        if !dry_run {
            self.store(stored, rules).await?;
        }
        Ok(steps)
    }

    /// Whether the newest segment of this cluster's archive exists, and cannot be read by this node.
    async fn is_archive_unreadable(&self) -> bool {
        let Some(sites) = &self.sites else { return false };
        let Some(view) = sites.view() else { return false };
        let ending = world::timeout(CHANGE_TIMEOUT, sites.archive(view.chain.id).ending()).await;
        matches!(ending, Ok(Ok(ChainEnding::Unknown(_))))
    }

    async fn set(
        &self,
        stored: &Pair,
        values: &RulesRequest,
        dry_run: bool,
    ) -> Result<Vec<String>, PairChangeError> {
        let rules = with_values(&stored.rules, values).map_err(refused)?;
        let steps = differences(&stored.rules, &rules);
        if steps.is_empty() {
            return Ok(vec!["the rules have these values already".to_owned()]);
        }
        // Letting writes go on without the archive must be possible while that is away.
        let needs_archive = rules.archive_ack >= stored.rules.archive_ack;
        if needs_archive && !self.can_archive().await {
            return Err(refused(
                "the archive cannot be used, so the rule would not come into force",
            ));
        }
        if !dry_run {
            self.store(stored, rules).await?;
            (!needs_archive || self.is_archived().await).ok_or(PairChangeError::Unarchived)?;
        }
        Ok(steps)
    }

    /// As [`Self::is_archived`], also for a cluster whose writes never wait for its archive.
    async fn can_archive(&self) -> bool {
        let Some(sites) = &self.sites else { return false };
        sites.probe_store().await && self.is_archived().await
    }

    async fn move_witness(
        &self,
        stored: &Pair,
        urls: &[String],
        dry_run: bool,
    ) -> Result<Vec<String>, PairChangeError> {
        let endpoints = witness_endpoints(urls)?;
        let probed =
            self.probe_witness(&endpoints).await.map_err(|why| refused(why.to_string()))?;
        let sites = self.sites.as_ref().expect("the witness was probed through them");
        if sites.observations().witness.paused_until_ms.is_some() {
            return Err(refused(
                "the pause of automatic failover would stay at the earlier witness; run mainstay dr resume first",
            ));
        }
        let voters = sites.witness_at(&endpoints).voters().await;
        let voters = voters.map_err(|why| refused(why.to_string()))?;
        // A URL is added only if the witness responds there.
        let reached = voters.endpoints.len() - probed.silent_urls;
        let urls = voters.endpoints.join(",");
        let witness =
            PairWitness { endpoints: voters.endpoints, cluster_id: Some(probed.cluster_id) };
        if !dry_run {
            let rules =
                PairRules { witness: Some(witness), has_left: false, ..stored.rules.clone() };
            self.store(stored, rules).await?;
            self.is_archived().await.ok_or(PairChangeError::Unarchived)?;
        }
        let mut steps = vec![
            format!("the primary stores the witness {urls}; its writes wait for the archive until it has the permit there"),
            "the standby learns of it from the archive, and ignores the earlier witness from then on".to_owned(),
            "the earlier witness can then be stopped; change the option witness at the next restart".to_owned(),
        ];
        steps.extend((reached < voters.count).then(|| {
            format!("warning: this site reaches {reached} of its {} voters, so it may be lost with one site; start the others, and name a URL of each", voters.count)
        }));
        Ok(steps)
    }

    async fn leave(
        &self,
        stored: &Pair,
        force: bool,
        dry_run: bool,
    ) -> Result<Vec<String>, PairChangeError> {
        if !stored.rules.is_paired() {
            return Err(refused("this cluster is in no pair"));
        }
        if !force && !self.is_archived().await {
            return Err(refused(
                "the archive cannot be used, so the standby would not learn of it, and may even have \
                 taken over already; check that with mainstay dr status at the standby. Only if it has \
                 not, stop it for good, and run mainstay dr pair leave --force",
            ));
        }
        let mut rules = PairRules { has_left: true, ..stored.rules.clone() };
        let first = if force {
            dissolve(&mut rules);
            "the standby is not told first: if it still runs or has taken over, both sites take writes"
        } else {
            "the standby learns from the archive that it must not take over"
        };
        if !dry_run {
            self.store(stored, rules).await?;
            if self.wait_for_rules(|rules| !rules.is_paired()).await.is_err() {
                return Err(self.stay_in_pair().await);
            }
        }
        let steps = [
            first,
            "this cluster goes on alone, with the archive that its options name",
            "standby and witness can then be stopped; remove witness, failover and permit_ttl_ms from the options",
        ];
        Ok(steps.map(str::to_owned).into())
    }

    /// Takes back an order to leave that the archive has not got in time.
    async fn stay_in_pair(&self) -> PairChangeError {
        let stored = self.replica.gate().pair();
        let rules = PairRules { has_left: false, ..stored.rules.clone() };
        if !rules.is_paired() || self.store(&stored, rules).await.is_err() {
            return PairChangeError::Unfinished;
        }
        refused(
            "the archive did not take the change in time, so this site stays the primary of the pair; repeat this, or stop the standby and add --force",
        )
    }

    /// Stores `rules`, or removes the stored ones for `None`.
    async fn store(
        &self,
        stored: &Pair,
        rules: impl Into<Option<PairRules>>,
    ) -> Result<(), PairChangeError> {
        let is_stored = self.replace(Some(stored), rules.into()).await.map_err(change_error)?;
        is_stored.ok_or_else(|| refused("the rules have changed meanwhile, so repeat this"))
    }

    async fn wait_for_rules(
        &self,
        holds: impl Fn(&PairRules) -> bool + Sync,
    ) -> Result<Arc<Pair>, PairChangeError> {
        let mut changes = self.replica.gate().rule_changes();
        let found = changes.wait_for(|now| now.pair.version > 0 && holds(&now.pair.rules));
        match world::timeout(COMPLETION_MAX, found).await {
            Ok(Ok(now)) => Ok(Arc::clone(&now.pair)),
            Ok(Err(_)) | Err(_) => Err(PairChangeError::Unfinished),
        }
    }
}

/// The URLs of a witness as the rules have them.
fn witness_endpoints(urls: &[String]) -> Result<Vec<String>, PairChangeError> {
    if !(1..=ENDPOINTS_MAX).contains(&urls.len()) {
        return Err(refused(format!("a witness has 1 to {ENDPOINTS_MAX} URLs")));
    }
    let parse = |url: &String| url.parse::<Endpoint>().map(|endpoint| endpoint.to_string());
    let endpoints: Result<Vec<String>, _> = urls.iter().map(parse).collect();
    let mut endpoints = endpoints.map_err(|error| refused(error.to_string()))?;
    endpoints.sort();
    endpoints.dedup();
    Ok(endpoints)
}

fn change_error(error: ProposeError) -> PairChangeError {
    match error {
        ProposeError::RequestRejection(rejection) => refused(rejection.to_string()),
        ProposeError::OutcomeUnknown { .. } => PairChangeError::Unfinished,
    }
}

/// The `rules` with the `values` that are given, or why one of these is refused.
fn with_values(rules: &PairRules, values: &RulesRequest) -> Result<PairRules, String> {
    let unknown = |rule: &str, names: [&str; 3]| format!("{rule} is one of {}", names.join(", "));
    let number = |rule: &str, given: Option<u64>, present: u64, range: RangeInclusive<u64>| {
        let refusal = || format!("{rule} is {} to {}", range.start(), range.end());
        given.map_or(Ok(present), |value| {
            range.contains(&value).then_some(value).ok_or_else(refusal)
        })
    };
    let mut new = rules.clone();
    if let Some(text) = &values.archive_ack {
        new.archive_ack = ArchiveAck::parse(text)
            .ok_or_else(|| unknown("archive_ack", ArchiveAck::ALL.map(ArchiveAck::as_str)))?;
    }
    if let Some(text) = &values.failover {
        new.failover = Some(
            FailoverMode::parse(text)
                .ok_or_else(|| unknown("failover", FailoverMode::ALL.map(FailoverMode::as_str)))?,
        );
    }
    new.permit_ttl_ms =
        number("permit_ttl_ms", values.permit_ttl_ms, new.permit_ttl_ms, PairRules::PERMIT_TTL_MS)?;
    new.archive_days =
        number("archive_days", values.archive_days, new.archive_days, PairRules::DAYS)?;
    new.archive_daily_days = number(
        "archive_daily_days",
        values.archive_daily_days,
        new.archive_daily_days,
        PairRules::DAYS,
    )?;
    let needs_witness = values.failover.is_some() && new.failover == Some(FailoverMode::On)
        || values.permit_ttl_ms.is_some();
    if needs_witness && (rules.witness.is_none() || rules.has_left) {
        return Err("failover and permit_ttl_ms need a witness; run mainstay dr pair move-witness URLS first".to_owned());
    }
    Ok(new)
}

/// A clause for each rule that differs.
fn differences(old: &PairRules, new: &PairRules) -> Vec<String> {
    let changes = texts(old).into_iter().zip(texts(new)).filter(|(old, new)| old != new);
    changes.map(|((name, old), (_, new))| format!("{name} changes from {old} to {new}")).collect()
}

/// The rules that options can change, as texts.
fn texts(rules: &PairRules) -> [(&'static str, String); 8] {
    let witness = rules
        .witness
        .as_ref()
        .filter(|_witness| !rules.has_left)
        .map_or("none".to_owned(), |it| it.endpoints.join(","));
    [
        ("site", rules.sites.first().map(|site| site.name.clone()).unwrap_or_default()),
        ("witness", witness),
        ("archive_keys", rules.archive_keys().map_or("none".to_owned(), |it| it.join(","))),
        ("failover", rules.failover.unwrap_or_default().as_str().to_owned()),
        ("permit_ttl_ms", rules.permit_ttl_ms.to_string()),
        ("archive_ack", rules.archive_ack.as_str().to_owned()),
        ("archive_days", rules.archive_days.to_string()),
        ("archive_daily_days", rules.archive_daily_days.to_string()),
    ]
}
