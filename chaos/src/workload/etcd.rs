//! What clients of the etcd API send over gRPC: calls, watch streams and changes of members.
//!
//! These use the generated gRPC clients over HTTP/2 directly, without a client library that would
//! retry or hide calls. So every outcome is that of a single request.

pub(super) mod calls;
pub(super) mod channel;
pub(super) mod members;
pub(super) mod watch_stream;
