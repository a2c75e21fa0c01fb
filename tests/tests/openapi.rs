//! The OpenAPI document is whole.

use serde_json::Value;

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
