//! Applies [`ListLimits`] to JSON while it arrives, and finds the end of the document.
//!
//! Each byte is read once, however the document is split. The scan does not check the syntax: for
//! valid JSON its counts are exact, and the parser stops at the first byte that is not valid.

use mainstay_kv::{Settings, TXN_DEPTH_MAX};

use super::{ListLimitError, ListLimits};

/// The most open objects and lists; the same as in `serde_json`.
const OPEN_MAX: usize = 128;

/// The longest string: the largest value in base64, with room for escapes and line ends.
#[expect(clippy::cast_possible_truncation, reason = "a value has a few MiB")]
const TEXT_BYTES_MAX: usize = 2 * Settings::VALUE_BYTES_MAX as usize;

/// Strings are searched in blocks of this size, after an eighth of one that is read byte by byte.
const BLOCK_BYTES: usize = 512;

/// The scan of one document, an object or a list.
#[derive(Debug)]
pub struct JsonLimitScanner {
    limits: ListLimits,
    open: Vec<OpenJsonContainer>,
    open_lists: u64,
    total: u64,
    /// The length of the string so far, if the scan is in one.
    text_bytes: Option<usize>,
    /// Whether the next byte of the string follows a backslash.
    is_escaped: bool,
    /// Whether the next token begins an item of a list, unless it ends the list.
    awaits_item: bool,
}

/// An object or a list that has not ended.
#[derive(Debug)]
struct OpenJsonContainer {
    is_list: bool,
    /// The items of a list, or of the longest list of an object.
    items: u64,
    /// The highest count of the containers within, as [`ListLimits::items`] defines it.
    nested: u64,
}

impl JsonLimitScanner {
    /// Begins a document.
    #[must_use]
    pub const fn new(limits: ListLimits) -> Self {
        Self {
            limits,
            open: Vec::new(),
            open_lists: 0,
            total: 0,
            text_bytes: None,
            is_escaped: false,
            awaits_item: false,
        }
    }

    /// Scans the next bytes. If the document ends in them, returns how many belong to it.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Option<usize>, ListLimitError> {
        let mut at = 0;
        while at < bytes.len() {
            if let Some(before) = self.text_bytes {
                at += self.text(before, &bytes[at..])?;
                continue;
            }
            let byte = bytes[at];
            at += 1;
            if byte <= b' ' {
                continue;
            }
            if self.awaits_item && byte != b']' {
                self.item()?;
            }
            self.awaits_item = false;
            match byte {
                b'"' => self.text_bytes = Some(0),
                b'{' | b'[' => self.begin(byte == b'[')?,
                b',' => self.awaits_item = self.open.last().is_some_and(|open| open.is_list),
                b'}' | b']' => {
                    self.end()?;
                    if self.open.is_empty() {
                        return Ok(Some(at));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Scans a string of which `before` bytes were seen; returns how many of `bytes` belong to it.
    fn text(&mut self, before: usize, bytes: &[u8]) -> Result<usize, ListLimitError> {
        let (mut len, mut has_ended) = (0, false);
        while len < bytes.len() && !has_ended {
            // Skips the bulk of a value with the standard library's fast search.
            if !self.is_escaped
                && len % BLOCK_BYTES == BLOCK_BYTES / 8
                && let Some(block) = bytes.get(len..len + BLOCK_BYTES)
                && !block.contains(&b'"')
                && !block.contains(&b'\\')
            {
                len += BLOCK_BYTES;
                continue;
            }
            has_ended = !self.is_escaped && bytes[len] == b'"';
            self.is_escaped = !self.is_escaped && bytes[len] == b'\\';
            len += 1;
        }
        if before + len > TEXT_BYTES_MAX {
            return Err(ListLimitError::Text(TEXT_BYTES_MAX));
        }
        self.text_bytes = (!has_ended).then_some(before + len);
        Ok(len)
    }

    fn item(&mut self) -> Result<(), ListLimitError> {
        let Some(list) = self.open.last_mut() else { return Ok(()) };
        list.items += 1;
        self.total += 1;
        if list.items > self.limits.items {
            return Err(ListLimitError::Items(self.limits.items));
        }
        if self.total > self.limits.total {
            return Err(ListLimitError::Total(self.limits.total));
        }
        Ok(())
    }

    fn begin(&mut self, is_list: bool) -> Result<(), ListLimitError> {
        self.open_lists += u64::from(is_list);
        if self.open_lists > TXN_DEPTH_MAX || self.open.len() == OPEN_MAX {
            return Err(ListLimitError::Depth);
        }
        self.open.push(OpenJsonContainer { is_list, items: 0, nested: 0 });
        self.awaits_item = is_list;
        Ok(())
    }

    fn end(&mut self) -> Result<(), ListLimitError> {
        let Some(OpenJsonContainer { is_list, items, nested }) = self.open.pop() else {
            return Ok(());
        };
        self.open_lists -= u64::from(is_list);
        if items + nested > self.limits.items {
            return Err(ListLimitError::Items(self.limits.items));
        }
        match self.open.last_mut() {
            Some(object) if is_list && !object.is_list => {
                object.items = object.items.max(items);
                object.nested = object.nested.max(nested);
            }
            Some(outer) => outer.nested = outer.nested.max(items + nested),
            None => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans a document, with the same result for every size of its parts.
    fn scan(items: u64, total: u64, json: &str) -> Result<Option<usize>, ListLimitError> {
        let in_parts_of = |len: usize| {
            let mut scan = JsonLimitScanner::new(ListLimits { items, total });
            for (number, part) in json.as_bytes().chunks(len).enumerate() {
                if let Some(end) = scan.push(part)? {
                    return Ok(Some(number * len + end));
                }
            }
            Ok(None)
        };
        let whole = in_parts_of(json.len());
        for len in (1..json.len()).take(700) {
            assert_eq!(in_parts_of(len), whole, "parts of {len} bytes");
        }
        whole
    }

    #[test]
    fn the_end_of_a_document_is_found_whatever_its_strings_contain() {
        for padding in [0, 63, 64, 575, 576, 1_300] {
            let padding = "x".repeat(padding);
            let json = format!(r#" {{"a":"{padding}\"}}],{padding}\\","b":[ ],"c":[[1], "[,"]}}"#);
            assert_eq!(scan(3, 3, &format!("{json}{{}}")), Ok(Some(json.len())));
            assert_eq!(scan(3, 3, &json[..json.len() - 1]), Ok(None));
        }
    }

    #[test]
    fn a_list_is_refused_at_the_first_item_over_the_limit() {
        assert_eq!(scan(2, 9, r#"{"a":[{"b":1,"c":2,"d":3},2"#), Ok(None));
        assert_eq!(scan(2, 9, r#"{"a":[1,2,3"#), Err(ListLimitError::Items(2)));
        assert_eq!(scan(2, 3, r#"{"a":[1,2],"b":[1,2"#), Err(ListLimitError::Total(3)));
    }

    #[test]
    fn a_nested_transaction_gets_what_the_longest_list_around_it_leaves() {
        let json = r#"{"success":[{"txn":{"success":[1,2],"failure":[1]}}],"compares":[1,2,3]}"#;
        assert_eq!(scan(5, 9, json), Ok(Some(json.len())));
        assert_eq!(scan(4, 9, json), Err(ListLimitError::Items(4)));
    }

    #[test]
    fn depth_and_the_length_of_strings_are_limited() {
        assert_eq!(scan(99, 99, &r#"{"a":["#.repeat(16)), Ok(None));
        assert_eq!(scan(99, 99, &r#"{"a":["#.repeat(17)), Err(ListLimitError::Depth));
        assert_eq!(scan(99, 99, &r#"{"a":"#.repeat(129)), Err(ListLimitError::Depth));
        let long = format!(r#"{{"{}"#, "x".repeat(TEXT_BYTES_MAX + 1));
        let scanned = JsonLimitScanner::new(ListLimits::flat(1)).push(long.as_bytes());
        assert_eq!(scanned, Err(ListLimitError::Text(TEXT_BYTES_MAX)));
    }
}
