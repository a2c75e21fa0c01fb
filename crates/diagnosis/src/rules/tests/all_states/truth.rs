//! What is true of two sites, their witness and their archive, and the views that follow from it.
//!
//! The sites are 0 (`a`, with n1 to n3) and 1 (`b`, with n4 to n6). Site a was the first primary. Each
//! state has lasted for a while, so that reports and permits have expired.

use mainstay_api::{OtherSite, SiteHistoryEvent, SiteStatus, WitnessStatus, WitnessVoter};

use crate::{
    Deployment, FactKind, NodeView, Unanswered,
    rules::tests::{NOW_MS, changed, raising, site, url, without},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SiteState {
    Up,
    /// Its third node is down.
    Degraded,
    /// Only its first node is up.
    NoQuorum,
    Down,
    /// It works, and the caller cannot reach it.
    Unreachable,
    /// It works, and rejects the caller's login.
    RejectsLogin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WitnessState {
    Up,
    /// Its voter in the third location is down.
    Degraded,
    NoQuorum,
    Down,
    /// It works, and these sites cannot reach it.
    UnreachableFrom(Reach),
}

/// One site or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Only(usize),
    Both,
}

/// How far site b has come with a takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Before,
    /// It has taken the permit, and has closed site a.
    During,
    After,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Truth {
    pub(super) sites: [SiteState; 2],
    pub(super) witness: WitnessState,
    pub(super) has_archive: bool,
    pub(super) stage: Stage,
    /// Whether `archive_ack` is `after`.
    pub(super) waits_for_archive: bool,
    pub(super) is_automatic: bool,
    /// The sites whose nodes the caller has listed.
    pub(super) asked: Reach,
}

const REACHES: [Reach; 3] = [Reach::Only(0), Reach::Only(1), Reach::Both];

impl Reach {
    fn has(self, site: usize) -> bool {
        self == Self::Both || self == Self::Only(site)
    }
}

pub(super) const fn name(site: usize) -> &'static str {
    ["a", "b"][site]
}

pub(super) fn site_of(cluster_id: u64) -> usize {
    usize::from(cluster_id != 101)
}

fn node_ids(site: usize) -> [u64; 3] {
    [1, 2, 3].map(|number| 3 * site as u64 + number)
}

impl Truth {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        use SiteState::{Degraded, Down, NoQuorum, RejectsLogin, Unreachable, Up};
        let states = [Up, Degraded, NoQuorum, Down, Unreachable, RejectsLogin];
        let mut witnesses = vec![
            WitnessState::Up,
            WitnessState::Degraded,
            WitnessState::NoQuorum,
            WitnessState::Down,
        ];
        witnesses.extend(REACHES.map(WitnessState::UnreachableFrom));
        let count = states.len().pow(2) * witnesses.len() * 3 * REACHES.len() * 8;
        (0..count).map(move |mut number| {
            let mut digit = |base: usize| {
                let digit = number % base;
                number /= base;
                digit
            };
            Self {
                sites: [(); 2].map(|()| states[digit(states.len())]),
                witness: witnesses[digit(witnesses.len())],
                stage: [Stage::Before, Stage::During, Stage::After][digit(3)],
                asked: REACHES[digit(REACHES.len())],
                has_archive: digit(2) == 0,
                waits_for_archive: digit(2) == 0,
                is_automatic: digit(2) == 0,
            }
        })
    }

    /// The site whose data counts.
    pub(super) fn primary(&self) -> usize {
        usize::from(self.stage != Stage::Before)
    }

    fn has_quorum(&self, site: usize) -> bool {
        !matches!(self.sites[site], SiteState::NoQuorum | SiteState::Down)
    }

    pub(super) fn responds(&self, site: usize) -> bool {
        matches!(self.sites[site], SiteState::Up | SiteState::Degraded | SiteState::NoQuorum)
    }

    pub(super) fn reads_witness(&self, site: usize) -> bool {
        match self.witness {
            WitnessState::Up | WitnessState::Degraded => true,
            WitnessState::NoQuorum | WitnessState::Down => false,
            WitnessState::UnreachableFrom(sites) => !sites.has(site),
        }
    }

    /// The role that a site takes itself to have. Site a needs a quorum and the archive to give way.
    fn role(&self, site: usize) -> &'static str {
        match (site, self.stage) {
            (0, Stage::After) if self.has_quorum(0) && self.has_archive => "standby",
            (0, _) | (_, Stage::After) => "primary",
            (_, Stage::Before) => "standby",
            (_, Stage::During) => "taking_over",
        }
    }

    /// Whether its report at the witness is fresh; at the primary, it then holds the permit.
    pub(super) fn reports(&self, site: usize) -> bool {
        let has_something_to_say = match self.role(site) {
            "standby" => self.has_archive,
            "primary" => site == self.primary(),
            _ => false,
        };
        has_something_to_say && self.has_quorum(site) && self.reads_witness(site)
    }

    pub(super) fn writer(&self) -> Option<usize> {
        let site = self.primary();
        let can_prove_role = self.has_archive || self.reports(site) && !self.waits_for_archive;
        (self.role(site) == "primary" && self.has_quorum(site) && can_prove_role).then_some(site)
    }

    pub(super) fn has_following_standby(&self) -> bool {
        let standby = 1 - self.primary();
        self.role(standby) == "standby" && self.reports(standby)
    }

    pub(super) fn would_take_over(&self) -> bool {
        self.has_following_standby() && self.is_automatic
    }

    /// The other site's report, as `reader` has last read it.
    fn report_for(&self, reader: usize) -> Option<OtherSite> {
        let other = 1 - reader;
        let role = match (reader, self.stage) {
            (0, Stage::During) if self.reads_witness(0) => "taking_over",
            (0, Stage::After) if self.reads_witness(0) || self.role(0) == "standby" => "primary",
            (0, _) => "standby",
            (_, Stage::Before) => "primary",
            (_, Stage::After) if self.role(0) == "standby" && self.reads_witness(0) => "standby",
            // Site b has overwritten the report of site a.
            _ => return None,
        };
        let is_fresh = self.reads_witness(reader) && self.reports(other);
        Some(OtherSite {
            site: name(other).to_owned(),
            cluster_id: 100 + node_ids(other)[0],
            endpoint: url(node_ids(other)[0]),
            revision: 9,
            age_ms: if is_fresh { 500 } else { 60_000 },
            role: Some(role.to_owned()),
            open: Some(role == "primary" && (!is_fresh || self.writer() == Some(other))),
        })
    }

    fn witness_for(&self, reader: usize) -> WitnessStatus {
        let up = match self.witness {
            WitnessState::Degraded => 2,
            WitnessState::NoQuorum => 1,
            _ if self.reads_witness(reader) => 3,
            _ => 0,
        };
        let voter = |(number, site): (u32, &str)| WitnessVoter {
            name: format!("w{number}"),
            site: site.to_owned(),
            healthy: number <= up,
        };
        let voters = (1..).zip(["a", "b", "c"]).map(voter).filter(|_voter| up > 0).collect();
        WitnessStatus { cluster_id: 7, readable: self.reads_witness(reader), voters }
    }

    fn describe(&self, site: usize, status: &mut SiteStatus) {
        let (is_primary, has_permit) = (self.role(site) == "primary", self.reports(site));
        let has_taken_over = site == 1 && self.stage == Stage::After;
        status.epoch = 1 + u64::from(self.stage == Stage::After && (site == 1 || !is_primary));
        status.open = self.writer() == Some(site);
        status.failover = if self.is_automatic { "on" } else { "observe" }.to_owned();
        status.permit_ms = is_primary.then_some(if has_permit { 9_000 } else { 0 });
        let knows_loss =
            self.has_following_standby() && self.has_quorum(site) && self.reads_witness(site);
        status.loss_ms_max = knows_loss.then_some(if self.waits_for_archive { 0 } else { 5_000 });
        status.other = self.report_for(site);
        status.other_endpoints = node_ids(1 - site).map(url).into();
        status.witness = Some(self.witness_for(site));
        status.needs_archive = self.waits_for_archive || status.permit_ms == Some(0);
        let event = "failover".to_owned();
        let failover = SiteHistoryEvent { time_ms: NOW_MS - 60_000, event, ..Default::default() };
        status.history.extend(has_taken_over.then_some(failover));
    }

    fn alarms(&self, site: usize) -> Vec<(FactKind, &'static str)> {
        let (role, reads, is_open) =
            (self.role(site), self.reads_witness(site), self.writer() == Some(site));
        let is_replaced = role == "primary" && site != self.primary();
        let is_known = reads && !is_replaced;
        let alarms = [
            (!reads, FactKind::WitnessAway, "the witness cannot be used: refused"),
            (reads && is_replaced, FactKind::WitnessAway, "another cluster has the permit"),
            (reads && self.witness == WitnessState::Degraded, FactKind::WitnessDegraded, "a voter"),
            (role == "primary" && !is_open, FactKind::RoleUnproven, "closed"),
            (is_open && !self.reports(site), FactKind::NoPermit, "no permit"),
            (
                is_known && role == "primary" && !self.has_following_standby(),
                FactKind::NoStandby,
                "alone",
            ),
            (
                is_known && role == "standby" && !self.reports(1 - site),
                FactKind::PermitExpired,
                "expired",
            ),
            (!self.has_archive && role == "primary", FactKind::Unarchived, "timed out"),
            (!self.has_archive && role != "primary", FactKind::SiteError, "timed out"),
        ];
        alarms.into_iter().filter_map(|(holds, kind, text)| holds.then_some((kind, text))).collect()
    }

    /// The views of the site's nodes that run.
    fn views(&self, number: usize) -> Vec<NodeView> {
        let views = site(name(number), self.role(number), |status| self.describe(number, status));
        let dead = match self.sites[number] {
            SiteState::Degraded => 2,
            SiteState::NoQuorum => 1,
            _ => 3,
        };
        changed(without(raising(views, &self.alarms(number)), &node_ids(number)[dead..]), |view| {
            let node = &mut view.cluster.node;
            node.read_only =
                (self.writer() != Some(number)).then(|| "disaster_recovery".to_owned());
            node.trouble = (!self.has_quorum(number)).then(|| "there is no quorum".to_owned());
            view.backup.archives = number == self.primary() && self.has_quorum(number);
            view.backup.trouble = (!self.has_archive).then(|| "timed out".to_owned());
        })
    }

    /// The model that an examination builds, from the listed endpoints on.
    pub(super) fn observed(&self) -> Deployment {
        let running: Vec<NodeView> =
            (0..2).filter(|it| self.responds(*it)).flat_map(|it| self.views(it)).collect();
        let listed = match self.asked {
            Reach::Only(site) => vec![node_ids(site)[0]],
            Reach::Both => [node_ids(0), node_ids(1)].concat(),
        };
        Deployment::examined(listed.into_iter().map(url).collect(), NOW_MS, |endpoint, named| {
            let site = usize::from(node_ids(0).into_iter().all(|id| url(id) != endpoint));
            let silent = Unanswered::new(endpoint, "refused".to_owned(), named);
            match running.iter().find(|view| view.endpoint == endpoint) {
                Some(view) => Ok(view.clone()),
                None if self.sites[site] == SiteState::RejectsLogin => Err(silent.rejected()),
                None => Err(silent),
            }
        })
    }
}
