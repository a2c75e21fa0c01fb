//! Refuses a request whose `+` was evidently meant as a blank.
//!
//! In a query, `+` stands for itself, but the usual encoders write a blank so. Such a request would
//! succeed with no keys. This module never serves the other reading in its place.

use mainstay_admin::Problem;
use mainstay_kv::{KeyRange, RangeQuery};
use mainstay_service::{Access, Consistency, PageBounds, RequestContext, Service};
use mainstay_world::BoxFuture;

const ONE_KEY: PageBounds = PageBounds { bytes_max: 1, counted: false };

/// The keys that a parameter with an unencoded `+` names, in both readings.
pub(crate) struct RawPlus {
    pub(super) name: &'static str,
    pub(super) with_pluses: KeyRange,
    pub(super) with_blanks: KeyRange,
}

impl RawPlus {
    /// Fails if, at `revision`, only the reading with blanks has keys, and the caller may read them.
    ///
    /// The future is boxed, so that it does not enlarge that of every other request.
    pub(crate) fn check<'a>(
        &'a self,
        service: &'a Service,
        context: &'a RequestContext,
        consistency: Consistency,
        revision: u64,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        let has_key = move |range: &KeyRange, consistency| {
            let query = RangeQuery::new(range.clone());
            let query = RangeQuery { revision, limit: 1, keys_only: true, ..query };
            async move {
                let read = service.page(context, consistency, &query, ONE_KEY).await;
                read.map(|read| !read.value.pairs.is_empty())
            }
        };
        Box::pin(async move {
            let caller =
                service.authorize(context, "range", Access::Read(&self.with_pluses)).await?;
            if caller.may(Access::Read(&self.with_blanks))
                && has_key(&self.with_blanks, Consistency::Stale).await?
                && !has_key(&self.with_pluses, consistency).await?
            {
                let why = "has a +, which stands for itself here and matches no key, while keys with \
                           a blank in its place exist; write %20 for a blank, or %2B for a plus";
                return Err(Problem::bad_parameter(self.name, why));
            }
            Ok(())
        })
    }
}
