//! The Huffman code of HPACK (RFC 7541, appendix B).
//!
//! It is a canonical code: codes are sorted by length, and codes of the same length by their byte.
//! So the lengths determine the whole code.

/// The length in bits of the code of each byte.
const CODE_BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, // control characters
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28, //
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, //  !"#$%&'()*+,-./
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, // 0 to ?
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, // @ to O
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, // P to _
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, // ` to o
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, // p to the last of ASCII
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, //
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, //
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, //
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, //
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, //
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, //
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, //
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, //
];

/// The lengths of the shortest and the longest code.
const BITS_MIN: usize = 5;
const BITS_MAX: usize = 30;

static CODE: HuffmanTables = HuffmanTables::new();

/// The tables for decoding.
struct HuffmanTables {
    /// All bytes, sorted by their codes.
    bytes: [u8; 256],
    /// The codes by length.
    lengths: [HuffmanCodesOfLength; BITS_MAX + 1],
}

/// The codes of one length.
#[derive(Clone, Copy)]
struct HuffmanCodesOfLength {
    first_code: u32,
    codes: u32,
    /// The index of the first byte.
    index: u32,
}

impl HuffmanTables {
    const fn new() -> Self {
        let mut bytes = [0; 256];
        let mut lengths =
            [HuffmanCodesOfLength { first_code: 0, codes: 0, index: 0 }; BITS_MAX + 1];
        let (mut bits, mut next_code, mut index) = (1, 0, 0);
        while bits <= BITS_MAX {
            next_code *= 2;
            lengths[bits] = HuffmanCodesOfLength { first_code: next_code, codes: 0, index };
            let mut byte: u8 = 0;
            loop {
                if CODE_BITS[byte as usize] as usize == bits {
                    bytes[index as usize] = byte;
                    index += 1;
                    next_code += 1;
                    lengths[bits].codes += 1;
                }
                if byte == u8::MAX {
                    break;
                }
                byte += 1;
            }
            bits += 1;
        }
        Self { bytes, lengths }
    }
}

/// Decodes a string; `None` if it is malformed.
pub(super) fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(coded.len() * 8 / BITS_MIN);
    let (mut code, mut bits) = (0, 0);
    for byte in coded {
        for shift in (0..8).rev() {
            code = code << 1 | u32::from(byte >> shift & 1);
            bits += 1;
            let length = CODE.lengths.get(bits)?;
            if let Some(nth) = code.checked_sub(length.first_code)
                && nth < length.codes
            {
                text.push(CODE.bytes[(length.index + nth) as usize]);
                (code, bits) = (0, 0);
            }
        }
    }
    // The last byte is padded with the start of the code for the end of the string.
    (bits < 8 && code + 1 == 1 << bits).then_some(text)
}

/// Encodes a string, for clients in tests.
#[cfg(test)]
pub(super) fn encode(text: &[u8]) -> Vec<u8> {
    let mut bits = String::new();
    for byte in text {
        let width = usize::from(CODE_BITS[usize::from(*byte)]);
        let index = CODE.bytes.iter().position(|other| other == byte).expect("every byte has one");
        let HuffmanCodesOfLength { first_code, index: first, .. } = CODE.lengths[width];
        let code = first_code + u32::try_from(index).expect("is small") - first;
        bits += &format!("{code:0width$b}");
    }
    bits += &"1".repeat(bits.len().next_multiple_of(8) - bits.len());
    let byte = |bits| u8::from_str_radix(std::str::from_utf8(bits).expect("digits"), 2);
    bits.as_bytes().chunks(8).map(|bits| byte(bits).expect("eight digits")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_the_standard_are_read() {
        // RFC 7541, C.4 and C.6.
        for (coded, text) in [
            (&b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..], "www.example.com"),
            (b"\xa8\xeb\x10\x64\x9c\xbf", "no-cache"),
            (b"\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf", "custom-value"),
            (
                b"\xd0\x7a\xbe\x94\x10\x54\xd4\x44\xa8\x20\x05\x95\x04\x0b\x81\x66\xe0\x82\xa6\x2d\
                  \x1b\xff",
                "Mon, 21 Oct 2013 20:13:21 GMT",
            ),
            (b"", ""),
        ] {
            assert_eq!(decode(coded).as_deref(), Some(text.as_bytes()), "{text}");
            assert_eq!(encode(text.as_bytes()), coded, "{text}");
        }
    }

    #[test]
    fn a_malformed_string_is_refused() {
        // Padding of a whole byte, padding with zeros, and the code that stands for the end.
        for coded in [&b"\x1f\xff"[..], b"\x18", b"\xff\xff\xff\xff"] {
            assert_eq!(decode(coded), None, "{coded:?}");
        }
    }
}
