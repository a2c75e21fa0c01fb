//! The texts of `--help` and `--version`.

use std::env::consts;

use mainstay_etcd::ETCD_VERSION;

use super::{
    table::{Decision, Row, TABLE},
    value::Kind,
};

const USAGE: &str = "Usage: etcd [FLAGS]
       mainstay etcd [FLAGS]

Runs a Mainstay node that is configured like etcd 3.4 to 3.7. It accepts etcd's flags, etcd's
environment variables (such as ETCD_DATA_DIR for --data-dir) and --config-file. Every flag may have
the prefix experimental-. Set Mainstay's own options as environment variables (such as
MAINSTAY_ARCHIVE), or in the file that MAINSTAY_CONFIG names; `mainstay serve --help` lists them.

Example:
  etcd --name n1 --data-dir /var/lib/etcd
";

/// The help. Each flag begins a line, where envtest looks for it.
pub(crate) fn help() -> String {
    let mut text = USAGE.to_owned();
    for row in TABLE {
        text.push('\n');
        for (name, kind) in row.flags {
            let value = match kind {
                Kind::Bool | Kind::Retired => "",
                Kind::Number => " NUMBER",
                Kind::Duration => " DURATION",
                Kind::Text => " VALUE",
            };
            text.push_str(&format!("  --{name}{value}\n"));
        }
        text.push_str(&format!("    {}: {}\n", decision(row), row.text));
    }
    text.trim_end().to_owned()
}

/// The decision of a row in words.
fn decision(row: &Row) -> String {
    match row.decision {
        Decision::Mapped => "mapped".to_owned(),
        Decision::Ignored => "ignored".to_owned(),
        Decision::Refused([]) => "refused".to_owned(),
        Decision::Refused(unless) => format!("refused unless {}", unless.join(" or ")),
    }
}

/// etcd's four lines, which installers parse, and Mainstay's own `version`.
pub(crate) fn version(version: &str) -> String {
    let architecture = match consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: none\nGo Version: none\n\
         Go OS/Arch: {}/{architecture}\nMainstay: {version}",
        consts::OS
    )
}
