//! The text and JSON that describe a restored state.

use mainstay_client::diagnosis::text::count;
use mainstay_disaster_recovery::{RestoreSourceKind, RestoreSummary, SavedFileKind};
use serde_json::{Value, json};

use crate::output::format::{count_irregular, legible_line, show_write_time};

/// Describes what was restored.
pub(crate) fn text(restored: &RestoreSummary) -> String {
    let mut text = String::new();
    let mut say = |line: String| text.extend([&line, "\n"]);
    say(match restored.cluster_id {
        0 => format!("From {}:", restored.from),
        id => format!("From {}, cluster {id} in epoch {}:", restored.from, restored.epoch),
    });
    say(format!("  the state at {}", point(restored)));
    say(format!("  {} and {}", count(restored.keys, "key"), count(restored.leases, "lease")));
    match restored.kind {
        RestoreSourceKind::Archive { newest_revision, newest_wall_ms, entries, comparisons } => {
            say(format!(
                "  {} applied on top of a base; the state hash was the cluster's at {}",
                count_irregular(entries, "entry", "entries"),
                count(comparisons, "point"),
            ));
            if newest_revision > restored.revision {
                say(format!(
                    "  the archive goes on to revision {newest_revision} of {}; later writes \
                     are left out",
                    show_write_time(newest_wall_ms)
                ));
            }
        }
        RestoreSourceKind::Directory => {
            say("  this data directory has all writes of the archive, and later ones".to_owned());
        }
        RestoreSourceKind::File(SavedFileKind::Mainstay) => {}
        RestoreSourceKind::File(SavedFileKind::Etcd { had_hash, had_authentication }) => {
            if !had_hash {
                say("  the file has no hash, so damaged values go unnoticed".to_owned());
            }
            if had_authentication {
                say("  etcd asked for passwords, and so will the new cluster: users and roles \
                     are restored with them"
                    .to_owned());
            }
        }
    }
    if restored.is_after_archive {
        say(
            "  the archive has no entry after that time; writes that were not archived are missing"
                .to_owned(),
        );
    }
    if let Some(why) = &restored.unreadable {
        say(legible_line(&format!("  how far the archive goes on is not known: {why}")));
    }
    say(users(restored));
    for omitted in &restored.omitted {
        say(legible_line(&format!("  left out: {omitted}")));
    }
    text
}

/// Who will have access.
fn users(restored: &RestoreSummary) -> String {
    format!(
        "  {}, with the passwords and roles of that point: users that were deleted since\n  \
         exist again; authentication is {}",
        count(restored.users, "user"),
        if restored.has_authentication { "enabled" } else { "disabled" },
    )
}

/// Describes the exact point that the restore reached.
pub(crate) fn point(restored: &RestoreSummary) -> String {
    let RestoreSummary { revision, sequence, wall_ms, .. } = restored;
    let written = match wall_ms {
        0 => String::new(),
        wall_ms => format!(", last written {}", show_write_time(*wall_ms)),
    };
    format!("revision {revision}, sequence {sequence}{written}")
}

/// The same as JSON.
pub(crate) fn json(restored: &RestoreSummary) -> Value {
    let (newest, entries, comparisons) = match restored.kind {
        RestoreSourceKind::Archive { newest_revision, newest_wall_ms, entries, comparisons } => {
            let revision = newest_revision.to_string();
            (json!({ "revision": revision, "wall_ms": newest_wall_ms }), entries, comparisons)
        }
        RestoreSourceKind::File(_) | RestoreSourceKind::Directory => (Value::Null, 0, 0),
    };
    json!({
        "from": restored.from,
        "cluster_id": restored.cluster_id.to_string(),
        "epoch": restored.epoch.to_string(),
        "revision": restored.revision.to_string(),
        "sequence": restored.sequence.to_string(),
        "wall_ms": restored.wall_ms,
        "keys": restored.keys.to_string(),
        "leases": restored.leases.to_string(),
        "users": restored.users.to_string(),
        "authentication": restored.has_authentication,
        "after_archive": restored.is_after_archive,
        "unreadable": restored.unreadable,
        "entries": entries.to_string(),
        "hashes_compared": comparisons.to_string(),
        "newest": newest,
        "omitted": restored.omitted,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn summary() -> RestoreSummary {
        RestoreSummary {
            from: "file:///backup".to_owned(),
            kind: RestoreSourceKind::Archive {
                newest_revision: 900,
                newest_wall_ms: 1_797_701_500_000,
                entries: 12,
                comparisons: 3,
            },
            cluster_id: 7,
            epoch: 1,
            revision: 812,
            sequence: 901,
            wall_ms: 1_797_701_400_250,
            keys: 1,
            leases: 0,
            users: 2,
            has_authentication: true,
            is_after_archive: false,
            unreadable: None,
            omitted: Vec::new(),
        }
    }

    #[test]
    fn the_text_states_the_restored_point_and_the_omitted_changes() {
        let text = text(&summary());
        for wanted in [
            "cluster 7 in epoch 1",
            "revision 812, sequence 901, last written 2026-12-19T17:30:00.250Z",
            "1 key and 0 leases",
            "the archive goes on to revision 900",
            "2 users, with the passwords and roles of that point",
            "exist again; authentication is enabled",
        ] {
            assert!(text.contains(wanted), "{wanted} is missing in\n{text}");
        }
    }

    #[test]
    fn the_text_says_what_is_not_known_of_the_end_of_the_archive() {
        let unreadable = Some("a key is missing".to_owned());
        let text = text(&RestoreSummary { is_after_archive: true, unreadable, ..summary() });
        for wanted in ["not archived are missing", "is not known: a key is missing"] {
            assert!(text.contains(wanted), "{wanted} is missing in\n{text}");
        }
    }

    #[test]
    fn the_limitations_of_an_etcd_snapshot_are_stated() {
        let kind = SavedFileKind::Etcd { had_hash: false, had_authentication: true };
        let omitted = vec!["a permission of the role r".to_owned()];
        let summary = RestoreSummary {
            kind: RestoreSourceKind::File(kind),
            cluster_id: 0,
            omitted,
            ..summary()
        };
        let text = text(&summary);
        assert!(text.contains("left out: a permission of the role r"), "{text}");
        assert!(text.contains("has no hash") && text.contains("users and roles"), "{text}");
    }
}
