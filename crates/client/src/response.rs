//! Results with the metadata that every response carries.

use http::HeaderMap;
use mainstay_api::BatchResult;

/// A result with the metadata of its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response<T> {
    /// The result.
    pub value: T,
    /// Which member responded, and in which state of the cluster.
    pub header: ResponseMetadata,
}

impl<T> Response<T> {
    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> Response<U> {
        Response { value: change(self.value), header: self.header }
    }
}

/// Which member responded, and in which state of the cluster. Numbers missing in the response are 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResponseMetadata {
    /// The cluster.
    pub cluster_id: u64,
    /// The member that responded.
    pub member_id: u64,
    /// The epoch of the cluster; a restore starts a new one.
    pub epoch: u64,
    /// The store's revision.
    pub revision: u64,
    /// The term.
    pub term: u64,
    /// How old the data may be; `None` for a linearizable response.
    pub staleness: Option<Staleness>,
    /// Whether this is the kept response to a repeated write.
    pub repeated: bool,
}

/// The maximum age of a stale response's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Staleness {
    /// An upper bound in milliseconds.
    Ms(u64),
    /// No bound is known.
    Unknown,
}

impl ResponseMetadata {
    /// The metadata of one result in the batch that has this metadata.
    pub(crate) fn of_result(self, result: &BatchResult) -> Self {
        Self {
            revision: result.revision.unwrap_or(0),
            staleness: result
                .stale
                .then(|| result.staleness_ms.map_or(Staleness::Unknown, Staleness::Ms)),
            repeated: result.repeated,
            ..self
        }
    }

    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name| text(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self {
            cluster_id: number("mainstay-cluster-id"),
            member_id: number("mainstay-member-id"),
            epoch: number("mainstay-epoch"),
            revision: number("mainstay-revision"),
            term: number("mainstay-term"),
            staleness: text("mainstay-staleness-ms")
                .map(|text| text.parse().map_or(Staleness::Unknown, Staleness::Ms)),
            repeated: text("mainstay-repeated") == Some("true"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_is_parsed_from_the_response_headers() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("mainstay-cluster-id", "18446744073709551615"),
            ("mainstay-revision", "9"),
            ("mainstay-staleness-ms", "12"),
            ("mainstay-repeated", "true"),
        ] {
            headers.insert(name, value.parse().expect("a header"));
        }
        let header = ResponseMetadata::from_headers(&headers);
        assert_eq!(header.cluster_id, u64::MAX);
        assert_eq!((header.revision, header.term), (9, 0));
        assert_eq!(header.staleness, Some(Staleness::Ms(12)));
        assert!(header.repeated);
        headers.insert("mainstay-staleness-ms", "unknown".parse().expect("a header"));
        assert_eq!(ResponseMetadata::from_headers(&headers).staleness, Some(Staleness::Unknown));
    }
}
