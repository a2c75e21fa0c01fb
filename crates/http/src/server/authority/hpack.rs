//! Decodes the header blocks of one connection (RFC 7541) and encodes them again.
//!
//! HPACK encodes a repeated field as an index into a dynamic table that both sides maintain.
//! Removing a field would shift the indexes. So this module maintains the client's table, and h2
//! gets blocks that do not use one: every field that is not in the static table is a literal.

use std::collections::VecDeque;

use bytes::Bytes;
use http::uri::Authority;

use super::huffman;

/// The largest header block that is encoded again; requests with larger heads are refused anyway.
pub(crate) const BLOCK_BYTES_MAX: usize = 64 * 1024;

/// The size limit of the table: the initial value of the standard, which h2 does not change.
const TABLE_BYTES_MAX: usize = 4096;

/// The overhead of a field in the size of a table.
const FIELD_BYTES: usize = 32;

/// The lengths of the names in the static table (RFC 7541, appendix A).
const NAME_BYTES: [u8; 61] = [
    10, 7, 7, 5, 5, 7, 7, 7, 7, 7, 7, 7, 7, 7, 14, 15, 15, 13, 6, 27, 3, 5, 13, 13, 19, 16, 16, 14,
    16, 13, 12, 6, 4, 4, 6, 7, 4, 4, 8, 17, 13, 8, 19, 13, 4, 8, 12, 18, 19, 5, 7, 7, 11, 6, 10,
    25, 17, 10, 4, 3, 16,
];

/// The index of `:authority` in the static table, where its value is empty.
const AUTHORITY: usize = 1;

/// Re-encodes the header blocks of one connection.
#[derive(Default)]
pub(super) struct HpackRewriter {
    table: DynamicTable,
}

/// A header block that does not use the dynamic table.
pub(super) struct RewrittenHeaderBlock {
    pub(super) block: Vec<u8>,
    /// Whether the original had an authority that h2 refuses.
    pub(super) left_out: bool,
}

/// The client's dynamic table.
struct DynamicTable {
    /// The fields, newest first.
    fields: VecDeque<HpackField>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone)]
struct HpackField {
    name: HpackFieldName,
    value: Bytes,
}

#[derive(Clone)]
enum HpackFieldName {
    /// The index of a name in the static table.
    Listed(usize),
    Text(Bytes),
}

impl HpackRewriter {
    /// Converts the next block; `None` if it is malformed. One that is too large is still decoded to
    /// its end, because later blocks refer to the fields that it adds to the table.
    pub(super) fn rewrite(&mut self, mut rest: &[u8]) -> Option<RewrittenHeaderBlock> {
        let mut block = Vec::with_capacity(rest.len() * 2);
        let mut left_out = false;
        while let Some(first) = rest.first() {
            let field = match first {
                0x80.. => {
                    let index = read_integer(&mut rest, 7)?;
                    if (AUTHORITY + 1..=NAME_BYTES.len()).contains(&index) {
                        write_integer(&mut block, 0x80, 7, index);
                        continue;
                    }
                    self.table.field(index)?
                }
                0x40.. => {
                    let field = self.read_field(&mut rest, 6)?;
                    self.table.insert(field.clone());
                    field
                }
                0x20.. => {
                    self.table.resize(read_integer(&mut rest, 5)?)?;
                    continue;
                }
                _ => self.read_field(&mut rest, 4)?,
            };
            if block.len() > BLOCK_BYTES_MAX {
                continue;
            }
            if field.is_taken() {
                field.write(&mut block);
            } else {
                left_out = true;
            }
        }
        if block.len() > BLOCK_BYTES_MAX {
            block = too_large();
        }
        Some(RewrittenHeaderBlock { block, left_out })
    }

    /// Decodes a literal field, whose name may be an index.
    fn read_field(&self, rest: &mut &[u8], prefix_bits: u32) -> Option<HpackField> {
        let name = match read_integer(rest, prefix_bits)? {
            0 => HpackFieldName::Text(read_string(rest)?),
            index => self.table.name(index)?,
        };
        Some(HpackField { name, value: read_string(rest)? })
    }
}

impl Default for DynamicTable {
    fn default() -> Self {
        Self { fields: VecDeque::new(), bytes: 0, bytes_max: TABLE_BYTES_MAX }
    }
}

impl DynamicTable {
    /// Looks up an indexed field that is in the dynamic table, or the authority of the static one.
    fn field(&self, index: usize) -> Option<HpackField> {
        if index == AUTHORITY {
            return Some(HpackField {
                name: HpackFieldName::Listed(AUTHORITY),
                value: Bytes::new(),
            });
        }
        self.fields.get(index.checked_sub(NAME_BYTES.len() + 1)?).cloned()
    }

    fn name(&self, index: usize) -> Option<HpackFieldName> {
        if index <= NAME_BYTES.len() {
            return Some(HpackFieldName::Listed(index));
        }
        self.field(index).map(|field| field.name)
    }

    fn insert(&mut self, field: HpackField) {
        self.bytes += field.table_bytes();
        self.fields.push_front(field);
        self.evict();
    }

    fn resize(&mut self, bytes_max: usize) -> Option<()> {
        self.bytes_max = (bytes_max <= TABLE_BYTES_MAX).then_some(bytes_max)?;
        self.evict();
        Some(())
    }

    /// Evicts the oldest fields until the rest fits. A field larger than the limit empties the
    /// table.
    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.fields.pop_back()
        {
            self.bytes -= oldest.table_bytes();
        }
    }
}

impl HpackField {
    fn table_bytes(&self) -> usize {
        let name_bytes = match &self.name {
            HpackFieldName::Listed(index) => usize::from(NAME_BYTES[index - 1]),
            HpackFieldName::Text(name) => name.len(),
        };
        FIELD_BYTES + name_bytes + self.value.len()
    }

    /// Whether h2 accepts the field. h2 validates authorities with the same function.
    fn is_taken(&self) -> bool {
        let is_authority = match &self.name {
            HpackFieldName::Listed(index) => *index == AUTHORITY,
            HpackFieldName::Text(name) => &name[..] == b":authority",
        };
        !is_authority || Authority::try_from(&self.value[..]).is_ok()
    }

    fn write(&self, block: &mut Vec<u8>) {
        match &self.name {
            HpackFieldName::Listed(index) => write_integer(block, 0, 4, *index),
            HpackFieldName::Text(name) => {
                block.push(0);
                write_string(block, name);
            }
        }
        write_string(block, &self.value);
    }
}

/// The block of a request that is refused for the size of its head.
fn too_large() -> Vec<u8> {
    // `GET`, `http` and `/` from the static table.
    let mut block = vec![0x82, 0x86, 0x84];
    let name = HpackFieldName::Text(Bytes::from_static(b"padding"));
    HpackField { name, value: vec![b'x'; BLOCK_BYTES_MAX].into() }.write(&mut block);
    block
}

/// Decodes an integer with a prefix in the low bits of a byte (RFC 7541, section 5.1).
fn read_integer(rest: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    /// The most bytes of an integer, as in h2.
    const BYTES_MAX: u32 = 5;

    let prefix_max = (1 << prefix_bits) - 1;
    let mut number = usize::from(*rest.split_off_first()?) & prefix_max;
    if number < prefix_max {
        return Some(number);
    }
    for nth in 0..BYTES_MAX - 1 {
        let byte = *rest.split_off_first()?;
        number += usize::from(byte & 0x7f) << (7 * nth);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn write_integer(block: &mut Vec<u8>, pattern: u8, prefix_bits: u32, number: usize) {
    let low_bits = |number: usize| u8::try_from(number & 0x7f).unwrap_or_default();
    let prefix_max = (1 << prefix_bits) - 1;
    let Some(mut rest) = number.checked_sub(prefix_max) else {
        block.push(pattern | low_bits(number));
        return;
    };
    block.push(pattern | low_bits(prefix_max));
    while rest >= 0x80 {
        block.push(0x80 | low_bits(rest));
        rest >>= 7;
    }
    block.push(low_bits(rest));
}

fn read_string(rest: &mut &[u8]) -> Option<Bytes> {
    let is_coded = rest.first()? & 0x80 != 0;
    let len = read_integer(rest, 7)?;
    let string = rest.split_off(..len)?;
    if is_coded {
        huffman::decode(string).map(Bytes::from)
    } else {
        Some(Bytes::copy_from_slice(string))
    }
}

fn write_string(block: &mut Vec<u8>, string: &[u8]) {
    write_integer(block, 0, 7, string.len());
    block.extend_from_slice(string);
}
