//! `mainstay dr`: a primary and its standby.
//!
//! The endpoints may name nodes of both sites. All are asked, and an order goes to the site that it
//! is meant for.

mod pair;

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, Subcommand};
use mainstay_client::{
    CallError, Client, PauseRequest, SiteCommand, SitePlan, SiteRequest, SiteStatus, TookEffect,
};
use mainstay_world::whole_ms;
use serde_json::json;

use crate::{
    commands::{node_timeout::ask_each_endpoint, recovery::recover::is_confirmed},
    exit::{CommandRefused, Exit, SiteOrderOutcomeUnknown},
    output::{
        Output,
        format::{legible_line, parse_duration, show_ms, show_time},
        stdio::{line, note},
        table::Table,
    },
};

#[derive(Debug, Args)]
#[command(
    after_help = "Name nodes of both sites as endpoints. docs/guides/sites.md describes the setup."
)]
pub(crate) struct DrArguments {
    #[command(subcommand)]
    command: DrCommand,
}

#[derive(Debug, Subcommand)]
enum DrCommand {
    /// Show which site is the primary, how far the standby is behind, and what a failover would lose
    Status,
    /// List failovers, switchovers and drills with their RTO and RPO
    History,
    /// Make the standby the primary, without losing a write
    Switchover(DryRunArguments),
    /// Make the standby the primary in place of a lost one
    Failover {
        #[command(flatten)]
        rehearsal: DryRunArguments,
        /// Even if the witness does not allow it, or to a fenced cluster; says what that gives up,
        /// and asks
        #[arg(long)]
        force: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Switch over to the site that was the first primary
    Failback(DryRunArguments),
    /// Switch over and back, as a test
    Drill(DryRunArguments),
    /// Take back a switchover or an ordered failover that has not taken effect
    Cancel {
        #[command(flatten)]
        rehearsal: DryRunArguments,
        /// Also a switchover that may have taken effect; stop the standby first
        #[arg(long)]
        force: bool,
    },
    /// Keep the standby from taking over by itself, for maintenance
    Pause {
        /// For how long, up to 24h
        #[arg(default_value = "1h", value_parser = parse_duration)]
        duration: Duration,
        #[command(flatten)]
        rehearsal: DryRunArguments,
    },
    /// End a pause
    Resume(DryRunArguments),
    /// Show the stored rules of the archive and of the pair, or change them
    Pair(pair::PairArguments),
}

#[derive(Debug, Args)]
struct DryRunArguments {
    /// Say what would happen, what would be lost and how long it would take
    #[arg(long)]
    dry_run: bool,
}

/// A site, and a client of the node that described it.
struct SiteProbe {
    client: Client,
    status: SiteStatus,
}

impl DrArguments {
    /// Whether the command may change the roles or the rules.
    pub(crate) const fn changes_something(&self) -> bool {
        match &self.command {
            DrCommand::Status | DrCommand::History => false,
            DrCommand::Pair(arguments) => arguments.changes_something(),
            _ => true,
        }
    }
}

pub(crate) async fn run(
    arguments: DrArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    Box::pin(dispatch(arguments, client, output)).await.map_err(|error| {
        let is_unknown = |call: &CallError| call.took_effect == TookEffect::Unknown;
        if error.downcast_ref().is_some_and(is_unknown) {
            error.context(SiteOrderOutcomeUnknown)
        } else {
            error
        }
    })
}

async fn dispatch(arguments: DrArguments, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let (order, DryRunArguments { dry_run }, force, yes) = match arguments.command {
        DrCommand::Status => return status(&probe_all(client).await?, output),
        DrCommand::History => return history(&probe_all(client).await?, output),
        DrCommand::Pair(arguments) => return pair::run(arguments, client, output).await,
        DrCommand::Cancel { rehearsal: DryRunArguments { dry_run }, force } => {
            let site = with_role(client, &["taking_over", "closed", "filling"]).await?;
            return pair::print_plan(
                &site.cancel_order(SiteRequest { dry_run, force }).await?.value,
                output,
            );
        }
        DrCommand::Pause { duration, rehearsal } => {
            let (site, mut request) =
                (with_role(client, &["standby", "primary"]).await?, PauseRequest::default());
            (request.duration_ms, request.dry_run) = (Some(whole_ms(duration)), rehearsal.dry_run);
            return pair::print_plan(&site.pause_failover(&request).await?.value, output);
        }
        DrCommand::Resume(DryRunArguments { dry_run }) => {
            let site = with_role(client, &["standby", "primary"]).await?;
            return pair::print_plan(&site.resume_failover(dry_run).await?.value, output);
        }
        DrCommand::Switchover(rehearsal) => (SiteCommand::Switchover, rehearsal, false, true),
        DrCommand::Failback(rehearsal) => (SiteCommand::Failback, rehearsal, false, true),
        DrCommand::Drill(rehearsal) => (SiteCommand::Drill, rehearsal, false, true),
        DrCommand::Failover { rehearsal, force, yes } => {
            (SiteCommand::Failover, rehearsal, force, yes)
        }
    };
    let sites = probe_all(client).await?;
    let is_fenced = |site: &SiteProbe| site.status.role == "fenced";
    if force && sites.len() > 1 && sites.iter().any(is_fenced) {
        let why = "a fenced cluster is among the endpoints, and a forced failover to it replaces the \
                   data of the others; nothing was done. Name only the endpoints of the site that \
                   is to take over";
        return Err(CommandRefused(why.to_owned()).into());
    }
    // If no site has the required role, the first one is asked: its refusal says what to do.
    let is_meant = |site: &&SiteProbe| {
        !is_fenced(site) && (site.status.role == "primary") != (order == SiteCommand::Failover)
    };
    let newest = sites.iter().filter(is_meant).max_by_key(|site| site.status.epoch);
    let client = &newest.unwrap_or(&sites[0]).client;
    if force && !dry_run {
        let plan = client.order_site(order, SiteRequest { dry_run: true, force }).await?.value;
        note(&preview(&plan));
        if !yes && !is_confirmed("Fail over")? {
            return Err(CommandRefused("not confirmed: nothing was done".to_owned()).into());
        }
    }
    let plan = client.order_site(order, SiteRequest { dry_run, force }).await?.value;
    line(&if output == Output::Json { json!(plan).to_string() } else { describe(&plan) })?;
    Ok(Exit::Done)
}

/// A client of the site with the first of these roles that any has; else of any site.
async fn with_role(client: &Client, roles: &[&str]) -> anyhow::Result<Client> {
    let sites = probe_all(client).await?;
    let found = roles.iter().find_map(|role| sites.iter().find(|site| site.status.role == *role));
    Ok(found.unwrap_or(&sites[0]).client.clone())
}

/// The status of each site among the endpoints, from its leader if that answers; never empty.
async fn probe_all(client: &Client) -> anyhow::Result<Vec<SiteProbe>> {
    let responses = ask_each_endpoint(client, Client::site).await.into_iter();
    let mut answers: Vec<SiteProbe> =
        responses.map(|(client, response)| SiteProbe { client, status: response.value }).collect();
    if answers.is_empty() {
        // Retry with the regular client, for the same timeout and error as in any other command.
        answers.push(SiteProbe { client: client.clone(), status: client.site().await?.value });
    }
    answers
        .sort_by_key(|probes| (probes.status.epoch, probes.status.leads, probes.status.revision));
    let best: BTreeMap<_, _> =
        answers.into_iter().map(|probes| (probes.status.cluster_id, probes)).collect();
    let mut sites: Vec<SiteProbe> = best.into_values().collect();
    sites.sort_by_key(|probes| probes.status.site.clone());
    Ok(sites)
}

fn status(sites: &[SiteProbe], output: Output) -> anyhow::Result<Exit> {
    let sites: Vec<&SiteStatus> = sites.iter().map(|probes| &probes.status).collect();
    if output == Output::Json {
        return line(&json!({ "sites": sites }).to_string()).map(|()| Exit::Done);
    }
    let mut table = Table::new(&["SITE", "ROLE", "EPOCH", "REVISION", "LAG", "PERMIT", "FAILOVER"]);
    let mut remarks = Vec::new();
    for site in &sites {
        let name = name(&site.site, site.cluster_id);
        table.row([
            name.clone(),
            site.role.clone(),
            site.epoch.to_string(),
            site.revision.to_string(),
            duration(site.lag_ms),
            duration(site.permit_ms),
            site.failover.clone(),
        ]);
        if site.role == "standby" {
            remarks
                .push(format!("A failover to {name} {}.", loss(site.revision, site.loss_ms_max)));
            if site.failover != "on" {
                remarks.push(format!(
                    "{name} does not take over by itself: failover = {}.",
                    site.failover
                ));
            }
        }
        if let Some(other) = &site.other
            && sites.iter().all(|site| site.cluster_id != other.cluster_id)
        {
            let (name, age) = (self::name(&other.site, other.cluster_id), show_ms(other.age_ms));
            remarks.push(format!(
                "Site {name} ({}) reported revision {} {age} ago.",
                other.endpoint, other.revision
            ));
        }
        remarks.extend(site.alarms.iter().map(|alarm| format!("alarm at {name}: {alarm}")));
    }
    line(table.show(output).trim_end())?;
    remarks.iter().try_for_each(|remark| line(&legible_line(remark)))?;
    Ok(Exit::Done)
}

fn history(sites: &[SiteProbe], output: Output) -> anyhow::Result<Exit> {
    let mut events = Vec::new();
    for SiteProbe { status, .. } in sites {
        events.extend(
            status.history.iter().map(|event| (name(&status.site, status.cluster_id), event)),
        );
    }
    events.sort_by_key(|(_site, event)| event.time_ms);
    if output == Output::Json {
        let with_site = events.iter().map(|(site, event)| {
            let mut event = json!(event);
            event["site"] = json!(site);
            event
        });
        return line(&json!({ "events": with_site.collect::<Vec<_>>() }).to_string())
            .map(|()| Exit::Done);
    }
    if events.is_empty() {
        note("nothing has happened yet");
        return Ok(Exit::Done);
    }
    let head = ["TIME (UTC)", "SITE", "EVENT", "EPOCH", "RTO", "RPO", "DETAIL"];
    let mut table = Table::new(&head).with_whole_last_column();
    for (site, event) in events {
        let beyond = if event.within_targets == Some(false) { "beyond the target: " } else { "" };
        table.row([
            show_time(event.time_ms),
            site,
            event.event.clone(),
            event.epoch.to_string(),
            duration(event.rto_ms),
            duration(event.rpo_ms),
            format!("{beyond}{}", event.detail),
        ]);
    }
    line(table.show(output).trim_end())?;
    Ok(Exit::Done)
}

fn describe(plan: &SitePlan) -> String {
    if plan.dry_run {
        return format!("{}\nNothing was changed.", preview(plan));
    }
    let (loss, ms, epoch) =
        (loss(plan.kept_revision, plan.loss_ms_max), plan.duration_ms, plan.epoch);
    format!("The primary takes writes in epoch {epoch}, after {ms} ms. The change {loss}.")
}

fn preview(plan: &SitePlan) -> String {
    let (loss, ms) = (loss(plan.kept_revision, plan.loss_ms_max), plan.duration_ms);
    let overrides = plan.overrides.iter().map(|fact| format!("It is forced although {fact}.\n"));
    let text: String = overrides.collect();
    format!("{}{text}It takes about {ms} ms and {loss}.", numbered(&plan.steps))
}

fn numbered(steps: &[String]) -> String {
    (1..).zip(steps).map(|(number, step)| format!("{number}. {step}\n")).collect()
}

fn loss(revision: u64, loss_ms_max: Option<u64>) -> String {
    match loss_ms_max {
        Some(0) => "loses no acknowledged write".to_owned(),
        Some(ms) => format!(
            "keeps every write up to revision {revision}, and loses those of the primary's last {} at most",
            show_ms(ms)
        ),
        None if revision == 0 => "keeps only what this cluster has".to_owned(),
        None => format!("keeps every write up to revision {revision}, and may lose all later ones"),
    }
}

fn name(site: &str, cluster_id: u64) -> String {
    if site.is_empty() { cluster_id.to_string() } else { site.to_owned() }
}

fn duration(ms: Option<u64>) -> String {
    ms.map_or("-".to_owned(), |ms| format!("{ms} ms"))
}
