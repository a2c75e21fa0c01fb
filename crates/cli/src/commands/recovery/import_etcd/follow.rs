//! `--follow` and `--switch`: runs a [`Follower`], and shows its lag and the result of the switch.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use futures_util::TryFutureExt as _;
use mainstay_client::{Client, diagnosis::text::count};
use mainstay_etcd_migration::import::{FollowLag, Follower, Importer, SwitchOutcome};
use mainstay_world::whole_ms;
use serde_json::{Value, json};

use super::{classified, enable_authentication, report};
use crate::{
    exit::{CommandRefused, Exit},
    output::{
        Output,
        error_report::note,
        format::{parse_duration, show_ms},
        stdio::{line, show},
    },
    stop_signals::StopSignals,
};

/// The default of `--quiet-for`: longer than Kubernetes' controllers leave between two writes.
const QUIET_DEFAULT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct FollowArguments {
    /// After the copy, keep the cluster at etcd's revisions and show the lag, until the switch
    #[arg(long, conflicts_with_all = ["dry_run", "abandon"])]
    pub(super) follow: bool,
    /// Compare the following cluster with etcd, wait until etcd is quiet, and make the cluster take
    /// writes; --follow may be running meanwhile
    #[arg(long, conflicts_with_all = ["dry_run", "abandon"])]
    pub(super) switch: bool,
    /// Do not wait until etcd is quiet: make it refuse all writes, with an alarm that `etcdctl alarm
    /// disarm` clears
    #[arg(long, requires = "switch")]
    fence: bool,
    /// For how long etcd must have had no write before the switch [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    #[arg(requires = "switch", conflicts_with = "fence")]
    quiet_for: Option<Duration>,
}

impl FollowArguments {
    /// Refuses a switch of a cluster that does not follow.
    pub(super) async fn check(&self, client: &Client) -> anyhow::Result<()> {
        if self.switch && !self.follow && client.import_state().await?.value.source.is_none() {
            let why = "no import is going on: either this cluster was switched already, or \
                `import-etcd --follow` has not begun to write; nothing was done";
            return Err(CommandRefused(why.to_owned()).into());
        }
        Ok(())
    }
}

pub(super) async fn run(
    arguments: &FollowArguments,
    with_users: bool,
    importer: Importer<'_>,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut follower = Follower::new(importer, arguments.follow);
    let mut interruption = StopSignals::listen()?;
    if !arguments.switch {
        interruption.or(follower.run().map_err(classified)).await.context(
            "following has stopped; if it had begun, the cluster refuses writes: repeat the \
             command to go on, or give it up with --abandon",
        )?;
        note("the import was switched or abandoned by another command", output);
        return Ok(Exit::Done);
    }
    let prepare = async {
        follower.prepare_switch(with_users).await?;
        if !arguments.fence {
            let quiet = arguments.quiet_for.unwrap_or(QUIET_DEFAULT);
            let shown = show_ms(whole_ms(quiet));
            note(
                &format!("ready: stop the writers; switching after {shown} without a write"),
                output,
            );
            follower.wait_until_quiet(quiet).await?;
        }
        Ok(())
    };
    interruption.or(prepare.map_err(classified)).await.context("nothing was switched")?;
    // Signals are ignored from here on, so that etcd is not left fenced.
    let outcome =
        follower.switch(arguments.fence).await.map_err(classified).with_context(|| {
            "the switch is not confirmed: while `mainstay status` shows the cluster as read-only, \
         repeat the command; otherwise it has switched, and may need `mainstay auth enable`"
        })?;
    enable_authentication(client, &outcome.users).await?;
    let pause_ms = whole_ms(outcome.paused_at.elapsed());
    if let Some(now) = follower.source_revision().await.filter(|now| *now > outcome.revision) {
        bail!(
            "the cluster has switched at revision {}, but etcd has moved on to {now}: those writes \
             are missing here, and their revisions will be used again. Keep the clients at etcd \
             and begin again with new data directories, or restart every client",
            outcome.revision
        );
    }
    let document = switch_json(&outcome, arguments.fence, pause_ms);
    let text = switch_text(&outcome, arguments.fence, pause_ms);
    show(output, &document, || text.clone(), || format!("{text}\n"))?;
    Ok(Exit::Done)
}

/// Prints one line about the lag.
pub(super) fn print_lag(lag: FollowLag, output: Output) -> anyhow::Result<()> {
    let FollowLag { revision, source_revision, lag } = lag;
    line(&match (output, lag.map(whole_ms)) {
        (Output::Json, lag_ms) => json!({
            "revision": revision.to_string(),
            "source_revision": source_revision.to_string(),
            "lag_ms": lag_ms,
        })
        .to_string(),
        (_, Some(ms)) => format!("revision {revision} of {source_revision}, lag at most {ms} ms"),
        (_, None) => format!("revision {revision} of {source_revision}, catching up"),
    })
}

fn not_kept(outcome: &SwitchOutcome) -> Vec<String> {
    let passwords = outcome.existing_users.iter().map(|user| report::password_not_kept(user));
    outcome.users.omitted.iter().cloned().chain(passwords).collect()
}

fn switch_text(outcome: &SwitchOutcome, is_fenced: bool, pause_ms: u64) -> String {
    let SwitchOutcome { revision, compared_revision, keys, leases, users, .. } = outcome;
    let authentication = if users.is_enabled { ", and authentication enabled" } else { "" };
    let source = if is_fenced {
        "etcd refuses writes, with the alarm CORRUPT; its data is intact"
    } else {
        "etcd still takes writes: stop it"
    };
    let mut lines = vec![
        format!("switched at revision {revision} after a pause of {pause_ms} ms: move the clients"),
        format!(
            "{}, {}, {} and {}{authentication}",
            count(keys.to_owned(), "key"),
            count(leases.to_owned(), "lease"),
            count(users.users.len(), "user"),
            count(users.roles.len(), "role")
        ),
        format!("every key was compared at revision {compared_revision}, and each change since"),
        source.to_owned(),
    ];
    lines.extend(not_kept(outcome).iter().map(|sentence| format!("not kept: {sentence}")));
    lines.join("\n")
}

fn switch_json(outcome: &SwitchOutcome, is_fenced: bool, pause_ms: u64) -> Value {
    json!({
        "revision": outcome.revision.to_string(),
        "compared_revision": outcome.compared_revision.to_string(),
        "keys": outcome.keys.to_string(),
        "leases": outcome.leases.to_string(),
        "users": outcome.users.users.len().to_string(),
        "roles": outcome.users.roles.len().to_string(),
        "authentication": outcome.users.is_enabled,
        "fenced": is_fenced,
        "pause_ms": pause_ms,
        "not_kept": not_kept(outcome),
    })
}
