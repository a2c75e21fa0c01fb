//! Counts a connection and its bytes for a client.
//!
//! A new connection belongs to its address. From its first authorized request on, it belongs to the
//! client of its last one. Bytes that arrive are counted with the request that they bring.
//!
//! Only connections within their client's share get a place. The others do not count against any
//! client, because a full node closes them.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use mainstay_kv::limits::reserve_of;
use parking_lot::Mutex;

use super::{Account, Accounts, Holding, Resource, activity::Counter};

/// Smaller parts of a response are not counted while they wait to be sent.
pub const COUNTED_RESPONSE_BYTES_MIN: usize = 4 * 1024;

/// The other end of a connection; cheap to clone.
#[derive(Debug, Clone)]
pub struct Remote {
    /// Its address.
    pub address: SocketAddr,
    /// `None` for a connection that is not counted.
    pub connection: Option<Arc<Connection>>,
}

/// An open connection of a client.
#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    owner: Mutex<Owner>,
    /// Bytes that are not counted for a client yet.
    received: AtomicU64,
    /// Whether the owner has a place for it.
    has_place: AtomicBool,
    was_refused: AtomicBool,
}

#[derive(Debug)]
struct Owner {
    counted: Holding,
    /// Whether a request has named this client.
    is_known: bool,
    /// Its place among the client's share of the connections.
    place: Option<Holding>,
}

impl Accounts {
    /// Counts a new connection of a node that takes at most `max`.
    pub(crate) fn open(&self, address: SocketAddr, max: usize) -> Remote {
        self.totals
            .connections_max
            .store((max as u64).saturating_sub(reserve_of(max as u64)).max(1), Relaxed);
        let counted = self.of_address(address.ip()).hold(Resource::Connections, 1);
        let connection = Connection {
            address,
            owner: Mutex::new(Owner { counted, is_known: false, place: None }),
            received: AtomicU64::new(0),
            has_place: AtomicBool::new(false),
            was_refused: AtomicBool::new(false),
        };
        Remote { address, connection: Some(Arc::new(connection)) }
    }

    /// The account of the last request on `connection`, or else that of `address`.
    pub(crate) fn last_of(
        &self,
        connection: Option<&Connection>,
        address: SocketAddr,
    ) -> Arc<Account> {
        connection.map_or_else(|| self.of_address(address.ip()), Connection::account)
    }

    /// The client that has all the connections that it may have.
    pub(crate) fn at_share_of_connections(&self) -> Option<Arc<Account>> {
        self.largest_holder(Resource::ConnectionPlaces).filter(|account| {
            let (own, share) = account.connection_share();
            // The request that asks for this may have taken a connection of the share.
            own + own / 50 >= share
        })
    }
}

impl Account {
    /// Its connections that have a place, and how many it may have.
    fn connection_share(&self) -> (u64, u64) {
        let max = self.totals.connections_max.load(Relaxed);
        (self.held(Resource::ConnectionPlaces), self.share(Resource::ConnectionPlaces, max))
    }
}

impl Connection {
    pub(crate) fn account(&self) -> Arc<Account> {
        Arc::clone(self.owner.lock().counted.account())
    }

    /// The account for a request of the user with this `key`, or of a client without a user.
    #[inline]
    pub(crate) fn account_for(
        &self,
        key: Option<u64>,
        find: impl FnOnce() -> Arc<Account>,
    ) -> Arc<Account> {
        let mut owner = self.owner.lock();
        let account = owner.counted.account();
        let is_same = key.map_or(!account.is_user(), |key| key == account.key);
        if !is_same || !owner.is_known {
            self.change_owner(&mut owner, &find());
        }
        if owner.place.is_none() {
            self.take_place(&mut owner);
        }
        let (account, received) = (owner.counted.account(), self.received.swap(0, Relaxed));
        if received > 0 {
            account.count(Counter::ReceivedBytes, received);
        }
        Arc::clone(account)
    }

    #[cold]
    fn change_owner(&self, owner: &mut Owner, account: &Arc<Account>) {
        *owner =
            Owner { counted: account.hold(Resource::Connections, 1), is_known: true, place: None };
        account.state.lock().activity.note_address(self.address.ip().to_canonical());
    }

    #[cold]
    fn take_place(&self, owner: &mut Owner) {
        let account = owner.counted.account();
        let (own, share) = account.connection_share();
        owner.place = (own < share).then(|| account.hold(Resource::ConnectionPlaces, 1));
        self.has_place.store(own < share, Relaxed);
    }

    /// If this connection is beyond the share of its client: how many that has, and may have.
    #[inline]
    pub(crate) fn excess(&self) -> Option<(u64, u64)> {
        if self.has_place.load(Relaxed) {
            return None;
        }
        let owner = self.owner.lock();
        owner.is_known.then(|| owner.counted.account().connection_share())
    }

    /// Notes that a request was refused because of [`Self::excess`].
    pub(crate) fn note_refusal(&self) {
        self.was_refused.store(true, Relaxed);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let account = self.owner.get_mut().counted.account();
        account.count(Counter::ReceivedBytes, *self.received.get_mut());
    }
}

impl From<SocketAddr> for Remote {
    fn from(address: SocketAddr) -> Self {
        Self { address, connection: None }
    }
}

impl Remote {
    /// Counts bytes from the client.
    pub fn count_received(&self, bytes: usize) {
        if let Some(connection) = &self.connection {
            connection.received.fetch_add(bytes as u64, Relaxed);
        }
    }

    /// Counts bytes to the client.
    pub fn count_sent(&self, bytes: usize) {
        if let Some(connection) = &self.connection {
            connection.owner.lock().counted.account().count_sent(bytes as u64);
        }
    }

    /// Counts a part of a response for the client, until the result is dropped.
    #[must_use]
    pub fn hold_unsent(&self, bytes: usize) -> Option<Holding> {
        Some(self.connection.as_ref()?.account().hold(Resource::UnsentBytes, bytes as u64))
    }

    /// Whether a request was refused because its client has too many connections. This one is to be
    /// closed then.
    #[must_use]
    pub fn was_refused(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.was_refused.load(Relaxed))
    }

    /// A number for the client, if this connection may be closed to make room for another: it has
    /// had no authorized request, or it is beyond its client's share.
    #[must_use]
    pub fn spare_of(&self) -> Option<u64> {
        let connection = self.connection.as_ref()?;
        (!connection.has_place.load(Relaxed)).then(|| connection.account().key)
    }
}
