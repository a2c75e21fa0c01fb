//! Cold values: joins the store, which refers to them, with the value files, which hold them.
//!
//! [`load`] reads them, [`mover`] writes them, `recent` spares it their compression,
//! `rewrite_plan` says which files to copy, and [`snapshots`] converts between a node's own
//! snapshots and portable ones. A cold value keeps its file open and in existence, so loading needs
//! nothing but the value. All of it works on a plain store, without a running node.

pub mod load;
pub mod mover;
pub(crate) mod recent;
pub(crate) mod rewrite_plan;
pub mod snapshots;

use std::sync::Arc;

use mainstay_kv::{ColdValue, ValueReference};
use mainstay_storage::{ValueExtent, ValueFile};

/// The value at `reference` in `file`; `None` if the file ends before.
fn cold_value(file: &Arc<ValueFile>, reference: ValueReference) -> Option<ColdValue> {
    Some(ColdValue::new(reference, file.extent(reference.offset, reference.stored_len())?))
}

/// The file of a value that `cold_value` made.
pub fn file_of(cold: &ColdValue) -> &Arc<ValueFile> {
    cold.handle::<ValueExtent>().expect("only this module makes cold values").file()
}
