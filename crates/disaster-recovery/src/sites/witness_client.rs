//! The witness behind the native API: three keys with JSON below `mainstay/sites/HOME/`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use mainstay_client::{
    CallError, Client, ClientOptions, Credentials, PageRequest, PutRequest, TxnRequest,
};
use mainstay_consensus::Consensus;
use mainstay_kv::{Compare, Delete, KeyRange, KeyValue, Operand, Operation, Put, Relation, Txn};
use mainstay_world::{Net, whole_ms, with_causes};
use serde::{Serialize, de::DeserializeOwned};

use super::witness::{
    PrimaryLease, PrimaryLeaseChange, SiteReport, Witness, WitnessError, WitnessFuture,
    WitnessState,
};

/// The time limit of a call, and the least one of an attempt at one node.
const CALL_MAX: Duration = Duration::from_secs(4);
const ATTEMPT_MAX: Duration = Duration::from_secs(1);

/// Revisions of the witness that stay readable: the reports of about an hour.
const REVISIONS_KEPT: u64 = 10_000;

/// The most keys that are read of all pairs, each of which has three.
const KEYS_MAX: u32 = 3_000;

/// Calls a witness cluster.
pub(super) struct WitnessClient {
    endpoints: Vec<String>,
    client: Client,
    consensus: Consensus,
    /// The cluster that was read last, and is known to be independent of this site.
    cluster_id: AtomicU64,
    compacted: AtomicU64,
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
        let (cluster_id, compacted) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { endpoints: endpoints.to_vec(), client, consensus, cluster_id, compacted }
    }

    pub(super) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The cluster that responds.
    pub(super) async fn responder(&self) -> Result<u64, WitnessError> {
        Ok(self.client.sites_of_voters().await.map_err(witness_error)?.header.cluster_id)
    }

    /// Refuses the response of another cluster than the one whose state led to the call.
    fn check_responder(&self, cluster_id: u64) -> Result<(), WitnessError> {
        let is_same = cluster_id == self.cluster_id.load(Relaxed);
        is_same.then_some(()).ok_or_else(|| WitnessError("another cluster responded".to_owned()))
    }

    /// Refuses a witness that would be lost together with a site.
    async fn check(&self) -> Result<(), WitnessError> {
        let witness = self.client.sites_of_voters().await.map_err(witness_error)?;
        let (own, voters) = (self.consensus.own_record().site, witness.value.len());
        let inside = witness.value.iter().filter(|site| !own.is_empty() && **site == own).count();
        let sites = [self.consensus.status().cluster_id, self.consensus.site().chain.home];
        let why = if voters == 0 {
            return Err(WitnessError("it has no members yet".to_owned()));
        } else if sites.contains(&witness.header.cluster_id) {
            "it is the cluster of one of the sites".to_owned()
        } else if 2 * inside >= voters {
            format!("{inside} of its {voters} voters are in the site {own}")
        } else {
            self.cluster_id.store(witness.header.cluster_id, Relaxed);
            self.compacted.store(0, Relaxed);
            return Ok(());
        };
        Err(WitnessError(format!(
            "{why}, and would be lost with it; give --witness a cluster of its own, with one node \
             in each site and one in a third place"
        )))
    }

    /// Keeps the reports from filling the witness, unless it holds keys of others.
    async fn compact(&self, revision: u64) -> Result<(), CallError> {
        if revision < self.compacted.load(Relaxed) + 2 * REVISIONS_KEPT {
            return Ok(());
        }
        self.compacted.store(revision - REVISIONS_KEPT, Relaxed);
        let count = async |prefix: &'static str| {
            let page =
                PageRequest { prefix: prefix.into(), limit: Some(1), ..PageRequest::default() };
            self.client.page(&page).await.map(|page| page.value.count)
        };
        if count("").await? == count(PREFIX).await? {
            self.client.compact(revision - REVISIONS_KEPT).await?;
        }
        Ok(())
    }
}

impl Witness for WitnessClient {
    fn read(&self, home: u64) -> WitnessFuture<'_, WitnessState> {
        Box::pin(async move {
            let page = PageRequest { prefix: key(home, "").into(), ..PageRequest::default() };
            let page = self.client.page(&page).await.map_err(witness_error)?;
            let cluster_id = page.header.cluster_id;
            if self.check_responder(cluster_id).is_err() {
                self.check().await?;
                self.check_responder(cluster_id)?;
            }
            Ok(WitnessState { cluster_id, ..state_of(home, &page.value.pairs)? })
        })
    }

    fn pairs(&self) -> WitnessFuture<'_, Vec<(u64, WitnessState)>> {
        Box::pin(async move {
            let limit = Some(KEYS_MAX);
            let page = PageRequest { prefix: PREFIX.into(), limit, ..PageRequest::default() };
            let page = self.client.page(&page).await.map_err(witness_error)?.value;
            if page.count > u64::from(KEYS_MAX) {
                return Err(WitnessError(format!(
                    "it has more than {KEYS_MAX} keys below {PREFIX}"
                )));
            }
            let pairs = page.pairs;
            let home = |pair: &KeyValue| {
                let key = std::str::from_utf8(&pair.key).ok()?;
                key.strip_prefix(PREFIX)?.strip_suffix("/primary")?.parse().ok()
            };
            // What somebody else has written is no pair.
            let states = pairs.iter().filter_map(home);
            Ok(states.filter_map(|home| Some((home, state_of(home, &pairs).ok()?))).collect())
        })
    }

    fn report_primary(
        &self,
        home: u64,
        version: u64,
        report: SiteReport,
        permit: PrimaryLeaseChange,
    ) -> WitnessFuture<'_, bool> {
        Box::pin(async move {
            let put = |name, value, lease| {
                let key = key(home, name).into();
                Operation::Put(Put {
                    key,
                    value: Some(value),
                    lease: Some(lease),
                    want_previous: false,
                })
            };
            let mut success = vec![put("primary", to_json(&report), 0)];
            match permit {
                PrimaryLeaseChange::Keep => {}
                PrimaryLeaseChange::Take(ttl) => {
                    let (SiteReport { cluster_id, epoch, .. }, ttl_ms) = (&report, whole_ms(ttl));
                    let lease =
                        self.client.lease_grant(ttl_ms, 0).await.map_err(witness_error)?.value.id;
                    let permit =
                        PrimaryLease { cluster_id: *cluster_id, epoch: *epoch, lease, ttl_ms };
                    success.push(put("permit", to_json(&permit), lease));
                }
                PrimaryLeaseChange::Release => {
                    let range = KeyRange::key(key(home, "permit").into());
                    success.push(Operation::Delete(Delete { range, want_previous: false }));
                }
            }
            let unchanged = Compare {
                range: KeyRange::key(key(home, "primary").into()),
                relation: Relation::Equal,
                operand: Operand::ModRevision(version.cast_signed()),
            };
            let txn = Txn { compares: vec![unchanged], success, failure: Vec::new() };
            let response = self.client.txn(TxnRequest::new(txn)).await.map_err(witness_error)?;
            self.check_responder(response.header.cluster_id)?;
            let response = response.value;
            // Errors are ignored: another leader may have compacted, or the user may lack the
            // permission.
            let _optional = self.compact(response.revision).await;
            Ok(response.outcome.succeeded)
        })
    }

    fn report_standby(&self, home: u64, report: SiteReport) -> WitnessFuture<'_, ()> {
        Box::pin(async move {
            let put = PutRequest::new(key(home, "standby"), to_json(&report));
            self.client.put(put).await.map(drop).map_err(witness_error)
        })
    }

    fn renew(&self, lease: u64) -> WitnessFuture<'_, bool> {
        Box::pin(async move {
            match self.client.lease_keep_alive(lease).await {
                Ok(renewed) => self.check_responder(renewed.header.cluster_id).map(|()| true),
                Err(error) if error.code() == Some("lease_not_found") => Ok(false),
                Err(error) => Err(witness_error(error)),
            }
        })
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
    })
}

fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("reports and permits have string keys").into()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PERMIT_TTL_DEFAULT;

    #[test]
    fn what_the_released_version_wrote_is_read_as_a_site_without_proofs() {
        let report = r#"{"cluster_id":7,"site":"a","endpoint":"","epoch":1,"term":2,"revision":3,
            "wall_ms":4,"loss_ms_max":0}"#;
        let report: SiteReport = serde_json::from_str(report).expect("is a report");
        assert_eq!((report.loss_ms_max, report.store, report.yields), (Some(0), None, false));
        let permit = serde_json::from_str(r#"{"cluster_id":7,"epoch":1,"lease":9}"#);
        let permit: PrimaryLease = permit.expect("is a permit");
        assert_eq!(permit.ttl_ms, whole_ms(PERMIT_TTL_DEFAULT));
    }
}
