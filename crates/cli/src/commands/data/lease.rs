//! `mainstay lease`: grants, renews, shows and revokes leases.

use std::{io::Write, time::Duration};

use clap::{Args, Subcommand};
use mainstay_client::{Client, Lease, LeaseGranted, diagnosis::text::count};
use mainstay_world::{sleep, whole_ms};

use crate::{
    exit::Exit,
    flags::lease_id::LeaseId,
    output::{
        Output,
        format::{escaped, parse_duration, show_ms},
        stdio::{self, BufferedStdout},
        table::Table,
    },
};

/// The number of renewals within a time to live. With three, two renewals in a row may fail without
/// the lease expiring.
const RENEWALS: u32 = 3;

#[derive(Debug, Args)]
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
        id: LeaseId,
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
    List,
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
            LeaseCommand::List | LeaseCommand::Show { .. } => false,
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
            let ttl_ms = whole_ms(ttl);
            let lease = client.lease_grant(ttl_ms, id.id).await?.value;
            if id_only {
                stdio::line(&lease.id.to_string())?;
            } else {
                print_granted(lease, output, "lease {id} granted for {ttl}")?;
            }
        }
        LeaseCommand::Revoke { id } => {
            let id = id.checked(client, output).await?;
            let revoked = client.lease_revoke(id).await?.value;
            let mut screen = BufferedStdout::new();
            match output {
                Output::Simple => {
                    let keys = count(revoked.deleted, "key");
                    writeln!(screen, "lease {id} revoked, deleted {keys}")?;
                }
                Output::Table => {
                    let mut table = Table::new(&["LEASE", "DELETED", "REVISION"]);
                    let numbers = [id, revoked.deleted, revoked.revision];
                    table.row(numbers.map(|number| number.to_string()));
                    screen.write_all(table.render().as_bytes())?;
                }
                Output::Json => screen.json(&serde_json::json!({
                    "deleted": revoked.deleted.to_string(),
                    "revision": revoked.revision.to_string(),
                }))?,
            }
            screen.finish()?;
        }
        LeaseCommand::KeepAlive { id, once } => {
            let id = id.checked(client, output).await?;
            loop {
                let lease = client.lease_keep_alive(id).await?.value;
                print_granted(lease, output, "lease {id} renewed for {ttl}")?;
                if once {
                    break;
                }
                sleep(Duration::from_millis(lease.ttl_ms) / RENEWALS).await;
            }
        }
        LeaseCommand::List => list(client, output).await?,
        LeaseCommand::Show { id } => {
            let id = id.checked(client, output).await?;
            show(&client.lease(id).await?.value, output)?;
        }
    }
    Ok(Exit::Done)
}

fn print_granted(lease: LeaseGranted, output: Output, sentence: &str) -> anyhow::Result<()> {
    let mut screen = BufferedStdout::new();
    let (id, ttl) = (lease.id.to_string(), show_ms(lease.ttl_ms));
    match output {
        Output::Simple => {
            writeln!(screen, "{}", sentence.replace("{id}", &id).replace("{ttl}", &ttl))?;
        }
        Output::Table => {
            let mut table = Table::new(&["LEASE", "TTL"]);
            table.row([id, ttl]);
            screen.write_all(table.render().as_bytes())?;
        }
        Output::Json => screen.json(&serde_json::json!({ "id": id, "ttl_ms": lease.ttl_ms }))?,
    }
    screen.finish()
}

async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let response = client.leases().await?;
    let ids: Vec<_> = response.value.iter().map(u64::to_string).collect();
    let mut screen = BufferedStdout::new();
    match output {
        Output::Simple => {
            for id in ids {
                writeln!(screen, "{id}")?;
            }
        }
        Output::Table => {
            let mut table = Table::new(&["LEASE"]);
            for id in ids {
                table.row([id]);
            }
            screen.write_all(table.render().as_bytes())?;
        }
        Output::Json => screen.json(&serde_json::json!({
            "revision": response.header.revision.to_string(),
            "leases": ids,
        }))?,
    }
    screen.finish()
}

fn show(lease: &Lease, output: Output) -> anyhow::Result<()> {
    let mut screen = BufferedStdout::new();
    match output {
        Output::Simple => {
            let (ttl, left) = (show_ms(lease.ttl_ms), left(lease));
            writeln!(screen, "lease {}, ttl {ttl}, {left} left", lease.id)?;
            for key in &lease.keys {
                writeln!(screen, "{}", escaped(key))?;
            }
        }
        Output::Table => {
            let mut table = Table::new(&["LEASE", "TTL", "LEFT", "KEY"]);
            let (id, ttl) = (lease.id.to_string(), show_ms(lease.ttl_ms));
            let left = left(lease);
            if lease.keys.is_empty() {
                table.row([id.clone(), ttl.clone(), left.clone(), "-".to_owned()]);
            }
            for key in &lease.keys {
                table.row([id.clone(), ttl.clone(), left.clone(), escaped(key)]);
            }
            screen.write_all(table.render().as_bytes())?;
        }
        Output::Json => {
            let keys: Vec<_> = lease
                .keys
                .iter()
                .map(|key| crate::output::format::Encoding::Base64.show(key))
                .collect();
            screen.json(&serde_json::json!({
                "id": lease.id.to_string(),
                "ttl_ms": lease.ttl_ms,
                "remaining_ms": lease.remaining_ms,
                "keys": keys,
            }))?;
        }
    }
    screen.finish()
}

/// The remaining time of a lease, with one decimal.
fn left(lease: &Lease) -> String {
    format!("{}.{}s", lease.remaining_ms / 1_000, lease.remaining_ms % 1_000 / 100)
}
