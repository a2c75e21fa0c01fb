//! A worker that finds its peers in a cache, and is one of at most three that download at a time.
//!
//! ```sh
//! cargo run -p mainstay-client --example discovery -- http://127.0.0.1:2379
//! ```

#![expect(clippy::print_stdout, reason = "a program that tells what it does")]

use std::{error::Error, sync::Arc, time::Duration};

use mainstay_client::{Client, ClientOptions, Endpoint, LockRequest, PutRequest};
use mainstay_world::RealNet;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().skip(1).map(|text| text.parse()).collect::<Result<_, _>>()?;
    run(endpoints).await
}

/// The example.
pub(crate) async fn run(endpoints: Vec<Endpoint>) -> Result<(), Box<dyn Error>> {
    let client = Client::new(Arc::new(RealNet), ClientOptions::new(endpoints));

    let mut workers = client.cache("workers/").await?;
    let lease = client.keep_lease(Duration::from_secs(10)).await?;
    let address = PutRequest::new("workers/web-1", "10.0.0.1:80");
    client.put(PutRequest { lease: lease.id(), ..address }).await?;
    while workers.get("workers/web-1").is_none() {
        workers.changed().await;
    }
    println!("there are {} workers", workers.pairs().len());

    let lock = client.semaphore(LockRequest::new("downloads"), 3).await?;
    tokio::select! {
        written = lock.put(PutRequest::new("downloaded", "yes")) => println!("at {}", written?),
        () = lock.lost() => println!("stopped: another program may hold the lock"),
    }
    lock.release().await?;
    Ok(lease.revoke().await?)
}
