//! Generates the OpenAPI document from the routes, and tests the committed one against it.

use std::collections::BTreeSet;

use http::Method;
use mainstay_api::{Deleted, OPENAPI, Problem, Written};
use mainstay_service::Priority;
use schemars::{
    JsonSchema, Schema, generate::SchemaSettings, json_schema, transform::RecursiveTransform,
};
use serde_json::{Map, Value, json};

use crate::{
    fast_path::{self, DeleteQuery, GetQuery, PutQuery},
    request::{
        Context, Json, Query,
        conditions::Honours,
        lock::{IfLock, LockPath},
    },
    response::ResponseRevision,
    router::{
        RouteDeclaration,
        describe::{
            DescribeInOpenApi, DescribeResponseInOpenApi, OpenApiOperation, SchemaGenerators,
            WriteHeaders, binary, content,
        },
        layer::{AllKeysQuery, HeartbeatQuery, RouteRules, TextQuery},
    },
    routes::{
        admin::jobs::JobResponse,
        health::{OpenApiDocument, ProbeQuery, metrics_page::MetricsPage},
        index::RouteList,
        store::watches::position::Resumption,
    },
};

/// The statuses besides 200, with their names in the document and their meaning.
const STATUSES: [(u16, &str, &str); 15] = [
    (304, "NotModified", "The reader knows the present revision of the key"),
    (400, "BadRequest", "The request can never work as it is"),
    (401, "Unauthenticated", "The cluster needs a user, or the credentials are not valid"),
    (403, "Forbidden", "The user lacks a permission"),
    (404, "Missing", "There is nothing by that name"),
    (409, "Conflict", "The state does not allow it"),
    (410, "Gone", "The revision is compacted"),
    (412, "Failed", "The condition does not hold"),
    (413, "TooLarge", "The value or body is over the limit"),
    (422, "Reused", "The idempotency key or number belongs to another request"),
    (424, "JobFailed", "The job has failed or was cancelled; the problem also has its fields"),
    (429, "TooMany", "Too much is waiting"),
    (503, "Unavailable", "Not available right now"),
    (504, "Late", "Not answered in time"),
    (504, "Unknown", "The outcome is unknown"),
];

/// The headers that describe the pair of a raw value.
const PAIR_HEADERS: [(&str, &str); 5] = [
    ("ETag", "The mod revision in quotes."),
    ("Mainstay-Create-Revision", "The revision that created the key."),
    ("Mainstay-Mod-Revision", "The revision that last wrote the key."),
    ("Mainstay-Version", "The number of writes since creation."),
    ("Mainstay-Lease", "The attached lease, 0 for none."),
];

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct KeyPath {
    /// All bytes after /v1/kv/, percent-decoded, slashes included; empty with key_base64.
    key: String,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct IfNoneMatchHeader {
    /// The known mod revisions, each in quotes, or *; answers 304 if one of them is current.
    #[schemars(rename = "If-None-Match")]
    if_none_match: String,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct IfMatchHeaders {
    /// Only if the key has this mod revision (in quotes), or exists (*).
    #[schemars(rename = "If-Match")]
    if_match: String,
    /// With *: only if the key does not exist.
    #[schemars(rename = "If-None-Match", pattern(r"^\*$"))]
    if_none_match: String,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct LastEventIdHeader {
    /// Resumes after this revision. The id of a position event is accepted, too.
    #[schemars(rename = "Last-Event-ID")]
    last_event_id: u64,
    /// The Mainstay-History-Id of the response that is resumed. In another cluster, the watch then
    /// ends with store_replaced.
    #[schemars(rename = "Last-History-ID")]
    last_history_id: u64,
}

impl DescribeInOpenApi for Resumption {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.header("Mainstay-History-Id", "The history that the revisions belong to.");
        operation.fields::<LastEventIdHeader>("header");
    }
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct LockNamePath {
    /// All bytes after /v1/locks/, percent-decoded; a final slash is %2F. Empty with name_base64.
    name: String,
}

impl DescribeInOpenApi for LockPath {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.fields::<LockNamePath>("path");
        operation.statuses.insert(404);
    }
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct IfLockHeader {
    /// Only while that acquisition holds its lock: NAME; token=TOKEN.
    #[schemars(rename = "Mainstay-If-Lock")]
    if_lock: String,
}

impl DescribeInOpenApi for IfLock {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.fields::<IfLockHeader>("header");
    }
}

impl DescribeInOpenApi for axum::body::Body {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.request = Some(json!({"required": false, "content": binary()}));
    }
}

impl DescribeInOpenApi for ProbeQuery {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.fields::<Self>("query");
    }
}

impl DescribeResponseInOpenApi for MetricsPage {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        let text = json!({"schema": {"type": "string"}});
        operation.content = json!({"text/plain": text, "application/openmetrics-text": text});
    }
}

impl DescribeResponseInOpenApi for RouteList {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        <Json<Self> as DescribeResponseInOpenApi>::describe(operation);
    }
}

impl DescribeResponseInOpenApi for JobResponse {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        <Json<mainstay_api::Job> as DescribeResponseInOpenApi>::describe(operation);
        operation.statuses.extend([202, 424]);
    }
}

impl DescribeResponseInOpenApi for OpenApiDocument {
    fn describe(operation: &mut OpenApiOperation<'_>) {
        operation.content = content("application/json", reference("schemas", "Document"));
    }
}

/// The operations of the fast path, which has no handlers of axum to derive them from.
fn key_declarations() -> [RouteDeclaration; 3] {
    fn key<Q: JsonSchema, Conditions: JsonSchema>(operation: &mut OpenApiOperation<'_>) {
        operation.fields::<KeyPath>("path");
        Query::<Q>::describe(operation);
        operation.fields::<Conditions>("header");
        Context::describe(operation);
        ResponseRevision::describe(operation);
    }
    let declare =
        |method: Method, id, summary, statuses, describe: fn(&mut OpenApiOperation<'_>)| {
            let honours =
                if method == Method::GET { Honours::Nothing } else { Honours::EntityTags };
            RouteDeclaration {
                priority: if method == Method::GET { Priority::Read } else { Priority::Write },
                rules: RouteRules { honours, ..RouteRules::DEFAULT },
                method,
                id,
                summary,
                statuses,
                describe,
            }
        };
    let get = "Reads a key; its revisions and lease are in the headers";
    let delete = "Deletes a key, and also succeeds if the key does not exist";
    [
        declare(Method::GET, "getKey", get, &[304, 404, 410], |operation| {
            key::<GetQuery, IfNoneMatchHeader>(operation);
            operation.content = binary();
            for (name, meaning) in PAIR_HEADERS {
                operation.header(name, meaning);
            }
        }),
        declare(Method::PUT, "putKey", "Writes a key", &[404, 412, 413], |operation| {
            key::<PutQuery, IfMatchHeaders>(operation);
            IfLock::describe(operation);
            operation.request = Some(json!({"required": true, "content": binary()}));
            <Json<Written> as DescribeResponseInOpenApi>::describe(operation);
        }),
        declare(Method::DELETE, "deleteKey", delete, &[412], |operation| {
            key::<DeleteQuery, IfMatchHeaders>(operation);
            IfLock::describe(operation);
            <Json<Deleted> as DescribeResponseInOpenApi>::describe(operation);
        }),
    ]
}

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .with_transform(RecursiveTransform(for_readers));
    let mut schemas = SchemaGenerators {
        requests: settings.clone().for_deserialize().into_generator(),
        responses: settings.for_serialize().into_generator(),
    };
    let keys = key_declarations().map(|declaration| (fast_path::PATH.to_owned(), declaration));
    let (mut paths, mut shared) = (json!({}), Map::new());
    for (path, declared) in super::routes(axum::Router::new()).declarations.iter().chain(&keys) {
        let mut operation = operation(declared, tag(path), &mut schemas);
        for parameter in operation["parameters"].as_array_mut().expect("is a list") {
            share(parameter, &mut shared);
        }
        paths[path][declared.method.as_str().to_lowercase()] = operation;
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Mainstay",
            "version": "1",
            "description": "The native HTTP API of a Mainstay node. Any node answers any request. \
                Unknown query parameters and JSON fields are refused. Every answer has the headers \
                Mainstay-Cluster-Id, Mainstay-Member-Id, Mainstay-Epoch, Mainstay-Revision and \
                Mainstay-Term.",
        },
        "servers": [{"url": "http://127.0.0.1:2379"}],
        "security": [{}, {"password": []}, {"token": []}],
        "paths": paths,
        "components": {
            "schemas": definitions(schemas),
            "parameters": shared,
            "securitySchemes": {
                "password": {"type": "http", "scheme": "basic"},
                "token": {"type": "http", "scheme": "bearer"},
            },
            "responses": STATUSES.iter().map(response).collect::<Map<_, _>>(),
        },
    })
}

/// Replaces a parameter that many operations have by a reference to its one definition.
fn share(parameter: &mut Value, shared: &mut Map<String, Value>) {
    let name = parameter["name"].as_str().expect("is text").to_owned();
    let is_shared = ["consistency", "dry_run", "text", "traceparent", "Idempotency-Key"]
        .contains(&name.as_str());
    if is_shared || name.starts_with("Mainstay-") {
        let definition = std::mem::replace(parameter, reference("parameters", &name));
        assert_eq!(*shared.entry(name).or_insert_with(|| definition.clone()), definition);
    }
}

/// The group of a path: its first segment that names a resource.
fn tag(path: &str) -> &str {
    match path.strip_prefix("/v1/").and_then(|path| path.split('/').next()) {
        Some("kv" | "txn" | "compact") => "keys",
        Some("watch") => "watches",
        Some("failure-detector" | "node" | "capacity" | "warnings" | "protection") => "cluster",
        Some(resource) => resource,
        None => "health",
    }
}

fn operation(declared: &RouteDeclaration, tag: &str, schemas: &mut SchemaGenerators) -> Value {
    let mut described = OpenApiOperation::new(&declared.method, schemas);
    (declared.describe)(&mut described);
    if !declared.rules.byte_fields.is_empty() {
        described.fields::<TextQuery>("query");
    }
    if !declared.method.is_safe() {
        described.statuses.extend([400, 413]);
    }
    if declared.rules.has_force {
        described.fields::<AllKeysQuery>("query");
    }
    if declared.rules.has_heartbeat {
        described.fields::<HeartbeatQuery>("query");
    }
    if declared.rules.honours >= Honours::RetryAtNode {
        described.fields::<WriteHeaders>("header");
        if declared.rules.honours >= Honours::Repetition {
            described.statuses.extend([409, 422]);
        }
        described
            .header("Mainstay-Repeated", "true if this repeats the answer to an earlier request.");
    }
    let OpenApiOperation {
        is_read, is_probe, parameters, request, content, headers, statuses, ..
    } = described;
    let mut responses = json!({"200": {"description": "Success", "content": content}});
    if !headers.is_empty() {
        responses["200"]["headers"] = headers.into();
    }
    for status in statuses.iter().chain(declared.statuses) {
        let known = STATUSES.iter().find(|(known, ..)| known == status);
        responses[status.to_string()] = match status {
            202 => json!({"description": "The job is running", "content": content}),
            503 if is_probe => {
                json!({"description": "Not healthy, or not ready", "content": content})
            }
            504 if !is_read => reference("responses", "Unknown"),
            _ => reference("responses", known.expect("the table has every status").1),
        };
    }
    let mut operation = json!({
        "operationId": declared.id,
        "summary": declared.summary,
        "tags": [tag],
        "parameters": parameters,
        "responses": responses,
    });
    if let Some(request) = request {
        operation["requestBody"] = request;
    }
    operation
}

fn response((status, name, description): &(u16, &str, &str)) -> (String, Value) {
    let mut described = json!({"description": description});
    if *status >= 400 {
        described["content"] = content("application/problem+json", reference("schemas", "Problem"));
    }
    if [429, 503].contains(status) || *name == "Late" {
        let seconds = json!({"description": "In seconds.", "schema": {"type": "integer"}});
        described["headers"] = json!({"Retry-After": seconds});
    }
    ((*name).to_owned(), described)
}

fn reference(part: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{part}/{name}")})
}

/// The schemas of all requests and responses by name.
fn definitions(
    SchemaGenerators { mut requests, mut responses }: SchemaGenerators,
) -> Map<String, Value> {
    responses.subschema_for::<Problem>();
    let mut schemas = requests.take_definitions(true);
    for (name, schema) in responses.take_definitions(true) {
        if let Some(other) = schemas.insert(name.clone(), schema.clone()) {
            assert_eq!(other, schema, "{name} differs between requests and responses");
        }
    }
    // serde writes the name of this struct as the member `type`, which schemars does not know.
    let problem = schemas.get_mut("Problem").expect("it was added");
    problem["properties"]["type"] = json!({"type": "string", "const": "about:blank"});

    let document = json!({"type": "object", "description": "An OpenAPI document."});
    schemas.insert("Document".to_owned(), document);
    let variants = schemas.iter_mut().flat_map(|(name, schema)| name_variants(name, schema));
    for (name, variant) in variants.collect::<Vec<_>>() {
        assert!(schemas.insert(name.clone(), variant).is_none(), "{name} is taken");
    }
    schemas
}

/// Replaces the variants of an enum that are objects by references, and returns their definitions.
/// Generators give up on some variants without a name.
fn name_variants(name: &str, schema: &mut Value) -> Vec<(String, Value)> {
    let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
    let named = variants.filter_map(|variant| {
        let [Value::String(member)] = &variant["required"].as_array()?[..] else { return None };
        let words = member.split('_').map(|word| word[..1].to_uppercase() + &word[1..]);
        let name = words.fold(name.to_owned(), |name, word| name + &word);
        let definition = std::mem::replace(variant, reference("schemas", &name));
        Some((name, definition))
    });
    named.collect()
}

/// Makes a schema from Rust documentation readable for users of other languages.
fn for_readers(schema: &mut Schema) {
    schema.remove("default");
    join_constants(schema);
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ").replace("`None`", "null");
    }
}

/// Makes an `enum` of a choice between documented words. Generated clients know only the first of
/// several `const`.
fn join_constants(schema: &mut Schema) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else { return };
    let Some(words) = variants.iter().map(|it| it["const"].as_str()).collect::<Option<Vec<_>>>()
    else {
        return;
    };
    let text = |description: Option<&Value>| {
        description.and_then(Value::as_str).unwrap_or_default().to_owned()
    };
    let meanings = words
        .iter()
        .zip(variants)
        .map(|(word, it)| format!(" `{word}`: {}", text(it.get("description"))));
    let description = text(schema.get("description")) + &meanings.collect::<String>();
    *schema = json_schema!({"type": "string", "enum": words, "description": description});
}

#[test]
fn the_committed_document_follows_from_the_routes() {
    let generated = format!("{:#}\n", document());
    if let Some(path) = std::env::var_os("OPENAPI_OUTPUT") {
        return std::fs::write(path, generated).expect("the document can be written");
    }
    assert!(
        generated == OPENAPI,
        "the API has changed: run scripts/generate-openapi.sh and commit crates/api/openapi.json"
    );
}

#[test]
fn the_parameter_text_converts_every_field_in_base64() {
    /// Adds the fields in `schema` that are base64, or lists of it; `field` is the one that it describes.
    fn add_byte_fields<'a>(
        (field, schema): (&'a str, &'a Value),
        document: &'a Value,
        found: &mut BTreeSet<&'a str>,
        visited: &mut BTreeSet<&'a str>,
    ) {
        let mut parts: Vec<(&str, &Value)> = Vec::new();
        match schema["$ref"].as_str() {
            Some("#/components/schemas/Base64") => drop(found.insert(field)),
            Some(name) if visited.insert(name) => {
                parts.extend(document.pointer(&name[1..]).map(|target| (field, target)));
            }
            _ => {}
        }
        for (key, value) in schema.as_object().into_iter().flatten() {
            match value {
                Value::Object(fields) if key == "properties" => {
                    parts.extend(fields.iter().map(|(name, part)| (name.as_str(), part)));
                }
                Value::Array(items) => parts.extend(items.iter().map(|item| (field, item))),
                other => parts.push((field, other)),
            }
        }
        for part in parts {
            add_byte_fields(part, document, found, visited);
        }
    }
    let document = document();
    for (path, declared) in super::routes(axum::Router::new()).declarations {
        let method = declared.method.as_str().to_lowercase();
        let (responses, mut found) =
            (&document["paths"][&path][method]["responses"], BTreeSet::new());
        add_byte_fields(("", responses), &document, &mut found, &mut BTreeSet::new());
        found.retain(|field| !declared.rules.byte_fields.contains(field));
        assert!(found.is_empty(), "{} does not convert {found:?}", declared.id);
    }
}
