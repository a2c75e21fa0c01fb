//! Checks that no public item of a release has left the crates that are offered to programs.
//!
//! The lint `unreachable_pub` ensures that every `pub` item can be named from outside, so the source
//! is enough. An exhaustive struct or enum is one line with all its parts, since a further one breaks
//! programs too. A type may get another name if an alias keeps the former one. After a release, add its lines to the listing:
//!
//! ```sh
//! PUBLIC_ITEMS_OF=$PWD cargo test --workspace --test system public_items
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::Path,
};

use quote::ToTokens;
use syn::{Attribute, Fields, FnArg, ImplItem, Item, Signature, Type, UseTree, Visibility};

use crate::tidy::{read, root, walk};

const LISTING: &str = "tests/public-items.txt";

/// The crates that programs may use.
const OFFERED: [&str; 5] = ["api", "client", "diagnosis", "failure-detector", "resilience"];

/// The modules of `kv` that the client exports whole, and the types that it exports from others.
const KV_MODULES: [&str; 3] = ["command.rs", "outcome.rs", "outcome/refusal.rs"];
const KV_TYPES: &str = "Event EventKind Import ImportedLease KeyAccess KeyRange KeyValue Origin \
    Permission RangeEnd RangeQuery RevisionChanges";

#[test]
fn every_released_item_is_still_public_and_unchanged() {
    let path = root().join(LISTING);
    let mut released: BTreeSet<String> = read(&path).lines().map(str::to_owned).collect();
    if let Some(tree) = env::var_os("PUBLIC_ITEMS_OF") {
        released.extend(listing(Path::new(&tree)));
        let lines: Vec<&str> = released.iter().map(String::as_str).collect();
        fs::write(&path, lines.join("\n") + "\n").expect("writes");
    }
    assert!(released.len() > 1_000, "{LISTING} has only {} lines", released.len());
    let present = listing(&root());
    let renamed = renamed_types(&root());
    let is_kept = |line: &String| {
        let as_alias = line.replacen(": use ", ": type ", 1);
        [line, &as_alias, &with_new_names(line, &renamed)]
            .iter()
            .any(|line| present.contains(*line))
    };
    let gone: Vec<_> = released.iter().filter(|line| !is_kept(line)).collect();
    assert!(gone.is_empty(), "programs may use these; keep them, deprecated if need be: {gone:#?}");
}

#[test]
fn a_further_field_changes_a_line_only_if_programs_can_name_all_fields() {
    let keeps = |before: &str, after: &str| lines_of(before).is_subset(&lines_of(after));
    let (one, two) = ("pub struct A { pub a: u8 }", "pub struct A { pub a: u8, pub b: u8 }");
    let open = |item: &str| format!("#[non_exhaustive] {item}");
    assert!(keeps(&open(one), &open(two)) && !keeps(one, two) && !keeps(one, &open(one)));
    assert!(!keeps("pub enum A { B }", "pub enum A { B, C }"));
    assert!(keeps("pub fn a(b: u8) {}", "pub const fn a(c: u8) {}"));
    assert!(!keeps("pub fn a(b: u8) {}", "pub fn a(b: u16) {}"));
}

/// The former names of types that remain as aliases, each with the present name.
fn renamed_types(tree: &Path) -> BTreeMap<String, String> {
    let sources = OFFERED
        .iter()
        .chain(&["kv"])
        .flat_map(|name| walk(&tree.join("crates").join(name).join("src")));
    let sources = sources.filter(|file| file.extension().is_some_and(|it| it == "rs"));
    let items = sources.flat_map(|file| syn::parse_file(&read(&file)).expect("is Rust").items);
    let aliases = items.filter_map(|item| match &item {
        Item::Type(alias) if let Type::Path(target) = &*alias.ty => {
            Some((alias.ident.to_string(), target.path.segments.last()?.ident.to_string()))
        }
        _ => None,
    });
    aliases.collect()
}

fn with_new_names(line: &str, renamed: &BTreeMap<String, String>) -> String {
    let words = line.split_inclusive(|letter: char| !letter.is_alphanumeric() && letter != '_');
    let words = words.map(|word| {
        let name = word.trim_end_matches(|letter: char| !letter.is_alphanumeric());
        renamed.get(name).map_or(word.to_owned(), |new| word.replacen(name, new, 1))
    });
    words.collect()
}

fn listing(tree: &Path) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for name in OFFERED {
        // An early release lacks some of the crates.
        let sources = tree.join("crates").join(name).join("src");
        let files = if sources.exists() { walk(&sources) } else { Vec::new() };
        for file in files.iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
            lines.extend(lines_of(&read(file)).into_iter().map(|line| format!("{name}: {line}")));
        }
    }
    let kv = tree.join("crates/kv/src");
    for file in walk(&kv).iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
        let is_whole = KV_MODULES.iter().any(|module| kv.join(module) == *file);
        let exported = lines_of(&read(file)).into_iter().filter(|line| {
            let line = line.trim_start_matches("struct ").trim_start_matches("enum ");
            is_whole || KV_TYPES.split(' ').any(|name| line.split([' ', ':']).next() == Some(name))
        });
        lines.extend(exported.map(|line| format!("kv: {line}")));
    }
    let node = lines_of(&read(&tree.join("crates/node/src/lifecycle/entry.rs")));
    lines
        .extend(node.iter().filter(|it| it.starts_with("fn run(")).map(|it| format!("node: {it}")));
    lines
}

fn lines_of(source: &str) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for item in &syn::parse_file(source).expect("is Rust").items {
        add_item(item, &mut lines);
    }
    lines
}

fn add_item(item: &Item, lines: &mut BTreeSet<String>) {
    match item {
        Item::Struct(it) if is_public(&it.vis) => {
            let public = it.fields.iter().filter(|field| is_public(&field.vis)).count();
            let is_whole = public == it.fields.len() && is_exhaustive(&it.attrs);
            add_type(
                "struct",
                &text(&it.ident),
                &it.attrs,
                &fields(&it.fields, true),
                is_whole,
                lines,
            );
        }
        // This macro adds private fields to the struct that it is given.
        Item::Macro(it) if it.mac.path.is_ident("object_with_range") => {
            let mut declared: syn::ItemStruct = it.mac.parse_body().expect("is a struct");
            declared.attrs.push(syn::parse_quote!(#[non_exhaustive]));
            add_item(&Item::Struct(declared), lines);
        }
        // This macro makes an enum that can grow, and an accessor for each of its `fields`.
        Item::Macro(it) if it.mac.path.is_ident("string_enum") => {
            let mut declared: syn::ItemEnum = it.mac.parse_body().expect("is an enum");
            let name = &declared.ident;
            for fields in declared.attrs.iter().filter(|it| it.path().is_ident("fields")) {
                let fields = text(&fields.meta.require_list().expect("has a list").tokens);
                let accessors = fields.split(',').map(|field| field.replace("::", ": fn "));
                lines.extend(accessors.map(|accessor| format!("{accessor}(&Self)->{name}")));
            }
            declared.attrs.push(syn::parse_quote!(#[non_exhaustive]));
            add_item(&Item::Enum(declared), lines);
        }
        Item::Enum(it) if is_public(&it.vis) => {
            let variant = |it: &syn::Variant| {
                format!("{}({})", it.ident, fields(&it.fields, false).join(", "))
            };
            let variants: Vec<String> = it.variants.iter().map(variant).collect();
            add_type(
                "enum",
                &text(&it.ident),
                &it.attrs,
                &variants,
                is_exhaustive(&it.attrs),
                lines,
            );
        }
        Item::Impl(block) if block.trait_.is_none() => {
            let owner = text(&block.self_ty);
            lines.extend(block.items.iter().filter_map(|item| match item {
                ImplItem::Fn(it) if is_public(&it.vis) => {
                    Some(format!("{owner}: {}", signature(&it.sig)))
                }
                ImplItem::Const(it) if is_public(&it.vis) => {
                    Some(format!("{owner}: const {}", it.ident))
                }
                _ => None,
            }));
        }
        Item::Use(it) if is_public(&it.vis) => add_exports(&it.tree, lines),
        Item::Fn(it) if is_public(&it.vis) => lines.extend([signature(&it.sig)]),
        Item::Const(it) if is_public(&it.vis) => lines.extend([format!("const {}", it.ident)]),
        Item::Type(it) if is_public(&it.vis) => lines.extend([format!("type {}", it.ident)]),
        Item::Trait(it) if is_public(&it.vis) => lines.extend([format!("trait {}", it.ident)]),
        Item::Mod(it) if is_public(&it.vis) => lines.extend([format!("mod {}", it.ident)]),
        _ => {}
    }
}

fn add_type(
    kind: &str,
    name: &str,
    attributes: &[Attribute],
    parts: &[String],
    is_whole: bool,
    lines: &mut BTreeSet<String>,
) {
    if is_whole {
        lines.insert(format!("{kind} {name} {{ {} }}", parts.join(", ")));
    } else {
        lines.insert(format!("{kind} {name}"));
        lines.extend(parts.iter().map(|part| format!("{name}: {part}")));
    }
    for attribute in attributes.iter().filter(|it| it.path().is_ident("derive")) {
        let derived = text(&attribute.meta.require_list().expect("has a list").tokens);
        lines.extend(derived.split(',').map(|it| format!("{name}: derives {}", it.trim())));
    }
}

fn add_exports(tree: &UseTree, lines: &mut BTreeSet<String>) {
    match tree {
        UseTree::Path(path) => add_exports(&path.tree, lines),
        UseTree::Group(group) => group.items.iter().for_each(|tree| add_exports(tree, lines)),
        UseTree::Name(name) => lines.extend([format!("use {}", name.ident)]),
        UseTree::Rename(name) => lines.extend([format!("use {}", name.rename)]),
        UseTree::Glob(_all) => {}
    }
}

fn fields(fields: &Fields, only_public: bool) -> Vec<String> {
    let visible = fields.iter().filter(|field| !only_public || is_public(&field.vis));
    let name =
        |field: &syn::Field| field.ident.iter().map(|it| format!("{it}: ")).collect::<String>();
    visible.map(|field| name(field) + &text(&field.ty)).collect()
}

/// The name and the types of a function; the names of its parameters are free to change.
fn signature(signature: &Signature) -> String {
    let parameter = |parameter: &FnArg| match parameter {
        FnArg::Receiver(receiver) => text(&receiver.ty),
        FnArg::Typed(typed) => text(&typed.ty),
    };
    let parameters: Vec<String> = signature.inputs.iter().map(parameter).collect();
    let waits = if signature.asyncness.is_some() { " async" } else { "" };
    format!("fn {}({}){waits}{}", signature.ident, parameters.join(", "), text(&signature.output))
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

/// The tokens, with blanks only between words.
fn text(tokens: &impl ToTokens) -> String {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    tokens.to_token_stream().to_string().split(' ').fold(String::new(), |text, token| {
        let blank = if text.ends_with(is_word) && token.starts_with(is_word) { " " } else { "" };
        text + blank + token
    })
}
