//! The report of an import: what the source contained, what the destination contains now, and what
//! was not imported.

use mainstay_client::diagnosis::text::count;
use mainstay_etcd_migration::import::{
    EtcdStatus, ImportSourceData, ImportedUsers, KeyspaceTotals,
};
use serde_json::{Value, json};

use crate::output::table::Table;

/// The result of an import.
pub(super) struct ImportReport {
    status: EtcdStatus,
    source: KeyspaceTotals,
    users: usize,
    roles: usize,
    /// Whether the import enables authentication.
    authentication: bool,
    /// The content of the destination, as read back; `None` after a dry run.
    here: Option<KeyspaceTotals>,
    /// The warning that the source is not at the imported revision any more.
    moved_on: Option<String>,
    /// What was not imported, one sentence each.
    not_kept: Vec<String>,
}

const fn rows(totals: &KeyspaceTotals) -> [(&'static str, u64); 4] {
    [
        ("keys", totals.keys),
        ("bytes", totals.bytes),
        ("leases", totals.leases),
        ("revision", totals.revision),
    ]
}

impl ImportReport {
    pub(super) fn new(
        status: &EtcdStatus,
        data: &ImportSourceData,
        imported: &ImportedUsers,
    ) -> Self {
        let (source, saved) = (data.totals(), &imported.source);
        let mut not_kept = not_kept(status, &source, data.ended_leases());
        let (users, roles, authentication) =
            (saved.users.len(), saved.roles.len(), saved.is_enabled);
        not_kept.extend(users_not_kept(imported));
        if status.has_users && users + roles + saved.omitted.len() == 0 {
            not_kept.push("users and roles, as --without-users says".to_owned());
        }
        Self {
            status: status.clone(),
            source,
            users,
            roles,
            authentication,
            here: None,
            moved_on: None,
            not_kept,
        }
    }

    /// Notes what was read back, and whether the source has moved on.
    pub(super) fn note_end(&mut self, here: KeyspaceTotals, source_revision: Option<u64>) {
        self.here = Some(here);
        let imported = self.source.revision;
        let what = match source_revision {
            Some(present) if present == imported => return,
            Some(present) => format!("etcd has moved on from revision {imported} to {present}"),
            None => {
                format!("etcd does not respond, and may have moved on from revision {imported}")
            }
        };
        // The first sentence promises that watches resume.
        self.not_kept[0] = format!("history, and what etcd wrote after revision {imported}");
        self.moved_on = Some(format!(
            "{what}; later writes are missing here. The revision of this cluster has jumped, so \
             that none is used twice and watches are told to read again. --follow loses no write"
        ));
    }

    /// The report as text.
    pub(super) fn text(&self) -> String {
        let mut text = match self.here {
            Some(_) => "imported: every key was read back and is the same, with its revisions, \
                its count of writes and its lease\n\n"
                .to_owned(),
            None => "dry run: everything fits, and nothing was written\n\n".to_owned(),
        };
        if let Some(warning) = &self.moved_on {
            text = format!("warning: {warning}\n{text}");
        }
        let mut table = Table::new(&["", "SOURCE", "HERE"]);
        let here = self.here.as_ref().map(rows);
        for (at, (name, source)) in rows(&self.source).into_iter().enumerate() {
            let here = here.map_or_else(String::new, |rows| rows[at].1.to_string());
            table.row([name.to_owned(), source.to_string(), here]);
        }
        text.push_str(&table.render());
        let Self { users, roles, .. } = self;
        if users + roles > 0 {
            let state = if self.authentication { ", and authentication enabled" } else { "" };
            let (users, roles) = (count(*users, "user"), count(*roles, "role"));
            text += &format!("\nwith {users} and {roles}{state}\n");
        }
        text.push_str("\nnot kept:\n");
        text.extend(self.not_kept.iter().map(|sentence| format!("- {sentence}\n")));
        text
    }

    /// The report as JSON.
    pub(super) fn json(&self) -> Value {
        let totals =
            |totals| Value::from_iter(rows(totals).map(|(name, it)| (name, it.to_string())));
        let mut source = totals(&self.source);
        source["cluster_id"] = json!(self.status.cluster_id.to_string());
        source["version"] = json!(self.status.version);
        json!({
            "dry_run": self.here.is_none(),
            "verified": self.here.is_some(),
            "source": source,
            "here": self.here.as_ref().map(totals),
            "source_moved_on": self.moved_on.is_some(),
            "users": self.users.to_string(),
            "roles": self.roles.to_string(),
            "authentication": self.authentication,
            "not_kept": self.not_kept,
        })
    }
}

/// What was not imported of the users and roles, one sentence each.
pub(super) fn users_not_kept(users: &ImportedUsers) -> Vec<String> {
    let password =
        |user| format!("the password of {user:?}, who was here already and keeps its own");
    users.source.omitted.iter().cloned().chain(users.kept_passwords.iter().map(password)).collect()
}

fn not_kept(status: &EtcdStatus, source: &KeyspaceTotals, ended_leases: usize) -> Vec<String> {
    let mut lost = vec![format!(
        "history before revision {}: it reads as compacted, and a watch that resumes after it \
         misses nothing",
        source.revision
    )];
    if source.leases > 0 {
        lost.push(
            "what was left of each lease: it has its whole time to live from now on".to_owned(),
        );
    }
    if ended_leases > 0 {
        lost.push(format!(
            "{} that ended while the source was read: the keys end here shortly, too",
            count(ended_leases, "lease")
        ));
    }
    for error in &status.errors {
        lost.push(format!("an alarm of the source: {error}"));
    }
    lost.push(format!(
        "its {}: clients need the addresses of this cluster",
        count(status.members, "member")
    ));
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_is_not_imported_is_mentioned_only_if_there_is_any() {
        let status = EtcdStatus {
            cluster_id: 7,
            version: "3.4.23".to_owned(),
            members: 3,
            errors: Vec::new(),
            has_users: false,
        };
        let side = KeyspaceTotals { keys: 2, bytes: 10, leases: 0, revision: 9 };
        let plain = not_kept(&status, &side, 0).join("\n");
        assert!(plain.contains("before revision 9") && plain.contains("3 members"), "{plain}");
        for word in ["lease", "alarm"] {
            assert!(!plain.contains(word), "{plain}");
        }
        let status = EtcdStatus { errors: vec!["NOSPACE".to_owned()], ..status };
        let all = not_kept(&status, &KeyspaceTotals { leases: 1, ..side }, 3).join("\n");
        for word in ["whole time to live", "3 leases that ended", "NOSPACE"] {
            assert!(all.contains(word), "{word}: {all}");
        }
    }
}
