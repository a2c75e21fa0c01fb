//! `mainstay doctor`: diagnoses a cluster, or the data directory of a stopped node, and says what to
//! do about each problem.
//!
//! The checks are in `mainstay_client::doctor`. With `--data-dir` it verifies a whole directory:
//! every frame, every chunk of the snapshot, every entry. In both cases it changes nothing. Exit
//! code 1 means that a check failed.

mod capacity;
mod directory;
mod report;

use std::path::PathBuf;

use clap::Args;
use mainstay_client::{
    Client, ClientOptions,
    doctor::{Finding, Verdict, probe_cluster},
};

use crate::{
    commands::cluster::each_member::MEMBER_TIMEOUT,
    exit::Exit,
    output::{Output, format::legible, stdio::BufferedStdout},
};

#[derive(Debug, Args)]
#[command(
    after_help = "Exit code 1 says that something failed. docs/guides/operations.md has the \
    thresholds, and docs/runbook/\nwhat to do, step by step."
)]
pub(crate) struct DoctorArguments {
    /// Check the data directory of a stopped node instead; it is only read
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Say instead how far each member is from its limits, and which limit comes first
    #[arg(long, conflicts_with = "data_dir")]
    capacity: bool,
}

pub(crate) async fn run(
    arguments: DoctorArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let findings = match arguments.data_dir {
        Some(data_dir) => directory::check(&data_dir).await,
        None if arguments.capacity => capacity::check(client).await?,
        None => {
            let options = client.options().clone();
            let timeout = options.timeout.min(MEMBER_TIMEOUT);
            let endpoints = options.endpoints.clone();
            let client = client.with_options(ClientOptions { timeout, ..options });
            probe_cluster(&client, endpoints).await.findings()
        }
    };
    show(&findings, output)?;
    let failed = findings.iter().any(|finding| finding.verdict == Verdict::Fail);
    Ok(if failed { Exit::Failed } else { Exit::Done })
}

fn show(findings: &[Finding], output: Output) -> anyhow::Result<()> {
    use std::io::Write as _;
    let mut screen = BufferedStdout::new();
    match output {
        Output::Simple => {
            screen.write_all(legible(report::lines(findings).as_bytes()).as_bytes())?
        }
        Output::Table => {
            screen.write_all(legible(report::table(findings).as_bytes()).as_bytes())?
        }
        Output::Json => screen.json(&report::json(findings))?,
    }
    screen.finish()
}
