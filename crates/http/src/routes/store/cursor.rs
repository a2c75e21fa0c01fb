//! The cursor of a listing: an opaque text with everything that the next page needs.
//!
//! The layout before encoding as URL-safe base64: format 1 (u8), revision and count of the whole
//! listing (u64 little endian each), length of the last key (u16 little endian), the last key, the
//! prefix. Cursors are untrusted input and validated as such.

use base64::Engine as _;
use bytes::Bytes;

use mainstay_api::FOR_URLS;

const FORMAT: u8 = 1;
const HEAD_LEN: usize = 19;

/// A position in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PageCursor {
    /// The revision of all pages.
    pub(crate) revision: u64,
    /// The number of keys in the whole listing.
    pub(crate) count: u64,
    /// The last key of the previous page.
    pub(crate) last_key: Bytes,
    /// The prefix of the listing.
    pub(crate) prefix: Bytes,
}

impl PageCursor {
    pub(crate) fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(HEAD_LEN + self.last_key.len() + self.prefix.len());
        bytes.push(FORMAT);
        bytes.extend(self.revision.to_le_bytes());
        bytes.extend(self.count.to_le_bytes());
        let key_len = u16::try_from(self.last_key.len()).expect("keys have at most 8 KiB");
        bytes.extend(key_len.to_le_bytes());
        bytes.extend(&self.last_key);
        bytes.extend(&self.prefix);
        FOR_URLS.encode(bytes)
    }

    /// Decodes a cursor; `None` if it is invalid.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let (head, _rest) = bytes.split_first_chunk::<HEAD_LEN>()?;
        let word = |at: usize| head[at..at + 8].try_into().ok().map(u64::from_le_bytes);
        let key_end = HEAD_LEN + usize::from(u16::from_le_bytes([head[17], head[18]]));
        if head[0] != FORMAT || bytes.len() < key_end {
            return None;
        }
        let (last_key, prefix) = (bytes.slice(HEAD_LEN..key_end), bytes.slice(key_end..));
        (word(1)? > 0 && last_key.starts_with(&prefix)).then_some(Self {
            revision: word(1)?,
            count: word(9)?,
            last_key,
            prefix,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips_and_a_truncated_one_is_refused() {
        let cursor = PageCursor {
            revision: 7,
            count: 9,
            last_key: Bytes::from_static(b"app/\xff"),
            prefix: Bytes::from_static(b"app/"),
        };
        let bytes = Bytes::from(FOR_URLS.decode(cursor.encode()).expect("decodes"));
        assert_eq!(PageCursor::decode(&bytes), Some(cursor));
        for end in 0..HEAD_LEN + 5 {
            assert_eq!(PageCursor::decode(&bytes.slice(..end)), None, "{end} bytes");
        }
        let mut foreign = bytes.to_vec();
        foreign[0] = 2;
        assert_eq!(PageCursor::decode(&Bytes::from(foreign)), None);
    }
}
