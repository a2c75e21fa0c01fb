//! `GET /v1`: the list of all routes, for people who explore the API with curl.

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use serde::Serialize;

use crate::{request::NoQuery, response::json_writer, route_table};

/// All routes of the native API.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct RouteList {
    /// The routes, by path. `/openapi.json` has their parameters and fields.
    routes: Vec<ListedRoute>,
}

/// One method of one path.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct ListedRoute {
    method: &'static str,
    /// With its parameters in braces.
    path: &'static str,
    summary: &'static str,
}

pub(super) async fn get(_: NoQuery) -> RouteList {
    let routes = route_table::all().iter().map(|route| ListedRoute {
        method: &route.method,
        path: &route.path,
        summary: &route.summary,
    });
    RouteList { routes: routes.collect() }
}

/// One route a line, so that it can be read and searched without a tool for JSON.
impl IntoResponse for RouteList {
    fn into_response(self) -> Response {
        let lines: Vec<_> = self.routes.iter().map(json_writer::compact).collect();
        let document = [b"{\"routes\":[\n", &lines.join(&b",\n"[..])[..], b"\n]}\n"].concat();
        ([(CONTENT_TYPE, "application/json")], document).into_response()
    }
}
