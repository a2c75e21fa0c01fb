//! The web console, at `/` and `/console/` of every node.
//!
//! ```text
//! request --> frame --> pages --> frame --> response
//!             login     content   layout, errors as pages
//! ```
//!
//! Every page is rendered here, so it works without scripts; a script only fetches the same page
//! again and applies the difference. The headline and the model of the deployment are those of
//! `mainstay doctor`, which the node collects. `samples` and `journal` record what the charts and
//! the time line show.
//!
//! Only the commands of the page for administration write. The templates escape text from the
//! cluster, the content security policy allows only the files in `assets`, and all links are
//! relative, so that a proxy can serve the console below any path.

mod chart;
mod format;
mod frame;
mod journal;
mod layout;
mod login;
mod pages;
mod samples;
mod widgets;

use std::sync::Arc;

use axum::{
    Router,
    middleware::from_fn,
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use http::Uri;
use mainstay_admin::{Node, Problem};
use mainstay_consensus::{Cluster, Log};
use mainstay_http::{
    BoxedHandler, ErrorResponse, Pages, Path, SharedState, allowing, unknown_route,
};
use mainstay_service::{Authorized, RequestContext};

use self::{
    journal::Journal,
    pages::{
        admin, backups, events, keys, leases, members, overview, recovery, runbook, usage, users,
    },
    samples::ChartSamples,
};

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The files of the console: name, type and content.
static FILES: [(&str, &str, &str); 5] = [
    ("console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("console.js", SCRIPT, include_str!("assets/console.js")),
    ("overview.js", SCRIPT, include_str!("assets/overview.js")),
    ("keys.js", SCRIPT, include_str!("assets/keys.js")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

/// The state of the console of one node.
pub struct Console {
    node: Arc<Node>,
    samples: ChartSamples,
    journal: Journal,
    /// Whether commands are carried out, or only their dry runs.
    administers: bool,
    /// What the pages call the cluster; empty for its id.
    cluster_name: String,
    /// Describes the faults that are injected; only a development cluster has any.
    faults: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

impl Console {
    /// The console of a node. Unless it `administers`, it offers only dry runs.
    pub fn new(
        node: Arc<Node>,
        administers: bool,
        cluster_name: String,
        faults: impl Fn() -> Vec<String> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let history = &node.reliability.history;
        Arc::new(Self {
            samples: ChartSamples::new(Arc::clone(history)),
            journal: Journal::new(Arc::clone(history)),
            node,
            administers,
            cluster_name,
            faults: Box::new(faults),
        })
    }

    /// Takes a reading for the charts and the time line; called once a second.
    pub fn sample(&self, log: &Log, cluster: &Cluster) {
        self.samples.poll(log, cluster, &self.node.requests);
        self.journal.poll(cluster, &self.node);
    }

    /// The pages, for the dispatcher of the client port.
    #[must_use]
    pub fn pages(self: &Arc<Self>) -> Pages {
        Pages {
            router: routes().layer(axum::Extension(Arc::clone(self))),
            refuse: |request, problem| Box::pin(frame::refuse(request, problem)),
        }
    }

    /// Admits every user.
    async fn authorize<'a>(
        &'a self,
        context: &'a RequestContext,
    ) -> Result<Authorized<'a>, Problem> {
        self.node.authorize_viewer(context).await
    }
}

/// The routes of the console; they expect the [`Console`] as an extension.
fn routes() -> Router<SharedState> {
    let read = |handler| allowing(get(handler), "GET, HEAD, OPTIONS");
    let form = |show, submit| allowing(get(show).post(submit), "GET, HEAD, POST, OPTIONS");
    Router::new()
        .route("/", read(BoxedHandler::new(overview::page)))
        .route("/console", read(BoxedHandler::new(async || Redirect::to("console/overview"))))
        .route("/console/overview", read(BoxedHandler::new(overview::page)))
        .route("/console/state", read(BoxedHandler::new(overview::fragment)))
        .route("/console/members", read(BoxedHandler::new(members::page)))
        .route("/console/keys", read(BoxedHandler::new(keys::page)))
        .route("/console/value", read(BoxedHandler::new(keys::download)))
        .route("/console/leases", read(BoxedHandler::new(leases::page)))
        .route("/console/usage", read(BoxedHandler::new(usage::page)))
        .route("/console/recovery", read(BoxedHandler::new(recovery::page)))
        .route("/console/backups", read(BoxedHandler::new(backups::page)))
        .route("/console/events", read(BoxedHandler::new(events::page)))
        .route("/console/users", read(BoxedHandler::new(users::page)))
        .route(
            "/console/admin",
            form(BoxedHandler::new(admin::page), BoxedHandler::new(admin::page))
                .layer(from_fn(admin::submit_once)),
        )
        .route(
            "/console/login",
            form(BoxedHandler::new(login::page), BoxedHandler::new(login::log_in)),
        )
        .route(
            "/console/logout",
            allowing(post(BoxedHandler::new(login::log_out)), "POST, OPTIONS"),
        )
        .route("/console/{file}", read(BoxedHandler::new(file)))
        .layer(from_fn(frame::around_page))
}

/// `GET /console/{file}`: the files, and the pages of the runbook.
async fn file(Path(name): Path<String>, uri: Uri) -> Result<Response, ErrorResponse> {
    if let Some((_name, content_type, content)) = FILES.iter().find(|(file, ..)| *file == name) {
        return Ok(frame::respond(content_type, *content));
    }
    Ok(runbook::page(&name).ok_or_else(|| unknown_route(uri.path()))?.into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_need_no_exception_from_the_policy_and_are_small() {
        let mut bytes = 0;
        for (name, _type, content) in FILES {
            bytes += content.len();
            for inline in ["style=", "onclick", "javascript:", "innerHTML", "eval("] {
                assert!(!content.contains(inline), "{name} has {inline}");
            }
        }
        assert!(bytes < 40 * 1024, "{bytes} bytes");
    }
}
