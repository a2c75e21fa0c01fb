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
use mainstay_api::ErrorCode;
use mainstay_service::Access;

use crate::{extract::Context, problem::Problem, state::SharedState};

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
) -> Result<MetricsPage, Problem> {
    if !state.are_metrics_public {
        state.service.authorize(&context, "metrics", Access::Status).await?;
    }
    let text = state.metrics.render().map_err(|_format_error| {
        let detail = "the metrics could not be written down";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Internal, "A bug", detail)
    })?;
    Ok(if prefers_open_metrics(&headers) {
        MetricsPage(OPEN_METRICS, text)
    } else {
        MetricsPage(PROMETHEUS_TEXT, prometheus_text(&text))
    })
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

/// Converts OpenMetrics to Prometheus' text format. The samples are the same; the description of a
/// counter has the name of its samples, and there is no end marker.
fn prometheus_text(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len() + 1024);
    let mut lines = open_metrics.lines().filter(|line| *line != "# EOF").peekable();
    while let Some(line) = lines.next() {
        // The description of a metric precedes its type.
        let declaration = if line.starts_with("# HELP ") { lines.peek() } else { Some(&line) };
        let counter =
            declaration.and_then(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
        match counter {
            Some(name) => text.push_str(&line.replacen(name, &format!("{name}_total"), 1)),
            None => text.push_str(line),
        }
        text.push('\n');
    }
    text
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

    #[test]
    fn plain_text_describes_a_counter_by_the_name_of_its_samples() {
        let gauge = "# HELP keys Keys.\n# TYPE keys gauge\nkeys 2\n";
        let counter = |name: &str| {
            format!("# HELP {name} All puts.\n# TYPE {name} counter\nputs_total 3\n{gauge}")
        };
        assert_eq!(prometheus_text(&(counter("puts") + "# EOF\n")), counter("puts_total"));
    }
}
