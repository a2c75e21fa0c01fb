//! The parameters and bodies of all routes, as the committed OpenAPI document describes them.
//!
//! A test generates that document from the types of the handlers, so this table cannot differ from
//! what they read.

use std::{collections::BTreeMap, sync::LazyLock};

use serde::{Deserialize, de::IgnoredAny};

/// One method of one path.
#[derive(Debug, Default)]
pub(crate) struct Route {
    id: String,
    pub(crate) method: String,
    /// With its parameters in braces.
    pub(crate) path: String,
    pub(crate) summary: String,
    /// The names of its query parameters.
    pub(crate) query: Vec<String>,
    /// The names of its request headers.
    pub(crate) headers: Vec<String>,
    pub(crate) body: BodyUse,
}

/// What a route does with the body of a request.
#[derive(Debug, Default)]
pub(crate) enum BodyUse {
    /// It does not need one.
    #[default]
    Unread,
    /// It stores the bytes as a value.
    Value,
    /// It reads a JSON object with these fields.
    Json(Vec<String>),
}

/// All routes, by path.
pub(crate) fn all() -> &'static [Route] {
    static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
        serde_json::from_str::<Document>(mainstay_api::OPENAPI).expect("a test reads it").routes()
    });
    &ROUTES
}

/// The route with this operation id. A new route has no parameters until the document is generated.
pub(crate) fn find(id: &str) -> &'static Route {
    static UNDOCUMENTED: LazyLock<Route> = LazyLock::new(Route::default);
    all().iter().find(|route| route.id == id).unwrap_or(&UNDOCUMENTED)
}

/// The routes that somebody may have meant by the unknown `path`: those whose path ends with the same
/// word, in the singular or the plural. A path below one item, such as a job, gets that item's routes.
pub(crate) fn similar_to(path: &str) -> impl Iterator<Item = &'static Route> {
    let last_word = |path: &str| {
        let word = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        word.trim_end_matches('s').replace('_', "-").to_lowercase()
    };
    let wanted = last_word(path);
    let is_above = move |route: &Route| {
        let collection = route.path.strip_suffix('}').and_then(|start| start.split_once('{'));
        collection.is_some_and(|(collection, _name)| path.starts_with(collection))
    };
    let is_below_item = all().iter().any(is_above);
    all().iter().filter(move |route| {
        if is_below_item { is_above(route) } else { last_word(&route.path) == wanted }
    })
}

impl Route {
    /// Whether it has this query parameter.
    pub(crate) fn takes(&self, parameter: &str) -> bool {
        self.query.iter().any(|known| known == parameter)
    }

    /// The fields of its JSON body.
    pub(crate) fn body_fields(&self) -> &[String] {
        if let BodyUse::Json(fields) = &self.body { fields } else { &[] }
    }
}

#[derive(Deserialize)]
struct Document {
    paths: BTreeMap<String, BTreeMap<String, Operation>>,
    components: Components,
}

#[derive(Deserialize)]
struct Components {
    parameters: BTreeMap<String, Parameter>,
    schemas: BTreeMap<String, Schema>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Operation {
    operation_id: String,
    summary: String,
    parameters: Vec<Parameter>,
    request_body: Option<RequestBody>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameter {
    #[serde(rename = "$ref")]
    reference: String,
    name: String,
    #[serde(rename = "in")]
    place: String,
}

#[derive(Deserialize)]
struct RequestBody {
    content: BTreeMap<String, Content>,
}

#[derive(Deserialize)]
struct Content {
    schema: Schema,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Schema {
    #[serde(rename = "$ref")]
    reference: String,
    properties: BTreeMap<String, IgnoredAny>,
}

impl Document {
    fn routes(&self) -> Vec<Route> {
        let operations = self.paths.iter().flat_map(|(path, methods)| {
            methods.iter().map(move |(method, operation)| self.route(path, method, operation))
        });
        operations.collect()
    }

    fn route(&self, path: &str, method: &str, operation: &Operation) -> Route {
        let Components { parameters, schemas } = &self.components;
        let names_in = |place: &str| {
            let all = operation.parameters.iter();
            let all = all.map(|own| referred_to(parameters, &own.reference).unwrap_or(own));
            all.filter(|one| one.place == place).map(|one| one.name.clone()).collect()
        };
        let json = operation.request_body.as_ref().map(|body| body.content.get("application/json"));
        let body = match json {
            None => BodyUse::Unread,
            Some(None) => BodyUse::Value,
            Some(Some(Content { schema })) => {
                let schema = referred_to(schemas, &schema.reference).unwrap_or(schema);
                BodyUse::Json(schema.properties.keys().cloned().collect())
            }
        };
        Route {
            id: operation.operation_id.clone(),
            method: method.to_uppercase(),
            path: path.to_owned(),
            summary: operation.summary.clone(),
            query: names_in("query"),
            headers: names_in("header"),
            body,
        }
    }
}

fn referred_to<'a, T>(components: &'a BTreeMap<String, T>, reference: &str) -> Option<&'a T> {
    components.get(reference.rsplit('/').next()?)
}
