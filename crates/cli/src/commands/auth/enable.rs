//! `mainstay auth`: enables and disables authentication.

use clap::{Args, Subcommand};
use mainstay_client::{AuthChange, AuthChanged, CallError, Client, ErrorCode};

use crate::{
    exit::Exit,
    output::{
        Output,
        stdio::{note, show_text},
    },
};

#[derive(Debug, Args)]
#[command(
    after_help = "Before it is enabled, there must be a user root with role root:\n  mainstay user \
    add root\n  mainstay user grant-role root root\n  mainstay auth enable"
)]
pub(crate) struct AuthArguments {
    #[command(subcommand)]
    command: AuthCommand,
}

#[derive(Debug, Clone, Copy, Subcommand)]
enum AuthCommand {
    /// Enable authentication, so that every client must identify itself as a user
    Enable,
    /// Disable authentication, so that every client has full access
    Disable,
    /// Show whether authentication is enabled
    Status,
}

impl AuthArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !matches!(self.command, AuthCommand::Status)
    }
}

pub(crate) async fn run(
    arguments: &AuthArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let change = match arguments.command {
        AuthCommand::Enable => AuthChange::Enable {},
        AuthCommand::Disable => AuthChange::Disable {},
        AuthCommand::Status => {
            let status = client.auth_status().await?.value;
            let state = if status.enabled { "enabled" } else { "disabled" };
            show_text(
                output,
                &status,
                &format!("{state}, auth revision {}", status.auth_revision),
            )?;
            return Ok(Exit::Done);
        }
    };
    change_auth(&change, client, output).await
}

/// Makes a change and shows the auth revision after it.
pub(super) async fn change_auth(
    change: &AuthChange,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    show_change(client.change_auth(change).await?.value, output)
}

/// Adds a user or a role. With `if_missing`, one that exists is no error.
pub(super) async fn add_name(
    add: &AuthChange,
    if_missing: bool,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let exists = |error: &CallError| {
        error.has_code(ErrorCode::UserExists) || error.has_code(ErrorCode::RoleExists)
    };
    match client.change_auth(add).await {
        Err(error) if if_missing && exists(&error) => {
            note("it exists already; nothing was changed");
            Ok(Exit::Done)
        }
        result => show_change(result?.value, output),
    }
}

fn show_change(changed: AuthChanged, output: Output) -> anyhow::Result<Exit> {
    show_text(output, &changed, &format!("done, auth revision {}", changed.auth_revision))?;
    Ok(Exit::Done)
}
