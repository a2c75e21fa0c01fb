//! A lock: workers take turns, and a worker that has lost the lock cannot write any more.

use std::{error::Error, sync::Arc, time::Duration};

use mainstay_client::{Client, ClientOptions, Endpoint, LockRequest, PutRequest, QueueError};
use mainstay_world::RealNet;

/// The example.
pub(crate) async fn run(endpoints: Vec<Endpoint>) -> Result<(), Box<dyn Error>> {
    let client = Client::new(Arc::new(RealNet), ClientOptions::new(endpoints));

    // The lock is renewed automatically, and released 5 seconds after the worker has died.
    let wanted = LockRequest { ttl: Duration::from_secs(5), ..LockRequest::new("example/jobs") };
    let first = client.lock(wanted.clone()).await?;
    println!("the first worker holds the lock with token {}", first.fencing_token());

    // A second worker waits only briefly.
    let impatient = LockRequest { patience: Some(Duration::from_millis(200)), ..wanted.clone() };
    match client.lock(impatient).await {
        Err(QueueError::Taken { waited }) => println!("taken for {} ms", waited.as_millis()),
        other => return Err(format!("the lock is taken: {other:?}").into()),
    }

    // Stop working when the lock may be lost; writes succeed only while it is held.
    tokio::select! {
        written = first.put(PutRequest::new("example/job", "by the first")) => {
            println!("written at revision {}", written?);
        }
        () = first.lost() => println!("the lock may be somebody else's: nothing more is done"),
    }
    first.release().await?;

    let second = client.lock(wanted).await?;
    println!("the second worker holds the lock with token {}", second.fencing_token());
    second.put(PutRequest::new("example/job", "by the second")).await?;
    second.release().await?;
    Ok(())
}
