//! `mainstay dr`: a primary and its standby.
//!
//! The endpoints may name nodes of both sites. The `router` asks all of them, and finds the site that a
//! command is meant for.

mod pair;
mod router;

use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use mainstay_admin::tables::{self, site_name};
use mainstay_client::{
    Client, FailoverState, PauseRequest, SiteCommand, SitePlan, SiteRequest, SiteRole, SiteStatus,
};
use mainstay_world::whole_ms;
use serde::Serialize;
use serde_json::json;

use self::router::{Recipient, SiteRouter};
use crate::{
    exit::{CommandRefused, Exit, UnknownOutcome},
    output::{
        Output,
        confirmation::is_confirmed,
        format::{legible_line, parse_duration, show_ms},
        stdio::{line, note},
        table::Table,
    },
};

#[derive(Debug, Args)]
#[command(
    after_help = "Name nodes of both sites as endpoints. docs/operate/second-site.md describes the setup."
)]
pub(crate) struct DrArguments {
    #[command(subcommand)]
    command: DrCommand,
}

#[derive(Debug, Subcommand)]
enum DrCommand {
    /// Show which site is the primary, how far the standby is behind, and what a failover would lose
    Status,
    /// List failovers, switchovers and drills with their downtime (RTO) and data loss (RPO)
    History,
    /// Make the standby the primary, without losing a write
    Switchover(SwitchoverArguments),
    /// Promote the standby to primary after the primary site is lost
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
    /// Switch back to the site that was the primary originally
    Failback(SwitchoverArguments),
    /// Test both sites by switching over to the standby and back
    Drill(DryRunArguments),
    /// Cancel a switchover or a manual failover that has not taken effect yet
    Cancel {
        #[command(flatten)]
        rehearsal: DryRunArguments,
        /// Also a switchover that may have taken effect; stop the standby first
        #[arg(long)]
        force: bool,
    },
    /// Pause automatic failover, for example during maintenance
    Pause {
        /// For how long, up to 24h
        #[arg(default_value = "1h", value_parser = parse_duration)]
        duration: Duration,
        #[command(flatten)]
        rehearsal: DryRunArguments,
    },
    /// Resume automatic failover after `dr pause`
    Resume(DryRunArguments),
    /// Show or change the archive and failover rules that both sites share
    Pair(pair::PairArguments),
}

#[derive(Debug, Args)]
struct DryRunArguments {
    /// Say what would happen, what would be lost and how long it would take
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct SwitchoverArguments {
    /// The site that is to be the primary, by its name or cluster id. If it is the primary already,
    /// the command succeeds and changes nothing
    #[arg(long, value_name = "SITE")]
    to: Option<String>,
    #[command(flatten)]
    rehearsal: DryRunArguments,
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
    let done = Box::pin(dispatch(arguments, client, output)).await;
    done.map_err(|error| UnknownOutcome::SiteOrder.mark(error))
}

async fn dispatch(arguments: DrArguments, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let router = match arguments.command {
        // A node without an archive is no site, but has the rules and can change them.
        DrCommand::Pair(_) => SiteRouter::probe(client).await?,
        _ => SiteRouter::find(client).await?,
    };
    match arguments.command {
        DrCommand::Pair(arguments) => pair::run(arguments, &router, client, output).await,
        DrCommand::Status => status(&router, output),
        DrCommand::History => history(&router.statuses(), output),
        DrCommand::Cancel { rehearsal: DryRunArguments { dry_run }, force } => {
            let site = &router.route(Recipient::SiteInChange).await?.client;
            pair::print_plan(
                &site.cancel_order(SiteRequest { dry_run, force }).await?.value,
                output,
            )
        }
        DrCommand::Pause { duration, rehearsal } => {
            let site = &router.route(Recipient::EitherSite).await?.client;
            let mut request = PauseRequest::default();
            (request.duration_ms, request.dry_run) = (Some(whole_ms(duration)), rehearsal.dry_run);
            pair::print_plan(&site.pause_failover(&request).await?.value, output)
        }
        DrCommand::Resume(DryRunArguments { dry_run }) => {
            let site = &router.route(Recipient::EitherSite).await?.client;
            pair::print_plan(&site.resume_failover(dry_run).await?.value, output)
        }
        DrCommand::Switchover(arguments) => {
            switch_over(&router, SiteCommand::Switchover, arguments, output).await
        }
        DrCommand::Failback(arguments) => {
            switch_over(&router, SiteCommand::Failback, arguments, output).await
        }
        DrCommand::Drill(rehearsal) => {
            let arguments = SwitchoverArguments { to: None, rehearsal };
            switch_over(&router, SiteCommand::Drill, arguments, output).await
        }
        DrCommand::Failover { rehearsal: DryRunArguments { dry_run }, force, yes } => {
            fail_over(&router, SiteRequest { dry_run, force }, yes, output).await
        }
    }
}

/// Orders a switchover, a failback or a drill at the primary.
async fn switch_over(
    router: &SiteRouter,
    order: SiteCommand,
    SwitchoverArguments { to, rehearsal: DryRunArguments { dry_run } }: SwitchoverArguments,
    output: Output,
) -> anyhow::Result<Exit> {
    let site = router.route(Recipient::Primary).await?;
    let plan = match &to {
        Some(to) => site.client.switch_over_to(to, dry_run).await?.value,
        None => site.client.order_site(order, SiteRequest { dry_run, force: false }).await?.value,
    };
    let own = label(&site.status.site, site.status.cluster_id);
    if to.is_some() && plan.epoch == site.status.epoch {
        let text = format!("Nothing was changed: {own} is the primary already.");
        return print_plan(&plan, &text, output);
    }
    let primary = if order == SiteCommand::Drill {
        own
    } else {
        // A standby that has only just begun to report was not known when the primary was probed.
        let other = match site.status.other.clone() {
            None => site.client.site().await.ok().and_then(|status| status.value.other),
            known => known,
        };
        other.map_or("the other site".to_owned(), |other| label(&other.site, other.cluster_id))
    };
    print_plan(&plan, &describe(&plan, &primary), output)
}

async fn fail_over(
    router: &SiteRouter,
    request: SiteRequest,
    is_confirmed_already: bool,
    output: Output,
) -> anyhow::Result<Exit> {
    let sites = router.statuses();
    if request.force && sites.len() > 1 && sites.iter().any(|site| site.role() == SiteRole::Fenced)
    {
        let why = "a fenced cluster is among the endpoints, and a forced failover to it replaces the \
                   data of the others; nothing was done. Name only the endpoints of the site that \
                   is to take over";
        return Err(CommandRefused(why.to_owned()).into());
    }
    let site = router.route(Recipient::Standby).await?;
    if request.force && !request.dry_run {
        let rehearsal = SiteRequest { dry_run: true, ..request };
        note(&preview(&site.client.order_site(SiteCommand::Failover, rehearsal).await?.value));
        if !is_confirmed_already {
            confirm_order("Fail over")?;
        }
    }
    let plan = site.client.order_site(SiteCommand::Failover, request).await?.value;
    let primary = label(&site.status.site, site.status.cluster_id);
    print_plan(&plan, &describe(&plan, &primary), output)
}

fn confirm_order(question: &str) -> anyhow::Result<()> {
    ensure!(is_confirmed(question)?, CommandRefused("not confirmed: nothing was done".to_owned()));
    Ok(())
}

fn print_plan(plan: &impl Serialize, text: &str, output: Output) -> anyhow::Result<Exit> {
    line(&if output == Output::Json { json!(plan).to_string() } else { text.to_owned() })?;
    Ok(Exit::Done)
}

fn status(router: &SiteRouter, output: Output) -> anyhow::Result<Exit> {
    let sites = router.statuses();
    if output == Output::Json {
        return line(&json!({ "sites": sites }).to_string()).map(|()| Exit::Done);
    }
    let mut remarks = Vec::new();
    for site in &sites {
        let name = site_name(&site.site, site.cluster_id);
        if site.cluster_id == 0 {
            remarks.push("This node is in no cluster; see mainstay status.".to_owned());
            continue;
        }
        if site.lacks_quorum {
            remarks.push(format!("{name} has no quorum; see mainstay status."));
        }
        if router.is_replaced(site.cluster_id) {
            remarks.push(format!(
                "{name} is in an earlier epoch: it has been replaced, and does not know it yet."
            ));
        }
        if site.role() == SiteRole::Standby {
            remarks
                .push(format!("A failover to {name} {}.", loss(site.revision, site.loss_ms_max)));
            if site.failover() != FailoverState::On {
                remarks.push(format!(
                    "{name} does not take over by itself: failover = {}.",
                    site.failover
                ));
            } else if let Some(ttl) = site.loss_ms_max.and(site.permit_ttl_ms).map(show_ms) {
                remarks.push(format!(
                    "{name} takes over by itself when the primary's permit expires, which lasts at \
                     most {ttl} without a renewal."
                ));
            }
        }
        if let Some(other) = &site.other
            && sites.iter().all(|site| site.cluster_id != other.cluster_id)
        {
            let (name, age) = (site_name(&other.site, other.cluster_id), show_ms(other.age_ms));
            remarks.push(format!(
                "Site {name} ({}) reported revision {} {age} ago.",
                other.endpoint, other.revision
            ));
        }
        remarks.extend(site.alarms.iter().map(|alarm| format!("alarm at {name}: {alarm}")));
    }
    let shown = |site: &&SiteStatus| match router.is_replaced(site.cluster_id) {
        true => SiteStatus { role: "replaced".to_owned(), ..(*site).clone() },
        false if site.cluster_id == 0 => SiteStatus { role: "none".to_owned(), ..(*site).clone() },
        false => (*site).clone(),
    };
    let rows: Vec<SiteStatus> = sites.iter().map(shown).collect();
    line(Table::from(tables::sites(&rows.iter().collect::<Vec<_>>())).show(output).trim_end())?;
    remarks.iter().try_for_each(|remark| line(&legible_line(remark)))?;
    Ok(Exit::Done)
}

fn history(sites: &[&SiteStatus], output: Output) -> anyhow::Result<Exit> {
    let mut events = Vec::new();
    for status in sites {
        events.extend(
            status.history.iter().map(|event| (site_name(&status.site, status.cluster_id), event)),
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
    line(Table::from(tables::site_history(events)).show(output).trim_end())?;
    Ok(Exit::Done)
}

/// The result of an order after which the site `primary` takes writes.
fn describe(plan: &SitePlan, primary: &str) -> String {
    if plan.dry_run {
        return format!("{}\nNothing was changed.", preview(plan));
    }
    let (loss, ms, epoch) =
        (loss(plan.kept_revision, plan.loss_ms_max), plan.duration_ms, plan.epoch);
    format!(
        "The primary takes writes in epoch {epoch}, after {ms} ms. The change {loss}.\n\
         The primary is now {primary}."
    )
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

/// What to call a site in a sentence.
fn label(site: &str, cluster_id: u64) -> String {
    if site.is_empty() { format!("cluster {cluster_id}") } else { format!("site {site}") }
}
