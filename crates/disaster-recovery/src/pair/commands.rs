//! The changes of the rules that operators request at the primary.

use std::{sync::Arc, time::Duration};

use mainstay_client::Endpoint;
use mainstay_consensus::ProposeError;
use mainstay_kv::{Command, PAIR_FORMAT, Pair, PairRules, Proposal};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::pair::{
    CHANGE_TIMEOUT, PairHandle,
    decision::{PairFacts, dissolve, next_rules},
};

/// How long a request waits for the leader's part of a change.
const COMPLETION_MAX: Duration = Duration::from_secs(10);

/// The most URLs of a witness.
const ENDPOINTS_MAX: usize = 16;

/// A change of the rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PairChange {
    /// The options on which all voters of the primary agree become the rules.
    ApplyOptions,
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
    /// The change was stored, or may have been.
    #[error("the change has not ended yet and goes on by itself; see mainstay dr pair")]
    Unfinished,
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
            let current = self.consensus.read_index(Instant::now() + CHANGE_TIMEOUT).await;
            current.map_err(|_no_leader| refused("this site has no leader with a quorum"))?;
            if self.consensus.primary_epoch().is_err() {
                return Err(refused(
                    "the rules are changed at the primary, and this site is not it",
                ));
            }
            let is_old_format = self.consensus.settings().format < PAIR_FORMAT;
            let stored = match self.consensus.gate().stored_pair() {
                Some(stored) => stored,
                None if is_old_format && change == (PairChange::Leave { force: true }) => {
                    return self.leave_old_standby(dry_run).await;
                }
                None if is_old_format => {
                    return Err(refused(
                        "no rules are stored before all nodes of both sites are upgraded; finish \
                         that, or give the standby up with mainstay dr pair leave --force",
                    ));
                }
                None => {
                    return Err(refused(
                        "no rules are stored: most voters have no archive, it has not been reached yet, or this cluster is fenced",
                    ));
                }
            };
            match change {
                PairChange::ApplyOptions => self.apply_options(&stored, dry_run).await,
                PairChange::MoveWitness(urls) => self.move_witness(&stored, &urls, dry_run).await,
                PairChange::Leave { force } => self.leave(&stored, force, dry_run).await,
            }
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
        let rules = next_rules(Some(&stored.rules), &facts).unwrap_or_else(|| stored.rules.clone());
        let changes =
            texts(&stored.rules).into_iter().zip(texts(&rules)).filter(|(old, new)| old != new);
        let steps: Vec<String> = changes
            .map(|((name, old), (_, new))| format!("{name} changes from {old} to {new}"))
            .collect();
        if steps.is_empty() {
            return Err(refused("the voters agree on no option that differs from the rules"));
        }
        if !dry_run {
            self.store(stored, rules).await?;
        }
        Ok(steps)
    }

    async fn move_witness(
        &self,
        stored: &Pair,
        urls: &[String],
        dry_run: bool,
    ) -> Result<Vec<String>, PairChangeError> {
        if !(1..=ENDPOINTS_MAX).contains(&urls.len()) {
            return Err(refused(format!("a witness has 1 to {ENDPOINTS_MAX} URLs")));
        }
        let parse = |url: &String| url.parse::<Endpoint>().map(|endpoint| endpoint.to_string());
        let endpoints: Result<Vec<String>, _> = urls.iter().map(parse).collect();
        let mut endpoints = endpoints.map_err(|error| refused(error.to_string()))?;
        endpoints.sort();
        endpoints.dedup();
        let urls = endpoints.join(",");
        let witness =
            self.probe_witness(endpoints).await.map_err(|why| refused(why.to_string()))?;
        if !dry_run {
            let rules =
                PairRules { witness: Some(witness), has_left: false, ..stored.rules.clone() };
            self.store(stored, rules).await?;
            self.is_archived().await.then_some(()).ok_or(PairChangeError::Unfinished)?;
        }
        Ok(vec![
            format!("the primary stores the witness {urls}; its writes wait for the archive until it has the permit there"),
            "the standby learns of it from the archive, and ignores the earlier witness from then on".to_owned(),
            "the earlier witness can then be stopped; change the option witness at the next restart".to_owned(),
        ])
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
                "the archive cannot be used, so the standby would not learn of it and could take \
                 over; stop the standby for good, and run mainstay dr pair leave --force",
            ));
        }
        let mut rules = PairRules { has_left: true, ..stored.rules.clone() };
        let first = if force {
            dissolve(&mut rules);
            "the standby is not told first: if it still runs, it may take over beside this site"
        } else {
            "the standby learns from the archive that it must not take over"
        };
        if !dry_run {
            self.store(stored, rules).await?;
            self.wait_for_rules(|rules| !rules.is_paired()).await?;
        }
        let steps = [
            first,
            "this cluster goes on alone, with the archive that its options name",
            "standby and witness can then be stopped; remove witness, failover and permit_ttl_ms from the options",
        ];
        Ok(steps.map(str::to_owned).into())
    }

    /// Raises the format, which a standby of an earlier release holds up, and leaves the pair.
    async fn leave_old_standby(&self, dry_run: bool) -> Result<Vec<String>, PairChangeError> {
        let format = self.consensus.format_of_members();
        if format < PAIR_FORMAT {
            return Err(refused("not all members of this cluster respond and are upgraded"));
        }
        let mut steps = vec![format!(
            "format {format} comes into force, which an earlier release cannot follow"
        )];
        if dry_run {
            steps.push(
                "this cluster goes on without witness and standby; stop the standby first"
                    .to_owned(),
            );
            return Ok(steps);
        }
        let raise = Proposal::by_system(Command::RaiseFormat { format });
        self.consensus
            .propose(&raise, Instant::now() + CHANGE_TIMEOUT)
            .await
            .map_err(change_error)?;
        let stored = self.wait_for_rules(|_rules| true).await?;
        if stored.rules.is_paired() {
            steps.extend(self.leave(&stored, true, false).await?);
        }
        Ok(steps)
    }

    async fn store(&self, stored: &Pair, rules: PairRules) -> Result<(), PairChangeError> {
        let is_stored = self.replace(Some(stored), Some(rules)).await.map_err(change_error)?;
        is_stored
            .then_some(())
            .ok_or_else(|| refused("the rules have changed meanwhile, so repeat this"))
    }

    async fn wait_for_rules(
        &self,
        holds: impl Fn(&PairRules) -> bool + Sync,
    ) -> Result<Arc<Pair>, PairChangeError> {
        let mut changes = self.consensus.gate().rule_changes();
        let found = changes.wait_for(|now| now.pair.version > 0 && holds(&now.pair.rules));
        match world::timeout(COMPLETION_MAX, found).await {
            Ok(Ok(now)) => Ok(Arc::clone(&now.pair)),
            Ok(Err(_)) | Err(_) => Err(PairChangeError::Unfinished),
        }
    }
}

fn change_error(error: ProposeError) -> PairChangeError {
    match error {
        ProposeError::RequestRejection(rejection) => refused(rejection.to_string()),
        ProposeError::OutcomeUnknown { .. } => PairChangeError::Unfinished,
    }
}

/// The rules that options can change, as texts.
fn texts(rules: &PairRules) -> [(&'static str, String); 8] {
    let witness = rules.witness.as_ref().map_or("none".to_owned(), |it| it.endpoints.join(","));
    [
        ("site", rules.sites.first().map(|site| site.name.clone()).unwrap_or_default()),
        ("witness", witness),
        (
            "archive_keys",
            rules.agreed.archive_keys.as_ref().map_or("none".to_owned(), |it| it.join(",")),
        ),
        ("failover", rules.failover.unwrap_or_default().as_str().to_owned()),
        ("permit_ttl_ms", rules.permit_ttl_ms.to_string()),
        ("archive_ack", rules.archive_ack.as_str().to_owned()),
        ("archive_days", rules.archive_days.to_string()),
        ("archive_daily_days", rules.archive_daily_days.to_string()),
    ]
}
