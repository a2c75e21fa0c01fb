//! One account for each client of this node: a user, or an address where there is no user.
//!
//! An account counts what its client sends (`activity`) and what it holds: connections, watches,
//! responses and places in queues. Admission, `mainstay top` and refusals all read these accounts.
//!
//! No client may hold more than its [share](share_of) of a resource, so the last of it is always
//! left for the others. What an operator limits is in `teams`, and `connection` ties a connection
//! to the account of its last request.

pub(crate) mod activity;
pub(crate) mod connection;
pub(crate) mod teams;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mainstay_kv::{
    Auth,
    limits::{RoleLimits, reserve_of, share_of},
};
use mainstay_world::Instant;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::{
    activity::{Activity, ClientLoad, Counter, WINDOW_SECONDS},
    teams::Team,
};

/// The most addresses with an account of their own. Further ones share one until others are idle.
/// The store limits the number of users.
const ADDRESSES_MAX: usize = 10_000;

/// The key and the name of that shared account.
const FURTHER_ADDRESSES: (u64, &str) = (0, "(other addresses)");

/// What a visited key counts towards the limit `bytes` of a role.
const BYTES_PER_VISIT: u64 = 64;

/// The highest bit of a key tells users from addresses.
const USER_BIT: u64 = 1 << 63;

/// Something of which a node has a limited amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Connections,
    /// The connections that are within the share.
    ConnectionPlaces,
    Watches,
    /// The memory of watches, with keys that they share counted for each.
    WatchBytes,
    /// Pairs that were read for responses, and are not encoded yet.
    KeptBytes,
    /// Encoded responses that their clients have not received.
    UnsentBytes,
    /// Bodies of requests that are still arriving.
    BodyBytes,
    KeepAlives,
    /// Transactions that visit many keys, running or waiting.
    CostlyWrites,
}

/// An amount for each [`Resource`].
#[derive(Debug, Default)]
struct Amounts([AtomicU64; Resource::CostlyWrites as usize + 1]);

impl Amounts {
    const fn of(&self, resource: Resource) -> &AtomicU64 {
        &self.0[resource as usize]
    }
}

/// What all accounts of a node share.
#[derive(Debug)]
struct Totals {
    held: Amounts,
    /// The connections that the node has for clients other than root.
    connections_max: AtomicU64,
    started: Instant,
    /// The seconds since then, as of the last [`Accounts::tick`].
    second: AtomicU64,
}

/// The accounts of a node.
#[derive(Debug)]
pub(crate) struct Accounts {
    totals: Arc<Totals>,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    accounts: BTreeMap<u64, Arc<Account>>,
    addresses: usize,
    /// The second in which idle accounts were last removed.
    swept_at: u64,
    teams: BTreeMap<String, Arc<Team>>,
    /// The store's revision at the start of each recent second.
    revisions: VecDeque<(u64, u64)>,
}

/// What one client does on this node.
#[derive(Debug)]
pub(crate) struct Account {
    /// A hash of the name; the same on every node.
    pub(crate) key: u64,
    /// The user, or the address without a port.
    pub(crate) name: Arc<str>,
    totals: Arc<Totals>,
    held: Amounts,
    /// The auth revision for which `state` has the user's limits.
    auth_revision: AtomicU64,
    /// Whether `state` has any.
    is_limited: AtomicBool,
    state: Mutex<AccountState>,
    /// One slice of its long reads runs at a time.
    pub(crate) read_turn: Semaphore,
    /// If it has limits, one part of its large responses is encoded at a time.
    pub(crate) send_turn: Semaphore,
    /// One of its costly writes waits among those of the other clients.
    pub(crate) write_turn: Semaphore,
    /// One of its groups of renewals waits for room among those of the other clients.
    pub(crate) keep_alive_turn: Semaphore,
}

#[derive(Debug, Default)]
struct AccountState {
    activity: Activity,
    is_root: bool,
    teams: Vec<Arc<Team>>,
}

/// An amount of a resource that is counted for a client until this is dropped.
#[derive(Debug)]
#[must_use = "it is released when it is dropped"]
pub struct Holding {
    account: Arc<Account>,
    resource: Resource,
    amount: u64,
}

/// The key of the account of `user`.
pub(crate) fn key_of_user(user: &str) -> u64 {
    hash(user.as_bytes()) | USER_BIT
}

fn key_of_address(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => hash(&address.octets()) >> 1,
        IpAddr::V6(address) => hash(&address.octets()) >> 1,
    }
}

/// FNV-1a, with the high bits folded into the low ones, by which a rollout selects clients.
fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, step);
    hash ^ (hash >> 32)
}

impl Accounts {
    pub(crate) fn new() -> Self {
        let totals = Totals {
            held: Amounts::default(),
            connections_max: AtomicU64::new(u64::MAX),
            started: Instant::now(),
            second: AtomicU64::new(0),
        };
        Self { totals: Arc::new(totals), table: Mutex::default() }
    }

    pub(crate) fn of_address(&self, address: IpAddr) -> Arc<Account> {
        let address = address.to_canonical();
        self.find(key_of_address(address), || address.to_string().into())
    }

    /// Advances the clock of all rates. `revision` is the store's.
    pub(crate) fn tick(&self, revision: u64) {
        let second = self.totals.started.elapsed().as_secs();
        let is_new = self.totals.second.swap(second, Relaxed) != second;
        let revisions = &mut self.table.lock().revisions;
        if is_new || revisions.is_empty() {
            revisions.push_back((second, revision));
            while revisions.pop_front_if(|(at, _revision)| *at + WINDOW_SECONDS < second).is_some()
            {
            }
        }
    }

    /// The store's revision at the start of the time that rates cover, and the length of that time.
    pub(crate) fn window(&self) -> (u64, Duration) {
        let (second, revision) = self.table.lock().revisions.front().copied().unwrap_or_default();
        let length = self.totals.started.elapsed().saturating_sub(Duration::from_secs(second));
        (revision, length.max(Duration::from_secs(1)))
    }

    /// The load of the `count` busiest clients, or of `user` alone.
    pub(crate) fn loads(&self, user: Option<&str>, count: usize) -> Vec<ClientLoad> {
        let (window, wanted) = (self.window().1, user.map(key_of_user));
        let table = self.table.lock();
        let accounts =
            table.accounts.values().filter(|account| wanted.is_none_or(|key| key == account.key));
        let mut weighed: Vec<_> =
            accounts.map(|account| (account.load(window, false).weight(), account)).collect();
        weighed.retain(|(weight, _account)| *weight > 0);
        weighed.sort_by_key(|(weight, _account)| Reverse(*weight));
        weighed.iter().take(count).map(|(_weight, account)| account.load(window, true)).collect()
    }

    /// What the accounts of `users` hold of a resource together.
    pub(crate) fn held_by<'a>(
        &self,
        users: impl Iterator<Item = &'a str>,
        resource: Resource,
    ) -> u64 {
        let table = self.table.lock();
        users
            .filter_map(|user| table.accounts.get(&key_of_user(user)))
            .map(|it| it.held(resource))
            .sum()
    }

    /// The account that holds the most of a resource, if any holds some.
    pub(crate) fn largest_holder(&self, resource: Resource) -> Option<Arc<Account>> {
        let table = self.table.lock();
        let holders = table.accounts.values().filter(|account| account.held(resource) > 0);
        holders.max_by_key(|account| account.held(resource)).cloned()
    }

    /// What all clients hold of a resource.
    pub(crate) fn held(&self, resource: Resource) -> u64 {
        self.totals.held.of(resource).load(Relaxed)
    }

    /// The account with this key, which is created with `name` if there is none.
    pub(crate) fn find(&self, key: u64, name: impl FnOnce() -> Arc<str>) -> Arc<Account> {
        let mut table = self.table.lock();
        if let Some(account) = table.accounts.get(&key) {
            return Arc::clone(account);
        }
        table.remove_idle(self.totals.second.load(Relaxed));
        let is_address = key & USER_BIT == 0;
        let (key, name) = if is_address && table.addresses >= ADDRESSES_MAX {
            (FURTHER_ADDRESSES.0, FURTHER_ADDRESSES.1.into())
        } else {
            table.addresses += usize::from(is_address);
            (key, name())
        };
        Arc::clone(table.accounts.entry(key).or_insert_with(|| {
            Arc::new(Account {
                key,
                name,
                totals: Arc::clone(&self.totals),
                held: Amounts::default(),
                auth_revision: AtomicU64::new(0),
                is_limited: AtomicBool::new(false),
                state: Mutex::default(),
                read_turn: Semaphore::new(1),
                send_turn: Semaphore::new(1),
                write_turn: Semaphore::new(1),
                keep_alive_turn: Semaphore::new(1),
            })
        }))
    }

    /// Gives `account` the limits that its user has at `auth_revision`, unless it has newer ones.
    #[inline]
    pub(crate) fn follow_user(
        &self,
        account: &Account,
        limits: &[(String, RoleLimits)],
        is_root: bool,
        auth_revision: u64,
    ) {
        if account.auth_revision.load(Relaxed) < auth_revision {
            let limits = limits.iter().map(|(role, limits)| (role.as_str(), limits));
            self.table.lock().set_limits(account, limits, is_root, auth_revision);
        }
    }

    /// Gives all users the limits that `auth` has now, also those that only receive events.
    pub(crate) fn follow(&self, auth: &Auth) {
        let mut table = self.table.lock();
        let users: Vec<_> =
            table.accounts.range(USER_BIT..).map(|(_key, it)| Arc::clone(it)).collect();
        for user in users {
            table.set_limits(
                &user,
                auth.limits_of(&user.name),
                auth.is_root(&user.name),
                auth.revision(),
            );
        }
    }
}

impl Table {
    /// Gives an account the limits of its user's roles. A team whose limits are the same keeps what
    /// it has used of them.
    fn set_limits<'a>(
        &mut self,
        account: &Account,
        limits: impl Iterator<Item = (&'a str, &'a RoleLimits)>,
        is_root: bool,
        auth_revision: u64,
    ) {
        let teams = limits.map(|(role, limits)| {
            let known = self.teams.get(role).filter(|team| team.limits == *limits).cloned();
            let team = known.unwrap_or_else(|| Arc::new(Team::new(role, limits.clone())));
            self.teams.insert(role.to_owned(), Arc::clone(&team));
            team
        });
        let mut state = account.state.lock();
        (state.teams, state.is_root) = (teams.collect(), is_root);
        account.is_limited.store(!state.teams.is_empty(), Relaxed);
        account.auth_revision.store(auth_revision, Relaxed);
    }

    /// Removes the accounts that hold nothing and have no recent activity; at most once a second.
    fn remove_idle(&mut self, second: u64) {
        if std::mem::replace(&mut self.swept_at, second) == second {
            return;
        }
        self.accounts.retain(|_key, it| {
            Arc::strong_count(it) > 1 || it.state.lock().activity.is_recent(second)
        });
        self.addresses = self.accounts.range(..USER_BIT).count();
        self.teams.retain(|_role, team| Arc::strong_count(team) > 1);
    }
}

impl Account {
    pub(crate) const fn is_user(&self) -> bool {
        self.key & USER_BIT != 0
    }

    /// Whether a role of its user has limits.
    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited.load(Relaxed)
    }

    /// What it holds of a resource.
    pub(crate) fn held(&self, resource: Resource) -> u64 {
        self.held.of(resource).load(Relaxed)
    }

    /// How much it may hold of a resource of the size `max`.
    pub(crate) fn share(&self, resource: Resource, max: u64) -> u64 {
        let others =
            self.totals.held.of(resource).load(Relaxed).saturating_sub(self.held(resource));
        self.share_beside(others, max)
    }

    /// The same while the other clients hold `others`.
    pub(crate) fn share_beside(&self, others: u64, max: u64) -> u64 {
        let share = share_of(max, others);
        if share < reserve_of(max) && self.state.lock().is_root { reserve_of(max) } else { share }
    }

    /// Whether it holds less than its share.
    pub(crate) fn has_room(&self, resource: Resource, max: u64) -> bool {
        self.held(resource) < self.share(resource, max)
    }

    /// Counts `amount` for the client, whatever its share is.
    pub(crate) fn hold(self: &Arc<Self>, resource: Resource, amount: u64) -> Holding {
        self.add(resource, amount);
        Holding { account: Arc::clone(self), resource, amount }
    }

    /// As [`Self::hold`], for a holder that calls [`Self::subtract`] itself.
    pub(crate) fn add(&self, resource: Resource, amount: u64) {
        self.held.of(resource).fetch_add(amount, Relaxed);
        self.totals.held.of(resource).fetch_add(amount, Relaxed);
    }

    pub(crate) fn subtract(&self, resource: Resource, amount: u64) {
        let before = self.held.of(resource).fetch_sub(amount, Relaxed);
        assert!(before >= amount, "only what was held is released");
        self.totals.held.of(resource).fetch_sub(amount, Relaxed);
    }

    /// Adds to a counter of its activity.
    pub(crate) fn count(&self, counter: Counter, amount: u64) {
        self.state.lock().activity.add(self.second(), counter, amount);
    }

    /// Counts a request that names `key`.
    pub(crate) fn count_request(&self, counter: Counter, key: Option<&[u8]>) {
        self.state.lock().activity.add_request(self.second(), counter, key);
    }

    /// Counts keys that a long read or a costly transaction visits, also against the limits of its
    /// roles.
    pub(crate) fn count_visits(&self, keys: u64) {
        self.count_and_charge(Counter::ScannedKeys, keys, keys * BYTES_PER_VISIT);
    }

    /// Counts bytes that were sent, also against the limits of its roles.
    fn count_sent(&self, bytes: u64) {
        self.count_and_charge(Counter::SentBytes, bytes, bytes);
    }

    fn count_and_charge(&self, counter: Counter, amount: u64, bytes: u64) {
        let mut state = self.state.lock();
        state.activity.add(self.second(), counter, amount);
        for team in &state.teams {
            team.spend_bytes(bytes, self.totals.started.elapsed());
        }
    }

    fn second(&self) -> u64 {
        self.totals.second.load(Relaxed)
    }

    fn load(&self, window: Duration, with_names: bool) -> ClientLoad {
        let load = self.state.lock().activity.load(self.second(), window, with_names);
        ClientLoad {
            name: Arc::clone(&self.name),
            is_user: self.is_user(),
            connections: self.held(Resource::Connections),
            watches: self.held(Resource::Watches),
            response_bytes: self.held(Resource::KeptBytes) + self.held(Resource::UnsentBytes),
            ..load
        }
    }

    /// An account that belongs to no client, and that no report lists.
    pub(crate) fn unlisted() -> Arc<Self> {
        Accounts::new().of_address([127, 0, 0, 1].into())
    }
}

impl Holding {
    pub(crate) const fn amount(&self) -> u64 {
        self.amount
    }

    pub(crate) const fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// Changes the amount.
    pub(crate) fn resize(&mut self, amount: u64) {
        self.account.add(self.resource, amount);
        self.account.subtract(self.resource, std::mem::replace(&mut self.amount, amount));
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.account.subtract(self.resource, self.amount);
    }
}
