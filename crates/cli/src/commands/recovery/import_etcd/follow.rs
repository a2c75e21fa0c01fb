//! `--follow` and `--switch`: runs a [`Follower`], and shows its lag and the result of the switch.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use futures_util::TryFutureExt as _;
use mainstay_client::{Client, diagnosis::text::count};
use mainstay_etcd_migration::import::{
    Fence, FollowLag, Follower, Importer, SwitchOutcome, unmark_users,
};
use mainstay_world::whole_ms;
use serde_json::{Value, json};

use super::{classified, report::users_not_kept, require_no_later_write};
use crate::{
    exit::{CommandRefused, Exit, UsageError},
    output::{
        Output,
        error_report::note,
        format::{parse_duration, show_ms},
        stdio::{line, show_text},
    },
    signals::Signals,
};

/// The default of `--quiet-for` without a fence: longer than Kubernetes' controllers leave between two writes.
const QUIET_DEFAULT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct FollowArguments {
    /// After the copy, keep the cluster at etcd's revisions and show the lag, until the switch
    #[arg(long, conflicts_with_all = ["dry_run", "abandon"])]
    pub(super) follow: bool,
    /// Compare the following cluster with etcd, fence etcd, and make the cluster take
    /// writes; --follow may be running meanwhile
    #[arg(long, conflicts_with_all = ["dry_run", "abandon"])]
    pub(super) switch: bool,
    /// Make etcd refuse all writes, with an alarm that `etcdctl alarm disarm` clears; this is the
    /// default
    #[arg(long, requires = "switch")]
    fence: bool,
    /// For how long etcd must have had no write before the switch [default: no wait, or 5s with
    /// --accept-missing-writes]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    #[arg(requires = "switch")]
    quiet_for: Option<Duration>,
}

impl FollowArguments {
    /// Refuses a switch of a cluster that does not follow, and a flag that following would ignore.
    pub(super) async fn check(
        &self,
        client: &Client,
        accepts_missing_writes: bool,
    ) -> anyhow::Result<()> {
        if accepts_missing_writes && self.follow && !self.switch {
            let why = "--follow misses no write; give --accept-missing-writes with --switch";
            return Err(UsageError(why.to_owned()).into());
        }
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
    fence: Option<&Client>,
    importer: Importer<'_>,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut follower = Follower::new(importer, arguments.follow);
    let mut interruption = Signals::stopping()?;
    if !arguments.switch {
        interruption.or(follower.run().map_err(classified)).await.context(
            "following has stopped; if it had begun, the cluster refuses writes: repeat the \
             command to go on, or give it up with --abandon",
        )?;
        note("the import was switched by another command", output);
        return Ok(Exit::Done);
    }
    let prepare = async {
        follower.prepare_switch().await?;
        if let Some(quiet) = arguments.quiet_for.or(fence.is_none().then_some(QUIET_DEFAULT)) {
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
    let outcome = follower.switch(fence).await.map_err(classified).with_context(|| {
        "the switch is not confirmed: while `mainstay status` shows the cluster as read-only, \
         repeat the command; otherwise it has switched"
    })?;
    let pause_ms = whole_ms(outcome.paused_at.elapsed());
    unmark_users(follower.importer().client()).await.map_err(classified)?;
    require_no_later_write(follower.importer()).await?;
    let document = switch_json(&outcome, pause_ms);
    show_text(output, &document, &switch_text(&outcome, pause_ms))?;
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

fn switch_text(outcome: &SwitchOutcome, pause_ms: u64) -> String {
    let SwitchOutcome { revision, compared_revision, keys, leases, .. } = outcome;
    let users = &outcome.users.source;
    let authentication = if users.is_enabled { ", and authentication enabled" } else { "" };
    let source = match outcome.fence {
        Some(Fence::Alarm) => "etcd refuses writes, with the alarm CORRUPT; its data is intact",
        Some(Fence::ReadOnly) => "the source is read-only until `mainstay read-only off`",
        None => "etcd still takes writes: stop it",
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
    lines.extend(
        users_not_kept(&outcome.users).iter().map(|sentence| format!("not kept: {sentence}")),
    );
    lines.join("\n")
}

fn switch_json(outcome: &SwitchOutcome, pause_ms: u64) -> Value {
    json!({
        "revision": outcome.revision.to_string(),
        "compared_revision": outcome.compared_revision.to_string(),
        "keys": outcome.keys.to_string(),
        "leases": outcome.leases.to_string(),
        "users": outcome.users.source.users.len().to_string(),
        "roles": outcome.users.source.roles.len().to_string(),
        "authentication": outcome.users.source.is_enabled,
        "fenced": outcome.fence.is_some(),
        "pause_ms": pause_ms,
        "not_kept": users_not_kept(&outcome.users),
    })
}
