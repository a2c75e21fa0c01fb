//! The parts of restoring keys that the route and the job share: which keys are meant, reading them
//! page by page, and comparing two states of them.

mod comparison;
mod selection;

use std::collections::VecDeque;

use mainstay_kv::{KeyRange, KeyValue, RangeQuery};
use mainstay_service::{Consistency, PageBounds, RequestContext, Service, ServiceError};

pub(crate) use self::{comparison::Comparison, selection::KeySelection};

const PAGE_KEYS: u64 = 1_000;
const PAGE_BOUNDS: PageBounds = PageBounds { bytes_max: 1024 * 1024, counted: false };

/// The pairs below some prefixes in this cluster, in the order of their keys.
pub(crate) struct StorePages {
    /// The ranges that are not read yet.
    ranges: VecDeque<KeyRange>,
    revision: u64,
}

impl StorePages {
    /// Reads the state at `revision`; with 0, each page is of the present.
    pub(crate) fn new(keys: &KeySelection, revision: u64) -> Self {
        Self { ranges: keys.prefixes().iter().cloned().map(KeyRange::prefix).collect(), revision }
    }

    /// The next page, which may be empty; `None` after the last. After an error it can be called again.
    pub(crate) async fn next(
        &mut self,
        service: &Service,
        context: &RequestContext,
    ) -> Result<Option<Vec<KeyValue>>, ServiceError> {
        let Some(range) = self.ranges.front_mut() else { return Ok(None) };
        let query = RangeQuery {
            revision: self.revision,
            limit: PAGE_KEYS,
            ..RangeQuery::new(range.clone())
        };
        let page =
            service.page(context, Consistency::Linearizable, &query, PAGE_BOUNDS).await?.value;
        match page.pairs.last().filter(|_last| page.more) {
            Some(last) => range.start_after(&last.key),
            None => drop(self.ranges.pop_front()),
        }
        Ok(Some(page.pairs))
    }
}
