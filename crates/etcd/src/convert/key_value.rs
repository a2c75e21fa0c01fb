//! Conversion of key-value pairs and events to etcd's messages.

use mainstay_etcd_protocol::{convert::signed, mvccpb};
use mainstay_kv::{Event, EventKind, KeyValue};
use prost::encoding::encoded_len_varint;

/// Converts a pair.
pub(crate) fn pair(pair: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: pair.key,
        create_revision: signed(pair.create_revision),
        mod_revision: signed(pair.mod_revision),
        version: signed(pair.version),
        value: pair.value,
        lease: signed(pair.lease),
    }
}

/// The length of the message that [`pair`] makes, without making it.
pub(crate) fn encoded_len(pair: &KeyValue, value_len: usize) -> usize {
    // Each field has a key of one byte, and is left out if it is zero or empty.
    let number = |number: u64| if number == 0 { 0 } else { 1 + encoded_len_varint(number) };
    let numbers = [pair.create_revision, pair.mod_revision, pair.version, pair.lease];
    let numbers = numbers.map(|value| number(signed(value).cast_unsigned()));
    let bytes = [pair.key.len(), value_len].map(|len| number(len as u64) + len);
    numbers.iter().chain(&bytes).sum()
}

/// Converts pairs.
pub(crate) fn pairs(pairs: Vec<KeyValue>) -> Vec<mvccpb::KeyValue> {
    pairs.into_iter().map(pair).collect()
}

/// Converts an event, with the previous pair if it was requested.
pub(crate) fn event(event: &Event, previous: bool) -> mvccpb::Event {
    let (kind, kv) = match event.kind {
        EventKind::Put => (mvccpb::event::EventType::Put, pair(event.pair.clone())),
        EventKind::Delete => {
            let kv = mvccpb::KeyValue {
                key: event.pair.key.clone(),
                mod_revision: signed(event.pair.mod_revision),
                ..mvccpb::KeyValue::default()
            };
            (mvccpb::event::EventType::Delete, kv)
        }
    };
    let prev_kv = event.previous.clone().filter(|_| previous).map(pair);
    mvccpb::Event { r#type: kind.into(), kv: Some(kv), prev_kv }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};
    use prost::Message as _;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_pair_is_as_long_as_it_was_measured(
            lengths in prop::array::uniform2(prop_oneof![Just(0), 0..300_usize]),
            numbers in prop::array::uniform4(prop_oneof![Just(0), 0..300_u64, any::<u64>()]),
        ) {
            let [key, value] = lengths.map(|length| vec![7; length].into());
            let [create_revision, mod_revision, version, lease] = numbers;
            let stored = KeyValue { key, value, create_revision, mod_revision, version, lease };
            prop_assert_eq!(encoded_len(&stored, stored.value.len()), pair(stored).encoded_len());
        }
    }
}
