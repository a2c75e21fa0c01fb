//! The revisions of the stored objects, which a compare-and-put needs: 16 bytes for each.
//!
//! They are read from the store at the start, so a run continues with the objects of earlier ones,
//! and a preload writes only the pods that are missing.

use std::{
    ops::Range,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures_util::future::try_join_all;
use mainstay_world::{Instant, sleep};
use parking_lot::Mutex;

use super::{
    calls::{Link, Stored, list},
    objects::{NAMESPACE_PODS, Objects, leases_prefix, namespace_prefix, number_of, pod_key},
};
use crate::bench::{load::progress_bar, plan::LoadPlan};

/// The keys in a page of the first list.
const PAGE_KEYS: i64 = 10_000;
/// The pods in a transaction of the preload: less than the 1.5 MiB that etcd accepts.
const BATCH: u64 = 40;
/// The number of concurrent transactions.
const WRITERS: u64 = 8;
/// For how long a transaction is repeated, and the pause in between. A node that is short of memory
/// refuses writes for a while. Applying one twice is harmless.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The objects of one kind, by their number.
pub(super) struct Table(Mutex<Vec<Stored>>);

impl Table {
    fn new(len: u64) -> Self {
        Self(Mutex::new((0..len).map(|_number| Stored::default()).collect()))
    }

    pub(super) fn get(&self, number: u64) -> Stored {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        self.0.lock().get(index).copied().unwrap_or_default()
    }

    /// Ignores an object that is beyond the numbers of this run.
    pub(super) fn set(&self, number: u64, stored: Stored) {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        if let Some(known) = self.0.lock().get_mut(index) {
            *known = stored;
        }
    }

    /// Reads the objects with `prefix`, and returns the revision of the store.
    async fn read(&self, plan: &LoadPlan, link: &mut Link, prefix: &str) -> anyhow::Result<i64> {
        let mut list = list(prefix, PAGE_KEYS, true);
        loop {
            let page = link.page(plan, &mut list).await;
            let page = page.with_context(|| format!("list {prefix}"))?;
            for pair in &page.kvs {
                if let Some(number) = number_of(&pair.key) {
                    self.set(number, Stored::of(pair));
                }
            }
            if !page.more || page.kvs.is_empty() {
                return Ok(list.revision);
            }
        }
    }
}

/// What is known of the store.
pub(super) struct Inventory {
    pub(super) pods: Table,
    pub(super) leases: Table,
    /// The highest revision in any response.
    pub(super) revision: AtomicI64,
}

impl Inventory {
    /// Lists the keys of the pods of `plan`, and of the leases of `kubelets` nodes.
    pub(super) async fn read(plan: &LoadPlan, kubelets: u64) -> anyhow::Result<Self> {
        let (pods, leases) = (Table::new(plan.keys), Table::new(kubelets));
        let mut link = Link::open(plan, 0).await;
        // By namespace, since each page counts all keys up to the end of its range.
        for namespace in 0..plan.keys.div_ceil(NAMESPACE_PODS) {
            pods.read(plan, &mut link, &namespace_prefix(namespace)).await?;
        }
        let revision = leases.read(plan, &mut link, &leases_prefix()).await?.into();
        Ok(Self { pods, leases, revision })
    }

    /// Writes the pods that do not exist.
    pub(super) async fn preload(&self, plan: &LoadPlan, objects: Objects) -> anyhow::Result<()> {
        let bar = &progress_bar(plan.keys, "loading [{bar:50}] {pos} of {len} pods");
        let writers = (0..WRITERS).zip(0..).map(|(writer, endpoint)| async move {
            let mut link = Link::open(plan, endpoint).await;
            let mut first = writer * BATCH;
            while first < plan.keys {
                let end = plan.keys.min(first + BATCH);
                self.write_missing(plan, &mut link, objects, first..end).await?;
                bar.inc(end - first);
                first += WRITERS * BATCH;
            }
            anyhow::Ok(())
        });
        try_join_all(writers).await?;
        bar.finish_and_clear();
        Ok(())
    }

    async fn write_missing(
        &self,
        plan: &LoadPlan,
        link: &mut Link,
        objects: Objects,
        numbers: Range<u64>,
    ) -> anyhow::Result<()> {
        let missing: Vec<_> = numbers.filter(|pod| self.pods.get(*pod).version == 0).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let began = Instant::now();
        let mod_revision = loop {
            let pods = missing.iter().map(|pod| (pod_key(*pod), objects.pod(*pod, 1))).collect();
            match link.put_all(plan, pods).await {
                Ok(revision) => break revision,
                Err(why) if began.elapsed() >= RETRY_FOR => bail!(why),
                Err(_why) => sleep(RETRY_PAUSE).await,
            }
        };
        for pod in missing {
            self.pods.set(pod, Stored { mod_revision, version: 1 });
        }
        self.revision.fetch_max(mod_revision, Ordering::Relaxed);
        Ok(())
    }
}
