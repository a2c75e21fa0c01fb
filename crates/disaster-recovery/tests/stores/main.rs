//! Cloud stores as they are, shown with a mock of S3 on loopback.

#![allow(clippy::disallowed_methods, reason = "a test is no node")]

mod calls;
mod certificates;
mod credentials;
mod listings;
mod mock;
