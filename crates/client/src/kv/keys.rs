//! Reading, writing and deleting keys, and reading many keys in pages.

use std::time::Duration;

use bytes::Bytes;
use http::{
    HeaderValue, Method, StatusCode,
    header::{CACHE_CONTROL, IF_MATCH, IF_NONE_MATCH},
};
use mainstay_api::{
    BatchDelete, BatchGet, BatchOperation, BatchPut, Consistency, Deleted, ErrorCode, Page, Written,
};
use mainstay_kv_types::{Origin, query::KeyValue};

use crate::{
    client::Client,
    error::{CallError, Failure, refusal},
    response::{Response, ResponseMetadata},
    retry::{
        BATCHED_BYTES_MAX, Batchable, Call, CallKind, Reply, decode_result, malformed, unsendable,
    },
    transport::RawResponse,
};

/// The path below which single keys are.
const KEYS: &str = "/v1/kv/";

/// The longest key that is sent: in base64 it fits into the 64 KiB of the head of a request.
const KEY_BYTES_MAX: usize = 44 * 1024;

/// A request to read one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetRequest {
    /// The key.
    pub key: Bytes,
    /// The revision to read; `None` for the present one.
    pub revision: Option<u64>,
    /// The required consistency.
    pub consistency: Consistency,
}

/// A request to write one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutRequest {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The lease to attach, 0 for none.
    pub lease: u64,
    /// The condition for the write.
    pub condition: Option<Condition>,
    /// The identity of the write, by which a repetition is recognised. For an unnumbered write, the
    /// client uses its own session, see
    /// [`ClientOptions::sessions`](crate::ClientOptions::sessions).
    pub origin: Origin,
}

/// A request to delete one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteRequest {
    /// The key.
    pub key: Bytes,
    /// Delete only if the key has this mod revision.
    pub if_mod_revision: Option<u64>,
    /// The identity of the write, by which a repetition is recognised. For an unnumbered write, the
    /// client uses its own session, see
    /// [`ClientOptions::sessions`](crate::ClientOptions::sessions).
    pub origin: Origin,
}

/// A condition for a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The key exists and has this mod revision.
    ModRevision(u64),
    /// The key does not exist.
    Absent,
}

/// A request to read the keys with a prefix, page by page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageRequest {
    /// The prefix; empty for all keys.
    pub prefix: Bytes,
    /// The maximum number of keys in a page; `None` for the node's default.
    pub limit: Option<u32>,
    /// The cursor of the previous page.
    pub cursor: Option<String>,
    /// Leave out the values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// The revision to read; `None` for the present one.
    pub revision: Option<u64>,
    /// The required consistency.
    pub consistency: Consistency,
}

/// Reads all pages of a request, at the same revision.
#[derive(Debug)]
pub struct Pages {
    client: Client,
    next: Option<PageRequest>,
}

impl Client {
    /// Reads a key; the value is `None` if the key does not exist.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn get(
        &self,
        request: impl Into<GetRequest>,
    ) -> Result<Response<Option<KeyValue>>, CallError> {
        self.read_key(request.into(), None).await
    }

    /// As [`Client::get`], but a node that reaches no leader responds from its copy if that is at
    /// most `staleness_max` old, in whole seconds. Such a response has an
    /// [`ResponseMetadata::staleness`].
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn get_or_stale(
        &self,
        request: impl Into<GetRequest>,
        staleness_max: Duration,
    ) -> Result<Response<Option<KeyValue>>, CallError> {
        self.read_key(request.into(), Some(staleness_max)).await
    }

    /// The present revision, by a linearizable read of `key`. It fails immediately if no endpoint is one
    /// of the primary site.
    pub(super) async fn revision_at_primary(&self, key: &Bytes) -> Result<u64, CallError> {
        check_key(key)?;
        let call = Call::read(KEYS).for_key(key).without_awaiting_primary();
        let response = self.call(&call.accepting(StatusCode::NOT_FOUND)).await?;
        let revision = ResponseMetadata::from_headers(&response.headers).revision;
        if response.status == StatusCode::NOT_FOUND {
            absent(response)?;
        }
        Ok(revision)
    }

    async fn read_key(
        &self,
        request: GetRequest,
        fallback: Option<Duration>,
    ) -> Result<Response<Option<KeyValue>>, CallError> {
        check_key(&request.key)?;
        let read = KeyRead { request, fallback };
        let response = match self.call_in_batch(&read, &Origin::Unnumbered, self.deadline()).await?
        {
            Reply::Alone(response) => *response,
            Reply::Batched(endpoint, mut response) => {
                return decode_result(CallKind::Read, endpoint, &mut response, |_revision, it| {
                    Some(it.get.take()?.pair)
                });
            }
        };
        let header = ResponseMetadata::from_headers(&response.headers);
        if response.status == StatusCode::NOT_FOUND {
            return absent(response).map(|()| Response { value: None, header });
        }
        let Some(pair) = pair_of(read.request.key, &response) else {
            let what = "the revisions of the key are missing".to_owned();
            return Err(malformed(CallKind::Read, response.endpoint, what));
        };
        Ok(Response { value: Some(pair), header })
    }

    /// Writes a key.
    ///
    /// # Errors
    /// [`CallError`]; if the condition does not hold, the code is `compare_failed` or `exists`.
    pub async fn put(&self, request: PutRequest) -> Result<Response<Written>, CallError> {
        check_key(&request.key)?;
        self.write_json(&request, &request.origin, |revision, result| {
            Some(Written { revision, created: result.put?.created })
        })
        .await
    }

    /// Deletes a key; a missing key is not an error.
    ///
    /// # Errors
    /// [`CallError`]; if the condition does not hold, the code is `compare_failed`.
    pub async fn delete(
        &self,
        request: impl Into<DeleteRequest>,
    ) -> Result<Response<Deleted>, CallError> {
        let request = request.into();
        check_key(&request.key)?;
        self.write_json(&request, &request.origin, |revision, result| {
            Some(Deleted { revision, deleted: result.delete?.deleted })
        })
        .await
    }

    /// Reads one page of keys.
    ///
    /// # Errors
    /// [`CallError`]; the code is `compacted` if the cursor's revision was compacted.
    pub async fn page(&self, request: &PageRequest) -> Result<Response<Page>, CallError> {
        self.read_page(request, None).await
    }

    /// As [`Client::page`], with the fallback of [`Client::get_or_stale`].
    ///
    /// # Errors
    /// As [`Client::page`].
    pub async fn page_or_stale(
        &self,
        request: &PageRequest,
        staleness_max: Duration,
    ) -> Result<Response<Page>, CallError> {
        self.read_page(request, Some(staleness_max)).await
    }

    async fn read_page(
        &self,
        request: &PageRequest,
        fallback: Option<Duration>,
    ) -> Result<Response<Page>, CallError> {
        let call = Call::read("/v1/kv")
            .base64("prefix_base64", &request.prefix)
            .number("limit", request.limit.map(u64::from))
            .parameter("cursor", request.cursor.as_deref())
            .flag("keys_only", request.keys_only)
            .flag("count_only", request.count_only)
            .number("revision", request.revision)
            .consistency(request.consistency);
        self.call_json(&call.or_stale(fallback)).await
    }

    /// Reads all pages of `request`, at the same revision.
    #[must_use]
    pub fn pages(&self, request: PageRequest) -> Pages {
        Pages { client: self.clone(), next: Some(request) }
    }
}

impl Pages {
    /// The next page; `None` after the last. After an error, the same page is requested again.
    ///
    /// # Errors
    /// As [`Client::page`].
    pub async fn next(&mut self) -> Result<Option<Page>, CallError> {
        let Some(request) = &mut self.next else { return Ok(None) };
        let page = self.client.page(request).await?.value;
        match &page.cursor {
            Some(cursor) => request.cursor = Some(cursor.clone()),
            None => self.next = None,
        }
        Ok(Some(page))
    }
}

impl PutRequest {
    /// An unconditional put without a lease.
    #[must_use]
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
            lease: 0,
            condition: None,
            origin: Origin::Unnumbered,
        }
    }
}

impl GetRequest {
    /// A linearizable read of the present value.
    #[must_use]
    pub fn new(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), revision: None, consistency: Consistency::Linearizable }
    }
}

impl From<&str> for GetRequest {
    fn from(key: &str) -> Self {
        Self::new(Bytes::copy_from_slice(key.as_bytes()))
    }
}

impl DeleteRequest {
    /// An unconditional delete.
    #[must_use]
    pub fn new(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), if_mod_revision: None, origin: Origin::Unnumbered }
    }
}

impl From<&str> for DeleteRequest {
    fn from(key: &str) -> Self {
        Self::new(Bytes::copy_from_slice(key.as_bytes()))
    }
}

/// A read of one key, and how stale its response may be if no leader is reached.
struct KeyRead {
    request: GetRequest,
    fallback: Option<Duration>,
}

impl Batchable for KeyRead {
    fn kind(&self) -> CallKind {
        CallKind::Read
    }

    fn bytes(&self) -> usize {
        self.request.key.len()
    }

    fn needs_own_request(&self, _client: &Client) -> bool {
        self.fallback.is_some()
    }

    fn to_call(&self, _client: &Client) -> Call {
        let GetRequest { key, revision, consistency } = &self.request;
        let call = Call::read(KEYS).for_key(key).number("revision", *revision);
        call.consistency(*consistency).or_stale(self.fallback).accepting(StatusCode::NOT_FOUND)
    }

    fn to_operation(&self, _client: &Client) -> Option<BatchOperation> {
        let GetRequest { key, revision, consistency } = &self.request;
        // A larger value is read again, with a request of its own.
        let (key, value_bytes_max) = (Some(key.clone().into()), Some(BATCHED_BYTES_MAX));
        let get = BatchGet { key, key_text: None, revision: *revision, value_bytes_max };
        let consistency = Some(*consistency).filter(|it| *it != Consistency::default());
        Some(BatchOperation { get: Some(get.into()), consistency, ..BatchOperation::default() })
    }
}

impl Batchable for PutRequest {
    fn kind(&self) -> CallKind {
        CallKind::Write
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    fn needs_own_request(&self, client: &Client) -> bool {
        client.is_dry_run
    }

    fn to_call(&self, client: &Client) -> Call {
        let call = Call::write(Method::PUT, KEYS).for_key(&self.key);
        let call = call.number("lease", (self.lease != 0).then_some(self.lease));
        let call = client.guard(call).body(self.value.clone());
        match self.condition {
            Some(Condition::ModRevision(revision)) => call.header(IF_MATCH, entity_tag(revision)),
            Some(Condition::Absent) => call.header(IF_NONE_MATCH, HeaderValue::from_static("*")),
            None => call,
        }
    }

    fn to_operation(&self, client: &Client) -> Option<BatchOperation> {
        let put = BatchPut {
            key: Some(self.key.clone().into()),
            value: Some(self.value.clone()),
            lease: self.lease,
            if_mod_revision: match self.condition {
                Some(Condition::ModRevision(revision)) => Some(revision),
                Some(Condition::Absent) | None => None,
            },
            if_absent: self.condition == Some(Condition::Absent),
            ..BatchPut::default()
        };
        Some(BatchOperation { put: Some(put.into()), ..client.guarded_operation() })
    }
}

impl Batchable for DeleteRequest {
    fn kind(&self) -> CallKind {
        CallKind::Write
    }

    fn bytes(&self) -> usize {
        self.key.len()
    }

    fn needs_own_request(&self, client: &Client) -> bool {
        client.is_dry_run
    }

    fn to_call(&self, client: &Client) -> Call {
        let call = client.guard(Call::write(Method::DELETE, KEYS).for_key(&self.key));
        self.if_mod_revision.iter().fold(call, |call, it| call.header(IF_MATCH, entity_tag(*it)))
    }

    fn to_operation(&self, client: &Client) -> Option<BatchOperation> {
        let (key, if_mod_revision) = (Some(self.key.clone().into()), self.if_mod_revision);
        let delete = BatchDelete { key, key_text: None, if_mod_revision };
        Some(BatchOperation { delete: Some(delete.into()), ..client.guarded_operation() })
    }
}

const fn check_key(key: &[u8]) -> Result<(), CallError> {
    if key.len() > KEY_BYTES_MAX {
        return Err(unsendable("the key is longer than the 45056 bytes that fit into a URL"));
    }
    Ok(())
}

impl Call {
    /// Makes it a call for `key`.
    fn for_key(self, key: &[u8]) -> Self {
        self.subject("key_base64", key)
    }

    pub(crate) fn consistency(self, consistency: Consistency) -> Self {
        self.parameter("consistency", (consistency == Consistency::Stale).then_some("stale"))
    }

    /// Lets a node without a quorum respond with data of at most this age.
    fn or_stale(self, staleness_max: Option<Duration>) -> Self {
        let Some(staleness_max) = staleness_max else { return self };
        let directive = format!("stale-if-error={}", staleness_max.as_secs());
        self.header(CACHE_CONTROL, directive.parse().expect("it is letters and digits"))
    }
}

fn entity_tag(revision: u64) -> HeaderValue {
    HeaderValue::try_from(format!("\"{revision}\"")).expect("digits in quotes are a header value")
}

/// Checks that a 404 response means a missing key, not an unknown route.
fn absent(response: RawResponse) -> Result<(), CallError> {
    match refusal(&response.endpoint, response.status, &response.body) {
        Failure::Refused(problem) if problem.code() == ErrorCode::NotFound => Ok(()),
        failure => Err(malformed(CallKind::Read, response.endpoint, failure.to_string())),
    }
}

/// Extracts the pair from the response to a GET; `None` if headers are missing.
fn pair_of(key: Bytes, response: &RawResponse) -> Option<KeyValue> {
    let number = |name: &str| response.headers.get(name)?.to_str().ok()?.parse().ok();
    Some(KeyValue {
        key,
        create_revision: number("mainstay-create-revision")?,
        mod_revision: number("mainstay-mod-revision")?,
        version: number("mainstay-version")?,
        lease: number("mainstay-lease").unwrap_or(0),
        value: response.body.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_path(key: &[u8]) -> Result<String, CallError> {
        check_key(key).map(|()| Call::read(KEYS).for_key(key).path)
    }

    #[test]
    fn keys_become_paths_that_mean_the_same_bytes() {
        for (key, path) in [
            (&b"a"[..], "/v1/kv/a"),
            (b"config/a:b", "/v1/kv/config/a%3Ab"),
            (b"/x", "/v1/kv/?key_base64=L3g%3D"),
            (b"x/", "/v1/kv/?key_base64=eC8%3D"),
            (b"x//y", "/v1/kv/?key_base64=eC8veQ%3D%3D"),
            (b"a;b", "/v1/kv/?key_base64=YTti"),
            (b"\x00", "/v1/kv/?key_base64=AA%3D%3D"),
            (b"..", "/v1/kv/?key_base64=Li4%3D"),
            (b"a/../b", "/v1/kv/?key_base64=YS8uLi9i"),
            (b"a..b", "/v1/kv/a..b"),
        ] {
            assert_eq!(key_path(key).expect("a path"), path);
        }
    }

    #[test]
    fn a_key_is_sent_only_if_it_fits_into_a_url() {
        assert!(key_path(&vec![0; KEY_BYTES_MAX]).expect("fits").len() < 60 * 1024);
        let error = key_path(&[b'k'; KEY_BYTES_MAX + 1]).expect_err("too long");
        assert_eq!(error.took_effect, mainstay_api::TookEffect::No);
    }

    #[test]
    fn parameters_are_encoded_and_separated() {
        let call = Call::read("/v1/kv")
            .base64("prefix_base64", b"\xff\xfe")
            .number("limit", 5)
            .flag("keys_only", false)
            .flag("count_only", true)
            .number("revision", 7)
            .consistency(Consistency::Stale);
        assert_eq!(
            call.path,
            "/v1/kv?prefix_base64=%2F%2F4%3D&limit=5&count_only=true&revision=7&consistency=stale"
        );
    }
}
