//! Decoding of base64 in the variants that common tools produce.

use base64::{
    Engine as _,
    alphabet::{STANDARD, URL_SAFE},
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

const ANY_PADDING: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_encode_padding(false);
const ANY_STANDARD: GeneralPurpose = GeneralPurpose::new(&STANDARD, ANY_PADDING);
/// Base64 for URLs, without padding.
pub const FOR_URLS: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, ANY_PADDING);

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

#[cfg(test)]
mod tests {
    use super::*;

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
