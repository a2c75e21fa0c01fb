//! A write of the log as one line of text: time, user and command.

use chrono::{DateTime, SecondsFormat};
use mainstay_kv::{
    Command, Compare, Envelope, KeyRange, Operand, Operation, Proposal, Put, RangeEnd, Relation,
    SiteCommand, Txn, text,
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
        Command::Configure(settings) => format!("configure {}", text::settings(&settings.values())),
        Command::Auth(change) => format!("auth {}", text::auth_change(change)),
        Command::Site(command) if let SiteCommand::ChangeSettings(values) = &**command => {
            format!("configure {}", text::settings(values))
        }
        Command::Import(_) => "import".to_owned(),
        _not_a_client_write => return None,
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
    let compares = transaction.compares.iter().map(compare).collect::<Vec<_>>().join("; ");
    format!(
        "if ({compares}) then ({}) else ({})",
        branch(&transaction.success),
        branch(&transaction.failure)
    )
}

fn compare(compare: &Compare) -> String {
    let relation = match compare.relation {
        Relation::Equal => "=",
        Relation::NotEqual => "!=",
        Relation::Greater => ">",
        Relation::Less => "<",
    };
    let (target, operand) = match &compare.operand {
        Operand::Version(number) => ("version", number.to_string()),
        Operand::CreateRevision(number) => ("create_revision", number.to_string()),
        Operand::ModRevision(number) => ("mod_revision", number.to_string()),
        Operand::Lease(number) => ("lease", number.to_string()),
        Operand::Value(value) => ("value", quoted(value)),
    };
    format!("{target}({}) {relation} {operand}", range(&compare.range))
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::Delete;

    use super::*;

    #[test]
    fn a_transaction_is_written_with_its_conditions_in_plain_words() {
        let range = KeyRange::key(Bytes::from_static(b"a"));
        let operand = Operand::Value(Bytes::from_static(b"1"));
        let transaction = Txn {
            compares: vec![Compare { range: range.clone(), relation: Relation::NotEqual, operand }],
            success: vec![Operation::Delete(Delete { range, want_previous: false })],
            failure: Vec::new(),
        };
        assert_eq!(txn(&transaction), r#"if (value("a") != "1") then (delete "a") else ()"#);
    }
}
