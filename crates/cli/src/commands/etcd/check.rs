//! `mainstay check-etcd`: says, beside a running etcd, whether a node can take its place.
//!
//! It changes no file, takes no lock that etcd needs, and sends etcd no request. It sees one
//! member: each has flags, certificates and files of its own.

mod capacity;
mod certificates;
mod finding;
mod members;
mod pause;

use std::{env, ffi::OsString, time::Duration};

use clap::Args;
use mainstay_client::diagnosis::text::count;
use mainstay_etcd_migration::data_dir::{
    fence,
    survey::{Survey, SurveyError},
};
use mainstay_node::{Config, RunError};
use mainstay_world::with_causes;
use serde_json::json;

use self::{
    capacity::size,
    finding::{Finding, Status},
};
use crate::{
    etcd_flags::{self, Request},
    exit::{Exit, UsageError},
    flags::cluster::ClusterArguments,
    output::{Output, stdio},
};

/// The checks that need the data, and those that need the flags.
const OF_THE_DATA: [&str; 4] = ["members", "memory", "disk", "pause"];
const OF_THE_FLAGS: [&str; 3] = ["start", "certificates", "data"];

#[derive(Debug, Args)]
#[command(after_help = "Run it on each member as etcd's user, with etcd's variables and in its \
    working directory.\nWith --cert and --key it also tries the certificate of a client.\nExit \
    codes: 0 all fits, 1 something does not, 5 something is unknown.")]
pub(crate) struct CheckEtcdArguments {
    /// The flags with which etcd runs, after `--`
    #[arg(value_name = "FLAG", last = true)]
    words: Vec<OsString>,
}

pub(crate) async fn run(
    arguments: CheckEtcdArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let environment: Vec<_> = env::vars_os().collect();
    let (mut findings, mut pause) = (Vec::new(), None);
    match etcd_flags::interpret(&arguments.words, &environment) {
        Ok(Request::Serve(config)) => {
            pause = Box::pin(examine(&config, cluster, &mut findings)).await;
        }
        Ok(Request::Help | Request::Version) => {
            return Err(UsageError("give the flags with which etcd runs".to_owned()).into());
        }
        Err(UsageError(why)) => {
            findings.push(Finding::new(Status::Fail, "flags", why));
            let unchecked = OF_THE_FLAGS.into_iter().chain(OF_THE_DATA);
            findings.extend(unchecked.map(|check| Finding::unchecked(check, "the flags")));
        }
    }
    let worst = findings.iter().map(|finding| finding.status).max().unwrap_or(Status::Unknown);
    let pause_ms = pause.map(|pause| pause.as_millis().to_string());
    let document = json!({ "status": worst, "findings": findings, "pause_ms": pause_ms });
    let text = match cluster.output {
        Output::Table => finding::paragraphs(&findings, worst),
        Output::Simple | Output::Json => finding::lines(&findings),
    };
    stdio::show_text(cluster.output, &document, &text)?;
    Ok(match worst {
        Status::Ok | Status::Warn => Exit::Done,
        Status::Unknown => Exit::Unknown,
        Status::Fail => Exit::Failed,
    })
}

/// Adds all findings, and returns the estimate of the pause.
async fn examine(
    config: &Config,
    cluster: &ClusterArguments,
    findings: &mut Vec<Finding>,
) -> Option<Duration> {
    let directory = config.data_dir.display();
    let accepted = format!("all are accepted: member {} in {directory}", config.name);
    findings.push(Finding::new(Status::Ok, "flags", accepted));
    findings.extend(config.warnings.iter().map(|it| Finding::new(Status::Warn, "flags", it)));
    findings.push(start(config).await);

    let survey = Survey::of(&config.data_dir, config.etcd_wal_dir.as_deref());
    let own = survey.iter().flat_map(|survey| &survey.members).find(|member| member.is_own);
    let peer_address = own.map_or(&config.advertise_peer_addr, |own| &own.address);
    findings.extend(certificates::check(config, peer_address, &cluster.certificates).await);
    let survey = match survey {
        Ok(survey) => survey,
        Err(error) => {
            let is_unread = matches!(error, SurveyError::Read { .. });
            let status = if is_unread { Status::Unknown } else { Status::Fail };
            findings.push(Finding::new(status, "data", with_causes(&error)));
            findings.extend(OF_THE_DATA.map(|check| Finding::unchecked(check, "the data")));
            return None;
        }
    };
    findings.extend(data(config, &survey));
    findings.extend(members::check(config, &survey.members).await);
    findings.push(capacity::memory(&config.data_dir, &survey));
    findings.push(capacity::disk(&config.data_dir, &survey));
    let (pause, finding) = pause::check(config, &survey).await;
    findings.push(finding);
    pause
}

/// What a node opens at its start.
async fn start(config: &Config) -> Finding {
    match mainstay_node::check(config).await {
        Ok(()) => {
            let found = "this user may write the data directory, and read the files of the flags";
            Finding::new(Status::Ok, "start", found)
        }
        Err(RunError::Tls(_)) => Finding::unchecked("start", "the certificates"),
        Err(error) => Finding::new(Status::Fail, "start", with_causes(&error)),
    }
}

fn data(config: &Config, survey: &Survey) -> Vec<Finding> {
    let versions = count(survey.versions, "version");
    let found = format!(
        "log and database are sound, and {versions} of keys with {} fit the limits",
        size(survey.data_bytes)
    );
    let mut findings = vec![Finding::new(Status::Ok, "data", found)];
    if let Err(error) = fence::check(&config.data_dir) {
        findings.push(Finding::new(Status::Fail, "data", with_causes(&error)));
    }
    if survey.is_full {
        let found = "etcd has raised the alarm NOSPACE; the conversion drops it, and writes resume";
        findings.push(Finding::new(Status::Warn, "data", found));
    }
    if config.force_new_cluster && survey.members.len() > 1 {
        let found = "--force-new-cluster is refused while the cluster has other members; remove it";
        findings.push(Finding::new(Status::Fail, "data", found));
    }
    findings
}
