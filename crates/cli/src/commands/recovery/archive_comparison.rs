//! Compares the state that `recover` or `restore` is about to use with the cluster's archive, and says
//! what the archive has more, and which stored rules the new cluster keeps.

use mainstay_client::diagnosis::text::count;
use mainstay_disaster_recovery::{ArchiveFindings, HistoryEnd, OriginalArchive};
use mainstay_world::with_causes;
use serde_json::{Value, json};

use crate::{
    commands::recovery::original_node::OriginalNode,
    output::format::{legible_line, show_write_time},
};

/// What is known of the archive.
#[derive(Debug)]
pub(crate) enum ArchiveComparison {
    /// Neither the state nor an option names an archive.
    NoArchive,
    /// There is one, which could not be read.
    NotRead { location: String, why: String },
    /// It was read. `options` make `mainstay restore` read it, too.
    Read { options: String, findings: Box<ArchiveFindings> },
}

/// The state that the new cluster is made of.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChosenState {
    pub(crate) revision: u64,
    /// The time of its last write, in milliseconds since 1970.
    pub(crate) wall_ms: u64,
}

impl ArchiveComparison {
    /// Reads the archive that the options name, or else the `original` one if that is a directory. Of an
    /// object store only the bucket is stored, and requests must not go to the wrong service.
    pub(crate) async fn read(
        node: &OriginalNode,
        original: Option<&OriginalArchive>,
        cluster_id: u64,
    ) -> Self {
        let url = match (&node.archive, original) {
            (Some(url), _) => url,
            (None, Some(original)) if original.location.starts_with("file://") => {
                &original.location
            }
            (None, Some(original)) => {
                let why = "give its whole URL with --archive, or use --config".to_owned();
                return Self::NotRead { location: original.location.clone(), why };
            }
            (None, None) => return Self::NoArchive,
        };
        let home = original.map_or(cluster_id, |original| original.home);
        match ArchiveFindings::at_url(url, home, &node.keys).await {
            Ok(findings) => Self::of(findings, url, node),
            Err(error) => Self::NotRead { location: url.clone(), why: with_causes(&error) },
        }
    }

    /// The `findings` of the archive at `url`.
    pub(crate) fn of(findings: ArchiveFindings, url: &str, node: &OriginalNode) -> Self {
        Self::Read { options: node.options_to_restore(url), findings: Box::new(findings) }
    }

    pub(crate) fn findings(&self) -> Option<&ArchiveFindings> {
        if let Self::Read { findings, .. } = self { Some(findings) } else { None }
    }

    /// The end of the cluster's own history, if the archive has writes after `state`.
    pub(crate) fn newer_than(&self, state: ChosenState) -> Option<HistoryEnd> {
        self.findings()?.own.filter(|end| end.revision > state.revision)
    }

    /// Whether the archive has more of this cluster than `state`, as lines of text.
    pub(crate) fn own_history(&self, state: ChosenState) -> Vec<String> {
        let (options, findings) = match self {
            Self::NoArchive => {
                return vec![
                    "This state names no archive. If the cluster had one, that may have later writes;"
                        .to_owned(),
                    "to compare with it, add --archive URL.".to_owned(),
                ];
            }
            Self::NotRead { location, why } => {
                let text =
                    format!("The archive at {location} may have later writes, but was not read:");
                return vec![text, legible_line(&format!("  {why}"))];
            }
            Self::Read { options, findings } => (options, findings),
        };
        let location = &findings.location;
        let mut lines = match (self.newer_than(state), findings.own, &findings.unreadable) {
            (Some(end), _, _) => vec![
                format!(
                    "The archive has more: it goes on to revision {}, written {}.",
                    end.revision,
                    show_write_time(end.wall_ms)
                ),
                "To keep those writes, restore the cluster from the archive instead:".to_owned(),
                restore_command(options, end),
            ],
            (None, _, Some(_why)) => Vec::new(),
            (None, Some(end), None) => vec![format!(
                "The archive at {location} has nothing newer: it ends at revision {}.",
                end.revision
            )],
            (None, None, None) => {
                vec![
                    format!("The archive at {location} has nothing of this cluster."),
                    "If you expected a backup there, check its mount or URL before you go on."
                        .to_owned(),
                ]
            }
        };
        if let Some(why) = &findings.unreadable {
            lines.push(format!(
                "The archive at {location} may have later writes that cannot be read:"
            ));
            lines.push(legible_line(&format!("  {why}")));
        }
        lines
    }

    /// Names a cluster at the same URL that was written to after this one, as lines of text.
    pub(crate) fn later_cluster(&self, state: ChosenState) -> Vec<String> {
        let Self::Read { options, findings } = self else { return Vec::new() };
        let written_ms = findings.own.map_or(0, |end| end.wall_ms).max(state.wall_ms);
        let Some(end) = findings.other_written_after(written_ms) else { return Vec::new() };
        let others = count(findings.others.len(), "other cluster");
        vec![
            format!(
                "The archive also has {others}. Cluster {} was written to later, at {}.",
                end.first_chain,
                show_write_time(end.wall_ms)
            ),
            "If it was recovered or restored from this one, it has later writes. To use it instead:".to_owned(),
            restore_command(options, end),
        ]
    }

    /// Which stored rules the new cluster keeps, as lines of text. `original` is what the state has.
    pub(crate) fn rules(&self, original: Option<&OriginalArchive>) -> Vec<String> {
        let recorded = self.findings().and_then(|findings| Some((findings.rules?, findings)));
        match (recorded, original) {
            (Some((rules, findings)), _) => vec![
                format!("The stored rules are {rules}."),
                format!("The new cluster inherits them only if it archives to {}.", findings.location),
            ],
            (None, Some(OriginalArchive { rules, .. })) => vec![
                "The stored rules were not found in an archive, so the new cluster may not inherit them."
                    .to_owned(),
                "To be sure that it keeps them, run this when it has started:".to_owned(),
                format!("  mainstay dr pair set {rules}"),
            ],
            (None, None) => Vec::new(),
        }
    }

    /// The same as JSON; null without an archive.
    pub(crate) fn json(&self, state: ChosenState) -> Value {
        match self {
            Self::NoArchive => Value::Null,
            Self::NotRead { location, why } => json!({ "location": location, "unreadable": why }),
            Self::Read { findings, .. } => json!({
                "location": findings.location,
                "unreadable": findings.unreadable,
                "revision": findings.own.map(|end| end.revision.to_string()),
                "has_later_writes": self.newer_than(state).is_some(),
                "rules": findings.rules.map(|rules| rules.to_string()),
            }),
        }
    }
}

fn restore_command(options: &str, end: HistoryEnd) -> String {
    format!("  mainstay restore {options} --cluster {} --dry-run", end.first_chain)
}
