//! `mainstay health`: asks every endpoint whether it takes writes, and if one does not, says why.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use mainstay_client::{
    Client, Endpoint, Failure, Health,
    diagnosis::{Severity, State, text::count},
    doctor::ExaminationScope,
};
use mainstay_world::{Instant, whole_ms};

use crate::{
    commands::cluster::diagnosis,
    exit::Exit,
    output::{
        Output,
        error_report::note,
        stdio,
        table::{Table, yes_or_no},
    },
};

/// The timeout, on a fast network, for one call that looks for the cause of a failure.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct HealthArguments {
    /// Only ask whether the process of each node responds, as a liveness probe does; a node without a
    /// quorum passes
    #[arg(long, env = "MAINSTAY_LIVE")]
    live: bool,
}

/// The response of one endpoint, or why there is none.
struct EndpointHealth {
    endpoint: Endpoint,
    took: Duration,
    result: Result<Health, String>,
}

impl EndpointHealth {
    fn takes_writes(&self) -> bool {
        self.result.as_ref().is_ok_and(Health::takes_writes)
    }

    fn status(&self) -> &str {
        self.result.as_ref().map_or("unreachable", |health| &health.status)
    }

    fn reason(&self) -> String {
        match &self.result {
            Err(reason) => reason.clone(),
            Ok(health) if health.reason.is_empty() && self.takes_writes() => "-".to_owned(),
            // No check fails at a standby.
            Ok(health) if health.reason.is_empty() => "its site is not the primary".to_owned(),
            Ok(health) => health.reason.clone(),
        }
    }
}

/// Exit code 0 means that every endpoint can serve writes, or responds if only that is asked.
pub(crate) async fn run(
    arguments: &HealthArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    if arguments.live {
        for endpoint in &client.options().endpoints {
            client.only(endpoint.clone()).live().await?;
        }
        return Ok(Exit::Done);
    }
    let endpoints = client.options().endpoints.iter();
    let findings = join_all(endpoints.map(|endpoint| query(client, endpoint.clone()))).await;
    let json = |finding: &EndpointHealth| {
        serde_json::json!({
            "endpoint": finding.endpoint.to_string(),
            "took_ms": whole_ms(finding.took),
            "status": finding.status(),
            "health": finding.takes_writes().to_string(),
            "reason": finding.reason(),
            "checks": finding.result.as_ref().map(|health| &health.checks).ok(),
        })
    };
    let documents: Vec<_> = findings.iter().map(json).collect();
    stdio::show_text(output, &documents, &table(&findings).show(output))?;
    let refusing = findings.iter().filter(|finding| !finding.takes_writes()).count();
    if refusing == 0 {
        return Ok(Exit::Done);
    }
    // The response in JSON already says this.
    if output != Output::Json {
        let mut text =
            format!("writes fail at {refusing} of {}", count(findings.len(), "endpoint"));
        if findings.iter().any(|finding| finding.result.is_ok()) {
            text.extend(cause(client).await.map(|cause| format!("\n{}", cause.trim_end())));
        }
        note(&text, output);
    }
    Ok(Exit::Unavailable)
}

/// The diagnosis; `None` if the nodes do not tell this user their state, or if it finds nothing, as
/// when the cause has passed since the endpoints responded.
async fn cause(client: &Client) -> Option<String> {
    let endpoints = client.options().endpoints.clone();
    let scope = ExaminationScope::default();
    let found = diagnosis::examine(client, endpoints, &scope, DIAGNOSIS_TIMEOUT).await.diagnosis;
    let explains = found.main.state != State::NoResponse && found.main.severity != Severity::Ok;
    explains.then(|| diagnosis::text(&found))
}

async fn query(client: &Client, endpoint: Endpoint) -> EndpointHealth {
    let (client, start) = (client.only(endpoint.clone()), Instant::now());
    let result = client.health().await;
    let took = start.elapsed();
    let result = result.map(|response| response.value).map_err(|error| match error.failure {
        Failure::Unreachable { source, .. } => source.to_string(),
        failure => failure.to_string(),
    });
    EndpointHealth { endpoint, took, result }
}

fn table(findings: &[EndpointHealth]) -> Table {
    Table::of(findings)
        .column("ENDPOINT", |finding| &finding.endpoint)
        .column("STATUS", EndpointHealth::status)
        .column("WRITES", |finding| yes_or_no(finding.takes_writes()))
        .column("TOOK MS", |finding| finding.took.as_millis())
        .column("REASON", EndpointHealth::reason)
        .table()
}
