//! Black-box tests for the environment of a process: blocked logs, few file descriptors, little
//! memory, small disks, and the input of real clients and operators.
//!
//! Each condition may affect one node at most, and only for a limited time. The harness is the
//! library of this package.

mod file_descriptors;
mod large_deletes;
mod log_targets;
mod memory_limit;
mod oversized_requests;
mod raw_http2;
mod small_disks;
mod unusual_arguments;
mod unusual_clients;
