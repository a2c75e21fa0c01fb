//! Checks the direction of imports between the modules of each crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::tidy::{code_lines, manifests, read, relative, root, walk};

/// The modules of a crate, such as `node/open`, each with the siblings that it imports. What a
/// module imports also counts for its parents.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The segments of a path in Rust code.
type Segments = Vec<String>;

/// The layers of `consensus`, lowest first: a module imports from its own layer and those before it.
/// Modules that are not listed are above all layers.
const LAYERS: &[&[&str]] = &[
    &[
        "batch_linger",
        "batch_window",
        "error",
        "planted_bugs",
        "renewal_linger",
        "status",
        "write_trace",
    ],
    &["raft"],
    &["apply"],
    &["network"],
    &["task_context"],
    &["retention"],
    &["propose", "read"],
    &["health"],
    &["option_exchange"],
    &["leadership"],
    &["members"],
];

#[test]
fn sibling_modules_do_not_import_each_other_in_a_circle() {
    for manifest in manifests() {
        let directory = manifest.with_file_name("src");
        let circles = in_circles(imports(&directory));
        assert!(circles.is_empty(), "{} has circles of imports: {circles:?}", relative(&directory));
    }
}

#[test]
fn an_import_counts_between_the_siblings_at_which_the_paths_part() {
    let sources = [
        ("", " pub use c::Exported as Renamed;"),
        ("a", " use self::x::Child;"),
        ("a/x", " use super::{Parent, y::{self, Sibling}}; use other::b;"),
        ("a/y", " use crate::Renamed; fn f() { crate::b::z::g(); }"),
        ("b", ""),
        ("b/z", " use crate::b::Parent;"),
        ("c", ""),
    ];
    let sources = sources.map(|(module, code)| (segments(module), code.to_owned()));
    let found = sibling_imports(&sources.into());
    let pairs: Vec<_> =
        found.iter().flat_map(|(from, all)| all.iter().map(move |to| [from, to])).collect();
    assert_eq!(pairs, [["a", "b"], ["a", "c"], ["a/x", "a/y"]]);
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

/// The imports of the crate whose sources are in `directory`, without those of its unit tests.
fn imports(directory: &Path) -> Imports {
    let mut sources = BTreeMap::<Segments, String>::new();
    for file in walk(directory) {
        let path =
            file.strip_prefix(directory).expect("it lies in the directory").to_string_lossy();
        let Some(path) = path.strip_suffix(".rs") else { continue };
        let path = if path == "lib" || path == "main" { "" } else { path.trim_end_matches("/mod") };
        let module = segments(path);
        if !module.iter().any(|name| name.ends_with("tests") || name == "bin") {
            sources.entry(module).or_default().push_str(&code(&file));
        }
    }
    sibling_imports(&sources)
}

/// The imports between modules that have this code. A module may use its parents and its children.
fn sibling_imports(sources: &BTreeMap<Segments, String>) -> Imports {
    let declared = sources.iter().map(|(module, code)| (module.clone(), declarations(code)));
    let declared: BTreeMap<_, _> = declared.collect();
    let mut imports: Imports =
        sources.keys().map(|module| (module.join("/"), BTreeSet::new())).collect();
    imports.remove("");
    for (module, code) in sources {
        let paths = declared[module].iter().map(|(_name, path)| path.clone());
        for path in paths.chain(full_paths(code)) {
            let Some(home) = home(&declared, module.clone(), &path) else { continue };
            if let Some(depth) = module.iter().zip(&home).position(|(own, other)| own != other) {
                let (from, to) = (module[..=depth].join("/"), home[..=depth].join("/"));
                imports.entry(from).or_default().insert(to);
            }
        }
    }
    imports
}

/// The module that defines what `path` names in `module`; `None` if that is in another crate. It
/// follows re-exports, which are among the `declared` imports of each module.
fn home(
    declared: &BTreeMap<Segments, Vec<(String, Segments)>>,
    mut module: Segments,
    path: &[String],
) -> Option<Segments> {
    for (position, segment) in path.iter().enumerate() {
        let child = [module.as_slice(), std::slice::from_ref(segment)].concat();
        match segment.as_str() {
            "crate" => module.clear(),
            "super" => _ = module.pop(),
            _ if declared.contains_key(&child) => module = child,
            _ if position == 0 => return None,
            _ => {
                // `super` may be written in an inline module, and then leads back to this one.
                let mut exports = declared.get(&module)?.iter();
                let export = exports.find(|(name, path)| name == segment && path[0] != "super");
                let Some((_name, exported)) = export else { break };
                return home(declared, module, &[exported, &path[position + 1..]].concat());
            }
        }
    }
    Some(module)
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

/// The code of a file on one line, without comments and unit tests. It starts with a space.
fn code(file: &Path) -> String {
    let text = read(file);
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code_lines(text).into_iter().flat_map(|(_number, line)| [" ", line]).collect()
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The words of a path, without `self`.
fn segments(path: &str) -> Segments {
    let words = path.split(|character| !is_in_word(character));
    words.filter(|word| !word.is_empty() && *word != "self").map(str::to_owned).collect()
}

/// The names that `use` declarations bind, each with its path: `b` and `d` for `use a::{b, c as d}`.
/// The name of a glob is empty.
fn declarations(code: &str) -> Vec<(String, Segments)> {
    let is_tree = |text: &&str| text.chars().all(|one| is_in_word(one) || ":{},* ".contains(one));
    let trees = code.split(" use ").skip(1).filter_map(|rest| Some(rest.split_once(';')?.0));
    let mut declared = Vec::new();
    for tree in trees.filter(is_tree) {
        let mut prefixes: Vec<Segments> = Vec::new();
        for item in tree.split_inclusive(['{', '}', ',']) {
            let (own, alias) = item.split_once(" as ").unwrap_or((item, ""));
            let path = [prefixes.last().cloned().unwrap_or_default(), segments(own)].concat();
            if item.ends_with('{') {
                prefixes.push(path);
            } else if item.contains(is_in_word) {
                let name = segments(alias).pop().or_else(|| path.last().cloned());
                let name = name.filter(|_name| !item.contains('*')).unwrap_or_default();
                declared.push((name, path));
            }
            if item.ends_with('}') {
                prefixes.pop();
            }
        }
    }
    declared
}

/// The paths from `crate` or `super` that are written out in `code`, as in `crate::a::b()`.
fn full_paths(code: &str) -> impl Iterator<Item = Segments> {
    let paths = code.split(|character| !is_in_word(character) && character != ':');
    let is_local = |path: &&str| path.starts_with("crate::") || path.starts_with("super::");
    paths.filter(is_local).filter(|path| !path.ends_with(':')).map(segments)
}
