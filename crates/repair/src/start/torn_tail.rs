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
    start::{StartRepair, contacts::Contacts, starting_node::StartingLog},
};

impl StartRepair {
    /// Whether this start has cut an incomplete last batch off the log, either during a repair or
    /// when it `opened` the log. A cut during a repair is reported by the first call only.
    pub fn had_torn_tail(&mut self, opened: &OpenedNode) -> bool {
        std::mem::take(&mut self.has_cut_torn_tail) || opened.had_torn_tail
    }

    /// Briefly asks the peers for the entries that follow the end of the log of `opened`, and
    /// appends them. Call it after a torn write was cut off there, since the node may have
    /// acknowledged it.
    ///
    /// # Errors
    /// The record of the directory or the secret cannot be read.
    pub async fn fetch_torn_tail(&self, opened: &OpenedNode) -> Result<(), StartError> {
        let Some(storage) = &opened.storage else { return Ok(()) };
        if !self.facts().may_fetch() {
            return Ok(());
        }
        let own = self.member_identity().await?;
        let within = Duration::from_millis(self.node.settings.election_timeout_ms_max);
        let asking =
            ask_peers(self.contacts(&own), storage, self.node.storage.batch_bytes_max, within);
        self.while_answering_peers(&own, StartingLog::Opened(storage.clone()), Box::pin(asking))
            .await;
        Ok(())
    }
}

/// Fetches entries that follow the end of this node's log, and appends them to `storage`. They come
/// from the peer whose log continues this one furthest, up to about `batch_bytes`. Waits at most
/// `within` for the peers to describe their logs, and as long again for the entries.
async fn ask_peers(
    mut contacts: Contacts,
    storage: &Storage,
    batch_bytes: usize,
    within: Duration,
) {
    let Some(last) = storage.last() else { return };
    let Some(vote) = storage.vote() else { return };
    if let Some(members) = storage.snapshot().and_then(|info| members_in(&info.meta)) {
        contacts.add_members(&members);
    }
    let replies = contacts.outlines(vote.term, Some(within)).await;
    let continuations = replies.iter().filter_map(|(address, reply)| {
        let outline = reply.outline()?;
        Some((address, continuation(last, vote.term, outline.terms.trace(outline.last?))))
    });
    let furthest = continuations.max_by_key(|(_address, spans)| {
        log_order_key(spans.last().map(|span| LogPosition { index: span.last, term: span.term }))
    });
    let Some((address, spans)) = furthest else { return };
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

/// The part of a peer's log `theirs` that follows this node's `last` entry; empty if that log lacks
/// the entry. Terms above `term`, that of this node's vote, are left out: it cannot have had those.
fn continuation(last: LogPosition, term: u64, theirs: Vec<TermSpan>) -> Vec<TermSpan> {
    let from_last = theirs.into_iter().skip_while(|span| !span.contains(last));
    let after = from_last.map(|span| TermSpan { first: span.first.max(last.index + 1), ..span });
    after.filter(|span| span.first <= span.last && span.term <= term).collect()
}

/// Fetches the entries of `spans` in order from the peer at `address`, up to the first that it
/// lacks or until they exceed `batch_bytes`. They are added to `entries`, so that they survive a
/// timeout.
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
