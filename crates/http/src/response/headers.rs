//! The common headers of all responses: date, cluster, member, epoch, revision and term.
//!
//! They are cached in formatted form: the date for a second, the revision until another one is
//! needed, and the others until the term or the site changes.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use http::{HeaderMap, HeaderName, HeaderValue, header::DATE};
use mainstay_consensus::{Cluster, Replica};
use mainstay_kv::Site;
use mainstay_replica::shared_store::AppliedPosition;
use mainstay_service::Freshness;
use mainstay_world::whole_ms;
use parking_lot::Mutex;
use tokio::sync::watch;

const CLUSTER_ID: HeaderName = HeaderName::from_static("mainstay-cluster-id");
const MEMBER_ID: HeaderName = HeaderName::from_static("mainstay-member-id");
const EPOCH: HeaderName = HeaderName::from_static("mainstay-epoch");
const REVISION: HeaderName = HeaderName::from_static("mainstay-revision");
const TERM: HeaderName = HeaderName::from_static("mainstay-term");
const STALENESS_MS: HeaderName = HeaderName::from_static("mainstay-staleness-ms");
const DEGRADED: HeaderName = HeaderName::from_static("mainstay-degraded");

/// The initial capacity for the headers of a response: the value of a key comes with this many.
const ROOM: usize = 13;

/// Creates the common headers.
pub(crate) struct ResponseHeaders {
    cluster: Cluster,
    applied: watch::Receiver<AppliedPosition>,
    formatted: Mutex<CachedHeaders>,
}

struct CachedHeaders {
    /// Changes of the site since `identity` was made.
    site: watch::Receiver<Arc<Site>>,
    /// The term of `identity`; `None` while it must not be reused.
    term: Option<u64>,
    identity: Vec<(HeaderName, HeaderValue)>,
    /// The last revision.
    revision: Option<(u64, HeaderValue)>,
    /// The last date, with its second since 1970.
    date: Option<(u64, HeaderValue)>,
}

impl ResponseHeaders {
    pub(crate) fn new(replica: &Replica, cluster: Cluster) -> Self {
        let site = replica.site_changes();
        let formatted =
            CachedHeaders { site, term: None, identity: Vec::new(), revision: None, date: None };
        Self { applied: replica.applied(), cluster, formatted: Mutex::new(formatted) }
    }

    /// The headers of a response at `revision`, with capacity for a few more.
    pub(crate) fn at(&self, revision: u64) -> HeaderMap {
        // Cloning a cached map would give one without spare capacity, which then grows twice.
        let mut headers = HeaderMap::with_capacity(ROOM);
        let mut formatted = self.formatted.lock();
        headers.insert(DATE, formatted.date());
        let CachedHeaders { identity, revision: last, .. } = self.current(&mut formatted);
        headers.extend(identity.iter().cloned());
        let last = match last.take() {
            Some(last) if last.0 == revision => last,
            _ => (revision, HeaderValue::from(revision)),
        };
        headers.insert(REVISION, formatted.revision.insert(last).1.clone());
        headers
    }

    /// The headers of a response at the store's present revision.
    pub(crate) fn now(&self) -> HeaderMap {
        self.at(self.applied.borrow().revision)
    }

    /// The headers of a response to a read.
    pub(crate) fn read(&self, revision: u64, freshness: Freshness) -> HeaderMap {
        let mut headers = self.at(revision);
        let behind = match freshness {
            Freshness::Linearizable => return headers,
            Freshness::Stale(behind) => behind,
            Freshness::Degraded(behind) => {
                headers.insert(DEGRADED, HeaderValue::from_static("stale"));
                Some(behind)
            }
        };
        let value = behind.map_or(HeaderValue::from_static("unknown"), |behind| {
            HeaderValue::from(whole_ms(behind))
        });
        headers.insert(STALENESS_MS, value);
        headers
    }

    /// The date header.
    pub(crate) fn date(&self) -> HeaderValue {
        self.formatted.lock().date()
    }

    /// Updates the cached headers to the present term and epoch.
    fn current<'a>(&self, formatted: &'a mut CachedHeaders) -> &'a mut CachedHeaders {
        let term = self.cluster.term();
        if formatted.term != Some(term) || formatted.site.has_changed().unwrap_or(false) {
            formatted.site.mark_unchanged();
            let status = self.cluster.status();
            formatted.identity = vec![
                (CLUSTER_ID, HeaderValue::from(status.cluster_id)),
                (MEMBER_ID, HeaderValue::from(status.node_id)),
                (EPOCH, HeaderValue::from(self.cluster.site_epoch())),
                (TERM, HeaderValue::from(term)),
            ];
            // The id of the cluster can be assigned at any time until it exists.
            formatted.term = (status.cluster_id != 0).then_some(term);
        }
        formatted
    }
}

impl CachedHeaders {
    /// The present date.
    fn date(&mut self) -> HeaderValue {
        let now_ms = mainstay_world::wall_clock_ms();
        let second = now_ms / 1_000;
        let date = match self.date.take() {
            Some(date) if date.0 == second => date,
            _ => (second, date(now_ms)),
        };
        self.date.insert(date).1.clone()
    }
}

/// Formats a time in milliseconds since 1970 for the header `Date` (RFC 9110, section 5.6.7).
pub(crate) fn date(wall_ms: u64) -> HeaderValue {
    // The format ends with the year 9999; a later time means a wrong clock.
    const LAST_MS: u64 = 253_402_300_799_000;
    let time = UNIX_EPOCH + Duration::from_millis(wall_ms.min(LAST_MS));
    HeaderValue::try_from(httpdate::fmt_http_date(time)).expect("a date is text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_has_the_http_format_for_any_clock_value() {
        assert_eq!(date(784_111_777_999), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(date(0), "Thu, 01 Jan 1970 00:00:00 GMT");
        assert_eq!(date(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
    }
}
