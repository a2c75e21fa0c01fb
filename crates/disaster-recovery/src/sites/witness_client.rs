//! The witness behind the native API: keys with JSON below `mainstay/sites/HOME/`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use mainstay_client::{
    CallError, Client, ClientOptions, Credentials, Endpoint, PageRequest, TxnRequest,
};
use mainstay_consensus::Consensus;
use mainstay_kv::{
    Compare, Delete, KeyRange, KeyValue, Operand, Operation, PairSite, Put, Relation, Txn,
};
use mainstay_roles::{PrimaryLease, PrimaryLeaseChange, SiteReport, WitnessState};
use mainstay_world::{Net, wall_clock_ms, whole_ms, with_causes};
use serde::{Serialize, de::DeserializeOwned};

/// The time limit of a call, and the least one of an attempt at one node.
const CALL_MAX: Duration = Duration::from_secs(4);
const ATTEMPT_MAX: Duration = Duration::from_secs(1);

/// Revisions of the witness that stay readable: the reports of about an hour.
const REVISIONS_KEPT: u64 = 10_000;

/// After a compaction has failed, the next one is tried so many revisions later: about a minute.
const RETRY_REVISIONS: u64 = 150;

/// The most URLs of a witness.
pub(crate) const ENDPOINTS_MAX: usize = 16;

/// The most keys that are read of all pairs, each of which has up to four.
const KEYS_MAX: u32 = 3_000;

/// A call without a usable response. It may have taken effect, or may still do so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the witness cannot be used: {0}")]
pub struct WitnessError(pub String);

/// Calls a witness cluster. `home` identifies a pair of sites.
pub(crate) struct WitnessClient {
    endpoints: Vec<String>,
    client: Client,
    consensus: Consensus,
    /// The cluster that was read last, and is known to be independent of this site.
    cluster_id: AtomicU64,
    /// The revision at which a compaction is due.
    compaction_due: AtomicU64,
}

impl WitnessClient {
    /// A client of the witness at `endpoints`, for the node of `consensus`.
    pub(super) fn new(
        net: Arc<dyn Net>,
        endpoints: &[String],
        credentials: Option<Credentials>,
        consensus: Consensus,
    ) -> Self {
        let options = ClientOptions {
            // No session is needed: the next step repeats a failed call, with the state at that
            // time.
            sessions: false,
            timeout: CALL_MAX,
            attempt_timeout: ATTEMPT_MAX,
            // The rules hold only URLs that were parsed before.
            ..ClientOptions::new(endpoints.iter().filter_map(|url| url.parse().ok()).collect())
        };
        let client = Client::new(net, options).with_credentials(credentials);
        let (cluster_id, compaction_due) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { endpoints: endpoints.to_vec(), client, consensus, cluster_id, compaction_due }
    }

    pub(super) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The cluster of the node at `url`, if that responds.
    async fn cluster_at(&self, url: &str) -> Option<u64> {
        let (endpoints, timeout) = (vec![url.parse().ok()?], 2 * ATTEMPT_MAX);
        let options =
            ClientOptions { endpoints, discover: false, timeout, ..self.client.options().clone() };
        Some(self.client.with_options(options).sites_of_voters().await.ok()?.header.cluster_id)
    }

    /// The cluster id of a witness that is not in use yet, if it responds and is independent of both
    /// sites.
    pub(crate) async fn probe(&self) -> Result<u64, WitnessError> {
        let cluster_id = self.read(0).await?.cluster_id;
        self.check_independent_of(&self.consensus.gate().pair().rules.sites).await?;
        let found = join_all(self.endpoints.iter().map(|url| self.cluster_at(url))).await;
        // A node of the witness may be down.
        match self
            .endpoints
            .iter()
            .zip(found)
            .find(|(_url, id)| id.is_some_and(|id| id != cluster_id))
        {
            Some((url, Some(other))) => Err(WitnessError(format!(
                "{url} is a node of cluster {other}, and another URL of cluster {cluster_id}"
            ))),
            _ => Ok(cluster_id),
        }
    }

    /// At how many of the URLs a node responds.
    pub(crate) async fn responding(&self) -> usize {
        join_all(self.endpoints.iter().map(|url| self.cluster_at(url)))
            .await
            .iter()
            .flatten()
            .count()
    }

    /// The sorted URLs, and the number of voters. If there are fewer URLs than voters, the URL that
    /// each voter advertises is added, provided that the witness responds there.
    pub(crate) async fn all_endpoints(&self) -> Result<(Vec<String>, usize), WitnessError> {
        let cluster = self.client.cluster().await.map_err(witness_error)?;
        let voters: Vec<_> = cluster.value.members.iter().filter(|member| member.voter).collect();
        let mut endpoints = self.endpoints.clone();
        if endpoints.len() < voters.len() {
            let advertised =
                voters.iter().filter_map(|voter| voter.client_urls.first()?.parse().ok());
            let checks = advertised.map(|url: Endpoint| url.to_string()).map(async |url| {
                (self.cluster_at(&url).await == Some(cluster.header.cluster_id)).then_some(url)
            });
            let found = join_all(checks).await.into_iter().flatten();
            endpoints.extend(found.take(ENDPOINTS_MAX.saturating_sub(endpoints.len())));
            endpoints.sort();
            endpoints.dedup();
        }
        Ok((endpoints, voters.len()))
    }

    /// Refuses the response of another cluster than the one whose state led to the call.
    fn check_responder(&self, cluster_id: u64) -> Result<(), WitnessError> {
        let is_same = cluster_id == self.cluster_id.load(Relaxed);
        is_same.then_some(()).ok_or_else(|| WitnessError("another cluster responded".to_owned()))
    }

    /// Refuses a witness that would be lost together with this site.
    async fn check(&self) -> Result<(), WitnessError> {
        let (own_id, name) = (self.consensus.status().cluster_id, self.consensus.own_record().site);
        let own = PairSite { cluster_id: own_id, name };
        let first = PairSite { cluster_id: self.consensus.site().chain.home, name: String::new() };
        let cluster_id = self.check_independent_of(&[own, first]).await?;
        self.cluster_id.store(cluster_id, Relaxed);
        self.compaction_due.store(2 * REVISIONS_KEPT, Relaxed);
        Ok(())
    }

    /// The cluster id of the witness, unless it would be lost together with one of these sites.
    async fn check_independent_of(&self, sites: &[PairSite]) -> Result<u64, WitnessError> {
        let witness = self.client.sites_of_voters().await.map_err(witness_error)?;
        let (cluster_id, voters) = (witness.header.cluster_id, witness.value.len());
        if voters == 0 {
            return Err(WitnessError("it has no members yet".to_owned()));
        }
        let dependence = |PairSite { cluster_id: id, name }: &PairSite| {
            let inside =
                witness.value.iter().filter(|site| !name.is_empty() && *site == name).count();
            if *id == cluster_id {
                return Some("it is the cluster of one of the sites".to_owned());
            }
            (2 * inside >= voters)
                .then(|| format!("{inside} of its {voters} voters are in the site {name}"))
        };
        let Some(why) = sites.iter().find_map(dependence) else { return Ok(cluster_id) };
        Err(WitnessError(format!(
            "{why}, and would be lost with it; give --witness a cluster of its own, with one node \
             in each site and one in a third place"
        )))
    }

    /// Keeps the reports from filling the witness, unless it holds keys of others or is compacted by
    /// other means; `None` if that is not due at `revision`.
    pub(super) async fn compact(&self, revision: u64) -> Option<Result<(), WitnessError>> {
        if revision < self.compaction_due.load(Relaxed).max(2 * REVISIONS_KEPT) {
            return None;
        }
        let count = async |prefix: &'static str, revision| {
            let page = PageRequest {
                prefix: prefix.into(),
                count_only: true,
                revision,
                ..PageRequest::default()
            };
            self.client.page(&page).await.map(|page| page.value.count)
        };
        let compaction = async {
            count(PREFIX, Some(revision + 2 - 2 * REVISIONS_KEPT)).await?;
            if count("", None).await? == count(PREFIX, None).await? {
                self.client.compact(revision - REVISIONS_KEPT).await?;
            }
            Ok::<_, CallError>(())
        };
        let failure = compaction.await.err().filter(|error| error.code() != Some("compacted"));
        let pause = if failure.is_some() { RETRY_REVISIONS } else { REVISIONS_KEPT };
        self.compaction_due.store(revision + pause, Relaxed);
        Some(failure.map(witness_error).map_or(Ok(()), Err))
    }

    /// Reads everything of a pair, linearizably.
    pub(crate) async fn read(&self, home: u64) -> Result<WitnessState, WitnessError> {
        let page = PageRequest { prefix: key(home, "").into(), ..PageRequest::default() };
        let page = self.client.page(&page).await.map_err(witness_error)?;
        let cluster_id = page.header.cluster_id;
        if self.check_responder(cluster_id).is_err() {
            self.check().await?;
            self.check_responder(cluster_id)?;
        }
        Ok(WitnessState { cluster_id, ..state_of(home, &page.value.pairs)? })
    }

    /// Reads all pairs, with their `home`.
    pub(super) async fn pairs(&self) -> Result<Vec<(u64, WitnessState)>, WitnessError> {
        let limit = Some(KEYS_MAX);
        let page = PageRequest { prefix: PREFIX.into(), limit, ..PageRequest::default() };
        let page = self.client.page(&page).await.map_err(witness_error)?.value;
        if page.count > u64::from(KEYS_MAX) {
            return Err(WitnessError(format!("it has more than {KEYS_MAX} keys below {PREFIX}")));
        }
        let pairs = page.pairs;
        let home = |pair: &KeyValue| {
            let key = std::str::from_utf8(&pair.key).ok()?;
            key.strip_prefix(PREFIX)?.strip_suffix("/primary")?.parse().ok()
        };
        // What somebody else has written is no pair.
        let states = pairs.iter().filter_map(home);
        Ok(states.filter_map(|home| Some((home, state_of(home, &pairs).ok()?))).collect())
    }

    /// Replaces the primary's report and changes the permit, if the report still has `version`;
    /// returns whether it had.
    pub(super) async fn report_primary(
        &self,
        home: u64,
        version: u64,
        report: SiteReport,
        permit: PrimaryLeaseChange,
    ) -> Result<bool, WitnessError> {
        let mut compares = vec![has_version(home, "primary", version)];
        let mut success = vec![put(home, "primary", &report, 0)];
        match permit {
            PrimaryLeaseChange::Keep => {}
            PrimaryLeaseChange::Take(ttl) | PrimaryLeaseChange::TakeUnlessPaused(ttl) => {
                let (SiteReport { cluster_id, epoch, .. }, ttl_ms) = (report, whole_ms(ttl));
                let lease = self.grant(ttl).await?;
                success.push(put(
                    home,
                    "permit",
                    &PrimaryLease { cluster_id, epoch, lease, ttl_ms },
                    lease,
                ));
                compares.extend(
                    (permit != PrimaryLeaseChange::Take(ttl))
                        .then(|| has_version(home, "pause", 0)),
                );
            }
            PrimaryLeaseChange::Release => success.push(delete(home, "permit")),
        }
        self.txn(compares, success).await
    }

    /// Replaces the standby's report.
    pub(super) async fn report_standby(
        &self,
        home: u64,
        report: SiteReport,
    ) -> Result<(), WitnessError> {
        self.txn(Vec::new(), vec![put(home, "standby", &report, 0)]).await.map(drop)
    }

    /// Pauses automatic failover for `duration`, or ends the pause, if the primary's report still has
    /// `version`; returns whether it had.
    pub(crate) async fn pause(
        &self,
        home: u64,
        version: u64,
        duration: Option<Duration>,
    ) -> Result<bool, WitnessError> {
        let change = match duration {
            Some(duration) => put(
                home,
                "pause",
                &(wall_clock_ms() + whole_ms(duration)),
                self.grant(duration).await?,
            ),
            None => delete(home, "pause"),
        };
        self.txn(vec![has_version(home, "primary", version)], vec![change]).await
    }

    /// Renews the lease of a permit; returns whether it still existed.
    pub(super) async fn renew(&self, lease: u64) -> Result<bool, WitnessError> {
        match self.client.lease_keep_alive(lease).await {
            Ok(renewed) => self.check_responder(renewed.header.cluster_id).map(|()| true),
            Err(error) if error.code() == Some("lease_not_found") => Ok(false),
            Err(error) => Err(witness_error(error)),
        }
    }

    async fn grant(&self, ttl: Duration) -> Result<u64, WitnessError> {
        Ok(self.client.lease_grant(whole_ms(ttl), 0).await.map_err(witness_error)?.value.id)
    }

    async fn txn(
        &self,
        compares: Vec<Compare>,
        success: Vec<Operation>,
    ) -> Result<bool, WitnessError> {
        let txn = TxnRequest::new(Txn { compares, success, failure: Vec::new() });
        let response = self.client.txn(txn).await.map_err(witness_error)?;
        self.check_responder(response.header.cluster_id)?;
        Ok(response.value.outcome.succeeded)
    }
}

const PREFIX: &str = "mainstay/sites/";

fn key(home: u64, name: &str) -> String {
    format!("{PREFIX}{home}/{name}")
}

fn state_of(home: u64, pairs: &[KeyValue]) -> Result<WitnessState, WitnessError> {
    let find = |name| {
        let key = key(home, name);
        pairs.iter().find(|pair| pair.key == key)
    };
    Ok(WitnessState {
        cluster_id: 0,
        permit: find("permit").map(parse).transpose()?,
        primary: find("primary").map(parse).transpose()?,
        version: find("primary").map_or(0, |pair| pair.mod_revision),
        standby: find("standby").map(parse).transpose()?,
        paused_until_ms: find("pause").map(parse).transpose()?,
        is_outdated: false,
    })
}

fn has_version(home: u64, name: &str, version: u64) -> Compare {
    let (range, operand) =
        (KeyRange::key(key(home, name).into()), Operand::ModRevision(version.cast_signed()));
    Compare { range, relation: Relation::Equal, operand }
}

fn put(home: u64, name: &str, value: &impl Serialize, lease: u64) -> Operation {
    let value =
        Some(serde_json::to_vec(value).expect("reports and permits have string keys").into());
    Operation::Put(Put {
        key: key(home, name).into(),
        value,
        lease: Some(lease),
        want_previous: false,
    })
}

fn delete(home: u64, name: &str) -> Operation {
    Operation::Delete(Delete { range: KeyRange::key(key(home, name).into()), want_previous: false })
}

fn parse<T: DeserializeOwned>(pair: &KeyValue) -> Result<T, WitnessError> {
    serde_json::from_slice(&pair.value).map_err(|_error| {
        WitnessError(format!(
            "somebody else has written its key {}; delete it",
            pair.key.escape_ascii()
        ))
    })
}

fn witness_error(error: CallError) -> WitnessError {
    WitnessError(with_causes(&error.failure))
}
