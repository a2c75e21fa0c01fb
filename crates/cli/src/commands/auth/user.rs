//! `mainstay user`: adds, changes and lists users.

use anyhow::ensure;
use clap::{Args, Subcommand};
use mainstay_client::{AuthChange, Client, Password, User};

use crate::{
    commands::auth::enable::{add_name, change_auth},
    exit::{Exit, UsageError},
    flags::credentials::UserArgument,
    output::{
        Output,
        format::legible_line,
        stdio,
        table::{Table, yes_or_no},
    },
};

#[derive(Debug, Args)]
pub(crate) struct UserArguments {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user; asks for its password unless it is given
    Add {
        /// The new user
        #[arg(value_name = "NAME[:PASSWORD]", env = "MAINSTAY_NEW_USER", hide_env_values = true)]
        account: UserArgument,
        /// Add a user that can only log in by certificate
        #[arg(long)]
        no_password: bool,
        /// Succeed if the user exists with another password, and leave that as it is
        #[arg(long, env = "MAINSTAY_IF_MISSING")]
        if_missing: bool,
    },
    /// Change a user's password, which also invalidates the user's tokens
    Passwd {
        /// The user
        #[arg(value_name = "NAME[:PASSWORD]")]
        account: UserArgument,
    },
    /// Delete a user
    Delete {
        /// The user
        name: String,
    },
    /// Grant a role to a user
    GrantRole {
        /// The user
        #[arg(value_name = "USER")]
        account: String,
        /// The role
        role: String,
    },
    /// Revoke a role from a user
    RevokeRole {
        /// The user
        #[arg(value_name = "USER")]
        account: String,
        /// The role
        role: String,
    },
    /// Show the roles of a user
    Get {
        /// The user
        name: String,
    },
    /// List all users
    List,
}

impl UserArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !matches!(self.command, UserCommand::Get { .. } | UserCommand::List)
    }
}

pub(crate) async fn run(
    arguments: UserArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let new_password = |user: &UserArgument| user.new_password().map(Password::new);
    let change = match arguments.command {
        UserCommand::Add { account, no_password, if_missing } => {
            ensure!(
                !(no_password && account.has_password()),
                UsageError("give either NAME:PASSWORD, or NAME with --no-password".to_owned())
            );
            let password = if no_password { None } else { Some(new_password(&account)?) };
            let add = AuthChange::AddUser { name: account.name, password };
            return add_name(&add, if_missing, client, output).await;
        }
        UserCommand::Passwd { account } => {
            let password = new_password(&account)?;
            AuthChange::ChangePassword { name: account.name, password }
        }
        UserCommand::Delete { name } => AuthChange::DeleteUser { name },
        UserCommand::GrantRole { account, role } => AuthChange::GrantRole { user: account, role },
        UserCommand::RevokeRole { account, role } => AuthChange::RevokeRole { user: account, role },
        UserCommand::Get { name } => return show(&[client.user(&name).await?.value], output),
        UserCommand::List => return show(&client.users().await?.value, output),
    };
    change_auth(&change, client, output).await
}

fn show(users: &[User], output: Output) -> anyhow::Result<Exit> {
    let (mut text, mut table) = (String::new(), Table::new(&["USER", "ROLES", "PASSWORD"]));
    for User { name, roles, has_password, .. } in users {
        text += &format!("{}\t{}\n", legible_line(name), legible_line(&roles.join(",")));
        table.row([name.clone(), roles.join(", "), yes_or_no(*has_password).to_owned()]);
    }
    stdio::show(output, &users, &text, table)
}
