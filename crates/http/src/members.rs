//! Passes a request on to members of this cluster, as the user who sent it.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use mainstay_api::{ErrorCode, MemberResults};
use mainstay_client::Client;
use mainstay_service::{Authorized, RequestContext};
use mainstay_world::{Instant, with_causes};
use serde::de::DeserializeOwned;

use crate::{problem::Problem, state::AppState};

/// A member that requests can be passed on to.
pub(crate) struct Member {
    pub(crate) id: u64,
    /// With its id, if another member has the same name.
    pub(crate) name: String,
    /// `None` if it has no URL that this node can use.
    client: Option<Client>,
}

/// A request to a member.
#[derive(Clone, Copy)]
pub(crate) struct MemberCall<'a> {
    pub(crate) method: &'a Method,
    pub(crate) path_and_query: &'a str,
    pub(crate) body: &'a [u8],
}

impl<'a> MemberCall<'a> {
    pub(crate) const fn new(method: &'a Method, path_and_query: &'a str) -> Self {
        Self { method, path_and_query, body: &[] }
    }
}

/// The time that members get to respond to a request: half of what that has left, so that its own
/// response comes in time although a member is silent.
pub(crate) fn patience(context: &RequestContext) -> Duration {
    context.deadline.since(Instant::now()) / 2
}

/// All members, this node included, by name. Each call to one may take `timeout`.
pub(crate) fn all(
    state: &AppState,
    authorized: &Authorized<'_>,
    timeout: Duration,
) -> Result<Vec<Member>, Problem> {
    let (client, status) =
        (state.examiner.client_for(authorized, timeout), authorized.cluster().status());
    if status.members.is_empty() {
        let detail = "this node is not in a cluster yet; ask another one";
        return Err(Problem::unavailable(ErrorCode::NotReady, detail));
    }
    let members = status.members.iter().map(|(id, member)| {
        let name = &member.record.name;
        let namesakes = status.members.values().filter(|other| other.record.name == *name).count();
        let endpoint = member.record.client_urls.first().and_then(|url| client.endpoint_of(url));
        Member {
            id: *id,
            name: if namesakes > 1 { format!("{name} ({id})") } else { name.clone() },
            client: endpoint.map(|endpoint| client.only(endpoint)),
        }
    });
    let mut members: Vec<_> = members.collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

/// Makes the same call to all `members` at once.
pub(crate) async fn ask_all<T: DeserializeOwned>(
    members: &[Member],
    call: MemberCall<'_>,
) -> MemberResults<T> {
    let mut results = MemberResults::default();
    let responses = join_all(members.iter().map(|member| member.ask(call))).await;
    for (member, response) in members.iter().zip(responses) {
        member.record(response, &mut results);
    }
    results
}

impl Member {
    /// Its response, or the problem with which it has responded.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        call: MemberCall<'_>,
    ) -> Result<T, Problem> {
        let unreachable = |why: &str| {
            let detail = format!("the member {} did not respond: {why}", self.name);
            Problem::unavailable(ErrorCode::MemberUnreachable, detail)
        };
        let client =
            self.client.as_ref().ok_or_else(|| unreachable("it has no usable client URL"))?;
        let response = client.forward(call.method.clone(), call.path_and_query, call.body.to_vec());
        let response = response.await.map_err(|error| match error.problem() {
            Some(problem) => Problem::from(problem.clone()),
            None => {
                let problem = unreachable(&with_causes(&error));
                let detail = problem.detail().to_owned();
                problem.of_all_steps(error.took_effect, detail)
            }
        })?;
        // Members that advertise the URL of one load balancer cannot be told apart.
        if response.header.member_id != self.id {
            let detail = format!(
                "another node responds at the client URL of the member {}; give each member a URL \
                 of its own in advertise_client_urls",
                self.name
            );
            return Err(unreachable("").of_all_steps(mainstay_api::TookEffect::Unknown, detail));
        }
        Ok(response.value)
    }

    /// Adds its `response` to `results`.
    pub(crate) fn record<T>(&self, response: Result<T, Problem>, results: &mut MemberResults<T>) {
        match response {
            Ok(value) => drop(results.nodes.insert(self.name.clone(), value)),
            Err(problem) => drop(results.errors.insert(self.name.clone(), problem.detail().into())),
        }
    }
}
