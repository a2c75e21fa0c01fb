//! The requests of a load, as bytes that are complete except for the key.
//!
//! All keys have the same number of digits, so a new key overwrites the last one in place.

use std::io::Write;

use mainstay_world::{Rng, random_u64};

/// The prefix of all keys of a benchmark.
pub const PREFIX: &str = "bench/";
/// The number of digits in a key.
const DIGITS: usize = 8;

/// One request as bytes. `common` stands for the header lines of [`Plan::headers`](crate::bench::Plan).
#[derive(Debug, Clone)]
pub(crate) struct Request {
    bytes: Vec<u8>,
    key_at: usize,
}

impl Request {
    pub(crate) fn get(common: &str, is_stale: bool) -> Self {
        let query = if is_stale { "?consistency=stale" } else { "" };
        Self::new("GET", query, common, "", b"")
    }

    pub(crate) fn put(common: &str, value: &[u8]) -> Self {
        Self::new("PUT", "", common, &format!("content-length: {}\r\n", value.len()), value)
    }

    /// A put on the condition that the key has this mod revision, or does not exist (`None`).
    pub(crate) fn put_over(common: &str, revision: Option<u64>, value: &[u8]) -> Self {
        let condition = match revision {
            Some(revision) => format!("if-match: \"{revision}\"\r\n"),
            None => "if-none-match: *\r\n".to_owned(),
        };
        let headers = format!("{condition}content-length: {}\r\n", value.len());
        Self::new("PUT", "", common, &headers, value)
    }

    fn new(method: &str, query: &str, common: &str, headers: &str, body: &[u8]) -> Self {
        let start = format!("{method} /v1/kv/{PREFIX}");
        let key_at = start.len();
        let mut bytes = start.into_bytes();
        let head = format!("{:0DIGITS$}{query} HTTP/1.1\r\n{common}{headers}\r\n", 0);
        bytes.extend_from_slice(head.as_bytes());
        bytes.extend_from_slice(body);
        Self { bytes, key_at }
    }

    /// The bytes of the request for this key.
    pub(crate) fn about(&mut self, key: u64) -> &[u8] {
        let mut place = &mut self.bytes[self.key_at..self.key_at + DIGITS];
        write!(place, "{key:0DIGITS$}").expect("keys have no more digits than fit");
        &self.bytes
    }
}

/// The key with this number, as stored.
pub(crate) fn key(number: u64) -> String {
    format!("{PREFIX}{number:0DIGITS$}")
}

/// A value of this size, of random bytes, which cannot be compressed.
pub(crate) fn value(size: usize) -> Vec<u8> {
    let mut random = Rng::new(random_u64());
    (0..size).map(|_| u8::try_from(random.below(256)).expect("below 256")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_prebuilt_except_for_its_key() {
        let mut put = Request::put("host: a:1\r\n", b"value");
        let text =
            "PUT /v1/kv/bench/00012345 HTTP/1.1\r\nhost: a:1\r\ncontent-length: 5\r\n\r\nvalue";
        assert_eq!(put.about(12_345), text.as_bytes());
        assert_eq!(put.about(99_999_999), text.replace("00012345", "99999999").as_bytes());
        let mut get = Request::get("host: a:1\r\n", true);
        let text = "GET /v1/kv/bench/00000007?consistency=stale HTTP/1.1\r\nhost: a:1\r\n\r\n";
        assert_eq!(get.about(7), text.as_bytes());
    }

    #[test]
    fn a_conditional_put_names_the_revision_or_its_absence() {
        let over = |revision| {
            let mut request = Request::put_over("host: a:1\r\n", revision, b"");
            String::from_utf8(request.about(1).to_vec()).expect("text")
        };
        assert!(over(Some(7)).contains("\r\nif-match: \"7\"\r\n"));
        assert!(over(None).contains("\r\nif-none-match: *\r\n"));
    }

    #[test]
    fn keys_and_values_are_as_asked_for() {
        assert_eq!(key(7), "bench/00000007");
        assert_eq!(value(300).len(), 300);
        let mut random = Rng::new(random_u64());
        assert!((0..1_000).all(|_| random.below(10) < 10));
    }
}
