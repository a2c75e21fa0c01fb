//! Decodes the text in files and request bodies: UTF-8, or UTF-16 with a byte-order mark, which some
//! shells write with `>`. No other encoding is guessed.

use std::borrow::Cow;

/// Decodes text, and removes its byte-order mark.
///
/// # Errors
/// [`TextDecodeError`] if the bytes are not valid in their encoding.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if !is_malformed {
        return Ok(text);
    }
    let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    Err(TextDecodeError { line: before.split('\n').count(), encoding: encoding.name() })
}

/// Like [`decode_text`], but replaces invalid bytes. This suits a format in which only comments can
/// contain anything but ASCII.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// Why bytes cannot be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding}; save the file as UTF-8")]
pub struct TextDecodeError {
    /// The line of the first invalid byte, from 1.
    pub line: usize,
    /// The encoding that the byte-order mark names, or UTF-8.
    pub encoding: &'static str,
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    const TEXT: &str = "näme = \"n1\"\n# 𝄞\n";

    fn utf16(unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once('\u{feff}')
            .chain(TEXT.chars())
            .flat_map(|character| character.encode_utf16(&mut [0; 2]).to_vec())
            .flat_map(unit)
            .collect()
    }

    #[test]
    fn one_text_reads_the_same_from_every_unicode_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in
            [TEXT.as_bytes(), marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes)]
        {
            assert_eq!(decode_text(bytes).expect("text"), TEXT);
        }
        assert_eq!(decode_text(b"").expect("text"), "");
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_line() {
        let latin = decode_text(b"a = 1\n# gr\xfcn\n").expect_err("a legacy code page");
        assert_eq!(latin.to_string(), "line 2 is not UTF-8; save the file as UTF-8");
        let cut = &utf16(u16::to_le_bytes)[..9];
        assert_eq!(decode_text(cut), Err(TextDecodeError { line: 1, encoding: "UTF-16LE" }));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_text_is_read_back_after_a_byte_order_mark(text: String) {
            let marked = format!("\u{feff}{text}");
            let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [marked.as_bytes(), &wide] {
                prop_assert_eq!(decode_text(bytes), Ok(Cow::from(&text)));
            }
        }
    }
}
