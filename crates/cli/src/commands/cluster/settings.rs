//! `mainstay settings`: shows or changes the settings that the cluster stores.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;
use mainstay_client::Client;
use serde_json::Value;

use crate::{
    exit::{Exit, UsageError},
    flags::assignment::{by_key, parse_assignment, without_json_position},
    output::{Output, error_report::note, stdio, table::Table},
};

#[derive(Debug, Args)]
#[command(after_help = "docs/operate/members.md#cluster-settings explains the settings.")]
pub(crate) struct SettingsArguments {
    /// Settings to change, as in quota_bytes=4GiB, compaction_age_ms=1h or autopilot=false
    #[arg(value_name = "KEY=VALUE", value_parser = parse_assignment)]
    settings: Vec<(String, String)>,
    /// Check the change, and change nothing
    #[arg(long, env = "MAINSTAY_DRY_RUN")]
    dry_run: bool,
}

impl SettingsArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !self.settings.is_empty() && !self.dry_run
    }
}

pub(crate) async fn run(
    arguments: &SettingsArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut settings = client.settings().await?.value;
    let mut change = BTreeMap::new();
    for (key, text) in by_key(&arguments.settings)? {
        let value = match (settings.get(&key), text.as_str()) {
            (None, _) => bail!(UsageError(format!(
                "there is no setting {key:?}, so nothing was changed; mainstay settings lists them"
            ))),
            (Some(Value::Bool(_)), "true" | "on") => Value::Bool(true),
            (Some(Value::Bool(_)), "false" | "off") => Value::Bool(false),
            _ => text.parse::<u64>().map_or(Value::String(text), Value::from),
        };
        change.insert(key, value);
    }
    if !change.is_empty() {
        let changed = client.change_settings(&change, arguments.dry_run).await;
        settings = changed.map_err(without_json_position)?.value;
        settings.retain(|key, _value| change.contains_key(key));
        if arguments.dry_run {
            note("dry run: nothing was changed", output);
        }
    }
    let table = Table::of(&settings)
        .column("SETTING", |(key, _value)| key)
        .column("VALUE", |(_key, value)| {
            value.as_str().map_or_else(|| value.to_string(), str::to_owned)
        });
    stdio::show_text(output, &settings, &table.table().show(output))?;
    Ok(Exit::Done)
}
