//! Conversions between etcd's messages and the types of the store: pairs, events, and the reads,
//! puts and deletes that stand alone or in a transaction.

pub(crate) mod txn;

use bytes::Bytes;
use mainstay_etcd_protocol::{
    convert::{key_range, signed},
    etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, range_request},
    mvccpb,
};
use mainstay_kv::{
    Delete, Event, EventKind, KeyValue, Put, RangeOutcome, RangeQuery, SortOrder, SortTarget,
};
use prost::encoding::encoded_len_varint;
use tonic::Status;

use crate::error;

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

/// Converts a range request.
///
/// # Errors
/// The key is empty, or the sort order is unknown.
pub(crate) fn range_query(request: RangeRequest) -> Result<RangeQuery, Status> {
    use range_request::{SortOrder as Order, SortTarget as Target};

    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    let order = Order::try_from(request.sort_order);
    let target = Target::try_from(request.sort_target);
    let (Ok(order), Ok(target)) = (order, target) else {
        return Err(error::invalid_sort_option());
    };
    let at_least = |number: i64| u64::try_from(number).unwrap_or_default();
    let mut query = RangeQuery {
        range: key_range(request.key, request.range_end),
        revision: at_least(request.revision),
        limit: at_least(request.limit),
        order: match order {
            Order::None => SortOrder::None,
            Order::Ascend => SortOrder::Ascend,
            Order::Descend => SortOrder::Descend,
        },
        target: match target {
            Target::Key => SortTarget::Key,
            Target::Version => SortTarget::Version,
            Target::Create => SortTarget::CreateRevision,
            Target::Mod => SortTarget::ModRevision,
            Target::Value => SortTarget::Value,
        },
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: at_least(request.min_mod_revision),
        max_mod_revision: at_least(request.max_mod_revision),
        min_create_revision: at_least(request.min_create_revision),
        max_create_revision: at_least(request.max_create_revision),
    };
    if request.max_mod_revision < 0 || request.max_create_revision < 0 {
        // No key has a revision below a negative upper bound.
        query.min_create_revision = u64::MAX;
    }
    Ok(query)
}

/// Converts a put.
///
/// # Errors
/// The key is empty, or the value or lease is both kept and set.
pub(crate) fn put_command(request: PutRequest) -> Result<Put, Status> {
    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(error::value_provided());
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(error::lease_provided());
    }
    Ok(Put {
        // Copied, because the message shares the read buffer of the connection and would keep it
        // alive.
        key: Bytes::copy_from_slice(&request.key),
        value: (!request.ignore_value).then(|| Bytes::copy_from_slice(&request.value)),
        lease: (!request.ignore_lease).then_some(request.lease.cast_unsigned()),
        want_previous: request.prev_kv,
    })
}

/// Converts a delete.
///
/// # Errors
/// The key is empty.
pub(crate) fn delete_command(request: DeleteRangeRequest) -> Result<Delete, Status> {
    if request.key.is_empty() {
        return Err(error::key_empty());
    }
    let range = key_range(request.key, request.range_end);
    Ok(Delete { range, want_previous: request.prev_kv })
}

/// Converts a response; the header is missing.
pub(crate) fn range_response(result: RangeOutcome) -> RangeResponse {
    RangeResponse {
        header: None,
        kvs: pairs(result.pairs),
        more: result.more,
        count: signed(result.count),
    }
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
