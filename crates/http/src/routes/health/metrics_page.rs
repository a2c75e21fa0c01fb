//! `GET /metrics`: the metrics in Prometheus' text format, or as OpenMetrics for clients that
//! prefer it. The query is ignored, as in etcd.

use axum::{
    extract::State,
    response::{IntoResponse, Response},
};
use http::{
    HeaderMap, StatusCode,
    header::{ACCEPT, CONTENT_TYPE, VARY},
};
use mainstay_admin::{MetricsFormat, Problem};
use mainstay_api::ErrorCode;
use mainstay_service::Access;

use crate::{request::Context, response::problem::ErrorResponse, state::SharedState};

/// The content types of the two formats.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The metrics with their content type.
pub(crate) struct MetricsPage(&'static str, String);

impl IntoResponse for MetricsPage {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, self.0), (VARY, "accept")], self.1).into_response()
    }
}

/// `GET /metrics`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    headers: HeaderMap,
) -> Result<MetricsPage, ErrorResponse> {
    if !state.are_metrics_public {
        state.service.authorize(&context, "metrics", Access::Status).await?;
    }
    let (content_type, format) = if prefers_open_metrics(&headers) {
        (OPEN_METRICS, MetricsFormat::OpenMetrics)
    } else {
        (PROMETHEUS_TEXT, MetricsFormat::Prometheus)
    };
    let text = format.page(&state.node).map_err(|_format_error| {
        let detail = "the metrics could not be written down";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Internal, "A bug", detail)
    })?;
    Ok(MetricsPage(content_type, text))
}

/// Whether `Accept` names OpenMetrics with at least the weight of plain text.
fn prefers_open_metrics(headers: &HeaderMap) -> bool {
    let weight = |media_type: &str| {
        let lists = headers.get_all(ACCEPT).iter().filter_map(|list| list.to_str().ok());
        let weights = lists.flat_map(|list| list.split(',')).filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|named| named.eq_ignore_ascii_case(media_type))?;
            parts.find_map(|part| part.strip_prefix("q=")).map_or(Some(1.0), |q| q.parse().ok())
        });
        weights.fold(0.0, f32::max)
    };
    let open_metrics = weight("application/openmetrics-text");
    open_metrics > 0.0 && open_metrics >= weight("text/plain")
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn open_metrics_is_sent_only_to_clients_that_prefer_it() {
        for (accept, wanted) in [
            ("*/*", false),
            ("text/html,application/xml;q=0.9,*/*;q=0.8", false),
            ("application/openmetrics-text", true),
            ("application/openmetrics-text;version=1.0.0;q=0.5, text/plain;q=0.3,*/*;q=0.2", true),
            ("application/openmetrics-text; q=0.3, text/plain; version=0.0.4", false),
            ("application/openmetrics-text;q=0", false),
            ("application/openmetrics-text;q=NaN", false),
            (";,;q=", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(prefers_open_metrics(&headers), wanted, "{accept}");
        }
        assert!(!prefers_open_metrics(&HeaderMap::new()));
    }
}
