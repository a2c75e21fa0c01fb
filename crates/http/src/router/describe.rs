//! What each extractor and each type of response says about an operation in the OpenAPI document.

use std::{borrow::Cow, collections::BTreeSet};

use axum::{Extension, extract::State, handler::Handler};
use http::{HeaderMap, Method, StatusCode, Uri};
use mainstay_api::{BatchResponse, Cancelled, Change, InitialState, StartCompacted, WatchProgress};
use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::ApiHandler;
use crate::{
    request::{
        Admin, Context, Json, Path, Query,
        large_json::LargeJson,
        query::{Base64Bytes, BoundedNumber, RawBytes},
    },
    response::{
        BatchResults, EventStream, Repeated, ResponseRevision, TextResponse, problem::ErrorResponse,
    },
    router::boxed_handler::ResponseFuture,
    state::SharedState,
};

/// The parts of an operation that follow from types.
pub(crate) struct OpenApiOperation<'a> {
    pub(crate) is_read: bool,
    pub(crate) parameters: Vec<Value>,
    pub(crate) request: Option<Value>,
    /// The content and the headers of a successful response.
    pub(crate) content: Value,
    pub(crate) headers: Map<String, Value>,
    pub(crate) statuses: BTreeSet<u16>,
    /// Whether the status 503 comes with the content of a success.
    pub(crate) is_probe: bool,
    /// The schemas of all operations.
    pub(crate) schemas: &'a mut SchemaGenerators,
}

/// The generators of schemas; fields may be optional in requests and present in all responses.
pub(crate) struct SchemaGenerators {
    pub(crate) requests: SchemaGenerator,
    pub(crate) responses: SchemaGenerator,
}

/// An argument or a result of handlers.
pub(crate) trait DescribeInOpenApi {
    fn describe(_operation: &mut OpenApiOperation<'_>) {}
}

/// The same for results, where `Json` has another meaning.
pub(crate) trait DescribeResponseInOpenApi {
    fn describe(_operation: &mut OpenApiOperation<'_>) {}
}

macro_rules! api_handler {
    ($($argument:ident)*) => {
        impl<F, R, M, $($argument: DescribeInOpenApi),*> ApiHandler<(M, $($argument,)*)> for F
        where
            F: Handler<(M, $($argument,)*), SharedState, Future = ResponseFuture>,
            F: FnOnce($($argument),*) -> R,
            R: Future<Output: DescribeResponseInOpenApi>,
        {
            fn describe(operation: &mut OpenApiOperation<'_>) {
                $($argument::describe(operation);)*
                R::Output::describe(operation);
            }
        }
    };
}

api_handler!(A);
api_handler!(A B);
api_handler!(A B C);
api_handler!(A B C D);
api_handler!(A B C D E);
api_handler!(A B C D E G);

impl<'a> OpenApiOperation<'a> {
    pub(crate) fn new(method: &Method, schemas: &'a mut SchemaGenerators) -> Self {
        Self {
            is_read: method.is_safe(),
            parameters: Vec::new(),
            request: None,
            content: Value::Null,
            headers: Map::new(),
            statuses: BTreeSet::new(),
            is_probe: false,
            schemas,
        }
    }

    /// Adds the fields of `T` as parameters in `location`.
    pub(crate) fn fields<T: JsonSchema>(&mut self, location: &str) {
        let settings = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true);
        let mut schema = settings.into_generator().into_root_schema_for::<T>();
        let Some(Value::Object(fields)) = schema.remove("properties") else { return };
        for (name, field) in fields {
            let Value::Object(mut schema) = field else { panic!("{name} has no schema") };
            let description = schema.remove("description");
            let description = description.as_ref().and_then(Value::as_str);
            let description = description.unwrap_or_else(|| panic!("{name} has no doc comment"));
            let is_required = location == "path" || schema.remove("required").is_some();
            let is_id = schema.get("format").is_some_and(|it| it == "uint64") && !is_amount(&name);
            // A parameter is never null, but left out.
            schema.retain(|key, value| !value.is_null() && key != "format");
            if let Some(Value::Array(words)) = schema.get_mut("enum") {
                words.retain(|word| !word.is_null());
            }
            if let Some(kind) = schema["type"].get(0).cloned() {
                schema["type"] = kind;
            }
            if is_id {
                schema = Map::from_iter([
                    ("type".into(), "string".into()),
                    ("pattern".into(), "^[0-9]+$".into()),
                ]);
            }
            self.parameters.push(json!({
                "name": name,
                "in": location,
                "description": description.replace('\n', " "),
                "required": is_required,
                "schema": schema,
            }));
        }
    }

    pub(crate) fn header(&mut self, name: &str, description: &str) {
        let header = json!({"description": description, "schema": {"type": "string"}});
        self.headers.insert(name.to_owned(), header);
    }

    fn json_request<T: JsonSchema + DeserializeOwned>(&mut self) {
        self.statuses.extend([400, 413]);
        let content = content("application/json", self.schemas.requests.subschema_for::<T>());
        let required = serde_json::from_str::<T>("{}").is_err();
        self.request = Some(json!({"required": required, "content": content}));
    }
}

/// Whether a parameter of 64 bits is a small number. The others are strings, as in responses, because
/// some languages round them.
fn is_amount(name: &str) -> bool {
    name.ends_with("_ms") || name == "limit" || name.starts_with("Mainstay-Session-")
}

pub(crate) fn content(media_type: &str, schema: impl Into<Value>) -> Value {
    json!({media_type: {"schema": schema.into()}})
}

pub(crate) fn binary() -> Value {
    content("application/octet-stream", json!({"type": "string", "format": "binary"}))
}

/// The headers of the request context.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct ContextHeaders {
    /// How long the node works on the request.
    #[schemars(rename = "Mainstay-Timeout-Ms")]
    timeout_ms: BoundedNumber<1, 60_000, 5_000>,
    /// The W3C trace that the request belongs to.
    traceparent: String,
}

/// The headers by which a repeated write is recognised.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct WriteHeaders {
    /// A repeated write with the same key takes effect once.
    #[schemars(rename = "Idempotency-Key", length(min = 1, max = 64))]
    key: String,
    /// The session of a numbered write.
    #[schemars(rename = "Mainstay-Session")]
    session: u64,
    /// The number of the write in its session.
    #[schemars(rename = "Mainstay-Session-Number", range(min = 1))]
    number: u64,
    /// The lowest number whose outcome is still awaited; by default the number itself.
    #[schemars(rename = "Mainstay-Session-Lowest-Awaited")]
    lowest_awaited: u64,
}

/// What every operation takes that may change something.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct DryRun {
    /// Only checks the request and reports what it would do; the response has "dry_run": true. It
    /// may also be given in the body, unless that is a value.
    dry_run: bool,
}

impl<T> DescribeInOpenApi for State<T> {}
impl<T> DescribeInOpenApi for Extension<T> {}
impl DescribeInOpenApi for Method {}
impl DescribeInOpenApi for Uri {}
impl DescribeInOpenApi for HeaderMap {}

impl DescribeInOpenApi for Context {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        if !operation.is_read {
            operation.fields::<DryRun>("query");
            operation.header("Mainstay-Dry-Run", "true if this was only a dry run.");
        }
        operation.fields::<ContextHeaders>("header");
        operation.statuses.extend([400, 401, 403, 503, 504]);
    }
}

impl DescribeInOpenApi for Admin {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        Context::describe(operation);
    }
}

impl<T: JsonSchema> DescribeInOpenApi for Path<T> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.fields::<T>("path");
        operation.statuses.insert(404);
    }
}

impl<T: JsonSchema> DescribeInOpenApi for Query<T> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.fields::<T>("query");
        operation.statuses.insert(400);
    }
}

impl<T: JsonSchema + DeserializeOwned> DescribeInOpenApi for Json<T> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.json_request::<T>();
    }
}

impl<T: JsonSchema + DeserializeOwned> DescribeInOpenApi for LargeJson<T> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.json_request::<T>();
    }
}

impl<T: JsonSchema> DescribeResponseInOpenApi for Json<T> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        let schema = operation.schemas.responses.subschema_for::<T>();
        operation.content = content("application/json", schema);
    }
}

/// Generated clients get the document; the parameter `stream` describes the other form.
impl DescribeResponseInOpenApi for BatchResults {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        <Json<BatchResponse> as DescribeResponseInOpenApi>::describe(operation);
        operation.statuses.insert(429);
    }
}

impl DescribeResponseInOpenApi for TextResponse {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.content = content("text/plain", json!({"type": "string"}));
    }
}

impl DescribeResponseInOpenApi for axum::body::Body {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.content = binary();
    }
}

impl DescribeResponseInOpenApi for EventStream {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        let schemas = &mut operation.schemas.responses;
        let events = json!({
            "initial": schemas.subschema_for::<InitialState>(),
            "change": schemas.subschema_for::<Change>(),
            "progress": schemas.subschema_for::<WatchProgress>(),
            "stale": schemas.subschema_for::<WatchProgress>(),
            "position": schemas.subschema_for::<WatchProgress>(),
            "compacted": schemas.subschema_for::<StartCompacted>(),
            "cancelled": schemas.subschema_for::<Cancelled>(),
        });
        let description = "Server-sent events; x-events has the schema of the data of each.";
        let stream = json!({"type": "string", "description": description, "x-events": events});
        operation.content = content("text/event-stream", stream);
    }
}

impl DescribeResponseInOpenApi for ResponseRevision {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.statuses.insert(429);
        if operation.is_read {
            let meaning = "How old the data of a stale answer may be: a number, or unknown.";
            operation.header("Mainstay-Staleness-Ms", meaning);
        }
    }
}

/// The document lists its header with every operation that takes an idempotency key.
impl DescribeResponseInOpenApi for Repeated {
    fn describe(_operation: &mut OpenApiOperation<'_>) {}
}

/// Only probes choose their status.
impl DescribeResponseInOpenApi for StatusCode {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.is_probe = true;
        operation.statuses.insert(503);
    }
}

impl<T: DescribeResponseInOpenApi> DescribeResponseInOpenApi for Result<T, ErrorResponse> {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        T::describe(operation);
    }
}

impl<P: DescribeResponseInOpenApi, T: DescribeResponseInOpenApi> DescribeResponseInOpenApi
    for (P, T)
{
    fn describe(operation: &mut OpenApiOperation<'_>) {
        P::describe(operation);
        T::describe(operation);
    }
}

impl<P: DescribeResponseInOpenApi, H, T: DescribeResponseInOpenApi> DescribeResponseInOpenApi
    for (P, H, T)
{
    fn describe(operation: &mut OpenApiOperation<'_>) {
        <(P, T)>::describe(operation);
    }
}

impl JsonSchema for RawBytes {
    fn schema_name() -> Cow<'static, str> {
        "RawBytes".into()
    }

    fn json_schema(_generator: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string"})
    }
}

impl JsonSchema for Base64Bytes {
    fn schema_name() -> Cow<'static, str> {
        "Base64Bytes".into()
    }

    fn json_schema(_generator: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "contentEncoding": "base64"})
    }
}

impl<const MIN: u32, const MAX: u32, const DEFAULT: u32> JsonSchema
    for BoundedNumber<MIN, MAX, DEFAULT>
{
    fn schema_name() -> Cow<'static, str> {
        format!("Bounded{MIN}To{MAX}Or{DEFAULT}").into()
    }

    fn json_schema(_generator: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "integer", "minimum": MIN, "maximum": MAX, "default": DEFAULT})
    }
}
