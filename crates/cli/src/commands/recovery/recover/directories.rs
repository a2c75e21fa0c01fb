//! The text and JSON that describe the directories of a recovery, and the writes that they may lack.

use mainstay_client::diagnosis::text::{count, duration};
use mainstay_disaster_recovery::{
    RestoreSourceKind, RestoreSummary,
    quorum_loss::{DirectoryReport, MemberReport, RecoveryReport},
};
use mainstay_node::LogPosition;
use serde_json::{Value, json};

use crate::{
    commands::recovery::new_cluster::source,
    output::{
        format::{count_irregular, show_write_time},
        table::{Table, yes_or_no},
    },
};

/// Describes the directories, and the `state` that was taken from them or from their archive.
pub(super) fn text(findings: &RecoveryReport, state: &RestoreSummary) -> String {
    let taken = if state.kind == RestoreSourceKind::Directory {
        losses(findings)
    } else {
        format!(
            "The archive has all writes of these directories, and more, so it is used instead.\n{}\
             What may be lost: every write that the cluster acknowledged after revision {}.\n",
            source::text(state),
            state.revision
        )
    };
    format!(
        "Directories of cluster {}, epoch {}:\n{}\nMembers of the cluster as {} knew it:\n{}\n{taken}",
        findings.cluster_id,
        findings.epoch,
        directories_table(findings),
        findings.directories[findings.best].name,
        members_table(findings),
    )
}

fn directories_table(findings: &RecoveryReport) -> String {
    let notes = |(at, directory): (usize, &DirectoryReport)| {
        let notes = [
            (at == findings.best).then_some("goes furthest"),
            directory.torn.then_some("last write cut short"),
            (!directory.damage.is_empty()).then_some("damaged"),
            directory.removed.then_some("was removed from the cluster"),
        ];
        notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
    };
    let columns = Table::of(findings.directories.iter().enumerate())
        .column("DIRECTORY", |(_at, directory)| directory.path.display())
        .column("NODE", |(_at, directory)| &directory.name)
        .column("LAST ENTRY", |(_at, directory)| place(directory.last))
        .column("SAVED COMMIT", |(_at, directory)| place(directory.committed))
        .column("NOTES", notes);
    columns.table().render()
}

fn members_table(findings: &RecoveryReport) -> String {
    let columns = Table::of(&findings.members)
        .column("NAME", |member| &member.record.name)
        .column("ID", |member| member.id)
        .column("VOTER", |member| yes_or_no(member.voter))
        .column("PEER", |member| &member.record.peer_address)
        .column("DIRECTORY", |member| if member.is_given { "given" } else { "missing" });
    columns.table().render()
}

/// The possible data loss, and how uncommitted entries are treated.
fn losses(findings: &RecoveryReport) -> String {
    let best = &findings.directories[findings.best];
    let mut text = String::new();
    let mut say = |line: String| text.extend([&line, "\n"]);
    for directory in findings.directories.iter().filter(|directory| !directory.damage.is_empty()) {
        say(format!("In {}:\n  {}", directory.path.display(), directory.damage.join("\n  ")));
    }
    if findings.is_quorum {
        say("Nothing is lost: the directories of a majority of the voters are here.".to_owned());
    } else if !missing(findings).is_empty() {
        say(format!(
            "What may be lost: every write that the cluster acknowledged after revision {}.\n\
             The log of {} ends at {}. Only the data of {} could show\n\
             whether there were later writes.",
            findings.revision,
            best.name,
            place(best.last),
            missing(findings),
        ));
    } else if damage(findings).is_some() {
        say(format!(
            "What is given up: every write after revision {}, the last intact one.\n\
             These directories do not show how many that is.",
            findings.revision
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

/// The same as JSON. `keys` and `revision` are those of `state`.
pub(super) fn json(findings: &RecoveryReport, state: &RestoreSummary) -> Value {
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
    let lost_keys =
        findings.lost_keys.iter().filter(|_key| state.kind == RestoreSourceKind::Directory);
    let lost_keys: Vec<_> = lost_keys.map(|key| key.escape_ascii().to_string()).collect();
    let best = &findings.directories[findings.best];
    json!({
        "cluster_id": findings.cluster_id.to_string(),
        "epoch": findings.epoch.to_string(),
        "best": best.path.display().to_string(),
        "directories": findings.directories.iter().map(directory).collect::<Vec<_>>(),
        "members": findings.members.iter().map(member).collect::<Vec<_>>(),
        "may_lose_writes": !findings.is_quorum,
        "undecided_entries": findings.undecided.to_string(),
        "keys": state.keys.to_string(),
        "lost_keys": lost_keys,
        "revision": state.revision.to_string(),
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
            lost_keys: Vec::new(),
            revision: 100,
            wall_ms: 0,
        }
    }

    fn state() -> RestoreSummary {
        RestoreSummary { kind: RestoreSourceKind::Directory, ..source::tests::summary() }
    }

    #[test]
    fn the_text_states_the_possible_loss_and_the_decisions() {
        let text = text(&findings(), &state());
        for wanted in [
            "index 812 of term 4",
            "acknowledged after revision 100",
            "Only the data of n2 and n3",
            "the last 2 entries of the log, which may not be committed",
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
        let json = json(&findings(), &state());
        assert_eq!(json["cluster_id"], "7");
        assert_eq!(json["directories"][0]["last"]["index"], "812");
        assert_eq!(json["members"][2]["directory_given"], false);
    }
}
