//! The rules for members that are added before they run: reserving an id, claiming it, and
//! recording other peer URLs.
//!
//! A reservation is a learner, so it never counts towards a quorum. It records which data directory
//! claimed it, and is refused to every other one: a directory that was wiped has a new random id.

use std::collections::BTreeSet;

use mainstay_peer::{
    member_record::{MemberRecord, Reservation},
    message::MembershipError,
};

use super::{ClusterView, JoiningNode, MEMBERS_MAX, MembershipPlan};

/// The record that reserves the member id `id` for a node that will start at `peer_address`. Its
/// name is a placeholder until that node claims it.
pub(crate) fn reserved(
    id: u64,
    peer_address: &str,
    peer_urls: &[String],
    is_learner: bool,
) -> MemberRecord {
    MemberRecord {
        name: format!("reserved-{id:x}"),
        directory_id: id,
        peer_address: peer_address.to_owned(),
        peer_urls: peer_urls.to_vec(),
        reservation: Some(Reservation { is_learner, claimed_by: None }),
        ..MemberRecord::default()
    }
}

/// Finds the member at `address` whose id a new node may claim, that is, adopt as its own.
/// `directory` is the random id of that node's data directory. The member must be either a
/// reservation (an id set aside for this address) that no node has claimed yet, or a learner that
/// already belongs to this directory.
///
/// The second case allows a retry: the node may have missed the response, or crashed before it
/// stored the member id. A voter has certainly stored its id, so a node that claims the id of a
/// voter has lost data, and is rejected.
pub(crate) fn claimable<'a>(
    records: impl Iterator<Item = &'a MemberRecord>,
    is_voter: impl Fn(u64) -> bool,
    address: &str,
    directory: u64,
) -> Result<&'a MemberRecord, MembershipError> {
    let is_own_learner = |record: &MemberRecord| {
        // A record's `directory_id` is the member id, which may be a reserved one.
        let is_same_node = record.directory_id == directory || record.is_claimed_by(directory);
        is_same_node && !is_voter(record.directory_id)
    };
    let mut refusal = MembershipError::NoReservation { address: address.to_owned() };
    for record in records.filter(|record| record.has_address(address)) {
        if record.is_unclaimed() || is_own_learner(record) {
            return Ok(record);
        }
        let id = record.directory_id;
        refusal = MembershipError::AlreadyClaimed { id, name: record.name.clone() };
    }
    Err(refusal)
}

impl ClusterView {
    /// Plans to add `record` as a learner, if its id and address are free and the cluster has room.
    /// The record is a reservation: it sets a member id aside for a node that will start later.
    pub(super) fn reserve(&self, record: &MemberRecord) -> Result<MembershipPlan, MembershipError> {
        let id = record.directory_id;
        if self.removed.contains(&id) || self.members.contains_key(&id) {
            // The id is random, so a repeated request gets another one.
            return Err(MembershipError::Busy);
        }
        self.check_address(record, &[])?;
        if self.members.len() >= MEMBERS_MAX {
            return Err(MembershipError::TooMany { max: MEMBERS_MAX });
        }
        let instead_of = BTreeSet::new();
        Ok(MembershipPlan::Add { record: record.clone(), instead_of, replaces: None })
    }

    /// Plans to give `node` the member id that was reserved for its peer address, by writing the
    /// node's details into the record of that reservation.
    ///
    /// A log entry is planned even if the record already shows this claim. The earlier entry may be
    /// uncommitted and could still be lost in a leader change; committing a new one rules that out.
    pub(super) fn claim(&self, node: &JoiningNode) -> Result<MembershipPlan, MembershipError> {
        self.check_compatible(node)?;
        let MemberRecord { name, directory_id: directory, peer_address, .. } = &node.record;
        let records = self.members.values().map(|member| &member.record);
        let known = claimable(records, |id| self.is_voter(id), peer_address, *directory)?;
        let is_other_live_member = |id: &u64| *id != known.directory_id && self.responds(*id);
        if let Some(id) = self.ids_with_name(name).find(is_other_live_member) {
            return Err(MembershipError::NameTaken { name: name.clone(), id });
        }
        // The record keeps the reserved id. It also remembers the id of the node's data directory,
        // so that a retry by the same node is recognised.
        let claimed = |reservation| Reservation { claimed_by: Some(*directory), ..reservation };
        Ok(MembershipPlan::Describe(MemberRecord {
            directory_id: known.directory_id,
            reservation: known.reservation.map(claimed),
            ..known.updated_by(&node.record)
        }))
    }

    /// Plans to record a new peer address and URLs for the member `id`.
    ///
    /// The member may go on advertising the address at which it last ran. That address is kept in
    /// `former_address`, so that it is recognised and does not undo this change.
    ///
    /// A new address is rejected unless the other voters that respond are a quorum. A cluster with
    /// a single voter is exempt from that rule.
    pub(super) fn set_peer_urls(
        &self,
        id: u64,
        peer_address: &str,
        peer_urls: &[String],
    ) -> Result<MembershipPlan, MembershipError> {
        let known = &self.member(id)?.record;
        let mut record = MemberRecord {
            peer_address: peer_address.to_owned(),
            peer_urls: peer_urls.to_vec(),
            ..known.clone()
        };
        // If `former_address` is already set, the member has not moved since, so it is kept. An
        // unclaimed record only reserves an id: no node has run at its address.
        if record.former_address.is_empty() && !known.is_unclaimed() {
            record.former_address.clone_from(&known.peer_address);
        }
        // The member is being set back to the address at which it last ran.
        if record.former_address == peer_address {
            record.former_address.clear();
        }
        self.check_address(&record, &[id])?;
        // The member has to restart in order to move, so the other voters must be a quorum.
        let has_several_voters = self.voters.iter().all(|set| set.len() > 1);
        if peer_address != known.peer_address && has_several_voters {
            let voters = self.voters.last().cloned().unwrap_or_default();
            // Fails if there is no quorum without this member.
            self.tolerated_by(&voters, id, |voter| voter != id && self.responds(voter))?;
        }
        Ok(MembershipPlan::Describe(record))
    }
}
