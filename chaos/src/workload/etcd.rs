//! Clients of the etcd API: calls, watchers and a compactor over gRPC.
//!
//! They use the generated gRPC clients over HTTP/2 directly, without a client library that would
//! retry or hide calls. So every outcome is that of a single request.

mod calls;
pub(super) mod channel;
pub(super) mod compactor;
pub(super) mod members;
pub(super) mod past_reader;
mod watch_stream;
pub(super) mod watcher;

pub(super) use self::calls::EtcdCalls;
