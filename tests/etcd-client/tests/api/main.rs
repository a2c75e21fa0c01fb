//! Runs the public crate `etcd-client` against real processes, some of which are killed.
//!
//! The crate is used as documented, and the results are compared with those of etcd. The
//! conformance suite compares all fields; these tests cover programs that only change their
//! endpoints from etcd to Mainstay. `MAINSTAY` contains the path of the program under test;
//! `scripts/etcd-client.sh test` sets it and runs the tests.

mod elections;
mod failover;
mod keys;
mod leases;
mod locks;
mod maintenance;
mod transactions;
mod watches;

use std::{env, error::Error as _};

use etcd_client::{Client, Error, KeyValue};
use mainstay_tests::{Cluster, WAIT_TIMEOUT};
use tonic::Code;

/// Starts three nodes of the program under test.
async fn cluster() -> Cluster {
    let program = env::var("MAINSTAY").expect("MAINSTAY names the program under test");
    Cluster::three(&program).await
}

/// Creates a client with default options that knows these nodes.
async fn client_of(cluster: &Cluster, nodes: &[usize]) -> Client {
    let urls: Vec<_> = nodes.iter().map(|at| cluster[*at].plan.url()).collect();
    Client::connect(urls, None).await.expect("URLs are all it takes")
}

/// Creates a client with default options that knows all nodes.
async fn client(cluster: &Cluster) -> Client {
    client_of(cluster, &[0, 1, 2]).await
}

/// Awaits a future, with a timeout.
async fn in_time<T>(what: &str, comes: impl Future<Output = T>) -> T {
    match tokio::time::timeout(WAIT_TIMEOUT, comes).await {
        Ok(came) => came,
        Err(_late) => panic!("waited {} s for {what}", WAIT_TIMEOUT.as_secs()),
    }
}

/// The status code and message of an error from a node.
fn refusal<T>(response: Result<T, Error>) -> (Code, String) {
    match response {
        Err(Error::GRpcStatus(status)) => (status.code(), status.message().to_owned()),
        Err(other) => panic!("no node said this: {other}"),
        Ok(_response) => panic!("was not refused"),
    }
}

/// Whether an error is expected while a node fails: a broken connection, or the status
/// `Unavailable`.
fn passes(error: &Error) -> bool {
    match error {
        Error::GRpcStatus(status) => {
            status.code() == Code::Unavailable || status.source().is_some()
        }
        Error::TransportError(_broken) => true,
        _ => false,
    }
}

/// A key and its value as text.
fn pair(pair: &KeyValue) -> (&str, &str) {
    (pair.key_str().expect("is text"), pair.value_str().expect("is text"))
}
