//! `mainstay lease`: grants, renews, shows and revokes leases.

use std::time::Duration;

use clap::{Args, Subcommand};
use mainstay_client::{
    Client, Deleted, Lease, LeaseGranted, LeasesRevoked, diagnosis::text::count,
};
use mainstay_world::{sleep, whole_ms};
use serde_json::json;

use crate::{
    exit::Exit,
    flags::lease_id::LeaseId,
    output::{
        Output,
        format::{Encoding, escaped, parse_duration, show_ms},
        stdio,
        table::{Table, or_dash},
    },
};

/// The number of renewals within a time to live. With three, two renewals in a row may fail without
/// the lease expiring.
const RENEWALS: u32 = 3;

/// The most calls that revoke the leases of a user; enough for all that a store can hold.
const REVOCATION_CALLS_MAX: u32 = 200;

#[derive(Debug, Args)]
#[command(
    after_help = "Lease ids are printed in decimal. You can also give the 16 hexadecimal digits \
    that etcdctl prints,\nor a hexadecimal number after 0x."
)]
pub(crate) struct LeaseArguments {
    #[command(subcommand)]
    command: LeaseCommand,
}

#[derive(Debug, Subcommand)]
enum LeaseCommand {
    /// Grant a lease and print its id
    Grant {
        /// Time to live without a renewal: 500ms, 10s, 2m, 1h; a number without a unit is seconds
        #[arg(value_parser = parse_duration)]
        ttl: Duration,
        /// The id [default: chosen by the store]
        #[arg(long, env = "MAINSTAY_ID", default_value = "0", hide_default_value = true)]
        id: LeaseId,
        /// Print the id alone, whatever --output says
        #[arg(long, env = "MAINSTAY_ID_ONLY")]
        id_only: bool,
    },
    /// Revoke a lease and delete its keys
    Revoke {
        /// The lease, in decimal or as etcdctl prints it
        #[arg(required_unless_present = "of_user")]
        id: Option<LeaseId>,
        /// Revoke all leases that this user has granted
        #[arg(long, value_name = "NAME", conflicts_with = "id")]
        of_user: Option<String>,
    },
    /// Renew a lease repeatedly until interrupted
    KeepAlive {
        /// The lease, in decimal or as etcdctl prints it
        id: LeaseId,
        /// Renew it once
        #[arg(long, env = "MAINSTAY_ONCE")]
        once: bool,
    },
    /// List all leases
    List {
        /// List only the leases that this user has granted
        #[arg(long, env = "MAINSTAY_OF_USER", value_name = "NAME")]
        of_user: Option<String>,
    },
    /// Show a lease and its keys
    Show {
        /// The lease, in decimal or as etcdctl prints it
        id: LeaseId,
    },
}

impl LeaseArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        match self.command {
            LeaseCommand::Grant { .. }
            | LeaseCommand::Revoke { .. }
            | LeaseCommand::KeepAlive { .. } => true,
            LeaseCommand::List { .. } | LeaseCommand::Show { .. } => false,
        }
    }
}

pub(crate) async fn run(
    arguments: LeaseArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    match arguments.command {
        LeaseCommand::Grant { ttl, id, id_only } => {
            let lease = client.lease_grant(whole_ms(ttl), id.id).await?.value;
            if id_only {
                return stdio::line(&lease.id.to_string()).map(|()| Exit::Done);
            }
            show_granted(lease, "granted", output)
        }
        LeaseCommand::Revoke { id: None, of_user } => {
            revoke_of(&of_user.unwrap_or_default(), client, output).await
        }
        LeaseCommand::Revoke { id: Some(id), .. } => {
            let id = id.checked(client, output).await?;
            let revoked = client.lease_revoke(id).await?.value;
            let Deleted { deleted, revision } = revoked;
            let text = format!("lease {id} revoked, deleted {}", count(deleted, "key"));
            let table =
                Table::of_row([("LEASE", &id), ("DELETED", &deleted), ("REVISION", &revision)]);
            stdio::show(output, &json!(revoked), &text, table)
        }
        LeaseCommand::KeepAlive { id, once } => {
            let id = id.checked(client, output).await?;
            loop {
                let lease = client.lease_keep_alive(id).await?.value;
                let exit = show_granted(lease, "renewed", output)?;
                if once {
                    return Ok(exit);
                }
                sleep(Duration::from_millis(lease.ttl_ms) / RENEWALS).await;
            }
        }
        LeaseCommand::List { of_user } => list(of_user.as_deref(), client, output).await,
        LeaseCommand::Show { id } => {
            let id = id.checked(client, output).await?;
            show(&client.lease(id).await?.value, output)
        }
    }
}

fn show_granted(lease: LeaseGranted, verb: &str, output: Output) -> anyhow::Result<Exit> {
    let (id, ttl) = (lease.id.to_string(), show_ms(lease.ttl_ms));
    let (text, table) =
        (format!("lease {id} {verb} for {ttl}"), Table::of_row([("LEASE", &id), ("TTL", &ttl)]));
    stdio::show(output, &json!({ "id": id, "ttl_ms": lease.ttl_ms }), &text, table)
}

async fn revoke_of(user: &str, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let mut step = client.revoke_leases_of(user).await?.value;
    let mut revoked = step.revoked;
    for _call in 1..REVOCATION_CALLS_MAX {
        if !step.more {
            break;
        }
        step = client.revoke_leases_of(user).await?.value;
        revoked += step.revoked;
    }
    if step.more {
        stdio::note(
            "the user still has leases; if it keeps granting new ones, block its role with \
             mainstay role limit ROLE requests=0",
        );
    }
    let text = format!("revoked {} of {}", count(revoked, "lease"), escaped(user.as_bytes()));
    stdio::show(
        output,
        &LeasesRevoked { revoked, more: step.more },
        &text,
        Table::of_row([("REVOKED", &revoked)]),
    )
}

async fn list(user: Option<&str>, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let response = match user {
        Some(user) => client.leases_of(user).await?,
        None => client.leases().await?,
    };
    let ids: Vec<_> = response.value.iter().map(u64::to_string).collect();
    let table = Table::of(&ids).column("LEASE", |id| id).table();
    let document = json!({ "revision": response.header.revision.to_string(), "leases": ids });
    stdio::show(output, &document, &ids.join("\n"), table)
}

fn show(lease: &Lease, output: Output) -> anyhow::Result<Exit> {
    let (id, ttl, left) = (lease.id.to_string(), show_ms(lease.ttl_ms), left(lease));
    let mut text = format!("lease {id}, ttl {ttl}, {left} left");
    let user = lease.user.as_ref().map(|user| escaped(user.as_bytes()));
    text.extend(user.iter().map(|user| format!(", granted by {user}")));
    let user = or_dash(user);
    let mut table = Table::new(&["LEASE", "TTL", "LEFT", "KEY", "USER"]);
    if lease.keys.is_empty() {
        table.row([id.clone(), ttl.clone(), left.clone(), "-".to_owned(), user.clone()]);
    }
    for key in lease.keys.iter().map(|key| escaped(key)) {
        text.extend(["\n", &key]);
        table.row([id.clone(), ttl.clone(), left.clone(), key, user.clone()]);
    }
    let keys: Vec<_> = lease.keys.iter().map(|key| Encoding::Base64.show(key)).collect();
    let Lease { ttl_ms, remaining_ms, .. } = lease;
    let document = json!({
        "id": id, "ttl_ms": ttl_ms, "remaining_ms": remaining_ms, "keys": keys, "user": lease.user,
    });
    stdio::show(output, &document, &text, table)
}

/// The remaining time of a lease, with one decimal.
fn left(lease: &Lease) -> String {
    format!("{}.{}s", lease.remaining_ms / 1_000, lease.remaining_ms % 1_000 / 100)
}
