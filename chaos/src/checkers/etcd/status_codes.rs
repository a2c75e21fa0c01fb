//! Checks that errors have a status code on which clients can act.
//!
//! etcd's clients retry after `Unavailable`, and give up after `Unknown` or `Internal`. So a
//! temporary condition must never be reported with one of the latter.

use crate::{
    checkers::{Rule, Violation},
    history::History,
};

/// Status codes on which no client can act, and which no call of the scenarios justifies.
const NEVER: [&str; 6] =
    ["Unknown", "Internal", "DataLoss", "Unimplemented", "Unauthenticated", "Aborted"];

pub(super) fn check(history: &History) -> Vec<Violation> {
    let wrong = history.statuses.iter().filter(|status| NEVER.contains(&status.code.as_str()));
    wrong
        .map(|status| Violation {
            at_us: status.at_us,
            rule: Rule::EtcdStatus,
            node: Some(status.node),
            what: format!("a call was refused as {}: {}", status.code, status.text),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::GrpcError;

    fn refused_as(code: &str) -> Vec<Violation> {
        let text = "etcdserver: no leader".to_owned();
        let status = GrpcError { at_us: 5, node: 1, code: code.to_owned(), text };
        check(&History { statuses: vec![status], ..History::default() })
    }

    #[test]
    fn a_transient_error_may_be_unavailable_but_not_unknown_or_internal() {
        assert_eq!(refused_as("Unavailable"), []);
        assert_eq!(refused_as("OutOfRange"), []);
        assert_eq!(refused_as("Unknown")[0].rule, Rule::EtcdStatus);
        assert_eq!(refused_as("Internal")[0].node, Some(1));
    }
}
