//! The examples of the crate's documentation and of the user guide.

use std::{sync::Arc, time::Duration};

use mainstay_client::{Client, ClientOptions, PutRequest, WatchMessage, WatchRequest};
use mainstay_tls::{Files, Protocol, TlsNet};
use mainstay_world::RealNet;

async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let options = ClientOptions::new(vec!["http://127.0.0.1:2379".parse()?]);
    let client = Client::new(Arc::new(RealNet), options);

    let written = client.put(PutRequest::new("config/colour", "blue")).await?;
    println!("written at revision {}", written.value.revision);

    if let Some(pair) = client.get("config/colour").await?.value {
        println!("it is {:?} since revision {}", pair.value, pair.mod_revision);
    }

    let mut watch = client.watch(WatchRequest::prefix("config/")).await?;
    while let WatchMessage::Change(change) = watch.next().await? {
        println!("{} events at revision {}", change.events.len(), change.revision);
    }
    Ok(())
}

async fn first_write() -> Result<(), Box<dyn std::error::Error>> {
    let options = ClientOptions::new(vec!["http://10.0.0.1:2379".parse()?]);
    let client = Client::new(Arc::new(RealNet), options);
    client.put(PutRequest::new("config/colour", "blue")).await?;
    Ok(())
}

fn with_tls() -> Result<(), Box<dyn std::error::Error>> {
    let files = Files { authorities: Some("tls/ca.crt".into()), ..Files::default() };
    let net = TlsNet::new(Arc::new(RealNet), files, Protocol::Http1)?;
    let client =
        Client::new(Arc::new(net), ClientOptions::new(vec!["https://10.0.0.1:2379".parse()?]));
    drop(client);
    Ok(())
}

async fn stale_read(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    let answer = client.get_or_stale("config/colour", Duration::from_secs(30)).await?;
    if let Some(staleness) = answer.header.staleness {
        eprintln!("degraded: {staleness:?}");
    }
    Ok(())
}
