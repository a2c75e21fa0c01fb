//! The responses to recent administrative commands that had an idempotency key or a session number.
//!
//! Such a command is not a write to the store, so the store cannot recognise its retry. The node that
//! ran it does: a retry waits for the first copy, and gets its response. A command that failed is
//! forgotten, so that its retry runs again. Nothing here survives a restart.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt as _;
use mainstay_admin::Problem;
use mainstay_kv::Origin;
use mainstay_service::{Priority, RequestId};
use mainstay_world::Instant;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{request::RequestInfo, response::Repeated, state::SharedState};

/// The most commands that are remembered; the oldest is forgotten first.
const COMMANDS_MAX: usize = 1_000;

/// The response to a command, once it has finished.
type Finished = Option<http::Response<Bytes>>;

/// The commands that this node is running or has run.
pub(crate) struct RecentCommands {
    state: SharedState,
    commands: Mutex<VecDeque<RecentCommand>>,
}

struct RecentCommand {
    id: RequestId,
    began: Instant,
    response: watch::Receiver<Finished>,
}

/// Passes a request to its handler, unless it is the retry of a command that this node has run.
///
/// # Errors
/// The request is malformed, or the command was interrupted.
///
/// # Panics
/// If the request has not come through the dispatcher.
pub async fn run_once(request: Request, next: Next) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let context = RequestInfo::of(&head.extensions).context(Priority::Urgent, &head)?;
    if context.origin == Origin::Unnumbered {
        return Ok(next.run(Request::from_parts(head, body)).await);
    }
    let recent: Arc<RecentCommands> =
        head.extensions.get().cloned().expect("the dispatcher adds it to every request");
    let body = recent.state.read_small_body(body).await?;
    let content = (head.uri.path(), head.uri.query().unwrap_or_default(), &body[..]);
    let id = recent.state.service.command_id(&context, &content).await;
    let running = next.run(Request::from_parts(head, Body::from(body)));
    let Some(id) = id else { return Ok(running.await) };

    let (mut finished, first) = recent.find_or_add(id);
    let is_retry = first.is_none();
    if let Some(finish) = first {
        // A task, so that the retry gets the response even if the first client has hung up.
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(async move {
            let (head, body) = running.await.into_parts();
            // The responses to commands are in memory.
            let body = body.collect().await.unwrap_or_default().to_bytes();
            finish.send_replace(Some(http::Response::from_parts(head, body)));
        });
    }
    let response = finished.wait_for(Option::is_some).await.ok().and_then(|done| done.clone());
    let response =
        response.ok_or_else(|| Problem::outcome_unknown("the command was interrupted"))?;
    Ok((Repeated(is_retry), response.map(Body::from)).into_response())
}

impl RecentCommands {
    pub(crate) const fn new(state: SharedState) -> Self {
        Self { state, commands: Mutex::new(VecDeque::new()) }
    }

    /// The response to the command `id`. If the command is new, the caller also gets the sender.
    fn find_or_add(
        &self,
        id: RequestId,
    ) -> (watch::Receiver<Finished>, Option<watch::Sender<Finished>>) {
        let ttl = Duration::from_millis(self.state.service.settings().idempotency_ttl_ms);
        let mut commands = self.commands.lock();
        commands.retain(|command| command.began.elapsed() < ttl && !command.has_failed());
        if let Some(known) = commands.iter().find(|command| command.id == id) {
            return (known.response.clone(), None);
        }
        if commands.len() == COMMANDS_MAX {
            commands.pop_front();
        }
        let (finish, response) = watch::channel(None);
        commands.push_back(RecentCommand { id, began: Instant::now(), response: response.clone() });
        (response, Some(finish))
    }
}

impl RecentCommand {
    fn has_failed(&self) -> bool {
        let has_ended = self.response.has_changed().is_err();
        // A job that has failed or was cancelled did start, and must not start again.
        let has_run =
            |status: StatusCode| status.is_success() || status == StatusCode::FAILED_DEPENDENCY;
        self.response.borrow().as_ref().map_or(has_ended, |done| !has_run(done.status()))
    }
}
