//! Wires a node into its pair of sites.

use std::sync::Arc;

use mainstay_client::Credentials;
use mainstay_disaster_recovery::{Archiver, Sites, SitesOptions};
use mainstay_world::World;

use crate::{
    config::{Config, read_user},
    run_error::RunError,
};

/// The user for the witness, if one is configured.
pub(crate) fn witness_user(config: &Config) -> Result<Option<Credentials>, RunError> {
    let Some(path) = &config.sites.witness_user_file else { return Ok(None) };
    read_user(path)
        .map(Some)
        .map_err(|why| RunError::WitnessUser { path: path.clone(), why: why.to_string() })
}

/// Starts the tasks of the site. Every cluster with an archive has them, since it may have a standby
/// without knowing it.
pub(crate) fn start(
    config: &Config,
    world: &World,
    archiver: Archiver,
    witness_user: Option<Credentials>,
) -> Sites {
    Sites::start(SitesOptions {
        archiver,
        net: Arc::clone(&world.net),
        witness_user,
        first_chain: config.sites.standby_cluster,
        buggify: world.buggify.clone(),
    })
}
