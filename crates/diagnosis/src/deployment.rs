//! The model of a deployment: what runs where, and in which state. It judges nothing.

use std::collections::BTreeMap;

use mainstay_api::{
    Backup, Fact, FailoverState, Integrity, MemberDamage, ReadOnly, Repairs, SiteStatus, Times,
    Warnings, WitnessVoter,
};

use crate::{
    named_enum::named_enum,
    table::FactKind,
    view::{Unanswered, other_site_urls},
};

/// A primary reports every second, and a standby reads that twice as often.
pub(crate) const REPORT_LATE_MS: u64 = 2_500;

/// Everything that is known about a cluster, or a pair of sites, at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Deployment {
    /// The time of the observation, in milliseconds since 1970.
    pub now_ms: u64,
    /// The clusters, by name: one, two sites, or none if no member responded.
    pub sites: Vec<Site>,
    /// The witness, if a site uses one.
    pub witness: Option<Witness>,
    /// The archive, if there is one.
    pub archive: Option<Archive>,
    /// The nodes that responded and are in no cluster.
    pub outsiders: Vec<Outsider>,
    /// The endpoints that sent no report and belong to no known member.
    pub unanswered: Vec<Unanswered>,
}

/// One cluster.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Site {
    /// Its name; may be empty.
    pub name: String,
    /// Its cluster.
    pub cluster_id: u64,
    /// The cluster whose id names its archive, which both sites of a pair share.
    pub pair_id: Option<u64>,
    /// Its epoch; 0 if none of its nodes responded.
    pub epoch: u64,
    /// Its part in a pair of sites.
    pub role: SiteRole,
    /// Its leader, if that has a quorum.
    pub leader: Option<u64>,
    /// Its term; 0 if none of its nodes responded.
    pub term: u64,
    /// Its newest known revision.
    pub revision: u64,
    /// The number of working voters minus the quorum. A voter that was asked and did not respond is
    /// not counted, but while its peers hear it, that alone does not make the number negative.
    pub failures_tolerated: i64,
    /// Its members, by name; empty if the site is known only from its report at the witness.
    pub members: Vec<Member>,
    /// The connections from each member that responded to every other member.
    pub links: Vec<Link>,
    /// Why the cluster as a whole refuses writes, if it does.
    pub read_only: Option<ReadOnly>,
    /// Permit, lag, alarms and history, preferably from its leader; `None` without an archive.
    pub status: Option<SiteStatus>,
    /// The alarms of that status, as facts.
    pub alarm_facts: Vec<Fact>,
    /// The age of its last report at the witness, as the other site read it.
    pub report_age_ms: Option<u64>,
    /// Whether a site that reads the witness finds a recent report of it there.
    pub is_reporting: bool,
    /// Whether that report is not late, and says that it takes writes.
    pub reports_writes: bool,
    /// Whether none of its nodes responded, and its reports have stopped.
    pub is_lost: bool,
    /// The cluster that has replaced it as the primary, if it does not know that yet. Its role is then
    /// [`SiteRole::Closed`].
    pub replaced_by: Option<u64>,
    /// The times of each member that reported them, by its id.
    pub times: BTreeMap<u64, Times>,
    /// The warnings of each member that responded, by its id.
    pub warnings: BTreeMap<u64, Warnings>,
    /// What each member that responded has verified, by its id.
    pub integrity: BTreeMap<u64, Integrity>,
    /// The repairs of each member that responded, by its id.
    pub repairs: BTreeMap<u64, Repairs>,
}

named_enum! {
    /// The part of a cluster in a pair of sites.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum SiteRole {
        /// Nothing indicates a second site.
        #[default]
        Single = "single",
        /// It takes the writes.
        Primary = "primary",
        /// It follows the primary through the archive.
        Standby = "standby",
        /// A new standby that is loading the primary's data.
        Filling = "filling",
        /// A standby that is becoming the primary.
        TakingOver = "taking_over",
        /// A primary that is becoming the standby.
        Closed = "closed",
        /// Another cluster holds the name of this site.
        Fenced = "fenced",
    }
}

/// One member of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its node id.
    pub id: u64,
    /// Its name; two members share one during a replacement.
    pub name: String,
    /// Its failure zone, or empty.
    pub zone: String,
    /// Its address for peers.
    pub peer_address: String,
    /// Its URLs for clients.
    pub client_urls: Vec<String>,
    /// Its role.
    pub role: MemberRole,
    /// Whether it works.
    pub state: MemberState,
    /// Whether its own view is part of the model.
    pub responded: bool,
    /// Whether it has started so recently that its peers may not have connected to it yet.
    pub has_just_started: bool,
    /// Why its client address did not respond, if it was asked.
    pub error: Option<String>,
    /// For how long no member has heard it, if it is down and that is known.
    pub silent_ms: Option<u64>,
    /// The committed entries that it has not applied, if it responded.
    pub lag: Option<u64>,
    /// Why it refuses writes, if it does.
    pub read_only: Option<ReadOnly>,
    /// Why it cannot serve requests, as a sentence.
    pub trouble: Option<String>,
    /// The member of the same name that it replaces.
    pub replaces: Option<u64>,
    /// The facts that it has stated; empty if it did not respond.
    pub facts: Vec<Fact>,
}

named_enum! {
    /// The role of a member.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum MemberRole {
        /// It leads a quorum.
        Leader = "leader",
        /// Any other voter.
        #[default]
        Follower = "follower",
        /// It has no vote.
        Learner = "learner",
    }
}

named_enum! {
    /// Whether a member works.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum MemberState {
        /// It takes part in its cluster.
        #[default]
        Up = "up",
        /// Its peers hear it, but its client address did not respond.
        Unreachable = "unreachable",
        /// It responded, but has no contact with the leader that the others follow.
        CutOff = "cut off",
        /// It did not respond, and no member that did hears it.
        Down = "down",
        /// Its place is reserved, and no node has claimed it yet.
        Reserved = "reserved",
    }
}

/// The connection from one member to another.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Link {
    /// The member that reported it.
    pub from: u64,
    /// Its peer.
    pub to: u64,
    /// Whether heartbeats arrive from the peer.
    pub is_up: bool,
    /// The usual round trip, if the link is up and it was measured.
    pub round_trip_ms: Option<f64>,
}

/// The witness of two sites, as they report it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Witness {
    /// Why a site cannot use it; `None` if it works.
    pub error: Option<String>,
    /// Its voters; empty if no site has found them out.
    pub voters: Vec<WitnessVoter>,
}

impl Witness {
    /// The voters that are up.
    pub fn working_voters(&self) -> impl Iterator<Item = &WitnessVoter> {
        self.voters.iter().filter(|voter| voter.healthy)
    }

    /// The number of voters that it needs.
    pub(crate) const fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether it would lose its quorum together with `site`.
    pub(crate) fn falls_with(&self, site: &Site) -> bool {
        let is_elsewhere = |voter: &&WitnessVoter| site.name.is_empty() || voter.site != site.name;
        !self.voters.is_empty()
            && self.working_voters().filter(is_elsewhere).count() < self.quorum()
    }
}

/// The archive, as the node that writes it reports it, or else another.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Archive {
    /// Where it is, without credentials.
    pub location: String,
    /// What is wrong with it; `None` if it works.
    pub error: Option<String>,
    /// Why the latest drill or verification on any node has failed.
    pub failed_check: Option<String>,
    /// The restorable window, the lag and the counters.
    pub status: Backup,
}

/// A node that is in no cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outsider {
    /// Where it responded.
    pub endpoint: String,
    /// Why it is in no cluster, as a sentence.
    pub trouble: Option<String>,
    /// The founders that it waits for.
    pub missing_founders: Vec<MissingFounder>,
}

/// A node of the bootstrap list that does not respond.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct MissingFounder {
    /// Its name.
    pub name: String,
    /// Its address for peers.
    pub peer_address: String,
}

impl Deployment {
    /// The sites of which any node responded.
    pub(crate) fn responding_sites(&self) -> impl Iterator<Item = &Site> {
        self.sites.iter().filter(|site| site.responded())
    }

    /// The members of all sites.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.sites.iter().flat_map(|site| &site.members)
    }

    /// The first site with this role.
    pub(crate) fn with_role(&self, role: SiteRole) -> Option<&Site> {
        self.sites.iter().find(|site| site.role == role)
    }

    /// The other site of a pair.
    pub(crate) fn other_than(&self, site: &Site) -> Option<&Site> {
        self.sites.iter().find(|other| other.cluster_id != site.cluster_id)
    }

    /// The site that has responded, and takes writes.
    #[must_use]
    pub fn writable_site(&self) -> Option<&Site> {
        self.sites.iter().find(|site| site.takes_writes())
    }

    /// Whether there is more than one site, or the only one that is known is part of a pair.
    pub(crate) fn has_sites(&self) -> bool {
        self.sites.len() > 1 || self.sites.iter().any(|site| site.role != SiteRole::Single)
    }

    /// The voters of the witness, as far as they are known.
    #[must_use]
    pub fn witness_voters(&self) -> &[WitnessVoter] {
        self.witness.as_ref().map_or(&[], |witness| &witness.voters)
    }

    /// Whether a site knows `url` as an address of the other one.
    pub(crate) fn is_url_of_other_site(&self, url: &str) -> bool {
        let statuses = self.sites.iter().flat_map(|site| &site.status);
        statuses.flat_map(other_site_urls).any(|known| address(known) == address(url))
    }

    /// Whether a node that is no known member has rejected the caller's login, and so runs.
    #[must_use]
    pub fn has_rejected_login(&self) -> bool {
        self.unanswered.iter().any(|asked| asked.is_rejected)
    }
}

impl Site {
    /// Whether it is the primary or the only cluster, and has a leader that commits.
    pub(crate) fn is_working_primary(&self) -> bool {
        matches!(self.role, SiteRole::Primary | SiteRole::Single)
            && self.leader.is_some()
            && self.members.iter().all(|member| member.fact(FactKind::NotCommitting).is_none())
    }

    /// Whether a write succeeds through one of the members that have responded.
    #[must_use]
    pub fn takes_writes(&self) -> bool {
        // A follower that is catching up, as after every election, still passes writes on.
        let blocks = |kind: FactKind| kind.blocks_writes() && kind != FactKind::LogBehind;
        let accepts = |member: &Member| {
            member.responded && !member.facts.iter().filter_map(FactKind::of).any(blocks)
        };
        self.is_working_primary()
            && self.read_only.is_none()
            && !self.holds_writes_up()
            && self.members.iter().any(accepts)
    }

    /// Whether it accepts writes, but they wait for the archive or for the leader. A new leader is
    /// behind its own log until a quorum has its first entry. A leader also notices before its
    /// followers that it has lost its quorum.
    pub(crate) fn holds_writes_up(&self) -> bool {
        let leader = self.leader.and_then(|id| self.member(id));
        let has = |kind| leader.is_some_and(|leader| leader.fact(kind).is_some());
        self.is_working_primary() && (has(FactKind::LogBehind) || has(FactKind::NoLeader))
            || self.waits_for_archive()
    }

    /// Whether it is open, but cannot acknowledge writes because the archive fails.
    pub(crate) fn waits_for_archive(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.waits_for_archive)
    }

    /// Its first alarm of this kind.
    pub(crate) fn alarm(&self, kind: FactKind) -> Option<&Fact> {
        self.alarm_facts.iter().find(|alarm| kind.is(alarm))
    }

    /// The alarm that says why it cannot use the witness. A site that reads there that another one
    /// replaces it raises the same alarm.
    pub(crate) fn witness_error(&self) -> Option<&Fact> {
        let other = self.status.as_ref().and_then(|status| status.other.as_ref());
        let is_claimed =
            other.is_some_and(|it| it.role.as_deref() == Some(SiteRole::TakingOver.as_str()));
        let is_about_role = (is_claimed || self.replaced_by.is_some()) && self.reads_witness();
        self.alarm(FactKind::WitnessAway).filter(|_alarm| !is_about_role)
    }

    /// Whether it has a witness, and has just read from it.
    pub(crate) fn reads_witness(&self) -> bool {
        self.status.as_ref().is_some_and(|status| match &status.witness {
            Some(witness) => witness.readable,
            // A node of 0.1.4 says only when a call fails.
            None => status.other.is_some() && self.alarm(FactKind::WitnessAway).is_none(),
        })
    }

    /// Whether this site should take writes and has a quorum, but rejects them.
    pub(crate) fn is_closed_primary(&self) -> bool {
        matches!(self.role, SiteRole::Primary | SiteRole::Single)
            && self.leader.is_some()
            && self.read_only == Some(ReadOnly::DisasterRecovery)
    }

    /// The mode of failover of a standby that does not take over by itself.
    #[must_use]
    pub fn manual_failover(&self) -> Option<&str> {
        let status = self.status.as_ref().filter(|_status| self.role == SiteRole::Standby)?;
        (status.failover() != FailoverState::On).then_some(status.failover.as_str())
    }

    /// The member with this id.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The damage or the dispute that a member reports, itself or through its peers.
    #[must_use]
    pub fn damage_of(&self, id: u64) -> Option<&MemberDamage> {
        let has_responded = self.integrity.contains_key(&id);
        let reports = self.integrity.iter().filter(|(by, _report)| **by == id || !has_responded);
        reports.flat_map(|(_by, report)| &report.members).find(|member| member.id == id)
    }

    /// The members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.role != MemberRole::Learner)
    }

    /// Whether any of its nodes responded.
    #[must_use]
    pub fn responded(&self) -> bool {
        !self.members.is_empty()
    }

    /// Its alarms, as sentences.
    #[must_use]
    pub fn alarms(&self) -> &[String] {
        self.status.as_ref().map_or(&[], |status| &status.alarms)
    }

    /// What to call it in a sentence: `site a`, or `cluster 7` if it has no name.
    #[must_use]
    pub fn label(&self) -> String {
        if self.name.is_empty() {
            format!("cluster {}", self.cluster_id)
        } else {
            format!("site {}", self.name)
        }
    }
}

/// A URL without its scheme.
pub(crate) fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_scheme, rest)| rest).trim_end_matches('/')
}

impl Member {
    /// Whether this is one of its client URLs, with any scheme.
    #[must_use]
    pub fn has_url(&self, url: &str) -> bool {
        self.client_urls.iter().any(|own| address(own) == address(url))
    }

    /// Its first fact of this kind.
    #[must_use]
    pub fn fact(&self, kind: FactKind) -> Option<&Fact> {
        self.facts.iter().find(|fact| kind.is(fact))
    }
}
