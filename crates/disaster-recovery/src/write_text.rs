//! A write of the log as one line of text: time, user and command.

use chrono::{DateTime, SecondsFormat};
use mainstay_kv::{
    Command, Envelope, KeyRange, Operation, Proposal, Put, RangeEnd, SiteCommand, Txn,
};

/// The line for an envelope; `None` unless it [is a client's write](Proposal::is_client_write).
pub(crate) fn line(envelope: &Envelope) -> Option<String> {
    let Proposal { principal, command, .. } = &envelope.proposal;
    if !envelope.proposal.is_client_write() {
        return None;
    }
    let what = match command {
        Command::Put(written) => put(written),
        Command::Delete(delete) => format!("delete {}", range(&delete.range)),
        Command::Txn(transaction) => txn(transaction),
        Command::LeaseGrant { ttl_ms, .. } => format!("grant a lease of {ttl_ms} ms"),
        Command::LeaseRevoke { id } => format!("revoke lease {id}"),
        Command::Configure(settings) => format!("configure {settings:?}"),
        // Its `Debug` hides passwords.
        Command::Auth(change) => format!("auth {change:?}"),
        Command::Site(command) if let SiteCommand::ChangeSettings(values) = &**command => {
            format!("configure {values:?}")
        }
        Command::Import(_) => "import".to_owned(),
        other => format!("{other:?}"),
    };
    let time = DateTime::from_timestamp_millis(envelope.wall_ms.cast_signed()).unwrap_or_default();
    Some(format!("{} user={principal:?} {what}", time.to_rfc3339_opts(SecondsFormat::Millis, true)))
}

fn put(put: &Put) -> String {
    let value = put.value.as_deref().map_or("unchanged".to_owned(), quoted);
    let lease = put.lease.filter(|id| *id != 0).map(|id| format!(" with lease {id}"));
    format!("put {} {value}{}", quoted(&put.key), lease.unwrap_or_default())
}

fn txn(transaction: &Txn) -> String {
    let branch = |operations: &[Operation]| {
        let texts = operations.iter().map(|operation| match operation {
            Operation::Range(query) => format!("get {}", range(&query.range)),
            Operation::Put(written) => put(written),
            Operation::Delete(delete) => format!("delete {}", range(&delete.range)),
            Operation::Txn(nested) => txn(nested),
        });
        texts.collect::<Vec<_>>().join("; ")
    };
    let compares = transaction.compares.iter().map(|compare| {
        format!("{} {:?} {:?}", range(&compare.range), compare.relation, compare.operand)
    });
    let compares = compares.collect::<Vec<_>>().join("; ");
    format!(
        "if ({compares}) then ({}) else ({})",
        branch(&transaction.success),
        branch(&transaction.failure)
    )
}

fn range(range: &KeyRange) -> String {
    match &range.end {
        RangeEnd::Single => quoted(&range.start),
        RangeEnd::Before(end) => format!("{}..{}", quoted(&range.start), quoted(end)),
        RangeEnd::Unbounded => format!("{}..", quoted(&range.start)),
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}
