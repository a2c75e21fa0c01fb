//! Enables authentication in a cluster whose nodes have `require_users`.
//!
//! Until that is done, such a node serves only the certificate of `root`, so the steps need not be
//! atomic. The leader takes them in the name of `root`, and enables authentication last. It does so again
//! after a restore of data without authentication.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use mainstay_consensus::{LocalNode, Role};
use mainstay_kv::{
    AuthCommand, KeyRange,
    auth::{KeyAccess, Permission, ROOT},
};
use mainstay_service::{Access, Identity, Priority, RequestContext, Service, ServiceError};
use mainstay_world::{Instant, sleep};
use tracing::{debug, info};

use crate::config::{Config, FirstUsers};

const INTERVAL: Duration = Duration::from_millis(100);
const ATTEMPT_MAX: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(crate) async fn run(service: &Service, node: &LocalNode, config: &Config) -> ! {
    let mut auth_revision = node.replica.auth_changes();
    while let Some(users) = &config.security.first_users
        && auth_revision.wait_for(|revision| *revision == 0).await.is_ok()
    {
        let status = node.cluster.status();
        if status.role == Role::Leader && status.read_only.is_none() {
            match enable(service, users).await {
                Ok(()) => info!("authentication is enabled, because of require_users"),
                Err(error) => debug!(%error, "authentication is not enabled yet"),
            }
        }
        sleep(INTERVAL).await;
    }
    std::future::pending().await
}

async fn enable(service: &Service, users: &FirstUsers) -> Result<(), ServiceError> {
    let root = &RequestContext::new(
        Identity::Certificate(ROOT.into()),
        SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        Instant::now() + ATTEMPT_MAX,
        Priority::Urgent,
    );
    let auth = service.auth(root, Access::Administer).await?;
    let grant =
        |name: &str| AuthCommand::GrantRole { user: name.to_owned(), role: name.to_owned() };
    if auth.user(ROOT).is_none() {
        service.add_user(root, ROOT.to_owned(), users.root_password.clone()).await?;
    }
    service.change_auth(root, grant(ROOT)).await?;
    if let Some((name, password)) = &users.sites {
        if auth.role(name).is_none() {
            service.change_auth(root, AuthCommand::AddRole { name: name.clone() }).await?;
        }
        // The sites also compact the witness, which needs all keys.
        let range = KeyRange { start: vec![0].into(), ..KeyRange::all() };
        let permission = Permission { range, access: KeyAccess::ReadWrite };
        service
            .change_auth(root, AuthCommand::GrantPermission { role: name.clone(), permission })
            .await?;
        if auth.user(name).is_none() {
            service.add_user(root, name.clone(), Some(password.clone())).await?;
        }
        service.change_auth(root, grant(name)).await?;
    }
    service.enable_auth(root).await.map(drop)
}
