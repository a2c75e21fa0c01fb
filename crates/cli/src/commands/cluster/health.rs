//! `mainstay health`: queries the health of every endpoint.

use std::{io::Write, time::Duration};

use clap::Args;
use mainstay_client::{Client, Endpoint, Failure, Health};
use mainstay_world::{Instant, spawn, whole_ms};

use crate::{
    exit::Exit,
    output::{
        Output, error_report::note, format::legible_line, stdio::BufferedStdout, table::Table,
    },
};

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
    fn is_healthy(&self) -> bool {
        // A standby takes no writes, however healthy it is.
        self.result
            .as_ref()
            .is_ok_and(|health| health.health == "true" || health.status == "healthy")
    }

    fn status(&self) -> &str {
        self.result.as_ref().map_or("unreachable", |health| &health.status)
    }

    fn reason(&self) -> String {
        match &self.result {
            Err(reason) => reason.clone(),
            Ok(health) if health.reason.is_empty() => "-".to_owned(),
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
    let tasks: Vec<_> = client
        .options()
        .endpoints
        .iter()
        .map(|endpoint| spawn(query(client.only(endpoint.clone()), endpoint.clone())))
        .collect();
    let mut findings = Vec::new();
    for finding in tasks {
        findings.push(finding.await?);
    }
    let mut screen = BufferedStdout::new();
    match output {
        Output::Simple => {
            for finding in &findings {
                let (endpoint, status) = (&finding.endpoint, finding.status());
                write!(screen, "{endpoint} {status} in {} ms", finding.took.as_millis())?;
                match finding.reason().as_str() {
                    "-" => writeln!(screen)?,
                    // The text comes from an unknown server and may contain control characters.
                    reason => writeln!(screen, ": {}", legible_line(reason))?,
                }
            }
        }
        Output::Table => screen.write_all(table(&findings).as_bytes())?,
        Output::Json => {
            let json = |finding: &EndpointHealth| {
                serde_json::json!({
                    "endpoint": finding.endpoint.to_string(),
                    "took_ms": whole_ms(finding.took),
                    "status": finding.status(),
                    "health": if finding.is_healthy() { "true" } else { "false" },
                    "reason": finding.reason(),
                    "checks": finding.result.as_ref().map(|health| &health.checks).ok(),
                })
            };
            screen.json(&findings.iter().map(json).collect::<Vec<_>>())?;
        }
    }
    screen.finish()?;
    let sick = findings.iter().filter(|finding| !finding.is_healthy()).count();
    if sick > 0 {
        // The response in JSON already says this.
        if output != Output::Json {
            note(&format!("{sick} of {} endpoints cannot serve writes", findings.len()), output);
        }
        return Ok(Exit::Unavailable);
    }
    Ok(Exit::Done)
}

async fn query(client: Client, endpoint: Endpoint) -> EndpointHealth {
    let start = Instant::now();
    let result = client.health().await;
    let took = start.elapsed();
    let result = result.map(|response| response.value).map_err(|error| match error.failure {
        Failure::Unreachable { source, .. } => source.to_string(),
        failure => failure.to_string(),
    });
    EndpointHealth { endpoint, took, result }
}

fn table(findings: &[EndpointHealth]) -> String {
    let mut table = Table::new(&["ENDPOINT", "STATUS", "WRITES", "TOOK MS", "REASON"]);
    for finding in findings {
        table.row([
            finding.endpoint.to_string(),
            finding.status().to_owned(),
            if finding.is_healthy() { "yes" } else { "no" }.to_owned(),
            finding.took.as_millis().to_string(),
            finding.reason(),
        ]);
    }
    table.render()
}
