//! The audit log: who did what, and with which outcome.
//!
//! The message of a line is the outcome: `allowed` only for a request that was carried out, else
//! `refused`, `dry run` or `outcome unknown`.
//!
//! The lines are `tracing` events with the target [`AUDIT_TARGET`], which the program writes to a
//! separate destination. Administration, logins and refusals have the level `info`, and writes the
//! level `debug`. While the target is disabled, a line costs one atomic load. Lines contain keys,
//! but no values and no secrets.

pub(crate) mod refusals;

use std::fmt;

use mainstay_kv::{Command, Import, KeyRange, Operation, RangeEnd, SiteCommand, Txn, text};
use tracing::{debug, info};

use crate::context::RequestContext;

/// The target of the events of the audit log.
pub const AUDIT_TARGET: &str = "mainstay_audit";

/// The longest text about one request, in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = 1_024;

/// Records that a request was carried out; `user` is only called if the event is enabled.
pub(crate) fn allowed(
    operation: &'static str,
    user: impl Fn() -> String,
    context: &RequestContext,
    command: Option<&Command>,
) {
    let RequestContext { client, trace_id, .. } = context;
    let subject = || command.map(subject).unwrap_or_default();
    let trace_id = TraceId(trace_id);
    let outcome = if context.dry_run && command.is_some() { "dry run" } else { "allowed" };
    if command.is_some_and(is_write) {
        debug!(
            target: AUDIT_TARGET,
            operation, user = user(), %client, %trace_id, subject = subject(), "{outcome}"
        );
    } else {
        info!(
            target: AUDIT_TARGET,
            operation, user = user(), %client, %trace_id, subject = subject(), "{outcome}"
        );
    }
}

/// Records an administrative request that was not refused.
pub(crate) fn administered(
    operation: &'static str,
    user: impl Fn() -> String,
    context: &RequestContext,
    subject: &str,
    outcome: &'static str,
) {
    let (client, trace_id) = (context.client, TraceId(&context.trace_id));
    info!(
        target: AUDIT_TARGET,
        operation, user = user(), %client, %trace_id, subject = bounded(subject, TEXT_BYTES_MAX),
        "{outcome}"
    );
}

/// Text from a client for a record: on one line, and cut with `...` after `bytes_max`.
pub(crate) fn bounded(text: &str, bytes_max: usize) -> String {
    let mut line = String::new();
    for character in text.chars() {
        if line.len() + character.len_utf8() > bytes_max {
            return line + "...";
        }
        if character.is_control() {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}

/// Whether a command belongs to the ordinary work of clients.
const fn is_write(command: &Command) -> bool {
    match command {
        // An import that follows its source sends these all the time.
        Command::Import(step) => matches!(step, Import::Pairs { .. } | Import::Leases { .. }),
        Command::Site(command) => matches!(**command, SiteCommand::ExtendLease { .. }),
        other => !matches!(other, Command::Auth(_) | Command::Configure(_)),
    }
}

/// Describes the subject of a command, such as its keys.
pub(crate) fn subject(command: &Command) -> String {
    let subject = match command {
        Command::Put(put) => put.key.escape_ascii().to_string(),
        Command::Delete(delete) => range_text(&delete.range),
        Command::Txn(txn) => {
            let mut keys = Vec::new();
            add_written(txn, &mut keys);
            keys.join(" ")
        }
        Command::Compact { revision } => format!("revision {revision}"),
        Command::LeaseGrant { id, .. } | Command::LeaseRevoke { id } => format!("lease {id}"),
        Command::Auth(command) => text::auth_change(command),
        Command::Configure(settings) => text::settings(&settings.values()),
        Command::Site(command) => match &**command {
            SiteCommand::ChangeSettings(values) => text::settings(values),
            SiteCommand::ExtendLease { id, .. } => format!("lease {id}"),
            _ => String::new(),
        },
        Command::Import(step) => import_text(step),
        _ => String::new(),
    };
    bounded(&subject, TEXT_BYTES_MAX)
}

fn import_text(step: &Import) -> String {
    match step {
        Import::Begin { source } => format!("begin, from cluster {source:x}"),
        Import::Forget { keys } => format!("delete {} keys", keys.len()),
        Import::Leases { ended, granted } => {
            format!("grant {} leases, revoke {}", granted.len(), ended.len())
        }
        Import::Pairs { pairs, .. } => format!("write {} keys", pairs.len()),
        Import::End { revision, .. } => format!("end, at revision {revision}"),
    }
}

/// Adds the keys that a transaction may write.
fn add_written(txn: &Txn, keys: &mut Vec<String>) {
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(_) => {}
            Operation::Put(put) => keys.push(put.key.escape_ascii().to_string()),
            Operation::Delete(delete) => keys.push(range_text(&delete.range)),
            Operation::Txn(nested) => add_written(nested, keys),
        }
    }
}

fn range_text(range: &KeyRange) -> String {
    let start = range.start.escape_ascii();
    match &range.end {
        RangeEnd::Single => start.to_string(),
        RangeEnd::Before(end) => format!("[{start}, {})", end.escape_ascii()),
        RangeEnd::Unbounded => format!("[{start}, ...)"),
    }
}

struct TraceId<'a>(&'a [u8; 16]);

impl fmt::Display for TraceId<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match u128::from_be_bytes(*self.0) {
            0 => formatter.write_str("none"),
            id => write!(formatter, "{id:032x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use bytes::Bytes;
    use mainstay_kv::{AuthCommand, Delete, Put, auth::Secret};

    fn key(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn a_line_names_the_keys_and_neither_values_nor_secrets() {
        let put =
            Put { key: key("a\n"), value: Some(key("hidden")), lease: None, want_previous: false };
        let delete = Delete { range: KeyRange::prefix(key("b/")), want_previous: false };
        let nested =
            Txn { compares: vec![], success: vec![Operation::Delete(delete)], failure: vec![] };
        let txn = Txn {
            compares: vec![],
            success: vec![Operation::Put(put.clone())],
            failure: vec![Operation::Txn(nested)],
        };
        assert_eq!(subject(&Command::Put(put)), "a\\n");
        assert_eq!(subject(&Command::Txn(txn)), "a\\n [b/, b0)");
        let password = Some(Secret::new(key("hidden")));
        let add = Command::Auth(AuthCommand::AddUser { name: "ann".to_owned(), password });
        assert_eq!(subject(&add), "add the user 'ann'");
        assert!(!is_write(&add));
    }
}
