//! Checks that the product uses the enums of `api` to compare roles, causes and error codes.
//!
//! The fields are released as strings, so a comparison with a misspelt literal would compile.

use quote::ToTokens;

use crate::tidy::{code_lines, read, relative, root, sources, walk};

/// The name of a string field, and the values of its enum.
type TypedField = (String, Vec<String>);

#[test]
fn no_field_with_an_enum_is_compared_with_a_literal() {
    let fields = typed_fields();
    let mut found = Vec::new();
    for file in sources() {
        let path = relative(&file);
        if path.contains("tests/") || path.ends_with("tests.rs") {
            continue;
        }
        let text = read(&file);
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        found.extend(comparisons(product, &fields).iter().map(|what| format!("{path}: {what}")));
    }
    assert!(found.is_empty(), "use the accessor that returns the enum: {found:#?}");
}

#[test]
fn comparisons_are_found_and_other_uses_are_not() {
    let fields = typed_fields();
    for (code, is_comparison) in [
        (r#"site.role != "fenced""#, true),
        (r#"error.code() == Some("lock_lost")"#, true),
        (r#"match (status, problem.code.as_str()) { (503, "read_only") => 1 }"#, true),
        (r#"site.role() == SiteRole::Fenced || name == "fenced""#, false),
        (r#"row(site.role, "fenced")"#, false),
        (r#"node.role != "witness""#, false),
    ] {
        assert_eq!(!comparisons(code, &fields).is_empty(), is_comparison, "{code}");
    }
}

/// The places where only an operator or the start of a pattern separates a field from a value.
fn comparisons(source: &str, fields: &[TypedField]) -> Vec<String> {
    let lines = code_lines(source).into_iter();
    let code: String = lines.flat_map(|(_number, line)| line.split_whitespace()).collect();
    let mut found = Vec::new();
    for (field, values) in fields {
        for rest in code.split(&format!(".{field}")).skip(1) {
            let mut parts = rest.split('"');
            let (Some(gap), Some(literal)) = (parts.next(), parts.next()) else { continue };
            let compares = ["==", "!=", ".as_str()", "()"].iter().any(|it| gap.starts_with(it));
            let punctuation = gap.replace(".as_str", "").replace("Some", "");
            let is_adjacent =
                punctuation.chars().all(|it| "=!(){,_".contains(it) || it.is_numeric());
            if compares && is_adjacent && values.iter().any(|value| value == literal) {
                found.push(format!("{field} with {literal:?}"));
            }
        }
    }
    found
}

/// The fields that the uses of `string_enum!` name.
fn typed_fields() -> Vec<TypedField> {
    let mut fields = Vec::new();
    for file in walk(&root().join("crates/api/src")) {
        for item in syn::parse_file(&read(&file)).expect("is Rust").items {
            let syn::Item::Macro(item) = item else { continue };
            if !item.mac.path.is_ident("string_enum") {
                continue;
            }
            let declared: syn::ItemEnum = item.mac.parse_body().expect("is an enum");
            let variants = declared.variants.to_token_stream().to_string();
            let values: Vec<String> =
                variants.split('"').skip(1).step_by(2).map(str::to_owned).collect();
            for list in declared.attrs.iter().filter(|it| it.path().is_ident("fields")) {
                let paths = list.meta.require_list().expect("has a list").tokens.to_string();
                let names = paths.split(',').filter_map(|path| path.rsplit(':').next());
                fields.extend(names.map(|name| (name.trim().to_owned(), values.clone())));
            }
        }
    }
    fields
}
