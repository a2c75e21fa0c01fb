//! `mainstay dr pair`: the stored rules of the archive and of the pair of sites.

use clap::{Args, Subcommand};
use mainstay_client::{Client, PairPlan, PairStatus, RulesRequest, SiteRequest, WitnessRequest};
use serde_json::{Value, json};

use super::{DryRunArguments, name, numbered};
use crate::{
    commands::{node_timeout::ask_each_endpoint, recovery::recover::is_confirmed},
    exit::{CommandRefused, Exit},
    output::{
        Output,
        format::{legible_line, show_ms},
        stdio::{line, note},
        table::Table,
    },
};

#[derive(Debug, Args)]
pub(super) struct PairArguments {
    #[command(subcommand)]
    command: Option<PairCommand>,
}

#[derive(Debug, Subcommand)]
enum PairCommand {
    /// Set rules, without a restart
    Set {
        /// Of archive_ack, failover, permit_ttl_ms, archive_days and archive_daily_days
        #[arg(required = true, value_name = "RULE=VALUE", value_parser = parse_rule)]
        rules: Vec<(String, Value)>,
        #[command(flatten)]
        rehearsal: DryRunArguments,
    },
    /// Make the options on which all voters of the primary agree the rules
    Apply(DryRunArguments),
    /// Make both sites use another witness
    MoveWitness {
        /// The URLs for clients of the new witness
        #[arg(required = true, value_delimiter = ',', value_name = "URLS")]
        urls: Vec<String>,
        #[command(flatten)]
        rehearsal: DryRunArguments,
    },
    /// Go on without standby and witness
    Leave {
        #[command(flatten)]
        rehearsal: DryRunArguments,
        /// Even if the standby cannot learn of it; stop the standby first
        #[arg(long)]
        force: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

impl PairArguments {
    pub(super) const fn changes_something(&self) -> bool {
        self.command.is_some()
    }
}

pub(super) async fn run(
    arguments: PairArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let nodes = ask_all(client).await?;
    let client = &nodes[0].0;
    let plan = match arguments.command {
        None => return show(&nodes, output),
        Some(PairCommand::Set { rules, rehearsal }) => {
            let mut request: RulesRequest = serde_json::from_value(rules.into_iter().collect())?;
            request.dry_run = rehearsal.dry_run;
            client.set_pair_rules(&request).await?
        }
        Some(PairCommand::Apply(rehearsal)) => client.apply_pair_options(rehearsal.dry_run).await?,
        Some(PairCommand::MoveWitness { urls, rehearsal }) => {
            let mut request = WitnessRequest::default();
            (request.endpoints, request.dry_run) = (urls, rehearsal.dry_run);
            client.move_witness(&request).await?
        }
        Some(PairCommand::Leave { rehearsal: DryRunArguments { dry_run }, force, yes }) => {
            if !yes && !dry_run {
                let plan = client.leave_pair(SiteRequest { dry_run: true, force }).await?;
                note(numbered(&plan.value.steps).trim_end());
                if !is_confirmed("Leave the pair")? {
                    return Err(CommandRefused("not confirmed: nothing was done".to_owned()).into());
                }
            }
            client.leave_pair(SiteRequest { dry_run, force }).await?
        }
    };
    print_plan(&plan.value, output)
}

/// A rule, with its value as the request has it. The node checks the value.
fn parse_rule(text: &str) -> Result<(String, Value), String> {
    let (rule, value) =
        text.split_once('=').ok_or("it is RULE=VALUE, such as archive_ack=after")?;
    let rule = rule.trim().replace('-', "_");
    let value = match rule.as_str() {
        "archive_ack" | "failover" => json!(value),
        "permit_ttl_ms" | "archive_days" | "archive_daily_days" => {
            json!(
                value
                    .trim()
                    .parse::<u64>()
                    .map_err(|_error| format!("{rule} is a whole number"))?
            )
        }
        _ => {
            let rules = "archive_ack, failover, permit_ttl_ms, archive_days and archive_daily_days";
            return Err(format!(
                "the rules that can be set are {rules}; move-witness sets the witness"
            ));
        }
    };
    Ok((rule, value))
}

pub(super) fn print_plan(plan: &PairPlan, output: Output) -> anyhow::Result<Exit> {
    let result = if plan.dry_run { "Nothing was changed." } else { "Done." };
    let text = format!("{}{result}", numbered(&plan.steps));
    line(&if output == Output::Json { json!(plan).to_string() } else { text })?;
    Ok(Exit::Done)
}

/// The rules at each endpoint that answers, first those of the primary's nodes that can lead; never
/// empty.
async fn ask_all(client: &Client) -> anyhow::Result<Vec<(Client, PairStatus)>> {
    let responses = ask_each_endpoint(client, Client::pair).await.into_iter();
    let mut nodes: Vec<_> = responses.map(|(node, response)| (node, response.value)).collect();
    if nodes.is_empty() {
        // Retry with the regular client, for the same timeout and error as in any other command.
        nodes.push((client.clone(), client.pair().await?.value));
    }
    nodes.sort_by_key(|(_node, status)| {
        let is_unable = status.differences.iter().any(|it| it.prevents_leading);
        (!status.stored, !status.is_primary, is_unable)
    });
    Ok(nodes)
}

fn show(nodes: &[(Client, PairStatus)], output: Output) -> anyhow::Result<Exit> {
    let rules = &nodes[0].1;
    if output == Output::Json {
        let nodes: Vec<&PairStatus> = nodes.iter().map(|(_node, status)| status).collect();
        return line(&json!({ "nodes": nodes }).to_string()).map(|()| Exit::Done);
    }
    let Some(archive) = &rules.archive else {
        note("this cluster has no archive, and is in no pair");
        return Ok(Exit::Done);
    };
    let or_none =
        |texts: &[String]| if texts.is_empty() { "-".to_owned() } else { texts.join(",") };
    let sites: Vec<String> = rules.sites.iter().map(|it| name(&it.name, it.cluster_id)).collect();
    let mut table = Table::new(&["RULE", "VALUE"]).with_whole_last_column();
    for (rule, value) in [
        ("sites", or_none(&sites)),
        ("archive", archive.clone()),
        ("archive_keys", or_none(&rules.archive_keys)),
        ("archive_ack", rules.archive_ack.clone()),
        ("archive_days", rules.archive_days.to_string()),
        ("archive_daily_days", rules.archive_daily_days.to_string()),
        ("witness", or_none(&rules.witness)),
        ("failover", rules.failover.clone()),
        ("permit_ttl_ms", rules.permit_ttl_ms.to_string()),
    ] {
        table.row([rule.to_owned(), value]);
    }
    line(table.show(output).trim_end())?;
    if let Some(ms) = rules.failover_paused_ms {
        note(&format!(
            "Automatic failover is paused for {}; mainstay dr resume ends that.",
            show_ms(ms.next_multiple_of(1_000))
        ));
    }
    if !rules.stored {
        note(&legible_line(&format!(
            "These are the options of {}; no rules are stored yet.",
            rules.node
        )));
    }
    for (_node, PairStatus { node, differences, .. }) in nodes {
        for it in differences {
            let own = it
                .own
                .as_ref()
                .map_or(format!("no {}", it.option), |own| format!("{} = {own}", it.option));
            let effect =
                if it.prevents_leading { ", so it leads only if no other can" } else { "" };
            note(&legible_line(&format!(
                "{node} has {own}{effect}; correct the option. {}",
                it.remedy
            )));
        }
    }
    Ok(Exit::Done)
}
