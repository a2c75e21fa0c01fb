//! Checks the direction of imports between the modules of each crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::tidy::{code_lines, manifests, read, relative, root, walk};

/// The modules at the root of a crate, each with the others that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The layers of `consensus`, lowest first: a module imports from its own layer and those before it.
/// Modules that are not listed are above all layers.
const LAYERS: &[&[&str]] = &[
    &[
        "apply_lag",
        "batch_linger",
        "batch_window",
        "error",
        "leader",
        "planted_bugs",
        "raft",
        "repair_queue",
        "status",
        "write_trace",
    ],
    &["apply"],
    &["append_guard", "network"],
    &["node_handle"],
    &["log"],
    &["propose", "read"],
    &["leadership"],
    &["members"],
];

#[test]
fn no_circle_of_imports_leaves_a_module() {
    for manifest in manifests() {
        let directory = manifest.with_file_name("src");
        let circles = in_circles(imports(&directory));
        assert!(circles.is_empty(), "{} has circles of imports: {circles:?}", relative(&directory));
    }
}

#[test]
fn a_circle_is_reported_without_the_modules_around_it() {
    let imports = |pairs: &[(&str, &str)]| -> Imports {
        pairs.iter().map(|(from, to)| ((*from).to_owned(), [(*to).to_owned()].into())).collect()
    };
    let found = in_circles(imports(&[("top", "a"), ("a", "b"), ("b", "a"), ("c", "d")]));
    assert_eq!(found, imports(&[("a", "b"), ("b", "a")]));
}

#[test]
fn the_layers_of_consensus_import_downwards_only() {
    let level = |module: &str| LAYERS.iter().position(|layer| layer.contains(&module));
    let imports = imports(&root().join("crates/consensus/src"));
    for module in LAYERS.concat() {
        let imported = imports.get(module).unwrap_or_else(|| panic!("{module} is gone"));
        for other in imported {
            let may = level(other).is_some() && level(other) <= level(module);
            assert!(may, "{module} may not import {other}, which stands above it");
        }
    }
}

/// The imports of the crate whose sources are in `directory`, without those of its unit tests. A
/// name that the root re-exports counts for the module that defines it.
fn imports(directory: &Path) -> Imports {
    let mut named = Imports::new();
    for file in walk(directory) {
        let path =
            file.strip_prefix(directory).expect("it lies in the directory").to_string_lossy();
        let Some(path) = path.strip_suffix(".rs").filter(|path| !path.ends_with("tests")) else {
            continue;
        };
        let path = path.trim_end_matches("/mod");
        let module = path.split('/').next().unwrap_or_default();
        let mut code = code(&file);
        if path == module {
            code = code.replace("super::", "crate::");
        }
        named.entry(module.to_owned()).or_default().extend(modules_named(&code));
    }
    named.retain(|module, _named| module != "lib" && module != "main");
    let lib = code(&directory.join("lib.rs"));
    let exports: Vec<Vec<&str>> = lib
        .split("use ")
        .skip(1)
        .filter_map(|rest| Some(words(rest.split_once(';')?.0).collect()))
        .collect();
    let home = |name: &str| {
        let export = exports.iter().find(|words| words.contains(&name));
        let module = if named.contains_key(name) { name } else { export?.first()? };
        named.contains_key(module).then(|| module.to_owned())
    };
    let resolved = named.iter().map(|(module, names)| {
        let others = names.iter().filter_map(|name| home(name)).filter(|other| other != module);
        (module.clone(), others.collect())
    });
    resolved.collect()
}

/// Removes modules that import no remaining one, or that none imports, until only circles are left.
fn in_circles(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        imports.retain(|module, imported| {
            imported.retain(|other| before.contains_key(other));
            !imported.is_empty() && before.values().any(|others| others.contains(module))
        });
        if imports == before {
            return imports;
        }
    }
}

/// The code of a file on one line, without comments and unit tests.
fn code(file: &Path) -> String {
    let text = read(file);
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines: Vec<&str> = code_lines(text).into_iter().map(|(_number, line)| line).collect();
    lines.join(" ")
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    let is_gap = |character: char| !character.is_alphanumeric() && character != '_';
    code.split(is_gap).filter(|word| !word.is_empty())
}

/// The modules at the root of a crate that its code names: `a` and `d` for `crate::{a::{b, c}, d}`.
fn modules_named(code: &str) -> BTreeSet<String> {
    let first_word = |text: &str| words(text).next().unwrap_or_default().to_owned();
    let mut named = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let Some(list) = path.strip_prefix('{') else {
            named.insert(first_word(path));
            continue;
        };
        let mut depth = 1;
        for item in list.split_inclusive(['{', '}', ',']) {
            if depth == 1 {
                named.insert(first_word(item));
            }
            depth += i32::from(item.ends_with('{')) - i32::from(item.ends_with('}'));
            if depth == 0 {
                break;
            }
        }
    }
    named.remove("");
    named
}
