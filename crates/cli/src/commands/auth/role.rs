//! `mainstay role`: adds, changes and lists roles.

use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use mainstay_admin::tables::limit_text;
use mainstay_client::{
    AuthChange, Client, KeyAccess, Permission, Role,
    command::{KeyRange, RangeEnd},
};

use crate::{
    commands::auth::enable::{add_name, change_auth},
    exit::{Exit, UsageError},
    flags::assignment::{by_key, parse_assignment, without_json_position},
    output::{Output, format::legible_line, stdio, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct RoleArguments {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Add a role, unless it exists
    Add {
        /// The new role
        name: String,
        /// Succeed if the role exists, and leave it as it is
        #[arg(long, env = "MAINSTAY_IF_MISSING")]
        if_missing: bool,
    },
    /// Delete a role, and revoke it from all users
    Delete {
        /// The role
        name: String,
    },
    /// Allow a role to read or write keys
    GrantPermission {
        /// The role
        role: String,
        /// What to allow
        #[arg(value_enum)]
        access: AccessArgument,
        #[command(flatten)]
        keys: KeysArguments,
    },
    /// Revoke a role's permission for exactly this key or range
    RevokePermission {
        /// The role
        role: String,
        #[command(flatten)]
        keys: KeysArguments,
    },
    /// Limit the total space, requests, watches and leases of a role's users
    #[command(
        after_help = "space:    all versions of the keys that the role may write, and its users' leases\n\
    requests: per second on each node; 0 blocks the role, except that its leases are renewed\n\
    bytes:    per second, written and read through each node\n\
    watches:  open on each node\n\
    leases:   in the cluster"
    )]
    Limit {
        /// The role
        role: String,
        /// The limits to change, as in space=64MiB or requests=200/s; the value off removes one
        #[arg(value_name = "LIMIT=VALUE", required = true, value_parser = parse_assignment)]
        limits: Vec<(String, String)>,
    },
    /// Show the permissions and limits of a role
    Get {
        /// The role
        name: String,
    },
    /// List all roles
    List,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AccessArgument {
    /// Read and watch
    Read,
    /// Write and delete
    Write,
    /// Both
    Readwrite,
}

#[derive(Debug, Args)]
struct KeysArguments {
    /// The key, or the first one
    key: String,
    /// The end of the range, which is not part of it
    range_end: Option<String>,
    /// Mean all keys with this prefix
    #[arg(long, conflicts_with_all = ["range_end", "from_key"])]
    prefix: bool,
    /// Mean all keys from this one on
    #[arg(long, conflicts_with = "range_end")]
    from_key: bool,
    /// Allow an empty KEY, which with --prefix stands for all keys
    #[arg(long)]
    force: bool,
}

impl KeysArguments {
    fn range(self) -> Result<KeyRange, UsageError> {
        let key = Bytes::from(self.key);
        let is_range = self.prefix || self.from_key || self.range_end.is_some();
        if key.is_empty() && !(is_range && self.force) {
            let why =
                "the key is empty, so nothing was changed; for all keys, write '' --prefix --force";
            return Err(UsageError(why.to_owned()));
        }
        if let Some(end @ ("prefix" | "from-key")) = self.range_end.as_deref()
            && !self.force
        {
            return Err(UsageError(format!(
                "{end} would be the end of a range, so nothing was changed; write --{end}, or add --force \
                 if you mean that range"
            )));
        }
        if self.prefix && !key.is_empty() {
            return Ok(KeyRange::prefix(key));
        }
        // The smallest key stands for the empty prefix.
        let start = if key.is_empty() { Bytes::from_static(b"\0") } else { key };
        let end = match self.range_end {
            _ if self.prefix || self.from_key => RangeEnd::Unbounded,
            Some(end) => RangeEnd::Before(end.into()),
            None => RangeEnd::Single,
        };
        Ok(KeyRange { start, end })
    }
}

impl RoleArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !matches!(self.command, RoleCommand::Get { .. } | RoleCommand::List)
    }
}

pub(crate) async fn run(
    arguments: RoleArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let change = match arguments.command {
        RoleCommand::Add { name, if_missing } => {
            return add_name(&AuthChange::AddRole { name }, if_missing, client, output).await;
        }
        RoleCommand::Delete { name } => AuthChange::DeleteRole { name },
        RoleCommand::GrantPermission { role, access, keys } => {
            let access = match access {
                AccessArgument::Read => KeyAccess::Read,
                AccessArgument::Write => KeyAccess::Write,
                AccessArgument::Readwrite => KeyAccess::ReadWrite,
            };
            let permission = Permission { range: keys.range()?, access };
            AuthChange::GrantPermission { role, permission }
        }
        RoleCommand::RevokePermission { role, keys } => {
            AuthChange::RevokePermission { role, keys: keys.range()? }
        }
        RoleCommand::Limit { role, limits } => return limit(&role, &limits, client, output).await,
        RoleCommand::Get { name } => return show(&[client.role(&name).await?.value], output),
        RoleCommand::List => return show(&client.roles().await?.value, output),
    };
    change_auth(&change, client, output).await
}

async fn limit(
    role: &str,
    limits: &[(String, String)],
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let changed =
        client.limit_role(role, &by_key(limits)?).await.map_err(without_json_position)?.value;
    // The change is made, so a failure to read it back is no error of the command.
    if client.auth_status().await.is_ok_and(|status| !status.value.enabled) {
        stdio::note("authentication is disabled, so the limits of roles apply to nobody yet");
    }
    match client.role(role).await {
        Ok(role) => show(&[role.value], output),
        Err(_unread) => {
            stdio::show_text(output, &changed, "the limits are changed").map(|()| Exit::Done)
        }
    }
}

fn show(roles: &[Role], output: Output) -> anyhow::Result<Exit> {
    let mut text = String::new();
    let mut table = Table::new(&["ROLE", "LIMITS", "PERMISSIONS"]).with_whole_last_column();
    for role in roles {
        let permissions: Vec<String> = role.permissions.iter().map(described).collect();
        text += &format!("{}\n", legible_line(&role.name));
        text.extend(permissions.iter().map(|it| format!("  {}\n", legible_line(it))));
        let limits: Vec<String> = role.limits.iter().map(limit_text).collect();
        text.extend(limits.iter().map(|it| format!("  limit {it}\n")));
        table.row([
            role.name.clone(),
            if limits.is_empty() { "-".to_owned() } else { limits.join(", ") },
            permissions.join("; "),
        ]);
    }
    stdio::show(output, &roles, &text, table)
}

fn described(permission: &Permission) -> String {
    let access = match permission.access {
        KeyAccess::Read => "read",
        KeyAccess::Write => "write",
        KeyAccess::ReadWrite => "readwrite",
    };
    let KeyRange { start, end } = &permission.range;
    let keys = match end {
        RangeEnd::Single => start.escape_ascii().to_string(),
        RangeEnd::Before(end) => format!("[{}, {})", start.escape_ascii(), end.escape_ascii()),
        RangeEnd::Unbounded if start[..] == *b"\0" => "all keys".to_owned(),
        RangeEnd::Unbounded => format!("from {} on", start.escape_ascii()),
    };
    format!("{access} {keys}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_a_key_a_range_a_prefix_or_all() {
        let describe = |key: &str, range_end: Option<&str>, prefix, from_key| {
            let (key, range_end) = (key.to_owned(), range_end.map(str::to_owned));
            let range = KeysArguments { key, range_end, prefix, from_key, force: true }
                .range()
                .expect("is forced");
            described(&Permission { range, access: KeyAccess::Read })
        };
        assert_eq!(describe("a", None, false, false), "read a");
        assert_eq!(describe("a", Some("c"), false, false), "read [a, c)");
        assert_eq!(describe("a", None, true, false), "read [a, b)");
        assert_eq!(describe("a", None, false, true), "read from a on");
        assert_eq!(describe("", None, true, false), "read all keys");
        assert_eq!(describe("", None, false, true), "read all keys");
    }
}
