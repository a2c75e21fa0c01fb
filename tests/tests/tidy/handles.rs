//! Checks that the handles of `consensus` stay narrow.

use quote::ToTokens;
use syn::{ImplItem, Item, Visibility};

use crate::tidy::{read, root, walk};

const METHODS_MAX: usize = 25;

#[test]
fn no_handle_of_consensus_has_more_than_25_public_methods() {
    let files = walk(&root().join("crates/consensus/src"));
    let items = files.iter().flat_map(|file| syn::parse_file(&read(file)).expect("is Rust").items);
    // For each public method, the name of its type.
    let mut owners = Vec::new();
    for item in items {
        let Item::Impl(block) = item else { continue };
        let methods = block.items.iter().filter(|item| {
            matches!(item, ImplItem::Fn(method) if matches!(method.vis, Visibility::Public(_)))
        });
        owners.extend(methods.map(|_method| block.self_ty.to_token_stream().to_string()));
    }
    for handle in ["Log", "Replica", "Cluster", "LocalNode"] {
        let count = owners.iter().filter(|owner| *owner == handle).count();
        assert!((1..=METHODS_MAX).contains(&count), "{handle} has {count} public methods");
    }
}

#[test]
fn consensus_exports_nothing_of_other_crates() {
    let exports = read(&root().join("crates/consensus/src/lib.rs"));
    assert!(!exports.contains("pub use mainstay_"), "import it from the crate that defines it");
}
