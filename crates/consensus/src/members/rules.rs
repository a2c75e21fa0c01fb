//! Decides on changes of members: from a view of the cluster and a request to a plan or a refusal.
//!
//! Pure: no clock, no network, no openraft. The number of *failures tolerated* is the number of
//! voters that respond minus the quorum. No plan lowers it without force, and even with force the
//! remaining voters that respond must be a quorum. Voters change through a joint
//! configuration, in which the old and the new voters must both agree; meanwhile the smaller of the
//! two numbers is tolerated, so it is enough to compare before and after.

pub(crate) mod reservations;

use std::collections::{BTreeMap, BTreeSet};

use mainstay_peer::{
    member_record::MemberRecord,
    membership::quorum::{failures_tolerated, quorum, signed},
    message::MembershipError,
};

/// The maximum number of members, voters and learners.
pub(crate) const MEMBERS_MAX: usize = 16;

/// A cluster as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterView {
    /// The cluster.
    pub(crate) cluster_id: u64,
    /// The replicated format in force.
    pub(crate) format: u64,
    /// The leader.
    pub(crate) leader: u64,
    /// The voters: one set, or two during a joint configuration.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    pub(crate) members: BTreeMap<u64, MemberView>,
    /// Ids that were removed.
    pub(crate) removed: BTreeSet<u64>,
}

/// A member as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberView {
    /// What the cluster records about it.
    pub(crate) record: MemberRecord,
    /// Whether it responds.
    pub(crate) responds: bool,
    /// Why a learner cannot be promoted yet, as a clause.
    pub(crate) not_ready_reason: Option<String>,
}

/// A node that asks to be added, as it describes itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoiningNode {
    /// Its member record; the directory id is the node id.
    pub(crate) record: MemberRecord,
    /// Its cluster, 0 for none.
    pub(crate) cluster_id: u64,
    /// The oldest and newest format that it supports.
    pub(crate) formats: (u64, u64),
}

/// A requested change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChangeRequest {
    /// Add a node as a learner.
    Add(JoiningNode),
    /// Promote a learner to a voter.
    Promote(u64),
    /// Remove a member for ever.
    Remove(u64),
    /// Update a member's record.
    Describe(MemberRecord),
    /// Add a learner that no node has claimed yet.
    Reserve(MemberRecord),
    /// Give a node the id that is reserved for its address.
    Claim(JoiningNode),
    /// Record other peer URLs for a member.
    SetPeerUrls { id: u64, peer_address: String, peer_urls: Vec<String> },
}

/// The change to make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MembershipPlan {
    /// Nothing: the request is fulfilled already.
    Nothing,
    /// Add a learner, and remove learners of the same name that never responded.
    Add {
        record: MemberRecord,
        /// Learners of the same name that do not respond.
        instead_of: BTreeSet<u64>,
        /// The voter of the same name, which it replaces when it is promoted.
        replaces: Option<u64>,
    },
    /// Promote a learner; the voter that it replaces is removed in the same change.
    Promote {
        id: u64,
        /// The voter of the same name, which does not respond.
        replaces: Option<u64>,
    },
    /// Remove a member.
    Remove {
        id: u64,
        /// Whether it has a vote.
        voter: bool,
        /// Whether it leads: then it hands over first.
        leads: bool,
    },
    /// Update a member's record.
    Describe(MemberRecord),
}

/// A plan, with the failures tolerated before and after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MembershipDecision {
    /// The change to make.
    pub(crate) plan: MembershipPlan,
    /// Failures tolerated before.
    pub(crate) before: i64,
    /// Failures tolerated after. Invariant: not negative, so a quorum remains.
    pub(crate) after: i64,
}

/// Plans the change that `request` asks for, or refuses it. No change is made during a joint
/// configuration or without a quorum, and none may leave the cluster without one. A change after
/// which fewer failures are tolerated needs `force`.
pub(crate) fn decide(
    view: &ClusterView,
    request: &ChangeRequest,
    force: bool,
) -> Result<MembershipDecision, MembershipError> {
    let before = view.failures_tolerated();
    let is_joint_configuration = view.voters.len() > 1;
    if is_joint_configuration {
        return Err(MembershipError::Busy);
    }
    let has_quorum = before >= 0;
    if !has_quorum {
        return Err(MembershipError::NoQuorum);
    }
    let plan = match request {
        ChangeRequest::Add(candidate) => view.add(candidate)?,
        ChangeRequest::Promote(id) => view.promote(*id)?,
        ChangeRequest::Remove(id) => view.remove(*id)?,
        ChangeRequest::Describe(record) => view.update_record(record)?,
        ChangeRequest::Reserve(record) => view.reserve(record)?,
        ChangeRequest::Claim(node) => view.claim(node)?,
        ChangeRequest::SetPeerUrls { id, peer_address, peer_urls } => {
            view.set_peer_urls(*id, peer_address, peer_urls)?
        }
    };
    let after = view.tolerated_after(&plan)?;
    if after < before && !force {
        return Err(MembershipError::LowersFailuresTolerated {
            what: view.description(&plan),
            before,
            after,
        });
    }
    Ok(MembershipDecision { plan, before, after })
}

impl ClusterView {
    /// How many more voters may fail: those that respond, minus the quorum. Negative without a
    /// quorum.
    pub(crate) fn failures_tolerated(&self) -> i64 {
        failures_tolerated(&self.voters, |id| self.responds(id))
    }

    /// Whether the member has a vote.
    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// The node's name for messages.
    pub(crate) fn name(&self, id: u64) -> String {
        self.members
            .get(&id)
            .map_or_else(|| format!("node {id}"), |member| member.record.name.clone())
    }

    fn responds(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.responds)
    }

    /// The member `id`, or an error that says whether it was removed or never existed.
    fn member(&self, id: u64) -> Result<&MemberView, MembershipError> {
        if self.removed.contains(&id) {
            return Err(MembershipError::Removed { id });
        }
        let unknown = || MembershipError::UnknownMember { word: id.to_string() };
        self.members.get(&id).ok_or_else(unknown)
    }

    /// Rejects a node that belongs to another cluster, or that does not support the version of the
    /// replicated data format that this cluster uses. A node in no cluster has the cluster id 0.
    fn check_compatible(&self, candidate: &JoiningNode) -> Result<(), MembershipError> {
        let name = || candidate.record.name.clone();
        if candidate.cluster_id != 0 && candidate.cluster_id != self.cluster_id {
            let ours = self.cluster_id;
            let theirs = candidate.cluster_id;
            return Err(MembershipError::OtherCluster { name: name(), ours, theirs });
        }
        let (oldest, newest) = candidate.formats;
        if !(oldest..=newest).contains(&self.format) {
            let ours = self.format;
            return Err(MembershipError::Format { name: name(), ours, oldest, newest });
        }
        Ok(())
    }

    /// Plans to add `candidate` as a learner; if it is a member already, its record is updated.
    ///
    /// The candidate may reuse the name of members that do not respond. Learners of that name
    /// (`instead_of`) are removed with this change. A voter of that name (`replaces`) stays until
    /// the candidate is promoted.
    fn add(&self, candidate: &JoiningNode) -> Result<MembershipPlan, MembershipError> {
        let record = &candidate.record;
        // A node is identified by the id of its data directory.
        let id = record.directory_id;
        let name = || record.name.clone();
        if self.removed.contains(&id) {
            return Err(MembershipError::Removed { id });
        }
        self.check_compatible(candidate)?;
        if self.members.contains_key(&id) {
            return self.update_record(record);
        }
        // This node has taken a member id that was reserved for its address, and is about to run
        // under that id. Adding it under its present id would make it a member twice.
        if self.members.values().any(|member| member.record.is_claimed_by(id)) {
            let address = record.peer_address.clone();
            return Err(MembershipError::AddressTaken { address, name: name() });
        }
        let namesakes: Vec<u64> = self.ids_with_name(&record.name).collect();
        if let Some(id) = namesakes.iter().copied().find(|id| self.responds(*id)) {
            return Err(MembershipError::NameTaken { name: name(), id });
        }
        self.check_address(record, &namesakes)?;
        let instead_of: BTreeSet<u64> =
            namesakes.iter().copied().filter(|id| !self.is_voter(*id)).collect();
        if self.members.len() - instead_of.len() >= MEMBERS_MAX {
            return Err(MembershipError::TooMany { max: MEMBERS_MAX });
        }
        let replaces = namesakes.into_iter().find(|id| self.is_voter(*id));
        Ok(MembershipPlan::Add { record: record.clone(), instead_of, replaces })
    }

    /// Plans to make the learner `id` a voter. It must respond and keep up with the log. A voter of
    /// the same name is replaced by it, provided that this voter does not respond.
    fn promote(&self, id: u64) -> Result<MembershipPlan, MembershipError> {
        let member = self.member(id)?;
        if self.is_voter(id) {
            return Ok(MembershipPlan::Nothing);
        }
        let name = || member.record.name.clone();
        if !member.responds || member.record.is_unclaimed() {
            return Err(MembershipError::Silent { name: name() });
        }
        let others = self.ids_with_name(&member.record.name).filter(|other| *other != id);
        let replaces: Vec<u64> = others.filter(|other| self.is_voter(*other)).collect();
        if let Some(id) = replaces.iter().copied().find(|other| self.responds(*other)) {
            return Err(MembershipError::NameTaken { name: name(), id });
        }
        if let Some(why) = &member.not_ready_reason {
            return Err(MembershipError::LearnerLags { name: name(), why: why.clone() });
        }
        Ok(MembershipPlan::Promote { id, replaces: replaces.first().copied() })
    }

    /// Plans to remove the member `id`, unless it is the last voter.
    fn remove(&self, id: u64) -> Result<MembershipPlan, MembershipError> {
        let member = self.member(id)?;
        let voter = self.is_voter(id);
        if voter && self.voters.iter().any(|set| set.len() == 1) {
            return Err(MembershipError::LastVoter { name: member.record.name.clone() });
        }
        Ok(MembershipPlan::Remove { id, voter, leads: self.leader == id })
    }

    /// Plans to update a member's record with what the member says about itself, such as its
    /// addresses. Its name cannot change.
    fn update_record(&self, record: &MemberRecord) -> Result<MembershipPlan, MembershipError> {
        let id = record.directory_id;
        let known = &self.member(id)?.record;
        if known.name != record.name {
            return Err(MembershipError::IdTaken { id, name: known.name.clone() });
        }
        let record = known.updated_by(record);
        if *known == record {
            return Ok(MembershipPlan::Nothing);
        }
        let same_name: Vec<u64> = self.ids_with_name(&record.name).collect();
        self.check_address(&record, &same_name)?;
        Ok(MembershipPlan::Describe(record))
    }

    /// Refuses `record` if another member has one of its addresses. The members in `same_name` are
    /// exempt: they are the member itself, or are replaced by it.
    fn check_address(
        &self,
        record: &MemberRecord,
        same_name: &[u64],
    ) -> Result<(), MembershipError> {
        let owner = self.members.iter().find(|(id, member)| {
            !same_name.contains(id) && record.addresses().any(|own| member.record.has_address(own))
        });
        match owner {
            Some((_id, owner)) => Err(MembershipError::AddressTaken {
                address: record.peer_address.clone(),
                name: owner.record.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// How many failures the cluster tolerates after `plan`. Fails if the voters that respond would
    /// be no quorum.
    fn tolerated_after(&self, plan: &MembershipPlan) -> Result<i64, MembershipError> {
        let (MembershipPlan::Promote { id, .. } | MembershipPlan::Remove { id, .. }) = plan else {
            return Ok(self.failures_tolerated());
        };
        self.tolerated_by(&self.voters_after(plan), *id, |id| self.responds(id))
    }

    /// How many failures a cluster of `voters` tolerates. Fails if those that respond are no
    /// quorum; the error names the member `changed`, whose change would cause that.
    fn tolerated_by(
        &self,
        voters: &BTreeSet<u64>,
        changed: u64,
        responds: impl Fn(u64) -> bool,
    ) -> Result<i64, MembershipError> {
        let after = failures_tolerated(std::slice::from_ref(voters), responds);
        if after < 0 {
            let quorum = quorum(voters.len());
            // `after` is the number of responding voters minus the quorum.
            let healthy = signed(quorum) + after;
            return Err(MembershipError::BreaksQuorum {
                name: self.name(changed),
                healthy: u64::try_from(healthy).unwrap_or(0),
                quorum: quorum as u64,
            });
        }
        Ok(after)
    }

    /// The voters after `plan`.
    pub(crate) fn voters_after(&self, plan: &MembershipPlan) -> BTreeSet<u64> {
        // `self.voters` has one set, or the old and the new one in a joint configuration.
        let mut voters = self.voters.last().cloned().unwrap_or_default();
        match plan {
            MembershipPlan::Promote { id, replaces } => {
                voters.insert(*id);
                if let Some(old) = replaces {
                    voters.remove(old);
                }
            }
            MembershipPlan::Remove { id, .. } => {
                voters.remove(id);
            }
            MembershipPlan::Nothing | MembershipPlan::Add { .. } | MembershipPlan::Describe(_) => {}
        }
        voters
    }

    /// The ids of the members with this name. There are two while one replaces the other.
    pub(crate) fn ids_with_name<'a>(&'a self, name: &'a str) -> impl Iterator<Item = u64> + 'a {
        let named = self.members.iter().filter(move |(_id, member)| member.record.name == name);
        named.map(|(id, _member)| *id)
    }

    /// Names the change in `plan` for an error message.
    fn description(&self, plan: &MembershipPlan) -> String {
        match plan {
            MembershipPlan::Remove { id, .. } => format!("the removal of {}", self.name(*id)),
            MembershipPlan::Promote { id, .. } => format!("the promotion of {}", self.name(*id)),
            MembershipPlan::Nothing | MembershipPlan::Add { .. } | MembershipPlan::Describe(_) => {
                "that".to_owned()
            }
        }
    }
}

#[cfg(test)]
mod tests;
