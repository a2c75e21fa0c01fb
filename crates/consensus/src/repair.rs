//! What a repair needs of consensus (ADR 31). The steps of a running node are in `mainstay_repair`,
//! which gets a [`RepairHandle`].
//!
//! A step that takes the node away needs a grant: `grant` asks the voters, and `grant_rules`
//! decides. `rebuild` gives up a directory that no start can use. `record` is what outlasts a
//! restart, `state` what the parts share, and `events` what people read.

pub(crate) mod events;
pub(crate) mod grant;
mod grant_rules;
pub(crate) mod handle;
pub(crate) mod known_peers;
pub mod limit;
pub(crate) mod mode;
pub(crate) mod rebuild;
pub(crate) mod record;
pub(crate) mod scrub;
pub(crate) mod state;
pub(crate) mod values;

pub use self::{
    grant::GrantDenial,
    handle::{Members, RepairHandle},
    rebuild::ensure_room,
    record::{Action, Attempt, FormerMember, Pending, RepairRecord},
    scrub::{ScrubRequests, ScrubResults, ScrubState},
    state::RepairState,
    values::NotFetched,
};
pub use mainstay_peer::message::RepairGrantKind;

/// The voters 1 to `count`, as the first sees them while it has no link to any other.
#[cfg(test)]
pub(crate) fn peers_without_links(count: u64) -> mainstay_peer::peers::Peers {
    use std::sync::Arc;

    use mainstay_peer::{
        handshake::LocalIdentity,
        link::PeerLinks,
        membership::{Membership, StoredMembership},
        peers::Peers,
    };

    let records = (1..=count).map(|id| (id, Default::default())).collect();
    let membership = Membership::new(vec![(1..=count).collect()], records).expect("is valid");
    let stored = StoredMembership { entry: None, membership };
    let (_sender, membership) = tokio::sync::watch::channel(Arc::new(stored));
    let own = LocalIdentity {
        heartbeat_ms: 50,
        election_timeout_ms_min: 150,
        election_timeout_ms_max: 300,
        ..LocalIdentity::stranger("n")
    };
    let links = Arc::new(PeerLinks::new(Arc::new(mainstay_world::RealNet), Arc::new(own)));
    Peers { node_id: 1, links, membership }
}
