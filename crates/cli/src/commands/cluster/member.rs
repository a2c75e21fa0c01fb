//! `mainstay member`: lists and changes the members of the cluster.

use std::{iter, time::Duration};

use clap::{Args, Subcommand};
use mainstay_client::{
    CallError, Client, Cluster, Endpoint, ErrorCode, Member, MemberChange, MemberChangeKind,
    NewMember,
};
use mainstay_world::{Instant, retry};

use crate::{
    exit::{Exit, UnknownOutcome},
    output::{
        Output,
        format::legible_line,
        stdio,
        table::{Table, or_dash, yes_or_no},
    },
};

/// How long a change waits for another one to finish, and the pause between its attempts.
const BUSY_WAIT_MAX: Duration = Duration::from_secs(3);
const BUSY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(
    after_help = "A node that is started with an empty directory and --join URL joins automatically, \
    and becomes a voter\nonce it has kept up for ten seconds. If it has the name of a dead member, it \
    replaces that member."
)]
pub(crate) struct MemberArguments {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// Add a running node to the cluster as a learner, given its peer address
    Add {
        /// The node's address for peers
        #[arg(value_name = "HOST:PORT", value_parser = parse_peer_address)]
        peer_address: String,
        /// Print what would be done, without doing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Promote a learner to a voter now, without waiting for the automatic promotion
    Promote {
        /// The name or the id of the learner
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Print what would be done, without doing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a member permanently, unless the cluster would then tolerate fewer failures
    Remove {
        /// The name or the id of the member
        #[arg(value_name = "MEMBER")]
        member: String,
        /// Remove it even if fewer failures are tolerated then
        #[arg(long)]
        force: bool,
        /// Print what would be done, without doing it
        #[arg(long)]
        dry_run: bool,
    },
    /// List the members
    List,
}

/// Parses a peer address, which must have a port: the default port is that for clients.
fn parse_peer_address(text: &str) -> Result<String, String> {
    let endpoint: Option<Endpoint> = text.parse().ok();
    let address = endpoint.as_ref().map(Endpoint::address);
    let port = address.and_then(|address| address.rsplit(':').next());
    match (address, port) {
        (Some(address), Some(port)) if text.trim().trim_end_matches('/').ends_with(port) => {
            Ok(address.to_owned())
        }
        _ => Err("write HOST:PORT, where the node listens for its peers".to_owned()),
    }
}

impl MemberArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        match self.command {
            MemberCommand::Add { dry_run, .. }
            | MemberCommand::Promote { dry_run, .. }
            | MemberCommand::Remove { dry_run, .. } => !dry_run,
            MemberCommand::List => false,
        }
    }
}

pub(crate) async fn run(
    arguments: &MemberArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let changed = match &arguments.command {
        MemberCommand::Add { peer_address, dry_run } => {
            let member = NewMember { peer_address: peer_address.clone(), id: None };
            after_other_changes(|| client.add_member(&member, *dry_run)).await
        }
        MemberCommand::Promote { member, dry_run } => {
            after_other_changes(|| client.promote_member(member, *dry_run)).await
        }
        MemberCommand::Remove { member, force, dry_run } => {
            after_other_changes(|| client.remove_member(member, *force, *dry_run)).await
        }
        MemberCommand::List => return list(client, output).await,
    };
    let change = changed.map_err(|error| UnknownOutcome::MemberChange.mark(error))?.value;
    stdio::show(output, &change, &sentence(&change), table(&change))
}

/// Repeats a change while it is refused because another one is in progress. The cluster makes
/// changes of its own, and shows their result a moment before they are complete.
async fn after_other_changes<T, F>(change: impl Fn() -> F) -> Result<T, CallError>
where
    F: Future<Output = Result<T, CallError>>,
{
    let give_up = Instant::now() + BUSY_WAIT_MAX;
    let pauses = iter::repeat(BUSY_PAUSE).take_while(|_pause| Instant::now() < give_up);
    retry(pauses, |error: &CallError| error.has_code(ErrorCode::Busy), change).await
}

async fn list(client: &Client, output: Output) -> anyhow::Result<Exit> {
    let mut cluster = client.cluster().await?.value;
    cluster.members.sort_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
    let lines: Vec<_> = cluster.members.iter().map(line).collect();
    let document = serde_json::json!({
        "failures_tolerated": cluster.failures_tolerated,
        "members": cluster.members.iter().map(member_json).collect::<Vec<_>>(),
    });
    stdio::show(output, &document, &lines.join("\n"), members_table(&cluster))
}

/// The result in one sentence, or the expected result of a dry run.
fn sentence(change: &MemberChange) -> String {
    let MemberChange { id, name, replaces, .. } = change;
    let (before, after) = (change.failures_tolerated_before, change.failures_tolerated_after);
    let dry_run = if change.dry_run { "dry run: " } else { "" };
    let told = match (change.change(), replaces) {
        (MemberChangeKind::Unchanged, _) => {
            format!("nothing to do: {name} (node {id}) already has that role")
        }
        (MemberChangeKind::Added, Some(old)) => format!(
            "{name} (node {id}) is a learner; when it has kept up for ten seconds it takes the \
             place of node {old}"
        ),
        (MemberChangeKind::Added, None) => format!(
            "{name} (node {id}) is a learner; it gets a vote when it has kept up for ten seconds"
        ),
        (MemberChangeKind::Promoted, _) => format!("{name} (node {id}) has a vote"),
        (MemberChangeKind::Replaced, old) => {
            let old = old.map_or_else(String::new, |old| format!(" of node {old}"));
            format!("{name} (node {id}) has a vote, in the place{old}")
        }
        (MemberChangeKind::Removed, _) if change.dry_run => {
            format!("{name} (node {id}) would be removed")
        }
        (MemberChangeKind::Removed, _) => format!("{name} (node {id}) is no member any more"),
        (other, _) => format!("{name} (node {id}): {other}"),
    };
    format!("{dry_run}{told}; failures tolerated: {before} before, {after} after")
}

fn table(change: &MemberChange) -> Table {
    Table::of_row([
        ("CHANGE", &change.change),
        ("NAME", &change.name),
        ("ID", &change.id),
        ("REPLACES", &or_dash(change.replaces)),
        ("DRY RUN", &yes_or_no(change.dry_run)),
        ("TOLERATED BEFORE", &change.failures_tolerated_before),
        ("AFTER", &change.failures_tolerated_after),
    ])
}

fn line(member: &Member) -> String {
    let Member { name, id, role, peer_address, .. } = member;
    let clients = member.client_urls.join(",");
    let cells = [name, &id.to_string(), role, peer_address, &clients];
    cells.map(|cell| legible_line(cell)).join("\t")
}

fn members_table(cluster: &Cluster) -> Table {
    Table::of(&cluster.members)
        .column("NAME", |member| &member.name)
        .column("ID", |member| member.id)
        .column("ROLE", |member| &member.role)
        .column("VOTE", |member| yes_or_no(member.voter))
        .column("HEALTHY", |member| yes_or_no(member.healthy))
        .column("ZONE", |member| &member.zone)
        .column("PEERS", |member| &member.peer_address)
        .column("CLIENTS", |member| member.client_urls.join(","))
        .table()
}

/// A member as `member list` and `status` print it.
pub(super) fn member_json(member: &Member) -> serde_json::Value {
    serde_json::json!({
        "id": member.id.to_string(),
        "name": member.name,
        "role": member.role,
        "voter": member.voter,
        "healthy": member.healthy,
        "zone": member.zone,
        "peer_address": member.peer_address,
        "client_urls": member.client_urls,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(word: &str, replaces: Option<u64>) -> MemberChange {
        MemberChange {
            change: word.to_owned(),
            id: 4,
            name: "n4".to_owned(),
            replaces,
            dry_run: false,
            failures_tolerated_before: 0,
            failures_tolerated_after: 1,
            cluster_id: 7,
            epoch: 1,
            took_ms: 3,
        }
    }

    #[test]
    fn a_peer_address_has_its_port() {
        for text in ["n4:2380", " http://n4:2380/ ", "https://n4:2380"] {
            assert_eq!(parse_peer_address(text), Ok("n4:2380".to_owned()));
        }
        for text in ["n4", "n4:", "n4:0", "ftp://n4:2380", ""] {
            assert!(parse_peer_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn one_sentence_reports_the_change_and_the_failures_tolerated() {
        for (change, said) in [
            (
                change("added", None),
                "n4 (node 4) is a learner; it gets a vote when it has kept up for ten seconds; \
                 failures tolerated: 0 before, 1 after",
            ),
            (
                change("replaced", Some(3)),
                "n4 (node 4) has a vote, in the place of node 3; failures tolerated: 0 before, 1 \
                 after",
            ),
            (
                MemberChange { dry_run: true, ..change("removed", None) },
                "dry run: n4 (node 4) would be removed; failures tolerated: 0 before, 1 after",
            ),
        ] {
            assert_eq!(sentence(&change), said);
        }
    }
}
