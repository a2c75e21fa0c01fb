//! An operator who does what the headline of `mainstay status` advises while no site takes writes.
//!
//! If that does not end the outage, the operator tries every command that loses nothing. One that ends
//! it should have been the advice. The operator knows the address of only one node.

use mainstay_client::{
    Client, PauseRequest, RulesRequest, SiteCommand, SiteRequest, diagnosis::Condition,
    doctor::examine,
};
use mainstay_tools::scenario::Fault;

use crate::{
    checkers::Rule,
    simulated::addresses::client_url,
    sites::{
        failure_episodes::{RTO_MS, order_switchover},
        pair_driver::TwoSiteDriver,
    },
    timeline::FaultKind,
};

/// How long the sites get to end an outage by themselves, beyond the permit, in milliseconds.
const PATIENCE_MS: u64 = 25_000;

/// How soon writes must be acknowledged after a command has succeeded, in milliseconds.
const EFFECT_MS: u64 = 10_000;

/// How often the operator asks for the status.
const LOOKS: u32 = 3;

/// Long enough for the checker to judge the verdicts of a state, in milliseconds.
const VERDICTS_MS: u64 = 9_000;

/// The procedure that starts all nodes of a site with empty data directories.
const REFILL_PAGE: &str = "docs/runbook/lost-site.md#a-site-has-lost-its-majority";

/// A command that needs no `--force`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remedy {
    Cancel,
    Failover,
    /// A failover, if its dry run says that it loses nothing.
    LosslessFailover,
    WriteWithoutArchive,
}

impl Remedy {
    const LOSSLESS: [Self; 3] = [Self::Cancel, Self::LosslessFailover, Self::WriteWithoutArchive];

    /// `None` for a command that only shows something.
    fn of_command(command: &str) -> Option<Self> {
        match command {
            "mainstay dr cancel" => Some(Self::Cancel),
            "mainstay dr failover" => Some(Self::Failover),
            "mainstay dr failover --dry-run" => Some(Self::LosslessFailover),
            "mainstay dr pair set archive_ack=before" => Some(Self::WriteWithoutArchive),
            _ => None,
        }
    }

    /// Tries it at each site that runs, and returns whether one has carried it out.
    fn apply(self, pair: &mut TwoSiteDriver<'_>) -> bool {
        let first = pair.primary();
        [1 - first, first]
            .into_iter()
            .any(|site| pair.running(site).next().is_some() && self.apply_at(pair, site))
    }

    fn apply_at(self, pair: &mut TwoSiteDriver<'_>, site: u32) -> bool {
        let fail_over = async |client: Client, dry_run| {
            client.order_site(SiteCommand::Failover, SiteRequest { dry_run, force: false }).await
        };
        match self {
            Self::Cancel => pair.order(site, "dr cancel", async |client| {
                client.cancel_order(SiteRequest::default()).await
            }),
            Self::Failover => {
                pair.order(site, "dr failover", move |client| fail_over(client, false))
            }
            Self::LosslessFailover => {
                let leader = pair.leader_of(site);
                let plan = pair.call(leader, move |client| fail_over(client, true));
                pair.wait_until(EFFECT_MS, |_pair| plan.is_ready());
                let plan = plan.take().and_then(Result::ok);
                plan.is_some_and(|plan| plan.value.loss_ms_max == Some(0))
                    && Self::Failover.apply_at(pair, site)
            }
            Self::WriteWithoutArchive => {
                let mut request = RulesRequest::default();
                request.archive_ack = Some("before".to_owned());
                // The change may take effect even if its response is lost.
                (pair.allowances.acknowledges_early, pair.allowances.has_other_rules) =
                    (true, true);
                pair.order(site, "dr pair set", async move |client| {
                    client.set_pair_rules(&request).await
                })
            }
        }
    }
}

/// Follows the advice if the faults that are in force keep both sites from taking writes.
pub(crate) fn follow_the_advice(pair: &mut TwoSiteDriver<'_>) {
    // Otherwise a command might fail once by chance, and succeed when it is tried again.
    pair.fail_calls(0);
    pair.bucket().end_faults();
    if takes_writes_within(pair, pair.permit_ms_max() + PATIENCE_MS) {
        return;
    }
    let mut headline = String::new();
    for _look in 0..LOOKS {
        let running: Vec<u32> =
            pair.site_nodes().into_iter().filter(|it| pair.state(*it).is_some()).collect();
        let node = if running.is_empty() { 0 } else { *pair.rng().pick(&running) };
        let main = ask_for_status(pair, node);
        headline = main.as_ref().map_or_else(|| "no response".to_owned(), ToString::to_string);
        let command = main.and_then(|main| main.advice?.command).unwrap_or_default();
        let is_followed = Remedy::of_command(&command).is_some_and(|remedy| remedy.apply(pair));
        if takes_writes_within(pair, if is_followed { EFFECT_MS } else { 2_000 }) {
            return pair
                .roles(|roles| roles.episodes.add("outages-ended-by-advice", is_followed.into()));
        }
    }
    for remedy in Remedy::LOSSLESS {
        if takes_writes_within(pair, 1_000) {
            return;
        }
        if remedy.apply(pair) && takes_writes_within(pair, EFFECT_MS) {
            return pair.require(false, Rule::AdviceEndsOutage, || {
                format!(
                    "{remedy:?} has ended an outage without a loss, but the status said: {headline}"
                )
            });
        }
    }
    pair.roles(|roles| roles.episodes.add("outages-without-remedy", 1));
}

/// The main condition of `mainstay status` with `node` as its only endpoint.
fn ask_for_status(pair: &mut TwoSiteDriver<'_>, node: u32) -> Option<Condition> {
    let endpoints = vec![client_url(node).parse().expect("a simulated host has a URL")];
    let status =
        pair.call(node, async move |client| examine(&client, endpoints).await.diagnosis.main);
    pair.wait_until(60_000, |_pair| status.is_ready());
    status.take().inspect(|main| pair.note(format!("status: {main}")))
}

/// A majority of one site is lost for good. The other site takes writes, so the survivor's status must
/// advise to fill its site again, which the operator then does.
pub(crate) fn lose_a_majority(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.avoid_stale_data();
    let site = if pair.rng().percent(70) { primary } else { 1 - primary };
    let (mut nodes, since_us) = (pair.sites.cluster(site), pair.now_us());
    pair.rng().shuffle(&mut nodes);
    nodes[1..].iter().for_each(|node| pair.cut_power(*node));
    pair.require_write(1 - site, since_us, RTO_MS, FaultKind::LostSite);
    pair.run_for(pair.allowed_ms(VERDICTS_MS));
    let main = ask_for_status(pair, nodes[0]);
    let page = main.as_ref().and_then(|main| main.advice.as_ref()?.page.as_deref());
    pair.require(page == Some(REFILL_PAGE) || pair.is_over(), Rule::AdviceKeepsWrites, || {
        format!("site {} takes writes, and the status at site {site} is {main:?}", 1 - site)
    });
    pair.rebuild(site);
    nodes.iter().for_each(|node| pair.restart(*node));
}

/// Writes at the site that opened last until a write is acknowledged, for at most `ms` milliseconds and
/// what slow links and disks add; returns whether one was.
fn takes_writes_within(pair: &mut TwoSiteDriver<'_>, ms: u64) -> bool {
    let since_us = pair.now_us();
    let end_us = since_us + pair.allowed_ms(ms) * 1_000;
    let is_acknowledged = |pair: &TwoSiteDriver<'_>| {
        pair.roles(|roles| [0, 1].iter().any(|site| roles.first_write(*site, since_us).is_some()))
    };
    while !is_acknowledged(pair) && pair.now_us() < end_us && !pair.is_over() {
        let leader = pair.leader_of(pair.primary());
        pair.write_through(leader, leader, 8);
        pair.wait_until(1_000, is_acknowledged);
    }
    is_acknowledged(pair) || pair.is_over()
}

/// Something stops the writes of a pair whose standby may not take over by itself.
pub(crate) fn end_an_outage_by_hand(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let is_paused = pair.rng().percent(30);
    if is_paused {
        let mut request = PauseRequest::default();
        request.duration_ms = Some(3_600_000);
        pair.order(primary, "dr pause", async move |client| client.pause_failover(&request).await);
    } else if pair.rng().percent(85) {
        let mut request = RulesRequest::default();
        request.failover = Some((*pair.rng().pick(&["observe", "observe", "off"])).to_owned());
        pair.allowances.has_other_rules = true;
        pair.order(primary, "dr pair set", async move |client| {
            client.set_pair_rules(&request).await
        });
    }
    pair.run_for(3_000);
    stop_the_writes(pair, primary);
    follow_the_advice(pair);
    if is_paused && pair.settle().is_ok() {
        pair.begin("resume-the-failover");
        let resume = async |client: Client| client.resume_failover(false).await;
        let is_resumed = (0..10).any(|_attempt| pair.order(pair.primary(), "dr resume", resume));
        pair.require(is_resumed, Rule::SitesConverge, || "the pause cannot be ended".to_owned());
    }
}

fn stop_the_writes(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (nodes, standby) = (pair.sites.cluster(primary), pair.sites.cluster(1 - primary));
    match pair.rng().below(8) {
        0 => nodes.iter().for_each(|node| pair.kill_process(*node)),
        1 => nodes[..=nodes.len() / 2].iter().for_each(|node| pair.cut_power(*node)),
        2 | 3 => pair.bucket().cut_off(&nodes),
        4 => pair.bucket().cut_off(&pair.site_nodes()),
        5 => {
            let _until_healed = pair.inject(Fault::Partition, &nodes);
            pair.bucket().cut_off(&nodes);
        }
        6 => {
            order_switchover(pair, primary);
            standby.iter().for_each(|node| pair.kill_process(*node));
        }
        _ => {
            standby.iter().for_each(|node| pair.kill_process(*node));
            pair.bucket().cut_off(&nodes);
        }
    }
    if pair.rng().percent(10) {
        pair.sites.cluster(pair.sites.witness).into_iter().for_each(|node| pair.cut_power(node));
    }
}
