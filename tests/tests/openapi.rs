//! The OpenAPI document is whole, and keeps what the first release promised.

use mainstay_api::Content;
use serde_json::Value;

/// `value`, or what it refers to.
fn resolved<'a>(value: &'a Value, document: &'a Value) -> &'a Value {
    let pointer = value["$ref"].as_str().and_then(|reference| reference.strip_prefix('#'));
    pointer.map_or(value, |pointer| document.pointer(pointer).expect("is defined"))
}

/// Whether the `content` of a request or a response is as `released`.
fn is_same(content: &Value, released: Content) -> bool {
    match released {
        Content::Empty => content.is_null(),
        Content::Bytes => content["application/octet-stream"].is_object(),
        Content::Text(media_type) => content[media_type].is_object(),
        Content::Json(name) | Content::OptionalJson(name) => {
            content["application/json"]["schema"]["$ref"] == format!("#/components/schemas/{name}")
        }
    }
}

#[test]
#[expect(deprecated, reason = "the table is the record of the first release")]
fn every_released_operation_keeps_its_id_parameters_bodies_and_statuses() {
    let document = mainstay_api::openapi();
    for route in mainstay_api::ROUTES {
        for released in route.operations {
            let (id, kind) = (released.id, released.kind);
            let operation = &document["paths"][route.path][released.method.to_lowercase()];
            assert_eq!(operation["operationId"], id);
            let parameters = operation["parameters"].as_array().expect("has parameters");
            for wanted in released.parameters.iter().chain(kind.parameters()) {
                let mut all = parameters.iter().map(|parameter| resolved(parameter, &document));
                let found = all.find(|it| it["name"] == wanted.name && it["in"] == wanted.place);
                let found = found.unwrap_or_else(|| panic!("{id} lacks {}", wanted.name));
                let mut schema: Value = serde_json::from_str(wanted.schema).expect("is JSON");
                // In a URL or a header, a number and a string of digits are the same text.
                if schema["type"] == "integer" && found["schema"]["pattern"] == "^[0-9]+$" {
                    schema["type"] = "string".into();
                }
                for key in ["type", "enum", "maximum"] {
                    assert_eq!(found["schema"][key], schema[key], "{id}: {key} of {}", wanted.name);
                }
            }
            let responses = &operation["responses"];
            assert!(is_same(&operation["requestBody"]["content"], released.request), "{id}");
            assert!(is_same(&responses["200"]["content"], released.answer), "{id}");
            for status in released.statuses.iter().chain(kind.statuses()) {
                assert!(responses[status.to_string()].is_object(), "{id} lacks {status}");
            }
        }
    }
}

#[test]
fn every_reference_in_the_document_resolves() {
    fn check(value: &Value, document: &Value, found: &mut usize) {
        match value {
            Value::Object(members) => {
                if let Some(Value::String(reference)) = members.get("$ref") {
                    let pointer = reference.strip_prefix('#').expect("is in this document");
                    assert!(document.pointer(pointer).is_some(), "{reference}");
                    *found += 1;
                }
                members.values().for_each(|value| check(value, document, found));
            }
            Value::Array(items) => items.iter().for_each(|item| check(item, document, found)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    let (document, mut found) = (mainstay_api::openapi(), 0);
    check(&document, &document, &mut found);
    assert!(found > 100, "{found} references were found");
}
