//! Moves the link to a member to its new address, once the member responds there.
//!
//! An operator may record the address long before the node moves, or record a wrong one. Until then
//! the member is reached where it was, so a change of address never cuts it off.

use std::time::Duration;

use mainstay_world::{self as world, Instant};
use tracing::{info, warn};

use crate::connection::dialer::{Connector, Dialer};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// A member that does not respond at its new address for this long is named in the log.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// Looks for a member at its recorded address.
pub(crate) struct AddressSearch {
    pub(crate) node_id: u64,
    pub(crate) wanted: Dialer,
    /// The address that the member itself still advertises. A node that has restarted since the
    /// change has no link to it.
    pub(crate) former: Option<Dialer>,
}

impl AddressSearch {
    /// Ends when the member has responded at its recorded address, or the record has changed.
    ///
    /// `relink` is told after each attempt where the member has responded, if anywhere. It returns
    /// whether the search is still wanted.
    pub(crate) async fn run(self, relink: impl Fn(Option<&Dialer>) -> bool) {
        let (peer, address) = (self.node_id, &self.wanted.address);
        let mut at_wanted = Connector::new(self.wanted.clone());
        let mut at_former = self.former.clone().map(Connector::new);
        let mut warn_at = Some(Instant::now() + WARN_AFTER);
        loop {
            let Err(error) = at_wanted.connect().await else {
                if relink(Some(&self.wanted)) {
                    info!(peer, address, "a member responds at its recorded peer address");
                }
                return;
            };
            let is_at_former = match &mut at_former {
                Some(connector) => connector.connect().await.is_ok(),
                None => false,
            };
            if !relink(self.former.as_ref().filter(|_former| is_at_former)) {
                return;
            }
            if is_at_former {
                at_former = None;
            }
            if warn_at.take_if(|at| Instant::now() >= *at).is_some() {
                warn!(peer, address, %error,
                    "a member does not respond at its new peer address, so its former one stays in use");
            }
            world::sleep(PAUSE).await;
        }
    }
}
