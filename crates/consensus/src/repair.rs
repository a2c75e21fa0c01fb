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
pub use crate::peer::message::RepairGrantKind;
