//! Finds the site that a `dr` command is meant for, among the endpoints.
//!
//! A role alone does not tell: a primary that was replaced while it was cut off still calls itself the
//! primary. The epoch does, because it rises with every change of roles.

use std::collections::BTreeMap;

use mainstay_client::{Client, ClientOptions, SiteRole, SiteStatus};

use super::label;
use crate::{commands::node_timeout::ask_each_endpoint, exit::CommandRefused};

/// A site, and a client of the node that described it.
pub(super) struct ProbedSite {
    pub(super) client: Client,
    pub(super) status: SiteStatus,
}

/// The site that a command has to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recipient {
    /// For a switchover, a failback or a drill.
    Primary,
    /// For a failover.
    Standby,
    /// For a cancellation.
    SiteInChange,
    /// For a pause, which either site can order.
    EitherSite,
}

/// The sites among the endpoints, by name.
pub(super) struct SiteRouter {
    sites: Vec<ProbedSite>,
}

impl SiteRouter {
    /// Asks every endpoint. It finds no site if none responds or has an archive, and fails if it finds
    /// sites of different pairs.
    pub(super) async fn probe(client: &Client) -> Result<Self, CommandRefused> {
        let responses = ask_each_endpoint(client, Client::site).await.into_iter();
        let mut nodes: Vec<ProbedSite> = responses
            .map(|(client, response)| ProbedSite { client, status: response.value })
            .collect();
        // A node that is in no cluster yet has no role.
        if nodes.iter().any(|node| node.status.cluster_id != 0) {
            nodes.retain(|node| node.status.cluster_id != 0);
        }
        // The last node of each cluster is kept, which is its leader if that has responded.
        nodes.sort_by_key(|ProbedSite { status, .. }| {
            (status.epoch, !status.lacks_quorum, status.leads, status.revision)
        });
        let by_cluster: BTreeMap<_, _> =
            nodes.into_iter().map(|node| (node.status.cluster_id, node)).collect();
        let mut sites: Vec<ProbedSite> = by_cluster.into_values().collect();
        sites.sort_by_key(|site| site.status.site.clone());
        let router = Self { sites };
        check_one_pair(&router.statuses())?;
        Ok(router)
    }

    /// As [`Self::probe`], but fails if it finds no site.
    pub(super) async fn find(client: &Client) -> anyhow::Result<Self> {
        let mut router = Self::probe(client).await?;
        if router.sites.is_empty() {
            // Retry with the regular client, for the same timeout and error as in any other command.
            let status = client.site().await?.value;
            router.sites.push(ProbedSite { client: client.clone(), status });
        }
        Ok(router)
    }

    fn site(&self, cluster_id: u64) -> Option<&ProbedSite> {
        self.sites.iter().find(|site| site.status.cluster_id == cluster_id)
    }

    pub(super) fn statuses(&self) -> Vec<&SiteStatus> {
        self.sites.iter().map(|site| &site.status).collect()
    }

    /// The site to send a command to. If none has the right role, that is the one in the newest epoch,
    /// whose refusal says what to do.
    ///
    /// # Panics
    /// If no site was found.
    pub(super) async fn route(&self, recipient: Recipient) -> Result<&ProbedSite, CommandRefused> {
        let position = choose(&self.statuses(), recipient).expect("a site was found");
        let site = &self.sites[position];
        self.check_not_replaced(site.status.cluster_id).await?;
        Ok(site)
    }

    /// The standby of the newest epoch, if it is among the endpoints.
    pub(super) fn standby(&self) -> Option<&ProbedSite> {
        let site = &self.sites[choose(&self.statuses(), Recipient::Standby)?];
        (site.status.role() == SiteRole::Standby).then_some(site)
    }

    /// Whether this cluster takes itself for the primary, although another site is in a later epoch, by
    /// its own word or by its report at the witness.
    pub(super) fn is_replaced(&self, cluster_id: u64) -> bool {
        let Some(ProbedSite { status, .. }) = self.site(cluster_id) else { return false };
        let reported_role = status.other.as_ref().and_then(|other| other.role.as_deref());
        status.role() == SiteRole::Primary && reported_role == Some(&status.role)
            || successor_of(status, &self.statuses()).is_some()
    }

    /// Refuses a command for a primary that has been replaced. If that primary has lost its permit, the
    /// other site is asked even if it is not among the endpoints.
    pub(super) async fn check_not_replaced(&self, cluster_id: u64) -> Result<(), CommandRefused> {
        let Some(site) = self.site(cluster_id) else {
            return Ok(());
        };
        let unnamed = self.ask_unnamed_other_site(site).await;
        let mut known = self.statuses();
        known.extend(&unnamed);
        let Some(successor) = successor_of(&site.status, &known) else { return Ok(()) };
        Err(CommandRefused(format!(
            "{} has been replaced as the primary and does not know it yet: it is in epoch {}, and {} in \
             epoch {}. Nothing was done; name the endpoints of both sites, and see mainstay dr status",
            label(&site.status.site, cluster_id),
            site.status.epoch,
            label(&successor.site, successor.cluster_id),
            successor.epoch,
        )))
    }

    async fn ask_unnamed_other_site(&self, site: &ProbedSite) -> Option<SiteStatus> {
        let other = site.status.other.as_ref().filter(|_other| site.status.permit_ms == Some(0))?;
        if self.site(other.cluster_id).is_some() {
            return None;
        }
        let endpoints = vec![other.endpoint.parse().ok()?];
        let client =
            site.client.with_options(ClientOptions { endpoints, ..site.client.options().clone() });
        let status = client.site().await.ok()?.value;
        (status.cluster_id == other.cluster_id).then_some(status)
    }
}

/// Refuses the endpoints of unrelated clusters, among which a command might reach the wrong one. A new
/// or fenced cluster has not adopted its pair yet, and so is related to any.
fn check_one_pair(sites: &[&SiteStatus]) -> Result<(), CommandRefused> {
    let is_settled = |site: &&&SiteStatus| {
        matches!(site.role(), SiteRole::Primary | SiteRole::Standby) && site.pair_id.is_some()
    };
    let mut settled = sites.iter().filter(is_settled);
    let Some(one) = settled.next() else { return Ok(()) };
    let Some(other) = settled.find(|site| site.pair_id != one.pair_id) else { return Ok(()) };
    Err(CommandRefused(format!(
        "the endpoints belong to different clusters: {} and {} are no pair of sites. Nothing was \
         done; name only the nodes of one pair, and see mainstay status",
        one.cluster_id, other.cluster_id
    )))
}

/// The position of the site that a command goes to.
fn choose(sites: &[&SiteStatus], recipient: Recipient) -> Option<usize> {
    // A fenced cluster is no part of the pair, and counts its epochs by itself.
    let rank = |site: &SiteStatus| {
        let role = site.role();
        let is_in_pair = role != SiteRole::Fenced;
        let is_current = successor_of(site, sites).is_none();
        let suitability = match (recipient, &role) {
            (Recipient::SiteInChange, SiteRole::TakingOver) => 3,
            (Recipient::SiteInChange, SiteRole::Closed) => 2,
            (Recipient::SiteInChange, SiteRole::Filling)
            | (Recipient::Primary, SiteRole::Primary)
            | (Recipient::EitherSite, SiteRole::Primary | SiteRole::Standby) => 1,
            (Recipient::Standby, _) => u8::from(role != SiteRole::Primary),
            _ => 0,
        };
        (is_in_pair, is_current, suitability, site.epoch, role == SiteRole::Standby)
    };
    (0..sites.len()).rev().max_by_key(|position| rank(sites[*position]))
}

/// The site that shows that `site` is no longer the primary that it takes itself for.
fn successor_of<'a>(site: &SiteStatus, sites: &[&'a SiteStatus]) -> Option<&'a SiteStatus> {
    let is_later =
        |other: &&SiteStatus| other.role() != SiteRole::Fenced && other.epoch > site.epoch;
    sites.iter().copied().find(is_later).filter(|_other| site.role() == SiteRole::Primary)
}

#[cfg(test)]
mod tests {
    use super::{Recipient::*, *};

    #[test]
    fn sites_of_different_pairs_are_refused_unless_one_has_not_joined_its_pair() {
        let site = |role: &str, pair_id| SiteStatus {
            role: role.to_owned(),
            pair_id,
            ..SiteStatus::default()
        };
        for (role, pair_id, is_accepted) in [
            ("standby", Some(1), true),
            ("standby", Some(2), false),
            ("primary", Some(2), false),
            ("fenced", Some(2), true),
            ("standby", None, true),
        ] {
            let result = check_one_pair(&[&site("primary", Some(1)), &site(role, pair_id)]);
            assert_eq!(result.is_ok(), is_accepted, "{role} {pair_id:?}");
        }
    }

    #[test]
    fn a_command_goes_to_the_site_with_its_role_unless_that_has_been_replaced() {
        for (sites, recipient, wanted) in [
            ([("primary", 1), ("standby", 1)], Primary, 0),
            ([("primary", 1), ("standby", 1)], Standby, 1),
            ([("primary", 1), ("standby", 1)], EitherSite, 1),
            ([("primary", 1), ("primary", 2)], Primary, 1),
            ([("primary", 1), ("primary", 2)], Standby, 1),
            ([("primary", 1), ("primary", 2)], EitherSite, 1),
            ([("primary", 1), ("primary", 2)], SiteInChange, 1),
            ([("primary", 1), ("standby", 2)], Primary, 1),
            ([("standby", 1), ("primary", 2)], EitherSite, 1),
            ([("standby", 2), ("standby", 1)], Standby, 0),
            ([("closed", 1), ("taking_over", 1)], SiteInChange, 1),
            ([("fenced", 5), ("primary", 2)], Primary, 1),
            ([("fenced", 5), ("standby", 2)], Standby, 1),
        ] {
            let statuses = sites.map(|(role, epoch)| SiteStatus {
                role: role.to_owned(),
                epoch,
                ..SiteStatus::default()
            });
            assert_eq!(
                choose(&statuses.each_ref(), recipient),
                Some(wanted),
                "{recipient:?} {sites:?}"
            );
        }
    }
}
