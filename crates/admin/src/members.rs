//! Asks members of a cluster, for a node that passes a request on and for a command.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use mainstay_api::{ErrorCode, MemberResults, TookEffect};
use mainstay_client::Client;
use mainstay_service::{Authorized, RequestContext};
use mainstay_world::{Instant, with_causes};
use serde::de::DeserializeOwned;

use crate::{node::Node, problem::Problem};

/// A member that can be asked.
pub struct Member {
    /// Its node id.
    pub id: u64,
    /// Its name; [`sorted`] adds its id if another member has the same.
    pub name: String,
    /// A client whose only endpoint it is; `None` if it has no usable URL.
    pub client: Option<Client>,
}

/// The members by name, each with a name of its own.
#[must_use]
pub fn sorted(mut members: Vec<Member>) -> Vec<Member> {
    let names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
    for member in &mut members {
        if names.iter().filter(|name| **name == member.name).count() > 1 {
            member.name = format!("{} ({})", member.name, member.id);
        }
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

/// Asks all `members` at once, so that the timeouts of silent ones do not add up.
pub async fn ask_all<'a, T, F: Future<Output = Result<T, String>>>(
    members: &'a [Member],
    ask: impl Fn(&'a Member) -> F,
) -> MemberResults<T> {
    let mut results = MemberResults::default();
    for (member, response) in members.iter().zip(join_all(members.iter().map(ask)).await) {
        results.insert(member.name.clone(), response);
    }
    results
}

/// The time that members get to respond to a request: half of what that has left, so that its own
/// response comes in time although a member is silent.
pub(crate) fn patience(context: &RequestContext) -> Duration {
    context.deadline.since(Instant::now()) / 2
}

/// All members, this node included, to be called as the user of a request. Each call may take
/// `timeout`.
pub(crate) fn all(
    node: &Node,
    authorized: &Authorized<'_>,
    timeout: Duration,
) -> Result<Vec<Member>, Problem> {
    let (client, status) = (node.examiner.client_for(authorized, timeout), node.cluster.status());
    if status.members.is_empty() {
        let detail = "this node is not in a cluster yet; ask another one";
        return Err(Problem::unavailable(ErrorCode::NotReady, detail));
    }
    let members = status.members.values().map(|member| {
        let endpoint = member.record.client_urls.first().and_then(|url| client.endpoint_of(url));
        let client = endpoint.map(|endpoint| client.only(endpoint));
        Member { id: member.id, name: member.record.name.clone(), client }
    });
    Ok(sorted(members.collect()))
}

/// Passes the same request on to all `members`.
pub(crate) async fn forward_to_all<T: DeserializeOwned>(
    members: &[Member],
    method: Method,
    path_and_query: &str,
    body: &[u8],
) -> MemberResults<T> {
    let method = &method;
    let forward = |member| async move {
        let response = Member::forward(member, method.clone(), path_and_query, body).await;
        response.map_err(|problem| problem.detail().to_owned())
    };
    ask_all(members, forward).await
}

impl Member {
    /// Its response, or the problem with which it has responded.
    pub(crate) async fn forward<T: DeserializeOwned>(
        &self,
        method: Method,
        path_and_query: &str,
        body: &[u8],
    ) -> Result<T, Problem> {
        let unreachable = |why: &str| {
            let detail = format!("the member {} did not respond: {why}", self.name);
            Problem::unavailable(ErrorCode::MemberUnreachable, detail)
        };
        let client =
            self.client.as_ref().ok_or_else(|| unreachable("it has no usable client URL"))?;
        let response = client.forward(method, path_and_query, body.to_vec());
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
            return Err(unreachable("").of_all_steps(TookEffect::Unknown, detail));
        }
        Ok(response.value)
    }
}
