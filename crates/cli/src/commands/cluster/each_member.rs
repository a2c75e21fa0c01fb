//! Makes one call on each member, for state that is local to each node.

use std::cell::RefCell;

use anyhow::bail;
use mainstay_admin::members::{self, Member};
use mainstay_client::{CallError, Client, MemberResults, doctor::ExaminationScope};
use mainstay_world::with_causes;
use serde::Serialize;
use serde_json::json;

use crate::{
    commands::{cluster::diagnosis, node_timeout::NODE_TIMEOUT_MIN},
    exit::{Exit, UsageError},
    output::{Output, stdio},
};

/// Calls the endpoints of `client` and all members that they know, at once; or only `node`. A member
/// that cannot be reached is named by its endpoint.
///
/// # Errors
/// If no member responds.
pub(crate) async fn call<T>(
    client: &Client,
    node: Option<&str>,
    call: impl AsyncFn(&Client) -> Result<T, CallError>,
) -> anyhow::Result<MemberResults<T>> {
    // If the cluster is unreachable or requires a login, this fails as every other command does.
    client.cluster().await?;
    let endpoints = client.options().endpoints.clone();
    let mut scope = ExaminationScope::default();
    scope.skips_other_site = true;
    let examination = diagnosis::examine(client, endpoints, &scope, NODE_TIMEOUT_MIN).await;
    let (mut found, mut silent) = (Vec::<Member>::new(), Vec::new());
    for asked in examination.probe.probes {
        match asked.observation.map(|observation| observation.node) {
            Ok(report) if found.iter().all(|member| member.id != report.id) => {
                let client = Some(client.only(asked.endpoint.parse()?));
                found.push(Member {
                    id: report.id,
                    name: report.name.unwrap_or(asked.endpoint),
                    client,
                });
            }
            Ok(_known_already) => {}
            Err(why) => silent.push((asked.endpoint, why)),
        }
    }
    if let Some(node) = node {
        found.retain(|member| member.name == node);
        silent.clear();
        if found.is_empty() {
            bail!(UsageError(format!("no member {node:?} answers; see mainstay status")));
        }
    }
    let first_error = RefCell::new(None);
    let ask = async |member: &Member| {
        call(member.client.as_ref().expect("each has its endpoint")).await.map_err(|error| {
            let why = with_causes(&error);
            first_error.borrow_mut().get_or_insert(error);
            why
        })
    };
    let mut results = members::ask_all(&members::sorted(found), &ask).await;
    if let Some(error) = first_error.into_inner().filter(|_error| results.nodes.is_empty()) {
        return Err(error.into());
    }
    results.errors.extend(silent);
    Ok(results)
}

/// Prints `text` or the results as JSON, and reports the members that failed. The command has failed if
/// there are any.
pub(crate) fn show(
    output: Output,
    results: &MemberResults<impl Serialize>,
    text: &str,
) -> anyhow::Result<Exit> {
    stdio::show_text(output, &json!(results), text)?;
    for (name, why) in &results.errors {
        stdio::note(&format!("error: {name}: {why}"));
    }
    Ok(if results.errors.is_empty() { Exit::Done } else { Exit::Failed })
}
