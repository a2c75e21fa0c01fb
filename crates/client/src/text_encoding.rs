//! Decoding text files as saved by various editors and shells: a byte-order mark is removed, and
//! one of UTF-16, which some shells write with `>`, selects the encoding.

use std::borrow::Cow;

/// Decodes the bytes of a text file.
///
/// # Errors
/// [`TextDecodeError`] if the bytes are not valid in the detected encoding.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        let line = before.split(|byte| *byte == b'\n').count();
        TextDecodeError { line, encoding: "UTF-8" }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, TextDecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    // An odd byte at the end is an error, like half a surrogate pair.
    let half = (!rest.is_empty()).then_some(0xd800);
    for character in char::decode_utf16(pairs.iter().copied().map(unit).chain(half)) {
        let Ok(character) = character else {
            let line = text.split('\n').count();
            return Err(TextDecodeError { line, encoding: "UTF-16" });
        };
        text.push(character);
    }
    Ok(Cow::Owned(text))
}

/// Why bytes cannot be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding}; save the file as UTF-8")]
pub struct TextDecodeError {
    /// The line of the first invalid byte, from 1.
    pub line: usize,
    /// The detected encoding.
    pub encoding: &'static str,
}

#[cfg(test)]
mod tests {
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
        assert_eq!(decode_text(cut), Err(TextDecodeError { line: 1, encoding: "UTF-16" }));
    }
}
