//! The form of a proposal in which its large values are compressed.
//!
//! It is the byte 255, with which no plain proposal begins, and then in the codec's format: the
//! numbers of the compressed values among all that the command puts, ascending; and the proposal,
//! with those values in their compressed form. Each value is compressed by itself, so that a node
//! can write it to a value file as it came.

use bytes::Bytes;

use crate::command::{
    Command, Operation, Txn,
    envelope::{ENVELOPE_BYTES_MAX, EnvelopeError, Proposal},
};

/// The first byte. No number in the codec's format begins with it.
pub(super) const TAG: u8 = 255;

/// A value that a proposal had in compressed form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompressedValue {
    /// The value.
    pub plain: Bytes,
    /// What [`mainstay_codec::compress`] made of it.
    pub compressed: Bytes,
}

impl Proposal {
    /// The proposal's bytes with its values of `len_min` bytes or more compressed; `None` if no
    /// value gains.
    #[must_use]
    pub fn into_compressed_bytes(mut self, len_min: usize) -> Option<Bytes> {
        let mut numbers = Vec::new();
        for (number, value) in values_of(&mut self.command).into_iter().enumerate() {
            if value.len() >= len_min
                && let Some(compressed) = mainstay_codec::compress(value)
            {
                *value = compressed.into();
                numbers.push(number);
            }
        }
        if numbers.is_empty() {
            return None;
        }
        let content = (numbers, self);
        let mut bytes = Vec::with_capacity(1 + mainstay_codec::encoded_len(&content).ok()?);
        bytes.push(TAG);
        mainstay_codec::encode_into(&content, &mut bytes).ok()?;
        Some(bytes.into())
    }
}

/// Decodes what follows the [`TAG`].
pub(super) fn decode(bytes: &[u8]) -> Result<(Proposal, Vec<CompressedValue>), EnvelopeError> {
    let (numbers, mut proposal): (Vec<usize>, Proposal) =
        mainstay_codec::decode(bytes, ENVELOPE_BYTES_MAX).map_err(EnvelopeError::Proposal)?;
    let (mut found, mut room) = (Vec::new(), ENVELOPE_BYTES_MAX);
    let mut values = values_of(&mut proposal.command).into_iter().enumerate();
    for number in numbers {
        let (_number, value) =
            values.find(|(at, _value)| *at == number).ok_or(EnvelopeError::NoSuchValue)?;
        let plain = mainstay_codec::decompress(value, room).map_err(EnvelopeError::Value)?;
        room -= plain.len();
        let compressed = std::mem::replace(value, plain.into());
        found.push(CompressedValue { plain: value.clone(), compressed });
    }
    Ok((proposal, found))
}

/// The values that a command puts, in the order of their encoding.
fn values_of(command: &mut Command) -> Vec<&mut Bytes> {
    fn add<'a>(txn: &'a mut Txn, values: &mut Vec<&'a mut Bytes>) {
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match operation {
                Operation::Put(put) => values.extend(&mut put.value),
                Operation::Txn(nested) => add(nested, values),
                Operation::Range(_) | Operation::Delete(_) => {}
            }
        }
    }
    let mut values = Vec::new();
    match command {
        Command::Put(put) => values.extend(&mut put.value),
        Command::Txn(txn) => add(txn, &mut values),
        _ => {}
    }
    values
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{ClockStamp, Envelope, Put};

    const STAMP: ClockStamp = ClockStamp { term: 2, time_ms: 3 };

    fn put(value: &[u8]) -> Put {
        let value = Some(Bytes::copy_from_slice(value));
        Put { key: Bytes::from_static(b"k"), value, lease: None, want_previous: false }
    }

    fn txn(success: Vec<Operation>, failure: Vec<Operation>) -> Txn {
        Txn { compares: Vec::new(), success, failure }
    }

    /// Tag; the number of one value; principal, auth revision, origin and trace; a put of `k`.
    fn golden(number: u8) -> Vec<u8> {
        let frame = [0x28, 0xb5, 0x2f, 0xfd, 0x20, 160, 0x03, 0x05, 0x00, b'x'];
        [&[255, 1, number, 0, 0, 0][..], &[0; 16], &[1, 1, b'k', 1, 20], &frame, &[0; 10], &[0, 0]]
            .concat()
    }

    #[test]
    fn golden_bytes_of_an_envelope_with_a_compressed_value() {
        let proposal = Proposal::unattributed(Command::Put(put(&[b'x'; 160])));
        let bytes = Envelope::stamp_bytes(1, STAMP, 4, &golden(0));
        assert_eq!(bytes[..2], [2, 0]);
        assert_eq!(Envelope::from_bytes(&bytes).expect("decodes").proposal, proposal);
        // The frame itself may change with the library.
        let encoded = proposal.into_compressed_bytes(160).expect("it repeats a byte");
        assert_eq!((&encoded[..31], encoded.len()), (&golden(0)[..31], golden(0).len()));
    }

    #[test]
    fn only_the_long_values_of_a_transaction_are_compressed_and_all_come_back() {
        let [short, first, second] = [&[1; 99][..], &[2; 100], &[3; 5_000]].map(put);
        let nested = Operation::Txn(txn(Vec::new(), vec![Operation::Put(first)]));
        let command = txn(vec![Operation::Put(short), nested], vec![Operation::Put(second)]);
        let proposal = Proposal::unattributed(Command::Txn(command));
        assert_eq!(proposal.clone().into_compressed_bytes(5_001), None);
        let bytes = proposal.clone().into_compressed_bytes(100).expect("two values gain");
        let (decoded, values) = decode(&bytes[1..]).expect("decodes");
        assert_eq!(decoded, proposal);
        assert_eq!(Vec::from_iter(values.iter().map(|it| it.plain.len())), [100, 5_000]);
    }

    #[test]
    fn damaged_proposals_and_values_beyond_the_size_of_an_entry_are_refused() {
        assert_matches!(Proposal::from_bytes(&golden(1)), Err(EnvelopeError::NoSuchValue));
        for end in 0..golden(0).len() {
            assert!(Proposal::from_bytes(&golden(0)[..end]).is_err(), "prefix of {end} bytes");
        }
        let puts = vec![Operation::Put(put(&vec![0; ENVELOPE_BYTES_MAX / 2])); 3];
        let proposal = Proposal::unattributed(Command::Txn(txn(puts, Vec::new())));
        let bytes = proposal.into_compressed_bytes(1).expect("they gain");
        assert_matches!(Proposal::from_bytes(&bytes), Err(EnvelopeError::Value(_)));
    }
}
