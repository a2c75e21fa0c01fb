//! `mainstay dr pair`: the stored rules of the archive and of the pair of sites.

use clap::{Args, Subcommand};
use mainstay_admin::tables::site_name;
use mainstay_client::{
    Client, ErrorCode, Failure, PairPlan, PairStatus, RulesRequest, SiteRequest, WitnessRequest,
};
use serde_json::{Value, json};

use super::{DryRunArguments, confirm_order, label, numbered, router::SiteRouter};
use crate::{
    commands::node_timeout::ask_each_endpoint,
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
    /// Change the rules without restarting any node
    Set {
        /// Of archive_ack, failover, permit_ttl_ms, archive_days and archive_daily_days
        #[arg(required = true, value_name = "RULE=VALUE", value_parser = parse_rule)]
        rules: Vec<(String, Value)>,
        #[command(flatten)]
        rehearsal: DryRunArguments,
    },
    /// Set the archive and failover rules from the options of the primary's voters
    Apply(DryRunArguments),
    /// Make both sites use another witness
    MoveWitness {
        /// The URLs for clients of the new witness
        #[arg(required = true, value_delimiter = ',', value_name = "URLS")]
        urls: Vec<String>,
        #[command(flatten)]
        rehearsal: DryRunArguments,
    },
    /// Continue as a single site, without a standby or a witness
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
    router: &SiteRouter,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let nodes = ask_all(client, router).await?;
    let Some(command) = arguments.command else { return show(&nodes, output) };
    let ProbedNode { client, cluster_id, rules } = &nodes[0];
    router.check_not_replaced(*cluster_id).await?;
    let warning = match new_witness(&command, rules).filter(|_urls| rules.is_primary) {
        Some(urls) => check_witness_at_standby(router, rules, urls).await?,
        None => None,
    };
    let mut plan = match command {
        PairCommand::Set { rules, rehearsal } => {
            let mut request: RulesRequest = serde_json::from_value(rules.into_iter().collect())?;
            request.dry_run = rehearsal.dry_run;
            client.set_pair_rules(&request).await?
        }
        PairCommand::Apply(rehearsal) => client.apply_pair_options(rehearsal.dry_run).await?,
        PairCommand::MoveWitness { urls, rehearsal } => {
            let mut request = WitnessRequest::default();
            (request.endpoints, request.dry_run) = (urls, rehearsal.dry_run);
            client.move_witness(&request).await?
        }
        PairCommand::Leave { rehearsal: DryRunArguments { dry_run }, force, yes } => {
            if !yes && !dry_run {
                let plan = client.leave_pair(SiteRequest { dry_run: true, force }).await?;
                note(numbered(&plan.value.steps).trim_end());
                confirm_order("Leave the pair")?;
            }
            client.leave_pair(SiteRequest { dry_run, force }).await?
        }
    };
    plan.value.steps.extend(warning);
    print_plan(&plan.value, output)
}

/// The URLs of the witness that `command` would make the pair use, if it changes the witness.
fn new_witness(command: &PairCommand, rules: &PairStatus) -> Option<Vec<String>> {
    match command {
        PairCommand::MoveWitness { urls, .. } => Some(urls.clone()),
        PairCommand::Apply(_) => {
            let option =
                rules.differences.iter().find(|difference| difference.option == "witness")?;
            Some(option.own.as_ref()?.split(',').map(str::to_owned).collect())
        }
        PairCommand::Set { .. } | PairCommand::Leave { .. } => None,
    }
}

/// Fails if the standby cannot use the witness at `urls`. Returns a warning if it cannot be asked.
async fn check_witness_at_standby(
    router: &SiteRouter,
    rules: &PairStatus,
    urls: Vec<String>,
) -> Result<Option<String>, CommandRefused> {
    let unchecked = |why: &str| {
        Ok(Some(format!(
            "warning: whether the standby can use this witness was not checked, because {why}"
        )))
    };
    let Some(standby) = router.standby() else {
        let has_standby = rules.sites.len() > 1;
        return if has_standby {
            unchecked("none of its nodes has responded as an endpoint")
        } else {
            Ok(None)
        };
    };
    let mut request = WitnessRequest::default();
    request.endpoints = urls;
    let Err(error) = standby.client.check_witness(&request).await else { return Ok(None) };
    match &error.failure {
        Failure::Refused(problem) if problem.code() == ErrorCode::SiteOrderRefused => {
            Err(CommandRefused(format!(
                "the standby, {}, cannot use this witness: {}. Repair that, or name only the endpoints of the \
             primary to go on without automatic failover until then",
                label(&standby.status.site, standby.status.cluster_id),
                problem.detail,
            )))
        }
        failure => unchecked(&format!("asking it has failed: {failure}")),
    }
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
    super::print_plan(plan, &format!("{}{result}", numbered(&plan.steps)), output)
}

/// A node, and the rules as it has them.
struct ProbedNode {
    client: Client,
    cluster_id: u64,
    rules: PairStatus,
}

/// The endpoints that respond, first those of the present primary that can lead; never empty.
async fn ask_all(client: &Client, router: &SiteRouter) -> anyhow::Result<Vec<ProbedNode>> {
    let mut responses = ask_each_endpoint(client, Client::pair).await;
    if responses.is_empty() {
        // Retry with the regular client, for the same timeout and error as in any other command.
        responses.push((client.clone(), client.pair().await?));
    }
    let nodes = responses.into_iter().map(|(client, response)| ProbedNode {
        client,
        cluster_id: response.header.cluster_id,
        rules: response.value,
    });
    let mut nodes: Vec<_> = nodes.collect();
    nodes.sort_by_key(|ProbedNode { cluster_id, rules, .. }| {
        let is_unable = rules.differences.iter().any(|difference| difference.prevents_leading);
        (router.is_replaced(*cluster_id), !rules.stored, !rules.is_primary, is_unable)
    });
    Ok(nodes)
}

fn show(nodes: &[ProbedNode], output: Output) -> anyhow::Result<Exit> {
    let rules = &nodes[0].rules;
    if output == Output::Json {
        let nodes: Vec<&PairStatus> = nodes.iter().map(|node| &node.rules).collect();
        return line(&json!({ "nodes": nodes }).to_string()).map(|()| Exit::Done);
    }
    let Some(archive) = &rules.archive else {
        note("this cluster has no archive, and is in no pair");
        return Ok(Exit::Done);
    };
    let or_none =
        |texts: &[String]| if texts.is_empty() { "-".to_owned() } else { texts.join(",") };
    let sites: Vec<String> =
        rules.sites.iter().map(|it| site_name(&it.name, it.cluster_id)).collect();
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
    for PairStatus { node, differences, .. } in nodes.iter().map(|node| &node.rules) {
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
