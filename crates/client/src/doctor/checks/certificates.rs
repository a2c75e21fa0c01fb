//! Checks when the certificates of a node expire.

use std::time::Duration;

use mainstay_diagnosis::thresholds::of_certificate;

use super::{Finding, NodeObservation, name};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The findings about the certificates that a node presents and trusts; none without TLS.
pub(super) fn certificates(observed: &NodeObservation) -> Vec<Finding> {
    let certificates = observed.node.certificates.iter().map(|certificate| {
        let left_ms = certificate.expires_at_ms.saturating_sub(observed.node.wall_clock_ms);
        let left = Duration::from_millis(left_ms);
        let listener = &certificate.listener;
        // It may be one of the chain or an authority, which only the name tells.
        let which = certificate.name.as_deref().unwrap_or("no name").escape_debug();
        let found = match left.as_secs() / DAY.as_secs() {
            0 if left.is_zero() => format!("the certificate for {listener}s has expired ({which})"),
            days => format!("the certificate for {listener}s expires in {days} days ({which})"),
        };
        let remedy = "replace it in its file, which needs no restart; docs/guides/security.md";
        Finding::judged(of_certificate(left_ms), "certificate", &name(observed), found, remedy)
    });
    certificates.collect()
}
