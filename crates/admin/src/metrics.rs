//! The metrics of a node, which are read at each scrape.
//!
//! A field of the report that has a metric names it where `mainstay_api` declares it. The modules here
//! put those parts on the page, and add what only metrics have: counters, histograms and derived values.
//! Metrics with the same meaning as in etcd have etcd's names, so that existing dashboards work; all
//! others start with `mainstay_`.

mod cluster;
mod page;
mod process;
mod recovery;
mod reliability;
mod requests;
mod store;

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{self, DescriptorEncoder},
    registry::Registry,
};

use self::page::Page;
use crate::node::Node;

/// The space that is reserved for a page of metrics.
const PAGE_BYTES: usize = 16 * 1024;

/// The text format of a page of metrics.
#[derive(Debug, Clone, Copy)]
pub enum MetricsFormat {
    /// That of Prometheus.
    Prometheus,
    /// OpenMetrics.
    OpenMetrics,
}

impl MetricsFormat {
    /// All metrics of `node`.
    ///
    /// # Errors
    /// Only after a bug.
    pub fn page(self, node: &Arc<Node>) -> Result<String, fmt::Error> {
        let (mut text, mut registry) = (String::with_capacity(PAGE_BYTES), Registry::default());
        registry.register_collector(Box::new(Scrape(Arc::clone(node))));
        match self {
            Self::Prometheus => encoding::prometheus_text::encode(&mut text, &registry)?,
            Self::OpenMetrics => encoding::text::encode(&mut text, &registry)?,
        }
        Ok(text)
    }
}

struct Scrape(Arc<Node>);

impl fmt::Debug for Scrape {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Scrape")
    }
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (node, mut page) = (&*self.0, Page::new(encoder));
        cluster::write(node, &mut page);
        store::write(node, &mut page);
        recovery::write(node, &mut page);
        requests::write(node, &mut page);
        reliability::write(node, &mut page);
        process::write(node, &mut page);
        page.finish()
    }
}
