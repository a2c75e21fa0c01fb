//! The web console: the state of the cluster as a page at `/` of every node.
//!
//! The page is rendered here, so a browser without scripts shows it, too; a small script replaces
//! its content every second. It asks every member, as `mainstay doctor` does, at most twice a
//! second however many browsers are open. The page for keys is a script that uses the native API,
//! with the rights of its user.
//!
//! Only the commands of [`admin`] write. The templates escape text from the cluster, and the content
//! security policy allows only the scripts and styles of this module.

mod admin;
mod archive;
mod chart;
mod command;
mod keys;
mod layout;
mod overview;
mod reliability;
mod runbook;
mod samples;
mod site;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    response::{IntoResponse, Response},
    routing::get,
};
use bytes::Bytes;
use http::{
    HeaderValue, Uri,
    header::{
        CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_FRAME_OPTIONS,
    },
};
use mainstay_client::{
    Client, ClientOptions, Credentials,
    doctor::{ClusterProbe, probe_cluster},
};
use mainstay_consensus::Consensus;
use mainstay_monitoring::{archive_status, site_status};
use mainstay_service::{Access, RequestContext};
use mainstay_world::{Instant, Net};
use maud::Markup;
use tokio::sync::Mutex;

use self::samples::ChartSamples;
use crate::{
    api_router::allowing,
    extract::{Context, Path},
    problem::Problem,
    state::{AppState, SharedState},
};

/// The timeout for the response of one member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the responses of the members are shown before they are asked again.
const FRESH: Duration = Duration::from_millis(500);

/// Nothing but the files of the console, no inline scripts or styles, and no other site as a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

const HTML: &str = "text/html; charset=utf-8";

/// The files of the console: name, type and content.
static FILES: [(&str, &str, &str); 4] = [
    ("console.css", "text/css; charset=utf-8", include_str!("console/console.css")),
    ("overview.js", "text/javascript; charset=utf-8", include_str!("console/overview.js")),
    ("keys.js", "text/javascript; charset=utf-8", include_str!("console/keys.js")),
    ("icon.svg", "image/svg+xml", include_str!("console/icon.svg")),
];

/// The state of the console of one node.
pub struct Console {
    node: Arc<AppState>,
    /// For questions to all members, beginning with this node.
    client: Client,
    examined: Mutex<Option<(Instant, Arc<ClusterProbe>)>>,
    samples: ChartSamples,
    /// Whether commands are carried out, or only their dry runs.
    administers: bool,
}

impl Console {
    /// The console of a node that clients reach at `urls`. Unless it `administers`, it offers only
    /// dry runs.
    pub fn new(
        node: Arc<AppState>,
        net: Arc<dyn Net>,
        urls: &[String],
        administers: bool,
    ) -> Arc<Self> {
        let url = urls.first().map_or("", String::as_str);
        // Falls back to the default port on this machine if the URL is missing or invalid.
        let own = url.parse().or_else(|_invalid| "127.0.0.1".parse()).expect("is an address");
        let options = ClientOptions {
            timeout: MEMBER_TIMEOUT,
            attempt_timeout: MEMBER_TIMEOUT,
            unreachable_patience: Duration::ZERO,
            ..ClientOptions::new(vec![own])
        };
        Arc::new(Self {
            samples: ChartSamples::new(Arc::clone(&node.reliability.history)),
            node,
            client: Client::new(net, options),
            examined: Mutex::new(None),
            administers,
        })
    }

    /// Takes a sample for the charts.
    pub fn sample(&self, consensus: &Consensus) {
        self.samples.poll(consensus, &self.node.metrics);
    }

    /// The responses of all members, at most [`FRESH`] old. They are asked as the same user.
    pub(crate) async fn examined(
        &self,
        context: &RequestContext,
    ) -> Result<Arc<ClusterProbe>, Problem> {
        let authorized = self.node.service.authorize(context, "console", Access::Status).await?;
        let token = authorized.delegation_token();
        let bearer =
            |token: Bytes| HeaderValue::from_bytes(&[b"Bearer ", &token[..]].concat()).ok();
        let credentials = token.and_then(bearer).map(Credentials::of_header);
        let members = authorized.consensus().status().members;
        // Browsers that ask at the same time wait for the same responses.
        let mut examined = self.examined.lock().await;
        if let Some((at, examined)) = &*examined
            && at.elapsed() < FRESH
        {
            return Ok(Arc::clone(examined));
        }
        let urls = members.values().filter_map(|member| member.record.client_urls.first());
        let members = urls.filter_map(|url| self.client.endpoint_of(url));
        let mut endpoints = self.client.options().endpoints.clone();
        endpoints.extend(members);
        endpoints.sort_by_key(ToString::to_string);
        endpoints.dedup();
        let client = self.client.with_credentials(credentials);
        let new = Arc::new(probe_cluster(&client, endpoints).await);
        *examined = Some((Instant::now(), Arc::clone(&new)));
        Ok(new)
    }
}

/// The routes of the console; they expect the [`Console`] as an extension.
pub(crate) fn routes() -> Router<SharedState> {
    let read = |handler| allowing(handler, "GET, HEAD, OPTIONS");
    let admin = allowing(get(admin::page).post(admin::page), "GET, HEAD, POST, OPTIONS");
    Router::new()
        .route("/", read(get(page)))
        .route("/console/state", read(get(state)))
        .route("/console/admin", admin)
        .route("/console/{file}", read(get(file)))
}

/// `GET /`.
async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
) -> Result<Response, Problem> {
    let state = state_of(&console, &context).await?;
    Ok(respond(HTML, overview::page(state).into_string()))
}

/// `GET /console/state`: the content of that page alone.
async fn state(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
) -> Result<Response, Problem> {
    Ok(respond(HTML, state_of(&console, &context).await?.into_string()))
}

/// `GET /console/{file}`: the other pages, and the files.
async fn file(Path(name): Path<String>, uri: Uri) -> Result<Response, Problem> {
    if name == "keys" {
        return Ok(respond(HTML, keys::page().into_string()));
    }
    if let Some((_name, content_type, content)) = FILES.iter().find(|(file, ..)| *file == name) {
        return Ok(respond(content_type, *content));
    }
    let page = runbook::page(&name).ok_or_else(|| Problem::unknown_route(uri.path()))?;
    Ok(respond(HTML, page.into_string()))
}

/// The state of the cluster, for every user.
async fn state_of(console: &Console, context: &RequestContext) -> Result<Markup, Problem> {
    let node = &console.node;
    let authorized = node.service.authorize(context, "console", Access::Status).await?;
    let examined = console.examined(context).await?;
    let status = authorized.consensus().status();
    let backup = archive_status::report(node.archiver(), authorized.consensus());
    let drills = node.reliability.drills.newest(1);
    let samples = console.samples.all();
    let report = node.reliability.report();
    let site = node.sites.as_ref().map(site_status::of);
    Ok(overview::state(
        &examined,
        status.node_id,
        &backup,
        site.as_ref(),
        drills.first(),
        &report,
        &samples,
    ))
}

fn respond(content_type: &'static str, content: impl IntoResponse) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_FRAME_OPTIONS, "DENY"),
        // With `no-referrer`, browsers would send forms with the origin `null`, which is refused.
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    (headers, content).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_need_no_exception_from_the_policy_and_are_small() {
        let mut bytes = keys::page().into_string().len();
        for (name, _type, content) in FILES {
            bytes += content.len();
            for inline in ["style=", "onclick", "javascript:", "innerHTML", "eval("] {
                assert!(!content.contains(inline), "{name} has {inline}");
            }
        }
        assert!(bytes < 60 * 1024, "{bytes} bytes");
    }
}
