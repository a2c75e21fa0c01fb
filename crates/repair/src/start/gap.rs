//! Says what is lost when an entry has no sound copy.

use std::{collections::BTreeMap, fmt, io};

use bytes::Bytes;
use mainstay_kv::{Envelope, Store};
use mainstay_peer::entry::is_envelope;
use mainstay_replica::{
    values::{load::apply_loading, snapshots::restore_store},
    versions::Versions,
};
use mainstay_storage::{DamagedDirectory, LogEntry, TermSpan};

/// The most places of damage that a message lists.
const LISTED_MAX: usize = 8;

/// The first entries of a log of which no copy was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) first: u64,
    /// `None` if it is not known where the log ended.
    pub(super) last: Option<u64>,
    /// The index at which the log ends, as far as is known.
    pub(super) log_end: u64,
    /// The entries before `first`, and perhaps more.
    pub(super) before: Vec<TermSpan>,
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first;
        match self.last {
            Some(last) if last == first => write!(formatter, "the log entry {first}"),
            Some(last) => write!(formatter, "the log entries {first} to {last}"),
            None => write!(formatter, "the end of the log, from index {first} on"),
        }
    }
}

/// The damage of a directory, as a clause.
pub(super) fn describe_damage(directory: &DamagedDirectory) -> String {
    let damage = directory.damage();
    let mut parts: Vec<_> = damage.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    if damage.len() > LISTED_MAX {
        parts.push(format!("{} more places are damaged", damage.len() - LISTED_MAX));
    }
    let covered = directory.covered().map(|covered| covered.index);
    if let Some(purged) = directory.purged().filter(|purged| Some(*purged) > covered) {
        parts.push(format!("no sound snapshot covers the log up to index {purged}"));
    }
    if parts.is_empty() {
        parts.push("a part of the log is missing".to_owned());
    }
    parts.join("; ")
}

/// The revisions that `gap` affects, as sentences. It applies all entries before it.
pub(super) async fn affected_revisions(
    directory: &DamagedDirectory,
    fetched: &BTreeMap<(u64, u64), Bytes>,
    gap: &Gap,
    versions: Versions,
) -> String {
    let intact = match revision_before(directory, fetched, gap, versions).await {
        Ok(revision) => revision,
        Err(error) => return format!("The revisions before it cannot be counted: {error}"),
    };
    let first = intact + 1;
    let extent = match gap.last {
        Some(last) => format!(
            "what is lost wrote those up to about {}, at one for each entry, and the {} later \
             entries cannot be applied without it",
            first.saturating_add(last - gap.first),
            gap.log_end.saturating_sub(last),
        ),
        None => "how many were written is not known".to_owned(),
    };
    format!("Revisions up to {intact} are intact, and those from {first} on are affected: {extent}")
}

async fn revision_before(
    directory: &DamagedDirectory,
    fetched: &BTreeMap<(u64, u64), Bytes>,
    gap: &Gap,
    versions: Versions,
) -> io::Result<u64> {
    let mut store = match directory.snapshot_reader().await.map_err(io::Error::other)? {
        Some(reader) => restore_store(reader, versions, None).await?,
        None => Store::new(),
    };
    let mut index = directory.covered().map_or(0, |covered| covered.index + 1);
    while index < gap.first {
        let missing = move || io::Error::other(format!("entry {index} is missing, too"));
        let span = gap.before.iter().find(|span| (span.first..=span.last).contains(&index));
        let TermSpan { term, last, .. } = *span.ok_or_else(missing)?;
        let wanted = TermSpan { term, first: index, last: last.min(gap.first - 1) };
        let entries = match fetched.get(&(term, index)) {
            Some(payload) => vec![LogEntry { index, term, payload: payload.clone() }],
            None => directory.read(wanted).await?,
        };
        entries.first().filter(|entry| entry.index == index).ok_or_else(missing)?;
        index += entries.len() as u64;
        for entry in entries.iter().filter(|entry| is_envelope(entry)) {
            let envelope = Envelope::from_bytes(&entry.payload).map_err(io::Error::other)?;
            apply_loading(&mut store, envelope, term).await.map_err(io::Error::other)?;
        }
    }
    Ok(store.revision())
}
