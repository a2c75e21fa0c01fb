//! Checks that errors have a status code on which clients can act.
//!
//! etcd's clients retry after `Unavailable`, and give up after `Unknown` or `Internal`. So a
//! temporary condition must never be reported with one of the latter. Voters whose stores differ
//! without a majority refuse writes as etcd does with its alarm `CORRUPT`; that needs a cause.

use crate::{
    checkers::{Rule, Violation},
    history::{GrpcError, History},
};

/// Status codes on which no client can act, and which no call of the scenarios justifies.
const NEVER: [&str; 6] =
    ["Unknown", "Internal", "DataLoss", "Unimplemented", "Unauthenticated", "Aborted"];

/// `wrong_store_since_us` is when a fault first made the store of a node wrong.
pub(super) fn check(history: &History, wrong_store_since_us: Option<u64>) -> Vec<Violation> {
    let is_justified = |status: &GrpcError| {
        (status.code.as_str(), status.text.as_str()) == ("DataLoss", "etcdserver: corrupt cluster")
            && wrong_store_since_us.is_some_and(|since_us| since_us <= status.at_us)
    };
    (history.statuses.iter())
        .filter(|status| NEVER.contains(&status.code.as_str()) && !is_justified(status))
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

    fn refused_as(code: &str) -> Vec<Violation> {
        let text = "etcdserver: no leader".to_owned();
        let status = GrpcError { at_us: 5, node: 1, code: code.to_owned(), text };
        check(&History { statuses: vec![status], ..History::default() }, None)
    }

    #[test]
    fn a_cluster_may_call_itself_corrupt_only_after_a_store_was_made_wrong() {
        let (code, text) = ("DataLoss".to_owned(), "etcdserver: corrupt cluster".to_owned());
        let statuses = vec![GrpcError { at_us: 5, node: 1, code, text }];
        let history = History { statuses, ..History::default() };
        let violations = [None, Some(6), Some(5)].map(|since_us| check(&history, since_us).len());
        assert_eq!(violations, [1, 1, 0]);
    }

    #[test]
    fn a_transient_error_may_be_unavailable_but_not_unknown_or_internal() {
        assert_eq!(refused_as("Unavailable"), []);
        assert_eq!(refused_as("OutOfRange"), []);
        assert_eq!(refused_as("Unknown")[0].rule, Rule::EtcdStatus);
        assert_eq!(refused_as("Internal")[0].node, Some(1));
    }
}
