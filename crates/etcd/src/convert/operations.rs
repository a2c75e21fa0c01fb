//! Converts reads, puts and deletes, which stand alone or in a transaction.

use bytes::Bytes;
use mainstay_etcd_protocol::{
    convert::{key_range::key_range, signed},
    etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, range_request},
};
use mainstay_kv::{Delete, Put, RangeOutcome, RangeQuery, SortOrder, SortTarget};
use tonic::Status;

use crate::{convert::key_value::pairs, error};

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
