//! Checks when the certificates of a node expire.

use std::time::Duration;

use super::{Finding, NodeObservation, name};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// A certificate with less time left than this should have been renewed.
const LEFT_WARN: Duration = Duration::from_secs(30 * DAY.as_secs());
/// With less time left than this, clients may soon be refused.
const LEFT_FAIL: Duration = Duration::from_secs(3 * DAY.as_secs());

/// The findings about the certificates that a node presents and trusts; none without TLS.
pub(super) fn certificates(status: &NodeObservation) -> Vec<Finding> {
    let certificates = status.node.certificates.iter().map(|certificate| {
        let left_ms = certificate.expires_at_ms.saturating_sub(status.node.wall_clock_ms);
        let left = Duration::from_millis(left_ms);
        let listener = &certificate.listener;
        // It may be one of the chain or an authority, which only the name tells.
        let which = certificate.name.as_deref().unwrap_or("no name").escape_debug();
        let found = match left.as_secs() / DAY.as_secs() {
            0 if left.is_zero() => format!("the certificate for {listener}s has expired ({which})"),
            days => format!("the certificate for {listener}s expires in {days} days ({which})"),
        };
        let remedy = "replace it in its file, which needs no restart; docs/guides/security.md";
        if left < LEFT_FAIL {
            Finding::fail("certificate", &name(status), found, remedy)
        } else if left < LEFT_WARN {
            Finding::warn("certificate", &name(status), found, remedy)
        } else {
            Finding::ok("certificate", &name(status), found)
        }
    });
    certificates.collect()
}
