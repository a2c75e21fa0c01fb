//! Checks whether the archive is encrypted, and whether every node can read what the others write.

use mainstay_api::Backup;

use crate::{
    condition::{Condition, DoctorCheck},
    state::Severity,
};

const GUIDE: &str = "guides/encrypted-backups.md";

/// The name by which a node reports the entry of its key file that stands for no encryption.
const CLEAR_ENTRY: &str = "clear";

/// The entries of a node's key file. A node that reports none does not encrypt.
fn entries(backup: &Backup) -> Vec<&str> {
    let entries = backup.keys.iter().map(String::as_str);
    if backup.keys.is_empty() { vec![CLEAR_ENTRY] } else { entries.collect() }
}

/// The result for all nodes, each with its name; `None` if none has an archive.
pub(super) fn encryption<'a>(
    nodes: impl Iterator<Item = (String, &'a Backup)>,
) -> Option<Condition> {
    let nodes = nodes.filter(|(_name, backup)| backup.archive.is_some());
    let nodes: Vec<_> = nodes.map(|(name, backup)| (name, entries(backup))).collect();
    let key = nodes.first()?.1[0];
    for (writer, written) in nodes.iter().map(|(name, entries)| (name, entries[0])) {
        if let Some((reader, _)) = nodes.iter().find(|(_, entries)| !entries.contains(&written)) {
            let found =
                format!("its key file lacks the entry {written}, with which {writer} writes");
            let advice = "give every node the same archive_key_file and restart it";
            let result = DoctorCheck::Encryption.result(Severity::Critical, found).about(reader);
            return Some(result.advise(advice, "", GUIDE));
        }
    }
    if nodes.iter().any(|(_name, entries)| entries[0] == CLEAR_ENTRY) {
        let found = "the archive holds values and password hashes in the clear";
        let advice = "make a key with mainstay backup key new FILE, and set archive_key_file";
        return Some(
            DoctorCheck::Encryption.result(Severity::Warning, found).advise(advice, "", GUIDE),
        );
    }
    let mut found = format!("new objects of the archive are encrypted with the key {key}");
    if nodes.iter().any(|(_name, entries)| entries[0] != key) {
        found.push_str(" or another, during a rotation");
    }
    if nodes.iter().any(|(_name, entries)| entries.contains(&CLEAR_ENTRY)) {
        found.push_str("; objects in the clear are read too, without authentication");
    }
    Some(DoctorCheck::Encryption.result(Severity::Ok, found))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(files: [&str; 2]) -> (Severity, String) {
        let backups = files.map(|file| Backup {
            archive: Some("/backup".to_owned()),
            keys: file.split_whitespace().map(str::to_owned).collect(),
            ..Backup::default()
        });
        let found = encryption(["n1", "n2"].map(str::to_owned).into_iter().zip(&backups));
        found
            .map(|found| (found.severity, format!("{} {}", found.subject, found.headline)))
            .unwrap()
    }

    #[test]
    fn a_clear_archive_warns_and_a_node_that_cannot_read_another_fails() {
        for (files, severity, words) in [
            (["clear", ""], Severity::Warning, "password hashes in the clear"),
            (["a clear", "clear a"], Severity::Warning, "password hashes in the clear"),
            (["a clear", "a clear"], Severity::Ok, "without authentication"),
            (["a b", "b a"], Severity::Ok, "rotation"),
            (["a clear", "clear"], Severity::Critical, "n2 its key file lacks the entry a"),
            (["a", "b a"], Severity::Critical, "n1 its key file lacks the entry b"),
        ] {
            let found = result(files);
            assert!(found.0 == severity && found.1.contains(words), "{files:?}: {found:?}");
        }
        assert!(encryption([("n1".to_owned(), &Backup::default())].into_iter()).is_none());
    }
}
