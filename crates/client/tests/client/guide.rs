//! The Rust of `docs/programs/clients.md` compiles. It is not run; the black-box tests run the examples.

use std::{assert_matches, error::Error, sync::Arc, time::Duration};

use mainstay_client::{
    CampaignRequest, Client, ClientOptions, Credentials, ErrorCode, LockRequest, PutRequest,
    TookEffect, WatchError, WatchRequest,
};
use mainstay_tls::{Files, Protocol, TlsNet};
use mainstay_world::RealNet;

const GUIDE: &str = include_str!("../../../../docs/programs/clients.md");

#[expect(dead_code, reason = "it is compiled, not run")]
async fn first_write() -> Result<(), Box<dyn Error>> {
    let options = ClientOptions::new(vec!["http://10.0.0.1:2379".parse()?]);
    let client = Client::new(Arc::new(RealNet), options);
    client.put(PutRequest::new("config/colour", "blue")).await?;
    Ok(())
}

#[expect(dead_code, reason = "it is compiled, not run")]
fn with_tls(password: &str) -> Result<Client, Box<dyn Error>> {
    let files = Files { authorities: Some("tls/ca.crt".into()), ..Files::default() };
    let net = TlsNet::new(Arc::new(RealNet), files, Protocol::Http1)?;
    let client =
        Client::new(Arc::new(net), ClientOptions::new(vec!["https://10.0.0.1:2379".parse()?]));
    Ok(client.with_credentials(Some(Credentials::new("ann", password))))
}

/// The calls that the guide names in its sentences.
#[expect(dead_code, reason = "it is compiled, not run")]
async fn calls(client: Client, ttl: Duration) -> Result<(), Box<dyn Error>> {
    if let Err(error) = client.put(PutRequest::new("config/colour", "blue")).await {
        assert!(error.took_effect == TookEffect::Unknown || error.has_code(ErrorCode::Compacted));
    }

    let mut watch = client.watch(WatchRequest::prefix("config/")).await?;
    let end = watch.next().await;
    assert_matches!(end, Err(WatchError::Compacted { .. } | WatchError::StoreReplaced));
    assert!(client.cache("services/").await?.is_current());
    client.keep_lease(ttl).await?.lost().await;

    client.campaign(CampaignRequest::new("scheduler", "10.0.0.1:7000")).await?;
    client.elected("scheduler").await?;
    client.follow_election("scheduler").next().await?;

    let lock = client.lock(LockRequest::new("jobs")).await?;
    lock.put(PutRequest::new("token", lock.fencing_token().to_string())).await?;
    lock.lost().await;
    Ok(lock.release().await?)
}

#[test]
fn every_block_of_rust_in_the_guide_is_compiled_here() {
    let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
    let compiled = without_spaces(include_str!("guide.rs"));
    let blocks = GUIDE.split("```rust").skip(1).filter_map(|rest| rest.split_once("```"));
    let blocks: Vec<&str> = blocks.map(|(block, _rest)| block).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        assert!(compiled.contains(&without_spaces(block)), "copy this into guide.rs:{block}");
    }
}
