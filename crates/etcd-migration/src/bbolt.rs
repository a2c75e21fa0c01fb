//! Writes and reads bbolt files, the database format of etcd.
//!
//! A file is written sequentially, in one stream. A bbolt file is a tree of 4,096-byte pages. Its
//! meta pages come first, but contain the position of the root and the number of pages, which are
//! known only at the end. So a file is written in two passes over the same entries:
//!
//! ```text
//! FilePlanner   keys, lengths of values  ->  FilePlan: length of the file, position of the root
//! FileWriter    keys, values             ->  the bytes, in order, in pieces of any size
//! ```
//!
//! Both passes run the same code, the first one without bytes, so their results agree. Each of them
//! holds only the incomplete pages in memory: one leaf, and one branch for each level.
//!
//! ```text
//! 0 meta   1 meta   2 free list   3.. leaves, each branch after its last child .. root page
//! ```
//!
//! Buckets are written in the order of their names, entries in the order of their keys. A small
//! bucket is stored inline, in the page that names it, as in bbolt. The file can be opened, checked
//! and modified by bbolt: every page is used exactly once, and every branch except the root has at
//! least two children, which bbolt relies on when it merges pages.
//!
//! [`FileReader`] reads files that others wrote, page by page from any [`FileBytes`]. It trusts
//! nothing in them: damage leads to an error, never to a panic, an endless walk or a large
//! allocation.
//!
//! Nested buckets are not supported. This module does not know what etcd stores in the buckets, and
//! uses no files, clocks or tasks.
//!
//! The layout is defined by bbolt's `page.go`, `node.go`, `bucket.go` and `db.go`. Start reading at
//! `writer.rs` or `reader.rs`; `page.rs` has the format that both share.

mod page;
mod reader;
mod writer;

pub use page::PAGE_BYTES;
pub use reader::cursor::{BucketIter, Entry};
pub(crate) use reader::tree_page::read_u64;
pub use reader::{FileBytes, FileReader, ReadError};
pub(crate) use writer::BucketsBuilder;
pub use writer::tree_builder::KEY_LEN_MAX;
pub use writer::{FileLayout, FileLayoutPlanner, FileWriter, PlanMismatch};
