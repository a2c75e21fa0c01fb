//! Decoding of base64 in the variants that common tools produce.

use std::sync::LazyLock;

use base64::{
    Engine as _,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

const ANY_PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);

/// The standard alphabet, with the processor's vector instructions where the library has them.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
pub(super) static ANY_STANDARD: LazyLock<base64::engine::Simd> =
    LazyLock::new(|| base64::engine::Simd::standard(ANY_PADDING));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(super) static ANY_STANDARD: LazyLock<GeneralPurpose> =
    LazyLock::new(|| GeneralPurpose::new(&base64::alphabet::STANDARD, ANY_PADDING));

/// Base64 for URLs, without padding.
pub const FOR_URLS: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, ANY_PADDING.with_encode_padding(false));

/// Decodes either alphabet, with or without padding, and with the line breaks that the tool
/// `base64` inserts.
#[must_use]
pub fn decode(text: &[u8]) -> Option<Vec<u8>> {
    let in_one_line = |text: &[u8]| {
        let standard = ANY_STANDARD.decode(text).ok();
        standard.or_else(|| FOR_URLS.decode(text).ok())
    };
    in_one_line(text).or_else(|| {
        let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
        text.iter().any(is_line_end).then_some(())?;
        let joined: Vec<u8> = text.iter().copied().filter(|byte| !is_line_end(byte)).collect();
        in_one_line(&joined)
    })
}

/// Whether `key` may be the result of decoding plain text as base64: it is not text itself.
#[must_use]
pub fn may_be_plain_text(key: &[u8]) -> bool {
    str::from_utf8(key).ok().is_none_or(|text| text.contains(char::is_control))
}

/// A key in base64 for a request. A node never takes it for plain text: where that could happen, it
/// ends with padding or a line end.
#[must_use]
pub fn encode_key(key: &[u8]) -> String {
    let mut encoded = ANY_STANDARD.encode(key);
    if !encoded.ends_with('=') && may_be_plain_text(key) {
        encoded.push('\n');
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_not_text_ends_with_padding_or_a_line_end() {
        for (key, encoded) in [(&b"abc"[..], "YWJj"), (b"\xff", "/w=="), (b"j\x9a\x7f", "app/\n")] {
            assert_eq!(encode_key(key), encoded);
            assert_eq!(decode(encoded.as_bytes()).as_deref(), Some(key));
        }
    }

    #[test]
    fn base64_comes_in_either_alphabet_with_or_without_padding_and_line_ends() {
        for text in ["--8=", "++8", "++8=", "--8", "++\r\n8=\r\n", "--8\n"] {
            assert_eq!(decode(text.as_bytes()), Some(vec![0xfb, 0xef]), "{text:?}");
        }
        assert_eq!(decode(b""), Some(vec![]));
        for text in ["a", "%%%", "+ +8", "+-8=", "YQ==YQ=="] {
            assert_eq!(decode(text.as_bytes()), None, "{text:?}");
        }
    }
}
