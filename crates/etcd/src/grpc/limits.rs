//! The limits of a call, which apply before its message is decoded.
//!
//! A call that can carry values is authenticated before its message is read. The others have small
//! messages, and their handlers authenticate them. The lists of every message are counted on the
//! wire, because prost would allocate all of their items first.

use mainstay_etcd_protocol::schema::Method;
use mainstay_kv::{ENVELOPE_BYTES_MAX, Settings, TXN_DEPTH_MAX, auth::NAME_LEN_MAX};
use mainstay_service::{
    Access, RequestContext,
    request_limits::{ListLimitError, ListLimits},
};
use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

use crate::{error, state::ApiState};

/// The largest request, as in etcd.
const REQUEST_BYTES_MAX: usize = 1024 * 1024 + 512 * 1024;

/// The largest incoming message, and the size at which large responses are split.
pub(crate) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + 512 * 1024;

/// By how much a message may exceed the largest write, as in etcd.
const OVERHEAD_BYTES: usize = MESSAGE_BYTES_MAX - REQUEST_BYTES_MAX;

/// The largest message with any settings.
pub(crate) const MESSAGE_BYTES_CEILING: usize = ENVELOPE_BYTES_MAX + OVERHEAD_BYTES;

/// The largest message of a call without values: twice a range between the largest keys.
const SMALL_MESSAGE_BYTES_MAX: usize = 256 * 1024;

/// The lists outside of transactions hold URLs of a member and filters of a watch.
const SHORT_LISTS: ListLimits = ListLimits::flat(1_024);

/// The most lists in one message: the three of a transaction.
const LISTS_MAX: usize = 3;

/// The largest write: etcd's default, or all that a log entry holds once `value_bytes_max` is
/// raised above that.
pub(crate) const fn request_bytes_max(settings: &Settings) -> usize {
    let is_raised = settings.value_bytes_max > REQUEST_BYTES_MAX as u64;
    if is_raised { ENVELOPE_BYTES_MAX } else { REQUEST_BYTES_MAX }
}

/// The name of the operation in records of refusals, if the method takes large messages.
fn large_operation(method: &Method) -> Option<&'static str> {
    Some(match method.path {
        "/etcdserverpb.KV/Range" | "/etcdserverpb.KV/RangeStream" => "range",
        "/etcdserverpb.KV/Put" => "put",
        "/etcdserverpb.KV/DeleteRange" => "delete",
        "/etcdserverpb.KV/Txn"
        | "/v3electionpb.Election/Campaign"
        | "/v3electionpb.Election/Proclaim" => "txn",
        _ => return None,
    })
}

/// Refuses a client without valid credentials, if `method` takes large messages.
pub(crate) async fn authenticate_early(
    api: &ApiState,
    context: &RequestContext,
    method: &Method,
) -> Result<(), Status> {
    let Some(operation) = large_operation(method) else { return Ok(()) };
    // Every user has this access; the permissions for the keys are checked when they are known.
    api.authorize(context, operation, Access::Status).await.map(drop)
}

/// As [`MessageLimits::check`], at no cost for a method whose messages cannot have lists.
pub(crate) fn check_lists(
    api: &ApiState,
    method: &'static Method,
    message: &[u8],
) -> Result<(), Status> {
    if !method.may_have_lists {
        return Ok(());
    }
    MessageLimits::new(method, &api.service.settings()).check(message)
}

/// The limits on each message of a call.
#[derive(Clone, Copy)]
pub(crate) struct MessageLimits {
    pub(crate) input: &'static MessageDescriptor,
    /// Also applies after decompression.
    pub(crate) message_bytes: usize,
    pub(crate) lists: ListLimits,
    subject: LimitedRequestKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LimitedRequestKind {
    Txn,
    Login,
    Other,
}

impl MessageLimits {
    pub(crate) fn new(method: &'static Method, settings: &Settings) -> Self {
        let message_bytes = match large_operation(method) {
            Some(_operation) => request_bytes_max(settings) + OVERHEAD_BYTES,
            None => SMALL_MESSAGE_BYTES_MAX,
        };
        let (subject, lists) = match method.path {
            "/etcdserverpb.KV/Txn" => (LimitedRequestKind::Txn, ListLimits::of_txn(settings)),
            "/etcdserverpb.Auth/Authenticate" => (LimitedRequestKind::Login, SHORT_LISTS),
            _ => (LimitedRequestKind::Other, SHORT_LISTS),
        };
        Self { input: &method.input, message_bytes, lists, subject }
    }

    /// Checks an encoded message.
    ///
    /// # Errors
    /// It exceeds a limit, or is malformed.
    pub(crate) fn check(&self, message: &[u8]) -> Result<(), Status> {
        RepeatedFieldScan { limits: self, total: 0 }
            .message(self.input, message, 0)
            .map(|_items| ())
    }

    /// The error for a message that exceeds a limit.
    pub(crate) fn refusal(&self, excess: ListLimitError) -> Status {
        match excess {
            ListLimitError::Text(_) => error::request_too_large(),
            _ if self.subject == LimitedRequestKind::Txn => error::too_many_operations(),
            _ => Status::invalid_argument(format!("etcdserver: {excess}")),
        }
    }
}

/// One pass over an encoded message.
struct RepeatedFieldScan<'a> {
    limits: &'a MessageLimits,
    /// The items of all lists so far.
    total: u64,
}

impl RepeatedFieldScan<'_> {
    /// Counts the items of a message as [`ListLimits::items`] defines it.
    fn message(
        &mut self,
        kind: &MessageDescriptor,
        mut wire: &[u8],
        depth: u64,
    ) -> Result<u64, Status> {
        let MessageLimits { lists, subject, .. } = *self.limits;
        // A level of transactions is two messages: the transaction and its operation.
        if depth > 2 * TXN_DEPTH_MAX {
            return Err(self.limits.refusal(ListLimitError::Depth));
        }
        let mut lengths = [0; LISTS_MAX];
        let (mut longest, mut nested) = (0_u64, 0_u64);
        while !wire.is_empty() {
            let (number, content) = next_field(&mut wire)?;
            let Some(field) = kind.get_field(number) else { continue };
            if field.is_list() {
                let items = items(&field, content);
                let earlier = kind.fields().filter(|of| of.is_list() && of.number() < number);
                let length = &mut lengths[earlier.count()];
                *length += items;
                longest = longest.max(*length);
                self.total += items;
            }
            match (field.kind(), content) {
                (Kind::Message(inner), Some(content)) => {
                    nested = nested.max(self.message(&inner, content, depth + 1)?);
                }
                // No user has such a name, so it is not copied into any record.
                (Kind::String, Some(name))
                    if subject == LimitedRequestKind::Login
                        && field.name() == "name"
                        && name.len() > NAME_LEN_MAX =>
                {
                    return Err(error::authentication_failed());
                }
                _ => {}
            }
            if longest + nested > lists.items {
                return Err(self.limits.refusal(ListLimitError::Items(lists.items)));
            }
            if self.total > lists.total {
                return Err(self.limits.refusal(ListLimitError::Total(lists.total)));
            }
        }
        Ok(longest + nested)
    }
}

/// Takes the next field: its number, and its content if it is length-delimited.
fn next_field<'a>(wire: &mut &'a [u8]) -> Result<(u32, Option<&'a [u8]>), Status> {
    let malformed = |error: DecodeError| Status::internal(error.to_string());
    let (number, wire_type) = decode_key(wire).map_err(malformed)?;
    let mut skipped = *wire;
    skip_field(wire_type, number, wire, DecodeContext::default()).map_err(malformed)?;
    if wire_type != WireType::LengthDelimited {
        return Ok((number, None));
    }
    decode_varint(&mut skipped).map_err(malformed)?;
    Ok((number, Some(&skipped[..skipped.len() - wire.len()])))
}

/// The items that one occurrence of a field adds to its list: numbers may be packed.
fn items(field: &FieldDescriptor, content: Option<&[u8]>) -> u64 {
    match (field.kind(), content) {
        (Kind::Message(_) | Kind::String | Kind::Bytes, _) | (_, None) => 1,
        (_, Some(packed)) => packed.iter().filter(|byte| **byte < 0x80).count() as u64,
    }
}

#[cfg(test)]
mod tests {
    use mainstay_etcd_protocol::{
        etcdserverpb::{
            AuthenticateRequest, Compare, MemberAddRequest, RequestOp, TxnRequest,
            WatchCreateRequest, WatchRequest, request_op::Request, watch_request::RequestUnion,
        },
        schema::METHODS,
    };
    use proptest::{
        collection::vec,
        prelude::*,
        test_runner::{Config, RngSeed, TestRunner},
    };

    use super::*;

    fn limits(name: &str, settings: &Settings) -> MessageLimits {
        let method = METHODS.iter().find(|method| method.name() == name).expect("is a method");
        MessageLimits::new(method, settings)
    }

    fn refusal(name: &str, message: &impl prost::Message) -> Option<String> {
        let checked = limits(name, &Settings::default()).check(&message.encode_to_vec());
        checked.err().map(|status| status.message().to_owned())
    }

    fn nest(txn: TxnRequest) -> RequestOp {
        RequestOp { request: Some(Request::RequestTxn(txn)) }
    }

    fn around(inner: TxnRequest, copies: usize) -> TxnRequest {
        TxnRequest { success: vec![nest(inner); copies], ..TxnRequest::default() }
    }

    #[test]
    fn operations_are_counted_as_in_the_decoded_transaction() {
        let txns = Just(TxnRequest::default()).prop_recursive(4, 40, 5, |inner| {
            let branch = || vec(inner.clone().prop_map(nest), 0..4);
            (0..5_usize, branch(), branch()).prop_map(|(compares, success, failure)| {
                let compare = vec![Compare { key: "k".into(), ..Compare::default() }; compares];
                TxnRequest { compare, success, failure }
            })
        });
        let config =
            Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() };
        let compared = TestRunner::new(config).run(&(txns, 4..12_u64), |(txn, limit)| {
            let settings = Settings { txn_operations_max: limit, ..Settings::default() };
            let checked = limits("Txn", &settings).check(&prost::Message::encode_to_vec(&txn));
            prop_assert_eq!(checked.is_ok(), crate::convert::txn::read(txn, limit).is_ok());
            Ok(())
        });
        assert_eq!(compared, Ok(()));
    }

    #[test]
    fn the_depth_and_the_total_of_nested_transactions_are_limited() {
        let nested =
            |levels, copies| (0..levels).fold(TxnRequest::default(), |txn, _| around(txn, copies));
        let too_many = Some(error::too_many_operations().message().to_owned());
        assert_eq!(refusal("Txn", &nested(15, 1)), None);
        assert_eq!(refusal("Txn", &nested(17, 1)), too_many);
        assert_eq!(refusal("Txn", &nested(3, 31)), None);
        assert_eq!(refusal("Txn", &nested(3, 32)), too_many);
    }

    #[test]
    fn other_lists_are_limited_whether_packed_or_not() {
        for (len, is_refused) in [(1_024, false), (1_025, true)] {
            let mut member = MemberAddRequest::default();
            member.peer_ur_ls.resize(len, String::new());
            assert_eq!(refusal("MemberAdd", &member).is_some(), is_refused);
            let create = WatchCreateRequest { filters: vec![1; len], ..Default::default() };
            let watch = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            assert_eq!(refusal("Watch", &watch).is_some(), is_refused);
        }
    }

    #[test]
    fn a_login_with_a_name_that_no_user_can_have_fails_before_it_is_decoded() {
        let login = |len| AuthenticateRequest { name: "n".repeat(len), password: "p".repeat(300) };
        assert_eq!(refusal("Authenticate", &login(NAME_LEN_MAX)), None);
        let refused = refusal("Authenticate", &login(NAME_LEN_MAX + 1));
        assert_eq!(refused.as_deref(), Some(error::authentication_failed().message()));
    }

    #[test]
    fn no_request_has_more_lists_than_the_scan_counts() {
        fn lists(kind: &MessageDescriptor, depth: u32) -> usize {
            let inner = kind.fields().filter_map(|field| match field.kind() {
                Kind::Message(inner) if depth > 0 => Some(lists(&inner, depth - 1)),
                _ => None,
            });
            inner.fold(kind.fields().filter(FieldDescriptor::is_list).count(), usize::max)
        }
        assert_eq!(METHODS.iter().map(|method| lists(&method.input, 4)).max(), Some(LISTS_MAX));
    }
}
