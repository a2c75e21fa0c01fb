//! The OpenAPI document, generated from the routes and the types.

use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, transform};
use serde_json::{Map, Value, json};

use crate::{
    AllSettings, AllVersions, AtRevision, AuthChange, AuthChanged, AuthStatus, Autopilot, Backup,
    BackupPoint, Capacity, CircuitBreaker, Cluster, CompactRequest, Compacted, Deleted,
    DrillStarted, Drills, FailureDetector, GrantRequest, Health, ImportProgress, ImportRequest,
    ImportState, KeyUse, LeaderChange, LeaderRequest, Lease, LeaseGranted, Leases, LoggedIn,
    LoginRequest, MemberChange, NewMember, NodeReport, Page, Problem, Protection, ProtectionChange,
    Reliability, Role, Roles, SessionOpened, SettingsChange, SitePlan, SiteRequest, SiteStatus,
    SnapshotTaken, TxnAnswer, TxnForm, User, Users, Written,
    parameter::Parameter,
    route::{Content, Kind, Operation, SHARED_PARAMETERS},
    routes::ROUTES,
};

/// The statuses besides 200, with their names in the document and their meaning.
const STATUSES: [(u16, &str, &str); 14] = [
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

impl Kind {
    /// The header that answers of this kind can have.
    const fn header(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Read => Some((
                "Mainstay-Staleness-Ms",
                "How old the data of a stale answer may be: a number, or unknown.",
            )),
            Self::Write => Some((
                "Mainstay-Repeated",
                "true if this repeats the answer to an earlier request.",
            )),
            Self::Administration | Self::Local | Self::Probe => None,
        }
    }
}

/// Generates the document.
#[must_use]
pub fn openapi() -> Value {
    let paths: Map<String, Value> = ROUTES
        .iter()
        .filter(|route| !route.operations.is_empty())
        .map(|route| {
            let operations = route.operations.iter().map(|operation| {
                (operation.method.to_lowercase(), describe(operation, tag(route.path)))
            });
            (route.path.to_owned(), Value::Object(operations.collect()))
        })
        .collect();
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
        "paths": paths,
        "components": {
            "schemas": schemas(),
            "parameters": SHARED_PARAMETERS
                .iter()
                .map(|shared| (shared.name.to_owned(), parameter(shared)))
                .collect::<Map<_, _>>(),
            "responses": STATUSES.iter().map(response).collect::<Map<_, _>>(),
        },
    })
}

/// The group of a path: its first segment that names a resource.
fn tag(path: &str) -> &str {
    match path.strip_prefix("/v1/").and_then(|path| path.split('/').next()) {
        Some("kv" | "txn" | "compact") => "keys",
        Some("watch") => "watches",
        Some("failure-detector" | "node" | "capacity" | "protection") => "cluster",
        Some(resource) => resource,
        None => "health",
    }
}

fn describe(operation: &Operation, tag: &str) -> Value {
    let Operation { id, summary, kind, parameters, request, answer, statuses, .. } = operation;
    let shared = kind.parameters().iter().map(|shared| reference("parameters", shared.name));
    let parameters: Vec<_> = parameters.iter().map(parameter).chain(shared).collect();
    let mut responses = Map::new();
    let mut headers: Map<_, _> = kind.header().into_iter().map(header).collect();
    if *answer == Content::Bytes {
        headers.extend(PAIR_HEADERS.map(header));
    }
    let mut success = json!({"description": "Success", "content": content(*answer)});
    if !headers.is_empty() {
        success["headers"] = headers.into();
    }
    responses.insert("200".to_owned(), success);
    for status in kind.statuses().iter().chain(*statuses) {
        let response = if *kind == Kind::Probe && *status == 503 {
            json!({"description": "Not healthy, or not ready", "content": content(*answer)})
        } else {
            reference("responses", response_name(*status, *kind))
        };
        responses.insert(status.to_string(), response);
    }
    let mut described = json!({
        "operationId": id,
        "summary": summary,
        "tags": [tag],
        "parameters": parameters,
        "responses": responses,
    });
    if *request != Content::Empty {
        let required = !matches!(request, Content::OptionalJson(_));
        described["requestBody"] = json!({"required": required, "content": content(*request)});
    }
    described
}

fn parameter(parameter: &Parameter) -> Value {
    let schema: Value =
        serde_json::from_str(parameter.schema).expect("the schemas of parameters are JSON");
    json!({
        "name": parameter.name,
        "in": parameter.place,
        "description": parameter.description,
        "required": parameter.place == "path",
        "schema": schema,
    })
}

fn response_name(status: u16, kind: Kind) -> &'static str {
    if status == 504 {
        return if kind == Kind::Read { "Late" } else { "Unknown" };
    }
    let known = STATUSES.iter().find(|(known, _name, _description)| *known == status);
    known.expect("the table has every status that an operation names").1
}

fn response((status, name, description): &(u16, &str, &str)) -> (String, Value) {
    let mut described = json!({"description": description});
    if *status >= 400 {
        let problem = reference("schemas", "Problem");
        described["content"] = json!({"application/problem+json": {"schema": problem}});
    }
    if [429, 503].contains(status) || *name == "Late" {
        let seconds = json!({"description": "In seconds.", "schema": {"type": "integer"}});
        described["headers"] = json!({"Retry-After": seconds});
    }
    ((*name).to_owned(), described)
}

fn header((name, description): (&str, &str)) -> (String, Value) {
    (name.to_owned(), json!({"description": description, "schema": {"type": "string"}}))
}

fn content(content: Content) -> Value {
    let (media_type, schema) = match content {
        Content::Empty => return json!({}),
        Content::Bytes => {
            ("application/octet-stream", json!({"type": "string", "format": "binary"}))
        }
        Content::Json(name) | Content::OptionalJson(name) => {
            ("application/json", reference("schemas", name))
        }
        Content::Text(media_type) => (media_type, json!({"type": "string"})),
    };
    json!({media_type: {"schema": schema}})
}

fn reference(part: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{part}/{name}")})
}

/// The schemas of all requests and answers by name.
fn schemas() -> Map<String, Value> {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into())
        .with_transform(transform::RecursiveTransform(for_readers));
    let mut requests = settings.clone().for_deserialize().into_generator();
    add::<TxnForm>(&mut requests);
    add::<CompactRequest>(&mut requests);
    add::<GrantRequest>(&mut requests);
    add::<SettingsChange>(&mut requests);
    add::<ImportRequest>(&mut requests);
    add::<SiteRequest>(&mut requests);
    add::<LeaderRequest>(&mut requests);
    add::<NewMember>(&mut requests);
    add::<ProtectionChange>(&mut requests);
    add::<LoginRequest>(&mut requests);
    add::<AuthChange>(&mut requests);
    let mut answers = settings.for_serialize().into_generator();
    add::<Written>(&mut answers);
    add::<Deleted>(&mut answers);
    add::<Page>(&mut answers);
    add::<TxnAnswer>(&mut answers);
    add::<Compacted>(&mut answers);
    add::<Leases>(&mut answers);
    add::<LeaseGranted>(&mut answers);
    add::<AtRevision<LeaseGranted>>(&mut answers);
    add::<AtRevision<Lease>>(&mut answers);
    add::<SessionOpened>(&mut answers);
    add::<Cluster<AllSettings>>(&mut answers);
    add::<SnapshotTaken>(&mut answers);
    add::<ImportState>(&mut answers);
    add::<ImportProgress>(&mut answers);
    add::<LeaderChange>(&mut answers);
    add::<MemberChange>(&mut answers);
    add::<Autopilot>(&mut answers);
    add::<AuthStatus>(&mut answers);
    add::<AuthChanged>(&mut answers);
    add::<LoggedIn>(&mut answers);
    add::<User>(&mut answers);
    add::<Users>(&mut answers);
    add::<Role>(&mut answers);
    add::<Roles>(&mut answers);
    add::<Backup>(&mut answers);
    add::<BackupPoint>(&mut answers);
    add::<SiteStatus>(&mut answers);
    add::<SitePlan>(&mut answers);
    add::<Drills>(&mut answers);
    add::<DrillStarted>(&mut answers);
    add::<FailureDetector>(&mut answers);
    add::<KeyUse>(&mut answers);
    add::<NodeReport>(&mut answers);
    add::<Capacity>(&mut answers);
    add::<Protection>(&mut answers);
    add::<Reliability>(&mut answers);
    add::<CircuitBreaker>(&mut answers);
    add::<Health>(&mut answers);
    add::<AllVersions>(&mut answers);
    add::<Problem>(&mut answers);
    let mut schemas = requests.take_definitions(true);
    for (name, schema) in answers.take_definitions(true) {
        if let Some(other) = schemas.insert(name.clone(), schema.clone()) {
            assert_eq!(other, schema, "{name} differs between requests and answers");
        }
    }
    // serde writes the name of this struct as the member `type`, which schemars does not know.
    let mut problem = schemas.remove("about:blank").expect("it was added");
    problem["properties"]["type"] = json!({"type": "string", "const": "about:blank"});
    schemas.insert("Problem".to_owned(), problem);
    let document = json!({"type": "object", "description": "An OpenAPI document."});
    schemas.insert("Document".to_owned(), document);
    schemas
}

fn add<T: JsonSchema>(generator: &mut SchemaGenerator) {
    generator.subschema_for::<T>();
}

/// Makes a schema from Rust documentation readable for users of other languages.
fn for_readers(schema: &mut Schema) {
    schema.remove("default");
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ").replace("`None`", "null");
    }
}
