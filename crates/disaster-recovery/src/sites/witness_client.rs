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
    CallError, Client, ClientOptions, Credentials, Endpoint, ErrorCode, Member, PageRequest,
    TxnRequest, WitnessVoter,
};
use mainstay_consensus::{Cluster, Replica};
use mainstay_kv::{
    Compare, Delete, KeyRange, KeyValue, Operand, Operation, PairSite, Put, Relation, Txn,
};
use mainstay_site_roles::{PrimaryLease, PrimaryLeaseChange, SiteReport, WitnessState};
use mainstay_world::{Net, wall_clock_ms, whole_ms, with_causes};
use serde::{Serialize, de::DeserializeOwned};

/// The time limit of a call.
const CALL_MAX: Duration = Duration::from_secs(4);

/// The least time limit of an attempt at one node.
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
    replica: Replica,
    cluster: Cluster,
    /// The cluster that was read last, and is known to be independent of this site.
    cluster_id: AtomicU64,
    /// The revision at which a compaction is due.
    compaction_due: AtomicU64,
}

/// A witness that the pair can use.
pub(crate) struct ProbedWitness {
    pub(crate) cluster_id: u64,
    /// At how many of its URLs no node has responded.
    pub(crate) silent_urls: usize,
}

/// The URLs at which a witness is known, and its size.
pub(crate) struct WitnessVoters {
    /// The URLs, sorted.
    pub(crate) endpoints: Vec<String>,
    /// How many voters it has.
    pub(crate) count: usize,
}

impl WitnessClient {
    /// A client of the witness at `endpoints`.
    pub(super) fn new(
        net: Arc<dyn Net>,
        endpoints: &[String],
        credentials: Option<Credentials>,
        replica: Replica,
        cluster: Cluster,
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
        Self {
            endpoints: endpoints.to_vec(),
            client: Client::new(net, options).with_credentials(credentials).with_batches(false),
            replica,
            cluster,
            // Both are set by the first read, when it is known which cluster responds.
            cluster_id: AtomicU64::new(0),
            compaction_due: AtomicU64::new(0),
        }
    }

    /// The URLs of the witness with which this client was made.
    pub(super) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Asks the one node at `url` for its cluster id; `None` if it does not respond.
    async fn cluster_at(&self, url: &str) -> Option<u64> {
        let options = ClientOptions {
            endpoints: vec![url.parse().ok()?],
            discover: false,
            timeout: 2 * ATTEMPT_MAX,
            ..self.client.options().clone()
        };
        Some(self.client.with_options(options).cluster().await.ok()?.header.cluster_id)
    }

    /// Checks a witness before the pair begins to use it. It must respond, must be independent of
    /// both sites, and all its URLs that respond must lead to the same cluster.
    pub(crate) async fn probe(&self) -> Result<ProbedWitness, WitnessError> {
        // No pair has the id 0; the read only shows that this site may use the witness.
        let cluster_id = self.read(0).await?.cluster_id;
        self.check_independent_of(&self.replica.gate().pair().rules.sites).await?;
        let responses = join_all(self.endpoints.iter().map(|url| self.cluster_at(url))).await;
        let silent_urls = responses.iter().filter(|response| response.is_none()).count();
        for (url, response) in self.endpoints.iter().zip(responses) {
            if let Some(other) = response.filter(|id| *id != cluster_id) {
                return Err(WitnessError(format!(
                    "{url} is a node of cluster {other}, and another URL of cluster {cluster_id}"
                )));
            }
        }
        Ok(ProbedWitness { cluster_id, silent_urls })
    }

    /// Returns the number of the witness's voters, and its URLs. These are the URLs that this
    /// client has. If there are fewer of them than voters, the URLs that the voters advertise are
    /// added, provided that the same cluster responds there.
    pub(crate) async fn voters(&self) -> Result<WitnessVoters, WitnessError> {
        let cluster = self.client.cluster().await.map_err(witness_error)?;
        let voters: Vec<_> = cluster.value.members.iter().filter(|member| member.voter).collect();
        let mut endpoints = self.endpoints.clone();
        if endpoints.len() < voters.len() {
            let advertised =
                voters.iter().filter_map(|voter| voter.client_urls.first()?.parse().ok());
            let further = advertised
                .map(|url: Endpoint| url.to_string())
                .filter(|url| !self.endpoints.contains(url));
            let checks = further.map(async |url| {
                let is_same_cluster =
                    self.cluster_at(&url).await == Some(cluster.header.cluster_id);
                is_same_cluster.then_some(url)
            });
            let reachable = join_all(checks).await.into_iter().flatten();
            endpoints.extend(reachable.take(ENDPOINTS_MAX.saturating_sub(endpoints.len())));
            endpoints.sort();
            endpoints.dedup();
        }
        Ok(WitnessVoters { endpoints, count: voters.len() })
    }

    /// The voters by name, and which of them the responding node hears. That needs no quorum.
    pub(super) async fn voter_states(&self) -> Result<Vec<WitnessVoter>, WitnessError> {
        let members = self.client.cluster().await.map_err(witness_error)?.value.members;
        let voters = members.into_iter().filter(|member| member.voter).take(ENDPOINTS_MAX);
        let mut voters: Vec<_> = voters
            .map(|Member { name, site, healthy, .. }| WitnessVoter { name, site, healthy })
            .collect();
        voters.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(voters)
    }

    /// Fails if a response has come from another cluster than the one that this client read last. The
    /// call was decided on that cluster's state, and means nothing at any other.
    fn check_responder(&self, cluster_id: u64) -> Result<(), WitnessError> {
        let is_same = cluster_id == self.cluster_id.load(Relaxed);
        is_same.ok_or_else(|| WitnessError("another cluster responded".to_owned()))
    }

    /// Accepts the cluster that now responds at this client's URLs as the witness, the third
    /// cluster that arbitrates failover between two sites. Fails if it is not independent: if it is
    /// this site's own cluster or that of the pair's first primary, or has at least half of its
    /// voters in this site.
    async fn accept_responder(&self) -> Result<(), WitnessError> {
        let own = PairSite {
            cluster_id: self.cluster.status().cluster_id,
            name: self.cluster.own_record().site,
        };
        // `home`, the id of the pair of sites, is the cluster id of its first primary. With an
        // empty name, only that id is compared.
        let first_primary =
            PairSite { cluster_id: self.replica.site().chain.home, name: String::new() };
        let cluster_id = self.check_independent_of(&[own, first_primary]).await?;
        self.cluster_id.store(cluster_id, Relaxed);
        // The first compaction is due when the witness has twice as many revisions as are kept.
        self.compaction_due.store(2 * REVISIONS_KEPT, Relaxed);
        Ok(())
    }

    /// Returns the cluster id of the witness, unless it would be lost together with one of these `sites`:
    /// because it is that site's own cluster, or has at least half of its voters there.
    async fn check_independent_of(&self, sites: &[PairSite]) -> Result<u64, WitnessError> {
        let response = self.client.cluster().await.map_err(witness_error)?;
        let witness_id = response.header.cluster_id;
        let members = response.value.members.into_iter();
        let voter_sites: Vec<_> = members.filter(|it| it.voter).map(|it| it.site).collect();
        let voters = voter_sites.len();
        if voters == 0 {
            return Err(WitnessError("it has no members yet".to_owned()));
        }
        for PairSite { cluster_id, name } in sites {
            let inside =
                voter_sites.iter().filter(|site| !name.is_empty() && *site == name).count();
            let why = if *cluster_id == witness_id {
                "it is the cluster of one of the sites".to_owned()
            } else if 2 * inside >= voters {
                format!("{inside} of its {voters} voters are in the site {name}")
            } else {
                continue;
            };
            return Err(WitnessError(format!(
                "{why}, and would be lost with it; give --witness a cluster of its own, with one node \
                 in each site and one in a third place"
            )));
        }
        Ok(witness_id)
    }

    /// Whether the witness, which has reached `revision`, has enough history to be compacted again.
    pub(super) fn is_compaction_due(&self, revision: u64) -> bool {
        revision >= self.compaction_due.load(Relaxed).max(2 * REVISIONS_KEPT)
    }

    /// Compacts the history of the witness, which has reached `revision`, so that the sites' reports do
    /// not fill it, and schedules the next compaction. A witness that is compacted by other means, or
    /// that holds keys of other applications, is left alone.
    pub(super) async fn compact(&self, revision: u64) -> Result<(), WitnessError> {
        let count_keys = async |prefix: &'static str, revision| {
            let page = PageRequest {
                prefix: prefix.into(),
                count_only: true,
                revision,
                ..PageRequest::default()
            };
            self.client.page(&page).await.map(|page| page.value.count)
        };
        let compaction = async {
            // This reads an old revision that this client has not compacted away. (Adding 2 keeps
            // it above 1, the revision of an empty store.) If that fails as "compacted", somebody
            // else compacts the witness. That ends this block, and is not treated as a failure.
            count_keys(PREFIX, Some(revision + 2 - 2 * REVISIONS_KEPT)).await?;
            // Equal counts mean that all keys are under `PREFIX`, and so belong to the sites.
            if count_keys("", None).await? == count_keys(PREFIX, None).await? {
                self.client.compact(revision - REVISIONS_KEPT).await?;
            }
            Ok::<_, CallError>(())
        };
        let failure = compaction.await.err().filter(|error| !error.has_code(ErrorCode::Compacted));
        let revisions_until_next = if failure.is_some() { RETRY_REVISIONS } else { REVISIONS_KEPT };
        self.compaction_due.store(revision + revisions_until_next, Relaxed);
        failure.map_or(Ok(()), |error| Err(witness_error(error)))
    }

    /// Reads all that the witness holds for the pair of sites `home`, linearizably. A cluster that
    /// responds for the first time is checked for its independence of this site.
    pub(crate) async fn read(&self, home: u64) -> Result<WitnessState, WitnessError> {
        let page = PageRequest { prefix: key(home, "").into(), ..PageRequest::default() };
        let page = self.client.page(&page).await.map_err(witness_error)?;
        let cluster_id = page.header.cluster_id;
        let is_new_cluster = self.check_responder(cluster_id).is_err();
        if is_new_cluster {
            self.accept_responder().await?;
            // The cluster that was just accepted must be the one that has sent `page`.
            self.check_responder(cluster_id)?;
        }
        Ok(WitnessState { cluster_id, ..state_of(home, &page.value.pairs)? })
    }

    /// Reads the state of every pair of sites that uses this witness, each with the id of the pair.
    pub(super) async fn pairs(&self) -> Result<Vec<(u64, WitnessState)>, WitnessError> {
        let limit = Some(KEYS_MAX);
        let page = PageRequest { prefix: PREFIX.into(), limit, ..PageRequest::default() };
        let page = self.client.page(&page).await.map_err(witness_error)?.value;
        if page.count > u64::from(KEYS_MAX) {
            return Err(WitnessError(format!("it has more than {KEYS_MAX} keys below {PREFIX}")));
        }
        let entries = page.pairs;
        // A pair is found by the key of its primary's report.
        let homes = entries.iter().filter_map(|entry| {
            let key = std::str::from_utf8(&entry.key).ok()?;
            key.strip_circumfix(PREFIX, "/primary")?.parse().ok()
        });
        // Keys that cannot be parsed were written by somebody else, and are no pair.
        Ok(homes.filter_map(|home| Some((home, state_of(home, &entries).ok()?))).collect())
    }

    /// Writes the primary's status `report` to the witness cluster, and in the same transaction
    /// keeps, takes or releases the permit, the leased key that the primary holds there. `home` is
    /// the id of the pair of sites, and `version` the mod revision at which the caller has read the
    /// report.
    ///
    /// Returns false, and changes no key, if the report has been modified since, or if `permit` is
    /// `TakeUnlessPaused` and an operator has paused automatic failover.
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
                let SiteReport { cluster_id, epoch, .. } = report;
                let lease = self.grant(ttl).await?;
                let held = PrimaryLease { cluster_id, epoch, lease, ttl_ms: whole_ms(ttl) };
                success.push(put(home, "permit", &held, lease));
                if matches!(permit, PrimaryLeaseChange::TakeUnlessPaused(_)) {
                    // Version 0 requires that the key does not exist.
                    compares.push(has_version(home, "pause", 0));
                }
            }
            PrimaryLeaseChange::Release => success.push(delete(home, "permit")),
        }
        self.txn(compares, success).await
    }

    /// Replaces the standby's report of the pair `home` at the witness, unconditionally.
    pub(super) async fn report_standby(
        &self,
        home: u64,
        report: SiteReport,
    ) -> Result<(), WitnessError> {
        self.txn(Vec::new(), vec![put(home, "standby", &report, 0)]).await.map(drop)
    }

    /// Pauses automatic failover of the pair `home` for `duration`, by a key whose lease ends then, or with
    /// `None` ends the pause. Returns false, and changes nothing, if the primary's report at the witness
    /// no longer has `version`.
    pub(crate) async fn pause(
        &self,
        home: u64,
        version: u64,
        duration: Option<Duration>,
    ) -> Result<bool, WitnessError> {
        let change = match duration {
            Some(duration) => {
                let until_ms = wall_clock_ms() + whole_ms(duration);
                put(home, "pause", &until_ms, self.grant(duration).await?)
            }
            None => delete(home, "pause"),
        };
        self.txn(vec![has_version(home, "primary", version)], vec![change]).await
    }

    /// Sends a keep-alive for the `lease` of the permit, the key that the primary holds at the
    /// witness cluster. Returns false if the lease no longer exists.
    pub(super) async fn renew(&self, lease: u64) -> Result<bool, WitnessError> {
        match self.client.lease_keep_alive(lease).await {
            Ok(renewed) => self.check_responder(renewed.header.cluster_id).map(|()| true),
            Err(error) if error.has_code(ErrorCode::LeaseNotFound) => Ok(false),
            Err(error) => Err(witness_error(error)),
        }
    }

    /// Creates a lease at the witness, and returns its id.
    async fn grant(&self, ttl: Duration) -> Result<u64, WitnessError> {
        Ok(self.client.lease_grant(whole_ms(ttl), 0).await.map_err(witness_error)?.value.id)
    }

    /// Runs the operations `success` at the witness if all `compares` hold; returns whether they did.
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

/// The key `name` of the pair of sites `home` at the witness.
fn key(home: u64, name: &str) -> String {
    format!("{PREFIX}{home}/{name}")
}

/// Parses the state of the pair of sites `home` from the witness's keys and values. The caller fills in
/// `cluster_id` and `is_outdated`, which are not stored there.
fn state_of(home: u64, entries: &[KeyValue]) -> Result<WitnessState, WitnessError> {
    let find = |name| {
        let key = key(home, name);
        entries.iter().find(|entry| entry.key == key)
    };
    Ok(WitnessState {
        cluster_id: 0,
        permit: find("permit").map(parse).transpose()?,
        primary: find("primary").map(parse).transpose()?,
        version: find("primary").map_or(0, |entry| entry.mod_revision),
        standby: find("standby").map(parse).transpose()?,
        paused_until_ms: find("pause").map(parse).transpose()?,
        is_outdated: false,
    })
}

/// The condition that the key `name` of the pair `home` was last changed at the revision `version`, or
/// with 0, that it does not exist.
fn has_version(home: u64, name: &str, version: u64) -> Compare {
    Compare {
        range: KeyRange::key(key(home, name).into()),
        relation: Relation::Equal,
        operand: Operand::ModRevision(version.cast_signed()),
    }
}

/// The operation that stores `value` as JSON under the key `name` of the pair of sites `home`. The
/// key is attached to `lease`; 0 means no lease.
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

/// The operation that deletes the key `name` of the pair `home`.
fn delete(home: u64, name: &str) -> Operation {
    Operation::Delete(Delete { range: KeyRange::key(key(home, name).into()), want_previous: false })
}

/// Parses the JSON value of a key at the witness. Fails if a site cannot have written it.
fn parse<T: DeserializeOwned>(entry: &KeyValue) -> Result<T, WitnessError> {
    serde_json::from_slice(&entry.value).map_err(|_error| {
        WitnessError(format!(
            "somebody else has written its key {}; delete it",
            entry.key.escape_ascii()
        ))
    })
}

/// Turns a failed call to the witness into an error whose message includes the causes.
fn witness_error(error: CallError) -> WitnessError {
    WitnessError(with_causes(&error.failure))
}
