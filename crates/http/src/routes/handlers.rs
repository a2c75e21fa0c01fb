//! Makes handlers of the functions of `mainstay_admin` that take no input, a query or a body.

use futures_util::{FutureExt as _, future::BoxFuture};
use mainstay_admin::{Call, Problem};

use crate::request::{Admin, Json, JsonResult, NoQuery, Query};

type Responding<T> = BoxFuture<'static, JsonResult<T>>;

/// The future of such a function.
pub(super) trait Running<T>: Future<Output = Result<T, Problem>> + Send + 'static {}

impl<T, F: Future<Output = Result<T, Problem>> + Send + 'static> Running<T> for F {}

/// The handler of a function without input.
pub(super) fn plain<T, F: Running<T>>(
    run: fn(Call) -> F,
) -> impl Fn(Admin, NoQuery) -> Responding<T> + Copy {
    move |Admin(call), _query| respond(run(call))
}

/// The handler of a function whose input follows from the query `Q`.
pub(super) fn with_query<Q: Into<I>, I, T, F: Running<T>>(
    run: fn(Call, I) -> F,
) -> impl Fn(Admin, Query<Q>) -> Responding<T> + Copy {
    move |Admin(call), Query(query)| respond(run(call, query.into()))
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
