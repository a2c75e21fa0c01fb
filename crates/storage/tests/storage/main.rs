//! Tests of storage on a simulated faulty disk, and on a real one.

#![allow(clippy::disallowed_methods, reason = "a test is no node")]

mod damage;
mod failures;
mod faulty_disk;
mod files;
mod foreign_files;
mod harness;
mod log;
mod model;
mod offline_reader;
mod preallocation;
mod random_histories;
mod real_disk;
mod repair;
mod resource_exhaustion;
mod scrub;
mod snapshots;
mod values;
