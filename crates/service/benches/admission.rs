//! The overhead of the service for a request on a running node: [`Service::admit`] and releasing the
//! permit.
//!
//! Run `cargo bench -p mainstay-service`. The targets: 350 ns for the whole stack, and 300 ns for
//! the permission check of a user with 100 roles. Requests come from 1,000 addresses in turn.

use std::{error::Error, hint::black_box, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_consensus::{ArchiveFloor, BootstrapMode, LocalNode, Options};
use mainstay_kv::{
    AuthCommand, KeyRange, Settings,
    auth::{KeyAccess, Permission, Secret},
};
use mainstay_peer::message::BootstrapPeer;
use mainstay_replica::{memory_limit::MemoryLimit, versions::Versions, write_gate::WriteGate};
use mainstay_service::{
    Access, Identity, InFlightLimits, Priority, Protection, RequestContext, RequestCost, Service,
};
use mainstay_world::{
    Buggify, Instant, MemoryHistory, Net, RealDisk, RealNet, Scope, World, sleep, timeout,
};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const ADDRESSES: u32 = 1_000;
const ROLES: u32 = 100;

/// The median of so many passes over all addresses is reported.
const ROUNDS: usize = 501;

const TIMEOUT: Duration = Duration::from_secs(600);

fn main() -> Outcome {
    let directory = tempfile::tempdir()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Scope::production().run(Box::pin(run(directory.path()))))
}

async fn run(directory: &Path) -> Outcome {
    let service = open(directory).await?;
    let key = KeyRange::key(Bytes::from_static(b"team/057/config"));
    let admit = async |context: &RequestContext| {
        Ok(service.admit(context, Access::Read(&key), RequestCost::Read).await.map(drop)?)
    };
    let check = async |context: &RequestContext| {
        Ok(service.authorize(context, "get", Access::Read(&key)).await.map(drop)?)
    };
    measure("admission with the default settings", &Identity::Anonymous, admit).await?;
    let mut protection = Protection::default();
    for key in ["node_rate", "client_rate", "prefix_rate.team/", "prefix_rate.other/"] {
        protection.set(key, "10000000")?;
    }
    service.set_protection(protection)?;
    measure("admission with client, prefix and node rates", &Identity::Anonymous, admit).await?;
    let user = user_with_many_roles(&service).await?;
    measure("permission check: token, 100 roles", &user, check).await?;
    measure("permission check and admission with all rates", &user, admit).await
}

#[expect(clippy::print_stdout, reason = "the figures are its result")]
async fn measure(
    title: &str,
    identity: &Identity,
    step: impl AsyncFn(&RequestContext) -> Outcome,
) -> Outcome {
    let contexts: Vec<_> = (0..ADDRESSES).map(|host| context(identity.clone(), host)).collect();
    let mut times = Vec::new();
    for _round in 0..ROUNDS {
        let began = Instant::now();
        for context in &contexts {
            step(black_box(context)).await?;
        }
        times.push(began.elapsed() / ADDRESSES);
        tokio::task::yield_now().await;
    }
    times.sort();
    println!("{title:<48} {:>6} ns", times[ROUNDS / 2].as_nanos());
    Ok(())
}

fn context(identity: Identity, host: u32) -> RequestContext {
    let client: std::net::SocketAddr = (((127 << 24) + host).to_be_bytes(), 1).into();
    RequestContext::new(identity, client, Instant::now() + TIMEOUT, Priority::Read)
}

/// Enables authentication, and logs in a user with one role for each of many prefixes.
async fn user_with_many_roles(service: &Service) -> Outcome<Identity> {
    let anybody = || context(Identity::Anonymous, 1);
    let grant =
        |user: &str, role: &str| AuthCommand::GrantRole { user: user.into(), role: role.into() };
    let password = Secret::new(Bytes::from_static(b"bench"));
    service.add_user(&anybody(), "root".into(), None).await?;
    service.add_user(&anybody(), "app".into(), Some(password.clone())).await?;
    service.change_auth(&anybody(), grant("root", "root")).await?;
    for role in (0..ROLES).map(|number| format!("{number:03}")) {
        let range = KeyRange::prefix(Bytes::from(format!("team/{role}/")));
        let permission = Permission { range, access: KeyAccess::ReadWrite };
        service.change_auth(&anybody(), AuthCommand::AddRole { name: role.clone() }).await?;
        service.change_auth(&anybody(), grant("app", &role)).await?;
        service.change_auth(&anybody(), AuthCommand::GrantPermission { role, permission }).await?;
    }
    service.enable_auth(&anybody()).await?;
    Ok(Identity::Token(service.log_in(&anybody(), "app", &password).await?))
}

/// Starts a cluster of one node.
async fn open(directory: &Path) -> Outcome<Service> {
    let listener = RealNet.bind("127.0.0.1:0").await?;
    let own =
        BootstrapPeer { name: "bench".into(), peer_address: listener.local_addr()?.to_string() };
    let options = Options {
        name: own.name.clone(),
        peer_address: own.peer_address.clone(),
        client_urls: Vec::new(),
        zone: String::new(),
        preferred_zone: String::new(),
        site: String::new(),
        peer_urls: Vec::new(),
        version: String::new(),
        bootstrap: BootstrapMode::Bootstrap(vec![own]),
        settings: Settings::default(),
        storage: Default::default(),
        memory: MemoryLimit::default(),
        founding: mainstay_consensus::FoundingGate::default(),
        archive_floor: ArchiveFloor::default(),
        gate: WriteGate::default(),
        versions: Versions::default(),
    };
    let disk = Arc::new(RealDisk::start(directory, "log")?);
    let world = World {
        log_disk: disk.clone(),
        snapshot_disk: disk,
        net: Arc::new(RealNet),
        history: Arc::new(MemoryHistory::default()),
        archive: None,
        buggify: Buggify::none(),
    };
    let LocalNode { log, replica, cluster } =
        LocalNode::start(options, world.clone(), listener).await?;
    let has_settings = async {
        while replica.read(|store| store.sequence() == 0) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, has_settings).await?;
    Ok(Service::start(log, replica, cluster, &world, InFlightLimits::default()))
}
