//! Programs written for the released client still compile.
//!
//! The modules are the examples of a247ec8. Those of 3b38199 differ only in one name, which `election`
//! covers. They do not follow renames: if one stops compiling, the client needs a deprecated alias.

#![allow(deprecated, reason = "the examples use the names of their release")]
#![expect(dead_code, reason = "the examples are compiled, not run")]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "examples print what they do")]

mod election;
mod exports;
mod guide;
mod keys;
mod lock;
mod registration;
