//! Changes of single settings in a cluster whose format has no entry for them.
//!
//! Before [`PAIR_FORMAT`], the only entry replaces all settings. A change is therefore merged with
//! the present settings as late as possible: by the leader, while it has nothing in flight, so that
//! it undoes no other change. Only for a leader of an older version does the follower merge it.

use bytes::Bytes;
use mainstay_kv::{Command, PAIR_FORMAT, Proposal, SettingValues, Settings, SiteCommand};
use mainstay_replica::shared_store::SharedStore;

/// No change of settings is longer, so larger proposals are not decoded.
const SETTINGS_CHANGE_BYTES_MAX: usize = 16 * 1024;

/// Whether the encoded proposal changes single settings while the cluster's format has no entry for
/// that. It must then be merged with the current settings before it is appended.
pub(super) fn needs_merge(store: &SharedStore, body: &[u8]) -> bool {
    store.format().now() < PAIR_FORMAT && decode(body).is_some()
}

/// Re-encodes a change of single settings as a proposal that replaces all settings: `current` with
/// the change applied. `None` if `body` is not such a change.
pub(super) fn merge(current: &Settings, body: &[u8]) -> Option<Bytes> {
    let (proposal, values) = decode(body)?;
    Proposal { command: current.change(values), ..proposal }.to_bytes().ok()
}

/// Decodes a proposal that changes single settings, with the values that it sets; `None` for any
/// other proposal.
fn decode(body: &[u8]) -> Option<(Proposal, SettingValues)> {
    // Spares the decoding of large writes, which cannot be changes of settings.
    if body.len() > SETTINGS_CHANGE_BYTES_MAX {
        return None;
    }
    let proposal = Proposal::from_bytes(body).ok()?;
    let Command::Site(command) = &proposal.command else { return None };
    let SiteCommand::ChangeSettings(values) = &**command else { return None };
    let values = values.clone();
    Some((proposal, values))
}
