//! `mainstay read-only`: makes the cluster refuse writes until an operator allows them again.

use clap::{Args, ValueEnum};
use mainstay_client::{Client, ReadOnly};
use serde_json::json;

use crate::{
    exit::Exit,
    output::{Output, stdio, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct ReadOnlyArguments {
    /// Whether writes are to be held back [default: show how it is]
    #[arg(value_enum)]
    switch: Option<OnOff>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OnOff {
    /// Refuse what clients begin; leases live on, and so do stale and fresh reads and watches
    On,
    /// Take writes again
    Off,
}

impl ReadOnlyArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        self.switch.is_some()
    }
}

pub(crate) async fn run(
    arguments: &ReadOnlyArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let is_on = match arguments.switch {
        Some(switch) => client.set_read_only(switch == OnOff::On).await?.value.read_only,
        None => {
            let cluster = client.cluster().await?.value;
            cluster.settings.get("read_only").and_then(serde_json::Value::as_bool).unwrap_or(false)
        }
    };
    // The node may refuse writes for another reason as well. If the node does not respond to this
    // second request after the switch succeeded, the reason is omitted, because an error would
    // suggest that the switch failed.
    let other = match client.cluster().await {
        Ok(cluster) => {
            cluster.value.node.read_only.filter(|reason| ReadOnly::of(reason) != ReadOnly::Operator)
        }
        Err(_untold) if arguments.switch.is_some() => None,
        Err(error) => return Err(error.into()),
    };
    let table =
        Table::of_row([("READ-ONLY", &is_on), ("OTHER REASON", &other.as_deref().unwrap_or(""))]);
    let document = json!({ "read_only": is_on, "other_reason": other });
    stdio::show(output, &document, &sentence(is_on, other.as_deref()), table)
}

fn sentence(is_on: bool, other: Option<&str>) -> String {
    let mut text = if is_on {
        "read-only: writes are refused until `mainstay read-only off`; reads, watches and living \
         leases go on"
            .to_owned()
    } else {
        "writable: no operator holds writes back".to_owned()
    };
    if let Some(reason) = other {
        text.push_str(&format!("; but the asked node refuses writes: {reason}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sentence_reports_the_mode_and_any_other_reason_to_refuse_writes() {
        assert!(sentence(true, None).starts_with("read-only:"));
        assert!(sentence(false, None).starts_with("writable"));
        assert!(sentence(false, Some("quota")).ends_with("refuses writes: quota"));
    }
}
