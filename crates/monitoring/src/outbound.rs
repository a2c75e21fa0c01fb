//! The calls that a node makes to other systems: the object store, webhooks and a trace collector.
//!
//! Each of them is a [`Dependency`] with a circuit breaker and a bulkhead, so one that fails or
//! hangs costs the node a bounded number of connections and bytes. Peers are not among them: Raft
//! has its own timeouts, and a breaker would only delay a recovery.

mod dependency;
mod guarded_store;
mod outbox;
mod receiver;
mod transport;
mod url;

pub use dependency::{BreakerCommand, Dependency};
pub(crate) use guarded_store::guard;
pub(crate) use outbox::Outbox;
pub(crate) use receiver::HttpReceiver;
pub use receiver::ReceiverError;
#[cfg(test)]
pub(crate) use receiver::tests::Scripted;
pub(crate) use transport::read_authorization;
pub use url::HttpUrl;
