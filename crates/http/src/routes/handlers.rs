//! Makes handlers of the functions of `mainstay_admin` that take no input, a query or a body.

use futures_util::{FutureExt as _, future::BoxFuture};
use mainstay_admin::{Call, Problem};
use serde::Deserialize;

use crate::request::{Admin, Json, JsonResult, NoQuery, Query, query::BoundedNumber};

type Responding<T> = BoxFuture<'static, JsonResult<T>>;

/// The future of such a function.
pub(super) trait Running<T>: Future<Output = Result<T, Problem>> + Send + 'static {}

impl<T, F: Future<Output = Result<T, Problem>> + Send + 'static> Running<T> for F {}

/// The query of a route that lists the newest entries of a history.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct NewestEntriesQuery {
    /// How many of the newest entries to list.
    limit: BoundedNumber<0, 1_000, 20>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct DrillsQuery {
    /// How many of the newest drills to list.
    limit: BoundedNumber<1, 1_000, 20>,
}

/// The handler of a function without input.
pub(super) fn plain<T, F: Running<T>>(
    run: fn(Call) -> F,
) -> impl Fn(Admin, NoQuery) -> Responding<T> + Copy {
    move |Admin(call), _query| respond(run(call))
}

/// The handler of a function that reports a given number of its newest entries.
pub(super) fn newest<T, F: Running<T>>(
    run: fn(Call, usize) -> F,
) -> impl Fn(Admin, Query<NewestEntriesQuery>) -> Responding<T> + Copy {
    move |Admin(call), Query(query)| respond(run(call, query.limit.0 as usize))
}

/// The same for restore drills, of which at least one is asked for.
pub(super) fn newest_drills<T, F: Running<T>>(
    run: fn(Call, usize) -> F,
) -> impl Fn(Admin, Query<DrillsQuery>) -> Responding<T> + Copy {
    move |Admin(call), Query(query)| respond(run(call, query.limit.0 as usize))
}

/// The handler of a function whose input is the body.
pub(super) fn with_body<I, T, F: Running<T>>(
    run: fn(Call, I) -> F,
) -> impl Fn(Admin, NoQuery, Json<I>) -> Responding<T> + Copy {
    move |Admin(call), _query, Json(body)| respond(run(call, body))
}

fn respond<T>(running: impl Running<T>) -> Responding<T> {
    running.map(|result| Ok(Json(result?))).boxed()
}
