//! Gives the directory of a stopped node new peer addresses for the members of its cluster.
//!
//! This is for a quorum that was lost because the members cannot find each other. No new cluster is
//! made: only the file `addresses` is written, by which the node dials its peers.

use std::{
    collections::BTreeSet,
    fs, io,
    net::SocketAddr,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::join_all;
use mainstay_peer::{
    member_record::{MemberRecord, peer_address_of},
    probe::{PeerProbe, probe_peer},
};
use mainstay_storage::{ADDRESS_CHANGES_FILE, AddressChange, Identity, NODE_RECORD_FILE};
use mainstay_world::{Disk, Net, RealDisk};

use super::{
    QuorumRecovery,
    old_members::{PROBE_TIMEOUT, connect},
};

/// The new addresses for one directory, which stays locked meanwhile.
#[derive(Debug)]
pub struct Relocation {
    survey: QuorumRecovery,
    members: Vec<RelocatedMember>,
}

/// A member with its stored and its new peer address, which may be the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelocatedMember {
    /// Its name.
    pub name: String,
    /// Its id and both addresses.
    pub change: AddressChange,
}

/// Why a directory has not got new addresses.
#[derive(Debug, thiserror::Error)]
pub enum RelocationError {
    /// The list does not fit the members.
    #[error(
        "{why}; nothing was done. Give one address for each member; the stored ones are {stored}"
    )]
    List {
        /// What is wrong with it.
        why: String,
        /// The members, in the form of the list.
        stored: String,
    },
    /// The cluster has removed the node of the directory.
    #[error("the node of this directory was removed from its cluster; nothing was done")]
    Removed,
    /// A member may still run at its stored address.
    #[error(
        "{found}, so this directory may be a copy, and two clusters would have one id; nothing was \
         done. Stop every node at a stored address for good, or see docs/runbook/new-addresses.md \
         for a copy"
    )]
    OriginalRuns {
        /// What responds, and where.
        found: String,
    },
    /// The file cannot be written.
    #[error("the new addresses cannot be written to {}; repeat the command", path.display())]
    Write {
        /// The directory.
        path: PathBuf,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
}

impl Relocation {
    /// Matches a `list` of `NAME=HOST:PORT` with the members that the best directory of `survey` has.
    ///
    /// # Errors
    /// [`RelocationError::List`] or [`RelocationError::Removed`].
    pub fn of(survey: QuorumRecovery, list: &[String]) -> Result<Self, RelocationError> {
        if survey.directories[survey.best].reading.directory().removed {
            return Err(RelocationError::Removed);
        }
        let records = survey.survivor.members.values().filter(|record| !record.is_unclaimed());
        let mut records: Vec<_> = records.collect();
        records.sort_by_key(|record| &record.name);
        let members = match_list(&records, list).map_err(|why| {
            let stored = records.iter().map(|it| format!("{}={}", it.name, it.peer_address));
            RelocationError::List { why, stored: stored.collect::<Vec<_>>().join(",") }
        })?;
        Ok(Self { survey, members })
    }

    /// All members, by name.
    #[must_use]
    pub fn members(&self) -> &[RelocatedMember] {
        &self.members
    }

    /// Makes sure that no member runs at an address that it is said to have left. Returns the members
    /// of which that cannot be known, each as a clause.
    ///
    /// # Errors
    /// [`RelocationError::OriginalRuns`].
    pub async fn check_have_left(
        &self,
        net: &Arc<dyn Net>,
    ) -> Result<Vec<String>, RelocationError> {
        let own = self.identity().cluster_id;
        let checks = self.moved().map(|RelocatedMember { name, change }| async move {
            let from = &change.from;
            let found = match probe_peer(net, from, PROBE_TIMEOUT).await {
                PeerProbe::Node { cluster_id, .. } if cluster_id != own => return Ok(None),
                PeerProbe::Node { name, .. } => format!("{name} answers at {from}"),
                PeerProbe::Silent => {
                    format!("something takes connections at {from}, where {name} was")
                }
                PeerProbe::Nobody => {
                    let why = connect(net, from).await.err();
                    return Ok(why.map(|why| format!("{name} at {from} ({why})")));
                }
            };
            Err(RelocationError::OriginalRuns { found })
        });
        join_all(checks).await.into_iter().filter_map(Result::transpose).collect()
    }

    /// Writes the addresses, in the place of those of an earlier call.
    ///
    /// # Errors
    /// [`RelocationError::Write`].
    pub async fn write(&self) -> Result<(), RelocationError> {
        let path = &self.survey.directories[self.survey.best].path;
        let changes: Vec<_> = self.moved().map(|member| member.change.clone()).collect();
        let written = async {
            let disk: Arc<dyn Disk> = Arc::new(RealDisk::start(path, "addresses")?);
            AddressChange::save_all(&changes, &disk, &self.identity()).await?;
            if changes.is_empty() { Ok(()) } else { give_to_node(path) }
        };
        written.await.map_err(|source| RelocationError::Write { path: path.clone(), source })
    }

    fn moved(&self) -> impl Iterator<Item = &RelocatedMember> {
        self.members.iter().filter(|member| member.change.from != member.change.to)
    }

    fn identity(&self) -> Identity {
        self.survey.directories[self.survey.best].reading.directory().identity()
    }
}

/// The command is often run by root, and the node by a user that could not read root's file.
fn give_to_node(directory: &Path) -> io::Result<()> {
    let owner = fs::metadata(directory.join(NODE_RECORD_FILE))?.uid();
    let file = directory.join(ADDRESS_CHANGES_FILE);
    if fs::metadata(&file)?.uid() == owner { Ok(()) } else { chown(file, Some(owner), None) }
}

/// A node that replaces its former self has the same name, so both get the same address.
fn match_list(records: &[&MemberRecord], list: &[String]) -> Result<Vec<RelocatedMember>, String> {
    let (mut names, mut addresses, mut members) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for entry in list {
        let parts = entry.split_once('=').map(|(name, address)| (name.trim(), address.trim()));
        let Some((name, address)) = parts.filter(|(_name, address)| can_be_dialled(address)) else {
            return Err(format!(
                "{entry:?} is not NAME=HOST:PORT with an address that peers can dial"
            ));
        };
        if !names.insert(name) || !addresses.insert(address) {
            return Err(format!("the name or the address of {entry:?} is in the list twice"));
        }
        let before = members.len();
        members.extend(records.iter().filter(|record| record.name == name).map(|record| {
            let (from, to) = (record.peer_address.clone(), address.to_owned());
            let change = AddressChange { node_id: record.directory_id, from, to };
            RelocatedMember { name: name.to_owned(), change }
        }));
        if members.len() == before {
            return Err(format!("this directory knows no member {name:?}"));
        }
    }
    if let Some(missing) = records.iter().find(|record| !names.contains(record.name.as_str())) {
        return Err(format!("the list lacks {}", missing.name));
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

fn can_be_dialled(address: &str) -> bool {
    peer_address_of(&[format!("http://{address}")]).is_some()
        && !address.parse::<SocketAddr>().is_ok_and(|socket| socket.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_one_address_that_can_be_dialled_for_each_member() {
        let record = |directory_id, name: &str| MemberRecord {
            name: name.to_owned(),
            directory_id,
            peer_address: format!("{name}:1"),
            ..MemberRecord::default()
        };
        let records = [record(1, "a"), record(2, "b"), record(3, "b")];
        let matched = |list: &str| {
            let list: Vec<_> = list.split(',').map(str::to_owned).collect();
            match_list(&records.each_ref(), &list)
        };
        let members = matched("b = a:1, a=[::1]:2").expect("fits");
        let new: Vec<_> = members.iter().map(|it| (it.change.node_id, &*it.change.to)).collect();
        assert_eq!(new, [(1, "[::1]:2"), (2, "a:1"), (3, "a:1")]);
        for (list, why) in [
            ("a=x:1", "lacks b"),
            ("a=x:1,b=y:1,c=z:1", "no member \"c\""),
            ("a=x:1,b=x:1", "twice"),
            ("a=x:1,a=y:1,b=z:1", "twice"),
            ("a=x,b=y:1", "NAME=HOST:PORT"),
            ("a=0.0.0.0:1,b=y:1", "NAME=HOST:PORT"),
            ("a=http://x:1,b=y:1", "NAME=HOST:PORT"),
            ("", "NAME=HOST:PORT"),
        ] {
            let refusal = matched(list).expect_err(list);
            assert!(refusal.contains(why), "{list}: {refusal}");
        }
    }
}
