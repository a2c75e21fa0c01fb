//! The keys with which a watch begins, read page by page at one revision as the client takes them.

use std::time::Duration;

use mainstay_api::{EventForm, InitialState};
use mainstay_kv::{Event, EventKind, KeyRange, RangeOutcome, RangeQuery};
use mainstay_service::{Consistency, PageBounds, RequestContext, Service, ServiceError};
use mainstay_world::Instant;

const PAGE_KEYS: u64 = 1_000;
const PAGE_BOUNDS: PageBounds = PageBounds { bytes_max: 256 * 1024, counted: false };
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of the state that is not sent yet.
pub(super) struct InitialPages {
    context: RequestContext,
    /// For the keys after the last page that was read.
    query: RangeQuery,
    first: Option<RangeOutcome>,
}

impl InitialPages {
    /// Reads the first page, which sets the revision.
    pub(super) async fn read(
        service: &Service,
        context: &RequestContext,
        consistency: Consistency,
        range: KeyRange,
    ) -> Result<Self, ServiceError> {
        let query = RangeQuery { limit: PAGE_KEYS, ..RangeQuery::new(range) };
        let read = service.page(context, consistency, &query, PAGE_BOUNDS).await?;
        let query = RangeQuery { revision: read.revision, ..query };
        Ok(Self { context: context.clone(), query, first: Some(read.value) })
    }

    pub(super) const fn revision(&self) -> u64 {
        self.query.revision
    }

    pub(super) async fn next(&mut self, service: &Service) -> Result<InitialState, ServiceError> {
        let is_first = self.first.is_some();
        let page = match self.first.take() {
            Some(page) => page,
            None => {
                self.context.deadline = Instant::now() + PAGE_TIMEOUT;
                service
                    .page(&self.context, Consistency::Stale, &self.query, PAGE_BOUNDS)
                    .await?
                    .value
            }
        };
        if let Some(last) = page.pairs.last() {
            self.query.range.start_after(&last.key);
        }
        let put =
            |pair| EventForm::new(&Event { kind: EventKind::Put, pair, previous: None }, false);
        let mut state = InitialState::default();
        (state.revision, state.first, state.more) = (self.revision(), is_first, page.more);
        state.events = page.pairs.into_iter().map(put).collect();
        Ok(state)
    }
}
