//! The metrics of the certificates that a node presents.

use std::{fmt, time::Duration};

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn certificates(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let certificates = (self.certificates)();
        let expiry = ["client", "peer"].into_iter().filter_map(|listener| {
            let of_listener = certificates.iter().filter(|it| it.listener == listener);
            let first_ms = of_listener.map(|it| it.expires_at_ms).min()?;
            Some((
                [("listener", listener.to_owned())],
                Duration::from_millis(first_ms).as_secs_f64(),
            ))
        });
        let help = "When the certificate for clients or peers expires, since 1970";
        page.labelled_gauge(("mainstay_certificate_expiry_timestamp_seconds", help), expiry)
    }
}
