//! `mainstay doctor`: diagnoses a cluster, or the data directory of a stopped node, and says what to
//! do about each problem.
//!
//! The checks are in `mainstay_diagnosis::doctor`. With `--data-dir` it verifies a whole directory:
//! every frame, every chunk of the snapshot, every entry. In both cases it changes nothing. Exit
//! code 1 means that a check failed.

mod capacity;
mod directory;
mod report;

use std::path::PathBuf;

use clap::Args;
use mainstay_client::{
    Client,
    diagnosis::Diagnosis,
    doctor::{DoctorReport, ExaminationScope, Verdict},
};
use serde_json::json;

use crate::{
    commands::{cluster::diagnosis, node_timeout::NODE_TIMEOUT_MIN},
    exit::Exit,
    output::{Output, stdio},
};

#[derive(Debug, Args)]
#[command(
    after_help = "Exit code 1 says that something failed. docs/reference/conditions.md has the \
    thresholds."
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
    scope: &ExaminationScope,
    output: Output,
) -> anyhow::Result<Exit> {
    let (findings, diagnosis) = match arguments.data_dir {
        Some(data_dir) => (directory::check(&data_dir).await, None),
        None if arguments.capacity => (capacity::check(client).await?, None),
        None => {
            let endpoints = client.options().endpoints.clone();
            let examination = diagnosis::examine(client, endpoints, scope, NODE_TIMEOUT_MIN).await;
            (examination.findings, Some(examination.diagnosis))
        }
    };
    let conditions = diagnosis.as_ref().map(Diagnosis::report).unwrap_or_default();
    let checked = DoctorReport::new(findings, conditions);
    match output {
        Output::Simple => stdio::print(&report::lines(&checked.findings))?,
        Output::Table => stdio::print(&report::table(&checked.findings, diagnosis.as_ref()))?,
        Output::Json => stdio::show_json(&json!(checked))?,
    }
    Ok(if checked.status == Verdict::Fail { Exit::Failed } else { Exit::Done })
}
