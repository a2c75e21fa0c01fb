//! Checks when the certificates of a node expire.

use mainstay_api::NodeReport;

use crate::{
    condition::{Condition, DoctorCheck},
    thresholds::{DAY_MS, of_certificate},
};

/// A result for each certificate that a node presents or trusts; none without TLS.
pub(super) fn certificates(node: &NodeReport) -> impl Iterator<Item = Condition> {
    node.certificates.iter().map(|certificate| {
        let left_ms = certificate.expires_at_ms.saturating_sub(node.wall_clock_ms);
        let listener = &certificate.listener;
        // It may be one of the chain or an authority, which only the name tells.
        let which = certificate.name.as_deref().unwrap_or("no name").escape_debug();
        let found = match left_ms / DAY_MS {
            _ if left_ms == 0 => format!("the certificate for {listener}s has expired ({which})"),
            days => format!("the certificate for {listener}s expires in {days} days ({which})"),
        };
        let result = DoctorCheck::Certificate.result(of_certificate(left_ms), found);
        result.advise("replace it in its file, which needs no restart", "", "guides/security.md")
    })
}
