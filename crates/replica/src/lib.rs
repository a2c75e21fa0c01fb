//! A node's copy of the store, on its files.
//!
//! | module | job |
//! |---|---|
//! | [`shared_store`] | the store that the applying task and readers share, and what is derived from it |
//! | [`applier`] | applies committed entries in batches |
//! | [`feed`] | tells subscribers what each applied batch did |
//! | [`values`], [`value_cache`] | cold values: loading them, moving them out, portable snapshots |
//! | [`pinned_history`], [`revision_authors`] | readers of the past |
//! | [`damage`], [`agreement`], [`hash_history`], [`memory_scrub`] | what is known of its soundness |
//! | [`write_gate`], [`proposed_options`] | whether its site may write, by the stored rules |
//! | [`versions`] | the formats and protocols of this program, and the format in force |
//!
//! This crate knows no peer, leader or log of Raft: `mainstay_consensus` hands it the committed
//! entries. Start reading at [`shared_store::SharedStore`].

pub mod agreement;
pub mod applier;
pub mod auth_revision;
pub mod damage;
pub mod feed;
pub mod hash_history;
pub mod histogram;
pub mod memory_limit;
pub mod memory_scrub;
pub mod pinned_history;
pub mod proposed_options;
pub mod revision_authors;
pub mod scan_throttle;
pub mod shared_store;
pub mod value_cache;
pub mod values;
pub mod versions;
pub mod write_gate;
