//! Asks the peers for the entries that a torn write may have held.
//!
//! Damage to the last batch before a crash looks like a torn write, and the node may have
//! acknowledged that batch. It cannot wait for a proof: after a loss of power on all nodes, one may
//! never return. So it asks once, briefly, and appends what a more complete log has there, which is
//! as safe as receiving it late from its leader.

use std::time::Duration;

use mainstay_consensus::{OpenedNode, StartError};
use mainstay_peer::log_id::log_order_key;
use mainstay_storage::{LogEntry, LogPosition, Storage, TermSpan};
use mainstay_world as world;
use tokio::sync::oneshot;
use tracing::info;

use crate::{
    copies::members_in,
    start::{
        StartRepair,
        contacts::{Contacts, Reply},
        starting_node::StartingLog,
    },
};

impl StartRepair {
    /// Whether this start has cut an incomplete last batch off the log. It says so only once.
    pub fn had_torn_tail(&mut self, opened: &OpenedNode) -> bool {
        std::mem::take(&mut self.has_cut_torn_tail) || opened.had_torn_tail
    }

    /// Asks the peers for the end of the log of `opened`, if a torn write was cut there.
    ///
    /// # Errors
    /// The record of the directory or the secret cannot be read.
    pub async fn fetch_torn_tail(&self, opened: &OpenedNode) -> Result<(), StartError> {
        let Some(storage) = opened.storage.as_ref().filter(|_storage| self.facts().may_fetch())
        else {
            return Ok(());
        };
        let own = self.member_identity().await?;
        let within = Duration::from_millis(self.node.settings.election_timeout_ms_max);
        let asking =
            ask_peers(self.contacts(&own), storage, self.node.storage.batch_bytes_max, within);
        self.while_answering_peers(&own, StartingLog::Opened(storage.clone()), Box::pin(asking))
            .await;
        Ok(())
    }
}

/// Appends up to one batch of `batch_bytes`; waits at most `within` for each of the two steps.
async fn ask_peers(
    mut contacts: Contacts,
    storage: &Storage,
    batch_bytes: usize,
    within: Duration,
) {
    let (Some(last), Some(vote)) = (storage.last(), storage.vote()) else { return };
    if let Some(members) = storage.snapshot().and_then(|info| members_in(&info.meta)) {
        contacts.add_members(&members);
    }
    let replies = contacts.outlines(vote.term, Some(within)).await;
    let continuations = replies.iter().filter_map(|(address, reply)| {
        let Reply::Outline(outline) = reply else { return None };
        let spans = continuation(last, vote.term, outline.terms.trace(outline.last?));
        let end = spans.last().map(|span| LogPosition { index: span.last, term: span.term });
        Some((log_order_key(end), address, spans))
    });
    let best = continuations.max_by_key(|(end, ..)| *end);
    let Some((_end, address, spans)) = best else { return };
    let mut entries = Vec::new();
    let fetching = fetch(&contacts, address, &spans, batch_bytes, &mut entries);
    let _as_far_as_it_got = world::timeout(within, fetching).await;
    if entries.is_empty() {
        return;
    }
    info!(entries = entries.len(), peer = %address, "a peer had entries behind the torn write");
    let (sender, synced) = oneshot::channel();
    storage.append(entries, Box::new(move |outcome| drop(sender.send(outcome))));
    // A failure of the storage is reported when Raft starts.
    let _ = synced.await;
}

/// The entries of `theirs` that follow `last`, as far as a node in `term` can have had them.
fn continuation(last: LogPosition, term: u64, theirs: Vec<TermSpan>) -> Vec<TermSpan> {
    let from_last = theirs.into_iter().skip_while(|span| !span.contains(last));
    let after = from_last.map(|span| TermSpan { first: span.first.max(last.index + 1), ..span });
    after.filter(|span| span.first <= span.last && span.term <= term).collect()
}

async fn fetch(
    contacts: &Contacts,
    address: &str,
    spans: &[TermSpan],
    batch_bytes: usize,
    entries: &mut Vec<LogEntry>,
) {
    let mut bytes = 0;
    for mut wanted in spans.iter().copied() {
        while wanted.first <= wanted.last {
            let more = contacts.entries(address, wanted).await.unwrap_or_default();
            if more.first().is_none_or(|first| first.index != wanted.first) {
                return;
            }
            wanted.first += more.len() as u64;
            bytes += more.iter().map(|entry| entry.payload.len()).sum::<usize>();
            entries.extend(more);
            if bytes > batch_bytes {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_with_the_last_entry_continues_it_and_only_up_to_the_term_of_the_vote() {
        let span = |term, first, last| TermSpan { term, first, last };
        let theirs = || vec![span(1, 0, 5), span(2, 6, 7), span(4, 8, 9)];
        let after = |index, term| continuation(LogPosition { index, term }, 3, theirs());
        assert_eq!(after(3, 1), [span(1, 4, 5), span(2, 6, 7)]);
        assert_eq!(after(5, 1), [span(2, 6, 7)]);
        assert_eq!(after(6, 1), []);
    }
}
