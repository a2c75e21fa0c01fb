//! An administrator who grants and revokes a permission, and the user who tries to use it.
//!
//! As soon as a revocation is acknowledged, the user sends requests that need the permission through
//! every node. None may succeed, however far behind the node is and whoever leads.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use mainstay_client::{
    AuthChange, CallError, Client, ClientOptions, Credentials, ErrorCode, GetRequest, KeyAccess,
    Password, Permission, PutRequest, command::KeyRange,
};
use mainstay_world::{self as world, Net};

use crate::{
    checkers::{Rule, Violation},
    record::SharedRunRecord,
    simulated::addresses::client_url,
    workload::{ClientControl, RevokedRight, now_us, recording_client::wait_while_quiet},
};

/// Both the user name and the password with which all other clients log in.
pub(super) const ROOT: &str = "root";

const USER: &str = "ann";
const ROLE: &str = "guarded";
const KEY: &[u8] = b"guarded/key";

/// The timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(800);

/// The pause between two attempts of the administrator.
const PAUSE: Duration = Duration::from_millis(100);

/// A step of the administrator.
enum Change {
    Auth(AuthChange),
    /// Sets the role's limit `space` to this value.
    SpaceLimit(&'static str),
}

/// Grants and revokes a permission in turn, and checks that each revocation holds at once.
pub(super) struct PermissionRevoker {
    right: RevokedRight,
    root: Client,
    /// A client of the user for each node.
    user: Vec<Client>,
    record: SharedRunRecord,
    control: ClientControl,
}

impl PermissionRevoker {
    pub(super) fn new(
        right: RevokedRight,
        host_count: u32,
        net: &Arc<dyn Net>,
        record: SharedRunRecord,
        control: ClientControl,
    ) -> Self {
        let client = |name: &str, nodes: &[u32]| {
            let endpoints = nodes
                .iter()
                .map(|node| client_url(*node).parse().expect("a simulated address is well formed"))
                .collect();
            let options = ClientOptions {
                discover: false,
                sessions: false,
                timeout: record.timeout(ATTEMPT_TIMEOUT) * 3,
                attempt_timeout: record.timeout(ATTEMPT_TIMEOUT),
                ..ClientOptions::new(endpoints)
            };
            Client::new(Arc::clone(net), options)
                .with_credentials(Some(Credentials::new(name, name)))
        };
        let all: Vec<u32> = (0..host_count).collect();
        Self {
            right,
            root: client(ROOT, &all),
            user: all.iter().map(|node| client(USER, &[*node])).collect(),
            record,
            control,
        }
    }

    pub(super) async fn run(self, think: Duration) {
        let mut enabled_after = None;
        while !self.control.is_stopped() {
            let losses = self.losses();
            if enabled_after.replace(losses) != Some(losses) {
                self.enable().await;
            }
            for change in grant(self.right) {
                self.change(change).await;
            }
            // Waits until the permission works, so that later refusals are due to the revocation.
            while !self.control.is_stopped()
                && self.losses() == losses
                && !self.attempts().await.contains(&true)
            {
                world::sleep(PAUSE).await;
            }
            if self.change(revocation(self.right)).await {
                self.require_refusals(losses).await;
            }
            if !think.is_zero() {
                world::sleep(think).await;
            }
        }
        self.control.client_stopped();
    }

    /// The number of failovers so far that may have lost a change of users or permissions.
    fn losses(&self) -> usize {
        self.record.lock().roles.promotions.iter().filter(|it| it.may_lose()).count()
    }

    /// Adds the users and enables authentication.
    async fn enable(&self) {
        let add_user = |name: &str| AuthChange::AddUser {
            name: name.to_owned(),
            password: Some(Password::new(name.to_owned())),
        };
        let grant_role = |user: &str, role: &str| AuthChange::GrantRole {
            user: user.to_owned(),
            role: role.to_owned(),
        };
        for change in [
            add_user(ROOT),
            grant_role(ROOT, ROOT),
            add_user(USER),
            AuthChange::AddRole { name: ROLE.to_owned() },
            grant_role(USER, ROLE),
            AuthChange::Enable {},
        ] {
            self.change(Change::Auth(change)).await;
        }
    }

    /// Repeats a change until it is acknowledged; returns false if the clients stop before.
    async fn change(&self, change: Change) -> bool {
        while !self.control.is_stopped() {
            wait_while_quiet(&self.record).await;
            let result = match &change {
                Change::Auth(change) => self.root.change_auth(change).await,
                Change::SpaceLimit(value) => {
                    let limits = BTreeMap::from([("space".to_owned(), (*value).to_owned())]);
                    self.root.limit_role(ROLE, &limits).await
                }
            };
            match result {
                Ok(_changed) => return true,
                // An earlier attempt without a response took effect.
                Err(error) if is_done(&error) => return true,
                Err(_temporary) => world::sleep(PAUSE).await,
            }
        }
        false
    }

    async fn require_refusals(&self, losses: usize) {
        for (node, succeeded) in (0..).zip(self.attempts().await) {
            if succeeded && self.losses() == losses {
                let what = "a request began after the permission was revoked, and was carried out";
                self.record.lock().violations.push(Violation {
                    at_us: now_us(),
                    rule: Rule::RevokedHolds,
                    node: Some(node),
                    what: what.to_owned(),
                });
            }
        }
    }

    /// Uses the right through all nodes at the same time. Returns for each node whether that worked.
    async fn attempts(&self) -> Vec<bool> {
        wait_while_quiet(&self.record).await;
        join_all(self.user.iter().map(|client| is_usable(self.right, client))).await
    }
}

fn grant(right: RevokedRight) -> Vec<Change> {
    let range = KeyRange::key(Bytes::from_static(KEY));
    let permission = Permission { range, access: KeyAccess::ReadWrite };
    let key = Change::Auth(AuthChange::GrantPermission { role: ROLE.to_owned(), permission });
    match right {
        RevokedRight::Key => vec![key],
        RevokedRight::RootRole => {
            vec![Change::Auth(AuthChange::GrantRole {
                user: USER.to_owned(),
                role: ROOT.to_owned(),
            })]
        }
        RevokedRight::Space => vec![key, Change::SpaceLimit("1MiB")],
    }
}

fn revocation(right: RevokedRight) -> Change {
    match right {
        RevokedRight::Key => {
            let keys = KeyRange::key(Bytes::from_static(KEY));
            Change::Auth(AuthChange::RevokePermission { role: ROLE.to_owned(), keys })
        }
        RevokedRight::RootRole => {
            Change::Auth(AuthChange::RevokeRole { user: USER.to_owned(), role: ROOT.to_owned() })
        }
        RevokedRight::Space => Change::SpaceLimit("0"),
    }
}

/// Sends requests that need `right`, and returns whether any succeeded.
async fn is_usable(right: RevokedRight, client: &Client) -> bool {
    let key = Bytes::from_static(KEY);
    let write = || client.put(PutRequest::new(key.clone(), key.clone()));
    match right {
        RevokedRight::Key => {
            let (written, read) = join(write(), client.get(GetRequest::new(key.clone()))).await;
            written.is_ok() || read.is_ok()
        }
        RevokedRight::RootRole => {
            let list = client.refusals(0..=u64::MAX, None, 1);
            let (scrubbed, listed) = join(client.scrub(), list).await;
            scrubbed.is_ok() || listed.is_ok()
        }
        RevokedRight::Space => write().await.is_ok(),
    }
}

fn is_done(error: &CallError) -> bool {
    matches!(
        error.error_code(),
        Some(ErrorCode::UserExists | ErrorCode::RoleExists | ErrorCode::NotGranted)
    )
}
