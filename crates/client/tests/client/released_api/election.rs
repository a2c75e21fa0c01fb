//! An election among programs: one is elected and publishes its address, the others follow.
//!
//! The request of a candidate is `Candidacy` in a247ec8, and `CampaignRequest` in 3b38199.

use std::{error::Error, sync::Arc};

use mainstay_client::{CampaignRequest, Candidacy, Client, ClientOptions, Endpoint};
use mainstay_world::RealNet;

/// The example.
pub(crate) async fn run(endpoints: Vec<Endpoint>) -> Result<(), Box<dyn Error>> {
    let client = Client::new(Arc::new(RealNet), ClientOptions::new(endpoints));
    let mut follower = client.follow_election("example/scheduler");
    println!("at first: {:?}", follower.next().await?);

    let office = client.campaign(Candidacy::new("example/scheduler", "10.0.0.1:7000")).await?;
    println!("elected with token {}", office.fencing_token());
    let elected = follower.next().await?.ok_or("somebody is elected")?;
    println!("a follower reads {:?}", elected.value);

    // Publish a new address; the office is kept.
    office.proclaim("10.0.0.1:7001").await?;
    let moved = follower.next().await?.ok_or("somebody is elected")?;
    println!("a follower reads {:?}", moved.value);

    // The next candidate is elected when this one resigns, or after its time to live if it dies.
    let next = client.campaign(CampaignRequest::new("example/scheduler", "10.0.0.2:7000"));
    let (resigned, next) = tokio::join!(office.resign(), next);
    resigned?;
    let next = next?;
    println!("the next one is elected with token {}", next.fencing_token());
    next.resign().await?;
    Ok(())
}
