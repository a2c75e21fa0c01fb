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

/// Finds the member at `address` whose id a new node may take; `directory` is the id of that node's
/// data directory. The member must be an unclaimed reservation, or a learner that is this
/// directory's already.
///
/// A directory may repeat its claim, since it can miss the response or crash before it has stored
/// the id. A voter has stored it, so a directory that claims a voter has lost data.
pub(crate) fn claimable<'a>(
    records: impl Iterator<Item = &'a MemberRecord>,
    is_voter: impl Fn(u64) -> bool,
    address: &str,
    directory: u64,
) -> Result<&'a MemberRecord, MembershipError> {
    let is_own = |record: &MemberRecord| {
        let is_named = record.directory_id == directory || record.is_claimed_by(directory);
        is_named && !is_voter(record.directory_id)
    };
    let mut refusal = MembershipError::NoReservation { address: address.to_owned() };
    for record in records.filter(|record| record.has_address(address)) {
        if record.is_unclaimed() || is_own(record) {
            return Ok(record);
        }
        let id = record.directory_id;
        refusal = MembershipError::AlreadyClaimed { id, name: record.name.clone() };
    }
    Err(refusal)
}

impl ClusterView {
    /// Plans to add the reservation `record` as a learner, if its id and address are free and the
    /// cluster has room.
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

    /// Plans to give `node` the member id that is reserved for its address, by updating that
    /// member's record. An entry is planned even for a repeated claim: only its commit proves that
    /// the first one was not lost with a former leader.
    pub(super) fn claim(&self, node: &JoiningNode) -> Result<MembershipPlan, MembershipError> {
        self.check_compatible(node)?;
        let MemberRecord { name, directory_id: directory, peer_address, .. } = &node.record;
        let records = self.members.values().map(|member| &member.record);
        let known = claimable(records, |id| self.is_voter(id), peer_address, *directory)?;
        let is_other = |id: &u64| *id != known.directory_id && self.responds(*id);
        if let Some(id) = self.of_name(name).find(is_other) {
            return Err(MembershipError::NameTaken { name: name.clone(), id });
        }
        let claimed = |reservation| Reservation { claimed_by: Some(*directory), ..reservation };
        Ok(MembershipPlan::Describe(MemberRecord {
            directory_id: known.directory_id,
            reservation: known.reservation.map(claimed),
            ..known.updated_by(&node.record)
        }))
    }

    /// Plans to record a new peer address and URLs for the member `id`. The address at which the
    /// member last ran is kept as its former one. A change of address is refused if the voters
    /// would have no quorum without that member.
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
        if record.former_address.is_empty() && !known.is_unclaimed() {
            record.former_address.clone_from(&known.peer_address);
        }
        if record.former_address == peer_address {
            record.former_address.clear();
        }
        self.check_address(&record, &[id])?;
        // Older releases dial the new address before the change is committed, and nobody may listen
        // there.
        if peer_address != known.peer_address && self.voters.iter().all(|set| set.len() > 1) {
            let voters = self.voters.last().cloned().unwrap_or_default();
            self.tolerated_by(&voters, id, |voter| voter != id && self.responds(voter))?;
        }
        Ok(MembershipPlan::Describe(record))
    }
}
