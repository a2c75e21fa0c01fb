//! Records the writes of a load with their outcomes, and checks that the cluster kept the
//! acknowledged ones.
//!
//! There are two kinds of keys. Most are written only once, so that the effect of a refused or
//! write without a response can be determined exactly. Each client also overwrites one key
//! repeatedly; every acknowledged version of it must be readable at its revision.

use std::{collections::BTreeMap, time::Instant};

use mainstay_checkers::ledger::{LedgerDifferences, StoredKey, WriteLedger, WriteOutcome};
use serde_json::{Value, json};

use crate::{base64, client::Client, from_base64};

/// The number of reads in one transaction: the maximum of the API.
const READS: usize = 128;

/// A write as seen by its client.
#[derive(Debug, Clone)]
pub struct Write {
    /// The number of the logical client, which has one write in progress at a time.
    pub client: usize,
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// Whether the key is written repeatedly.
    pub overwrites: bool,
    /// The time at which it was sent.
    pub started: Instant,
    /// The time at which the client received the response or stopped waiting.
    pub ended: Instant,
    /// The outcome.
    pub outcome: WriteOutcome,
}

/// All writes of a load.
#[derive(Debug)]
pub struct WriteHistory {
    /// The common prefix of all keys.
    pub prefix: String,
    /// The writes; those of a single client are in order.
    pub writes: Vec<Write>,
}

impl WriteHistory {
    /// The acknowledged writes with their revisions.
    fn revisions(&self) -> impl Iterator<Item = (&Write, u64)> {
        self.writes.iter().filter_map(|write| match write.outcome {
            WriteOutcome::Acknowledged { revision } => Some((write, revision)),
            WriteOutcome::Refused | WriteOutcome::Unknown => None,
        })
    }

    /// Compares the history with linearizable reads at the node of `client`: every acknowledged
    /// write has its value and revision, nothing exists that was refused or never requested, and
    /// revisions are unique and increase over time.
    ///
    /// # Panics
    /// If a check fails.
    pub async fn assert_kept_by(&self, client: &Client) {
        self.assert_revisions_grow_with_time();
        self.assert_newest_kept_by(client).await;
        self.assert_old_versions(client).await;
    }

    /// Like [`Self::assert_kept_by`], but for a compacted store: only the newest acknowledged
    /// version of each key is checked, or a later one must exist.
    ///
    /// # Panics
    /// If a check fails.
    pub async fn assert_newest_kept_by(&self, client: &Client) {
        let mut ledger = WriteLedger::default();
        for write in &self.writes {
            ledger.record(write.key.clone().into(), write.value.clone().into(), write.outcome);
        }
        assert_holds(client, &self.prefix, &ledger).await;
    }

    /// Checks that each revision belongs to one write, and that a write sent after the
    /// acknowledgement of another one has the higher revision.
    ///
    /// # Panics
    /// If a check fails; the message contains both writes.
    pub fn assert_revisions_grow_with_time(&self) {
        let mut owners = BTreeMap::new();
        for (write, revision) in self.revisions() {
            if let Some(other) = owners.insert(revision, write) {
                panic!("revision {revision} was given to two writes: {other:?} and {write:?}");
            }
        }
        let mut by_end: Vec<_> = self.revisions().collect();
        let mut by_start = by_end.clone();
        by_end.sort_by_key(|(write, _revision)| write.ended);
        by_start.sort_by_key(|(write, _revision)| write.started);
        let mut ended = by_end.into_iter().peekable();
        let mut highest: Option<(&Write, u64)> = None;
        for (write, revision) in by_start {
            while let Some(earlier) = ended.next_if(|(earlier, _)| earlier.ended < write.started) {
                if highest.is_none_or(|(_, highest)| earlier.1 > highest) {
                    highest = Some(earlier);
                }
            }
            if let Some((earlier, highest)) = highest {
                assert!(highest < revision, "time went back: {earlier:?}, then {write:?}");
            }
        }
    }

    /// Checks every acknowledged version of the overwritten keys by a read at its revision.
    async fn assert_old_versions(&self, client: &Client) {
        let versions: Vec<_> =
            self.revisions().filter(|(write, _revision)| write.overwrites).collect();
        for some in versions.chunks(READS) {
            let read = |(write, revision): &(&Write, u64)| json!({"range": {"key": base64(&write.key), "revision": revision.to_string()}});
            let reads: Vec<Value> = some.iter().map(read).collect();
            let request = client.post("/v1/txn", &json!({ "success": reads }));
            let response = request.until_available().await;
            let document = response.expect_status(200).json();
            for (at, (write, revision)) in some.iter().enumerate() {
                let pair = &document["operations"][at]["range"]["pairs"][0];
                assert!(pair.is_object(), "{write:?} is not there at revision {revision}: {pair}");
                let found = stored_key(pair);
                assert_eq!(
                    (found.value.as_deref(), found.mod_revision),
                    (Some(write.value.as_bytes()), *revision),
                    "{write:?} at {}",
                    client.url()
                );
            }
        }
    }
}

/// Requires that the keys below `prefix` are those of the ledger, each written as often as it says.
///
/// # Panics
/// If they are not.
pub async fn assert_holds(client: &Client, prefix: &str, ledger: &WriteLedger) {
    let differences = ledger.compare(client.pairs(prefix).await.iter().map(stored_key));
    assert_eq!(differences, LedgerDifferences::default(), "at {}", client.url());
}

fn stored_key(pair: &Value) -> StoredKey {
    let text = |name: &str| pair[name].as_str().unwrap_or_else(|| panic!("no {name}: {pair}"));
    let number = |name: &str| text(name).parse().expect("a decimal string");
    StoredKey {
        key: from_base64(text("key")).into(),
        value: Some(from_base64(text("value")).into()),
        mod_revision: number("mod_revision"),
        version: number("version"),
    }
}
