//! The text and JSON that a recovery prints: its findings, the possible data loss and its
//! decisions, and afterwards the next steps.

use std::fmt::Write as _;

use mainstay_client::diagnosis::text::{count, duration};
use mainstay_disaster_recovery::{
    Destination, NewCluster, OriginalArchive,
    quorum_loss::{DirectoryReport, MemberReport, RecoveryReport},
};
use mainstay_node::LogPosition;
use mainstay_world::Owner;
use serde_json::{Value, json};

use crate::{
    commands::recovery::archive_comparison::{ArchiveComparison, ChosenState},
    output::{
        format::{count_irregular, show_write_time},
        table::Table,
    },
};

/// The information on which the user decides.
pub(super) struct RecoveryPlan {
    pub(super) findings: RecoveryReport,
    pub(super) original: Option<OriginalArchive>,
    pub(super) archive: ArchiveComparison,
    pub(super) destination: Destination,
}

impl RecoveryPlan {
    pub(super) fn text(&self) -> String {
        let (findings, state) = (&self.findings, self.state());
        let of_archive = [
            self.archive.own_history(state),
            self.archive.later_cluster(state),
            self.archive.rules(self.original.as_ref()),
        ];
        let of_archive: String = of_archive.concat().into_iter().map(|line| line + "\n").collect();
        format!(
            "Directories of cluster {}, epoch {}:\n{}\nMembers of the cluster as {} knew it:\n{}\n{}{of_archive}\n{}",
            findings.cluster_id,
            findings.epoch,
            directories_table(findings),
            findings.directories[findings.best].name,
            members_table(findings),
            losses(findings),
            new_cluster(findings, &self.destination),
        )
    }

    /// The same as JSON.
    pub(super) fn json(&self, new: Option<&NewCluster>) -> Value {
        let mut document = findings_json(&self.findings);
        document["archive"] = self.archive.json(self.state());
        document["into"] = json!(self.destination.path().display().to_string());
        document["new_cluster"] = json!(new.map(new_cluster_json));
        document
    }

    const fn state(&self) -> ChosenState {
        ChosenState { revision: self.findings.revision, wall_ms: self.findings.wall_ms }
    }
}

fn directories_table(findings: &RecoveryReport) -> String {
    let mut table = Table::new(&["DIRECTORY", "NODE", "LAST ENTRY", "SAVED COMMIT", "NOTES"]);
    for (at, directory) in findings.directories.iter().enumerate() {
        let mut notes = Vec::new();
        if at == findings.best {
            notes.push("goes furthest");
        }
        if directory.torn {
            notes.push("last write cut short");
        }
        if !directory.damage.is_empty() {
            notes.push("damaged");
        }
        if directory.removed {
            notes.push("was removed from the cluster");
        }
        table.row([
            directory.path.display().to_string(),
            directory.name.clone(),
            place(directory.last),
            place(directory.committed),
            notes.join(", "),
        ]);
    }
    table.render()
}

fn members_table(findings: &RecoveryReport) -> String {
    let mut table = Table::new(&["NAME", "ID", "VOTER", "PEER", "DIRECTORY"]);
    for member in &findings.members {
        table.row([
            member.record.name.clone(),
            member.id.to_string(),
            if member.voter { "yes" } else { "no" }.to_owned(),
            member.record.peer_address.clone(),
            if member.is_given { "given" } else { "missing" }.to_owned(),
        ]);
    }
    table.render()
}

/// The possible data loss, and how uncommitted entries are treated.
fn losses(findings: &RecoveryReport) -> String {
    let best = &findings.directories[findings.best];
    let mut text = String::new();
    let mut say = |line: String| {
        writeln!(text, "{line}").expect("a string takes all that is written");
    };
    for directory in findings.directories.iter().filter(|directory| !directory.damage.is_empty()) {
        say(format!("In {}:\n  {}", directory.path.display(), directory.damage.join("\n  ")));
    }
    if findings.is_quorum {
        say("Nothing is lost: the directories of a majority of the voters are here.".to_owned());
    } else if missing(findings).is_empty() {
        say(format!(
            "What is given up: every write after revision {}, the last intact one.\n\
             These directories do not show how many that is.",
            findings.revision
        ));
    } else {
        say(format!(
            "What may be lost: every write that the cluster acknowledged after revision {}.\n\
             The log of {} ends at {}. Only the data of {} could show\n\
             whether there were later writes.",
            findings.revision,
            best.name,
            place(best.last),
            missing(findings),
        ));
    }
    if !findings.lost_keys.is_empty() {
        let keys = count(findings.lost_keys.len(), "key");
        say(format!("Given up with values that cannot be read, {keys}:"));
        findings.lost_keys.iter().for_each(|key| say(format!("  {}", key.escape_ascii())));
    }
    if findings.wall_ms > 0 {
        let age_ms = mainstay_world::wall_clock_ms().saturating_sub(findings.wall_ms);
        let (time, age) = (show_write_time(findings.wall_ms), duration(age_ms));
        say(format!("The last surviving write was made at {time}, {age} ago."));
    }
    if best.torn {
        say(format!(
            "The last batch in the log of {} was cut short; it is lost, too, if it was acknowledged.",
            best.name
        ));
    }
    if findings.undecided > 0 {
        say(format!(
            "What is decided about the last {} of the log, which may not be committed:\n\
             they count from now on, whether they were acknowledged or not.",
            count_irregular(findings.undecided, "entry", "entries"),
        ));
    }
    text
}

/// The damage of the first directory that has any, as a clause.
pub(super) fn damage(findings: &RecoveryReport) -> Option<String> {
    let damaged = findings.directories.iter().find(|directory| !directory.damage.is_empty())?;
    Some(format!("{} is damaged: {}", damaged.path.display(), damaged.damage.join("; ")))
}

/// A description of the new cluster.
fn new_cluster(findings: &RecoveryReport, destination: &Destination) -> String {
    let source = match destination {
        Destination::InPlace(_) => replaced_files(destination),
        Destination::NewDirectory(_) => {
            format!("\n{} stays as it is.", findings.directories[findings.best].path.display())
        }
    };
    format!(
        "The new cluster: {} as of revision {}, in epoch {}, with a new id and one node, in\n  {}\n\
         It begins at revision {} or above, higher than any that clients can have seen.\n\
         Earlier revisions read as compacted. Leases get their whole time to live again, and\n\
         sessions and idempotency keys are kept.{source}\n",
        count(findings.keys, "key"),
        findings.revision,
        findings.epoch_new,
        destination.path().display(),
        findings.revision_new,
    )
}

/// What happens to the files that are at `destination` now, as a further line of text; empty if there are
/// none.
pub(crate) fn replaced_files(destination: &Destination) -> String {
    let Destination::InPlace(path) = destination else { return String::new() };
    format!("\nThe node's earlier files are kept in {}.", path.join("before-forced-N").display())
}

/// The result, and the next steps. `is_configured` says that `destination` is the data directory of a
/// configuration file.
pub(crate) fn done(new: &NewCluster, destination: &Destination, is_configured: bool) -> String {
    let (name, path) = (&new.name, destination.path());
    let start = if is_configured {
        format!(
            "Start {name} with its usual configuration. Then start the other nodes with empty data \
             directories;\nthey join by themselves if their configuration has the option join.\n"
        )
    } else {
        format!(
            "Start its first node, with the addresses that it is to have:\n  \
             mainstay serve --name {name} --data-dir {} --client-addr HOST:PORT --peer-addr HOST:PORT\n\
             Then let others join it, each with an empty directory:\n  \
             mainstay serve --name NAME --data-dir DIR --client-addr HOST:PORT --peer-addr HOST:PORT \
             --join URL\n\
             Give each the other options that it had, such as those of TLS and the archive. With\n\
             authentication enabled, a node also needs --join-user-file to join.\n",
            path.display(),
        )
    };
    let owner = Owner::of_nearest(path).filter(|_owner| Owner::of_process().is_root());
    let owner = owner.map(|owner| {
        format!("The directory belongs to {owner}. If the node runs as another user, change that with chown -R.\n")
    });
    format!(
        "Cluster {} is in {}: epoch {}, revision {}.\n{}{start}\
         If you run two sites, the new cluster starts fenced; see docs/runbook/fenced-site.md.\n\
         Keep the old files until you are sure that nothing in them is needed.\n",
        new.cluster_id,
        path.display(),
        new.epoch,
        new.revision,
        owner.unwrap_or_default(),
    )
}

fn findings_json(findings: &RecoveryReport) -> Value {
    let position = |position: Option<LogPosition>| {
        position.map(|at| json!({"index": at.index.to_string(), "term": at.term.to_string()}))
    };
    let directory = |directory: &DirectoryReport| {
        json!({
            "path": directory.path.display().to_string(),
            "node_id": directory.node_id.to_string(),
            "name": directory.name,
            "last": position(directory.last),
            "committed": position(directory.committed),
            "torn": directory.torn,
            "removed": directory.removed,
            "damage": directory.damage,
        })
    };
    let member = |member: &MemberReport| {
        json!({
            "id": member.id.to_string(),
            "name": member.record.name,
            "voter": member.voter,
            "peer_address": member.record.peer_address,
            "client_urls": member.record.client_urls,
            "directory_given": member.is_given,
        })
    };
    let lost_keys: Vec<_> =
        findings.lost_keys.iter().map(|key| key.escape_ascii().to_string()).collect();
    let best = &findings.directories[findings.best];
    json!({
        "cluster_id": findings.cluster_id.to_string(),
        "epoch": findings.epoch.to_string(),
        "best": best.path.display().to_string(),
        "directories": findings.directories.iter().map(directory).collect::<Vec<_>>(),
        "members": findings.members.iter().map(member).collect::<Vec<_>>(),
        "may_lose_writes": !findings.is_quorum,
        "undecided_entries": findings.undecided.to_string(),
        "keys": findings.keys.to_string(),
        "lost_keys": lost_keys,
        "revision": findings.revision.to_string(),
    })
}

/// A new cluster as JSON.
pub(crate) fn new_cluster_json(new: &NewCluster) -> Value {
    json!({
        "cluster_id": new.cluster_id.to_string(),
        "epoch": new.epoch.to_string(),
        "node_id": new.node_id.to_string(),
        "name": new.name,
        "revision": new.revision.to_string(),
    })
}

/// The names of the voters whose directories were not given.
fn missing(findings: &RecoveryReport) -> String {
    let missing = findings.members.iter().filter(|member| member.voter && !member.is_given);
    missing.map(|member| member.record.name.as_str()).collect::<Vec<_>>().join(" and ")
}

fn place(position: Option<LogPosition>) -> String {
    position.map_or_else(|| "none".to_owned(), |position| position.to_string())
}

#[cfg(test)]
pub(super) mod tests {
    use mainstay_disaster_recovery::MemberRecord;

    use super::*;

    /// One of three nodes is left. Its log ends two entries after its saved commit index.
    pub(in super::super) fn findings() -> RecoveryReport {
        let at = |index| Some(LogPosition { index, term: 4 });
        let member = |id: u64, name: &str| MemberReport {
            id,
            record: MemberRecord {
                name: name.to_owned(),
                peer_address: format!("{name}:2380"),
                ..MemberRecord::default()
            },
            voter: true,
            is_given: id == 1,
        };
        RecoveryReport {
            cluster_id: 7,
            epoch: 1,
            directories: vec![DirectoryReport {
                path: "/data/n1".into(),
                node_id: 1,
                name: "n1".to_owned(),
                last: at(812),
                committed: at(810),
                torn: false,
                removed: false,
                damage: Vec::new(),
            }],
            best: 0,
            members: vec![member(1, "n1"), member(2, "n2"), member(3, "n3")],
            is_quorum: false,
            undecided: 2,
            keys: 1,
            lost_keys: Vec::new(),
            revision: 100,
            revision_new: 100 + (1 << 20),
            epoch_new: 2,
            wall_ms: 0,
        }
    }

    fn plan() -> RecoveryPlan {
        let destination = Destination::NewDirectory("/data/n1.recovered".into());
        let archive = ArchiveComparison::NoArchive;
        RecoveryPlan { findings: findings(), original: None, archive, destination }
    }

    #[test]
    fn the_text_states_the_possible_loss_and_the_decisions() {
        let text = plan().text();
        for wanted in [
            "index 812 of term 4",
            "acknowledged after revision 100",
            "Only the data of n2 and n3",
            "add --archive URL",
            "the last 2 entries of the log, which may not be committed",
            "1 key as of revision 100, in epoch 2",
            "begins at revision 1048676",
        ] {
            assert!(text.contains(wanted), "{wanted} is missing in\n{text}");
        }
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    }

    #[test]
    fn the_last_surviving_write_has_a_time_that_can_be_compared_with_logs() {
        let text = losses(&RecoveryReport { wall_ms: 1_797_701_400_000, ..findings() });
        assert!(text.contains("was made at 2026-12-19T17:30:00.000Z"), "{text}");
    }

    #[test]
    fn no_loss_is_reported_when_a_majority_of_the_directories_is_given() {
        let findings = RecoveryReport { is_quorum: true, undecided: 0, ..findings() };
        let text = losses(&findings);
        assert!(text.starts_with("Nothing is lost"), "{text}");
        assert!(!text.contains("decided"), "{text}");
    }

    #[test]
    fn ids_in_json_are_strings() {
        let json = plan().json(None);
        assert_eq!(json["cluster_id"], "7");
        assert_eq!(json["directories"][0]["last"]["index"], "812");
        assert_eq!(json["new_cluster"], Value::Null);
        assert_eq!(json["members"][2]["directory_given"], false);
    }
}
