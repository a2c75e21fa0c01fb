//! The audit log: who did what, and with which outcome.
//!
//! The message of a line is the outcome: `allowed` only for a request that was carried out, else
//! `condition failed`, `repeated`, `refused`, `dry run` or `outcome unknown`. The line of a write
//! has its revision, and says how many keys it has written and deleted.
//!
//! The lines are `tracing` events with the target [`AUDIT_TARGET`], which the program writes to a
//! separate destination. Administration, logins and refusals have the level `info`, and writes the
//! level `debug`. While the target is disabled, a line costs one atomic load. Lines contain keys,
//! but no values and no secrets.

pub(crate) mod refusals;

use std::fmt;

use mainstay_kv::{
    Command, Import, KeyRange, Operation, OperationOutcome, Outcome, RangeEnd, SiteCommand, Txn,
    TxnOutcome, text,
};
use tracing::{Level, debug, enabled, info};

use crate::{auth::rules::Access, context::RequestContext, response::WriteResult};

/// The target of the events of the audit log.
pub const AUDIT_TARGET: &str = "mainstay_audit";

/// The longest text about one request, in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = 1_024;

/// Records that a request was carried out; `user` is only called if the event is enabled.
pub(crate) fn allowed(
    operation: &'static str,
    user: impl Fn() -> String,
    context: &RequestContext,
    write: Option<(&Command, &WriteResult<Outcome>)>,
) {
    let RequestContext { client, trace_id, .. } = context;
    let trace_id = TraceId(trace_id);
    let Some((command, result)) = write else {
        return info!(
            target: AUDIT_TARGET,
            operation, user = user(), %client, %trace_id, subject = "", "allowed"
        );
    };
    if is_write(command) && !enabled!(target: AUDIT_TARGET, Level::DEBUG) {
        return;
    }
    let Effect { subject, written, deleted } = Effect::of(command, &result.outcome);
    let has_failed =
        matches!(&result.outcome, Outcome::Txn(outcome) if has_failed(command, outcome));
    let outcome = match (context.dry_run, result.repeated) {
        (true, _) => "dry run",
        (false, true) => "repeated",
        (false, false) if has_failed && written + deleted == 0 => "condition failed",
        (false, false) => "allowed",
    };
    let (subject, revision) = (bounded(&subject, TEXT_BYTES_MAX), result.revision);
    if is_write(command) {
        debug!(
            target: AUDIT_TARGET,
            operation, user = user(), %client, %trace_id, subject, revision, written, deleted,
            "{outcome}"
        );
    } else {
        info!(
            target: AUDIT_TARGET,
            operation, user = user(), %client, %trace_id, subject, revision, "{outcome}"
        );
    }
}

/// Records a write that was proposed, and whose outcome this node has not learnt.
pub(crate) fn unknown(
    operation: &'static str,
    user: impl Fn() -> String,
    context: &RequestContext,
    command: &Command,
) {
    if is_write(command) && !enabled!(target: AUDIT_TARGET, Level::DEBUG) {
        return;
    }
    let (client, trace_id) = (context.client, TraceId(&context.trace_id));
    let subject = match command {
        Command::Txn(txn) => {
            Access::Txn(txn).first_key().unwrap_or_default().escape_ascii().to_string()
        }
        other => subject(other),
    };
    let subject = bounded(&subject, TEXT_BYTES_MAX);
    // This is the level of administration, which is always enabled if writes are.
    info!(target: AUDIT_TARGET, operation, user = user(), %client, %trace_id, subject, "outcome unknown");
}

/// What a write has changed.
#[derive(Debug, Default, PartialEq, Eq)]
struct Effect {
    subject: String,
    /// The numbers of keys.
    written: u64,
    deleted: u64,
}

impl Effect {
    fn of(command: &Command, outcome: &Outcome) -> Self {
        let mut effect = Self { subject: subject(command), ..Self::default() };
        match (command, outcome) {
            (Command::Txn(txn), Outcome::Txn(outcome)) => {
                effect.add(txn, outcome);
                if let Some(key) =
                    Access::Txn(txn).first_key().filter(|_key| effect.subject.is_empty())
                {
                    effect.subject = key.escape_ascii().to_string();
                }
            }
            (_, Outcome::Put(_)) => effect.written = 1,
            (_, Outcome::Deleted(outcome)) => effect.deleted = outcome.deleted,
            (Command::LeaseRevoke { .. }, Outcome::LeaseRevoked { deleted }) => {
                effect.deleted = *deleted
            }
            (Command::Site(site), Outcome::LeaseRevoked { deleted: leases })
                if matches!(**site, SiteCommand::ExpireLeasesOf(_)) =>
            {
                effect.subject = format!("{leases} of {}", effect.subject);
            }
            (_, Outcome::LeaseGranted { id, .. }) => effect.subject = format!("lease {id}"),
            _ => {}
        }
        effect
    }

    /// Adds what the branch that ran has changed.
    fn add(&mut self, txn: &Txn, outcome: &TxnOutcome) {
        let branch = if outcome.succeeded { &txn.success } else { &txn.failure };
        for (operation, outcome) in branch.iter().zip(&outcome.operations) {
            let keys = match (operation, outcome) {
                (Operation::Put(put), _) => {
                    self.written += 1;
                    put.key.escape_ascii().to_string()
                }
                (Operation::Delete(delete), OperationOutcome::Deleted(outcome))
                    if outcome.deleted > 0 =>
                {
                    self.deleted += outcome.deleted;
                    range_text(&delete.range)
                }
                (Operation::Txn(nested), OperationOutcome::Txn(outcome)) => {
                    self.add(nested, outcome);
                    continue;
                }
                _ => continue,
            };
            if self.subject.len() <= TEXT_BYTES_MAX {
                self.subject += if self.subject.is_empty() { "" } else { " " };
                self.subject += &keys;
            }
        }
    }
}

/// Whether a condition of a transaction has failed, or its guard has found the lock lost.
fn has_failed(command: &Command, outcome: &TxnOutcome) -> bool {
    match (command, &outcome.operations[..]) {
        (Command::Txn(txn), [OperationOutcome::Txn(guarded)]) if txn.is_guard() => {
            !guarded.succeeded
        }
        (Command::Txn(txn), _) if txn.is_guard() => true,
        _ => !outcome.succeeded,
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
        Command::Compact { revision } => format!("revision {revision}"),
        Command::LeaseGrant { id, .. } | Command::LeaseRevoke { id } => format!("lease {id}"),
        Command::Auth(command) => text::auth_change(command),
        Command::Configure(settings) => text::settings(&settings.values()),
        Command::Site(command) => match &**command {
            SiteCommand::ChangeSettings(values) => text::settings(values),
            SiteCommand::ExtendLease { id, .. } => format!("lease {id}"),
            SiteCommand::ExpireLeasesOf(user) => {
                format!("the leases of the user {}", text::quoted(user.as_bytes()))
            }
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
        let deleted =
            OperationOutcome::Deleted(mainstay_kv::DeleteOutcome { deleted: 3, previous: vec![] });
        let nested =
            OperationOutcome::Txn(TxnOutcome { succeeded: true, operations: vec![deleted] });
        let failed = Outcome::Txn(TxnOutcome { succeeded: false, operations: vec![nested] });
        let effect = Effect { subject: "[b/, b0)".to_owned(), written: 0, deleted: 3 };
        assert_eq!(Effect::of(&Command::Txn(txn), &failed), effect, "only the branch that ran");
        let password = Some(Secret::new(key("hidden")));
        let add = Command::Auth(AuthCommand::AddUser { name: "ann".to_owned(), password });
        assert_eq!(subject(&add), "add the user 'ann'");
        assert!(!is_write(&add));
    }
}
