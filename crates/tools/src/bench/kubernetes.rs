//! A load like that of Kubernetes' API servers, through etcd's API.
//!
//! The measured operations are updates of random pods by compare-and-put. Beside them, each node
//! renews its lease, namespaces are listed in pages, every API server watches pods and leases with
//! their previous values, and old revisions are compacted. Lists and watches have a thread of their
//! own, so that decoding them delays no update.
//!
//! `objects` computes the values, `inventory` knows their revisions, and `calls` sends the requests.

mod calls;
mod inventory;
mod objects;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures_util::future::join_all;
use mainstay_etcd_protocol::etcdserverpb::{RangeRequest, WatchCreateRequest};
use mainstay_world::{Instant, Rng, random_u64, sleep, sleep_until, spawn, timeout};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::spawn_blocking};

use self::{
    calls::{Link, Update},
    inventory::Inventory,
    objects::{NAMESPACE_PODS, lease_key, leases_prefix, namespace_prefix, pod_key, pods_prefix},
};
use crate::{
    bench::{
        etcd::Connection,
        failure::Failure,
        load::{LoadState, Pacer},
        plan::LoadPlan,
        report::{LoadCounters, Report},
        request::PREFIX,
        sender::RETRY_DELAY,
    },
    process::on_one_thread,
};

pub use self::objects::{Objects, POD_BYTES_MEAN};

/// The time between two renewals of a node's lease, as in the kubelet.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// The number of clients that renew the leases.
const RENEWERS: u32 = 32;
/// The pods in a page of a list, as in Kubernetes' client.
const PAGE_PODS: i64 = 500;
/// The attempts of an update that meets conflicts.
const ATTEMPTS: u32 = 16;

/// The parameters of the load, besides those of the [`LoadPlan`], whose keys are the pods.
#[derive(Debug, Clone, Copy)]
pub struct KubernetesOptions {
    /// The values.
    pub objects: Objects,
    /// The number of nodes that renew a lease.
    pub kubelets: u32,
    /// The number of API servers that watch.
    pub api_servers: usize,
    /// The pause between two lists of a namespace; zero for no lists.
    pub list_interval: Duration,
    /// The time between two compactions; zero for none.
    pub compaction_interval: Duration,
}

#[derive(Clone, Copy)]
enum Kind {
    Pod,
    Lease,
}

/// The state that all clients share.
struct Cluster {
    load: Arc<LoadState>,
    options: KubernetesOptions,
    inventory: Inventory,
    renewals: Mutex<LoadCounters>,
    pages: Mutex<LoadCounters>,
    compactions: Mutex<LoadCounters>,
    /// The acknowledged writes, and the events that have arrived at any API server.
    written: AtomicU64,
    arrived: AtomicU64,
}

/// Writes the missing pods if `preloads`, and runs the load unless its duration is zero; then
/// there is no report.
pub async fn measure_kubernetes(
    plan: &LoadPlan,
    options: KubernetesOptions,
    preloads: bool,
) -> anyhow::Result<Option<Report>> {
    let interval = options.compaction_interval;
    if !plan.duration.is_zero() && !interval.is_zero() && interval <= plan.warm_up + plan.duration {
        require_only_own_keys(plan).await?;
    }
    let inventory = Inventory::read(plan, options.kubelets.into()).await?;
    if preloads {
        inventory.preload(plan, options.objects).await.context("write all pods first")?;
    }
    if plan.duration.is_zero() {
        return Ok(None);
    }
    let links = join_all((0..plan.connections).map(|index| Link::open(plan, index))).await;
    let first_revision = inventory.revision.load(Ordering::Relaxed) + 1;
    let cluster = Arc::new(Cluster {
        load: LoadState::new(plan),
        options,
        inventory,
        renewals: Mutex::default(),
        pages: Mutex::default(),
        compactions: Mutex::default(),
        written: AtomicU64::new(0),
        arrived: AtomicU64::new(0),
    });
    let (stop_readers, stopped) = oneshot::channel::<()>();
    let reading = Arc::clone(&cluster);
    let readers = spawn_blocking(move || on_one_thread(reading.read(first_revision, stopped)));
    let link = |index: usize| links[index % links.len()].clone();
    let update = |index| spawn(Arc::clone(&cluster).update_pods(link(index), index));
    let mut writers: Vec<_> = (0..plan.clients).map(update).collect();
    let renewers = (0..RENEWERS.min(options.kubelets)).zip(0..);
    writers.extend(renewers.map(|(first, at)| spawn(Arc::clone(&cluster).renew(link(at), first))));
    writers.push(spawn(Arc::clone(&cluster).compact(link(0))));

    let cpu = cluster.load.show_progress().await;
    for writer in &writers {
        writer.abort();
    }
    // Before the wait, which an interrupted load would count as measured time.
    let mut report = cluster.load.report(cpu);
    let expected = cluster.written.load(Ordering::Relaxed) * options.api_servers as u64;
    report.missing = cluster.load.missing_events(expected, &cluster.arrived).await;
    drop(stop_readers);
    readers.await.context("wait for lists and watches")??;
    let Cluster { renewals, pages, compactions, .. } = &*cluster;
    for (name, counters) in [("renewals", renewals), ("pages", pages), ("compactions", compactions)]
    {
        report.beside.push((name, std::mem::take(&mut *counters.lock())));
    }
    Ok(Some(report))
}

/// Fails if the store has other keys than those of benchmarks, whose history a compaction would
/// destroy.
async fn require_only_own_keys(plan: &LoadPlan) -> anyhow::Result<()> {
    let mut link = Link::open(plan, 0).await;
    let ((first, end), unbounded) = (calls::range(PREFIX), Bytes::from_static(b"\0"));
    for (key, range_end) in [(unbounded.clone(), first), (end, unbounded)] {
        let mut list =
            RangeRequest { key, range_end, limit: 1, keys_only: true, ..RangeRequest::default() };
        let page = link.page(plan, &mut list).await.context("look for other keys")?;
        if let Some(pair) = page.kvs.first() {
            bail!(
                "this load compacts the history of all keys, and the store has keys outside \
                 {PREFIX}, such as \"{}\"; nothing was done. Use an empty cluster, or \
                 --compact-every 0",
                pair.key.escape_ascii()
            );
        }
    }
    Ok(())
}

impl Cluster {
    async fn update_pods(self: Arc<Self>, mut link: Link, index: usize) {
        let plan = &self.load.plan;
        // Not from the seed: a second run would find the same pods in the node's cache.
        let mut random = Rng::new(random_u64());
        let mut pace = Pacer::new(plan.rate, index, plan.clients, self.load.start);
        loop {
            let due = pace.next_intended().await;
            let outcome = self.update(&mut link, Kind::Pod, random.below(plan.keys)).await;
            let has_failed = outcome.is_err();
            self.count(&self.load.counters, "update", outcome, due);
            if has_failed {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Renews the leases of the node `first` and of every [`RENEWERS`]th after it.
    async fn renew(self: Arc<Self>, mut link: Link, first: u32) {
        let kubelets = self.options.kubelets;
        let mut round = self.load.start;
        loop {
            for node in (first..kubelets).step_by(RENEWERS as usize) {
                let due = round + RENEWAL_INTERVAL / kubelets * node;
                sleep_until(due).await;
                let outcome = self.update(&mut link, Kind::Lease, node.into()).await;
                self.count(&self.renewals, "renewal", outcome, due);
            }
            round += RENEWAL_INTERVAL;
        }
    }

    /// Writes the next version of an object; after a conflict, the next after the one it found.
    async fn update(&self, link: &mut Link, kind: Kind, number: u64) -> Result<(), Failure> {
        let (objects, Inventory { pods, leases, revision }) =
            (self.options.objects, &self.inventory);
        let table = match kind {
            Kind::Pod => pods,
            Kind::Lease => leases,
        };
        let mut known = table.get(number);
        for _ in 0..ATTEMPTS {
            let (key, value) = match kind {
                Kind::Pod => (pod_key(number), objects.pod(number, known.version + 1)),
                Kind::Lease => (lease_key(number), objects.lease(number, known.version + 1)),
            };
            let update = link.update(&self.load.plan, key, known, value).await?;
            if matches!(kind, Kind::Pod) && self.load.counts(Instant::now()) {
                self.load.counters().conditional(matches!(update, Update::Written(_)));
            }
            match update {
                Update::Written(stored) => {
                    table.set(number, stored);
                    revision.fetch_max(stored.mod_revision, Ordering::Relaxed);
                    self.written.fetch_add(1, Ordering::Relaxed);
                    return Ok(());
                }
                Update::Conflict(stored) => known = stored,
            }
        }
        Err(Failure::Conflicts(ATTEMPTS))
    }

    /// Compacts up to the revision of one interval ago, as an API server does.
    async fn compact(self: Arc<Self>, mut link: Link) {
        let interval = self.options.compaction_interval;
        if interval.is_zero() {
            return;
        }
        loop {
            let revision = self.inventory.revision.load(Ordering::Relaxed);
            sleep(interval).await;
            let began = Instant::now();
            let outcome = link.compact(&self.load.plan, revision).await;
            self.count(&self.compactions, "compaction", outcome, began);
        }
    }

    /// Lists and watches until the sender of `stopped` is dropped. The tasks end with their runtime.
    async fn read(self: Arc<Self>, first_revision: i64, stopped: oneshot::Receiver<()>) {
        for server in 0..self.options.api_servers {
            for prefix in [pods_prefix(), leases_prefix()] {
                let cluster = Arc::clone(&self);
                spawn(async move {
                    if let Err(why) = cluster.watch(server, &prefix, first_revision).await {
                        cluster.load.counters().failed(format!("watch: {why}"));
                    }
                });
            }
        }
        if !self.options.list_interval.is_zero() {
            spawn(Arc::clone(&self).list());
        }
        let _dropped = stopped.await;
    }

    async fn list(self: Arc<Self>) {
        let plan = &self.load.plan;
        let mut random = Rng::new(random_u64());
        let mut link = Link::open(plan, plan.endpoints.len() - 1).await;
        loop {
            let prefix = namespace_prefix(random.below(plan.keys.div_ceil(NAMESPACE_PODS)));
            let (mut list, mut has_more) = (calls::list(&prefix, PAGE_PODS, false), true);
            while has_more {
                let began = Instant::now();
                let page = link.page(plan, &mut list).await;
                has_more = page.as_ref().is_ok_and(|page| page.more);
                self.count(&self.pages, "list", page.map(drop), began);
            }
            sleep(self.options.list_interval).await;
        }
    }

    /// Counts the events of `prefix` until the watch fails.
    async fn watch(&self, server: usize, prefix: &str, start_revision: i64) -> anyhow::Result<()> {
        let plan = &self.load.plan;
        let (key, range_end) = calls::range(prefix);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let opening = async {
            let connection = Connection::open(plan, server).await?;
            let responses = connection.watch_stream([create].into_iter()).await?;
            anyhow::Ok((responses, connection))
        };
        let (mut responses, _connection) = timeout(plan.timeout, Box::pin(opening)).await??;
        while let Some(response) = responses.message().await.map_err(Failure::from)? {
            ensure!(!response.canceled, "canceled: {}", response.cancel_reason);
            self.arrived.fetch_add(response.events.len() as u64, Ordering::Relaxed);
        }
        bail!("the stream has ended")
    }

    /// Counts an operation that was `due` then and has just ended. All failures count together.
    fn count(
        &self,
        counters: &Mutex<LoadCounters>,
        operation: &str,
        outcome: Result<(), Failure>,
        due: Instant,
    ) {
        let now = Instant::now();
        if !self.load.counts(now) {
            return;
        }
        match outcome {
            Ok(()) => counters.lock().done(now.since(due)),
            Err(why) => self.load.counters().failed(format!("{operation}: {why}")),
        }
    }
}
