//! `GET /metrics`: the metrics in Prometheus' text format.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use mainstay_http::{Answered, Asked, Problem, Query, answer, context};
use mainstay_service::Access;

use crate::{config::MetricsAccess, running_node::RunningNode};

/// The content type of that format.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// `GET /metrics`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    if node.metrics_access == MetricsAccess::Users {
        node.door.require(&context, "metrics", Access::Status).await?;
    }
    Query::parse(request.uri().query(), &[])?;
    let text = node.metrics.render().map_err(|_format_error| {
        let detail = "the metrics could not be written down";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "A bug", detail)
    })?;
    Ok(answer::bytes(node.front.stamp.now(), OPEN_METRICS, Bytes::from(text)))
}
