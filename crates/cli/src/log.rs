//! The log of a node, on standard error. A slow or closed reader can neither block nor end the
//! node.
//!
//! The lines of the audit log go to a place of their own, in the same format.
//!
//! The lines go through the background writer of `output/stdio.rs`, including those for panics of the
//! node's tasks.

use std::{fs, path::Path};

use anyhow::{Context, bail};
use mainstay_node::{AUDIT_TARGET, AuditDetail, AuditLog, Config, LogFormat};
use mainstay_tools::process::{BackgroundWriter, Log, ReportDropped, RotatedFile};
use tracing_subscriber::EnvFilter;

use crate::{
    exit::UsageError,
    output::stdio::{self, StdStream},
};

/// The default levels for libraries, which the option `log` can override: at the level `warn`,
/// openraft logs every heartbeat to a node that is down, twenty times a second, and sled repeats
/// each error that the history reports. Panics and the warning about lost log lines are always enabled.
const DEFAULTS: &str =
    "openraft=error,hyper=warn,sled=off,mainstay_cli::log=warn,mainstay_tools::process=error";

/// Starts the log with the options of `config`.
pub(crate) fn start(config: &Config) -> anyhow::Result<()> {
    let audit = match (&config.audit_log, config.audit_detail) {
        (None, _) => "off",
        (Some(_), AuditDetail::Administration) => "info",
        (Some(_), AuditDetail::Writes) => "debug",
    };
    let filter = format!("{DEFAULTS},{},{AUDIT_TARGET}={audit}", config.log);
    let filter = match EnvFilter::try_new(filter) {
        Ok(filter) => filter,
        Err(error) => {
            bail!(UsageError(format!("the option log cannot be {:?}: {error}", config.log)))
        }
    };
    let writer = stdio::write_in_background(StdStream::Errors, |_writer, lost| {
        tracing::warn!(lost, "log lines were lost: standard error did not take them in time");
    })?;
    let audit = config.audit_log.as_ref().map(audit_writer).transpose()?;
    let diverted = audit.map(|writer| (AUDIT_TARGET, writer));
    Log { is_json: config.log_format == LogFormat::Json, writer, diverted }.install(filter);
    Ok(())
}

/// Checks that the audit log could be opened, and leaves no file behind.
pub(crate) fn check_audit_log(config: &Config) -> anyhow::Result<()> {
    let Some(AuditLog::File(path)) = &config.audit_log else { return Ok(()) };
    let is_new = fs::symlink_metadata(path).is_err();
    open_audit_file(path)?;
    if is_new {
        fs::remove_file(path).with_context(|| format!("remove {} again", path.display()))?;
    }
    Ok(())
}

fn open_audit_file(path: &Path) -> anyhow::Result<RotatedFile> {
    RotatedFile::open(path).with_context(|| format!("open the audit log {}", path.display()))
}

fn audit_writer(target: &AuditLog) -> anyhow::Result<BackgroundWriter> {
    let report_dropped: ReportDropped = |_writer, lost| {
        tracing::error!(
            lost,
            "lines of the audit log were lost: they could not be written in time"
        );
    };
    match target {
        AuditLog::Stdout => Ok(stdio::write_in_background(StdStream::Output, report_dropped)?),
        AuditLog::File(path) => {
            Ok(stdio::write_audit_in_background(open_audit_file(path)?, report_dropped)?)
        }
    }
}
