//! Makes one call on each member, for state that is local to each node.

use anyhow::bail;
use futures_util::future::join_all;
use mainstay_client::{CallError, Client};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    commands::{cluster::diagnosis, node_timeout::NODE_TIMEOUT_MIN},
    exit::{Exit, UsageError},
    output::stdio::note,
};

/// The results of a call on each member.
pub(crate) struct PerMemberResults<T> {
    /// The names and the responses of the members that responded, by name.
    pub(crate) responses: Vec<(String, T)>,
    /// The names or endpoints of the others, and why.
    pub(crate) failures: Vec<(String, String)>,
}

impl<T> PerMemberResults<T> {
    /// Calls the endpoints of `client` and all members that they know, at once; or only `node`.
    ///
    /// # Errors
    /// If no member responds.
    pub(crate) async fn call(
        client: &Client,
        node: Option<&str>,
        call: impl AsyncFn(&Client) -> Result<T, CallError>,
    ) -> anyhow::Result<Self> {
        // If the cluster is unreachable or requires a login, this fails as every other command
        // does.
        client.cluster().await?;
        let endpoints = client.options().endpoints.clone();
        let examination = diagnosis::examine(client, endpoints, NODE_TIMEOUT_MIN).await;
        let (mut members, mut failures) = (Vec::new(), Vec::new());
        for asked in examination.probe.probes {
            match asked.observation {
                Ok(status) => {
                    let member = client.only(asked.endpoint.parse()?);
                    members.push((
                        status.node.name.unwrap_or(asked.endpoint),
                        status.node.id,
                        member,
                    ));
                }
                Err(why) => failures.push((asked.endpoint, why)),
            }
        }
        members.sort_by_key(|(name, id, _member)| (name.clone(), *id));
        members.dedup_by_key(|(_name, id, _member)| *id);
        if let Some(node) = node {
            members.retain(|(name, ..)| name == node);
            failures.clear();
            if members.is_empty() {
                bail!(UsageError(format!("no member {node:?} answers; see mainstay status")));
            }
        }
        let results = join_all(members.iter().map(|(_name, _id, member)| call(member))).await;
        let (all_failed, mut responses) = (results.iter().all(Result::is_err), Vec::new());
        for ((name, ..), result) in members.into_iter().zip(results) {
            match result {
                Ok(response) => responses.push((name, response)),
                Err(error) if all_failed => return Err(error.into()),
                Err(error) => failures.push((name, format!("{:#}", anyhow::Error::from(error)))),
            }
        }
        Ok(Self { responses, failures })
    }

    /// The responses and the errors, by member.
    pub(crate) fn json(&self) -> Value
    where
        T: Serialize,
    {
        let nodes: Value = self.responses.iter().map(|(name, it)| (name, json!(it))).collect();
        let errors: Value = self.failures.iter().cloned().collect();
        json!({"nodes": nodes, "errors": errors})
    }

    /// Reports the members that failed; the command has failed if there are any.
    pub(crate) fn finish(&self) -> Exit {
        for (name, why) in &self.failures {
            note(&format!("error: {name}: {why}"));
        }
        if self.failures.is_empty() { Exit::Done } else { Exit::Failed }
    }
}
